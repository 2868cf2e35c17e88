//! The first requests for coordinators: in a new cluster, and after their partitions have new leaders.

use klamm_client::{Admin, Cluster as Client, Connection};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::{
    AddOffsetsToTxnRequest, DescribeGroupsRequest, DescribeTransactionsRequest, FindCoordinatorRequest,
    InitProducerIdRequest, OffsetCommitRequest,
};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_types::BrokerId;
use tokio::time::Instant;

use crate::cluster::{SECOND, create, three};

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// A connection to the broker that `client` names as the coordinator of `key`.
async fn coordinator(client: &Client, key_type: i8, key: &str) -> Connection {
    client.broker(named(client, key_type, key).await).await.unwrap()
}

async fn named(client: &Client, key_type: i8, key: &str) -> BrokerId {
    let request =
        FindCoordinatorRequest { key: String::new(), key_type, coordinator_keys: vec![key.to_owned()] };
    let deadline = Instant::now() + 60 * SECOND;
    loop {
        // The broker waits for a coordinator before it responds with an error.
        let found = client.ask_any(&request, 30 * SECOND).await.unwrap().coordinators.remove(0);
        if found.error_code == 0 {
            return BrokerId(found.node_id);
        }
        assert!(Instant::now() < deadline, "{found:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_added_to_a_transaction_before_any_group_was_looked_up() {
    let one = ClusterSpec { nodes: 1, ..ClusterSpec::default() };
    let one = one.with("offsets.topic.num.partitions", "2").with("transaction.state.log.num.partitions", "2");
    let cluster = Cluster::start(&one).await.unwrap();
    let coordinator = coordinator(&cluster.client(), TRANSACTION, "first").await;
    let init = InitProducerIdRequest {
        transactional_id: Some("first".to_owned()),
        transaction_timeout_ms: 60_000,
        ..InitProducerIdRequest::default()
    };
    let producer = coordinator.call(&init).await.unwrap();
    assert_eq!(producer.error_code, 0);
    let add = AddOffsetsToTxnRequest {
        transactional_id: "first".to_owned(),
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        group_id: "group".to_owned(),
    };
    assert_eq!(coordinator.call(&add).await.unwrap().error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_serves_as_soon_as_it_is_named() {
    // No leadership may move between the two requests for a key.
    let spec = three().with_long_timeouts().with("auto.leader.rebalance.enable", "false");
    let spec =
        spec.with("offsets.topic.num.partitions", "12").with("transaction.state.log.num.partitions", "12");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let clients = [1, 2].map(|id| cluster.client_at(id));
    for client in &clients {
        client.metadata(Some(&[])).await.unwrap();
    }
    all_serve(&clients, &[1, 2, 3]).await;
    cluster.node(3).terminate(60 * SECOND).await.unwrap();
    all_serve(&clients, &[1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_is_not_named_while_it_loads() {
    let spec = three()
        .with_long_timeouts()
        .with("offsets.topic.num.partitions", "1")
        .with("offsets.topic.replication.factor", "1");
    let mut cluster = Cluster::start(&spec.with("min.insync.replicas", "1")).await.unwrap();
    create(&cluster.admin(), "t", 1).await;
    let owner = cluster.admin().group_coordinator("long").await.unwrap();
    let owner = u16::try_from(owner.0).unwrap();
    write_a_long_log(&cluster.client_at(owner), "long").await;
    cluster.node(owner).terminate(60 * SECOND).await.unwrap();
    let other = cluster.client_at(owner % 3 + 1);
    wait_for("the other node knows of the stop", 60 * SECOND, async || {
        let topics = other.metadata(Some(&["__consumer_offsets".to_owned()])).await.unwrap().topics;
        if topics[0].partitions[0].leader_id < 0 { Ok(()) } else { Err(format!("{topics:?}")) }
    })
    .await
    .unwrap();
    cluster.node(owner).restart().unwrap();
    assert_eq!(named(&other, GROUP, "long").await.0, i32::from(owner));
    let request = DescribeGroupsRequest { groups: vec!["long".to_owned()], ..Default::default() };
    let response = cluster.client_at(owner).ask_any(&request, 30 * SECOND).await.unwrap();
    assert_eq!(ErrorCode::from_code(response.groups[0].error_code), Some(ErrorCode::None));
}

/// Commits so many offsets that loading them takes longer than a request waits for it.
async fn write_a_long_log(client: &Client, group: &str) {
    let topic = OffsetCommitRequestTopic {
        name: "t".to_owned(),
        topic_id: Admin::new(client.clone()).wait_for_leaders("t").await.unwrap().topic_id,
        partitions: vec![OffsetCommitRequestPartition::default(); 5_000],
    };
    let request =
        OffsetCommitRequest { group_id: group.to_owned(), topics: vec![topic], ..Default::default() };
    client.metadata(Some(&[])).await.unwrap();
    let coordinator = coordinator(client, GROUP, group).await;
    for _ in 0..24 {
        let response = coordinator.call_within(&request, 30 * SECOND).await.unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    }
}

/// Looks up many keys at once, and sends one request to each coordinator as soon as it is named.
async fn all_serve(clients: &[Client], brokers: &[i32]) {
    let clients: Vec<_> = clients.iter().cycle().take(48).map(Client::apart).collect();
    // With the connections open, no handshake gives a coordinator time to get ready after it is named.
    for client in &clients {
        for &broker in brokers {
            let connect = async || client.broker(BrokerId(broker)).await.map_err(|error| error.to_string());
            wait_for("the client connects", 60 * SECOND, connect).await.unwrap();
        }
    }
    let mut lookups = tokio::task::JoinSet::new();
    for (number, client) in clients.into_iter().enumerate() {
        lookups.spawn(async move {
            let key = format!("key-{number}");
            if number % 4 < 2 {
                let request = DescribeGroupsRequest { groups: vec![key.clone()], ..Default::default() };
                let response = coordinator(&client, GROUP, &key).await.call(&request).await.unwrap();
                assert_eq!(
                    ErrorCode::from_code(response.groups[0].error_code),
                    Some(ErrorCode::GroupIdNotFound)
                );
            } else {
                let request = DescribeTransactionsRequest { transactional_ids: vec![key.clone()] };
                let response = coordinator(&client, TRANSACTION, &key).await.call(&request).await.unwrap();
                let code = ErrorCode::from_code(response.transaction_states[0].error_code);
                assert_eq!(code, Some(ErrorCode::TransactionalIdNotFound));
            }
        });
    }
    lookups.join_all().await;
}
