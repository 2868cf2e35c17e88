//! Klamm's program, called by the names of Kafka's tools: it must print what they print.

use std::io;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Stdio;

use klamm_tests::node_process;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::kafka_tools::script::Step;
use crate::kafka_tools::tool_runner::Printed;

/// The paths of Kafka's tools.
const NAMES: [(&str, &str); 7] = [
    ("TopicCommand", "kafka-topics.sh"),
    ("ConfigCommand", "kafka-configs.sh"),
    ("ConsoleProducer", "kafka-console-producer.sh"),
    ("ConsoleConsumer", "kafka-console-consumer.sh"),
    ("ConsumerGroupCommand", "kafka-consumer-groups.sh"),
    ("GetOffsetShell", "kafka-get-offsets.sh"),
    ("BrokerApiVersionsCommand", "kafka-broker-api-versions.sh"),
];

/// Steps that show what tools did before that are not among ours.
const AFTER_OTHERS: [&str; 4] = ["deleted-offsets", "deleted-consume", "elected", "perf-offsets"];

/// Differences of our own tools, as the beginning of a finding.
const DIFFERENCES: [&str; 18] = [
    // Kafka's consumer uses the classic protocol by default, and warns about it.
    "group-consume: only Kafka: ! The consumer rebalance protocol",
    "group-list-type: only ",
    "group-describe-state: only ",
    // Errors and warnings have our text.
    "group-reset-export: only ",
    "group-reset-unknown-topic: only ",
    "group-delete-offsets-unknown: only ",
    "group-delete-unknown: only ",
    // The stack of the exception, which the line on standard output names.
    "group-describe-unknown: only Kafka: ! ",
    // The options are listed in --help, with other descriptions.
    "topic-without-action: only Kafka: ! ",
    // Kafka's tool validates settings before it sends the request, whose error has our text.
    "topic-create-unknown-setting: only ",
    "topic-create-bad-setting: only ",
    // The program may support newer versions than the recording.
    "api-versions: only Kafka: \tApiVersions(18): ",
    "api-versions: only Klamm: \tApiVersions(18): ",
    "api-versions: only Klamm: \tStreamsGroupTopologyDescriptionUpdate(93): ",
    "api-versions: only Klamm: \tUnregisterController(94): ",
    // Loggers of Java are silent in the recording.
    "produce-too-large: only Klamm: ! ERROR Error when sending message",
    // Our tool reports a partition that does not exist.
    "consume-unknown-partition: only Klamm: ! ",
    "consume-no-deserializer: only Klamm: ! ",
];

/// A directory with links to the program.
pub(crate) struct OwnTools {
    program: PathBuf,
    links: TempDir,
}

impl OwnTools {
    pub(crate) fn new() -> Self {
        let (program, links) = (node_process::binary().unwrap(), tempfile::tempdir().unwrap());
        for (_, name) in NAMES {
            symlink(&program, links.path().join(name)).unwrap();
        }
        Self { program, links }
    }

    /// Whether the step can be done, and means the same, with these tools alone.
    pub(crate) fn has(step: &Step) -> bool {
        let is_ours = NAMES.iter().any(|(tool, _)| step.tool == *tool) || step.tool == "VerifiableProducer";
        // The groups of these steps are those of `VerifiableConsumer`.
        is_ours && !AFTER_OTHERS.contains(&step.name.as_str()) && !step.name.starts_with("verified-")
    }

    /// The findings that nothing explains.
    pub(crate) fn unexplained(findings: Vec<String>) -> Vec<String> {
        let is_explained = |finding: &String| DIFFERENCES.iter().any(|known| finding.starts_with(known));
        findings.into_iter().filter(|finding| !is_explained(finding)).collect()
    }

    pub(crate) async fn run(&self, step: &Step, arguments: &[String]) -> io::Result<Printed> {
        if step.tool == "VerifiableProducer" {
            return self.send_timed(arguments).await;
        }
        let name = NAMES.iter().find(|(tool, _)| step.tool == *tool).map(|(_, name)| *name);
        let name = name.ok_or(io::ErrorKind::NotFound)?;
        run(Command::new(self.links.path().join(name)).args(arguments), &step.input).await
    }

    /// The records that `VerifiableProducer` sends, for the steps that look at them.
    async fn send_timed(&self, arguments: &[String]) -> io::Result<Printed> {
        let servers = arguments.get(1).map(String::as_str).unwrap_or_default();
        let line = |n: i64| {
            let (time, key) = (1_700_000_000_000 + n, n % 3);
            format!("{{\"key\":\"{key}\",\"value\":\"7.{n}\",\"timestamp_ms\":{time}}}\n")
        };
        let lines: String = (0..6).map(line).collect();
        let mut command = Command::new(&self.program);
        command.args(["topic", "produce", "timed", "--format", "json", "--bootstrap-server", servers]);
        run(&mut command, &lines).await
    }
}

async fn run(command: &mut Command, input: &str) -> io::Result<Printed> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A tool that complains at once does not read it.
        let _ = stdin.write_all(input.as_bytes()).await;
    }
    let output = child.wait_with_output().await?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(Printed {
        code: output.status.code().unwrap_or(-1),
        out: text(&output.stdout),
        err: text(&output.stderr),
    })
}
