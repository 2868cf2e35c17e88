//! The rows of `klamm mirror`: its rate, its lag, and what many partitions cost it.

mod lag;
mod maker;
mod partitions;
mod rate;

use std::time::Duration;

use klamm_client::{Cluster as Client, Isolation, NodeAddress, OffsetSpec};
use klamm_tests::cluster::wait_for;
use klamm_tests::mirror::Mirror;
use klamm_types::TopicPartition;

use super::Run;
use crate::bed::Side;
use crate::bed::nodes::{PATIENCE, at};

const COPIER: &str = "klamm mirror";

#[derive(Clone, Copy)]
pub(super) enum Case {
    Rate,
    Lag,
    Partitions,
}

pub(super) async fn run(run: &mut Run<'_>, row: &'static str, case: Case) -> anyhow::Result<()> {
    match case {
        Case::Rate => Box::pin(rate::run(run, row)).await,
        Case::Lag => Box::pin(lag::run(run, row)).await,
        Case::Partitions => Box::pin(partitions::run(run, row)).await,
    }
}

/// A mirror of one topic, with the defaults.
fn mirror_of(topic: &str, source: &Side, target: &[NodeAddress]) -> anyhow::Result<Mirror> {
    Ok(Mirror::new(&source.endpoints()?, target, &[("topics.include", topic)]))
}

fn partitions_of(topic: &str, count: i32) -> anyhow::Result<Vec<TopicPartition>> {
    (0..count).map(|partition| at(topic, partition)).collect()
}

/// Waits until the high watermarks of the partitions add up to `records`, and looks once in each `interval`.
async fn until_it_has(
    client: &Client,
    partitions: &[TopicPartition],
    records: i64,
    interval: Duration,
) -> anyhow::Result<()> {
    let queries: Vec<_> = partitions.iter().map(|at| (at.clone(), OffsetSpec::Latest)).collect();
    let has_all = wait_for("the copy has all records", PATIENCE, async || {
        let ends = client.offsets_of_available(&queries, Isolation::ReadUncommitted).await;
        let found: i64 = ends.into_values().filter_map(|end| Some(end.ok()?.offset?.0)).sum();
        if found >= records {
            return Ok(());
        }
        tokio::time::sleep(interval).await;
        Err(format!("{found} of {records}"))
    });
    Ok(has_all.await?)
}
