//! Starts registries, and calls them over HTTP.

use std::fs::File;
use std::io;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use klamm_client::{
    Admin, ClientSecurity, ConsumedRecord, NewTopic, NodeAddress, OwnedRecord, Producer, ProducerOptions,
};
use klamm_security::tls::HttpsTrust;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::http::{Http, Response};
use klamm_tests::node_process::binary;
use klamm_tests::ports;
use klamm_tests::process::Process;
use klamm_tests::requests;
use klamm_tests::setup;
use klamm_tests::workload::read_all;
use klamm_types::{Timestamp, TopicPartition};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
pub(crate) const TOPIC: &str = "_schemas";

/// Starts a cluster with a registry on each node, and waits until all of them respond.
pub(crate) async fn start(spec: ClusterSpec) -> Cluster {
    let cluster = Cluster::start(&spec.with_registry()).await.unwrap();
    for id in cluster.ids() {
        Api::of(&cluster, id).wait_ready().await;
    }
    cluster
}

pub(crate) fn one_node() -> ClusterSpec {
    ClusterSpec { nodes: 1, ..ClusterSpec::default() }
}

fn partition() -> TopicPartition {
    TopicPartition::parse_dir_name(&format!("{TOPIC}-0")).unwrap()
}

/// The node that leads the registry's topic, through which all changes go. The topic exists after the first change.
pub(crate) async fn leader(cluster: &Cluster) -> u16 {
    let found = wait_for("the topic has a leader", PATIENCE, async || {
        cluster.client().leader(&partition()).await.map_err(|error| error.to_string())
    });
    u16::try_from(found.await.unwrap().broker.0).unwrap()
}

/// Creates the topic as another registry would, with these settings.
pub(crate) async fn create_topic(admin: &Admin, settings: &[(&str, &str)]) {
    let configs = setup::configs(settings);
    let topic = NewTopic { partitions: Some(1), configs, ..NewTopic::named(TOPIC) };
    setup::create_topic(admin, topic).await;
}

/// Appends keys and values to the topic, as another registry would.
pub(crate) async fn produce(
    client: &klamm_client::Cluster,
    records: impl Iterator<Item = (String, Option<String>)>,
) {
    let producer = Producer::new(client.clone(), ProducerOptions::default());
    let mut deliveries = Vec::new();
    for (key, value) in records {
        let timestamp = Timestamp(1_700_000_000_000);
        let record = OwnedRecord {
            timestamp,
            key: Some(key.into()),
            value: value.map(Into::into),
            headers: Vec::new(),
        };
        deliveries.push(producer.send(&partition(), record).await.unwrap());
    }
    for delivery in deliveries {
        delivery.wait().await.unwrap();
    }
}

/// All records of the topic.
pub(crate) async fn records(client: &klamm_client::Cluster) -> Vec<ConsumedRecord> {
    read_all(client, [partition()].into_iter()).await.unwrap().into_values().flatten().collect()
}

/// The value of `klamm_registry_NAME` at an admin listener.
pub(crate) async fn metric(admin: &NodeAddress, name: &str) -> u64 {
    requests::metric(admin, &format!("klamm_registry_{name}")).await.unwrap()
}

