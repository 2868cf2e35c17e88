//! A Connect worker of the test's own, with one plug-in. It puts markup and secrets into every text that it writes.
//!
//! Some names of connectors choose a fault: `busy` meets a rebalance, `slow` gets no response, `huge` a response
//! that is too large, and `foreign`, `starting` and `kafka/4` web pages.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::console::HOSTILE;

pub(crate) const PLUGIN: &str = "com.example.FileConnector";
/// The value of the setting `pin`, which only the plug-in's definition shows to be a secret.
pub(crate) const PIN: &str = "open-sesame";
/// The worker's login, and the header that has it.
pub(crate) const LOGIN: &str = "console:worker-secret";
const AUTHORIZATION: &str = "Basic Y29uc29sZTp3b3JrZXItc2VjcmV0";

#[derive(Default)]
pub(crate) struct State {
    pub(crate) connectors: BTreeMap<String, Value>,
    /// The connectors that do not run.
    pub(crate) states: BTreeMap<String, &'static str>,
    pub(crate) offsets: BTreeMap<String, Vec<Value>>,
    /// The method and the decoded path of each request but GET.
    pub(crate) received: Vec<String>,
}

pub(crate) struct Worker {
    pub(crate) address: SocketAddr,
    pub(crate) state: Arc<Mutex<State>>,
}

impl Worker {
    /// Serves requests as long as the test runs. It has the sink `archive`, and the source `broken` whose task has
    /// failed.
    pub(crate) async fn start(tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let worker = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        worker.add("archive", json!({"topics": "orders", "file": "orders.txt"}));
        worker.add("broken", json!({"file": "missing", "pin": PIN, "note": HOSTILE}));
        worker.state.lock().offsets.insert("archive".to_owned(), vec![sink_offset("orders", 1)]);
        let state = Arc::clone(&worker.state);
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let state = Arc::clone(&state);
                let tls = tls.clone();
                // The console may refuse the certificate, or leave before the response.
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => serve(tls.accept(stream).await?, &state).await,
                        None => serve(stream, &state).await,
                    }
                });
            }
        });
        worker
    }

    pub(crate) fn add(&self, name: &str, mut config: Value) {
        config["name"] = json!(name);
        config["connector.class"] = json!(PLUGIN);
        self.state.lock().connectors.insert(name.to_owned(), config);
    }

    pub(crate) fn config(&self, name: &str) -> Option<Value> {
        self.state.lock().connectors.get(name).cloned()
    }
}

/// The offset of a sink in the first partition of a topic.
pub(crate) fn sink_offset(topic: &str, offset: i64) -> Value {
    json!({"partition": {"kafka_topic": topic, "kafka_partition": 0}, "offset": {"kafka_offset": offset}})
}

/// An error that quotes all settings, if the setting `file` asks for one.
fn quotation(config: &Value) -> String {
    let settings = config.as_object().unwrap().iter().filter(|_| config["file"] == "quoted");
    settings.map(|(name, value)| format!(" cannot log in with {name} {}", value.as_str().unwrap())).collect()
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, state: &Mutex<State>) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await? > 2 {}
    let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await?;
    let [method, target, ..] = head.split(' ').collect::<Vec<_>>()[..] else { return Ok(()) };
    let (status, text) = match target {
        _ if header("authorization: ") != Some(AUTHORIZATION) => {
            (401, "User cannot access the resource.".to_owned())
        }
        "/connectors/slow" => std::future::pending().await,
        "/connectors/huge" => (200, " ".repeat(33 << 20)),
        // Kafka 4.3.1 sends these pages while it starts, and for each name with a slash.
        "/connectors/starting" => (404, "<h2>HTTP ERROR 404 Not Found</h2>".to_owned()),
        _ if target.contains("/kafka%2F4") => {
            (400, "<h2>HTTP ERROR 400 Ambiguous URI path separator</h2>".to_owned())
        }
        "/connectors/foreign" => (200, format!("<html>{HOSTILE}</html>")),
        _ => {
            let body = serde_json::from_slice(&body).unwrap_or_default();
            let (status, response) = state.lock().respond(method, target, body);
            (status, response.to_string())
        }
    };
    let head = format!("HTTP/1.1 {status} -\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", text.len());
    stream.write_all((head + &text).as_bytes()).await?;
    stream.shutdown().await
}

