//! A cluster of processes on which the commands of `recovery.md` are run as they are printed.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use klamm_tests::process::Process;
use klamm_tests::single_node::{get, is_ready};
use tempfile::TempDir;

use crate::fixture::{klamm, ports, wait_for};

pub(super) const PAGE: &str = include_str!("../../../../../../docs/operate/recovery.md");

/// The blocks of commands under a heading of the page.
pub(super) fn blocks(heading: &str) -> Vec<&'static str> {
    let (_, rest) = PAGE.split_once(&format!("\n## {heading}\n")).unwrap();
    let section = rest.split("\n## ").next().unwrap();
    section.split("```sh\n").skip(1).map(|block| block.split("```").next().unwrap()).collect()
}

fn number_after(words: &str, text: &str) -> i64 {
    let (_, rest) = text.split_once(words).unwrap_or_else(|| panic!("no {words:?} in {text}"));
    rest.split_whitespace().next().unwrap().parse().unwrap()
}

pub(super) struct Nodes {
    running: BTreeMap<usize, Process>,
    dir: TempDir,
    /// The client port and the admin port of each broker.
    brokers: BTreeMap<usize, (u16, u16)>,
    /// The acknowledged values of each topic.
    acknowledged: BTreeMap<String, Vec<String>>,
}

impl Nodes {
    /// Starts the nodes, and waits until the cluster is healthy.
    pub(super) fn start(controllers: &[usize], brokers: &[usize]) -> Self {
        let brokers: BTreeMap<_, _> = brokers.iter().map(|id| (*id, ports::<2>().into())).collect();
        let controllers: BTreeMap<_, _> = controllers.iter().map(|id| (*id, ports::<1>()[0])).collect();
        let voters: Vec<_> = controllers.iter().map(|(id, port)| format!("{id}@127.0.0.1:{port}")).collect();
        let dir = tempfile::tempdir().unwrap();
        let mut nodes = Self { running: BTreeMap::new(), dir, brokers, acknowledged: BTreeMap::new() };
        for id in 1..=controllers.keys().chain(nodes.brokers.keys()).copied().max().unwrap() {
            let broker = nodes.brokers.get(&id);
            let as_broker = broker.map(|(port, _)| ("broker", format!("PLAINTEXT://127.0.0.1:{port}")));
            let as_controller =
                controllers.get(&id).map(|port| ("controller", format!("CONTROLLER://127.0.0.1:{port}")));
            let (roles, listeners): (Vec<_>, Vec<_>) = as_broker.into_iter().chain(as_controller).unzip();
            let settings = [
                format!("node.id={id}"),
                format!("process.roles={}", roles.join(",")),
                format!("listeners={}", listeners.join(",")),
                format!("controller.quorum.voters={}", voters.join(",")),
                format!("log.dirs={}", nodes.data(id).display()),
                format!(
                    "klamm.admin.listener={}",
                    broker.map_or("none".to_owned(), |(_, port)| format!("127.0.0.1:{port}"))
                ),
                "controller.listener.names=CONTROLLER\nklamm.cluster.id=recovery\nmin.insync.replicas=2"
                    .to_owned(),
            ];
            fs::create_dir(nodes.home(id)).unwrap();
            fs::write(nodes.home(id).join("server.properties"), settings.join("\n")).unwrap();
            nodes.up(&[id]);
        }
        nodes.wait_until_healthy();
        nodes
    }

    pub(super) fn home(&self, id: usize) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    pub(super) fn data(&self, id: usize) -> PathBuf {
        self.home(id).join("data")
    }

    pub(super) fn up(&mut self, ids: &[usize]) {
        for id in ids {
            let log = OpenOptions::new().create(true).append(true).open(self.home(*id).join("log")).unwrap();
            let mut command = klamm();
            command.args(["server", "--ignore-environment", "server.properties"]).current_dir(self.home(*id));
            self.running.insert(*id, Process::spawn_node(command, log).unwrap());
        }
    }

    pub(super) fn kill(&mut self, ids: &[usize]) {
        ids.iter().for_each(|id| drop(self.running.remove(id).unwrap()));
    }

    /// Stops a node in order.
    pub(super) fn stop(&mut self, id: usize) {
        let mut node = self.running.remove(&id).unwrap();
        node.send_terminate().unwrap();
        assert_eq!(node.wait().unwrap().code(), Some(0));
    }

    pub(super) fn wait_until_ready(&self, id: usize) {
        wait_for("a broker that serves", || is_ready(self.brokers[&id].1));
    }

