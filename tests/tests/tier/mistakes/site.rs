//! Nodes and their store, with the means that an operator has: commands, files and disks.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::node_process::{CLUSTER_ID, binary};
use klamm_tests::setup;
use klamm_tests::stores::{BUCKET, TestStore};

use crate::tier::restore::wipe;
use crate::tier::{PATIENCE, nodes};

/// The default that keeps the old records of the campaign.
pub(super) const KEEP_ALL: &str = "log.retention.hours=-1\n";

/// The default limit of a partition's size. Only the topic that tests it gets so large.
pub(super) const RETENTION_BYTES: usize = 100_000;

/// How long a mistake lasts. Retention and trimming run several times meanwhile.
pub(super) const EXPOSURE: Duration = Duration::from_millis(2_500);

/// While the working directory of a process has this file, its wall clock is 30 days ahead.
pub(super) const AHEAD: &str = "clock-ahead";

const MOVABLE_CLOCK: &str = include_str!("../../../findings/scenarios/clock.c");

/// Returns a script in `home` that runs the program under test with a clock that obeys [`AHEAD`].
pub(super) fn program_with_movable_clock(compiler: &Path, home: &Path) -> PathBuf {
    fs::write(home.join("clock.c"), MOVABLE_CLOCK).unwrap();
    let mut compile = Command::new(compiler);
    compile.args(["-shared", "-fPIC", "-o", "clock.so", &format!("-DAHEAD=\"{AHEAD}\""), "clock.c", "-ldl"]);
    assert!(compile.current_dir(home).status().unwrap().success());
    let library = home.join("clock.so");
    let program = binary().unwrap();
    let script = home.join("klamm");
    let text = format!("#!/bin/sh\nLD_PRELOAD='{}' exec '{}' \"$@\"\n", library.display(), program.display());
    fs::write(&script, text).unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    script
}

pub(super) struct Site {
    pub(super) cluster: Cluster,
    /// Other machines, on which a clone can run. They are started when the first one is needed.
    staging: Option<Cluster>,
    pub(super) store: TestStore,
    pub(super) spec: ClusterSpec,
}

/// A cluster whose groups notice a change within a second.
pub(super) fn spec(count: u16, store: &TestStore) -> ClusterSpec {
    let mut spec = nodes(count, store)
        // Whole clusters restart, which takes too long with the long timeouts. No node hangs, so pings are not needed.
        .with("klamm.broker.silence.timeout.ms", "0")
        .with("min.insync.replicas", &count.min(2).to_string())
        .with("share.coordinator.state.topic.num.partitions", "1")
        .with("share.coordinator.state.topic.replication.factor", &count.to_string())
        .with("share.coordinator.state.topic.min.isr", &count.min(2).to_string())
        .with("group.share.min.record.lock.duration.ms", "5000")
        .with("group.share.record.lock.duration.ms", "5000")
        .with("group.initial.rebalance.delay.ms", "0")
        .with("group.streams.initial.rebalance.delay.ms", "0")
        .with("group.streams.min.session.timeout.ms", "6000")
        .with("group.streams.session.timeout.ms", "6000");
    for kind in ["consumer", "share", "streams"] {
        spec = spec
            .with(&format!("group.{kind}.min.heartbeat.interval.ms"), "1000")
            .with(&format!("group.{kind}.heartbeat.interval.ms"), "1000");
    }
    spec
}

pub(super) fn campaign_spec(store: &TestStore) -> ClusterSpec {
    spec(3, store)
        .with("log.retention.bytes", &RETENTION_BYTES.to_string())
        .with("log.local.retention.bytes", "1")
        .with("log.cleaner.max.compaction.lag.ms", "3000")
        .with("auto.create.topics.enable", "false")
        .with("follower.fetch.last.tiered.offset.enable", "true")
        .with("remote.log.manager.task.interval.ms", "300")
        .with("log.cleaner.backoff.ms", "1000")
        .with("log.retention.hours", "-1")
}

impl Site {
    pub(super) async fn start(spec: ClusterSpec, store: TestStore, program: &Path) -> Self {
        let cluster = Cluster::start_program(&spec, program.to_owned()).await.unwrap();
        Self { cluster, staging: None, store, spec }
    }

    /// The directory of the store, or another one beside it.
    pub(super) fn directory(&self, suffix: &str) -> PathBuf {
        self.store.file(&format!("{BUCKET}{suffix}"))
    }

    /// Returns stopped, empty nodes with other ports and the same store. [`Self::return_staging`] takes them back.
    pub(super) async fn take_staging(&mut self) -> Cluster {
        if let Some(staging) = self.staging.take() {
            return staging;
        }
        let other = TestStore::directory().unwrap();
        let mut staging = Cluster::start(&campaign_spec(&other)).await.unwrap();
        wipe(&mut staging);
        for id in staging.ids() {
            edit_settings(&staging, id, other.settings()[0].1, self.store.settings()[0].1);
        }
        staging
    }

