//! A node whose disk becomes full, and later has space again.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::Path;
use std::time::Duration;

use klamm_client::{OwnedRecord, Producer, ProducerOptions};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::OffsetCommitRequest;
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::requests::metric;
use klamm_tests::setup;
use klamm_tests::workload::Writers;
use klamm_tests::workload::assert_nothing_lost;
use klamm_tests::{disk, skip};
use klamm_types::Offset;

use crate::cluster::admin::verbs::Verbs;
use crate::cluster::planner::why;
use crate::cluster::{SECOND, broker, create, create_with, follower, three};

/// How much room records leave on a disk of the harness: a twentieth of a gigabyte.
const RESERVE: u64 = (1 << 30) / 20;

/// Writes until nothing more fits.
fn fill(path: &Path) {
    disk::fill_but(path, 8 << 20).unwrap();
    let mut file = File::options().append(true).open(path).unwrap();
    for len in [1 << 20, 1 << 12, 1] {
        let block = vec![0; len];
        let rejected = loop {
            if let Err(rejected) = file.write_all(&block) {
                break rejected;
            }
        };
        assert_eq!(rejected.kind(), ErrorKind::StorageFull);
    }
}

/// It leads nothing until there is space, other replicas take over meanwhile, and it rejoins by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_is_full_hands_over_until_there_is_room() {
    let test = "a_leader_whose_disk_is_full_hands_over_until_there_is_room";
    let Some(()) = skip::unless(test, disk::available()) else { return };
    // The metadata log is elsewhere.
    let spec = three().with_session_timeout().on_disks().with("metadata.log.dir", "metadata");
    hands_over(Cluster::start(&spec).await.unwrap(), fill).await;
}

/// Records leave some space free, so that the metadata log on the same disk can continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_disk_its_records_have_filled_stays_a_controller() {
    let test = "a_node_whose_disk_its_records_have_filled_stays_a_controller";
    let Some(()) = skip::unless(test, disk::available()) else { return };
    let cluster = Cluster::start(&three().with_session_timeout().on_disks()).await.unwrap();
    hands_over(cluster, |path| disk::fill_but(path, RESERVE / 2).unwrap()).await;
}

async fn hands_over(mut cluster: Cluster, fill: impl FnOnce(&Path)) {
    let admin = cluster.admin();
    let partitions = create(&admin, "orders", 3).await;
    let hurt = follower(&cluster).await;
    let before = admin.wait_for_leaders("orders").await.unwrap();
    assert!(before.partitions.iter().any(|partition| partition.leader == Some(broker(hurt))), "{before:?}");
    let client = cluster.client();
    let writers = Writers::start(&client, &ProducerOptions::default(), &partitions, Duration::from_millis(1));

    let filler = cluster.home(hurt).join("data").join("filler");
    fill(&filler);
    let led_elsewhere = wait_for("others lead", 30 * SECOND, async || {
        let topic = admin.wait_for_leaders("orders").await.map_err(|error| error.to_string())?;
        let still = topic.partitions.iter().find(|partition| partition.leader == Some(broker(hurt)));
        still.map_or(Ok(()), |partition| Err(format!("{partition:?}")))
    });
    led_elsewhere.await.unwrap();
    // Long before `replica.lag.time.max.ms` is over.
    let waited_for = wait_for("no request waits for it", 10 * SECOND, async || {
        let topic = admin.wait_for_leaders("orders").await.map_err(|error| error.to_string())?;
        let still =
            topic.partitions.iter().find(|partition| partition.in_sync_replicas.contains(&broker(hurt)));
        still.map_or(Ok(()), |partition| Err(format!("{partition:?}")))
    });
    waited_for.await.unwrap();
    is_reported(&mut cluster, hurt).await;
    // The metadata log and the node continue.
    for number in 0..20 {
        create(&admin, &format!("payments-{number}"), 12).await;
    }
    let endpoint = cluster.endpoint(hurt);
    tokio::net::TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await.expect("the node listens");

    fs::remove_file(&filler).unwrap();
    setup::until_in_sync(&admin, "orders").await;
    let ledger = writers.stop().await;
    assert_eq!(assert_nothing_lost(&client, &ledger).await.rejected, 0);
}

