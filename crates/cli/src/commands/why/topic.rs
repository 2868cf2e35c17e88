//! `klamm why TOPIC` and `klamm why TOPIC-N`.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_client::why::Finding;
use klamm_client::{Admin, Isolation, OffsetSpec, TopicView};
use klamm_types::{AlarmCode, TopicName, TopicPartition};
use tokio::time::timeout;

use crate::commands::txn::why::holding_transaction;
use crate::exit::Failure;

/// How long a leader and a transaction coordinator may take together.
const PATIENCE: Duration = Duration::from_secs(2);
/// How many partitions of a topic are searched for a transaction.
const SEARCHED_MAX: usize = 5;

pub(super) async fn of_partition(
    admin: &Admin,
    topics: &[Arc<TopicView>],
    at: &TopicPartition,
) -> Result<Vec<Finding>, Failure> {
    let is_it = |topic: &str, partition| topic == at.topic.as_str() && partition == at.partition.0;
    let (findings, transaction) =
        tokio::join!(super::concerning(admin, topics, None, is_it), transaction(admin, at));
    Ok(with_transaction(findings?, transaction))
}

pub(super) async fn of_topic(
    admin: &Admin,
    topics: &[Arc<TopicView>],
    name: &TopicName,
) -> Result<Vec<Finding>, Failure> {
    let views = topics.iter().filter(|topic| topic.name == name.as_str()).flat_map(|topic| &topic.partitions);
    let partitions: Vec<_> = views.map(|view| TopicPartition::new(name.clone(), view.partition)).collect();
    let first_transaction = async {
        let Ok(suspects) = timeout(PATIENCE, held_back(admin, &partitions)).await else {
            return Some(unseen(name.as_str(), format!("no response within {PATIENCE:?}")));
        };
        let found = join_all(suspects.iter().map(|at| transaction(admin, at))).await;
        found.into_iter().flatten().min_by_key(|finding| finding.code == "unseen")
    };
    let is_it = |topic: &str, _| topic == name.as_str();
    let (findings, transaction) =
        tokio::join!(super::concerning(admin, topics, None, is_it), first_transaction);
    Ok(with_transaction(findings?, transaction))
}

/// Adds `transaction` to `findings`. If it only says that the transactions could not be seen, it is left out
/// when there are other findings, which explain that.
fn with_transaction(mut findings: Vec<Finding>, transaction: Option<Finding>) -> Vec<Finding> {
    let is_explained = !findings.iter().all(Finding::is_notice);
    if transaction.as_ref().is_some_and(|finding| finding.code != "unseen") {
        // A deletion or an upload that waits for a transaction only refers to this command.
        let waiting = [AlarmCode::DeletionOverdue.name(), AlarmCode::UploadsLate.name()];
        findings.retain(|finding| {
            !waiting.contains(&finding.code.as_str()) || !finding.command.starts_with("klamm why ")
        });
    }
    findings.extend(transaction.filter(|finding| !is_explained || finding.code != "unseen"));
    findings
}

/// The partitions with the most records behind an open transaction, and then those that did not respond.
async fn held_back(admin: &Admin, partitions: &[TopicPartition]) -> Vec<TopicPartition> {
    let cluster = admin.cluster().apart();
    let queries: Vec<_> = partitions.iter().map(|at| (at.clone(), OffsetSpec::Latest)).collect();
    // In this order, a record that arrives between the two requests does not look held back.
    let ends = cluster.offsets_once(queries.clone(), Isolation::ReadUncommitted).await;
    let stable = cluster.offsets_once(queries, Isolation::ReadCommitted).await;
    let held = |at: &TopicPartition| {
        let [stable, end] = [&stable, &ends].map(|found| found.get(at)?.as_ref().ok()?.offset);
        Some(stable?.distance_to(end?))
    };
    let mut suspects: Vec<_> = partitions.iter().filter(|at| held(at) != Some(0)).collect();
    suspects.sort_by_key(|at| Reverse(held(at)));
    suspects.into_iter().take(SEARCHED_MAX).cloned().collect()
}

/// A finding for the transaction that holds back the readers of `at`, or one that says that the lookup has
/// failed.
pub(super) async fn transaction(admin: &Admin, at: &TopicPartition) -> Option<Finding> {
    match timeout(PATIENCE, holding_transaction(&Admin::new(admin.cluster().apart()), at)).await {
        Ok(Ok(finding)) => finding,
        Ok(Err(error)) => Some(unseen(&at.to_string(), error.to_string())),
        Err(_) => Some(unseen(&at.to_string(), format!("no response within {PATIENCE:?}"))),
    }
}

fn unseen(name: &str, reason: String) -> Finding {
    Finding::unseen(&format!("the transactions of {name}"), reason)
}
