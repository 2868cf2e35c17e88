//! Clients log in over TLS by every mechanism that they know, and may do what the ACLs say.

use std::fs;
use std::path::Path;

use klamm_record::Codec;
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::node_process::binary;
use klamm_tests::tools::{self, Jars};
use klamm_tests::{ports, skip};
use serde::Serialize;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::task::spawn_blocking;

use super::client::{CLIENTS, Driver};
use super::every_client::for_each;
use super::records::{few_records, to_file};
use super::work::{CreateWork, From, ProduceWork, ReadLine, ReadWork, Written};

const TEST: &str = "clients_log_in_and_do_what_they_may";
const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];
/// With a character that is not ASCII, which has to be sent as UTF-8.
const PASSWORD: &str = "geheimß 1";

/// What a driver needs to log in.
#[derive(Clone, Debug, Serialize)]
struct Login {
    mechanism: &'static str,
    user: &'static str,
    password: String,
    ca: String,
}

/// The address of the listener, and the file of the certificate that its clients trust.
#[derive(Clone, Debug)]
struct Door {
    address: String,
    certificate: String,
}

impl Door {
    fn login(&self, mechanism: &'static str) -> Login {
        Login { mechanism, user: "alice", password: PASSWORD.to_owned(), ca: self.certificate.clone() }
    }
}

#[ignore = "takes more than a minute"]
#[tokio::test(flavor = "multi_thread")]
async fn clients_log_in_and_do_what_they_may() {
    let pom = tools::workspace().join("tests/interop/java/pom.xml");
    let jars = spawn_blocking(move || Jars::of_pom("interop", &pom)).await.unwrap();
    let Some(jars) = skip::unless(TEST, jars) else { return };
    let files = TempDir::new().unwrap();
    let (cluster, door) = start(files.path()).await;
    make_user(&jars, files.path(), &door).await;
    let mut drivers = Vec::new();
    for client in CLIENTS.into_iter().filter(|client| client.name != "kcat") {
        let driver = spawn_blocking(move || client.driver()).await.unwrap();
        drivers.extend(skip::unless(&format!("{TEST} ({})", client.name), driver));
    }
    // Each client by one mechanism, so that two clients use each.
    let drivers_in_turn: Vec<_> = drivers.iter().cloned().zip(MECHANISMS.into_iter().cycle()).collect();
    for_each(&drivers_in_turn, |(driver, mechanism)| use_topics(driver, mechanism, door.clone())).await;
    for_each(&drivers, |driver| is_refused(driver, door.clone())).await;
    use_own_tools(files.path(), &door).await;
    let log = fs::read_to_string(cluster.home(1).join("log")).unwrap();
    assert!(!log.contains(PASSWORD), "the log has a password");
}

/// A node with one listener that is open to the test, and one that is not.
async fn start(files: &Path) -> (Cluster, Door) {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned(), "localhost".to_owned()]).unwrap();
    let (certificate, store) = (files.join("certificate.pem"), files.join("store.pem"));
    fs::write(&certificate, own.cert.pem()).unwrap();
    fs::write(&store, format!("{}{}", own.signing_key.serialize_pem(), own.cert.pem())).unwrap();
    let address = format!("127.0.0.1:{}", ports::free(1).unwrap()[0]);
    let plain = format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"{PASSWORD}\";"
    );
    let admin = format!(
        "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"admin\" \
         password=\"{PASSWORD}\";"
    );
    let listeners = format!("PLAINTEXT://127.0.0.1:{{client}},SECURED://{address}");
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("listeners", &format!("{listeners},CONTROLLER://127.0.0.1:{{controller}}"))
        .with("advertised.listeners", &listeners)
        .with("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:SASL_SSL")
        .with("ssl.keystore.type", "PEM")
        .with("ssl.keystore.location", &store.display().to_string())
        .with("sasl.enabled.mechanisms", &MECHANISMS.join(","))
        .with("listener.name.secured.plain.sasl.jaas.config", &plain)
        .with("listener.name.secured.scram-sha-256.sasl.jaas.config", &admin)
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS;User:admin");
    let cluster = Cluster::start(&spec).await.unwrap();
    (cluster, Door { address, certificate: certificate.display().to_string() })
}

/// Lets the first user create another by Kafka's tools, who may use topics that start with `own-`.
async fn make_user(jars: &Jars, files: &Path, door: &Door) {
    let settings = files.join("admin.properties");
    let text = format!(
        "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\n\
         sasl.mechanism=SCRAM-SHA-256\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"admin\" password=\"{}\";\n",
        door.certificate,
        PASSWORD.replace('ß', "\\u00df"),
    );
    fs::write(&settings, text).unwrap();
    // Kafka takes one mechanism of a user in a request.
    let users = ["SCRAM-SHA-256", "SCRAM-SHA-512"].map(|mechanism| {
        let password = format!("{mechanism}=[password={PASSWORD}]");
        ["--alter", "--entity-type", "users", "--entity-name", "alice", "--add-config", &password]
            .map(str::to_owned)
            .to_vec()
    });
    let prefixed = ["--add", "--allow-principal", "User:alice", "--resource-pattern-type", "prefixed"];
    let acls = [&prefixed[..], &["--operation", "All", "--topic", "own-", "--group", "n"]].concat();
    let acls = acls.into_iter().map(str::to_owned).collect();
    let steps = users.map(|arguments| ("ConfigCommand", arguments)).into_iter().chain([("AclCommand", acls)]);
    for (tool, arguments) in steps {
        let mut command = Command::from(jars.command(&format!("org.apache.kafka.tools.{tool}")));
        command
            .args(["--bootstrap-server", &door.address, "--command-config"])
            .arg(&settings)
            .args(arguments);
        let output = command.output().await.unwrap();
        let text =
            String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{tool}: {text}");
    }
}

