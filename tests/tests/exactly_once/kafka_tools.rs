//! Apache Kafka's own tools on an open transaction, and on the coordinator's log.

use std::fs;

use klamm_client::{Connection, Isolation, OffsetSpec};
use klamm_protocol::messages::ProduceRequest;
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::setup::bootstrap;
use klamm_tests::skip;
use klamm_tests::tools::{Jars, workspace};
use klamm_types::{BrokerId, ProducerEpoch, ProducerId, Timestamp, TopicPartition};
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::kafka_files::{assert_ended, node_with_a_hanging_transaction};
use super::timeout::init_producer;
use super::{PATIENCE, create, three};

const ID: &str = "copier";
const TOPIC: &str = "orders";
/// With it, the first write adds the partition to the transaction.
const PRODUCE: i16 = 12;
const TRANSACTIONS: &str = "org.apache.kafka.tools.TransactionsCommand";

#[tokio::test(flavor = "multi_thread")]
async fn kafkas_tools_read_and_abort_an_open_transaction() {
    let Some(jars) = jars("kafkas_tools_read_and_abort_an_open_transaction").await else { return };
    let one = ClusterSpec { nodes: 1, ..three() }
        .with("default.replication.factor", "1")
        .with("min.insync.replicas", "1")
        .with("transaction.state.log.num.partitions", "1");
    let cluster = Cluster::start(&one).await.unwrap();
    create(&cluster, &[TOPIC], 1, 1).await;
    let producer = open_transaction(&cluster).await.to_string();
    let tools = Tools { jars, bootstrap: bootstrap(&cluster) };

    let listed = tools.transactions(&["list"]).await;
    assert!(has_row(&listed, &[ID, &producer, "Ongoing"]), "{listed}");
    let described = tools.transactions(&["describe", "--transactional-id", ID]).await;
    assert!(has_row(&described, &[ID, &producer, "Ongoing", "orders-0"]), "{described}");
    let at = ["--topic", TOPIC, "--partition", "0"];
    let producers = tools.transactions(&[&["describe-producers"][..], &at].concat()).await;
    assert!(has_row(&producers, &[&producer]), "{producers}");
    // Its coordinator knows it, so it does not hang.
    let hanging = tools.transactions(&["find-hanging", "--broker-id", "1"]).await;
    assert!(!has_row(&hanging, &[&producer]), "{hanging}");

    assert_ne!(
        ends(&cluster, Isolation::ReadCommitted).await,
        ends(&cluster, Isolation::ReadUncommitted).await
    );
    tools.transactions(&[&["abort"][..], &at, &["--start-offset", "0"]].concat()).await;
    assert_eq!(
        ends(&cluster, Isolation::ReadCommitted).await,
        ends(&cluster, Isolation::ReadUncommitted).await
    );
    tools.transactions(&["forceTerminateTransaction", "--transactionalId", ID]).await;
    let listed = tools.transactions(&["list"]).await;
    assert!(!listed.contains("Ongoing") && listed.contains(ID), "{listed}");
    tools.read_the_log(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafkas_tool_finds_and_aborts_a_hanging_transaction() {
    let Some(jars) = jars("kafkas_tool_finds_and_aborts_a_hanging_transaction").await else { return };
    let cluster = node_with_a_hanging_transaction().await;
    let tools = Tools { jars, bootstrap: bootstrap(&cluster) };
    let at = ["--topic", "open", "--partition", "0"];
    // A negative age, in minutes, also selects records from a time that this machine's clock has not reached.
    let find = [&["find-hanging", "--max-transaction-timeout=-100000000"][..], &at].concat();
    let hanging = tools.transactions(&find).await;
    assert!(has_row(&hanging, &["open", "0", "4"]), "{hanging}");
    tools.transactions(&[&["abort", "--start-offset", "4"][..], &at].concat()).await;
    assert_ended(&cluster, &[0, 1, 2, 4, 5, 6]).await;
}

async fn jars(test: &str) -> Option<Jars> {
    let pom = workspace().join("tests/interop/java/pom.xml");
    skip::unless(test, spawn_blocking(move || Jars::of_pom("interop", &pom)).await.unwrap())
}

/// Whether one line has all these words.
fn has_row(table: &str, words: &[&str]) -> bool {
    table.lines().any(|line| {
        let cells: Vec<_> = line.split_whitespace().collect();
        words.iter().all(|word| cells.contains(word))
    })
}

async fn ends(cluster: &Cluster, isolation: Isolation) -> i64 {
    let at = TopicPartition::parse_dir_name(&format!("{TOPIC}-0")).unwrap();
    let found = cluster.client().offsets(&[(at, OffsetSpec::Latest)], isolation).await;
    found.into_values().next().unwrap().unwrap().offset.unwrap().0
}

/// Writes a record in a transaction that stays open, and returns the producer's id.
async fn open_transaction(cluster: &Cluster) -> ProducerId {
    let client = cluster.client();
    let connection: Connection = client.broker(BrokerId(1)).await.unwrap();
    let producer = init_producer(&client, ID, 600_000).await;
    let mut batch = BatchBuilder::new(Compression::NONE);
    batch.append(&NewRecord::new(Timestamp(1_700_000_000_000), None, Some(b"open"))).unwrap();
    let id = ProducerId(producer.producer_id);
    let batch = batch.producer(id, ProducerEpoch(producer.producer_epoch), 0).transactional();
    let records = bytes::Bytes::from(batch.build().unwrap());
    let request = ProduceRequest {
        transactional_id: Some(ID.to_owned()),
        acks: -1,
        timeout_ms: 10_000,
        topic_data: vec![TopicProduceData {
            name: TOPIC.to_owned(),
            partition_data: vec![PartitionProduceData { index: 0, records: Some(records.into()) }],
            ..TopicProduceData::default()
        }],
        ..Default::default()
    };
    let answer = connection.start(&request, PRODUCE, PATIENCE).await.unwrap().wait().await.unwrap();
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    id
}

/// Kafka's tools, for one cluster.
struct Tools {
    jars: Jars,
    bootstrap: String,
}

impl Tools {
    /// Runs a tool to its end, which must be a good one, and returns its output.
    async fn run(&self, class: &str, arguments: &[&str]) -> String {
        let options =
            ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"];
        let mut command = Command::from(self.jars.command_with(&options, class));
        command.args(arguments).kill_on_drop(true);
        let output = timeout(PATIENCE, command.output()).await.expect("the tool ends").unwrap();
        let [out, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        assert!(output.status.success(), "{class} {arguments:?}: {out}{errors}");
        out.into_owned()
    }

    async fn transactions(&self, arguments: &[&str]) -> String {
        self.run(TRANSACTIONS, &[&["--bootstrap-server", &self.bootstrap], arguments].concat()).await
    }

    /// The formatter of the console consumer, and the decoder of `DumpLogSegments`.
    async fn read_the_log(&self, cluster: &Cluster) {
        let formatter = "org.apache.kafka.tools.consumer.TransactionLogMessageFormatter";
        let time_max = PATIENCE.as_millis().to_string();
        let consume = [
            "--bootstrap-server",
            &self.bootstrap,
            "--topic",
            "__transaction_state",
            "--from-beginning",
            "--max-messages",
            "4",
            "--timeout-ms",
            &time_max,
            "--formatter",
            formatter,
        ];
        let read = self.run("org.apache.kafka.tools.consumer.ConsoleConsumer", &consume).await;
        // The formatter writes no line ends.
        let values = serde_json::Deserializer::from_str(&read).into_iter::<serde_json::Value>();
        let values: Vec<_> = values.map_while(Result::ok).collect();
        let states: Vec<_> =
            values.iter().filter_map(|line| line["value"]["data"]["transactionStatus"].as_str()).collect();
        assert_eq!(states, ["Empty", "Ongoing", "PrepareAbort", "CompleteAbort"], "{read}");
        assert!(values.iter().all(|line| line["key"]["data"]["transactionalId"] == ID), "{read}");

        let folder = cluster.home(1).join("data/__transaction_state-0");
        let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        let log = files.into_iter().find(|path| path.extension().is_some_and(|kind| kind == "log")).unwrap();
        let dump = ["--transaction-log-decoder", "--files", log.to_str().unwrap()];
        let dumped = self.run("org.apache.kafka.tools.DumpLogSegments", &dump).await;
        for part in [r#""copier""#, r#""Ongoing""#, r#""CompleteAbort""#, r#""orders""#] {
            assert!(dumped.contains(part), "{part}: {dumped}");
        }
    }
}
