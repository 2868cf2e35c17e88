//! The producers: one process per client, which reports the result of every record.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use klamm_tests::cluster::wait_for;
use klamm_tests::tools::{self, GoProgram, Jars, JavaProgram, PythonEnvironment, ToolError};
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::restless::Restless;
use super::server::Server;
use super::{PARTITIONS, TOPIC};

/// How many records each producer sends in a second, to all partitions together.
const RATE: u32 = 300;
/// How long a producer may take until it has sent its first record, and to end.
const PATIENCE: Duration = Duration::from_secs(120);

/// The clients; the place of each is the prefix of its values.
pub(crate) const CLIENTS: [&str; 4] = ["librdkafka", "kafka-python", "java", "franz-go"];

/// The installed tools for the clients.
#[derive(Clone, Debug)]
pub(crate) struct Tools {
    python: PythonEnvironment,
    pub(crate) jars: Jars,
    java: JavaProgram,
    go: GoProgram,
}

impl Tools {
    pub(crate) async fn install() -> Result<Self, ToolError> {
        let install = || {
            let packages: Vec<&str> = include_str!("../interop/requirements.txt").lines().collect();
            let python = PythonEnvironment::with("clients", &packages)?;
            let pom = tools::workspace().join("tests/interop/java/pom.xml");
            let go = GoProgram::build("franz-go", &tools::workspace().join("tests/clients/franz-go"))?;
            let jars = Jars::of_pom("interop", &pom)?;
            let source = tools::workspace().join("tests/clients/java/SteadyProducer.java");
            Ok(Self { python, java: JavaProgram::compile(jars.clone(), &source)?, jars, go })
        };
        tokio::task::spawn_blocking(install).await.unwrap()
    }

    /// The directory of the clients' Python packages.
    pub(crate) fn python_packages(&self) -> PathBuf {
        let script = "import kafka, pathlib; print(pathlib.Path(kafka.__file__).parent.parent)";
        let output = self.python.command().args(["-c", script]).output().unwrap();
        PathBuf::from(String::from_utf8(output.stdout).unwrap().trim())
    }

    fn command(&self, place: usize, server: &Server) -> std::process::Command {
        let nodes: Vec<_> = server.bootstrap().iter().map(|at| format!("{}:{}", at.host, at.port)).collect();
        let (nodes, prefix) = (nodes.join(","), place.to_string());
        if CLIENTS[place] == "java" {
            let mut command = self.java.command();
            command.args([&nodes, TOPIC, &PARTITIONS.to_string(), &prefix, &RATE.to_string()]);
            return command;
        }
        if CLIENTS[place] == "franz-go" {
            let work = server.path().join("franz-go-producer.json");
            let line = json!({"topic": TOPIC, "partitions": PARTITIONS, "prefix": prefix, "rate": RATE});
            fs::write(&work, line.to_string()).unwrap();
            let mut command = self.go.command();
            command.args(["keep-producing", &nodes]).arg(work);
            return command;
        }
        let mut command = self.python.command();
        command.arg(tools::workspace().join("tests/clients/python/verifiable_producer.py"));
        command.args([CLIENTS[place], &nodes, TOPIC, &PARTITIONS.to_string(), &prefix, &RATE.to_string()]);
        command
    }
}

/// An acknowledgement as reported by the client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ack {
    pub(crate) number: u64,
    pub(crate) offset: i64,
    /// Milliseconds since 1970, by the client's clock, which is the machine's.
    pub(crate) at: f64,
}

/// The results of one producer. An acknowledgement without an offset has -1.
#[derive(Debug, Default)]
pub(crate) struct ProducerResults {
    /// By partition, in the order of arrival.
    pub(crate) acked: [Vec<Ack>; PARTITIONS],
    /// Rejected numbers, with the errors.
    pub(crate) rejected: Vec<(u64, String)>,
    /// The number of sent records, reported at the end.
    pub(crate) sent: Option<u64>,
    /// Lines that make no sense.
    pub(crate) strange: Vec<String>,
}

