//! The pages of Kafka Connect, served by `klamm console` for users who log in, with a mock of a worker behind TLS.

mod known_secrets;
pub(crate) mod mock;
mod offsets;
mod real_worker;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::{
    AclBinding, AclEntry, NewTopic, Operation, PatternType, Permission, ResourcePattern, ResourceType,
    SecurityAdmin,
};
use klamm_console::ConsoleOptions;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::http::Response;
use klamm_tests::node_process::binary;
use klamm_tests::ports;
use klamm_types::{Offset, TopicPartition};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use self::mock::{LOGIN, PIN, PLUGIN, Worker};
use super::browser::{Browser, encoded};
use super::forms::Session;
use super::login::{cookie, log_in, token};
use super::{DRAWN, HOSTILE, produce};

const PATIENCE: Duration = Duration::from_secs(120);
/// A name that must be encoded in addresses, escaped on pages and quoted in commands.
const NAME: &str = "eu/orders 100%?&#<b>'é";

/// A user who has logged in, and whose pages are all checked for secrets and markup.
struct User<'a>(Session<'a>);

impl<'a> User<'a> {
    async fn log_in(console: &'a Browser, name: &str) -> Self {
        let cookie = cookie(&log_in(console, name, "password").await);
        let token = token(&console.get_as(&cookie, "/new-topic").await);
        Self(Session { console, cookie, token })
    }

    async fn get(&self, path: &str) -> Response {
        harmless(self.0.get(path).await)
    }

    /// Loads a page until it has this text. A broker learns of a new ACL a moment after its creation.
    async fn see(&self, path: &str, text: &str) -> String {
        let attempt = async || {
            let page = self.get(path).await.body;
            if page.contains(text) {
                return Ok(page);
            }
            // Leaves the processor to the worker.
            tokio::time::sleep(Duration::from_millis(100)).await;
            Err(page)
        };
        wait_for(text, PATIENCE, attempt).await.unwrap()
    }

    async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Response {
        harmless(self.0.post(path, fields).await)
    }

    /// Sends a form, and confirms its preview. Returns the preview and the response to the confirmation.
    async fn change(&self, path: &str, fields: &[(&str, &str)]) -> (String, Response) {
        let preview = self.post(path, fields).await.body;
        let typed = Vec::from_iter(fields.iter().copied().filter(|(name, _)| *name == "confirm"));
        let response = harmless(self.0.confirm(&preview, &typed).await);
        (preview, response)
    }
}

/// Checks that a page has no stored secret and no markup of the worker, and that it is small.
fn harmless(page: Response) -> Response {
    for text in [PIN, "worker-secret", "<script>alert", "<b>'"] {
        assert!(!page.body.contains(text), "{text}: {}", page.body);
    }
    assert!(page.body.len() < 100_000, "{} bytes", page.body.len());
    page
}

