//! `klamm why` finds nothing under healthy load. Tests of faults call [`expect`], and `tests/findings` follows the remedies.

use std::time::Duration;

use klamm_client::ProducerOptions;
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::workload::Writers;
use klamm_tests::workload::assert_nothing_lost;
use serde_json::Value;
use tokio::time::Instant;

use super::eager;
use crate::cluster::admin::verbs::Verbs;
use crate::cluster::{SECOND, create};

/// Waits until the first finding about `subject`, or about the cluster, has `code`. Returns it.
pub(crate) async fn expect(verbs: &Verbs, subject: &str, code: &str) -> Value {
    let started = Instant::now();
    let args: Vec<_> = ["why", "--json", subject].into_iter().filter(|word| !word.is_empty()).collect();
    let found = wait_for(code, 60 * SECOND, async || {
        let output = verbs.run(&args).await;
        let first = String::from_utf8_lossy(&output.stdout)
            .lines()
            .next()
            .and_then(|line| serde_json::from_str::<Value>(line).ok());
        first
            .filter(|first| first["code"] == code && output.status.code() == Some(1))
            .ok_or_else(|| format!("{output:?}"))
    });
    let finding = found.await.unwrap();
    println!("{code} was named first after {:.1?}", started.elapsed());
    let manual = include_str!("../../../../docs/operate/findings.md");
    assert!(manual.contains(&format!("\n### {code}\n")), "the manual lacks {code}");
    finding
}

/// Runs the command of a finding, which must succeed.
pub(crate) async fn obey(verbs: &Verbs, finding: &Value) {
    verbs.rows(finding["command"].as_str().unwrap().strip_prefix("klamm ").unwrap()).await;
}

async fn until_nothing_is_wrong(verbs: &Verbs, subject: &str) {
    let args: Vec<_> = ["why", subject].into_iter().filter(|word| !word.is_empty()).collect();
    let well = wait_for("no finding", 60 * SECOND, async || {
        let output = verbs.run(&args).await;
        if output.status.success() && output.stdout.starts_with(b"nothing is wrong") {
            Ok(())
        } else {
            Err(format!("{output:?}"))
        }
    });
    well.await.unwrap();
}

/// `KLAMM_MINUTES` shortens it.
#[ignore = "a long campaign"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_hour_of_healthy_load_gives_no_finding() {
    let minutes =
        std::env::var_os("KLAMM_MINUTES").map_or(60, |text| text.to_str().unwrap().parse().unwrap());
    let cluster = Cluster::start(&eager()).await.unwrap();
    let partitions = create(&cluster.admin(), "orders", 6).await;
    let verbs = Verbs::at(&cluster, 1);
    let writers = Writers::start(
        &cluster.client(),
        &ProducerOptions::default(),
        &partitions,
        Duration::from_millis(50),
    );
    until_nothing_is_wrong(&verbs, "").await;
    let mut looks = tokio::time::interval(SECOND);
    for _ in 0..minutes * 60 {
        looks.tick().await;
        assert!(verbs.rows("why").await.is_empty());
    }
    assert_nothing_lost(&cluster.client(), &writers.stop().await).await;
}
