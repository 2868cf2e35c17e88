//! The console with a worker of Apache Kafka, in a real browser. The part `fileSource` of
//! `tests/clients/browser/exercise.js` says what the user does.

use std::fs::{self, File};
use std::process::Stdio;

use klamm_console::ConsoleOptions;
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::http::Http;
use klamm_tests::tools::{self, Jars};
use klamm_tests::{ports, skip};
use tokio::process::{Child, Command};
use tokio::task::spawn_blocking;

use super::PATIENCE;
use crate::browser::Browser;
use crate::{one_node, pages};

const TEST: &str = "a_file_source_is_created_fails_and_is_mended";

#[ignore = "starts a JVM and a browser"]
#[tokio::test(flavor = "multi_thread")]
async fn a_file_source_is_created_fails_and_is_mended() {
    let pom = tools::workspace().join("tests/applications/connect/pom.xml");
    let jars = spawn_blocking(move || Jars::of_pom("connect", &pom)).await.unwrap();
    let Some(jars) = skip::unless(TEST, jars) else { return };
    let cluster = one_node().await;
    let [port] = ports::free_array().unwrap();
    let options = ConsoleOptions::open(cluster.bootstrap(), ([127, 0, 0, 1], 0).into());
    let connect = format!("http://127.0.0.1:{port}").parse().ok();
    let console = Browser::of(ConsoleOptions { connect, ..options }).await;
    let Some(mut script) = pages::script(TEST, "exercise.js", &console).await else { return };
    let _worker = start_worker(&jars, &cluster, port).await;
    fs::write(cluster.path().join("orders.txt"), "first order\nsecond order\n").unwrap();

    script.env("KLAMM_PART", "fileSource").env("KLAMM_FILES", cluster.path()).stdin(Stdio::null());
    let log = cluster.path().join("worker.log");
    assert!(script.status().await.unwrap().success(), "{}", fs::read_to_string(log).unwrap());
}

/// Starts a worker, and waits until it has joined its group.
async fn start_worker(jars: &Jars, cluster: &Cluster, port: u16) -> Child {
    let topics = ["config", "offset", "status"]
        .map(|name| format!("{name}.storage.topic=connect-{name}\n{name}.storage.replication.factor=1\n"));
    let properties = format!(
        "bootstrap.servers={}\ngroup.id=connect\nlisteners=http://127.0.0.1:{port}\n{}\
         offset.storage.partitions=1\nstatus.storage.partitions=1\nplugin.discovery=service_load\n\
         key.converter=org.apache.kafka.connect.storage.StringConverter\n\
         value.converter=org.apache.kafka.connect.storage.StringConverter\noffset.flush.interval.ms=1000\n",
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
        other => Err(format!("{other:?}")),
    };
    wait_for("the worker is healthy", 3 * PATIENCE, attempt).await.unwrap();
    worker
}
