//! The console with a worker of Apache Kafka.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use klamm_console::ConsoleOptions;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::http::Http;
use klamm_tests::tools::{self, Jars};
use klamm_tests::{ports, skip};
use serde_json::json;
use tokio::process::{Child, Command};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::mock::PIN;
use super::{PATIENCE, User, assert_has};
use crate::console::browser::{Browser, encoded};
use crate::console::forms::Session;

const SOURCE: &str = "orders: ä & b? #1+2;";
const NEW_SOURCE: &str = "/new-connector?plugin=org.apache.kafka.connect.file.FileStreamSourceConnector";
const POM: &str = "tests/applications/connect/pom.xml";

#[tokio::test(flavor = "multi_thread")]
async fn connectors_of_a_real_worker_are_mended_and_rewound() {
    let jars = spawn_blocking(|| Jars::of_pom("connect", &tools::workspace().join(POM))).await.unwrap();
    let Some(jars) = skip::unless("connectors_of_a_real_worker_are_mended_and_rewound", jars) else { return };
    Box::pin(manage(&jars, true)).await;
}

/// Connect 3.9 quotes the value behind a reference when it objects to it.
#[ignore = "fetches and starts a second version of Connect"]
#[tokio::test(flavor = "multi_thread")]
async fn connect_3_9_is_managed_too() {
    let pom = tempfile::NamedTempFile::new().unwrap();
    let text = fs::read_to_string(tools::workspace().join(POM)).unwrap();
    fs::write(&pom, text.replace("${kafka.version}", "3.9.1")).unwrap();
    let jars = spawn_blocking(move || Jars::of_pom("connect-3.9", pom.path())).await.unwrap();
    let Some(jars) = skip::unless("connect_3_9_is_managed_too", jars) else { return };
    Box::pin(manage(&jars, false)).await;
}

async fn manage(jars: &Jars, is_kafka_4: bool) {
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("offsets.topic.num.partitions", "1")
        .with("group.initial.rebalance.delay.ms", "0");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    cluster.wait_ready().await.unwrap();
    let [port] = ports::free_array().unwrap();
    let _worker = start_worker(jars, &cluster, port).await;
    let options = ConsoleOptions::open(cluster.bootstrap(), ([127, 0, 0, 1], 0).into());
    let connect = format!("http://127.0.0.1:{port}").parse().ok();
    let console = Browser::of(ConsoleOptions { connect, sample_interval: None, ..options }).await;
    let user = User(Session::open(&console));
    if is_kafka_4 {
        assert_has(&user.post(NEW_SOURCE, &[("name", "eu/orders")]).await.body, &["rejects the name"]);
    }
    no_check_shows_what_a_reference_names(&user, cluster.path()).await;
    a_source_fails_and_is_mended(&user, cluster.path()).await;
    a_sink_is_imported_and_rewound(&user, cluster.path()).await;
    a_source_is_rewound_and_deleted(&user, cluster.path()).await;
}

/// [`User`] looks for the secret in every page.
async fn no_check_shows_what_a_reference_names(user: &User<'_>, directory: &Path) {
    let file = directory.join("secrets.properties");
    fs::write(&file, format!("pin={PIN}\n")).unwrap();
    let reference = format!("${{file:{}:pin}}", file.display());
    for setting in ["batch.size", "errors.tolerance", "transforms", "key.converter"] {
        let fields = [("name", "a"), ("set.topic", "a"), (&format!("set.{setting}"), &reference)];
        let class = NEW_SOURCE.rsplit('=').next();
        let document =
            json!({"name": "a", "connector.class": class, "topic": "a", setting: reference}).to_string();
        for page in
            [user.post(NEW_SOURCE, &fields).await, user.post("/connect/import", &[("json", &document)]).await]
        {
            assert!(page.body.contains("role=\"alert\"") || page.body.contains("id=\"preview\""), "{page:?}");
        }
    }
}

async fn a_source_fails_and_is_mended(user: &User<'_>, directory: &Path) {
    let file = directory.join("orders.txt");
    fs::write(&file, "first\nsecond\n").unwrap();
    assert_has(&user.post(NEW_SOURCE, &[("name", SOURCE)]).await.body, &["Missing required configuration"]);
    // Connect accepts any path, and the task fails when it opens this one.
    let wrong = file.join("today").display().to_string();
    let fields =
        [("name", SOURCE), ("set.topic", "orders"), ("set.file", &wrong), ("more", "db.password=typed")];
    confirm(user, NEW_SOURCE, &fields).await;
    assert_has(&user.see(&page("", SOURCE), "1 task failed").await, &["Not a directory", ">********<"]);
    confirm(user, &page("/edit", SOURCE), &[("set.file", &file.display().to_string())]).await;
    user.see("/topics/orders", "second").await;
    act(user, SOURCE, "pause", ">paused<").await;
    for action in ["resume", "restart", "restart-task&task=0"] {
        act(user, SOURCE, action, ">1 of 1<").await;
    }
}

