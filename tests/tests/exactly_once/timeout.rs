//! Transactions whose producer never ends them.

use std::time::Duration;

use klamm_client::{Admin, Cluster as Client, NewTopic};
use klamm_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use klamm_protocol::messages::{AddPartitionsToTxnRequest, InitProducerIdRequest, InitProducerIdResponse};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::distribution::Distribution;
use klamm_tests::requests;
use klamm_tests::setup;
use klamm_tests::transactional::coordinator;
use klamm_types::BrokerId;
use tokio::time::Instant;

use super::{PATIENCE, create, three};

const ID: &str = "copier";
const TOPIC: &str = "orders";
/// The last version of AddPartitionsToTxn that clients send.
const ADD_PARTITIONS: i16 = 3;

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_overdue_until_its_partition_has_a_leader_again() {
    let mut cluster = Cluster::start(&three().with_long_timeouts()).await.unwrap();
    let (admin, client) = (cluster.admin(), cluster.client());
    let topic = NewTopic { assignment: vec![vec![BrokerId(3)]], ..NewTopic::named(TOPIC) };
    setup::create_topic(&admin, topic).await;
    let producer = init_producer(&client, ID, 1).await;
    cluster.node(3).terminate(PATIENCE).await.unwrap();
    until_overdue(&cluster, 0).await;
    begin(&admin, &producer).await;
    until_overdue(&cluster, 1).await;
    cluster.node(3).restart().unwrap();
    until_state(&admin, ID, "CompleteAbort").await;
    until_overdue(&cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_of_a_transaction_is_known_to_the_next_coordinator() {
    let mut cluster = Cluster::start(&three().with_long_timeouts()).await.unwrap();
    create(&cluster, &[TOPIC], 1, 3).await;
    let admin = cluster.admin();
    begin(&admin, &init_producer(admin.cluster(), ID, 900_000).await).await;
    let before = admin.describe_transaction(ID).await.unwrap();
    assert!(before.client_id.is_some() && before.client_address.is_some(), "{before:?}");
    let coordinator = admin.list_transactions().await.unwrap()[0].coordinator;
    cluster.node(u16::try_from(coordinator.0).unwrap()).kill().unwrap();
    until_state(&admin, ID, "Ongoing").await;
    assert_eq!(admin.describe_transaction(ID).await.unwrap(), before);
}

#[ignore = "a measurement, for an idle machine"]
#[tokio::test(flavor = "multi_thread")]
async fn transactions_are_aborted_soon_after_their_time_out() {
    let cluster = Cluster::start(&three()).await.unwrap();
    create(&cluster, &[TOPIC], 1, 3).await;
    let (admin, mut delays) = (cluster.admin(), Distribution::default());
    for timeout_ms in (100..600).step_by(50) {
        let producer = init_producer(admin.cluster(), ID, timeout_ms).await;
        let due = Instant::now() + Duration::from_millis(timeout_ms.unsigned_abs().into());
        begin(&admin, &producer).await;
        until_state(&admin, ID, "CompleteAbort").await;
        let delay = due.elapsed();
        assert!(delay < Duration::from_secs(1), "aborted {delay:?} after a time-out of {timeout_ms} ms");
        delays.add(delay);
    }
    println!("time from the time-out of a transaction until its abort is complete: {delays}");
}

/// Waits until nodes 1 and 2 count this many overdue transactions together.
async fn until_overdue(cluster: &Cluster, expected: u64) {
    until_count(cluster, &[1, 2], "klamm_transactions_overdue", expected).await;
}

/// Waits until the sum of a metric over these nodes is as expected.
pub(super) async fn until_count(cluster: &Cluster, nodes: &[u16], metric: &str, expected: u64) {
    let counted = wait_for(metric, PATIENCE, async || {
        // A page of metrics is too much work to ask for it without a pause.
        tokio::time::sleep(Duration::from_millis(100)).await;
        let mut count = 0;
        for &node in nodes {
            count += requests::metric(&cluster.admin_endpoint(node), metric).await?;
        }
        if count == expected { Ok(()) } else { Err(format!("{count}, not {expected}")) }
    });
    counted.await.unwrap();
}

pub(super) async fn until_state(admin: &Admin, id: &str, state: &str) {
    let reached = wait_for(state, PATIENCE, async || match admin.describe_transaction(id).await {
        Ok(found) if found.state == state => Ok(()),
        other => Err(format!("{other:?}")),
    });
    reached.await.unwrap();
}

pub(super) async fn init_producer(client: &Client, id: &str, timeout_ms: i32) -> InitProducerIdResponse {
    let init = InitProducerIdRequest {
        transactional_id: Some(id.to_owned()),
        transaction_timeout_ms: timeout_ms,
        ..InitProducerIdRequest::default()
    };
    let producer = wait_for("a producer id", PATIENCE, async || {
        match coordinator(client, id).await?.call(&init).await {
            Ok(answer) if answer.error_code == 0 => Ok(answer),
            other => Err(format!("{other:?}")),
        }
    });
    producer.await.unwrap()
}

/// Opens a transaction on the topic's partition.
async fn begin(admin: &Admin, producer: &InitProducerIdResponse) {
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: ID.to_owned(),
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: TOPIC.to_owned(), partitions: vec![0] }],
        ..AddPartitionsToTxnRequest::default()
    };
    let begun = wait_for("the transaction begins", PATIENCE, async || {
        let connection = coordinator(admin.cluster(), ID).await?;
        let sent =
            connection.start(&add, ADD_PARTITIONS, PATIENCE).await.map_err(|error| error.to_string())?;
        // An add that fails may have taken effect, so the state decides.
        let answer = sent.wait().await;
        match admin.describe_transaction(ID).await {
            Ok(found) if found.state != "Empty" => Ok(()),
            other => Err(format!("{answer:?}, {other:?}")),
        }
    });
    begun.await.unwrap();
}
