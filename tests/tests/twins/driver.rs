//! The drivers: one process for each client, which runs the calls of many programs side by side.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::rc::Rc;

use klamm_tests::tools::{self, GoProgram, Jars, JavaProgram, PythonEnvironment, ToolError};
use serde::Deserialize;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin};
use tokio::sync::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::twins::program::Client;

/// An error, as a client reports it.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Failure {
    pub(crate) name: String,
    pub(crate) is_retriable: bool,
    pub(crate) text: String,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum Event {
    Returned { error: Option<Failure> },
    Delivered { number: usize, partition: i32, offset: i64, error: Option<Failure> },
    Assigned { topic: String, partition: i32 },
    Read { number: usize, topic: String, partition: i32, offset: i64 },
}

/// The clients, and Apache Kafka.
pub(crate) struct Installed {
    pub(crate) jars: Jars,
    java: JavaProgram,
    python: PythonEnvironment,
    go: GoProgram,
}

impl Installed {
    pub(crate) fn new() -> Result<Self, ToolError> {
        let tests = tools::workspace().join("tests");
        let jars = Jars::of_pom("interop", &tests.join("interop/java/pom.xml"))?;
        Ok(Self {
            java: JavaProgram::compile(jars.clone(), &tests.join("clients/java/TwinDriver.java"))?,
            python: PythonEnvironment::confluent_kafka()?,
            go: GoProgram::build("franz-go", &tests.join("clients/franz-go"))?,
            jars,
        })
    }

    fn command(&self, client: Client, bootstrap: &str) -> Command {
        let script = tools::workspace().join("tests/clients/python/twin_driver.py");
        let (mut command, arguments) = match client {
            Client::Java => (self.java.command(), vec![bootstrap]),
            Client::Librdkafka => (self.python.command(), vec![script.to_str().unwrap(), bootstrap]),
            Client::FranzGo => (self.go.command(), vec!["twins", bootstrap, "-"]),
        };
        command.args(arguments);
        command
    }
}

/// A running driver. It ends with this value.
pub(crate) struct Driver {
    _process: Child,
    calls: Mutex<ChildStdin>,
    programs: Rc<RefCell<BTreeMap<String, UnboundedSender<Event>>>>,
}

impl Driver {
    /// Starts a driver whose log goes into `directory`.
    pub(crate) fn start(installed: &Installed, client: Client, bootstrap: &str, directory: &Path) -> Self {
        let log = File::create(directory.join(format!("{client:?}.log"))).unwrap();
        let mut command = tokio::process::Command::from(installed.command(client, bootstrap));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).kill_on_drop(true);
        let mut process = command.spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let programs = Rc::new(RefCell::new(BTreeMap::<_, UnboundedSender<_>>::new()));
        let receivers = Rc::clone(&programs);
        tokio::task::spawn_local(async move {
            while let Some(line) = lines.next_line().await.unwrap() {
                let event: Value = serde_json::from_str(&line).expect(&line);
                let receiver = &receivers.borrow()[event["program"].as_str().unwrap()];
                // A program that has ended takes no more events.
                drop(receiver.send(Event::deserialize(&event).expect(&line)));
            }
            receivers.borrow_mut().clear();
        });
        Self { calls: Mutex::new(process.stdin.take().unwrap()), _process: process, programs }
    }

    /// Returns the events of one program. They end if the driver does.
    pub(crate) fn events_of(&self, program: &str) -> UnboundedReceiver<Event> {
        let (sender, receiver) = unbounded_channel();
        self.programs.borrow_mut().insert(program.to_owned(), sender);
        receiver
    }

    pub(crate) async fn send(&self, call: &Value) {
        let line = format!("{call}\n");
        self.calls.lock().await.write_all(line.as_bytes()).await.expect("the driver runs");
    }
}