async fn a_sink_is_imported_and_rewound(user: &User<'_>, directory: &Path) {
    let class = "org.apache.kafka.connect.file.FileStreamSinkConnector";
    let config = json!({"connector.class": class, "topics": "orders", "file": directory.join("copy.txt"), "tasks.max": 1});
    let document = json!({"name": "copy", "config": config, "initial_state": "STOPPED"}).to_string();
    confirm(user, "/connect/import", &[("json", &document)]).await;
    user.see(&page("", "copy"), ">stopped<").await;
    assert_has(&user.get(&page("/offsets", "copy")).await.body, &["has no offsets"]);
    confirm(user, &page("/offsets/move", "copy"), &[("topic", "orders"), ("to", "offset"), ("at", "1")])
        .await;
    act(user, "copy", "resume", ">1 of 1<").await;
    copied(directory, "second").await;
    user.see(&page("/offsets", "copy"), "orders-0</bdi></td><td><bdi>2<").await;

    act(user, "copy", "stop", ">0 of 0<").await;
    confirm(user, &page("/offsets/move", "copy"), &[("to", "earliest")]).await;
    act(user, "copy", "resume", ">1 of 1<").await;
    copied(directory, "second first second").await;

    act(user, "copy", "stop", ">0 of 0<").await;
    confirm(user, &page("/offsets/reset", "copy"), &[("confirm", "copy")]).await;
    assert_has(&user.get(&page("/offsets", "copy")).await.body, &["has no offsets"]);
    act(user, "copy", "resume", ">1 of 1<").await;
    copied(directory, "second first second first second").await;
}

async fn a_source_is_rewound_and_deleted(user: &User<'_>, directory: &Path) {
    user.see(&page("/offsets", SOURCE), "position&quot;:13").await;
    act(user, SOURCE, "stop", ">0 of 0<").await;
    let offset = json!({"partition": {"filename": directory.join("orders.txt")}, "offset": {"position": 6}});
    confirm(user, &page("/offsets/edit", SOURCE), &[("json", &json!({"offsets": [offset]}).to_string())])
        .await;
    act(user, SOURCE, "resume", ">1 of 1<").await;
    copied(directory, "second first second first second second").await;
    confirm(user, &format!("{}&do=delete", page("/action", SOURCE)), &[("confirm", SOURCE)]).await;
    user.see(&page("", SOURCE), "there is no connector").await;
}

fn page(path: &str, name: &str) -> String {
    format!("/connector{path}?name={}", encoded(name))
}

/// Makes a change. As a user would, this tries again while the worker rebalances or a state settles.
async fn confirm(user: &User<'_>, path: &str, fields: &[(&str, &str)]) {
    let attempt = async || {
        let mut response = user.post(path, fields).await;
        if response.body.contains("value=\"confirm\"") && !response.body.contains(" disabled>") {
            let typed = Vec::from_iter(fields.iter().copied().filter(|(name, _)| *name == "confirm"));
            response = user.0.confirm(&response.body, &typed).await;
        }
        let is_passing = matches!(response.status, 409 | 503) || response.body.contains("Stop it first");
        assert!(response.status == 303 || is_passing, "{path}: {response:?}");
        if response.status == 303 { Ok(()) } else { Err(response.body) }
    };
    wait_for(path, PATIENCE, attempt).await.unwrap();
}

async fn act(user: &User<'_>, name: &str, action: &str, result: &str) {
    confirm(user, &format!("{}&do={action}", page("/action", name)), &[]).await;
    user.see(&page("", name), result).await;
}

/// Waits until the sink has written exactly these lines.
async fn copied(directory: &Path, lines: &str) {
    let attempt = async || {
        let text = fs::read_to_string(directory.join("copy.txt")).unwrap_or_default();
        if text.lines().eq(lines.split(' ')) { Ok(()) } else { Err(text) }
    };
    wait_for(lines, PATIENCE, attempt).await.unwrap();
}

/// Starts a worker, and waits until it has joined its group.
async fn start_worker(jars: &Jars, cluster: &Cluster, port: u16) -> Child {
    let topics = ["config", "offset", "status"]
        .map(|name| format!("{name}.storage.topic=connect-{name}\n{name}.storage.replication.factor=1\n"));
    let properties = format!(
        "bootstrap.servers={}\ngroup.id=connect\nlisteners=http://127.0.0.1:{port}\n{}\
         offset.storage.partitions=1\nstatus.storage.partitions=1\nplugin.discovery=service_load\n\
         key.converter=org.apache.kafka.connect.storage.StringConverter\n\
         value.converter=org.apache.kafka.connect.storage.StringConverter\noffset.flush.interval.ms=200\n\
         config.providers=file\nconfig.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n",
        cluster.endpoint(1),
        topics.concat(),
    );
    let file = cluster.path().join("worker.properties");
    fs::write(&file, properties).unwrap();
    let options = [
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-Xmx512m",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
    ];
    let mut command =
        Command::from(jars.command_with(&options, "org.apache.kafka.connect.cli.ConnectDistributed"));
    let log = File::create(cluster.path().join("worker.log")).unwrap();
    command.arg(file).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    let worker = command.kill_on_drop(true).spawn().unwrap();
    let attempt = async || match Http::at(format!("127.0.0.1:{port}")).get("/health").await {
        Ok(response) if response.status == 200 => Ok(()),
        other => {
            sleep(Duration::from_millis(100)).await;
            Err(format!("{other:?}"))
        }
    };
    wait_for("the worker is healthy", 3 * PATIENCE, attempt).await.unwrap();
    worker
}