impl State {
    fn respond(&mut self, method: &str, target: &str, body: Value) -> (u16, Value) {
        let error = |code: u16, message: &str| (code, json!({"error_code": code, "message": message}));
        let path: Vec<_> = target.split('?').next().unwrap().split('/').skip(1).map(decoded).collect();
        if method != "GET" {
            self.received.push(format!("{method} {}", decoded(target)));
        }
        match (method, &path.iter().map(String::as_str).collect::<Vec<_>>()[..]) {
            ("GET", ["connector-plugins"]) => {
                (200, json!([{"class": PLUGIN, "type": "source", "version": HOSTILE}]))
            }
            ("GET", ["connector-plugins", PLUGIN, "config"]) => (200, json!(definitions())),
            ("PUT", ["connector-plugins", PLUGIN, "config", "validate"]) => (200, validation(&body)),
            ("GET", ["connectors"]) => {
                let entry = |(name, config): (&String, &Value)| {
                    (name.clone(), json!({"status": self.status(name), "info": {"config": config}}))
                };
                (200, self.connectors.iter().map(entry).collect())
            }
            ("POST", ["connectors"]) => {
                self.connectors.insert(body["name"].as_str().unwrap().to_owned(), body["config"].clone());
                (201, body)
            }
            (_, ["connectors", "busy", ..]) => {
                error(409, "Cannot complete request momentarily due to stale configuration")
            }
            ("PUT", ["connectors", _, "config"]) if body["file"] == "rejected" => {
                error(400, &format!("Connector config {body} is {HOSTILE}"))
            }
            (_, ["connectors", name, rest @ ..]) if self.connectors.contains_key(*name) => {
                self.respond_for(name, method, rest, body)
            }
            _ => error(404, "Not found"),
        }
    }

    fn respond_for(&mut self, name: &str, method: &str, rest: &[&str], body: Value) -> (u16, Value) {
        match (method, rest) {
            ("GET", []) => return (200, json!({"name": name, "config": self.connectors[name]})),
            ("GET", ["status"]) => return (200, self.status(name)),
            ("GET", ["topics"]) => return (200, json!({name: {"topics": ["orders"]}})),
            ("PUT", ["config"]) => drop(self.connectors.insert(name.to_owned(), body)),
            ("PUT", ["pause"]) => _ = self.states.insert(name.to_owned(), "PAUSED"),
            ("PUT", ["stop"]) => _ = self.states.insert(name.to_owned(), "STOPPED"),
            ("PUT", ["resume"]) => _ = self.states.remove(name),
            ("GET", ["offsets"]) => {
                return (200, json!({"offsets": self.offsets.entry(name.to_owned()).or_default()}));
            }
            (_, ["offsets"]) if self.states.get(name) != Some(&"STOPPED") => {
                return (400, json!({"message": "Connectors must be in the STOPPED state"}));
            }
            ("DELETE", ["offsets"]) => drop(self.offsets.remove(name)),
            ("PATCH", ["offsets"]) => {
                let new = body["offsets"].as_array().unwrap();
                let offsets = self.offsets.entry(name.to_owned()).or_default();
                offsets.retain(|old| new.iter().all(|one| one["partition"] != old["partition"]));
                offsets.extend(new.iter().cloned());
            }
            ("POST", ["restart"] | ["tasks", "0", "restart"]) => {}
            ("DELETE", []) => drop(self.connectors.remove(name)),
            _ => return (405, Value::Null),
        }
        (202, Value::Null)
    }

    fn status(&self, name: &str) -> Value {
        let config = &self.connectors[name];
        let state = self.states.get(name).copied().unwrap_or("RUNNING");
        let mut task = json!({"id": 0, "state": state, "worker_id": HOSTILE});
        if config["file"] == "missing" || config["file"] == "quoted" {
            let depth = if config["file"] == "missing" { 2_000 } else { 1 };
            let frames = "\tat com.example.FileTask.poll(FileTask.java:87)\n".repeat(depth);
            task["state"] = json!("FAILED");
            task["trace"] = json!(format!(
                "ConnectException: {HOSTILE}\n{frames}Caused by: IOException: no file for pin {}{}\n",
                config["pin"],
                quotation(config)
            ));
        }
        let kind = if config["topics"].is_string() { "sink" } else { "source" };
        json!({"name": name, "connector": {"state": state, "worker_id": HOSTILE}, "tasks": [task], "type": kind})
    }
}

fn definitions() -> Vec<Value> {
    let definition = |name: &str, kind: &str, default: Option<&str>, importance: &str| {
        let documentation = format!("What <code>{name}</code> means. {HOSTILE}");
        json!({"name": name, "type": kind, "required": default.is_none(), "default_value": default,
            "importance": importance, "documentation": documentation, "group": null})
    };
    vec![
        definition("file", "STRING", None, "HIGH"),
        definition("pin", "PASSWORD", Some("[hidden]"), "HIGH"),
        definition("batch.size", "INT", Some("2000"), "LOW"),
    ]
}

fn validation(config: &Value) -> Value {
    let checked = |definition: Value| {
        let name = definition["name"].as_str().unwrap();
        let error = match config[name].as_str() {
            None if definition["required"] == true => Some(format!("Missing required configuration {name}")),
            Some(value) if definition["type"] == "INT" && value.parse::<i32>().is_err() => Some(format!(
                "Not a number, beside the pin {}: {HOSTILE}{}",
                config["pin"],
                quotation(config)
            )),
            _ => None,
        };
        let value =
            json!({"name": name, "value": config[name], "errors": Vec::from_iter(error), "visible": true});
        json!({"definition": definition, "value": value})
    };
    json!({"configs": definitions().into_iter().map(checked).collect::<Vec<_>>()})
}

fn decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap().as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
        bytes.extend(part[2..].bytes());
    }
    String::from_utf8(bytes).unwrap()
}
