//! Follows the pages on moving from Kafka and on a standby. Between their commands, the test does what the text
//! asks of the reader or assumes: applications write and read, a site is lost, copiers are ended.

use std::collections::VecDeque;
use std::fs;
use std::time::Duration;

use klamm_client::NodeAddress;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::kafka::{Kafka, KafkaSpec};
use klamm_tests::mirror::{source_spec, until_same_logs};
use klamm_tests::skip;
use klamm_tests::tools::{Jars, workspace};
use tokio::process::Child;

use crate::manual::pages::{Page, ShownCommand, Step};
use crate::manual::shell::{Shell, with_addresses};

const PATIENCE: Duration = Duration::from_secs(120);
/// Each look starts a program, which must leave the processors to the nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(400);

#[tokio::test]
async fn a_reader_moves_between_clusters_with_the_mirror() {
    let old = Cluster::start(&small(source_spec(ClusterSpec::default()))).await.unwrap();
    follow_the_move(&old.endpoint(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts Apache Kafka"]
async fn a_reader_moves_from_kafka() {
    let jars = Jars::of_pom("interop", &workspace().join("tests/interop/java/pom.xml"));
    let Some(jars) = skip::unless("a_reader_moves_from_kafka", jars) else { return };
    let kafka = Kafka::start(&jars, &KafkaSpec::light(1).with_small_internal_topics()).await.unwrap();
    follow_the_move(&kafka.bootstrap()[0]).await;
}

async fn follow_the_move(old: &NodeAddress) {
    let new = Cluster::start(&small(ClusterSpec::default())).await.unwrap();
    let addresses = vec![("kafka-1:9092,kafka-2:9092", old.to_string())];
    let mut reader = Reader::open("docs/start/moving-from-kafka.md", &new.endpoint(1), addresses);
    reader
        .types(&format!(
            "export KLAMM_BOOTSTRAP_SERVER={old}
         klamm topic create orders scratch-1 --partitions 1
         printf 'a\\nb\\nc\\n' | klamm topic produce orders
         klamm topic consume orders --group billing --count 1"
        ))
        .await;

    let preview = reader.runs_next("--dry-run").await;
    assert!(preview.contains("topics: 1,") && preview.contains("The topics are orders."), "{preview}");
    let mut copier = reader.starts_next("mirror run");
    reader.repeats_next("mirror status", 0).await;
    assert!(reader.runs_next("mirror verify").await.contains("equal"));
    reader.repeats_next("--groups", 0).await;
    assert_eq!(reader.types("klamm topic consume orders --group billing --count 1").await, "b\n");
    reader.runs_next("mirror stop").await;
    reader.runs_next("topic produce").await;
    assert_eq!(
        reader.types("klamm topic consume orders --group billing --count 2").await,
        "c\nthe first in Klamm\n"
    );
    assert!(!reader.types("klamm topic list").await.contains("scratch-1"));
    copier.kill().await.unwrap();
    reader.types("klamm topic produce orders --value unread").await;
    reader.runs_next("--dry-run").await;
    reader.runs_next("mirror back").await;
    let next = format!("klamm topic consume orders --group billing --count 1 --bootstrap-server {old}");
    assert_eq!(reader.types(&next).await, "unread\n");
    reader.has_ended();
}

#[tokio::test]
async fn a_standby_is_rehearsed_takes_over_and_hands_back() {
    let mut main = Cluster::start(&small(source_spec(ClusterSpec::default()))).await.unwrap();
    let standby = Cluster::start(&small(ClusterSpec::default())).await.unwrap();
    let addresses = vec![
        ("main-1:9092,main-2:9092", main.endpoint(1).to_string()),
        ("standby-1:9092,standby-2:9092", standby.endpoint(1).to_string()),
    ];
    let mut reader = Reader::open("docs/operate/mirror.md", &main.endpoint(1), addresses);
    reader
        .types("klamm topic create orders --partitions 1; printf 'a\\nb\\nc\\n' | klamm topic produce orders")
        .await;
    reader.runs_next("context set").await;
    let mut copier = reader.starts_next("mirror run");
    until_same_logs(&main.client(), &standby.client(), "orders").await;
    reader.runs_next("mirror status").await;

    reader.runs_next("a rehearsal").await;
    reader.runs_next("topic delete").await;
    until_same_logs(&main.client(), &standby.client(), "orders").await;

    // The main cluster acknowledges one more record after the link has failed, and is then lost.
    copier.kill().await.unwrap();
    reader.types("klamm topic produce orders --value late").await;
    main.node(1).kill().unwrap();
    reader.runs_next("--all --force").await;
    reader.runs_next("after the failover").await;

    main.node(1).restart().unwrap();
    main.wait_ready().await.unwrap();
    reader.repeats_next("mirror status", 1).await;
    reader.runs_next("not-copied.json").await;
    reader.runs_next("topic delete").await;
    let mut copier = reader.starts_next("from-standby");
    until_same_logs(&standby.client(), &main.client(), "orders").await;
    reader.runs_next("mirror stop").await;
    copier.kill().await.unwrap();
    reader.types("klamm topic produce orders --value back").await;
    reader.runs_next("topic delete").await;
    let _copier = reader.starts_next("from-main");
    until_same_logs(&main.client(), &standby.client(), "orders").await;
    let records = reader.types("klamm topic consume orders --context standby").await;
    assert_eq!(records, "a\nb\nc\nafter the failover\nlate\nback\n");
    reader.has_ended();
}

fn small(spec: ClusterSpec) -> ClusterSpec {
    ClusterSpec { nodes: 1, ..spec }
        .with("offsets.topic.num.partitions", "1")
        .with("group.initial.rebalance.delay.ms", "0")
}

/// Has saved the files of a page, and takes its commands in their order. Each call names a text that the next
/// command must have, so the test fails when the page gets other steps.
struct Reader {
    shell: Shell,
    commands: VecDeque<ShownCommand>,
}

impl Reader {
    fn open(path: &str, cluster: &NodeAddress, addresses: Vec<(&str, String)>) -> Self {
        let shell = Shell::new(&cluster.to_string());
        let mut page = Page::read(path);
        page.text = with_addresses(&page.text, &addresses);
        assert!(!page.text.contains("-1:9092"), "{path} names a cluster that is not the test's");
        let mut commands = VecDeque::new();
        for step in page.steps() {
            match step {
                Step::Save { name, text } => fs::write(shell.path().join(name), text).unwrap(),
                Step::Run(block) => commands.extend(block),
            }
        }
        Self { shell, commands }
    }

    fn next(&mut self, part: &str) -> ShownCommand {
        let command = self.commands.pop_front().unwrap();
        assert!(command.text.contains(part), "`{}` lacks `{part}`", command.text);
        command
    }

    /// Runs commands that must succeed, and returns their standard output.
    async fn types(&self, commands: &str) -> String {
        let script = format!("{{ {commands}\n}} > printed");
        self.shell.run(&script, &[]).await.unwrap_or_else(|output| panic!("{output}"));
        fs::read_to_string(self.shell.path().join("printed")).unwrap()
    }

    async fn runs_next(&mut self, part: &str) -> String {
        let command = self.next(part);
        // A loaded machine may need more than the default of 15 s.
        self.types(&command.text.replace("mirror stop", "mirror stop --timeout 120")).await
    }

    /// Repeats the next command until it prints what the page shows, and ends with this code.
    async fn repeats_next(&mut self, part: &str, code: i32) {
        let ShownCommand { text, output } = self.next(part);
        let script = format!("code=0; {} 2>&1 || code=$?; echo $code", text.trim_end());
        let shown = wait_for(&text, PATIENCE, async || {
            // The pages leave out the summary of all but records, which depends on the clusters' settings.
            let printed = self.types(&script).await;
            let printed: String =
                printed.split_inclusive('\n').filter(|line| !line.contains("ACLs: ")).collect();
            if printed == format!("{output}{code}\n") {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            Err(printed)
        });
        shown.await.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Starts the next command, which runs until the result is dropped.
    fn starts_next(&mut self, part: &str) -> Child {
        let command = self.next(part);
        self.shell.spawn(&format!("exec {}", command.text), &self.shell.path().join("copier.log")).unwrap()
    }

    fn has_ended(&self) {
        assert!(self.commands.is_empty(), "the test does not run {:?}", self.commands);
    }
}
