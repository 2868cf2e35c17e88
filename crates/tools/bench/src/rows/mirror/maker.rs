//! Starts MirrorMaker 2 as its own script does, with larger batches than its defaults.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use klamm_tests::process::Process;
use klamm_tests::tools::{self, Jars};

use crate::bed::Side;

/// The options of `connect-mirror-maker.sh`.
const MACHINE_OPTIONS: [&str; 7] = [
    "-Xms256M",
    "-Xmx2G",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
];

/// With the default batches of 16 KiB it would be much slower. Its session must outlast the pauses between its
/// passes.
const SETTINGS: &str = "clusters=old,new
old->new.enabled=true
old->new.emit.heartbeats.enabled=false
new->old.emit.heartbeats.enabled=false
replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
sync.topic.acls.enabled=false
tasks.max=2
new.producer.batch.size=524288
new.producer.linger.ms=5
new.session.timeout.ms=120000
new.rebalance.timeout.ms=120000
new.plugin.discovery=service_load
replication.factor=1
checkpoints.topic.replication.factor=1
heartbeats.topic.replication.factor=1
offset-syncs.topic.replication.factor=1
offset.storage.replication.factor=1
status.storage.replication.factor=1
config.storage.replication.factor=1
";

/// Copies `topic` under the same name. Its file and its log are in `directory`.
pub(super) fn start(source: &Side, target: &Side, topic: &str, directory: &Path) -> anyhow::Result<Process> {
    let pom = tools::workspace().join("tests/applications/mirror-maker/pom.xml");
    let jars = Jars::of_pom("mirror-maker", &pom)?;
    let file = directory.join("mirror-maker.properties");
    let addresses =
        format!("old.bootstrap.servers={}\nnew.bootstrap.servers={}\n", source.bootstrap, target.bootstrap);
    fs::write(&file, format!("{SETTINGS}{addresses}old->new.topics={topic}\n"))?;
    let mut command = jars.command_with(&MACHINE_OPTIONS, "org.apache.kafka.connect.mirror.MirrorMaker");
    command.arg(&file).args(["--clusters", "new"]).stdin(Stdio::null());
    Ok(Process::spawn_logged(&mut command, File::create(file.with_extension("log"))?)?)
}