/// A line of a producer, as Kafka's `VerifiableProducer` writes them.
#[derive(Deserialize)]
#[serde(tag = "name", rename_all = "snake_case")]
enum Line {
    StartupComplete,
    ProducerSendSuccess { timestamp: f64, value: String, partition: usize, offset: i64 },
    ProducerSendError { value: String, exception: String, message: String },
    ShutdownComplete,
    ToolData { sent: u64 },
}

impl ProducerResults {
    fn note(&mut self, text: &str, place: usize) {
        let known = serde_json::from_str(text).ok().and_then(|line| self.take(line, place));
        if known.is_none() {
            self.strange.push(text.to_owned());
        }
    }

    fn take(&mut self, line: Line, place: usize) -> Option<()> {
        let number = |value: &str| -> Option<u64> {
            let (prefix, number) = value.split_once('.')?;
            (prefix == place.to_string()).then(|| number.parse().ok())?
        };
        match line {
            Line::StartupComplete | Line::ShutdownComplete => {}
            Line::ProducerSendSuccess { timestamp, value, partition, offset } => {
                let ack = Ack { number: number(&value)?, offset, at: timestamp };
                self.acked.get_mut(partition)?.push(ack);
            }
            Line::ProducerSendError { value, exception, message } => {
                self.rejected.push((number(&value)?, format!("{exception}: {message}")));
            }
            Line::ToolData { sent } => self.sent = Some(sent),
        }
        Some(())
    }
}

struct Running {
    name: &'static str,
    child: Child,
    results: Arc<Mutex<ProducerResults>>,
    reader: JoinHandle<()>,
    errors: PathBuf,
}

/// All producers at work.
pub(crate) struct Producers {
    clients: Vec<Running>,
    restless: Option<Restless>,
}

impl Producers {
    /// Starts all of them, and waits until each partition has acknowledged records of each.
    pub(crate) async fn start(tools: &Tools, server: &Server) -> Self {
        let start = |place: usize| {
            let errors = server.path().join(format!("producer-{}.log", CLIENTS[place]));
            let mut command = Command::from(tools.command(place, server));
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(File::create(&errors).unwrap());
            let mut child = command.kill_on_drop(true).spawn().unwrap();
            let results = Arc::new(Mutex::new(ProducerResults::default()));
            let reader = tokio::spawn(read(child.stdout.take().unwrap(), place, Arc::clone(&results)));
            Running { name: CLIENTS[place], child, results, reader, errors }
        };
        let mut producers = Self { clients: (0..CLIENTS.len()).map(start).collect(), restless: None };
        producers.acknowledge(1).await;
        producers
    }

    /// Adds a producer that leaves its sequence. Its results come last.
    pub(crate) fn add_restless(&mut self, server: &Server, seed: u64) {
        self.restless = Some(Restless::start(server.client(), seed));
    }

    /// Waits until each partition has acknowledged this many more records of each producer since the call.
    pub(crate) async fn acknowledge(&mut self, more: usize) {
        let begin = self.counts();
        let done = wait_for("all producers go on", PATIENCE, async || {
            for running in &self.clients {
                assert!(!running.reader.is_finished(), "{} ended: {}", running.name, end_of(&running.errors));
            }
            let now = self.counts();
            for ((running, begin), now) in self.clients.iter().zip(&begin).zip(&now) {
                if begin.iter().zip(now).any(|(begin, now)| *now < begin + more) {
                    let end = end_of(&running.errors);
                    return Err(format!("{}, by partition: {begin:?}, then {now:?}; {end}", running.name));
                }
            }
            Ok(())
        });
        done.await.unwrap();
    }

    fn counts(&self) -> Vec<[usize; PARTITIONS]> {
        self.clients.iter().map(|running| guard(&running.results).acked.each_ref().map(Vec::len)).collect()
    }

