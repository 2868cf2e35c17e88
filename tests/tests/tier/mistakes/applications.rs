//! Ordinary applications that write and process one topic while an operator makes mistakes.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use klamm_tests::cluster::Cluster;
use klamm_tests::process::Process;
use klamm_tests::setup;
use klamm_tests::tools::{self, GoProgram, Jars, JavaProgram, PythonEnvironment, ToolError};
use klamm_types::Timestamp;

use super::reports::{CONSUMERS, PRODUCERS, Reports, Role, none, sent_at};
use super::site::{klamm, must, until};

/// The installed clients.
pub(super) struct Clients {
    java: JavaProgram,
    python: PythonEnvironment,
    go: GoProgram,
}

impl Clients {
    pub(super) fn install() -> Result<Self, ToolError> {
        let streams = tools::workspace().join("tests/applications/streams");
        let jars = Jars::of_pom("streams", &streams.join("pom.xml"))?;
        let packages: Vec<_> = include_str!("../../../interop/requirements.txt").lines().collect();
        Ok(Self {
            java: JavaProgram::compile(jars, &streams.join("Shop.java"))?,
            python: PythonEnvironment::with("clients", &packages)?,
            go: GoProgram::build("franz-go", &tools::workspace().join("tests/clients/franz-go"))?,
        })
    }

    fn commands(&self) -> [(&'static str, Command); 3] {
        let mut python = self.python.command();
        let mut go = self.go.command();
        python.arg(tools::workspace().join("tests/clients/python/shop.py"));
        go.arg("shop");
        [("java", self.java.command()), ("python", python), ("go", go)]
    }
}

/// The process of the applications in one language.
struct Program {
    process: Process,
    log: PathBuf,
    output: BufReader<File>,
    /// The beginning of a line whose end is not written yet.
    line: String,
}

impl Program {
    fn start(command: &mut Command, files: &Path) -> Self {
        let [output, log] = ["out", "log"].map(|extension| files.with_extension(extension));
        command.stdin(Stdio::piped());
        command.stdout(File::create(&output).unwrap()).stderr(File::create(&log).unwrap());
        let output = BufReader::new(File::open(output).unwrap());
        Self { process: Process::spawn(command).unwrap(), log, output, line: String::new() }
    }

    fn read_into(&mut self, reports: &mut Reports) {
        assert_eq!(self.process.try_wait().unwrap(), None, "see {}", self.log.display());
        while self.output.read_line(&mut self.line).unwrap() > 0 {
            if let Some(line) = self.line.strip_suffix('\n') {
                reports.add(line);
                self.line.clear();
            }
        }
    }
}

pub(super) struct Applications {
    pub(super) topic: String,
    /// The other topics in which the operator's commands have left records of this one.
    pub(super) other_topics: Vec<String>,
    home: PathBuf,
    programs: Vec<Program>,
    reports: Reports,
    /// The operator has asked to delete the records that were sent before this time.
    kept_since: Timestamp,
}

impl Applications {
    /// Starts them on an existing topic, and waits until all of them work.
    pub(super) async fn start(clients: &Clients, cluster: &Cluster, topic: &str) -> Self {
        let unlimited = "-c retention.ms=-1 -c retention.bytes=-1";
        must(cluster, &format!("topic create {topic}-results -p 1 --if-not-exists {unlimited}")).await;
        must(cluster, &format!("config set group/{topic}-queue share.auto.offset.reset=earliest")).await;
        let home = cluster.path().join(topic);
        fs::create_dir(&home).unwrap();
        let programs = clients.commands().map(|(name, mut command)| {
            command.arg(setup::bootstrap(cluster)).arg(topic).current_dir(&home);
            Program::start(&mut command, &home.join(name))
        });
        let mut applications = Self {
            topic: topic.to_owned(),
            other_topics: Vec::new(),
            home,
            programs: programs.into(),
            reports: Reports::default(),
            kept_since: Timestamp(0),
        };
        // Java starts last, and the others would take the processors from it.
        applications.pause_producers().await;
        applications.write(cluster).await;
        applications.process().await;
        applications
    }

    /// Ends the applications, and erases their topics.
    pub(super) async fn remove(self, cluster: &Cluster) {
        drop(self.programs);
        let results = format!("{}-results", self.topic);
        let names = [self.other_topics, vec![self.topic, results]].concat().join(" ");
        must(cluster, &format!("topic delete {names} --permanently --yes --if-exists")).await;
    }

    fn reports(&mut self) -> &Reports {
        for program in &mut self.programs {
            program.read_into(&mut self.reports);
        }
        &self.reports
    }

