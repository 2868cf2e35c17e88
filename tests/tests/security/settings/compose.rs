//! Compose files for the Apache image run with ours: one node, combined and isolated clusters, each in plain text and
//! with TLS, and one node with its settings in a file.
//!
//! The files are written here, with the settings of Apache's seven examples. `KLAMM_COMPOSE_EXAMPLES` may name the
//! directory `docker/examples` of a checkout of Apache Kafka instead.

use std::fs;
use std::path::{Path, PathBuf};

use klamm_client::{Admin, ClientOptions, ClientSecurity, NodeAddress};
use klamm_tests::cluster::wait_for;
use klamm_tests::containers::{self, Builder, Deployment};
use klamm_tests::node_process::binary;
use klamm_tests::skip;
use serde_json::{Value, json};

use crate::security::pki::{Pki, STORE_PASSWORD};
use crate::security::tls::links::client_of_stores;
use crate::security::{PATIENCE, assert_replicates, options};

/// The directory of each example, and the port of its first broker on this machine. Ports with TLS end with 3.
const EXAMPLES: [(&str, u16); 7] = [
    ("single-node/plaintext", 9_092),
    ("single-node/ssl", 9_093),
    ("single-node/file-input", 9_093),
    ("cluster/combined/plaintext", 29_092),
    ("cluster/combined/ssl", 29_093),
    ("cluster/isolated/plaintext", 29_092),
    ("cluster/isolated/ssl", 29_093),
];
const TRUST_STORE: &str = "fixtures/secrets/kafka.truststore.jks";
const CLIENT_STORE: &str = "fixtures/client-secrets/client.keystore.jks";
const PASSWORD_FILE: &str = "fixtures/secrets/kafka_keystore_creds";

#[ignore = "wants root, Debian's container engine and fixed ports; takes five minutes"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compose_files_for_the_apache_image_run() {
    let Some(()) = skip::unless("compose_files_for_the_apache_image_run", containers::available()) else {
        return;
    };
    let deployment = Deployment::build(&Builder::Program(binary().unwrap())).unwrap();
    let own = || write_examples(&deployment.engine().path().join("examples"));
    let root = std::env::var_os("KLAMM_COMPOSE_EXAMPLES").map_or_else(own, PathBuf::from);
    let path = |name| root.join(name).display().to_string();
    let password = fs::read_to_string(path(PASSWORD_FILE)).unwrap();
    let with_tls = client_of_stores(&path(CLIENT_STORE), &path(TRUST_STORE), password.trim());
    for (example, port) in EXAMPLES {
        let compose = |arguments: &str| {
            let mut command = deployment.engine().command("docker-compose");
            command.args(arguments.split(' ')).env("IMAGE", "klamm");
            let output =
                command.current_dir(root.join("docker-compose-files").join(example)).output().unwrap();
            assert!(output.status.success(), "{example}: {output:?}");
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        compose("up -d");
        let security = if port % 10 == 3 { with_tls.clone() } else { ClientSecurity::default() };
        let options = ClientOptions { operation_timeout: PATIENCE / 4, ..options(security) };
        let client =
            klamm_client::Cluster::new(vec![NodeAddress { host: "localhost".to_owned(), port }], options);
        let (admin, brokers) =
            (Admin::new(client.clone()), if example.starts_with("cluster") { 3 } else { 1 });
        let served = wait_for("all brokers serve", PATIENCE, async || {
            let cluster = admin.describe_cluster().await.map_err(|error| error.to_string())?;
            let serving = cluster.brokers.iter().filter(|broker| !broker.is_fenced).count();
            if serving == brokers { Ok(()) } else { Err(format!("{serving} serve")) }
        });
        served.await.unwrap_or_else(|error| panic!("{example}: {error}\n{}", compose("logs --tail 30")));
        assert_replicates(&client, "orders", brokers.try_into().unwrap()).await;
        compose("down --volumes");
        println!("{example} runs");
    }
}

