//! Transactions that fail, with every client: their records are never read, and the next transaction succeeds.

use std::process::Stdio;

use klamm_client::{Admin, Isolation, NewTopic};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::setup;
use klamm_tests::setup::bootstrap;
use klamm_tests::{skip, workload};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout};
use tokio::task::{JoinSet, LocalSet, spawn_blocking};
use tokio::time::timeout;

use crate::clients::client::{CLIENTS, Driver, parse};
use crate::clients::work::at;
use crate::clients::{DRIVER_TIME_MAX, three};

const TEST: &str = "every_client_is_fenced_times_out_and_recovers";
const MESSAGE_BYTES_MAX: usize = 1_000;
const LONG_TIMEOUT_MS: u32 = 600_000;

#[tokio::test(flavor = "multi_thread")]
async fn every_client_is_fenced_times_out_and_recovers() {
    let mut drivers = Vec::new();
    for client in CLIENTS.into_iter().filter(|client| client.name != "kcat") {
        let installed = spawn_blocking(move || client.driver()).await.unwrap();
        drivers.extend(skip::unless(&format!("{TEST} ({})", client.name), installed));
    }
    let cluster = Cluster::start(&three().with("transaction.state.log.num.partitions", "3")).await.unwrap();
    let (local, mut running) = (LocalSet::new(), JoinSet::new());
    for driver in drivers {
        let (admin, name) = (cluster.admin(), driver.client.name);
        let configs = vec![("max.message.bytes".to_owned(), MESSAGE_BYTES_MAX.to_string())];
        let topic = NewTopic { partitions: Some(1), configs, ..NewTopic::named(name) };
        setup::create_topic(&admin, topic).await;
        running.spawn_local_on(run(driver, admin, bootstrap(&cluster)), &local);
    }
    let mut failures = 0;
    while let Some(ended) = local.run_until(running.join_next()).await {
        // Each failure has printed its own message.
        failures += usize::from(ended.is_err());
    }
    assert_eq!(failures, 0, "clients have failed");
}

async fn run(driver: Driver, admin: Admin, bootstrap: String) {
    let name = driver.client.name;
    let mut prepared = driver.prepared("transact", &bootstrap, &[] as &[Value]);
    let mut child = prepared.command.stdin(Stdio::piped()).stderr(Stdio::inherit()).spawn().unwrap();
    let (steps, answers) =
        (child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()).lines());
    let mut producers = Producers { name, admin, steps, answers };
    producers.fence().await;
    producers.time_out().await;
    producers.abort_after_an_error().await;
    producers.until_state("CompleteCommit").await;
    let (client, partitions) = (producers.admin.cluster(), [at(name, 0)].into_iter());
    let logs = workload::read_logs(client, partitions, Isolation::ReadCommitted).await.unwrap();
    let values: Vec<_> = logs.into_values().flatten().filter_map(|record| record.value).collect();
    assert_eq!(values, ["after the fencing", "after the time-out", "after the error"], "{name}");
}

/// The producers in one driver. The client's name is their topic and their transactional id.
struct Producers {
    name: &'static str,
    admin: Admin,
    steps: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Producers {
    async fn fence(&mut self) {
        self.start("old", LONG_TIMEOUT_MS).await.unwrap();
        self.write("old", "fenced").await.unwrap();
        self.start("new", LONG_TIMEOUT_MS).await.unwrap();
        self.write("new", "after the fencing").await.unwrap();
        self.assert_fenced("old").await;
        self.end("new", "commit").await.unwrap();
    }

    async fn time_out(&mut self) {
        // On a busy machine the write itself may take longer than the time-out.
        let mut timeout_ms = 2_000;
        loop {
            self.start("slow", timeout_ms).await.unwrap();
            match self.write("slow", "timed out").await {
                Ok(()) => break,
                Err(error) => assert!(timeout_ms < 60_000, "{error}"),
            }
            timeout_ms *= 2;
        }
        self.until_state("CompleteAbort").await;
        self.assert_fenced("slow").await;
        self.start("last", LONG_TIMEOUT_MS).await.unwrap();
        self.write("last", "after the time-out").await.unwrap();
        self.end("last", "commit").await.unwrap();
    }

    async fn abort_after_an_error(&mut self) {
        self.write("last", &"x".repeat(2 * MESSAGE_BYTES_MAX)).await.unwrap_err();
        self.end("last", "abort").await.unwrap();
        // These skip the sequence number of the rejected batch without taking a new epoch, so they need a new instance.
        if ["librdkafka", "kafka-python", "aiokafka"].contains(&self.name) {
            self.start("last", LONG_TIMEOUT_MS).await.unwrap();
        }
        self.write("last", "after the error").await.unwrap();
        self.end("last", "commit").await.unwrap();
    }

    async fn assert_fenced(&mut self, producer: &str) {
        let error = self.end(producer, "commit").await.unwrap_err().to_lowercase();
        assert!(error.contains("fence") || error.contains("epoch"), "{error}");
    }

    async fn until_state(&self, state: &str) {
        let reached = wait_for(state, DRIVER_TIME_MAX, async || {
            match self.admin.describe_transaction(self.name).await {
                Ok(found) if found.state == state => Ok(()),
                other => Err(format!("{}: {other:?}", self.name)),
            }
        });
        reached.await.unwrap();
    }

    async fn start(&mut self, producer: &str, timeout_ms: u32) -> Result<(), String> {
        let id = self.name;
        let step = json!({ "do": "start", "transactional_id": id, "timeout_ms": timeout_ms });
        self.step(producer, step).await
    }

    async fn write(&mut self, producer: &str, value: &str) -> Result<(), String> {
        self.step(producer, json!({ "do": "write", "topic": self.name, "value": value })).await
    }

    async fn end(&mut self, producer: &str, how: &str) -> Result<(), String> {
        self.step(producer, json!({ "do": how })).await
    }

    async fn step(&mut self, producer: &str, mut step: Value) -> Result<(), String> {
        step["producer"] = json!(producer);
        let what = format!("{}: {} of {producer}", self.name, step["do"]);
        self.steps.write_all(format!("{step}\n").as_bytes()).await.unwrap();
        let line =
            timeout(DRIVER_TIME_MAX, self.answers.next_line()).await.expect(&what).unwrap().expect(&what);
        let answer: Value = parse(&what, line.as_bytes());
        answer["error"].as_str().map_or(Ok(()), |error| Err(format!("{what}: {error}")))
    }
}
