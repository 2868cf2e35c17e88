//! Load generators: their parameters, their results, and the resources that they and the brokers use.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};
use klamm_tests::node_process;
use klamm_tests::tools::{self, Jars, PythonEnvironment};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

pub(crate) use self::generator::Generator;
use crate::bed::Side;
use crate::chosen::IfChosen;
use crate::machine;

mod generator;
pub(crate) mod paced;
pub(crate) mod share;

/// Takes records and prints nothing.
const NO_OUTPUT: &str = "org.apache.kafka.tools.consumer.NoOpMessageFormatter";
const PRODUCE_SECONDS_MAX: u64 = 600;
const MIB: f64 = (1 << 20) as f64;

/// The program that generates the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Tool {
    /// `klamm perf`, or the light client.
    Perf,
    /// `rdkafka_performance`, or librdkafka's Python binding.
    Librdkafka,
    /// Kafka's Java clients, in its own tools where those can make the load.
    Java,
}

impl Tool {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Perf => "klamm perf",
            Self::Librdkafka => "rdkafka_performance",
            Self::Java => "Kafka's Java clients",
        }
    }

    /// Whether it can connect: librdkafka is built without TLS.
    pub(crate) fn works(self, is_secured: bool) -> bool {
        !is_secured || self != Self::Librdkafka
    }

    /// Starts its program for the row `ordinary`. Our own client for that row runs in this process.
    pub(crate) fn ordinary_generator(self) -> anyhow::Result<Option<Generator>> {
        let clients = tools::workspace().join("tests/clients");
        let command = match self {
            Self::Perf => return Ok(None),
            Self::Librdkafka => {
                let mut python = PythonEnvironment::confluent_kafka()?.command();
                python.arg(clients.join("python/ordinary_runs.py"));
                python
            }
            Self::Java => java(&kafka_jars()?, &clients.join("java/OrdinaryRuns.java").to_string_lossy()),
        };
        Generator::start(command).map(Some)
    }
}

pub(crate) fn kafka_version() -> anyhow::Result<String> {
    let version = |file: std::fs::DirEntry| {
        Some(file.file_name().to_str()?.strip_prefix("kafka-clients-")?.strip_suffix(".jar")?.to_owned())
    };
    kafka_jars()?.directory().read_dir()?.flatten().find_map(version).context("no jar of Kafka's clients")
}

fn kafka_jars() -> anyhow::Result<Jars> {
    Ok(Jars::of_pom("interop", &tools::workspace().join("tests/interop/java/pom.xml"))?)
}

/// The paths of the tools.
pub(crate) struct Tools {
    pub(crate) klamm: PathBuf,
    pub(crate) librdkafka: IfChosen<PathBuf>,
    pub(crate) jars: IfChosen<Jars>,
    pub(crate) java_producer: IfChosen<Generator>,
}

impl Tools {
    /// Installs those that are needed and missing.
    pub(crate) fn find(needs_librdkafka: bool, needs_java: bool, has_kafka: bool) -> anyhow::Result<Self> {
        let jars = IfChosen((needs_java || has_kafka).then(kafka_jars).transpose()?);
        // Java compiles a source file that is named in place of a class.
        let source = tools::workspace().join("tests/clients/java/ProducerRuns.java");
        let start = || Generator::start(java(&jars, &source.to_string_lossy()));
        Ok(Self {
            klamm: node_process::binary()?,
            librdkafka: IfChosen(needs_librdkafka.then(tools::rdkafka_performance).transpose()?),
            java_producer: IfChosen(needs_java.then(start).transpose()?),
            jars,
        })
    }
}

/// The parameters of a producer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Produce {
    pub(crate) records: u64,
    pub(crate) record_size: usize,
    pub(crate) batch_size: usize,
    pub(crate) codec: &'static str,
    pub(crate) acks: &'static str,
    /// Requests under way to each partition, on each connection.
    pub(crate) in_flight: u16,
    pub(crate) connections: u16,
}

/// One run of a load.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Sample {
    pub(crate) records_per_second: f64,
    /// The rate of uncompressed values.
    pub(crate) mib_per_second: f64,
    pub(crate) mib: f64,
    pub(crate) records: f64,
    pub(crate) broker_cpu: f64,
    pub(crate) client_cpu: f64,
    /// Share of the machine's busy time that was neither the brokers' nor the client's.
    pub(crate) foreign: f64,
    pub(crate) p50_ms: Option<f64>,
    pub(crate) p99_ms: Option<f64>,
}