/// The full disk of a node shows in its log, in its metrics and in `klamm cluster health`.
async fn is_reported(cluster: &mut Cluster, id: u16) {
    let reported = wait_for("the full disk is reported", 60 * SECOND, async || {
        let log = cluster.node(id).log_end(usize::MAX);
        let parts = ["WARN", "disk full", "dir=", "missing_bytes="];
        let has_warned = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
        let full_dirs = metric(&cluster.admin_endpoint(id), "klamm_broker_full_log_dirs").await?;
        let health = Verbs::at(cluster, id).run(&["cluster", "health"]).await;
        let health = String::from_utf8_lossy(&health.stdout);
        if has_warned && full_dirs == 1 && health.contains(&format!("of broker {id} is full")) {
            return Ok(());
        }
        Err(format!("warning: {has_warned}, metric: {full_dirs}, health: {health}"))
    });
    reported.await.unwrap();
    let verbs = Verbs::at(cluster, id);
    why::obey(&verbs, &why::expect(&verbs, "", "disk-full").await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_oldest_deleted_topic_gives_way_before_the_disk_is_nearly_full() {
    let test = "the_oldest_deleted_topic_gives_way_before_the_disk_is_nearly_full";
    let Some(()) = skip::unless(test, disk::available()) else { return };
    let cluster =
        Cluster::start(&ClusterSpec { nodes: 1, ..ClusterSpec::default() }.on_disks()).await.unwrap();
    let verbs = Verbs::at(&cluster, 1);
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    for name in ["older", "newer"] {
        let at = create_with(&cluster.admin(), name, 1, 1).await.remove(0);
        for _ in 0..8 {
            let record = OwnedRecord::of_value(setup::now(), vec![7; 900_000].into());
            producer.send(&at, record).await.unwrap().wait().await.unwrap();
        }
        verbs.rows(&format!("topic delete {name} --yes")).await;
    }
    assert_eq!(verbs.rows("topic list --deleted").await.len(), 2);
    let data = cluster.home(1).join("data");
    let space = rustix::fs::statvfs(&data).unwrap();
    disk::fill_but(&data.join("filler"), space.f_blocks * space.f_frsize / 100 * 15 - (2 << 20)).unwrap();
    let has_given_way = async || {
        let bytes = metric(&cluster.admin_endpoint(1), "klamm_broker_trash_bytes").await.unwrap();
        if bytes < 8_000_000 { Ok(()) } else { Err(format!("{bytes} bytes in the trash")) }
    };
    wait_for("room", 60 * SECOND, has_given_way).await.unwrap();
    let left = verbs.rows("topic list --deleted").await;
    assert!(matches!(&left[..], [only] if only["topic"] == "newer"), "{left:?}");
    assert_eq!(verbs.rows("topic undelete newer").await[0]["incomplete_partitions"], 0);

    disk::fill_but(&data.join("second-filler"), space.f_blocks * space.f_frsize / 100 * 13).unwrap();
    for flag in ["--dry-run", "--yes"] {
        let said = String::from_utf8(verbs.run(&["topic", "delete", "newer", flag]).await.stderr).unwrap();
        assert!(said.contains("cannot be undone for newer") && !said.contains("topic undelete"), "{said}");
    }
}

/// New groups are refused with an error that clients retry. What was acknowledged stays, and the rest follows once there is
/// room.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_group_waits_until_the_disk_has_room() {
    let test = "a_new_group_waits_until_the_disk_has_room";
    let Some(()) = skip::unless(test, disk::available()) else { return };
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }.on_disks();
    let cluster =
        Cluster::start(&spec.with("metadata.log.dir", "metadata").with("offsets.topic.num.partitions", "1"))
            .await
            .unwrap();
    let admin = cluster.admin();
    let at = create_with(&admin, "orders", 1, 1).await.remove(0);
    let offsets = |number: i64| BTreeMap::from([(at.clone(), Offset(number))]);
    for (_, committed) in admin.alter_committed_offsets("group-0", &offsets(0)).await.unwrap() {
        committed.unwrap();
    }
    let filler = cluster.home(1).join("data").join("filler");
    fill(&filler);
    // The last block of the log has room for a few.
    let mut number = 0;
    let rejection = loop {
        number += 1;
        match commit_once(&cluster, &format!("group-{number}"), number).await {
            ErrorCode::None => assert!(number < 10_000, "the disk is full"),
            rejection => break rejection,
        }
    };
    assert_eq!(rejection, ErrorCode::CoordinatorNotAvailable);
    fs::remove_file(&filler).unwrap();
    let group = format!("group-{number}");
    for (_, committed) in admin.alter_committed_offsets(&group, &offsets(number)).await.unwrap() {
        committed.unwrap();
    }
    for number in 0..=number {
        let found = admin.committed_offsets(&format!("group-{number}")).await.unwrap();
        assert_eq!(found.get(&at).map(|found| found.offset), Some(Offset(number)), "group-{number}");
    }
}

/// Commits an offset of "orders" without retrying.
async fn commit_once(cluster: &Cluster, group: &str, offset: i64) -> ErrorCode {
    let partition = OffsetCommitRequestPartition {
        committed_offset: offset,
        committed_metadata: Some(String::new()),
        ..OffsetCommitRequestPartition::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: "orders".to_owned(),
        partitions: vec![partition],
        ..OffsetCommitRequestTopic::default()
    };
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    };
    let connection = cluster.client().broker(broker(1)).await.unwrap();
    // The last version that names topics.
    let answer = connection.start(&request, 9, 30 * SECOND).await.unwrap().wait().await.unwrap();
    ErrorCode::from_code(answer.topics[0].partitions[0].error_code).unwrap()
}
