//! Has Prometheus watch a node under load, and asks it what each panel of the dashboard asks.

use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use klamm_tests::process::Process;
use klamm_tests::single_node::poll;
use klamm_tests::{ports, skip, tools};
use serde_json::Value;

use crate::chaos::installed::Installed;

/// The variables that Grafana would replace.
const VARIABLES: [(&str, &str); 4] =
    [("$__rate_interval", "10s"), ("$cluster", "klamm"), ("$namespace", ""), ("$klamm_cluster", "")];

#[test]
#[ignore = "needs Prometheus, which `cargo xtask deploy-test` fetches"]
fn each_query_of_the_dashboard_has_data_under_load() {
    let Some(prometheus) = env::var_os("KLAMM_PROMETHEUS_DIR").map(PathBuf::from) else {
        return skip::report("each_query_of_the_dashboard_has_data_under_load", "KLAMM_PROMETHEUS_DIR");
    };
    let monitoring = tools::workspace().join("deploy/monitoring");
    let mut queries = queries(&monitoring.join("grafana/klamm.json"));
    let klamm = Installed::start();
    let home = klamm.home.path();
    let log = |name: &str| File::create(home.join(name)).unwrap();
    klamm.run("topic create load --partitions 4");
    klamm.run("group reset-offsets readers --topic load --to-earliest --execute");
    let mut load = klamm.command("perf produce --topic load --rate 2000 --duration 120");
    let _load = Process::spawn_logged(&mut load, log("load.log")).unwrap();

    write_configuration(&monitoring, home, klamm.node.admin_port);
    let [web] = ports::free_array().unwrap();
    let mut watch = Command::new(prometheus.join("prometheus"));
    watch.arg("--config.file").arg(home.join("prometheus.yml"));
    watch.arg("--storage.tsdb.path").arg(home.join("series"));
    watch.arg(format!("--web.listen-address=127.0.0.1:{web}"));
    let _watch = Process::spawn_logged(&mut watch, log("prometheus.log")).unwrap();
    let all_have_data = poll(|| {
        queries.retain(|(_, query)| !has_data(&prometheus.join("promtool"), web, query));
        queries.is_empty()
    });
    let logged = fs::read_to_string(home.join("prometheus.log")).unwrap();
    assert!(all_have_data, "no data after a minute of load: {queries:#?}\n{logged}");
}

/// Our configuration, but for the node of this test and with less time between scrapes.
fn write_configuration(from: &Path, to: &Path, admin: u16) {
    let text = fs::read_to_string(from.join("prometheus.yml")).unwrap();
    let lines = text.lines().map(|line| match line.split_once("- targets: ") {
        Some((before, _)) => format!("{before}- targets: [\"127.0.0.1:{admin}\"]\n"),
        None => format!("{}\n", line.replace("_interval: 15s", "_interval: 1s")),
    });
    let text: String = lines.collect();
    assert!(text.matches("- targets: ").count() == 1 && text.contains("_interval: 1s"), "{text}");
    fs::write(to.join("prometheus.yml"), text).unwrap();
    fs::copy(from.join("alerts.yml"), to.join("alerts.yml")).unwrap();
}

/// The queries of all panels, with their titles.
fn queries(dashboard: &Path) -> Vec<(String, String)> {
    let dashboard: Value = serde_json::from_str(&fs::read_to_string(dashboard).unwrap()).unwrap();
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut queries = Vec::new();
    for panel in list(&dashboard["panels"]) {
        for target in list(&panel["targets"]) {
            let query = target["expr"].as_str().unwrap();
            let title = panel["title"].as_str().unwrap_or_default().to_owned();
            queries.push((
                title,
                VARIABLES.iter().fold(query.to_owned(), |text, (name, value)| text.replace(name, value)),
            ));
        }
    }
    assert!(!queries.is_empty(), "the dashboard asks nothing");
    queries
}

fn has_data(promtool: &Path, web: u16, query: &str) -> bool {
    let server = format!("http://127.0.0.1:{web}");
    let output = Command::new(promtool).args(["query", "instant", &server, query]).output().unwrap();
    output.status.success() && has_number(&String::from_utf8_lossy(&output.stdout))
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
