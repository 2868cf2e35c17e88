//! Each client logs in by each mechanism, with TLS and without, and by a certificate.

use std::process::{Command, Stdio};

use klamm_tests::skip;
use klamm_tests::tools::{GoProgram, JavaProgram, NodePackages, PythonEnvironment, ToolError, workspace};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use crate::security::node::{MECHANISMS, Node, PASSWORD};
use crate::security::pki::Pki;
use crate::security::{PATIENCE, jars};

const CLIENTS: [&str; 7] =
    ["java", "librdkafka", "kafka-python", "aiokafka", "franz-go", "sarama", "kafkajs"];
/// Some clients retry a refused login until their time is up. Java does not, and may need longer to start.
const REFUSAL_PATIENCE_MS: u128 = 4_000;

/// A line for a driver; see `tests/clients/README.md`.
#[derive(Clone, Debug, Default, Serialize)]
struct Attempt {
    bootstrap: String,
    protocol: &'static str,
    mechanism: &'static str,
    user: &'static str,
    password: String,
    ca: String,
    certificate: String,
    patience_ms: u128,
}

#[derive(PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Topics(Vec<String>),
    Error(String),
}

fn driver(client: &str) -> Result<Command, ToolError> {
    let sources = workspace().join("tests/clients");
    let mut command;
    match client {
        "java" => command = JavaProgram::compile(jars()?, &sources.join("java/LoginDriver.java"))?.command(),
        "kafkajs" => {
            command = NodePackages::of_lock("kafkajs", &sources.join("kafkajs"))?.command();
            command.arg(sources.join("kafkajs/login_driver.js"));
        }
        "franz-go" | "sarama" => {
            command = GoProgram::build("go-groups", &sources.join("go-groups"))?.command();
            command.args(["login", client]);
        }
        _ => {
            let packages: Vec<_> = include_str!("../../interop/requirements.txt").lines().collect();
            command = PythonEnvironment::with("clients", &packages)?.command();
            command.arg(sources.join("python/login_driver.py")).arg(client);
        }
    }
    Ok(command)
}

/// The attempts that must succeed, and those that must not. Each of the latter differs from one of the former in one
/// credential.
fn attempts(node: &Node, client: &str) -> (Vec<Attempt>, Vec<Attempt>) {
    let pki = &node.pki;
    let by = |protocol, mechanism| Attempt {
        bootstrap: node.endpoint(protocol).to_string(),
        protocol,
        mechanism,
        user: "alice",
        password: if mechanism == "OAUTHBEARER" { pki.token("alice", u32::MAX) } else { PASSWORD.to_owned() },
        ca: pki.path("ca"),
        certificate: String::new(),
        patience_ms: PATIENCE.as_millis(),
    };
    let with = |certificate| Attempt { certificate: pki.path(certificate), ..by("SSL", "") };
    let valid =
        ["SASL_PLAINTEXT", "SASL_SSL"].map(|protocol| MECHANISMS.map(|mechanism| by(protocol, mechanism)));
    let invalid = [
        Attempt { password: "wrong".to_owned(), ..by("SASL_SSL", "PLAIN") },
        Attempt { password: "wrong".to_owned(), ..by("SASL_PLAINTEXT", "SCRAM-SHA-512") },
        Attempt { user: "unknown", ..by("SASL_SSL", "SCRAM-SHA-256") },
        Attempt { password: pki.token("alice", 1_000), ..by("SASL_SSL", "OAUTHBEARER") },
        Attempt { ca: pki.path("other-ca"), ..by("SASL_SSL", "PLAIN") },
        with("expired"),
        with("foreign"),
    ];
    let patience_ms = if client == "java" { PATIENCE.as_millis() } else { REFUSAL_PATIENCE_MS };
    let invalid = invalid.map(|attempt| Attempt { patience_ms, ..attempt });
    ([valid.concat(), vec![with("alice")]].concat(), invalid.into())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_client_logs_in_by_every_mechanism() {
    let mut drivers = Vec::new();
    for client in CLIENTS {
        let installed = spawn_blocking(move || driver(client)).await.unwrap();
        let test = format!("every_client_logs_in_by_every_mechanism ({client})");
        drivers.extend(skip::unless(&test, installed).map(|command| (client, command)));
    }
    let node = Node::start(Pki::new(), &[]).await.with_alice().await;
    // One at a time: all at once could starve a handshake beyond the node's time limit.
    for (client, command) in drivers {
        let (valid, invalid) = attempts(&node, client);
        let file =
            node.pki.write("attempts", serde_json::to_string(&[&valid[..], &invalid].concat()).unwrap());
        let mut command = tokio::process::Command::from(command);
        command.arg(&file).stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(3 * PATIENCE, command.output()).await;
        let output = output.unwrap_or_else(|_| panic!("{client} does not end")).unwrap();
        let outcomes: Vec<Outcome> =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{client}: {output:?}"));
        assert_eq!(outcomes.len(), valid.len() + invalid.len(), "{client}");
        for (attempt, outcome) in valid.iter().zip(&outcomes) {
            assert_eq!(*outcome, Outcome::Topics(vec!["own".to_owned()]), "{client}: {attempt:?}");
        }
        for (attempt, outcome) in invalid.iter().zip(&outcomes[valid.len()..]) {
            let Outcome::Error(error) = outcome else { panic!("{client} is let in: {attempt:?}") };
            println!("{client}, {} {}: {error}", attempt.protocol, attempt.mechanism);
            assert!(client != "java" || error.contains("AuthenticationException"), "{attempt:?}: {error}");
        }
    }
}
