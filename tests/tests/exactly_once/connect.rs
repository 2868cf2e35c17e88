//! Kafka Connect, distributed: a file becomes a topic exactly once, and the topic a file again, while the worker is killed.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::http::Http;
use klamm_tests::setup::bootstrap;
use klamm_tests::tools::Jars;
use klamm_tests::{ports, skip};
use serde_json::{Value, json};

use super::application::{Application, jars};
use super::committed::Committed;
use super::{PATIENCE, create, three};

const TOPIC: &str = "lines";
/// How many lines the file gets at once. The source reads them by one transaction.
const LINES: usize = 100;

#[ignore = "takes a minute of CPU time"]
#[tokio::test(flavor = "multi_thread")]
async fn kafka_connect_copies_a_file_once_though_its_worker_is_killed() {
    let test = "kafka_connect_copies_a_file_once_though_its_worker_is_killed";
    let Some(jars) = skip::unless(test, jars("connect").await) else { return };
    let cluster = Cluster::start(&three()).await.unwrap();
    create(&cluster, &[TOPIC], 1, 3).await;
    let [source, sink] = ["source.txt", "sink.txt"].map(|name| cluster.path().join(name));
    write(&source, 0);

    let mut worker = Worker::start(&jars, &cluster, "worker1").await;
    let source_settings = json!({
        "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
        "tasks.max": "1", "topic": TOPIC, "file": source,
        // The connector must say that it can.
        "exactly.once.support": "required", "transaction.boundary": "poll",
    });
    let sink_settings = json!({
        "connector.class": "org.apache.kafka.connect.file.FileStreamSinkConnector",
        "tasks.max": "1", "topics": TOPIC, "file": sink,
    });
    worker.configure("source", &source_settings).await;
    worker.configure("sink", &sink_settings).await;
    let mut lines = Committed::of(&cluster, TOPIC, 1);
    lines.read_until(LINES).await;
    write(&source, LINES);
    lines.read_until(2 * LINES).await;
    // The worker is killed with these lines somewhere on their way.
    write(&source, 2 * LINES);
    worker.application.kill().await;
    let mut worker = Worker::start(&jars, &cluster, "worker2").await;
    lines.read_until(3 * LINES).await;
    write(&source, 3 * LINES);
    lines.read_until(4 * LINES).await;
    let read: Vec<String> = lines.texts().map(|(_, line)| line).collect();
    assert_eq!(read, (0..4 * LINES).map(line).collect::<Vec<_>>());
    sunk(&sink, &read).await;
    worker.application.check_alive();
    assert!(!worker.application.log().contains("ERROR"), "{}", worker.application.log());
}

fn line(number: usize) -> String {
    format!("line {number}")
}

/// Adds lines to the source's file.
fn write(file: &Path, from: usize) {
    let text: String = (from..from + LINES).map(|number| line(number) + "\n").collect();
    File::options().create(true).append(true).open(file).unwrap().write_all(text.as_bytes()).unwrap();
}

/// Waits until the sink has written all lines. It writes some again after a kill, because a file knows no transactions.
async fn sunk(file: &Path, lines: &[String]) {
    let written = wait_for("the sink has written all lines", PATIENCE, async || {
        let text = fs::read_to_string(file).map_err(|error| error.to_string())?;
        let mut missing = lines.iter().peekable();
        for written in text.lines() {
            missing.next_if(|line| *line == written);
        }
        missing.next().map_or(Ok(()), |line| Err(format!("{line} is missing")))
    });
    written.await.unwrap();
}

/// A process of Kafka Connect.
struct Worker {
    application: Application,
    port: u16,
}

impl Worker {
    /// Starts a worker, and waits until it takes requests.
    async fn start(jars: &Jars, cluster: &Cluster, name: &str) -> Self {
        let port = ports::free(1).unwrap()[0];
        let properties = cluster.path().join(format!("{name}.properties"));
        fs::write(&properties, Self::properties(cluster, port)).unwrap();
        let options = [
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            "-Xmx512m",
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        ];
        let mut command = jars.command_with(&options, "org.apache.kafka.connect.cli.ConnectDistributed");
        command.arg(properties);
        let log: PathBuf = cluster.path().join(format!("{name}.log"));
        let mut worker = Self { application: Application::start(command, &log), port };
        let serves = wait_for("the worker serves", PATIENCE, async || {
            worker.application.check_alive();
            match request(worker.port, "GET", "/connectors", "").await {
                Ok((200, _)) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        serves.await.unwrap();
        worker
    }

    fn properties(cluster: &Cluster, port: u16) -> String {
        let topics: String = ["config", "offset", "status"]
            .map(|name| format!("{name}.storage.topic=connect-{name}\n{name}.storage.replication.factor=3\n"))
            .concat();
        format!(
            "bootstrap.servers={}\ngroup.id=connect\nlisteners=http://127.0.0.1:{port}\n{topics}\
             offset.storage.partitions=3\nstatus.storage.partitions=1\n\
             key.converter=org.apache.kafka.connect.storage.StringConverter\n\
             value.converter=org.apache.kafka.connect.storage.StringConverter\n\
             exactly.once.source.support=enabled\nconsumer.isolation.level=read_committed\n\
             plugin.discovery=service_load\noffset.flush.interval.ms=1000\n\
             session.timeout.ms=6000\nheartbeat.interval.ms=300\nscheduled.rebalance.max.delay.ms=0\n",
            bootstrap(cluster),
        )
    }

    /// Creates a connector.
    async fn configure(&self, name: &str, settings: &Value) {
        let created = wait_for("the connector is created", PATIENCE, async || {
            let path = format!("/connectors/{name}/config");
            match request(self.port, "PUT", &path, &settings.to_string()).await {
                Ok((201, _)) => Ok(()),
                // A rebalance is under way.
                Ok((409, text)) => Err(text),
                other => panic!("{name}: {other:?}; {}", self.application.log()),
            }
        });
        created.await.unwrap();
    }
}

/// Sends one request to the worker, and returns the status and the body of its response.
async fn request(port: u16, method: &str, path: &str, body: &str) -> std::io::Result<(u16, String)> {
    let worker = Http::at(format!("127.0.0.1:{port}")).with_header("Content-Type", "application/json");
    worker.send(method, path, body).await.map(|response| (response.status, response.body))
}
