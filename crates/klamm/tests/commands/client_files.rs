//! Logins from the files of Kafka's clients, and users with few permissions.

use std::fs;
use std::process::Command;

use klamm_tests::single_node::SingleNode;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::fixture::{klamm, ports};
use crate::kafka_names::{done, printed, rejected, tool};
use crate::{Cluster, wait_for, words};

const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SASL: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n";

/// A node with an authorizer, and the address at which `bob` logs in. He may describe the topic `orders`.
fn start() -> (Cluster, String) {
    let home = tempfile::tempdir().unwrap();
    let [client, controller, login] = ports();
    let listeners = format!(
        "PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller},SASL_PLAINTEXT://127.0.0.1:{login}"
    );
    let voters = format!("1@127.0.0.1:{controller}");
    let users = format!("{MODULE} user_bob=\"secret\";");
    let settings = [
        ("listeners", listeners.as_str()),
        ("controller.quorum.voters", &voters),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.sasl_plaintext.plain.sasl.jaas.config", &users),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ];
    let mut node = SingleNode::start(klamm(), &home.path().join("data"), &settings).unwrap();
    node.client_port = client;
    let cluster = Cluster { node, home };
    cluster.done(&words("topic create orders"));
    cluster.done(&words("acl allow bob describe --on topic/orders"));
    wait_for("the ACL", || cluster.rows(&words("acl list")).len() == 1);
    (cluster, format!("127.0.0.1:{login}"))
}

/// A command with `text` as its client file.
fn with_file(cluster: &Cluster, address: &str, line: &str, text: &str) -> Command {
    fs::write(cluster.home.path().join("client"), text).unwrap();
    tool(cluster.home.path(), &format!("{line} --bootstrap-server {address} --command-config client"))
}

fn login(password: &str) -> String {
    format!("{SASL}sasl.jaas.config={MODULE} username=\"bob\" password=\"{password}\";\n")
}

#[test]
fn a_login_is_read_wherever_javas_clients_find_it() {
    let (cluster, address) = start();
    let write = |name: &str, text: &str| fs::write(cluster.home.path().join(name), text).unwrap();
    write(
        "jaas",
        &format!("\u{feff}KafkaClient {{\r\n {MODULE}\r\n username=bob password=\"secret\";\r\n}};\r\n"),
    );
    write("server-jaas", "KafkaServer { };");
    write("secrets", "bob=secret\n");
    let provider = |name: &str, class: &str| {
        format!(
            "config.providers={name}\nconfig.providers.{name}.class=org.apache.kafka.common.config.provider.{class} \n"
        )
    };
    let from_variable = provider("env", "EnvVarConfigProvider") + &login("${env:PASSWORD}");
    let jaas = |file: &str| ("KAFKA_OPTS", format!("-Xmx1g -Djava.security.auth.login.config={file}"));
    for line in ["kafka-topics.sh --list", "klamm topic list"] {
        let list = |text: &str| with_file(&cluster, &address, line, text);
        for (text, variable) in [
            (login("secret").replace('\n', " \t\r\n"), None),
            (SASL.to_owned(), Some(jaas("jaas"))),
            (login("secret"), Some(jaas("missing"))),
            (from_variable.clone(), Some(("PASSWORD", "secret".to_owned()))),
            (provider("file", "FileConfigProvider") + &login("${file:secrets:bob}"), None),
        ] {
            let (code, topics, warnings) = printed(list(&text).envs(variable));
            assert!(code == 0 && topics.contains("orders"), "{line}, {text}: {topics}{warnings}");
            assert!(!warnings.contains("no effect"), "{line}, {text}: {warnings}");
        }
        let (_, _, warnings) = printed(&mut list(&(login("secret") + "acks=1\n")));
        assert!(warnings.contains("no effect here: acks"), "{warnings}");
    }
    let list = |text: &str| with_file(&cluster, &address, "kafka-topics.sh --list", text);
    rejected(list(&from_variable).env_remove("PASSWORD"), "${env:PASSWORD}, whose key does not exist");
    rejected(list(SASL).envs([jaas("server-jaas")]), "has no section KafkaClient");
    rejected(&mut list(&login("wrong")), "SASL_AUTHENTICATION_FAILED");

    // A login may also be given in arguments. Bob may not write, and the exit code shows the lost line.
    let mut producer = with_file(&cluster, &address, "kafka-console-producer.sh --topic orders", "");
    for property in login("secret").lines() {
        producer.args(["--producer-property", property]);
    }
    rejected(producer.stdin(cluster.input("a\n")), "AUTHORIZATION_FAILED");
}

#[test]
fn a_user_with_rights_on_a_topic_alone_describes_it() {
    let (cluster, address) = start();
    let as_bob = |line: &str| with_file(&cluster, &address, line, &login("secret"));
    let lines = ["kafka-topics.sh --describe --topic orders", "klamm topic describe orders"];
    for line in lines {
        let (code, described, warnings) = printed(&mut as_bob(line));
        assert!(code == 0 && described.contains("orders"), "{line}: {described}{warnings}");
        assert!(warnings.contains("settings of topic orders are not shown"), "{line}: {warnings}");
    }
    // These cannot be answered without the settings.
    rejected(&mut as_bob("kafka-topics.sh --describe --under-min-isr-partitions"), "Error while executing");
    rejected(&mut as_bob("klamm topic describe orders --settings"), "TOPIC_AUTHORIZATION_FAILED");
    for line in [
        "kafka-get-offsets.sh --topic orders",
        "kafka-configs.sh --describe --entity-type groups",
        "klamm partition list orders",
        "klamm offset list orders",
    ] {
        done(&mut as_bob(line));
    }
    cluster.done(&words("acl allow bob describe-configs --on topic/orders"));
    for line in lines {
        wait_for("a description with settings", || {
            let (code, _, warnings) = printed(&mut as_bob(line));
            code == 0 && warnings.is_empty()
        });
    }
}

#[test]
fn without_a_trust_store_the_authorities_of_the_system_apply() {
    let home = tempfile::tempdir().unwrap();
    let named = |common_name: &str, others: &[&str]| {
        let others: Vec<_> = others.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(others).unwrap();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params
    };
    let mut authority = named("authority", &[]);
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    // Only the common name has the host; the alternative name is an address.
    let key = KeyPair::generate().unwrap();
    let certificate = named("localhost", &["192.0.2.1"]).signed_by(&key, &authority).unwrap();
    let store = home.path().join("node.pem");
    fs::write(&store, key.serialize_pem() + &certificate.pem()).unwrap();
    fs::write(home.path().join("authorities"), authority.pem()).unwrap();
    let stranger = named("stranger", &[]).self_signed(&KeyPair::generate().unwrap()).unwrap();
    fs::write(home.path().join("strangers"), stranger.pem()).unwrap();

    let [client, controller, tls] = ports();
    let listeners =
        format!("PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller},SSL://localhost:{tls}");
    let settings = [
        ("listeners", listeners.as_str()),
        ("controller.quorum.voters", &format!("1@127.0.0.1:{controller}")),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", store.to_str().unwrap()),
    ];
    let node = SingleNode::start(klamm(), &home.path().join("data"), &settings).unwrap();
    let cluster = Cluster { node, home };
    let list = |host: &str, authorities: &str| {
        // A failed handshake is not retried, or the test would take this long.
        let text = "security.protocol=SSL\ndefault.api.timeout.ms=600000\n";
        let mut command = with_file(&cluster, &format!("{host}:{tls}"), "kafka-topics.sh --list", text);
        command.env("SSL_CERT_FILE", authorities);
        command
    };
    done(&mut list("localhost", "authorities"));
    rejected(&mut list("127.0.0.1", "authorities"), "the certificate is not valid for the host 127.0.0.1");
    rejected(&mut list("localhost", "strangers"), "the certificate leads to no trusted authority");
    let mut plain = with_file(&cluster, &format!("localhost:{tls}"), "kafka-topics.sh --list", "");
    rejected(&mut plain, "a listener with TLS");
}
