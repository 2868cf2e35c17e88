//! Users and ACLs that an earlier version has stored keep their bytes and their effect.
//!
//! The constants are entries from the metadata log of a node. They must never be updated: if a test fails, clusters
//! would lose users or permissions in an upgrade or a downgrade.

use std::num::NonZeroU32;

use bytes::Bytes;
use klamm_metadata::{
    ConfigResource, MetadataDelta, MetadataImage, MetadataProvenance, MetadataRecord, decode_batch,
    encode_batch, snapshot_records,
};
use klamm_security::scram::{ScramCredential, ScramMechanism};
use klamm_security::{
    AccessRequest, AclEntry, Authorizer, Operation, PatternType, Permission, Principal, ResourcePattern,
    ResourceType,
};

/// `SCRAM-SHA-256=[name=alice,password=pencil,salt=c2FsdCBvZiBhbGljZQ==,iterations=4096]`
const USER: &[u8] =
    b"\n\xbb\x01\x08\x08\x10\x01\x1a\xb4\x01\x08\x05\x12\x05alice\x1a\rSCRAM-SHA-256\"\x99\x01\
    salt=c2FsdCBvZiBhbGljZQ==,stored_key=B8P7Q0o8wM2WB9HQOnf7DlF+yo97F1EbUYEd1mPitFE=,\
    server_key=+ghr6aLT2AK4wN+V2i2CxaCZwHuduKISw7XgdrH8OD0=,iterations=4096";
/// `klamm acl allow alice read --on 'topic/orders-*'`
const ALLOW: &[u8] =
    b"\n;\x08\x08\x10\x01\x1a5\x08\x06\x12\x16TOPIC/PREFIXED/orders-\x1a\x17User:alice\0*\0READ\0ALLOW\"\0";
/// `klamm acl deny alice read --on topic/orders-secret`
const DENY: &[u8] =
    b"\n?\x08\x08\x10\x01\x1a9\x08\x06\x12\x1bTOPIC/LITERAL/orders-secret\x1a\x16User:alice\0*\0READ\0DENY\"\0";

fn acl(permission: Permission, pattern: PatternType, name: &str) -> MetadataRecord {
    let pattern = ResourcePattern { resource: ResourceType::Topic, pattern, name: name.to_owned() };
    let entry = AclEntry {
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission,
    };
    MetadataRecord::ConfigChanged {
        resource: ConfigResource::Acls(pattern.stored_name()),
        key: entry.stored_key(),
        value: Some(String::new()),
    }
}

#[test]
fn users_and_acls_are_written_with_the_same_bytes() {
    let mechanism = ScramMechanism::Sha256;
    let credential =
        ScramCredential::of_password(mechanism, "pencil", b"salt of alice", NonZeroU32::new(4096).unwrap());
    let user = MetadataRecord::ConfigChanged {
        resource: ConfigResource::User("alice".to_owned()),
        key: mechanism.name().to_owned(),
        value: Some(credential.to_stored()),
    };
    assert_eq!(encode_batch(&[user]), USER);
    assert_eq!(encode_batch(&[acl(Permission::Allow, PatternType::Prefixed, "orders-")]), ALLOW);
    assert_eq!(encode_batch(&[acl(Permission::Deny, PatternType::Literal, "orders-secret")]), DENY);
}

#[test]
fn stored_users_and_acls_apply_and_pass_into_snapshots_unchanged() {
    let mut delta = MetadataDelta::new(MetadataImage::empty());
    for record in
        [USER, ALLOW, DENY].into_iter().flat_map(|entry| decode_batch(Bytes::from_static(entry)).unwrap())
    {
        delta.replay(&record).unwrap();
    }
    let image = delta.apply(MetadataProvenance::default());

    let stored = image.configs.value(&ConfigResource::User("alice".to_owned()), "SCRAM-SHA-256").unwrap();
    assert_eq!(ScramCredential::from_stored(stored).unwrap().to_stored(), stored);
    let (principal, host) = (&Principal::user("alice"), [127, 0, 0, 1].into());
    for (name, is_allowed) in [("orders-1", true), ("orders-secret", false), ("other", false)] {
        let request = AccessRequest {
            principal,
            host,
            operation: Operation::Read,
            resource: ResourceType::Topic,
            name,
        };
        assert_eq!(Authorizer::default().allows(&image, &request), is_allowed, "{name}");
    }
    let snapshot: Vec<_> = snapshot_records(&image).map(|record| encode_batch(&[record])).collect();
    assert_eq!(snapshot, [USER, DENY, ALLOW]);
}
