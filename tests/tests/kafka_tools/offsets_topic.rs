//! Kafka's consumers with a group of each protocol, and Kafka's tools on the records that these groups leave in
//! `__consumer_offsets`.

use klamm_client::{Isolation, NewTopic, OffsetSpec};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::{node_process, skip};
use klamm_types::{PartitionId, TopicName, TopicPartition};
use serde_json::{Deserializer, Value};
use tokio::process::Command;

use crate::kafka_tools::jars;
use crate::kafka_tools::tool_runner::{Printed, ToolRunner};

const TOPIC: &str = "lines";
const RECORDS: usize = 3;
const CONSOLE: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";

#[tokio::test]
async fn kafkas_tools_read_the_records_of_our_groups() {
    let Some(jars) = skip::unless("kafkas_tools_read_the_records_of_our_groups", jars().await) else {
        return;
    };
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("group.consumer.max.session.timeout.ms", "600000")
        .with("group.consumer.session.timeout.ms", "600000")
        .with("transaction.state.log.num.partitions", "1");
    let cluster = Cluster::start(&spec.with("offsets.topic.num.partitions", "1")).await.unwrap();
    let topic = NewTopic { partitions: Some(1), replication_factor: Some(1), ..NewTopic::named(TOPIC) };
    for (_, created) in cluster.admin().create_topics(&[topic], false).await.unwrap() {
        created.unwrap();
    }
    let mut tools =
        Tools { runner: ToolRunner::start(&jars).unwrap(), port: cluster.endpoint(1).port.to_string() };
    let lines = "line\n".repeat(RECORDS);
    let written = tools.run("org.apache.kafka.tools.ConsoleProducer", &["--topic", TOPIC], &lines).await;
    assert_eq!(written.code, 0, "{written:?}");

    for protocol in ["classic", "consumer"] {
        tools.consume(protocol).await;
    }

    tools.describe_static_member().await;

    let offsets = tools.format(&cluster, "__consumer_offsets", "OffsetsMessageFormatter").await;
    for protocol in ["classic", "consumer"] {
        let committed = json_values(&offsets.out).any(|line| {
            line["key"]["data"]["group"] == protocol
                && line["key"]["data"]["topic"] == TOPIC
                && line["value"]["data"]["offset"] == RECORDS
        });
        assert!(committed, "{protocol}: {offsets:?}");
    }
    let groups = tools.format(&cluster, "__consumer_offsets", "GroupMetadataMessageFormatter").await;
    let has_member = json_values(&groups.out).any(|line| {
        line["key"]["data"]["group"] == "classic"
            && line["value"]["data"]["members"][0]["clientId"].is_string()
    });
    assert!(has_member, "{groups:?}");

    let transaction = "--topic lines --num-records 1 --record-size 1 --throughput -1 --transactional-id copy";
    let arguments: Vec<_> = transaction.split(' ').collect();
    let written = tools.run("org.apache.kafka.tools.ProducerPerformance", &arguments, "").await;
    let log = tools.format(&cluster, "__transaction_state", "TransactionLogMessageFormatter").await;
    assert!(log.out.contains(r#"[{"topic":"lines","partitionIds":[0]}]"#), "{written:?} {log:?}");

    let segment = cluster.home(1).join("data/__consumer_offsets-0/00000000000000000000.log");
    let arguments = ["--offsets-decoder", "--files", &segment.display().to_string()].map(str::to_owned);
    let dumped = tools.runner.run_alone("org.apache.kafka.tools.DumpLogSegments", &arguments).await.unwrap();
    // A key of each type that these groups have: offset, classic group, and the records of a consumer group.
    for kind in [1, 2, 3, 5, 6, 7, 8] {
        assert!(dumped.out.contains(&format!("\"type\":\"{kind}\"")), "{kind}: {dumped:?}");
    }
    assert!(!dumped.out.contains("unknown") && dumped.err.is_empty(), "{dumped:?}");
}

struct Tools {
    runner: ToolRunner,
    port: String,
}

impl Tools {
    /// Runs a tool that connects to the node.
    async fn run(&mut self, class: &str, arguments: &[impl AsRef<str>], input: &str) -> Printed {
        let mut all = vec!["--bootstrap-server".to_owned(), format!("127.0.0.1:{}", self.port)];
        all.extend(arguments.iter().map(|argument| argument.as_ref().to_owned()));
        self.runner.run(class, &all, input).await.unwrap()
    }

    /// Prints an internal topic with one of Kafka's formatters, and checks that ours prints the same.
    async fn format(&mut self, cluster: &Cluster, topic: &str, formatter: &str) -> Printed {
        let query = (TopicPartition::new(TopicName::new(topic).unwrap(), PartitionId(0)), OffsetSpec::Latest);
        let mut ends = cluster.admin().cluster().offsets(&[query], Isolation::ReadUncommitted).await;
        let end = ends.pop_first().unwrap().1.unwrap().offset.unwrap();
        let line = format!(
            "--topic {topic} --partition 0 --offset earliest --max-messages {end} --timeout-ms 60000 \
             --formatter org.apache.kafka.tools.consumer.{formatter}"
        );
        let arguments: Vec<_> = line.split(' ').collect();
        let printed = self.run(CONSOLE, &arguments, "").await;
        let mut own = Command::new(node_process::binary().unwrap());
        own.arg0("kafka-console-consumer.sh").args(arguments);
        let own = own.arg(format!("--bootstrap-server=127.0.0.1:{}", self.port)).output().await.unwrap();
        assert_eq!(String::from_utf8_lossy(&own.stdout).replace('\n', ""), printed.out.trim_end(), "{own:?}");
        printed
    }

    /// The recording has no member of the new protocol. A static one keeps its partition after its process has ended.
    async fn describe_static_member(&mut self) {
        let arguments = ["--describe", "--group", "consumer", "--members", "--verbose"];
        let printed =
            self.run("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand", &arguments, "").await;
        let row = printed.out.lines().find(|line| line.starts_with("consumer "));
        let cells: Vec<_> = row.unwrap_or_default().split_whitespace().collect();
        // The number of partitions, and the epoch and partitions of the current and of the target assignment.
        let assignments = ["1", "-2", "lines:0", "2", "lines:0"];
        assert!(cells.contains(&"static") && cells.ends_with(&assignments), "{printed:?}");
    }

    /// Has `VerifiableConsumer` read all records, as a static member of a group of the protocol's name.
    async fn consume(&self, protocol: &str) {
        let arguments = [
            "--bootstrap-server",
            &format!("127.0.0.1:{}", self.port),
            "--topic",
            TOPIC,
            "--group-id",
            protocol,
            "--group-protocol",
            protocol,
            "--group-instance-id",
            "static",
            "--reset-policy",
            "earliest",
            "--max-messages",
            &RECORDS.to_string(),
        ]
        .map(str::to_owned);
        let printed =
            self.runner.run_alone("org.apache.kafka.tools.VerifiableConsumer", &arguments).await.unwrap();
        let events: Vec<Value> = json_values(&printed.out).collect();
        let has = |name: &str, holds: &dyn Fn(&Value) -> bool| {
            events.iter().any(|event| event["name"] == name && holds(event))
        };
        let is_right = has("partitions_assigned", &|event| event["partitions"][0]["topic"] == TOPIC)
            && has("records_consumed", &|event| event["count"].as_u64() > Some(0))
            && has("offsets_committed", &|event| {
                event["success"] == true && event["offsets"][0]["offset"] == RECORDS
            })
            && has("shutdown_complete", &|_| true);
        assert!(is_right && printed.code == 0, "{protocol}: {printed:?}");
    }
}

/// All values of an output of JSON. Formatters put nothing between two of them.
fn json_values(text: &str) -> impl Iterator<Item = Value> {
    Deserializer::from_str(text)
        .into_iter()
        .map(move |value| value.unwrap_or_else(|error| panic!("{error}: {text}")))
}
