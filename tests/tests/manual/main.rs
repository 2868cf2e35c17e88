//! The manual says what the program does: its commands are run as printed, and its list of metrics is that of a node.
//!
//! Every `console` or `sh` block on the pages for users and operators is run, unless [`plan`] says why not. The
//! pages for developers run in a reader's order on one cluster, and their output is compared: see [`reader`].

mod advice;
mod findings;
mod iceberg;
mod languages;
mod metrics;
mod mirror;
mod pages;
mod parsing;
mod pinot;
mod plan;
mod reader;
mod shell;
mod testing;
mod walkthrough;

use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::ports;
use klamm_tests::stores::TestStore;

use crate::manual::pages::Page;
use crate::manual::reader::Reader;
use crate::manual::shell::Shell;

#[tokio::test]
async fn the_commands_of_each_page_succeed() {
    // Like `klamm dev`, it has a registry, and a directory as its object store.
    let store = TestStore::directory().unwrap();
    let spec = ClusterSpec::default().with_long_timeouts().with_registry();
    let spec = store.settings().into_iter().fold(spec, |spec, (name, value)| spec.with(name, value));
    let cluster = Cluster::start(&spec).await.unwrap();
    let is_run_here = |page: &Page| {
        !plan::WORKED_PATH.contains(&page.path.as_str()) && !plan::RUN_ELSEWHERE.contains(&page.path.as_str())
    };
    let for_developers: Vec<_> = Page::in_reading_order().into_iter().filter(is_run_here).collect();
    let mut others: Vec<_> = Page::all().into_iter().filter(is_run_here).collect();
    others.retain(|page| for_developers.iter().all(|other| other.path != page.path));

    let reader = Reader::new(&cluster.endpoint(1).to_string(), addresses(&cluster));
    let mut failures = Vec::new();
    for page in &for_developers {
        failures.extend(reader.follow(page).await.err());
    }
    failures.extend(run_each_without_topics(&cluster, &others).await);
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// What the manual prints, and what stands for it in the test.
fn addresses(cluster: &Cluster) -> Vec<(&'static str, String)> {
    let bootstrap = cluster.endpoint(1).to_string();
    let registry = cluster.registry_endpoint(1).to_string();
    let admin = cluster.admin_endpoint(1);
    vec![
        ("127.0.0.1:9092", bootstrap.clone()),
        ("localhost:9092", bootstrap.clone()),
        ("klamm-1:9092,klamm-2:9092", bootstrap),
        ("127.0.0.1:8081", registry.clone()),
        ("localhost:8081", registry),
        ("127.0.0.1:9190", admin.to_string()),
        ("klamm health", format!("klamm health --admin {admin}")),
    ]
}

/// Runs pages that a reader opens on their own, so each begins without topics. Returns the failures.
async fn run_each_without_topics(cluster: &Cluster, pages: &[Page]) -> Vec<String> {
    let addresses = addresses(cluster);
    let mut failures = Vec::new();
    for page in pages {
        let script = plan::script(page);
        if script.is_empty() {
            continue;
        }
        let shell = Shell::new(&cluster.endpoint(1).to_string());
        let topics = cluster.admin().list_topics().await.unwrap();
        let mut names: Vec<_> = topics.iter().map(|topic| topic.view.name.to_string()).collect();
        names.retain(|name| !name.starts_with('_'));
        if !names.is_empty() {
            shell.run(&format!("klamm topic delete {} --yes", names.join(" ")), &[]).await.unwrap();
        }
        std::fs::copy(cluster.home(1).join("server.properties"), shell.path().join("server.properties"))
            .unwrap();
        if let Err(output) = shell.run(&script, &addresses).await {
            failures.push(format!("{}: {output}", page.path));
        }
    }
    failures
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