    fn set(&self, file: &str, is_set: bool) {
        let path = self.home.join(file);
        if is_set {
            fs::write(path, "").unwrap();
        } else if path.exists() {
            fs::remove_file(path).unwrap();
        }
    }

    async fn until_each(&mut self, what: &str, names: &[&str], check: impl Fn(&Role) -> Result<(), String>) {
        eprintln!("{} {}: waiting until {what}", setup::now().0, self.topic);
        until(what, async || self.reports().check(names, &check)).await;
    }

    async fn until_idle(&mut self, what: &str, names: &[&str]) {
        let since = Some(setup::now());
        let is_idle = |role: &Role| if role.idle_at > since { Ok(()) } else { Err("is not idle".to_owned()) };
        self.until_each(what, names, is_idle).await;
    }

    pub(super) fn resume_producers(&self) {
        self.set("quiet", false);
    }

    /// Lets the producers write, and waits until every partition has acknowledged a new record of each.
    pub(super) async fn write(&mut self, cluster: &Cluster) {
        self.resume_producers();
        let count = cluster.admin().wait_for_leaders(&self.topic).await.unwrap().partitions.len();
        let since = setup::now();
        self.until_each("all producers write", &PRODUCERS, |role| {
            let new = role.acknowledged.iter().filter(|(value, _)| sent_at(value) > since);
            let partitions: BTreeSet<_> = new.map(|(_, partition)| partition).collect();
            if partitions.len() >= count { Ok(()) } else { Err(format!("writes only to {partitions:?}")) }
        })
        .await;
    }

    /// Leaves the producers without work. They keep their connections and all that they know of the topic.
    pub(super) async fn pause_producers(&mut self) {
        self.set("quiet", true);
        self.until_idle("no record is in flight", &PRODUCERS).await;
    }

    /// Keeps the consumers busy, and waits until records wait for each of them.
    pub(super) async fn build_backlog(&mut self, cluster: &Cluster) {
        self.set("busy", true);
        self.write(cluster).await;
        until("a backlog", async || {
            let count = self.reports().acknowledged().len();
            let lags = |role: &Role| role.processed.len() + 20 < count;
            self.reports
                .check(&CONSUMERS, |role| if lags(role) { Ok(()) } else { Err("keeps up".to_owned()) })
        })
        .await;
    }

    /// Lets the consumers work, and waits until the members of the groups have lost the deleted topic.
    pub(super) async fn notice_deletion(&mut self) {
        self.set("busy", false);
        self.until_idle("the groups have no partitions", &["classic-group", "new-group"]).await;
    }

    /// Lets the consumers work, and waits until each has processed all that is acknowledged by now.
    pub(super) async fn process(&mut self) {
        self.process_since(Timestamp(0)).await;
    }

    /// Like [`Self::process`], for the records that were sent after `since`.
    pub(super) async fn process_since(&mut self, since: Timestamp) {
        self.set("busy", false);
        let mut owed = self.reports().acknowledged();
        owed.retain(|value| sent_at(value) > since);
        let has_all = |role: &Role| none("has not processed", owed.difference(&role.processed));
        self.until_each("all records are processed", &CONSUMERS, has_all).await;
    }

    /// Prepares for a request that deletes all records: pauses the producers, and lets the consumers finish.
    pub(super) async fn give_up_records(&mut self) {
        self.pause_producers().await;
        self.process().await;
        self.kept_since = setup::now();
    }

    /// All producers must go on. Each acknowledged record must be stored once, and be processed by every
    /// consumer, which never gets it again after its commit.
    pub(super) async fn verify(&mut self, cluster: &Cluster) {
        self.write(cluster).await;
        let mut owed = self.reports().acknowledged();
        owed.retain(|value| sent_at(value) > self.kept_since);
        let mut topics = self.other_topics.clone();
        topics.push(self.topic.clone());
        until("each record is stored once", async || {
            let values = values(cluster, &topics.join(" "))?;
            let mut stored = BTreeSet::new();
            let twice = values.iter().filter(|value| !stored.insert((*value).clone()));
            none(&format!("{topics:?} repeat"), twice)?;
            none(&format!("{topics:?} lack"), owed.difference(&stored))
        })
        .await;
        self.process().await;
        let repeats = self.reports.check(&CONSUMERS, |role| none("has repeated", &role.repeated));
        repeats.unwrap_or_else(|problems| panic!("committed records were delivered again:{problems}"));
    }
}

/// The values of the applications in `topics`, whose names are separated by spaces.
pub(super) fn values(cluster: &Cluster, topics: &str) -> Result<Vec<String>, String> {
    let printed = klamm(cluster, &format!("topic consume {topics} --from beginning"))?;
    Ok(printed.lines().filter(|line| line.contains('@')).map(str::to_owned).collect())
}
