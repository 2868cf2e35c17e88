//! Bursts with `acks=1` at several times the cap of the nodes' volumes must only slow their producers.

use std::fs;
use std::time::Duration;

use klamm_client::NewTopic;
use klamm_tests::bursts::{BurstSpec, Bursts, Harm};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::volume::{self, Cap, FileSystem, Volume};
use klamm_tests::{setup, skip};
use klamm_types::TopicPartition;
use tokio::time::Instant;

use super::rig;

const CAP: Cap = Cap { bytes_per_second: 25 << 20, iops: 3_000 };
const SECOND: Duration = Duration::from_secs(1);
const DURABLE: &[(&str, &str)] = &[];
const CACHED: &[(&str, &str)] = &[("write.caching", "true")];
/// Multiples of the cap, and seconds. Without backpressure, this leaves more than a GiB to write.
const BACKFILL: &[(f64, u32)] = &[(3.0, 25)];
const SPIKES: &[(f64, u32)] = &[(10.0, 1), (6.0, 4)];
/// The backlog's bound, and what cached logs leave to the kernel.
const ABSORBED_MAX: Duration = Duration::from_secs(4);

#[ignore = "takes up to two minutes"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bursts_do_no_harm_to_6_durable_partitions() {
    run("bursts_do_no_harm_to_6_durable_partitions", 6, DURABLE, BACKFILL).await;
}

#[ignore = "takes up to two minutes"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bursts_do_no_harm_to_100_durable_partitions() {
    run("bursts_do_no_harm_to_100_durable_partitions", 100, DURABLE, SPIKES).await;
}

#[ignore = "takes up to two minutes"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bursts_do_no_harm_to_6_cached_partitions() {
    run("bursts_do_no_harm_to_6_cached_partitions", 6, CACHED, BACKFILL).await;
}

#[ignore = "takes up to two minutes"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bursts_do_no_harm_to_100_cached_partitions() {
    run("bursts_do_no_harm_to_100_cached_partitions", 100, CACHED, SPIKES).await;
}

async fn run(test: &str, partitions: i32, configs: &[(&str, &str)], plan: &[(f64, u32)]) {
    let Some(()) = skip::unless(test, volume::available(FileSystem::Ext4)) else { return };
    let volumes = [(); 3].map(|()| Volume::new(FileSystem::Ext4).unwrap());
    let data_disks = volumes.iter().map(|volume| volume.at().to_owned()).collect();
    let cluster = Cluster::start(&ClusterSpec { data_disks, ..rig::three() }).await.unwrap();
    let spec = BurstSpec {
        bootstrap: cluster.bootstrap(),
        admin_endpoints: cluster.ids().map(|id| cluster.admin_endpoint(id)).collect(),
        cap_bytes_per_second: CAP.bytes_per_second,
        loaded: create_topic(&cluster, "loaded", partitions, configs).await,
        quiet: create_topic(&cluster, "quiet", 3, configs).await,
    };
    let mut bursts = Bursts::start(spec).await.unwrap();
    for volume in &volumes {
        volume.set_cap(CAP).unwrap();
    }
    bursts.steady(0.5, 5 * SECOND).await;
    for (multiple, seconds) in plan {
        bursts.burst(*multiple, *seconds * SECOND).await;
    }
    let report = bursts.finish().await.unwrap();
    let share = report.accepted_bytes_per_second / CAP.bytes_per_second as f64;
    let p99 = report.quiet_latencies[report.quiet_latencies.len() * 99 / 100];
    eprintln!("{test}: {share:.2} times the cap was accepted; the quiet producer's p99 was {p99:.0?}");
    assert_eq!(report.harm, Harm::default());
    assert_eq!(report.load_errors, 0);
    assert!(share > 0.8, "the bursts did not saturate the volumes");
    let absorbed = report.burst_time.mul_f64((share - 1.0).max(0.0)) / plan.len() as u32;
    assert!(absorbed < ABSORBED_MAX, "each burst left the volumes {absorbed:.1?} of writing");
}

async fn create_topic(
    cluster: &Cluster,
    name: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> Vec<TopicPartition> {
    let admin = cluster.admin();
    let topic =
        NewTopic { partitions: Some(partitions), configs: setup::configs(configs), ..NewTopic::named(name) };
    let partitions = setup::create_topic(&admin, topic).await;
    setup::until_in_sync(&admin, name).await;
    partitions
}

/// The tests of bursts depend on this.
#[ignore = "needs cgroup v1"]
#[test]
fn a_volume_caps_writeback_and_is_removed() {
    let test = "a_volume_caps_writeback_and_is_removed";
    let Some(()) = skip::unless(test, volume::available(FileSystem::Ext4)) else { return };
    let volume = Volume::new(FileSystem::Ext4).unwrap();
    volume.set_cap(Cap { bytes_per_second: 4 << 20, ..CAP }).unwrap();
    let before = volume.writes().unwrap();
    let start = Instant::now();
    fs::write(volume.at().join("file"), vec![1; 8 << 20]).unwrap();
    volume.sync().unwrap();
    assert!(start.elapsed() > SECOND, "{:?}", start.elapsed());
    let after = volume.writes().unwrap();
    assert!(after.bytes - before.bytes >= 8 << 20, "{before:?}, {after:?}");
    assert!(after.operations - before.operations >= 32, "{before:?}, {after:?}");

    let at = volume.at().to_owned();
    drop(volume);
    assert!(!at.exists());
}

#[ignore = "needs cgroup v1"]
#[test]
fn a_volume_that_cannot_be_made_names_the_cause() {
    let test = "a_volume_that_cannot_be_made_names_the_cause";
    let Some(()) = skip::unless(test, volume::available(FileSystem::Ext4)) else { return };
    let image = tempfile::NamedTempFile::new().unwrap();
    image.as_file().set_len(4096).unwrap();
    let error = Volume::from_image(image.path(), FileSystem::Ext4).unwrap_err().to_string();
    assert!(error.contains("/dev/loop"), "{error}");
}
