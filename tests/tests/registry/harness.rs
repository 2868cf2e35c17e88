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
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::node_process::binary;
use klamm_tests::ports;
use klamm_tests::process::Process;
use klamm_tests::requests::admin_page;
use klamm_tests::workload::read_all;
use klamm_types::{Timestamp, TopicPartition};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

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
    let configs = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let topic = NewTopic { partitions: Some(1), configs, ..NewTopic::named(TOPIC) };
    admin.create_topics(&[topic], false).await.unwrap().remove(0).1.unwrap();
    admin.wait_for_leaders(TOPIC).await.unwrap();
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
    let page = admin_page(admin, "/metrics").await.unwrap();
    let sample = format!("klamm_registry_{name} ");
    page.lines()
        .find_map(|line| line.strip_prefix(&sample)?.parse().ok())
        .unwrap_or_else(|| panic!("{sample}\n{page}"))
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
    headers: String,
}

impl Api {
    pub(crate) fn at(address: NodeAddress) -> Self {
        Self { address, security: ClientSecurity::default(), headers: String::new() }
    }

    pub(crate) fn of(cluster: &Cluster, node: u16) -> Self {
        Self::at(cluster.registry_endpoint(node))
    }

    pub(crate) fn with_tls(&self, security: ClientSecurity) -> Self {
        Self { security, ..self.clone() }
    }

    pub(crate) fn with_header(&self, name: &str, value: &str) -> Self {
        Self { headers: format!("{}{name}: {value}\r\n", self.headers), ..self.clone() }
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
        self.connect().await?.call(method, path, body).await
    }

    pub(crate) async fn connect(&self) -> io::Result<Connection> {
        let socket = TcpStream::connect((self.address.host.as_str(), self.address.port)).await?;
        socket.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match self.security.tls.clone() {
            Some(config) => {
                let name = self.address.host.clone().try_into().unwrap();
                Box::new(TlsConnector::from(config).connect(name, socket).await?)
            }
            None => Box::new(socket),
        };
        Ok(Connection {
            stream: BufReader::new(stream),
            headers: format!("Host: {}\r\n{}", self.address, self.headers),
        })
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection for many requests.
pub(crate) struct Connection {
    stream: BufReader<Box<dyn Stream>>,
    headers: String,
}

impl Connection {
    pub(crate) async fn call(&mut self, method: &str, path: &str, body: Option<&Value>) -> io::Result<Reply> {
        let body = body.map(Value::to_string).unwrap_or_default();
        let request = format!(
            "{method} {path} HTTP/1.1\r\n{}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            self.headers,
            body.len()
        );
        self.stream.write_all(request.as_bytes()).await?;
        self.stream.flush().await?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if self.stream.read_line(&mut head).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        head.make_ascii_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        self.stream.read_exact(&mut body).await?;
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        Ok(Reply { status, head, body: serde_json::from_slice(&body).unwrap_or_default() })
    }
}
