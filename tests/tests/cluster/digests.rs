//! Compares the metadata images of all brokers by digest.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::NodeAddress;
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::requests::admin_page;
use tokio::time::timeout;

use super::SECOND;

/// The digests reported for each offset, with the nodes that reported them.
#[derive(Debug, Default)]
pub(crate) struct Digests {
    by_offset: BTreeMap<i64, (u16, String)>,
    pub(crate) compared: usize,
}

impl Digests {
    /// Gets the offset and digest of every node that responds, and compares them with those of other nodes at the
    /// same offset.
    pub(crate) async fn collect(&mut self, cluster: &Cluster) {
        for id in cluster.ids() {
            let Ok((offset, line)) = ask(&cluster.admin_endpoint(id)).await else { continue };
            match self.by_offset.get(&offset) {
                None => drop(self.by_offset.insert(offset, (id, line))),
                Some((other, text)) => {
                    assert_eq!(*text, line, "nodes {other} and {id} differ at offset {offset}");
                    self.compared += usize::from(*other != id);
                }
            }
        }
    }

    /// Waits until all nodes have reached the same offset, where their digests must be equal.
    pub(crate) async fn settle(&mut self, cluster: &Cluster) {
        wait_for("all nodes come to the same offset", 30 * SECOND, async || {
            let mut lines = Vec::new();
            for id in cluster.ids() {
                lines.push(ask(&cluster.admin_endpoint(id)).await?);
            }
            let first = lines.first().map(|(offset, _)| *offset);
            if lines.iter().all(|(offset, _)| Some(*offset) == first) {
                Ok(())
            } else {
                Err(format!("{lines:?}"))
            }
        })
        .await
        .unwrap();
        self.collect(cluster).await;
    }
}

/// The offset that a node has reached, and the whole line.
async fn ask(at: &NodeAddress) -> Result<(i64, String), String> {
    let text = timeout(Duration::from_secs(5), admin_page(at, "/metadata"))
        .await
        .map_err(|_| "no answer".to_owned())?;
    let text = text.map_err(|error| error.to_string())?;
    let line = text.lines().next_back().unwrap_or_default().to_owned();
    let offset = line.strip_prefix("offset=").and_then(|rest| rest.split(' ').next()?.parse().ok());
    match offset {
        Some(offset) if line.contains("crc32c=") => Ok((offset, line)),
        _ => Err(text),
    }
}