fn write_examples(root: &Path) -> PathBuf {
    let write = |name: &str, content: &[u8]| {
        fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
        fs::write(root.join(name), content).unwrap();
    };
    let pki = Pki::new();
    pki.make_java_stores();
    for (name, store) in
        [("fixtures/secrets/node.jks", "node.jks"), (TRUST_STORE, "trust.jks"), (CLIENT_STORE, "client.jks")]
    {
        write(name, &fs::read(pki.path(store)).unwrap());
    }
    write(PASSWORD_FILE, format!("{STORE_PASSWORD}\n").as_bytes());
    // The variables must override the role.
    let file = format!(
        "process.roles=broker\nssl.client.auth=required\nssl.key.password={STORE_PASSWORD}\n\
         ssl.keystore.location=/etc/kafka/secrets/node.jks\nssl.keystore.password={STORE_PASSWORD}\n\
         ssl.truststore.location=/etc/kafka/secrets/kafka.truststore.jks\nssl.truststore.password={STORE_PASSWORD}\n"
    );
    write("fixtures/config/server.properties", file.as_bytes());
    for (example, port) in EXAMPLES {
        // JSON is YAML as well.
        let file = json!({"version": "2", "services": services(root, example, port)});
        write(&format!("docker-compose-files/{example}/docker-compose.yml"), file.to_string().as_bytes());
    }
    root.to_owned()
}

fn services(root: &Path, example: &str, first_port: u16) -> Value {
    let count = if example.starts_with("cluster") { 3 } else { 1 };
    let first_broker = if example.contains("isolated") { count + 1 } else { 1 };
    let voters: Vec<_> = (1..=count).map(|id| format!("{id}@node-{id}:29090")).collect();
    let mut services = json!({});
    for id in 1..first_broker + count {
        let mut service = json!({"image": "${IMAGE}", "hostname": format!("node-{id}"), "environment": {
            "CLUSTER_ID": "compose-examples",
            "KAFKA_NODE_ID": id,
            "KAFKA_PROCESS_ROLES": "controller",
            "KAFKA_LISTENERS": "CONTROLLER://:29090",
            "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
            "KAFKA_CONTROLLER_QUORUM_VOTERS": voters.join(","),
            "KAFKA_INTER_BROKER_LISTENER_NAME": "NODE-INTERNAL",
            "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": 1,
            "KAFKA_LOG_DIRS": "/tmp/kraft-combined-logs",
        }});
        if id >= first_broker {
            // Apache's 39092 and 49092 are ephemeral ports, which any outgoing connection may have taken.
            make_broker(&mut service, first_port + (id - first_broker) * 100, id <= count);
            add_stores(&mut service, root, example);
        }
        services[format!("node-{id}")] = service;
    }
    services
}

fn make_broker(service: &mut Value, port: u16, is_controller: bool) {
    let host = service["hostname"].as_str().unwrap().to_owned();
    service["ports"] = json!([format!("127.0.0.1:{port}:9092")]);
    let (role, listener) = if is_controller { (",controller", ",CONTROLLER://:29090") } else { ("", "") };
    let variables = &mut service["environment"];
    variables["KAFKA_PROCESS_ROLES"] = format!("broker{role}").into();
    variables["KAFKA_LISTENERS"] = format!("NODE-INTERNAL://:19092,OUTSIDE://:9092{listener}").into();
    variables["KAFKA_ADVERTISED_LISTENERS"] =
        format!("NODE-INTERNAL://{host}:19092,OUTSIDE://localhost:{port}").into();
}

fn add_stores(service: &mut Value, root: &Path, example: &str) {
    let mut volumes = vec![format!("{}/fixtures/secrets:/etc/kafka/secrets", root.display())];
    let variables = &mut service["environment"];
    let (internal, outside) = match example.rsplit('/').next() {
        Some("plaintext") => ("PLAINTEXT", "PLAINTEXT"),
        Some("file-input") => {
            volumes.push(format!("{}/fixtures/config:/mnt/shared/config", root.display()));
            ("PLAINTEXT", "SSL")
        }
        _ => {
            for store in ["KEYSTORE", "KEY", "TRUSTSTORE"] {
                variables[format!("KAFKA_SSL_{store}_CREDENTIALS")] = "kafka_keystore_creds".into();
            }
            variables["KAFKA_SSL_KEYSTORE_FILENAME"] = "node.jks".into();
            variables["KAFKA_SSL_TRUSTSTORE_FILENAME"] = "kafka.truststore.jks".into();
            variables["KAFKA_SSL_CLIENT_AUTH"] = "required".into();
            variables["KAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM"] = "".into();
            variables["KAFKA_SECURITY_PROTOCOL"] = "SSL".into();
            ("SSL", "SSL")
        }
    };
    variables["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"] =
        format!("CONTROLLER:PLAINTEXT,NODE-INTERNAL:{internal},OUTSIDE:{outside}").into();
    service["volumes"] = json!(volumes);
}
