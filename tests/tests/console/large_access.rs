//! The responses of the large mock about its 100,000 users, each of which has one ACL and one quota.

use klamm_client::{Operation, PatternType, Permission, ResourceType};
use klamm_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use klamm_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use klamm_protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use klamm_protocol::messages::{
    DescribeAclsResponse, DescribeClientQuotasResponse, DescribeUserScramCredentialsResponse,
};

const USERS: usize = 100_000;

fn user(number: usize) -> String {
    format!("user-{number:05}")
}

pub(crate) fn users() -> DescribeUserScramCredentialsResponse {
    let result = |number| DescribeUserScramCredentialsResult { user: user(number), ..Default::default() };
    DescribeUserScramCredentialsResponse { results: (0..USERS).map(result).collect(), ..Default::default() }
}

/// Ten users may read each topic.
pub(crate) fn acls() -> DescribeAclsResponse {
    let acl = |number| AclDescription {
        principal: format!("User:{}", user(number)),
        host: "*".to_owned(),
        operation: Operation::Read.code(),
        permission_type: Permission::Allow.code(),
    };
    let resources = (0..USERS / 10).map(|topic| DescribeAclsResource {
        resource_type: ResourceType::Topic.code(),
        resource_name: format!("topic-{topic:05}"),
        pattern_type: PatternType::Literal.code(),
        acls: (topic * 10..topic * 10 + 10).map(acl).collect(),
    });
    DescribeAclsResponse { resources: resources.collect(), ..Default::default() }
}

pub(crate) fn quotas() -> DescribeClientQuotasResponse {
    let entry = |number| EntryData {
        entity: vec![EntityData { entity_type: "user".to_owned(), entity_name: Some(user(number)) }],
        values: vec![ValueData { key: "producer_byte_rate".to_owned(), value: 1_024.0 }],
    };
    DescribeClientQuotasResponse { entries: Some((0..USERS).map(entry).collect()), ..Default::default() }
}
