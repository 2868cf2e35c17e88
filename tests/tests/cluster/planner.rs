//! The cluster runs itself: nodes come and go, restarts are safe, and `klamm why` says what is wrong.

mod growing;
mod restarts;
pub(crate) mod why;
mod wishes;

use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::workload::{Ledger, verify};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::admin::verbs::Verbs;
use crate::{SECOND, three};

/// Three nodes without retention, which would remove the writers' records for their old timestamps.
fn keeping() -> ClusterSpec {
    three().with("log.retention.ms", "-1")
}

/// Three nodes whose planner does not wait long for further brokers.
fn eager() -> ClusterSpec {
    keeping().with("klamm.planner.settle.ms", "2000").with("klamm.leader.rebalance.settle.ms", "1000")
}

async fn status(verbs: &Verbs) -> Value {
    verbs.rows("node status").await.remove(0)
}

/// One field of each node in the status.
fn column(status: &Value, field: &str) -> Vec<Value> {
    status["nodes"].as_array().unwrap().iter().map(|node| node[field].clone()).collect()
}

async fn until_status(verbs: &Verbs, what: &str, condition: impl Fn(&Value) -> bool) {
    // Moves give way to producers, so on a busy machine the campaigns copy slowly.
    let limit = 1_200 * SECOND;
    let reached = wait_for(what, limit, async || {
        let status = status(verbs).await;
        if condition(&status) { Ok(()) } else { Err(status.to_string()) }
    });
    reached.await.unwrap();
}

/// The response of a node's admin listener, with its head.
async fn get(cluster: &Cluster, id: u16, path: &str) -> Result<String, String> {
    let request = async {
        let mut stream = tokio::net::TcpStream::connect(cluster.admin_endpoint(id).to_string()).await?;
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").as_bytes())
            .await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.map(|_| response)
    };
    request.await.map_err(|error| error.to_string())
}

async fn until_readyz(cluster: &Cluster, id: u16, text: &str) {
    let reached = wait_for(text, 60 * SECOND, async || {
        let response = get(cluster, id, "/readyz").await?;
        if response.contains(text) { Ok(()) } else { Err(response) }
    });
    reached.await.unwrap();
}

/// The sum of a node's samples whose lines contain `text`.
async fn total(cluster: &Cluster, id: u16, text: &str) -> f64 {
    let page = get(cluster, id, "/metrics").await.unwrap();
    let samples = page.lines().filter(|line| !line.starts_with('#') && line.contains(text));
    samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

async fn assert_nothing_lost(cluster: &Cluster, ledger: &Ledger) {
    let found = verify(&cluster.client(), ledger).await.unwrap();
    assert!(found.findings.is_empty() && found.acknowledged > 0, "{found:?}");
}