impl Sample {
    pub(crate) fn seconds(&self) -> f64 {
        self.records / self.records_per_second
    }

    pub(crate) fn broker_seconds_per_gib(&self) -> f64 {
        self.broker_cpu / self.mib * 1024.0
    }

    pub(crate) fn client_seconds_per_gib(&self) -> f64 {
        self.client_cpu / self.mib * 1024.0
    }

    pub(crate) fn broker_micros_per_record(&self) -> f64 {
        self.broker_cpu / self.records * 1e6
    }
}

/// The results reported by a generator.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Found {
    pub(crate) seconds: f64,
    pub(crate) records: f64,
    pub(crate) p50_ms: Option<f64>,
    pub(crate) p99_ms: Option<f64>,
}

/// A line of `klamm perf`.
#[derive(Deserialize)]
struct PerfLine {
    seconds: f64,
    records: f64,
    #[serde(default)]
    errors: u64,
    latency: Option<PerfLatency>,
}

#[derive(Deserialize)]
struct PerfLatency {
    p50_ms: f64,
    p99_ms: f64,
}

/// Runs a generator to its end and accounts for the CPU time of `brokers` and of itself.
pub(crate) fn measured(
    command: &mut Command,
    brokers: &[u32],
    record_size: usize,
    read: impl FnOnce(&str) -> anyhow::Result<Found>,
) -> anyhow::Result<Sample> {
    measured_work(|| output(command), machine::cpu_of_ended_children, brokers, record_size, read)
}

/// Like [`measured`], for any `work` that returns the output of a generator whose CPU time is `cpu_of_client`.
fn measured_work(
    work: impl FnOnce() -> anyhow::Result<String>,
    cpu_of_client: impl Fn() -> anyhow::Result<f64>,
    brokers: &[u32],
    record_size: usize,
    read: impl FnOnce(&str) -> anyhow::Result<Found>,
) -> anyhow::Result<Sample> {
    let before = (machine::cpu_of(brokers)?, cpu_of_client()?, machine::busy()?);
    let text = work()?;
    let broker_cpu = machine::cpu_of(brokers)? - before.0;
    let client_cpu = cpu_of_client()? - before.1;
    let busy = machine::busy()? - before.2;
    let found = read(&text).with_context(|| text.clone())?;
    ensure!(found.records > 0.0 && found.seconds > 0.0, "nothing was done: {text}");
    let mib = found.records * record_size as f64 / MIB;
    Ok(Sample {
        records_per_second: found.records / found.seconds,
        mib_per_second: mib / found.seconds,
        mib,
        records: found.records,
        broker_cpu,
        client_cpu,
        foreign: ((busy - broker_cpu - client_cpu) / busy.max(0.01)).max(0.0),
        p50_ms: found.p50_ms,
        p99_ms: found.p99_ms,
    })
}

fn output(command: &mut Command) -> anyhow::Result<String> {
    let name = format!("{command:?}");
    let output = command.stdin(Stdio::null()).output().with_context(|| name.clone())?;
    let errors = String::from_utf8_lossy(&output.stderr);
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{name}: {}: {errors}{text}", output.status);
    // rdkafka_performance writes its results to one stream, and errors to the other.
    Ok(format!("{text}\n{errors}"))
}

impl Produce {
    pub(crate) fn run(&self, tool: Tool, tools: &Tools, side: &Side, topic: &str) -> anyhow::Result<Sample> {
        let start = Instant::now();
        let sample = match tool {
            Tool::Perf => {
                let mut command = self.perf(tools, side, topic, PRODUCE_SECONDS_MAX);
                measured(&mut command, &side.pids, self.record_size, |text| perf_line(text, 0, self.records))
            }
            Tool::Librdkafka => {
                let read = |text: &str| librdkafka_produced(text, self.connections);
                measured(&mut self.librdkafka(tools, side, topic), &side.pids, self.record_size, read)
            }
            Tool::Java => {
                let work = || tools.java_producer.run(&self.java_arguments(side, topic));
                let cpu = || machine::cpu_of(&[tools.java_producer.pid()]);
                measured_work(work, cpu, &side.pids, self.record_size, java_produced)
            }
        };
        sample.with_context(|| format!("after {:.1} s", start.elapsed().as_secs_f64()))
    }

