//! The administrator's verbs against a running cluster.

use std::process::{Output, Stdio};

use klamm_client::Admin;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::node_process::binary;
use klamm_tests::requests::{Record, Requests};
use klamm_tests::{skip, tools};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use crate::cluster::{SECOND, create_with, three};

/// The verbs of one cluster.
pub(crate) struct Verbs(String);

impl Verbs {
    /// Verbs that begin at the node `id`.
    pub(crate) fn at(cluster: &Cluster, id: u16) -> Self {
        Self(cluster.endpoint(id).to_string())
    }

    pub(crate) async fn run(&self, args: &[&str]) -> Output {
        let mut command = Command::new(binary().unwrap());
        command.args(args).args(["--bootstrap-server", &self.0]).stdin(Stdio::null());
        command.output().await.unwrap()
    }

    async fn lines(&self, args: &[&str]) -> Vec<Value> {
        let output = self.run(&[args, &["--output", "json"]].concat()).await;
        assert!(output.status.success(), "{args:?}: {output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// The objects that a command line prints, with a time-out for a busy machine.
    pub(crate) async fn rows(&self, line: &str) -> Vec<Value> {
        self.lines(&line.split(' ').chain(["--timeout", "60"]).collect::<Vec<_>>()).await
    }

    async fn rejected(&self, args: &[&str]) -> String {
        let output = self.run(args).await;
        assert_eq!(output.status.code(), Some(1), "{args:?}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }
}

#[tokio::test]
async fn topics_are_created_listed_described_and_deleted() {
    let cluster = Cluster::start(&three().with_long_timeouts()).await.unwrap();
    let servers: Vec<_> = cluster.bootstrap().iter().map(ToString::to_string).collect();
    let verbs = Verbs(servers.join(","));

    let created = verbs.lines(&["topic", "create", "orders", "-p", "4", "-c", "retention.ms=60000"]).await;
    assert_eq!((&created[0]["topic"], &created[0]["partitions"]), (&"orders".into(), &4.into()));
    assert_eq!(created[0]["replication_factor"], 3);
    assert!(verbs.rejected(&["topic", "create", "orders"]).await.contains("TOPIC_ALREADY_EXISTS"));
    assert!(verbs.run(&["topic", "create", "orders", "--if-not-exists"]).await.status.success());
    let too_many = verbs.rejected(&["topic", "create", "more", "-r", "4"]).await;
    assert!(too_many.contains("INVALID_REPLICATION_FACTOR") && too_many.contains("klamm cluster brokers"));

    cluster.admin().wait_for_leaders("orders").await.unwrap();
    let listed = verbs.lines(&["topic", "list"]).await;
    assert!(listed.iter().any(|row| row["topic"] == "orders" && row["partitions"] == 4), "{listed:?}");
    let described = verbs.lines(&["topic", "describe", "orders"]).await;
    assert_eq!(described.len(), 4);
    for row in &described {
        assert_eq!(row["replicas"].as_array().unwrap().len(), 3, "{row}");
        assert!(row["leader"].as_i64().is_some_and(|id| (1..=3).contains(&id)), "{row}");
    }
    let text = String::from_utf8(verbs.run(&["topic", "describe", "orders"]).await.stdout).unwrap();
    assert!(text.contains("retention.ms=60000") && text.contains("PARTITION  LEADER"), "{text}");

    let quorum = verbs.lines(&["cluster", "quorum"]).await;
    assert_eq!(quorum.iter().filter(|row| row["role"] == "leader").count(), 1, "{quorum:?}");
    assert_eq!(quorum.iter().filter(|row| row["role"] != "observer").count(), 3, "{quorum:?}");
    let brokers = verbs.lines(&["cluster", "brokers"]).await;
    assert_eq!(brokers.iter().filter(|row| row["fenced"] == false).count(), 3, "{brokers:?}");

    let run = verbs.lines(&["perf", "produce", "--topic", "orders", "--records", "1000"]).await;
    assert!(run[0]["records"].as_u64().unwrap() >= 1_000 && run[0]["errors"] == 0, "{run:?}");
    let read = verbs.lines(&["perf", "consume", "--topic", "orders", "--check"]).await;
    assert_eq!(read[0]["records"], run[0]["records"]);

    let deleted = verbs.lines(&["topic", "delete", "orders", "--yes"]).await;
    assert_eq!(deleted[0]["deleted"], true);
    assert!(verbs.rejected(&["topic", "describe", "orders"]).await.contains("klamm topic list"));

    // The cluster has had no other clients.
    let asked = Requests::answered(&cluster).await.unwrap().since(&Requests::default());
    Record::check("klamm", &asked).unwrap();
}

/// Waits until each of `nodes` reports this leader and these replicas of orders-0, all in sync.
async fn placed(cluster: &Cluster, nodes: &[u16], leader: u16, replicas: &[u16]) {
    let replicas: Vec<_> = replicas.iter().copied().map(crate::cluster::broker).collect();
    for id in nodes {
        let known = wait_for("the partition is in its place", 60 * SECOND, async || {
            let topic = cluster.client_at(*id).topic("orders").await.map_err(|error| error.to_string())?;
            let found = &topic.partitions[0];
            let is_placed = found.leader == Some(crate::cluster::broker(leader))
                && found.replicas == replicas
                && found.in_sync_replicas.len() == replicas.len();
            if is_placed { Ok(()) } else { Err(format!("{found:?}")) }
        });
        known.await.unwrap();
    }
}

#[tokio::test]
async fn partitions_are_moved_elected_and_drained() {
    let spec = ClusterSpec::default().with_long_timeouts().with("auto.leader.rebalance.enable", "false");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let (verbs, all) = (Verbs::at(&cluster, 1), [1, 2, 3]);
    create_with(&cluster.admin(), "orders", 1, 3).await;
    for id in all {
        Admin::new(cluster.client_at(id)).wait_for_leaders("orders").await.unwrap();
    }
    verbs.rows("topic produce orders --value a").await;
    verbs.rows("partition move orders-0=1 --wait").await;
    placed(&cluster, &all, 1, &[1]).await;
    assert_eq!(verbs.rows("partition move orders-0=2,1 --dry-run").await[0]["started"], false);
    assert_eq!(verbs.rows("partition move orders-0=2,1 --wait").await[0]["from"], json!([1]));
    placed(&cluster, &all, 1, &[2, 1]).await;
    assert_eq!(verbs.rows("partition elect --all").await[0]["done"], true);
    placed(&cluster, &all, 2, &[2, 1]).await;
    assert_eq!(verbs.rows("cluster drain 1 --yes").await[0]["to"], json!([2, 3]));
    placed(&cluster, &all, 2, &[2, 3]).await;
    assert_eq!(verbs.rows("topic consume orders").await[0]["value"], "a");

    // A move to a stopped broker stays under way.
    cluster.node(1).terminate(60 * SECOND).await.unwrap();
    let verbs = Verbs::at(&cluster, 2);
    verbs.rows("partition move orders-0=2,1").await;
    for id in [2, 3] {
        let known = wait_for("the move is known", 60 * SECOND, async || {
            let topic = cluster.client_at(id).topic("orders").await.map_err(|error| error.to_string())?;
            if topic.partitions[0].replicas.len() == 3 { Ok(()) } else { Err(format!("{topic:?}")) }
        });
        known.await.unwrap();
    }
    let moving = verbs.rows("partition progress").await.remove(0);
    assert_eq!((&moving["adding"], &moving["removing"]), (&json!([1]), &json!([3])));
    assert_eq!(verbs.rows("partition cancel orders-0").await[0]["started"], true);
    placed(&cluster, &[2, 3], 2, &[2, 3]).await;
    assert!(verbs.rows("partition progress --watch").await.is_empty());
}

/// Writes a record in a transaction, and leaves the transaction open.
const OPEN_TRANSACTION: &str = r#"
import os, sys
from confluent_kafka import Producer
producer = Producer({"bootstrap.servers": sys.argv[1], "transactional.id": "billing", "transaction.timeout.ms": 900000})
producer.init_transactions(120)
producer.begin_transaction()
producer.produce("orders", "aborted", timestamp=1000)
os._exit(producer.flush(120))
"#;

#[tokio::test]
async fn an_open_transaction_is_explained_and_aborted() {
    let python = tokio::task::spawn_blocking(tools::PythonEnvironment::confluent_kafka);
    let test = "an_open_transaction_is_explained_and_aborted";
    let Some(python) = skip::unless(test, python.await.unwrap()) else { return };
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("transaction.state.log.num.partitions", "1")
        .with("log.retention.ms", "-1");
    let cluster = Cluster::start(&spec).await.unwrap();
    let verbs = Verbs::at(&cluster, 1);
    create_with(&cluster.admin(), "orders", 1, 1).await;
    let written =
        Command::from(python.command()).args(["-c", OPEN_TRANSACTION, &verbs.0]).output().await.unwrap();
    assert!(written.status.success(), "{written:?}");

    assert_eq!(verbs.rows("txn abort billing --dry-run").await[0]["aborted"], false);
    assert_eq!(verbs.rows("txn list --state ongoing").await[0]["id"], "billing");
    assert_eq!(verbs.rows("txn describe billing").await[0]["partitions"], json!(["orders-0"]));
    let why = verbs.run(&["txn", "why", "orders-0"]).await;
    assert_eq!(why.status.code(), Some(1), "{why:?}");
    let text = String::from_utf8(why.stdout).unwrap();
    let client = "transactional.id=billing, client.id=rdkafka, from 127.";
    for part in [client, "open since  2", "last write  1970", "klamm txn abort billing"] {
        assert!(text.contains(part), "{text}");
    }
    assert_eq!(verbs.rows("txn abort billing").await[0]["aborted"], true);
    assert_eq!(verbs.rows("txn why orders-0").await[0]["transaction"], Value::Null);
    assert!(verbs.rejected(&["txn", "abort", "unknown-id"]).await.contains("TRANSACTIONAL_ID_NOT_FOUND"));

    verbs.rows("topic produce orders --value plain").await;
    let mut consumer = Command::new(binary().unwrap());
    consumer.arg0("kafka-console-consumer.sh").args(["--bootstrap-server", &verbs.0, "--topic", "orders"]);
    consumer.args(["--from-beginning", "--consumer-property", "isolation.level=read_committed"]);
    let mut consumer = consumer.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(consumer.stdout.take().unwrap()).lines();
    let first = tokio::time::timeout(60 * SECOND, lines.next_line()).await.expect("a record while it runs");
    assert_eq!(first.unwrap().as_deref(), Some("plain"));
}
