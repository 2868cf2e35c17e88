//! The clients, each with what its groups cannot do, and their drivers.

use std::collections::HashMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use klamm_tests::tools::{self, GoProgram, Jars, JavaProgram, NodePackages, ToolError};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;

use super::history::{Event, History, What};
use crate::groups::program::python;

/// What some clients do not offer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ability {
    /// A partition that stays with its member is not revoked in a rebalance.
    Cooperative,
    /// A member with an instance id returns without a rebalance.
    Static,
    /// A member that does not poll for `max.poll.interval.ms` leaves.
    PollInterval,
    /// Topics by a pattern.
    Regex,
    /// Partitions and topics of a pattern that are added are found.
    Growth,
    /// New partitions are also found by polls that time out during the rebalance.
    ShortPolls,
    /// Other topics for a running consumer.
    Resubscribe,
    Seek,
    Pause,
    /// A commit that does not wait.
    AsyncCommit,
    /// As the leader of a classic group, it understands the subscriptions of other clients.
    Lead,
}

/// A client with one of the protocols of groups.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Variant {
    pub(crate) name: &'static str,
    pub(crate) client: &'static str,
    /// `group.protocol`: classic or consumer.
    pub(crate) protocol: &'static str,
    lacks: &'static [Ability],
}

impl Variant {
    pub(crate) fn can(self, ability: Ability) -> bool {
        !self.lacks.contains(&ability)
    }

    const fn new(
        name: &'static str,
        client: &'static str,
        protocol: &'static str,
        lacks: &'static [Ability],
    ) -> Self {
        Self { name, client, protocol, lacks }
    }
}

/// All clients with all their protocols.
pub(crate) const VARIANTS: [Variant; 11] = {
    use Ability::{
        AsyncCommit, Cooperative, Growth, Lead, Pause, PollInterval, Regex, Resubscribe, Seek, ShortPolls,
        Static,
    };
    [
        Variant::new("java-classic", "java", "classic", &[]),
        Variant::new("java-consumer", "java", "consumer", &[]),
        Variant::new("librdkafka-classic", "librdkafka", "classic", &[]),
        Variant::new("librdkafka-consumer", "librdkafka", "consumer", &[]),
        // If new metadata started the rebalance, it ignores an assignment that arrives after the time-out of a poll.
        Variant::new("kafka-python", "kafka-python", "classic", &[ShortPolls]),
        Variant::new("aiokafka", "aiokafka", "classic", &[Cooperative]),
        Variant::new("franz-go-classic", "franz-go", "classic", &[PollInterval]),
        // Its static members leave without their instance id, which Kafka rejects as well.
        Variant::new("franz-go-consumer", "franz-go", "consumer", &[Static, PollInterval]),
        Variant::new("kafkajs", "kafkajs", "classic", &[Cooperative, Static, PollInterval, Growth]),
        Variant::new("sarama", "sarama", "classic", &[PollInterval, Regex, Seek, AsyncCommit]),
        Variant::new(
            "kafka-go",
            "kafka-go",
            "classic",
            &[Cooperative, Static, PollInterval, Regex, Resubscribe, Seek, Pause, AsyncCommit, Lead],
        ),
    ]
};

/// The installed driver of a client.
#[derive(Debug)]
pub(crate) enum Program {
    Java(JavaProgram),
    Python(tools::PythonEnvironment),
    Go(GoProgram),
    Node(NodePackages),
}

fn sources() -> PathBuf {
    tools::workspace().join("tests/clients")
}

impl Variant {
    /// Installs what the driver needs.
    pub(crate) async fn program(self) -> Result<Program, ToolError> {
        if matches!(self.client, "librdkafka" | "kafka-python" | "aiokafka") {
            return python().await.map(Program::Python);
        }
        let install = move || match self.client {
            "java" => {
                let pom = tools::workspace().join("tests/interop/java/pom.xml");
                let jars = Jars::of_pom("interop", &pom)?;
                JavaProgram::compile(jars, &sources().join("java/GroupDriver.java")).map(Program::Java)
            }
            "kafkajs" => NodePackages::of_lock("kafkajs", &sources().join("kafkajs")).map(Program::Node),
            _ => GoProgram::build("go-groups", &sources().join("go-groups")).map(Program::Go),
        };
        tokio::task::spawn_blocking(install).await.unwrap()
    }

    fn command(self, program: &Program) -> std::process::Command {
        let mut command = match program {
            Program::Java(program) => program.command(),
            Program::Python(python) => python.command(),
            Program::Go(program) => program.command(),
            Program::Node(node) => node.command(),
        };
        match program {
            Program::Java(_) => {}
            Program::Python(_) => {
                command.arg(sources().join("python/group_driver.py")).arg(self.client);
            }
            Program::Go(_) => {
                command.arg(self.client);
            }
            Program::Node(_) => {
                command.arg(sources().join("kafkajs/group_driver.js"));
            }
        }
        command
    }
}

/// A client with the driver that runs its members.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) variant: Variant,
    pub(crate) driver: Arc<Driver>,
}

/// A running driver. It is killed when this is dropped.
#[derive(Debug)]
pub(crate) struct Driver {
    child: Mutex<Child>,
    commands: mpsc::UnboundedSender<Value>,
    histories: Arc<Mutex<HashMap<String, History>>>,
}

impl Driver {
    /// Starts it, and waits until it takes commands. Its errors go to a file below `logs`.
    pub(crate) async fn start(variant: Variant, program: &Program, bootstrap: &str, logs: &Path) -> Self {
        let log = File::options()
            .create(true)
            .append(true)
            .open(logs.join(format!("driver-{}.log", variant.client)))
            .unwrap();
        let mut command = Command::from(variant.command(program));
        command.arg(bootstrap).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).kill_on_drop(true);
        let mut child = command.spawn().unwrap();
        let (mut input, output) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        let (commands, mut waiting) = mpsc::unbounded_channel::<Value>();
        tokio::spawn(async move {
            while let Some(command) = waiting.recv().await {
                // A driver that was killed takes no more.
                drop(input.write_all(format!("{command}\n").as_bytes()).await);
            }
        });
        let mut lines = BufReader::new(output).lines();
        assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("ready"), "{}", variant.client);
        let histories = Arc::<Mutex<HashMap<String, History>>>::default();
        let known = histories.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let event: Event =
                    serde_json::from_str(&line).unwrap_or_else(|error| panic!("{line}: {error}"));
                let history = known.lock().unwrap().get(&event.member).cloned();
                history.unwrap_or_else(|| panic!("{line}: no such member")).push(event);
            }
        });
        Self { child: Mutex::new(child), commands, histories }
    }

    /// Has events of this member reported to the history of its group.
    pub(crate) fn add(&self, member: &str, history: &History) {
        self.histories.lock().unwrap().insert(member.to_owned(), history.clone());
    }

    pub(crate) fn send(&self, command: Value) {
        self.commands.send(command).unwrap();
    }

    /// Kills the process, so that its members do not leave their groups.
    pub(crate) fn kill(&self) {
        for (member, history) in self.histories.lock().unwrap().iter() {
            history.note(member, What::Killed);
        }
        self.child.lock().unwrap().start_kill().unwrap();
    }
}
