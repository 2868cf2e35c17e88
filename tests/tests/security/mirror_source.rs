//! A mirror whose source takes OAuth tokens, and gives the mirror's user few rights.

use std::collections::BTreeMap;
use std::fs;

use klamm_client::{
    AclBinding, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType, SecurityAdmin,
};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::mirror::{Mirror, source_spec, until_same_logs};
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};

use crate::security::node::Node;
use crate::security::pki::Pki;
use crate::security::{PATIENCE, create_topic};

#[tokio::test]
async fn a_mirror_logs_in_by_oauth_and_fails_for_groups_that_it_may_not_see() {
    let small = [("offsets.topic.num.partitions", "1"), ("offsets.topic.replication.factor", "1")];
    let node = Node::start(Pki::new(), &small).await;
    let spec = source_spec(ClusterSpec { nodes: 1, ..ClusterSpec::default() });
    let target =
        Cluster::start(&small.iter().fold(spec, |spec, (name, value)| spec.with(name, value))).await.unwrap();
    let source = node.admin();
    create_topic(source.cluster(), "orders", 1).await;
    let at = TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(0));
    source.alter_committed_offsets("billing", &BTreeMap::from([(at.clone(), Offset(0))])).await.unwrap();
    let allow = async |resource: ResourceType, name: &str| {
        let pattern = ResourcePattern { resource, pattern: PatternType::Literal, name: name.to_owned() };
        let entry = AclEntry {
            principal: "User:copier".to_owned(),
            host: "*".to_owned(),
            operation: Operation::All,
            permission: Permission::Allow,
        };
        SecurityAdmin::new(&source).create_acls(&[AclBinding { pattern, entry }]).await.unwrap();
    };
    allow(ResourceType::Topic, "orders").await;
    fs::write(node.pki.path("token"), node.pki.token("copier", u32::MAX)).unwrap();
    let url = format!("file:{}", node.pki.path("token"));
    let file = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "OAUTHBEARER"),
        ("sasl.oauthbearer.token.endpoint.url", url.as_str()),
        ("acls.include", ""),
    ];
    let mirror = Mirror::new(&[node.endpoint("SASL_PLAINTEXT")], &target.bootstrap(), &file);
    let _copier = mirror.run(&[]);
    until_same_logs(source.cluster(), &target.client(), "orders").await;
    let stop: &[&str] = &["stop", "orders", "--quiet-seconds", "0", "--timeout", "120"];
    let all_fail_with = async |reason: &str| {
        for arguments in [&["run", "--dry-run"][..], &["status"][..], stop] {
            let failure = wait_for(reason, PATIENCE, async || {
                let printed = mirror.output(arguments).await;
                assert_eq!(printed.code, Some(1), "{printed:?}");
                let text = printed.stdout + &printed.stderr;
                if text.contains(reason) && text.contains("unknown") { Ok(()) } else { Err(text) }
            });
            failure.await.unwrap();
        }
    };
    all_fail_with("the source may hide groups").await;
    allow(ResourceType::Cluster, ResourcePattern::CLUSTER).await;
    all_fail_with("needs Describe on it at the source").await;
    let allowed = mirror.output(&[stop, &["--allow-unknown", "--dry-run"]].concat()).await;
    assert!(allowed.code == Some(0) && allowed.stderr.contains("group billing is unknown"), "{allowed:?}");
    allow(ResourceType::Group, "billing").await;
    let stopped = mirror.output(stop).await;
    assert_eq!(stopped.code, Some(0), "{stopped:?}");
    assert!(target.admin().committed_offsets("billing").await.unwrap().contains_key(&at));
}
