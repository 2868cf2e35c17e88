//! Programs that print what happens to them, a line of JSON for each event.

use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use klamm_tests::cluster::{HarnessError, wait_for};
use klamm_tests::tools::{PythonEnvironment, ToolError, workspace};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::task::JoinHandle;

/// How long anything may take that a client does: a new member waits for a session timeout at most.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// An event reported by a program.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub(crate) enum Event {
    Revoked { partitions: Vec<i32> },
    Assigned { partitions: Vec<i32> },
    Record { partition: i32, offset: i64, number: u64 },
    Written { partition: i32, offset: i64, number: u64 },
    Closed,
}

/// A running program, which is killed when this is dropped.
pub(crate) struct Program {
    child: Child,
    input: Option<ChildStdin>,
    events: Arc<Mutex<Vec<Event>>>,
    reader: JoinHandle<()>,
}

/// The pinned Python clients.
pub(crate) async fn python() -> Result<PythonEnvironment, ToolError> {
    let packages = include_str!("../../interop/requirements.txt").lines().collect::<Vec<_>>();
    tokio::task::spawn_blocking(move || PythonEnvironment::with("clients", &packages)).await.unwrap()
}

impl Program {
    /// Starts a script of this directory.
    pub(crate) fn start(python: &PythonEnvironment, script: &str, arguments: &[&str]) -> Self {
        let mut command = Command::from(python.command());
        command.arg(workspace().join("tests/tests/groups").join(script)).args(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().unwrap();
        let (input, output) = (child.stdin.take(), child.stdout.take().unwrap());
        let events = Arc::<Mutex<Vec<Event>>>::default();
        let seen = events.clone();
        let reader = tokio::spawn(async move {
            let mut lines = BufReader::new(output).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let event = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{line}: {error}"));
                seen.lock().unwrap().push(event);
            }
        });
        Self { child, input, events, reader }
    }

    /// All reported events.
    pub(crate) fn events(&self) -> Vec<Event> {
        self.events.lock().unwrap().clone()
    }

    /// The numbers of the records that it has read or written, in that order.
    pub(crate) fn numbers(&self) -> Vec<u64> {
        let number = |event| match event {
            Event::Record { number, .. } | Event::Written { number, .. } => Some(number),
            _ => None,
        };
        self.events().into_iter().filter_map(number).collect()
    }

    /// The partitions that it has now; `None` before it was assigned any.
    pub(crate) fn assignment(&self) -> Option<Vec<i32>> {
        let mut assignment = None;
        for event in self.events() {
            match event {
                Event::Assigned { partitions } => assignment = Some(partitions),
                Event::Revoked { .. } => assignment = None,
                _ => {}
            }
        }
        assignment
    }

    /// Waits until the reported events satisfy `condition`.
    pub(crate) async fn until<T>(
        &mut self,
        what: &str,
        mut condition: impl FnMut(&Self) -> Option<T>,
    ) -> Result<T, HarnessError> {
        wait_for(what, PATIENCE, async || {
            if let Ok(Some(status)) = self.child.try_wait() {
                return Err(format!("it has ended with {status}"));
            }
            condition(self)
                .ok_or_else(|| format!("{:?}", self.events().iter().rev().take(5).collect::<Vec<_>>()))
        })
        .await
    }

    /// Kills the process, so that it does not leave the group.
    pub(crate) async fn kill(mut self) -> Vec<Event> {
        self.child.kill().await.unwrap();
        (&mut self.reader).await.unwrap();
        self.events()
    }

    /// Has it leave in order, and waits for its end.
    pub(crate) async fn stop(mut self) -> Vec<Event> {
        drop(self.input.take());
        let status = tokio::time::timeout(PATIENCE, self.child.wait()).await.expect("it ends").unwrap();
        assert!(status.success(), "{status}");
        (&mut self.reader).await.unwrap();
        self.events()
    }
}