/// Klamm's own commands log in by the same file.
async fn use_own_tools(files: &Path, door: &Door) {
    let run = async |input: &'static str, arguments: &[&str]| {
        let password = files.join("password");
        fs::write(&password, input).unwrap();
        let mut command = Command::new(binary().unwrap());
        command.args(arguments).args(["--bootstrap-server", &door.address, "--command-config"]);
        command.arg(files.join("admin.properties")).stdin(fs::File::open(password).unwrap());
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    run("secret\n", &["user", "set", "bob"]).await;
    assert!(run("", &["user", "list"]).await.contains("bob    SCRAM-SHA-256,SCRAM-SHA-512"));
    run("", &["acl", "allow", "bob", "read", "write", "--on", "topic/own-*", "--on", "cluster"]).await;
    run("", &["acl", "remove", "bob", "write", "--on", "topic/own-*"]).await;
    let listed = run("", &["acl", "list", "--user", "bob", "--json"]).await;
    let lines: Vec<_> =
        listed.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()).collect();
    let of_topics: Vec<_> = lines.iter().filter(|line| line["resource"] == "topic/own-*").collect();
    assert_eq!((lines.len(), of_topics.len()), (3, 1), "{listed}");
    assert_eq!((&of_topics[0]["operation"], &of_topics[0]["permission"]), (&"read".into(), &"allow".into()));
    run("", &["user", "delete", "bob"]).await;
}

fn new_topic(driver: &Driver, mechanism: &str) -> CreateWork {
    let topic = format!("own-{}-{mechanism}", driver.client.name);
    CreateWork { topic, partitions: 1, replication: 1 }
}

/// Creates a topic, writes it and reads it.
async fn use_topics(driver: Driver, mechanism: &'static str, door: Door) {
    let login = door.login(mechanism);
    let topic = new_topic(&driver, mechanism);
    run::<serde_json::Value>(&driver, &door, &login, ("create", &topic)).await.unwrap();
    let topic = topic.topic;
    let file = to_file(&few_records(&driver.client));
    let records = file.path().display().to_string();
    let work =
        ProduceWork { topic: topic.clone(), partition: 0, codec: Codec::None, idempotent: true, records };
    let written = run::<Written>(&driver, &door, &login, ("produce", &work)).await.unwrap();
    assert!(!written.is_empty());
    if driver.client.reads {
        let until = i64::try_from(written.len()).unwrap();
        let work = ReadWork { read: 0, topic, partition: 0, from: From::Beginning, until };
        let lines = run::<ReadLine>(&driver, &door, &login, ("consume", &work)).await.unwrap();
        let read = lines.iter().filter(|line| matches!(line, ReadLine::Record(_))).count();
        assert_eq!(read, written.len(), "{}", driver.client.name);
    }
}

/// Neither a wrong password nor a topic of others is of any use.
async fn is_refused(driver: Driver, door: Door) {
    let name = driver.client.name;
    let hidden = CreateWork { topic: "hidden".to_owned(), partitions: 1, replication: 1 };
    let rejection = run::<serde_json::Value>(&driver, &door, &door.login("PLAIN"), ("create", &hidden)).await;
    let rejection = rejection.unwrap_err().to_lowercase();
    assert!(rejection.contains("authoriz") || rejection.contains("29"), "{name}: {rejection}");
    let wrong = Login { password: "wrong".to_owned(), ..door.login("SCRAM-SHA-256") };
    let topic = new_topic(&driver, "wrong");
    let rejection = run::<serde_json::Value>(&driver, &door, &wrong, ("create", &topic)).await;
    assert!(rejection.is_err(), "{name} is let in with a wrong password");
}

/// Runs a driver with a login.
///
/// # Errors
/// What the driver says if it fails.
async fn run<T: serde::de::DeserializeOwned>(
    driver: &Driver,
    door: &Door,
    login: &Login,
    (verb, work): (&str, &impl Serialize),
) -> Result<Vec<T>, String> {
    let mut prepared = driver.prepared(verb, &door.address, &[work]);
    prepared.command.env("KLAMM_LOGIN", serde_json::to_string(login).unwrap());
    prepared.try_run(&format!("{} {verb} by {}", driver.client.name, login.mechanism)).await
}
