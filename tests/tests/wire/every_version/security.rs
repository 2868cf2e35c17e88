//! The APIs for logins, ACLs, users, quotas and delegation tokens.

use bytes::Bytes;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use klamm_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use klamm_protocol::messages::create_acls_request::AclCreation;
use klamm_protocol::messages::delete_acls_request::DeleteAclsFilter;
use klamm_protocol::messages::describe_client_quotas_request::ComponentData;
use klamm_protocol::messages::describe_user_scram_credentials_request::UserName;
use klamm_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    CreateDelegationTokenRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeClientQuotasRequest,
    DescribeDelegationTokenRequest, DescribeUserScramCredentialsRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};

use super::bed::{Bed, versions};

/// Kafka's numbers: any value in a filter, a topic, a literal name, to read, to allow.
const ANY: i8 = 1;
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const READ: i8 = 3;
const ALLOW: i8 = 3;
const SCRAM_SHA_256: i8 = 1;

/// The listener has no SASL, so a login is refused, but the connection stays.
pub(crate) async fn has_no_login_here(bed: &mut Bed) {
    let rejected = ErrorCode::IllegalSaslState.code();
    for version in versions::<SaslHandshakeRequest>() {
        let request = SaslHandshakeRequest { mechanism: "PLAIN".to_owned() };
        assert_eq!(bed.ask(version, &request).await.error_code, rejected, "version {version}");
    }
    for version in versions::<SaslAuthenticateRequest>() {
        let request = SaslAuthenticateRequest { auth_bytes: Bytes::from_static(b"\0a\0b") };
        assert_eq!(bed.ask(version, &request).await.error_code, rejected, "version {version}");
    }
}

pub(crate) async fn has_acls(bed: &mut Bed) {
    for version in versions::<CreateAclsRequest>() {
        let creation = AclCreation {
            resource_type: TOPIC,
            resource_name: format!("acl-{version}"),
            resource_pattern_type: LITERAL,
            principal: "User:alice".to_owned(),
            host: "*".to_owned(),
            operation: READ,
            permission_type: ALLOW,
        };
        let response = bed.ask(version, &CreateAclsRequest { creations: vec![creation] }).await;
        assert_eq!((response.results[0].error_code, response.results.len()), (0, 1), "version {version}");
    }
    let named = |version: i16| Some(format!("acl-{version}"));
    for version in versions::<DescribeAclsRequest>() {
        let request = DescribeAclsRequest {
            resource_type_filter: TOPIC,
            resource_name_filter: named(version),
            pattern_type_filter: LITERAL,
            operation: ANY,
            permission_type: ANY,
            principal_filter: None,
            host_filter: None,
        };
        let response = bed.ask(version, &request).await;
        assert_eq!((response.error_code, response.resources.len()), (0, 1), "version {version}");
        let resource = &response.resources[0];
        assert_eq!((resource.resource_type, named(version).as_ref()), (TOPIC, Some(&resource.resource_name)));
        let acl = &resource.acls[0];
        assert_eq!((acl.principal.as_str(), acl.host.as_str()), ("User:alice", "*"));
        assert_eq!((acl.operation, acl.permission_type), (READ, ALLOW));
    }
    for version in versions::<DeleteAclsRequest>() {
        let filter = DeleteAclsFilter {
            resource_type_filter: TOPIC,
            resource_name_filter: named(version),
            pattern_type_filter: LITERAL,
            operation: ANY,
            permission_type: ANY,
            principal_filter: None,
            host_filter: None,
        };
        let response = bed.ask(version, &DeleteAclsRequest { filters: vec![filter] }).await;
        let deleted = &response.filter_results[0];
        assert_eq!((deleted.error_code, deleted.matching_acls.len()), (0, 1), "version {version}");
        assert_eq!(Some(&deleted.matching_acls[0].resource_name), named(version).as_ref());
    }
}