    /// Sends the records with `klamm perf`, but for at most `seconds`.
    pub(crate) fn run_at_most(
        &self,
        tools: &Tools,
        side: &Side,
        topic: &str,
        seconds: u64,
    ) -> anyhow::Result<Sample> {
        let mut command = self.perf(tools, side, topic, seconds);
        measured(&mut command, &side.pids, self.record_size, |text| perf_line(text, 0, 1))
    }

    /// Sends the records with `klamm perf`, each with a schema id. Its data is that of one of `files`, or else text.
    pub(crate) fn run_with_schema_id(
        &self,
        tools: &Tools,
        side: &Side,
        topic: &str,
        (id, files): (u32, &[std::path::PathBuf]),
    ) -> anyhow::Result<Sample> {
        let perf = if files.is_empty() { Self::perf } else { Self::perf_without_values };
        let mut command = perf(self, tools, side, topic, PRODUCE_SECONDS_MAX);
        command.args(["--schema-id", &id.to_string()]);
        for file in files {
            command.arg("--value-file").arg(file);
        }
        measured(&mut command, &side.pids, self.record_size, |text| perf_line(text, 0, self.records))
    }

    /// A command that sends the records with `klamm perf`, for at most `seconds`.
    pub(crate) fn perf(&self, tools: &Tools, side: &Side, topic: &str, seconds: u64) -> Command {
        let mut command = self.perf_without_values(tools, side, topic, seconds);
        command.args(["--record-size", &self.record_size.to_string()]);
        command
    }

    fn perf_without_values(&self, tools: &Tools, side: &Side, topic: &str, seconds: u64) -> Command {
        let mut command = perf(tools, "produce", side, topic);
        command.args(["--compression", self.codec, "--acks", self.acks]);
        for (name, value) in [
            ("--duration", seconds),
            ("--batch-size", self.batch_size as u64),
            ("--records", self.records),
            ("--in-flight", u64::from(self.in_flight)),
            ("--connections", u64::from(self.connections)),
        ] {
            command.arg(name).arg(value.to_string());
        }
        command
    }

    fn acks_number(&self) -> &'static str {
        if self.acks == "all" { "-1" } else { self.acks }
    }

    /// One process per connection, since a process opens only one connection to a broker.
    fn librdkafka(&self, tools: &Tools, side: &Side, topic: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", "n=$1; shift; for i in $(seq \"$n\"); do \"$@\" & done; wait", "sh"]);
        command.arg(self.connections.to_string()).arg(&*tools.librdkafka);
        let records = self.records / u64::from(self.connections);
        command.args(["-P", "-t", topic, "-b", &side.bootstrap, "-q", "-z", self.codec]);
        command.args(["-a", self.acks_number(), "-s", &self.record_size.to_string()]);
        command.args(["-c", &records.to_string()]);
        let settings = [
            format!("batch.size={}", self.batch_size),
            format!("batch.num.messages={}", (self.batch_size / self.record_size).max(1)),
            format!("max.in.flight.requests.per.connection={}", self.in_flight),
            "linger.ms=5".to_owned(),
            "queue.buffering.max.messages=100000".to_owned(),
            "message.max.bytes=2000000".to_owned(),
        ];
        for setting in settings {
            command.arg("-X").arg(setting);
        }
        command
    }

    fn java_arguments(&self, side: &Side, topic: &str) -> Vec<String> {
        let mut arguments = side.arguments();
        arguments.extend([
            format!("--topic={topic}"),
            format!("--num-records={}", self.records),
            "--throughput=-1".to_owned(),
            format!("--record-size={}", self.record_size),
            "--command-property".to_owned(),
            format!("acks={}", self.acks_number()),
            format!("batch.size={}", self.batch_size),
            format!("compression.type={}", self.codec),
            format!("max.in.flight.requests.per.connection={}", self.in_flight),
            format!("enable.idempotence={}", self.acks == "all" && self.in_flight <= 5),
            "linger.ms=5".to_owned(),
            "buffer.memory=67108864".to_owned(),
            "max.request.size=2000000".to_owned(),
        ]);
        arguments
    }
}

