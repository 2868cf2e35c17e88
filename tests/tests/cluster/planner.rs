//! The cluster runs itself: nodes come and go, restarts are safe, and `klamm why` says what is wrong.

pub(crate) mod goals;
mod growing;
mod restarts;
pub(crate) mod why;

use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::http::Http;
use klamm_tests::requests::admin_page;
use serde_json::Value;

use crate::cluster::admin::verbs::Verbs;
use crate::cluster::{SECOND, three};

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

/// Waits until a node responds to `/readyz` with this status, and with a body that contains `text`.
async fn until_readyz(cluster: &Cluster, id: u16, status: u16, text: &str) {
    let node = Http::at(cluster.admin_endpoint(id));
    let what = format!("/readyz with {status} {text}");
    let reached = wait_for(&what, 60 * SECOND, async || match node.get("/readyz").await {
        Ok(response) if response.status == status && response.body.contains(text) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    reached.await.unwrap();
}

/// The sum of a node's samples whose lines contain `text`.
async fn total(cluster: &Cluster, id: u16, text: &str) -> f64 {
    let page = admin_page(&cluster.admin_endpoint(id), "/metrics").await.unwrap();
    let samples = page.lines().filter(|line| !line.starts_with('#') && line.contains(text));
    samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}
