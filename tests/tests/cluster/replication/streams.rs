//! `num.replica.fetchers` changes while producers write.

use std::time::Duration;

use klamm_client::{ConfigOperation, ConfigResource, NewTopic, ProducerOptions};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::setup;
use klamm_tests::workload::{Writers, assert_nothing_lost};

use crate::cluster::disks::directories::{ends_of, until_written};
use crate::cluster::{SECOND, three};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_reopen_their_streams_and_stay_in_sync() {
    let mut cluster = Cluster::start(&three().with_long_timeouts()).await.unwrap();
    let admin = cluster.admin();
    let client = cluster.client();
    let configs = setup::configs(&[("min.insync.replicas", "3")]);
    let topic = NewTopic { partitions: Some(9), configs, ..NewTopic::named("orders") };
    let partitions = setup::create_topic(&admin, topic).await;
    let writers =
        Writers::start(&client, &ProducerOptions::default(), &partitions, Duration::from_millis(10));
    for count in ["4", "2"] {
        let change = [("num.replica.fetchers".to_owned(), ConfigOperation::Set(count.to_owned()))];
        admin.alter_configs(&ConfigResource::AllBrokers, &change).await.unwrap();
        let line = format!("reopening the replication streams count={count}");
        for id in cluster.ids() {
            let has_line =
                async || cluster.node(id).log_end(100).contains(&line).then_some(()).ok_or_else(String::new);
            wait_for(&line, 60 * SECOND, has_line).await.unwrap();
        }
        let (_, highest) = ends_of(&client, &partitions).await.unwrap();
        until_written(&client, &partitions, highest + 20).await;
    }
    assert_nothing_lost(&client, &writers.stop().await).await;
}
