//! Has Prometheus watch a node under load, and asks it what each panel of the dashboard asks.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use super::node::{Node, Running, free_ports};
use super::tools;
use crate::command;
use crate::workspace::Workspace;

/// After so much load each panel shows something.
const PATIENCE: Duration = Duration::from_secs(60);
/// Grafana makes its own of this, by the interval between scrapes.
const RATE_INTERVAL: (&str, &str) = ("$__rate_interval", "10s");

pub(super) fn check(workspace: &Workspace, program: &Path) -> anyhow::Result<()> {
    let queries = queries(&workspace.root.join("deploy/monitoring/grafana/klamm.json"))?;
    let prometheus = tools::prometheus(workspace)?;
    let place = workspace.target.join("tools/deploy-monitoring");
    if place.exists() {
        fs::remove_dir_all(&place)?;
    }
    fs::create_dir_all(&place)?;
    let node = Node::start(program, &workspace.root.join("deploy/server.properties"), &place)?;
    let klamm = |arguments: &[&str]| node.klamm(arguments);
    command::run(&mut klamm(&["topic", "create", "load", "--partitions", "4", "--if-not-exists"]))?;
    let group = ["group", "reset-offsets", "readers", "--topic", "load", "--to-earliest", "--execute"];
    command::run(&mut klamm(&group))?;
    let load = ["perf", "produce", "--topic", "load", "--rate", "2000", "--duration", "120"];
    let _load = Running::start(&mut klamm(&load), &place.join("load.log"))?;

    write_configuration(&workspace.root.join("deploy/monitoring"), &place, node.admin_port)?;
    let [web] = free_ports()?;
    let mut watch = Command::new(prometheus.join("prometheus"));
    watch.arg("--config.file").arg(place.join("prometheus.yml"));
    watch.arg("--storage.tsdb.path").arg(place.join("series"));
    watch.arg(format!("--web.listen-address=127.0.0.1:{web}"));
    let _watch = Running::start(&mut watch, &place.join("prometheus.log"))?;
    wait_for_data(&prometheus.join("promtool"), web, queries)
}

/// Our configuration, but for the node of this test and with less time between scrapes.
fn write_configuration(from: &Path, to: &Path, admin: u16) -> anyhow::Result<()> {
    let text = fs::read_to_string(from.join("prometheus.yml"))?;
    let lines = text.lines().map(|line| match line.split_once("- targets: ") {
        Some((before, _)) => format!("{before}- targets: [\"127.0.0.1:{admin}\"]\n"),
        None => format!("{}\n", line.replace("_interval: 15s", "_interval: 1s")),
    });
    let text: String = lines.collect();
    ensure!(text.matches("- targets: ").count() == 1 && text.contains("_interval: 1s"), "{text}");
    fs::write(to.join("prometheus.yml"), text)?;
    fs::copy(from.join("alerts.yml"), to.join("alerts.yml"))?;
    Ok(())
}

/// The queries of all panels, with their titles.
fn queries(dashboard: &PathBuf) -> anyhow::Result<Vec<(String, String)>> {
    let dashboard: Value = serde_json::from_str(&fs::read_to_string(dashboard)?)?;
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut queries = Vec::new();
    for panel in list(&dashboard["panels"]) {
        for target in list(&panel["targets"]) {
            let query = target["expr"].as_str().context("a target without a query")?;
            let title = panel["title"].as_str().unwrap_or_default().to_owned();
            queries.push((title, query.replace(RATE_INTERVAL.0, RATE_INTERVAL.1)));
        }
    }
    ensure!(!queries.is_empty(), "the dashboard asks nothing");
    Ok(queries)
}

fn wait_for_data(promtool: &Path, web: u16, mut queries: Vec<(String, String)>) -> anyhow::Result<()> {
    let count = queries.len();
    let server = format!("http://127.0.0.1:{web}");
    #[expect(clippy::disallowed_methods, reason = "a time limit on other programs")]
    let start = Instant::now();
    loop {
        queries.retain(|(_, query)| {
            let asked = Command::new(promtool).args(["query", "instant", &server, query]).output();
            !asked.is_ok_and(|answer| {
                answer.status.success() && has_number(&String::from_utf8_lossy(&answer.stdout))
            })
        });
        if queries.is_empty() {
            println!("all {count} queries of the dashboard have data");
            return Ok(());
        }
        if start.elapsed() > PATIENCE {
            bail!("no data after a minute of load: {queries:#?}");
        }
        thread::sleep(Duration::from_millis(500));
    }
}

/// Whether a result of `promtool query instant` has a value that a panel can draw.
fn has_number(result: &str) -> bool {
    let value = |line: &str| line.rsplit_once("=> ")?.1.split(' ').next()?.parse::<f64>().ok();
    result.lines().filter_map(value).any(f64::is_finite)
}

#[test]
fn only_finite_values_are_data() {
    assert!(has_number("{a=\"1\"} => NaN @[1.5]\n{a=\"2\"} => 0 @[1.5]\n"));
    for result in ["\n", "{} => NaN @[1.5]\n", "{} => +Inf @[1.5]\n"] {
        assert!(!has_number(result), "{result}");
    }
}