/// The body that registers an Avro schema. Different numbers give different schemas, all compatible with each other.
pub(crate) fn numbered_schema(number: usize) -> Value {
    json!({"schema": format!(r#"{{"type":"record","name":"R","doc":"{number}","fields":[]}}"#)})
}

/// A process of `klamm registry`, which is killed when this is dropped.
pub(crate) struct Standalone {
    pub process: Process,
    pub api: Api,
    pub admin: NodeAddress,
    dir: TempDir,
}

impl Standalone {
    /// Does not wait until it responds.
    pub(crate) fn start(bootstrap: &[NodeAddress], options: &[&str]) -> Self {
        let [listen, admin] = ports::free_array().unwrap().map(|port| NodeAddress::new("127.0.0.1", port));
        let bootstrap: Vec<_> = bootstrap.iter().map(ToString::to_string).collect();
        let mut command = Command::new(binary().unwrap());
        command.args(["registry", "--bootstrap-server", &bootstrap.join(",")]).args(options);
        command.args(["--listen", &listen.to_string(), "--admin", &admin.to_string()]);
        let dir = TempDir::new().unwrap();
        let process =
            Process::spawn_logged(&mut command, File::create(dir.path().join("log")).unwrap()).unwrap();
        Self { process, api: Api::at(listen), admin, dir }
    }
}

impl Drop for Standalone {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
            eprintln!("--- the log of klamm registry:\n{log}");
        }
    }
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub status: u16,
    /// In small letters.
    pub head: String,
    /// `null` if it is not JSON.
    pub body: Value,
}

impl Reply {
    /// The body, which must be that of a success.
    #[track_caller]
    pub(crate) fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{}", self.body);
        self.body
    }

    /// The error code; 0 for a success.
    pub(crate) fn code(&self) -> u64 {
        self.body["error_code"].as_u64().unwrap_or(0)
    }
}

/// A client of one registry. Each request has its own connection.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    pub address: NodeAddress,
    security: ClientSecurity,
    headers: Vec<(String, String)>,
}

impl Api {
    pub(crate) fn at(address: NodeAddress) -> Self {
        Self { address, security: ClientSecurity::default(), headers: Vec::new() }
    }

    pub(crate) fn of(cluster: &Cluster, node: u16) -> Self {
        Self::at(cluster.registry_endpoint(node))
    }

    pub(crate) fn with_tls(&self, security: ClientSecurity) -> Self {
        Self { security, ..self.clone() }
    }

    pub(crate) fn with_header(&self, name: &str, value: &str) -> Self {
        let mut api = self.clone();
        api.headers.push((name.to_owned(), value.to_owned()));
        api
    }

    pub(crate) fn with_login(&self, user: &str, password: &str) -> Self {
        self.with_header("Authorization", &format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
    }

    /// Waits until it responds without a server error.
    pub(crate) async fn wait_ready(&self) {
        let ready =
            wait_for("the registry responds", PATIENCE, async || match self.call("GET", "/", None).await {
                Ok(reply) if reply.status < 500 => Ok(()),
                other => Err(format!("{other:?}")),
            });
        ready.await.unwrap();
    }

    pub(crate) async fn get(&self, path: &str) -> Reply {
        self.call("GET", path, None).await.unwrap()
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Reply {
        self.call("POST", path, Some(body)).await.unwrap()
    }

    pub(crate) async fn put(&self, path: &str, body: &Value) -> Reply {
        self.call("PUT", path, Some(body)).await.unwrap()
    }

    pub(crate) async fn delete(&self, path: &str) -> Reply {
        self.call("DELETE", path, None).await.unwrap()
    }

    pub(crate) async fn register(&self, subject: &str, body: &Value) -> Reply {
        self.post(&format!("/subjects/{subject}/versions"), body).await
    }

    pub(crate) async fn call(&self, method: &str, path: &str, body: Option<&Value>) -> io::Result<Reply> {
        self.connect().call(method, path, body).await
    }

    pub(crate) fn connect(&self) -> Connection {
        let client = match self.security.tls.clone().map(HttpsTrust::from_client_config) {
            Some(trust) => Http::with_tls(&self.address, |config| trust.agent(config)),
            None => Http::at(&self.address),
        };
        let client = client.with_header("Content-Type", "application/json");
        Connection(self.headers.iter().fold(client, |client, (name, value)| client.with_header(name, value)))
    }
}

/// A connection for many requests. The first one opens it.
pub(crate) struct Connection(pub Http);

impl Connection {
    pub(crate) async fn call(&self, method: &str, path: &str, body: Option<&Value>) -> io::Result<Reply> {
        let body = body.map(Value::to_string).unwrap_or_default();
        let Response { status, head, body } = self.0.send(method, path, &body).await?;
        Ok(Reply { status, head: head.to_lowercase(), body: serde_json::from_str(&body).unwrap_or_default() })
    }
}