fn perf(tools: &Tools, verb: &str, side: &Side, topic: &str) -> Command {
    let mut command = Command::new(&tools.klamm);
    command.args(["perf", verb, "--json", "--topic", topic]).args(side.arguments());
    command
}

fn java(jars: &Jars, class: &str) -> Command {
    jars.command_with(&["-Xmx512m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"], class)
}

/// Reads a topic of `records` from its beginning to its end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Consume {
    pub(crate) records: u64,
    pub(crate) record_size: usize,
    pub(crate) fetch_size: usize,
}

impl Consume {
    pub(crate) fn run(&self, tool: Tool, tools: &Tools, side: &Side, topic: &str) -> anyhow::Result<Sample> {
        let mut command = match tool {
            Tool::Perf => {
                let mut command = perf(tools, "consume", side, topic);
                command.args(["--fetch-size", &self.fetch_size.to_string()]);
                command
            }
            Tool::Librdkafka => {
                let mut command = Command::new(&*tools.librdkafka);
                command.args(["-C", "-t", topic, "-p", "0", "-b", &side.bootstrap, "-q", "-o", "beginning"]);
                command.args(["-c", &self.records.to_string(), "-X", "enable.partition.eof=true"]);
                command.args(["-X", &format!("fetch.message.max.bytes={}", self.fetch_size)]);
                command
            }
            // Its consumer joins a group; the partition is read through the console's consumer instead.
            Tool::Java => {
                let mut command = java(&tools.jars, "org.apache.kafka.tools.consumer.ConsoleConsumer");
                command.args(["--topic", topic, "--partition", "0", "--offset", "earliest"]);
                command.args(side.arguments());
                command.args(["--max-messages", &self.records.to_string()]);
                command.args(["--formatter", NO_OUTPUT, "--timeout-ms", "30000"]);
                command
                    .args(["--command-property", &format!("max.partition.fetch.bytes={}", self.fetch_size)]);
                command
            }
        };
        let start = Instant::now();
        measured(&mut command, &side.pids, self.record_size, |text| match tool {
            Tool::Perf => perf_line(text, 0, self.records),
            Tool::Librdkafka => librdkafka_consumed(text),
            Tool::Java => java_consumed(text, start.elapsed().as_secs_f64(), self.records),
        })
    }
}

/// A result of `klamm perf`, which must have done at least `records` without an error.
pub(crate) fn perf_line(text: &str, index: usize, records: u64) -> anyhow::Result<Found> {
    let line = text.lines().filter(|line| line.starts_with('{')).nth(index).context("no result")?;
    let line: PerfLine = serde_json::from_str(line)?;
    ensure!(line.errors == 0, "{} errors", line.errors);
    ensure!(line.records >= records as f64, "{} records of {records}", line.records);
    let quantile = |of: fn(&PerfLatency) -> f64| line.latency.as_ref().map(of);
    Ok(Found {
        seconds: line.seconds,
        records: line.records,
        p50_ms: quantile(|latency| latency.p50_ms),
        p99_ms: quantile(|latency| latency.p99_ms),
    })
}

/// `% 200000 messages produced (204800000 bytes), 200000 delivered (offset 0, 0 failed) in 1012ms: ...`
fn librdkafka_produced(text: &str, processes: u16) -> anyhow::Result<Found> {
    let mut found = Found::default();
    let results: Vec<&str> = text.lines().filter(|line| line.contains(" delivered (")).collect();
    ensure!(results.len() == usize::from(processes), "{} results of {processes}", results.len());
    for line in results {
        ensure!(line.contains(" 0 failed)"), "some were not delivered");
        found.records += number_before(line, " delivered")?;
        // All began at once.
        found.seconds = found.seconds.max(number_before(line, "ms:")? / 1000.0);
    }
    Ok(found)
}

/// `% 200000 messages (204800000 bytes) consumed in 500ms: ...`
fn librdkafka_consumed(text: &str) -> anyhow::Result<Found> {
    let line = text.lines().rfind(|line| line.contains(" consumed in ")).context("no result")?;
    Ok(Found {
        seconds: number_before(line, "ms:")? / 1000.0,
        records: number_before(line, " messages")?,
        ..Found::default()
    })
}

