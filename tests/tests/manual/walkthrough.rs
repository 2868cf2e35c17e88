//! Follows a page that connects another system to Klamm, and then lets a long test go on with the page's files.
//!
//! Such systems listen on all addresses and look for hosts by default. So a test installs them first, and then runs
//! in a network namespace without a way out, where the page's own ports are free.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::hosts::Namespace;
use klamm_tests::process::Process;
use klamm_tests::setup;

use crate::manual::pages::{Page, ShownCommand, Step};
use crate::manual::plan;
use crate::manual::shell::{Shell, with_addresses};

/// After a kill, several sessions of 45 s may have to end one after the other.
const PATIENCE: Duration = Duration::from_secs(400);
/// Each look at another system starts a program, which must leave the processors to that system.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Three nodes, and a reader's directory with the files of a page.
pub(crate) struct Walkthrough {
    commands: Vec<ShownCommand>,
    shell: Shell,
    cluster: Cluster,
}

impl Walkthrough {
    /// Each pair of `changes` is a text in the page's files, and what the test saves in its place. `$HOME` in
    /// the latter stands for the reader's directory.
    pub(crate) async fn start(namespace: &Namespace, page: &Page, changes: &[(&'static str, &str)]) -> Self {
        namespace.enable_loopback();
        let spec = ClusterSpec::default().with("default.replication.factor", "3");
        let cluster = Cluster::start(&spec.with("min.insync.replicas", "2")).await.unwrap();
        let shell = Shell::new(&setup::bootstrap(&cluster));
        let home = shell.path().display().to_string();
        let mut replacements = vec![("127.0.0.1:9092", setup::bootstrap(&cluster))];
        for (printed, saved) in changes {
            assert!(page.text.contains(printed), "{} lacks {printed}", page.path);
            replacements.push((*printed, saved.replace("$HOME", &home)));
        }
        let mut commands = Vec::new();
        for step in page.steps() {
            match step {
                Step::Save { name, text } => {
                    fs::write(shell.path().join(name), with_addresses(&text, &replacements)).unwrap();
                }
                Step::Run(block) => commands.extend(block),
            }
        }
        commands.retain(|command| plan::is_run(&command.text));
        Self { commands, shell, cluster }
    }

    pub(crate) fn home(&self) -> &Path {
        self.shell.path()
    }

    /// Starts a Java server in the reader's directory. Its output goes to `NAME.log` among the cluster's files, which a
    /// failed test keeps.
    pub(crate) fn start_server(&self, name: &str, mut command: Command) -> Server {
        // With a file of hosts, Java asks no name server.
        let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
        fs::write(self.home().join("hosts"), format!("127.0.0.1 localhost {host}")).unwrap();
        let home = self.home().display();
        let options = format!("-Xmx1g -Djdk.net.hosts.file={home}/hosts -Djava.io.tmpdir={home}");
        command.env("JAVA_TOOL_OPTIONS", options).current_dir(self.home()).stdin(Stdio::null());
        let log = self.cluster.path().join(name).with_extension("log");
        Server { process: Process::spawn_logged(&mut command, File::create(&log).unwrap()).unwrap(), log }
    }

    /// Runs the page's commands. One whose output is shown is repeated until it prints that, since the other system
    /// takes a while to get the records.
    pub(crate) async fn follow(&self) {
        assert!(self.commands.iter().any(|command| !command.output.is_empty()), "the page shows no result");
        for command in &self.commands {
            if command.output.is_empty() {
                self.output_of(&command.text).await.unwrap();
            } else {
                self.until_it_prints(&command.text, &command.output).await;
            }
        }
    }

    /// Runs a command, and returns its standard output.
    pub(crate) async fn output_of(&self, command: &str) -> Result<String, String> {
        self.shell.run(&format!("{{ {command}\n}} > printed"), &[]).await?;
        Ok(fs::read_to_string(self.home().join("printed")).unwrap())
    }

    pub(crate) async fn until_it_prints(&self, command: &str, expected: &str) {
        until(command, async || {
            let output = self.output_of(command).await?;
            if output == expected {
                return Ok(());
            }
            let difference = output.lines().zip(expected.lines()).find(|(found, wanted)| found != wanted);
            Err(format!("{} of {} lines; {difference:?}", output.lines().count(), expected.lines().count()))
        })
        .await;
    }

    /// Writes one record for each value, and returns when all are acknowledged.
    pub(crate) async fn produce(&self, topic: &str, values: impl Iterator<Item = String>) {
        fs::write(self.home().join("values"), values.map(|value| value + "\n").collect::<String>()).unwrap();
        self.output_of(&format!("klamm topic produce {topic} < values")).await.unwrap();
    }

    pub(crate) fn kill_node(&mut self, id: u16) {
        self.cluster.node(id).kill().unwrap();
    }

    /// Starts a killed node, and waits until another may fail.
    pub(crate) async fn restart_node(&mut self, id: u16) {
        self.cluster.node(id).restart().unwrap();
        self.cluster.wait_ready().await.unwrap();
        setup::until_all_in_sync(&self.cluster).await;
    }
}

/// A process of the other system. Dropping it kills the process.
pub(crate) struct Server {
    process: Process,
    log: PathBuf,
}

impl Server {
    /// Waits until the server has logged `text`, and fails at once if it ends.
    pub(crate) async fn until_it_logs(&mut self, text: &str) {
        until(text, async || {
            let log = String::from_utf8_lossy(&fs::read(&self.log).unwrap()).into_owned();
            assert!(self.process.try_wait().unwrap().is_none(), "the server has ended:\n{log}");
            if log.contains(text) { Ok(()) } else { Err(format!("see {}", self.log.display())) }
        })
        .await;
    }
}

async fn until(what: &str, mut attempt: impl AsyncFnMut() -> Result<(), String>) {
    let slowly = async || {
        let outcome = attempt().await;
        if outcome.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        outcome
    };
    wait_for(what, PATIENCE, slowly).await.unwrap();
}