    pub(super) fn return_staging(&mut self, mut staging: Cluster) {
        wipe(&mut staging);
        self.staging = Some(staging);
    }
}

/// Runs a command without a terminal, in the directory of node 1. Returns all that it has printed.
pub(super) fn klamm(cluster: &Cluster, line: &str) -> Result<String, String> {
    let mut command = Command::new(binary().unwrap());
    command.args(line.split(' ')).current_dir(cluster.home(1)).env_clear();
    command.env("KLAMM_BOOTSTRAP_SERVER", setup::bootstrap(cluster)).env("CLUSTER_ID", CLUSTER_ID);
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(text) } else { Err(format!("klamm {line}: {text}")) }
}

/// Repeats `attempt` until it succeeds. Each attempt starts a process, so they are far apart.
pub(super) async fn until<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    let paced = async || {
        let result = attempt().await;
        if result.is_err() {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        result
    };
    wait_for(what, PATIENCE, paced).await.unwrap_or_else(|error| panic!("{error}"))
}

/// Repeats a command until it succeeds.
pub(super) async fn must(cluster: &Cluster, line: &str) -> String {
    until(line, async || klamm(cluster, line)).await
}

/// Runs a command that must succeed at its first attempt.
pub(super) fn once(cluster: &Cluster, line: &str) -> String {
    let said = klamm(cluster, &format!("{line} --timeout 90")).unwrap_or_else(|error| panic!("{error}"));
    eprint!("{} klamm {line:.100}\n{said}", setup::now().0);
    said
}

/// Deletes a topic, and waits until no broker has it. Returns what the command has printed.
pub(super) async fn delete(cluster: &Cluster, topic: &str) -> String {
    let deleted = cluster.admin().wait_for_leaders(topic).await.unwrap().topic_id.0;
    let said = once(cluster, &format!("topic delete {topic} --yes"));
    for id in cluster.ids() {
        until("the deletion", async || {
            let listed = cluster.client_at(id).metadata(None).await.map_err(|error| error.to_string())?;
            let is_gone = listed.topics.iter().all(|topic| topic.topic_id.0 != deleted);
            if is_gone { Ok(()) } else { Err(format!("broker {id} has {topic}")) }
        })
        .await;
    }
    said
}

pub(super) async fn remove_broker(cluster: &mut Cluster, id: u16) {
    once(cluster, &format!("node remove {id} --yes"));
    cluster.remove_node(id).await.unwrap();
}

/// The directories of a topic's partitions on a node, also those in the trash and the stray ones.
pub(super) fn logs_of(cluster: &Cluster, id: u16, topic: &str) -> Vec<PathBuf> {
    let is_log = |entry: &fs::DirEntry| {
        let name = entry.file_name().into_string().unwrap();
        name.strip_prefix(&format!("{topic}-")).is_some_and(|rest| rest.starts_with(char::is_numeric))
    };
    let entries = fs::read_dir(cluster.home(id).join("data")).unwrap().map(Result::unwrap);
    entries.filter(is_log).map(|entry| entry.path()).collect()
}

/// Replaces a text in the file of a node's settings.
pub(super) fn edit_settings(cluster: &Cluster, id: u16, old: &str, new: &str) {
    let path = cluster.home(id).join("server.properties");
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.contains(old), "{text} lacks {old}");
    fs::write(path, text.replace(old, new)).unwrap();
}

pub(super) fn restart(cluster: &mut Cluster, id: u16) {
    cluster.node(id).kill().unwrap();
    cluster.node(id).restart().unwrap();
}

pub(super) fn kill_all(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.node(id).kill().unwrap();
    }
}

/// Copies the disks of all nodes at one instant, to the directory `snapshot` beside each.
pub(super) fn take_snapshots(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.node(id).pause().unwrap();
    }
    for id in cluster.ids() {
        let mut copy = Command::new("cp");
        assert!(
            copy.args(["-R", "data", "snapshot"]).current_dir(cluster.home(id)).status().unwrap().success()
        );
    }
    for id in cluster.ids() {
        cluster.node(id).resume().unwrap();
    }
}

/// Renames a directory of each node, in place of what has the new name.
pub(super) fn move_disks(cluster: &Cluster, old: &str, new: &str) {
    for home in cluster.ids().map(|id| cluster.home(id)) {
        if home.join(new).exists() {
            fs::remove_dir_all(home.join(new)).unwrap();
        }
        fs::rename(home.join(old), home.join(new)).unwrap();
    }
}