    /// Waits until a node ends by itself, and returns its log.
    pub(super) fn wait_for_failure(&mut self, id: usize) -> String {
        let mut node = self.running.remove(&id).unwrap();
        wait_for("the end of the node", || node.try_wait().unwrap().is_some());
        assert_eq!(node.wait().unwrap().code(), Some(1));
        self.logged(id)
    }

    pub(super) fn logged(&self, id: usize) -> String {
        fs::read_to_string(self.home(id).join("log")).unwrap()
    }

    /// Runs `script` on the machine of a node.
    pub(super) fn try_on(&self, id: usize, script: &str) -> Output {
        let programs = Path::new(env!("CARGO_BIN_EXE_klamm")).parent().unwrap();
        let up = self.brokers.iter().filter(|(id, _)| self.running.contains_key(id));
        let bootstrap: Vec<_> = up.map(|(_, (port, _))| format!("127.0.0.1:{port}")).collect();
        let mut shell = Command::new("/bin/sh");
        shell.args(["-ec", script]).current_dir(self.home(id)).stdin(Stdio::null()).env_clear();
        shell.env("PATH", format!("{}:/usr/bin:/bin", programs.display())).env("HOME", self.home(id));
        shell.env("DATA", self.data(id)).env("METADATA", self.data(id).join("metadata"));
        shell.env("COPY", self.home(id).join("copy")).env("KLAMM_BOOTSTRAP_SERVER", bootstrap.join(","));
        shell.output().unwrap()
    }

    /// Runs a `script` that must succeed, and returns what it printed.
    pub(super) fn on(&self, id: usize, script: &str) -> String {
        let output = self.try_on(id, script);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a `script` that must fail, and returns its complaint.
    pub(super) fn refusal(&self, id: usize, script: &str) -> String {
        let output = self.try_on(id, script);
        assert_eq!(output.status.code(), Some(1), "{script}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    pub(super) fn wait_for_output(&self, script: &str, text: &str) {
        wait_for(text, || String::from_utf8_lossy(&self.try_on(1, script).stdout).contains(text));
    }

    pub(super) fn wait_until_healthy(&self) {
        self.on(1, &format!("klamm cluster health --wait 90 --brokers {}", self.brokers.len()));
    }

    /// Creates a topic with two partitions on all brokers.
    pub(super) fn create(&mut self, topic: &str) {
        self.on(1, &format!("klamm topic create {topic} -p 2 -r {}", self.brokers.len()));
        self.acknowledged.insert(topic.to_owned(), Vec::new());
    }

    /// Writes a record to both partitions, each with a new idempotent producer.
    pub(super) fn write(&mut self, topic: &str) {
        for partition in 0..2 {
            let value = format!("record-{}", self.acknowledged[topic].len());
            self.on(1, &format!("klamm topic produce {topic} --partition {partition} --value {value}"));
            self.acknowledged.get_mut(topic).unwrap().push(value);
        }
        self.wait_until_metadata_is_stored();
    }

    /// A broker writes its `metadata-image` about 0.1 s after a change. A test that killed it sooner would recover
    /// from older metadata than it means to.
    fn wait_until_metadata_is_stored(&self) {
        let serving =
            self.brokers.iter().filter(|(id, (_, port))| self.running.contains_key(id) && is_ready(*port));
        for (id, (_, port)) in serving {
            let applied = number_after("\nklamm_broker_metadata_applied_offset ", &get(*port, "/metrics"));
            wait_for("the metadata on the disk", || {
                let backup =
                    self.try_on(*id, "klamm metadata backup --config server.properties stored.backup");
                let printed = String::from_utf8_lossy(&backup.stdout);
                backup.status.success() && number_after("up to offset ", &printed) >= applied
            });
        }
    }

    /// Checks that each topic takes new records, and has exactly the acknowledged ones.
    pub(super) fn verify(&mut self) {
        for topic in self.acknowledged.keys().cloned().collect::<Vec<_>>() {
            self.write(&topic);
            let read = self.on(1, &format!("klamm topic consume {topic} --from beginning"));
            let mut read: Vec<_> = read.lines().collect();
            read.sort_by_key(|value| (value.len(), *value));
            assert_eq!(read, self.acknowledged[&topic], "{topic}");
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for id in (1..).take_while(|id| std::thread::panicking() && self.home(*id).exists()) {
            let logged = self.logged(id);
            let lines: Vec<_> = logged.lines().collect();
            eprintln!("node {id}:\n{}", lines[lines.len().saturating_sub(30)..].join("\n"));
        }
    }
}
