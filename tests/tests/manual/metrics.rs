//! Generates `docs/reference/metrics.md` from what the nodes of a cluster serve.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::time::Duration;

use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::requests::admin_page;
use klamm_tests::share_member::ShareMember;
use klamm_tests::stores::TestStore;

use crate::manual::pages::Page;
use crate::manual::shell::Shell;

const PAGE: &str = "docs/reference/metrics.md";
/// The page is written by hand up to this line.
const MARKER: &str = "<!-- The rest is generated from what running nodes serve; a test compares. -->\n";

/// A metric shows its labels only when it has a sample. This gives samples to those of topics, groups, compaction,
/// mirrors and errors.
const LOAD: &str = "klamm topic create orders -p 3 -r 3
    klamm topic produce orders --partition 0 --value first
    klamm group reset-offsets billing --topic orders --to-earliest --execute
    klamm topic create prices -p 1 -r 3 -c cleanup.policy=compact -c segment.ms=1
    klamm topic produce prices --key tea --value 3
    klamm topic produce prices --key tea --value 4
    klamm topic create copy -p 3 -r 3 -c klamm.mirror.source=elsewhere -c klamm.mirror.state=mirroring
    klamm topic create orders || true";

/// The labels of the metrics that need a certificate or a misbehaving client. Scenarios in `tests/findings` check them.
const UNSAMPLED: [(&str, &[&str]); 6] = [
    ("klamm_certificate_expiring", &["listener"]),
    ("klamm_certificate_expiry_timestamp_seconds", &["listener"]),
    ("klamm_group_client_rebalances", &["group", "client_id", "host"]),
    ("klamm_group_topic_uncommitted_records", &["group", "topic"]),
    ("klamm_group_topic_unmeasured_partitions", &["group", "topic"]),
    ("klamm_quota_throttle_seconds_total", &["user", "client_id", "quota"]),
];

#[derive(Default)]
struct Metric {
    kind: String,
    help: String,
    /// `None` until there is a sample.
    labels: Option<Vec<String>>,
}

#[tokio::test]
async fn the_reference_of_metrics_is_up_to_date() {
    let store = TestStore::directory().unwrap();
    let spec =
        store.configure(ClusterSpec::default()).with_registry().with("offsets.topic.num.partitions", "1");
    let spec = spec.with_long_timeouts().with("share.coordinator.state.topic.num.partitions", "1");
    let mut cluster = Cluster::start(&spec.with("log.cleaner.backoff.ms", "100").combined()).await.unwrap();
    let shell = Shell::new(&cluster.endpoint(1).to_string());
    shell.run(LOAD, &[]).await.unwrap();
    // A follower that lags has metrics of its own.
    cluster.node(3).terminate(Duration::from_secs(60)).await.unwrap();
    shell.run("klamm topic produce orders --partition 0 --value second", &[]).await.unwrap();
    // So has a topic whose schema validation has refused a batch.
    let refused = "klamm topic create typed -p 1 -r 1 -c confluent.value.schema.validation=true
        klamm topic produce typed --value plain || true";
    shell.run(refused, &[]).await.unwrap();
    // So has a share partition, while a member uses it.
    let mut member = ShareMember::join(&cluster.client(), "workers", "first", "orders").await.unwrap();
    member.send(&member.request(0, &[])).await.unwrap();
    let mut metrics = BTreeMap::new();
    let sampled = wait_for("a sample of every metric", Duration::from_secs(60), async || {
        for id in [1, 2] {
            collect(&admin_page(&cluster.admin_endpoint(id), "/metrics").await.unwrap(), &mut metrics);
        }
        for (name, labels) in UNSAMPLED {
            let metric: &mut Metric = metrics.get_mut(name).unwrap();
            metric.labels.get_or_insert_with(|| labels.iter().map(|label| format!("`{label}`")).collect());
        }
        let empty: Vec<_> =
            metrics.iter().filter(|(_, metric)| metric.labels.is_none()).map(|(name, _)| name).collect();
        if empty.is_empty() { Ok(()) } else { Err(format!("`LOAD` gives no sample to {empty:?}")) }
    });
    sampled.await.unwrap();

    let page = Page::read(PAGE).text;
    let (guidance, _) = page.split_once(MARKER).unwrap();
    let wanted = format!("{guidance}{MARKER}\n{}", table(&metrics));
    if page != wanted {
        let copy = std::env::temp_dir().join("klamm-metrics.md");
        fs::write(&copy, wanted).unwrap();
        panic!("the page is out of date; run: cp {} {PAGE}", copy.display());
    }
}

/// Adds the metrics of a text in the OpenMetrics format.
fn collect(text: &str, metrics: &mut BTreeMap<String, Metric>) {
    for family in text.split("# HELP ").skip(1) {
        let mut lines = family.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let (_, kind) = lines.next().unwrap().rsplit_once(' ').unwrap();
        let suffix = match kind {
            "counter" => "_total",
            "info" => "_info",
            _ => "",
        };
        let metric = metrics.entry(format!("{name}{suffix}")).or_default();
        kind.clone_into(&mut metric.kind);
        help.trim_end_matches('.').clone_into(&mut metric.help);
        // The first sample of a histogram is its sum, which lacks the label of the buckets.
        if let Some(sample) = lines.find(|line| line.starts_with(name)) {
            let pairs = sample.split(['{', ',']).skip(1).filter_map(|pair| pair.split_once("=\""));
            metric.labels = Some(pairs.map(|(label, _)| format!("`{label}`")).collect());
        }
    }
}

fn table(metrics: &BTreeMap<String, Metric>) -> String {
    let mut table = "| metric and labels | meaning |\n| --- | --- |\n".to_owned();
    for (name, Metric { kind, help, labels }) in metrics {
        write!(table, "| `{name}`").unwrap();
        let implied_kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        if kind != implied_kind {
            write!(table, " ({kind})").unwrap();
        }
        let labels = labels.as_deref().unwrap_or_default();
        if !labels.is_empty() {
            write!(table, " by {}", labels.join(", ")).unwrap();
        }
        writeln!(table, " | {help} |").unwrap();
    }
    table
}
