//! A client finds only the groups and transactions that it may describe.

use klamm_client::{
    AclBinding, AclEntry, ClientSecurity, Connection, Operation, PatternType, Permission, ResourcePattern,
    ResourceType, SecurityAdmin,
};
use klamm_protocol::ApiRequest;
use klamm_protocol::messages::{
    ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, InitProducerIdRequest, ListGroupsRequest,
    ListTransactionsRequest,
};
use klamm_tests::cluster::wait_for;

use crate::security::PATIENCE;
use crate::security::node::Node;
use crate::security::pki::Pki;

#[tokio::test]
async fn only_visible_groups_and_transactions_are_listed() {
    let node = Node::start(Pki::new(), &[]).await;
    let admin = node.connect("PLAINTEXT", ClientSecurity::default()).await.unwrap();
    for name in ["hidden", "own"] {
        create_group_and_transaction(&admin, name).await;
    }
    let acls = [ResourceType::Group, ResourceType::TransactionalId].map(|resource| AclBinding {
        pattern: ResourcePattern { resource, pattern: PatternType::Literal, name: "own".to_owned() },
        entry: AclEntry {
            principal: "User:alice".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Describe,
            permission: Permission::Allow,
        },
    });
    SecurityAdmin::new(&node.admin()).create_acls(&acls).await.unwrap();
    let alice = node.connect("SSL", node.tls(Some("alice"))).await.unwrap();
    for (client, expected) in [(&admin, &["hidden", "own"][..]), (&alice, &["own"])] {
        assert_lists(client, &ListGroupsRequest::default(), expected, |response| {
            response.groups.into_iter().map(|group| group.group_id).collect()
        })
        .await;
        assert_lists(client, &ListTransactionsRequest::default(), expected, |response| {
            response.transaction_states.into_iter().map(|state| state.transactional_id).collect()
        })
        .await;
    }
}

/// In every version. Coordinators that still load their partitions list too little, so the first response is awaited.
async fn assert_lists<R: ApiRequest>(
    client: &Connection,
    request: &R,
    expected: &[&str],
    names_in: impl Fn(R::Response) -> Vec<String>,
) {
    let key = R::KEY;
    let list = async |version| {
        let mut names =
            names_in(client.start(request, version, PATIENCE).await.unwrap().wait().await.unwrap());
        names.sort();
        names
    };
    let listed = wait_for("a list", PATIENCE, async || {
        if list(0).await.len() >= expected.len() { Ok(()) } else { Err(format!("{key} lists too little")) }
    });
    listed.await.unwrap();
    for version in 0..=key.versions().max() {
        assert_eq!(list(version).await, expected, "{key} version {version}");
    }
}

async fn create_group_and_transaction(admin: &Connection, name: &str) {
    let join = ConsumerGroupHeartbeatRequest {
        group_id: name.to_owned(),
        member_id: "member".to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![name.to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let init = InitProducerIdRequest {
        transactional_id: Some(name.to_owned()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let created = wait_for("the coordinators serve", PATIENCE, async || {
        for key_type in [0, 1] {
            let coordinator_keys = vec![name.to_owned()];
            let find = FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() };
            admin.call(&find).await.unwrap();
        }
        let codes =
            [admin.call(&join).await.unwrap().error_code, admin.call(&init).await.unwrap().error_code];
        if codes == [0, 0] { Ok(()) } else { Err(format!("{codes:?}")) }
    });
    created.await.unwrap();
}