/// `200000 records sent, 95000.0 records/sec (92.77 MB/sec), 2.10 ms avg latency, ..., 1 ms 50th, ..., 12 ms 99th, ...`
fn java_produced(text: &str) -> anyhow::Result<Found> {
    let line = text.lines().rfind(|line| line.contains(" 99th")).context("no result")?;
    let records = number_before(line, " records sent")?;
    Ok(Found {
        seconds: records / number_before(line, " records/sec")?,
        records,
        p50_ms: Some(number_before(line, " ms 50th")?),
        p99_ms: Some(number_before(line, " ms 99th")?),
    })
}

/// `Processed a total of 200000 messages`; the time is that of the whole program, the start of its Java machine included.
fn java_consumed(text: &str, seconds: f64, records: u64) -> anyhow::Result<Found> {
    let total = text.lines().find_map(|line| line.strip_prefix("Processed a total of "));
    let total = total.and_then(|rest| rest.split_whitespace().next()?.parse::<f64>().ok());
    match total {
        Some(total) if total >= records as f64 => Ok(Found { seconds, records: total, ..Found::default() }),
        total => bail!("{total:?} records of {records}"),
    }
}

/// The number that ends where `mark` begins.
fn number_before(line: &str, mark: &str) -> anyhow::Result<f64> {
    let head = line.split(mark).next().filter(|head| head.len() < line.len());
    let head = head.with_context(|| format!("no {mark:?} in {line:?}"))?;
    let is_part = |c: char| c.is_ascii_digit() || c == '.';
    let digits = head.rsplit(|c| !is_part(c)).next().unwrap_or_default();
    digits.parse().with_context(|| format!("no number before {mark:?} in {line:?}"))
}

/// A program of this crate as a process of its own.
pub(crate) fn this_program(arguments: &[&str], path: Option<&Path>) -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("bare").args(arguments).args(path);
    Ok(command)
}

/// A result of the bare client.
pub(crate) fn bare_line(text: &str, record_size: usize) -> anyhow::Result<Found> {
    #[derive(Deserialize)]
    struct Line {
        seconds: f64,
        records: f64,
        bytes: f64,
    }
    let line = text.lines().find(|line| line.starts_with('{')).context("no result")?;
    let line: Line = serde_json::from_str(line)?;
    let records = if line.records > 0.0 { line.records } else { line.bytes / record_size as f64 };
    Ok(Found { seconds: line.seconds, records, ..Found::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_foreign_tools_are_read() {
        let line = "% 500000 messages produced (512000000 bytes), 499999 delivered (offset 0, 0 failed) in 2500ms: 200000 msgs/s";
        let found = librdkafka_produced(line, 1).unwrap();
        assert_eq!((found.records, found.seconds), (499_999.0, 2.5));
        assert!(librdkafka_produced(line, 2).is_err());
        let two = format!("{line}\n{}", line.replace("2500ms", "3000ms"));
        let found = librdkafka_produced(&two, 2).unwrap();
        assert_eq!((found.records, found.seconds), (999_998.0, 3.0));
        assert!(librdkafka_produced(&line.replace("0 failed", "1 failed"), 1).is_err());
        let line = "1000 records sent, 500.0 records/sec (0.49 MB/sec), 2.10 ms avg latency, 45.00 ms max latency, 1 ms 50th, 7 ms 95th, 12 ms 99th, 45 ms 99.9th.";
        let found = java_produced(line).unwrap();
        assert_eq!((found.records, found.seconds, found.p99_ms), (1000.0, 2.0, Some(12.0)));
        assert!(java_consumed("Processed a total of 9 messages", 1.0, 10).is_err());
    }

    #[test]
    fn a_run_with_errors_is_no_result() {
        let line = r#"{"seconds":2.0,"records":10,"errors":1}"#;
        assert!(perf_line(line, 0, 10).is_err());
        assert!(perf_line(&line.replace(":1}", ":0}"), 0, 11).is_err());
        assert_eq!(perf_line(&line.replace(":1}", ":0}"), 0, 10).unwrap().seconds, 2.0);
    }
}
