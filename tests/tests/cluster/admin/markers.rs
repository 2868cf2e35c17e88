//! `klamm why` and the offsets that transaction markers take.

use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_types::TopicPartition;

use super::verbs::Verbs;
use crate::cluster::SECOND;

pub(super) async fn a_transaction_marker_is_no_unread_record(cluster: &Cluster) {
    let verbs = Verbs::at(cluster, 1);
    verbs.rows("topic create marked --partitions 1").await;
    let at = TopicPartition::parse_dir_name("marked-0").unwrap();
    let mut producer =
        TransactionalProducer::start(cluster.client(), "marks", Generation::Older).await.unwrap();
    producer.send(&at, "key", Some("value")).await.unwrap();
    producer.end(true).await.unwrap();
    for (offset, expected) in [(0, true), (1, false)] {
        verbs
            .rows(&format!("group reset-offsets marked --topic marked --to-offset {offset} --execute"))
            .await;
        wait_for("the finding fits the unread records", 30 * SECOND, async || {
            let lag = verbs.rows("group describe marked").await.remove(0)["lag"].clone();
            let output = verbs.run(&["why", "group/marked", "--json"]).await;
            let findings = String::from_utf8_lossy(&output.stdout);
            let fits = if expected {
                findings.contains("group-empty")
            } else {
                output.status.success() && findings.is_empty()
            };
            if lag == 2 - offset && fits { Ok(()) } else { Err(format!("lag {lag}: {output:?}")) }
        })
        .await
        .unwrap();
    }
}