pub(crate) async fn has_users(bed: &mut Bed) {
    let name = || "alice".to_owned();
    for version in versions::<AlterUserScramCredentialsRequest>() {
        let upsertion = ScramCredentialUpsertion {
            name: name(),
            mechanism: SCRAM_SHA_256,
            iterations: 4096,
            salt: Bytes::from_static(b"salt"),
            salted_password: Bytes::from_static(&[7; 32]),
        };
        let request = AlterUserScramCredentialsRequest { upsertions: vec![upsertion], ..Default::default() };
        let response = bed.ask(version, &request).await;
        assert_eq!((response.results[0].error_code, &response.results[0].user), (0, &name()));
    }
    for version in versions::<DescribeUserScramCredentialsRequest>() {
        let request = DescribeUserScramCredentialsRequest { users: Some(vec![UserName { name: name() }]) };
        let response = bed.ask(version, &request).await;
        let result = &response.results[0];
        assert_eq!((response.error_code, result.error_code), (0, 0), "version {version}");
        let known: Vec<_> =
            result.credential_infos.iter().map(|info| (info.mechanism, info.iterations)).collect();
        assert_eq!(known, [(SCRAM_SHA_256, 4096)]);
    }
    let deletion = ScramCredentialDeletion { name: name(), mechanism: SCRAM_SHA_256 };
    let request = AlterUserScramCredentialsRequest { deletions: vec![deletion], ..Default::default() };
    assert_eq!(bed.ask(0, &request).await.results[0].error_code, 0);
}

pub(crate) async fn has_quotas(bed: &mut Bed) {
    let entry = |user: &str, value| EntryData {
        entity: vec![
            EntityData { entity_type: "user".to_owned(), entity_name: Some(user.to_owned()) },
            EntityData { entity_type: "client-id".to_owned(), entity_name: None },
        ],
        ops: vec![OpData { key: "producer_byte_rate".to_owned(), value, remove: false }],
    };
    let invalid = ErrorCode::InvalidRequest.code();
    for version in versions::<AlterClientQuotasRequest>() {
        for (value, validate_only) in [(1024.0, false), (7.0, true)] {
            let entries = vec![entry("alice", value), entry("bob", -1.0), entry("alice", 5.0)];
            let response = bed.ask(version, &AlterClientQuotasRequest { entries, validate_only }).await;
            let codes: Vec<_> = response.entries.iter().map(|entry| entry.error_code).collect();
            assert_eq!(codes, [0, invalid, invalid], "version {version}");
        }
    }
    for version in versions::<DescribeClientQuotasRequest>() {
        for (match_type, name, strict, expected) in [
            (0, Some("alice"), false, (0, vec![1024.0])),
            (0, Some("alice"), true, (0, vec![])),
            (1, None, false, (0, vec![])),
            (2, None, false, (0, vec![1024.0])),
            (0, None, false, (invalid, vec![])),
        ] {
            let components = vec![ComponentData {
                entity_type: "user".to_owned(),
                match_type,
                r#match: name.map(str::to_owned),
            }];
            let response = bed.ask(version, &DescribeClientQuotasRequest { components, strict }).await;
            let values = response.entries.iter().flatten().map(|entry| entry.values[0].value);
            assert_eq!((response.error_code, values.collect()), expected, "version {version}");
        }
    }
}

pub(crate) async fn has_no_tokens_for_anonymous_clients(bed: &mut Bed) {
    let rejected = ErrorCode::DelegationTokenRequestNotAllowed.code();
    for version in versions::<CreateDelegationTokenRequest>() {
        assert_eq!(bed.ask(version, &CreateDelegationTokenRequest::default()).await.error_code, rejected);
    }
    for version in versions::<RenewDelegationTokenRequest>() {
        assert_eq!(bed.ask(version, &RenewDelegationTokenRequest::default()).await.error_code, rejected);
    }
    for version in versions::<ExpireDelegationTokenRequest>() {
        assert_eq!(bed.ask(version, &ExpireDelegationTokenRequest::default()).await.error_code, rejected);
    }
    for version in versions::<DescribeDelegationTokenRequest>() {
        assert_eq!(bed.ask(version, &DescribeDelegationTokenRequest::default()).await.error_code, rejected);
    }
}