fn assert_has(page: &str, texts: &[&str]) {
    for text in texts {
        assert!(page.contains(text), "no {text} in {page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connectors_are_seen_and_changed_by_those_who_may() {
    let [broker, silent_port] = ports::free_array().unwrap();
    let mut cluster = Cluster::start(&with_logins(broker)).await.unwrap();
    cluster.wait_ready().await.unwrap();
    let (tls, certificate) = certificate();
    let worker = Worker::start(Some(tls)).await;
    std::fs::write(cluster.path().join("worker.pem"), certificate).unwrap();
    // The first worker is down.
    let workers = format!("https://{LOGIN}@127.0.0.1:{silent_port},https://{LOGIN}@{}", worker.address);
    let (_console, browser) = start_console(cluster.path(), broker, &workers).await;
    let anna = User::log_in(&browser, "anna").await;

    let slow = async {
        let page = anna.get("/connector?name=slow").await;
        assert_has(&page.body, &["does not answer", "data-retry"]);
    };
    let others = async {
        failures_and_lags_are_shown(&anna, &cluster).await;
        a_connector_is_checked_and_created(&anna, &worker).await;
        a_connector_is_mended_and_keeps_its_secret(&anna, &worker).await;
        rights_are_those_of_the_moment(&User::log_in(&browser, "ben").await, &anna, &cluster, &worker).await;
        offsets::only_what_is_shown_is_changed(&anna, &worker).await;
        actions_reach_the_worker(&anna, &worker).await;
        faults_are_explained(&anna, &cluster, &worker, silent_port).await;
    };
    tokio::join!(slow, Box::pin(others));
    the_audit_log_names_each_change(&cluster.path().join("console-audit.json")).await;
}

fn with_logins(port: u16) -> ClusterSpec {
    let listeners = format!("PLAINTEXT://127.0.0.1:{{client}},SECURED://127.0.0.1:{port}");
    let jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required user_anna=password user_ben=password;";
    ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("listeners", &format!("{listeners},CONTROLLER://127.0.0.1:{{controller}}"))
        .with("advertised.listeners", &listeners)
        .with(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:SASL_PLAINTEXT",
        )
        .with("sasl.enabled.mechanisms", "PLAIN")
        .with("listener.name.secured.plain.sasl.jaas.config", jaas)
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS;User:anna")
        .with("log.retention.ms", "-1")
        .with("offsets.topic.num.partitions", "1")
}

/// The TLS of a server at 127.0.0.1, and its certificate in PEM.
fn certificate() -> (TlsAcceptor, String) {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let config = ServerConfig::builder_with_provider(klamm_security::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key);
    (TlsAcceptor::from(Arc::new(config.unwrap())), own.cert.pem())
}

async fn start_console(directory: &Path, broker: u16, workers: &str) -> (Child, Browser) {
    let mut command = Command::new(binary().unwrap());
    command.args(["console", "--login", "--listen", "127.0.0.1:0", "--audit-log", "console-audit.json"]);
    command.args(["--bootstrap-server", &format!("127.0.0.1:{broker}")]);
    command.args(["--connect", workers, "--connect-truststore", "worker.pem"]);
    let mut console =
        command.current_dir(directory).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let line = BufReader::new(console.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
    (console, Browser::at(line.strip_prefix("console: http://").unwrap().parse().unwrap()))
}

async fn failures_and_lags_are_shown(anna: &User<'_>, cluster: &Cluster) {
    let admin = cluster.admin();
    let topic = NewTopic {
        name: "orders".to_owned(),
        partitions: Some(1),
        replication_factor: None,
        assignment: Vec::new(),
        configs: Vec::new(),
    };
    admin.create_topics(&[topic], false).await.unwrap();
    admin.wait_for_leaders("orders").await.unwrap();
    let at = TopicPartition::parse_dir_name("orders-0").unwrap();
    for timestamp in 1..=3 {
        produce(&admin, &at, timestamp, "key", b"value").await;
    }
    admin.alter_committed_offsets("connect-archive", &BTreeMap::from([(at, Offset(1))])).await.unwrap();

    let list = anna.see("/connect", "<td class=\"number\">2</td>").await;
    assert!(list.find("1 task failed").unwrap() < list.find(">running<").unwrap(), "{list}");
    anna.see("/connector?name=archive", ">orders</a></td><td class=\"number\">2<").await;
    let broken = anna.get("/connector?name=broken").await.body;
    assert_has(&broken, &["Failed: task 0", DRAWN, "no file for pin &quot;********&quot;", ">********<"]);
    assert_has(&anna.get("/connect/plugins").await.body, &[">FileConnector<", DRAWN]);
}

async fn a_connector_is_checked_and_created(anna: &User<'_>, worker: &Worker) {
    let path = format!("/new-connector?plugin={PLUGIN}");
    let form = anna.get(&path).await.body;
    assert_has(
        &form,
        &["name=\"set.file\"", "What batch.size means.", "Default: 2000.", "type=\"password\""],
    );
    assert!(!form.contains("Missing required"), "{form}");
    let wrong = anna.post(&path, &[("name", NAME), ("set.file", ""), ("set.batch.size", "many")]).await;
    assert_has(&wrong.body, &["Missing required configuration file", "Not a number", "value=\"many\""]);
    assert!(wrong.status == 400 && !wrong.body.contains("name=\"seal\""), "{wrong:?}");
    let taken = anna.post(&path, &[("name", "archive"), ("set.file", "a")]).await;
    assert_has(&taken.body, &["a connector of this name exists"]);
    assert!(worker.config(NAME).is_none());

    let fields = [
        ("name", NAME),
        ("set.file", "a.txt"),
        ("secret.pin", "typed-1"),
        ("more", "db.password=typed-2\nprefix="),
    ];
    let (preview, created) = anna.change(&path, &fields).await;
    assert_has(
        &preview,
        &["curl https://127.0.0.1:", "-X POST --user USER", "&quot;pin&quot;:&quot;********"],
    );
    // Only the fields for passwords return what the user has typed.
    let mut with_secrets = preview.split('<').filter(|element| element.contains("typed-"));
    assert!(with_secrets.all(|one| one.contains("type=\"password\"")), "{preview}");
    assert_eq!(created.status, 303, "{}", created.body);
    let expected = json!({"name": NAME, "connector.class": PLUGIN, "file": "a.txt", "pin": "typed-1", "db.password": "typed-2", "prefix": ""});
    assert_eq!(worker.config(NAME), Some(expected));
    for path in ["/connector", "/connector/edit"] {
        let page = anna.get(&format!("{path}?name={}", encoded(NAME))).await.body;
        assert!(page.contains("a.txt") && !page.contains("typed-"), "{page}");
    }
}

async fn a_connector_is_mended_and_keeps_its_secret(anna: &User<'_>, worker: &Worker) {
    let path = "/connector/edit?name=broken";
    let linked = anna.get(&format!("{path}&set.file=elsewhere&preview")).await.body;
    assert_has(
        &linked,
        &["does not use the parameter set.file", "value=\"missing\"", "leave the field empty to keep it"],
    );
    assert_has(
        &anna.post(path, &[("set.batch.size", "x")]).await.body,
        &["beside the pin &quot;********", DRAWN],
    );
    let referring = anna.post(path, &[("set.batch.size", "${file:/a:b}")]).await.body;
    assert!(referring.contains("is withheld") && !referring.contains("beside the pin"), "{referring}");
    let (_, rejected) = anna.change(path, &[("set.file", "rejected")]).await;
    assert_has(&rejected.body, &["Connect rejected the request", "value=\"rejected\"", DRAWN]);

    let (preview, saved) =
        anna.change(path, &[("set.file", "b.txt"), ("secret.pin", ""), ("set.note", HOSTILE)]).await;
    assert_has(&preview, &["-X PATCH", "{&quot;file&quot;:&quot;b.txt&quot;}"]);
    assert_eq!(saved.status, 303, "{}", saved.body);
    let config = worker.config("broken").unwrap();
    assert_eq!([&config["file"], &config["pin"], &config["note"]], ["b.txt", PIN, HOSTILE]);
    assert!(!anna.get("/connector?name=broken").await.body.contains("Failed"));
    assert_eq!(anna.change(path, &[("secret.pin", ""), ("remove", "pin")]).await.1.status, 303);
    assert_eq!(worker.config("broken").unwrap()["pin"], Value::Null);
}

async fn rights_are_those_of_the_moment(ben: &User<'_>, anna: &User<'_>, cluster: &Cluster, worker: &Worker) {
    let allow = async |operation| {
        let name = ResourcePattern::CLUSTER.to_owned();
        let pattern =
            ResourcePattern { resource: ResourceType::Cluster, pattern: PatternType::Literal, name };
        let principal = "User:ben".to_owned();
        let entry = AclEntry { principal, host: "*".to_owned(), operation, permission: Permission::Allow };
        SecurityAdmin::new(&cluster.admin()).create_acls(&[AclBinding { pattern, entry }]).await.unwrap();
    };
    let pause = "/connector/action?name=archive&do=pause";
    for path in ["/connect", "/connect/plugins", "/connector?name=archive", pause] {
        let page = ben.get(path).await.body;
        assert!(page.contains("operation Describe on the cluster") && !page.contains("orders"), "{page}");
    }
    allow(Operation::Describe).await;
    let page = ben.see("/connector?name=archive", "known to be harmless").await;
    assert!(page.contains("disabled title=\"Needs the ACL") && !page.contains("orders.txt"), "{page}");
    worker.add("failing", json!({"file": "missing", "pin": PIN}));
    let page = ben.get("/connector?name=failing").await.body;
    worker.state.lock().connectors.remove("failing");
    assert!(page.contains(">IOException<") && !page.contains("no file for pin"), "{page}");
    known_secrets::no_page_shows_them(ben, anna, worker).await;
    assert_has(&ben.get("/connector/offsets?name=archive").await.body, &[">orders-0<"]);
    worker.state.lock().received.clear();
    for action in ["pause", "stop", "resume", "restart", "restart-task&task=0", "delete"] {
        let path = format!("/connector/action?name=archive&do={action}");
        let (preview, refused) = ben.change(&path, &[("confirm", "archive")]).await;
        assert_has(&preview, &[" disabled>"]);
        assert_has(&refused.body, &["this needs the ACL operation Alter on the cluster"]);
    }
    let new = format!("/new-connector?plugin={PLUGIN}");
    let offsets = ["edit", "move", "reset"].map(|change| format!("/connector/offsets/{change}?name=archive"));
    for path in
        offsets.iter().map(String::as_str).chain(["/connector/edit?name=archive", "/connect/import", &new])
    {
        let setting = Vec::from_iter((!path.contains("offsets")).then_some(("set.file", "a")));
        for page in [ben.get(path).await, ben.post(path, &[&setting[..], &[("seal", "0")]].concat()).await] {
            assert_has(&page.body, &["this needs the ACL operation Alter on the cluster"]);
        }
    }
    assert_eq!(worker.state.lock().received, [""; 0], "not even a check reaches the worker");
    allow(Operation::Alter).await;
    ben.see("/connector?name=archive", "do=pause").await;
    assert_eq!(ben.change(pause, &[]).await.1.status, 303);
    assert_has(&ben.get("/connector?name=archive").await.body, &[">paused<", "do=resume"]);
}

async fn actions_reach_the_worker(anna: &User<'_>, worker: &Worker) {
    for (action, method, rest) in [
        ("pause", "PUT", "/pause"),
        ("stop", "PUT", "/stop"),
        ("resume", "PUT", "/resume"),
        ("restart", "POST", "/restart?includeTasks=true"),
        ("restart-task&task=0", "POST", "/tasks/0/restart"),
        ("delete", "DELETE", ""),
    ] {
        worker.state.lock().received.clear();
        let path = format!("/connector/action?name={}&do={action}", encoded(NAME));
        let (preview, done) = anna.change(&path, &[("confirm", NAME)]).await;
        assert_has(&preview, &[&format!("/connectors/{}{rest}", encoded(NAME)), &format!("-X {method}")]);
        assert_eq!(done.status, 303, "{}", done.body);
        // Another worker would not get this name as it is.
        let separator = if rest.contains('?') { '&' } else { '?' };
        let request = format!("{method} /connectors/{NAME}{rest}{separator}forward=false");
        assert_eq!(worker.state.lock().received, [request]);
    }
    assert_eq!(anna.get(&format!("/connector?name={}", encoded(NAME))).await.status, 404);
}

async fn faults_are_explained(anna: &User<'_>, cluster: &Cluster, worker: &Worker, silent_port: u16) {
    for (name, text) in [
        ("busy", "data-retry>\n  <h1 id=\"problem\">the Connect workers are rebalancing"),
        ("huge", "is larger than 32 MiB"),
        ("foreign", "does not answer as a Connect worker"),
        ("starting", "The worker may be starting"),
        ("", "there is no connector"),
    ] {
        assert_has(&anna.get(&format!("/connector?name={name}")).await.body, &[text]);
    }
    worker.add("kafka/4", json!({"file": "listed.txt"}));
    assert_has(&anna.get("/connector?name=kafka%2F4").await.body, &["listed.txt"]);
    assert_has(&anna.get("/connector/action?name=kafka%2F4&do=pause").await.body, &["rejects the name"]);
    (0..997).for_each(|number| worker.add(&format!("source-{number}"), json!({"file": "a"})));
    assert_has(&anna.get("/connect").await.body, &["1–50 of 1000"]);

    let plain = Worker::start(None).await;
    for (url, text) in [
        (format!("http://{LOGIN}@127.0.0.1:{silent_port}"), "does not answer: "),
        (format!("http://console:wrong@{}", plain.address), "does not accept the console&#39;s credentials"),
        (format!("https://{LOGIN}@{}", worker.address), "certificate"),
    ] {
        let options = ConsoleOptions::open(cluster.bootstrap(), ([127, 0, 0, 1], 0).into());
        let browser = Browser::of(ConsoleOptions { connect: url.parse().ok(), ..options }).await;
        assert_has(&harmless(browser.get("/connect").await).body, &[text]);
    }
}

async fn the_audit_log_names_each_change(file: &Path) {
    let attempt = async || {
        let log = std::fs::read_to_string(file).unwrap();
        if log.contains("DELETE") && log.ends_with('\n') { Ok(log) } else { Err(log) }
    };
    let log = wait_for("the last change is in the audit log", PATIENCE, attempt).await.unwrap();
    assert!(!log.contains(PIN) && !log.contains("typed-"), "{log}");
    let events: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let summary = |event: &Value| {
        let method = event["resources"][1].as_str().unwrap().split(' ').next().unwrap();
        json!([event["principal"], method, event["resources"][0], event["errors"]])
    };
    let changes: Vec<_> = events.iter().filter(|event| event["event"] == "change").map(summary).collect();
    let by_anna = |method: &str, name: &str| json!(["User:anna", method, name, []]);
    let mut expected = vec![by_anna("POST", NAME), json!(["User:anna", "PUT", "broken", [400]])];
    expected.extend([
        by_anna("PUT", "broken"),
        by_anna("PUT", "broken"),
        json!(["User:ben", "PUT", "archive", []]),
        json!(["User:anna", "PATCH", "archive", [400]]),
        by_anna("PATCH", "feed"),
    ]);
    expected.extend(["PUT", "PUT", "PUT", "POST", "POST", "DELETE"].map(|method| by_anna(method, NAME)));
    assert_eq!(changes, expected);
    assert_has(
        &log,
        &[r#""operation":"ALTER","resource":"CLUSTER","name":"kafka-cluster","principal":"User:ben""#],
    );
    assert!(events.iter().all(|event| event["peer"].as_str().unwrap().starts_with("127.0.0.1:")), "{log}");
}
