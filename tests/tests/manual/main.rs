//! The manual says what the program does: its commands are run as printed, and its list of metrics is that of a node.
//!
//! Every `console` or `sh` block on the pages for users and operators is run, unless [`plan`] says why not.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod advice;
mod metrics;
mod pages;
mod parsing;
mod plan;
mod queues;
mod shell;

use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::ports;
use klamm_tests::stores::TestStore;

use crate::pages::Page;
use crate::shell::Shell;

#[tokio::test]
async fn the_commands_of_each_page_succeed() {
    // Like `klamm dev`, it has a directory as its object store.
    let store = TestStore::directory().unwrap();
    let spec = store
        .settings()
        .into_iter()
        .fold(ClusterSpec::default().without_pings(), |spec, (name, value)| spec.with(name, value));
    let cluster = Cluster::start(&spec).await.unwrap();
    let one_node = ClusterSpec { nodes: 1, ..ClusterSpec::default() };
    let old_cluster = Cluster::start(&one_node).await.unwrap();
    let bootstrap = cluster.endpoint(1).to_string();
    let admin = cluster.admin_endpoint(1);
    let addresses = [
        ("127.0.0.1:9092", bootstrap.clone()),
        ("localhost:9092", bootstrap.clone()),
        ("klamm-1:9092,klamm-2:9092", bootstrap.clone()),
        ("kafka-1:9092,kafka-2:9092", old_cluster.endpoint(1).to_string()),
        ("127.0.0.1:9190", admin.to_string()),
        ("klamm health", format!("klamm health --admin {admin}")),
    ];
    let mut failures = Vec::new();
    for page in Page::all().iter().filter(|page| !plan::WORKED_PATH.contains(&page.path.as_str())) {
        let script = plan::script(page);
        if script.is_empty() {
            continue;
        }
        let shell = Shell::new(&bootstrap);
        std::fs::copy(cluster.home(1).join("server.properties"), shell.path().join("server.properties"))
            .unwrap();
        if let Err(output) = shell.run(&script, &addresses).await {
            failures.push(format!("{}: {output}", page.path));
        }
        let admin = cluster.admin();
        for topic in
            admin.list_topics().await.unwrap().iter().filter(|topic| !topic.view.name.starts_with("__"))
        {
            shell.run(&format!("klamm topic delete {} --yes", topic.view.name), &[]).await.unwrap();
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[tokio::test]
async fn a_secured_cluster_is_set_up_repaired_grown_and_upgraded() {
    let script: String = plan::WORKED_PATH.iter().map(|path| plan::script(&Page::read(path))).collect();
    let ports = ["1909", "1919", "1929"].map(|prefix| (prefix, free_port_prefix()));
    let shell = Shell::new("");
    let output = shell.run(&script, &ports).await.unwrap_or_else(|output| panic!("{output}"));
    let read = output.lines().filter(|line| *line == "the first order").count();
    assert_eq!(read, script.matches("klamm topic consume orders").count(), "{output}");
    assert!(output.contains("TOPIC_AUTHORIZATION_FAILED"), "{output}");
    assert!(output.contains(r#""event":"access_denied""#), "{output}");
}

/// Digits that make a free port when a node id from 1 to 4 is appended.
fn free_port_prefix() -> String {
    loop {
        let free = ports::free(14).unwrap();
        let mut prefixes = free.iter().map(|port| port / 10);
        if let Some(prefix) = prefixes.find(|prefix| (1..=4).all(|id| free.contains(&(prefix * 10 + id)))) {
            return prefix.to_string();
        }
    }
}