    /// The longest time without an acknowledgement that each client saw in one of these partitions between two moments
    /// (milliseconds since 1970), the steps across them included.
    pub(crate) fn gaps(&self, partitions: &[usize], from: f64, until: f64) -> Vec<f64> {
        let of_client = |running: &Running| {
            let results = guard(&running.results);
            let gaps = partitions.iter().map(|partition| gap(&results.acked[*partition], from, until));
            gaps.fold(0.0, f64::max)
        };
        self.clients.iter().map(of_client).collect()
    }

    /// Lets all producers finish their sent records, and returns the results.
    pub(crate) async fn stop(self) -> Vec<ProducerResults> {
        let mut all = Vec::new();
        for running in &self.clients {
            let pid = running.child.id().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
            kill_process(pid.unwrap(), Signal::TERM).unwrap();
        }
        for mut running in self.clients {
            let ended = timeout(PATIENCE, running.reader).await;
            ended.unwrap_or_else(|_| panic!("{}: {}", running.name, end_of(&running.errors))).unwrap();
            timeout(PATIENCE, running.child.wait()).await.expect("a producer ends").unwrap();
            all.push(std::mem::take(&mut *guard(&running.results)));
        }
        if let Some(restless) = self.restless {
            all.push(timeout(PATIENCE, restless.stop()).await.expect("the restless producer ends"));
        }
        all
    }
}

fn guard(results: &Mutex<ProducerResults>) -> MutexGuard<'_, ProducerResults> {
    results.lock()
}

async fn read(output: ChildStdout, place: usize, results: Arc<Mutex<ProducerResults>>) {
    let mut lines = BufReader::new(output).lines();
    while let Some(line) = lines.next_line().await.unwrap() {
        guard(&results).note(&line, place);
    }
}

/// The last lines that a producer complained with.
fn end_of(errors: &Path) -> String {
    let text = fs::read_to_string(errors).unwrap_or_default();
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(10)..].join("\n")
}

/// The longest step between two acknowledgements, of those steps that overlap the time between two moments.
fn gap(acked: &[Ack], from: f64, until: f64) -> f64 {
    // Acknowledgements are ordered by time, except for a few that a client reports from two threads.
    let first = acked.partition_point(|ack| ack.at < from).saturating_sub(1);
    let steps = acked.get(first..).unwrap_or_default().windows(2);
    let within = steps.take_while(|step| step[0].at <= until);
    within.map(|step| step[1].at - step[0].at).fold(0.0, f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_is_the_longest_step_that_touches_the_time() {
        let acked = [0.0, 10.0, 20.0, 320.0, 330.0, 5_000.0];
        let acked = acked.map(|at| Ack { number: 0, offset: 0, at });
        assert_eq!(gap(&acked, 25.0, 300.0), 300.0);
        assert_eq!(gap(&acked, 25.0, 1_000.0), 4_670.0);
        assert_eq!(gap(&acked, 9_000.0, 9_100.0), 0.0);
    }

    #[test]
    fn the_output_of_a_producer_is_parsed() {
        let mut results = ProducerResults::default();
        let acked = r#"{"timestamp":5,"name":"producer_send_success","key":"3","value":"2.7","topic":"t","partition":1,"offset":9}"#;
        results.note(acked, 2);
        results.note(r#"{"timestamp":5,"name":"tool_data","sent":8,"acked":1}"#, 2);
        assert_eq!((results.acked[1][0].number, results.acked[1][0].offset, results.sent), (7, 9, Some(8)));
        let rejected =
            r#"{"timestamp":5,"name":"producer_send_error","value":"2.8","exception":"E","message":"m"}"#;
        results.note(rejected, 2);
        assert_eq!(results.rejected, [(8, "E: m".to_owned())]);
        // Another's value, and what is no line.
        results.note(acked, 1);
        results.note("Exception in thread", 2);
        assert_eq!(results.strange, [acked, "Exception in thread"]);
    }
}
