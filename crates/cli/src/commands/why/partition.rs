//! `klamm why TOPIC-N`.

use std::sync::Arc;
use std::time::Duration;

use klamm_client::why::Finding;
use klamm_client::{Admin, TopicView};
use klamm_types::TopicPartition;
use tokio::time::timeout;

use crate::commands::txn::why::holding_transaction;
use crate::exit::Failure;

/// How long a leader and a transaction coordinator may take together.
const PATIENCE: Duration = Duration::from_secs(2);

pub(super) async fn findings(
    admin: &Admin,
    topics: &[Arc<TopicView>],
    at: &TopicPartition,
) -> Result<Vec<Finding>, Failure> {
    let is_it = |topic: &str, partition| topic == at.topic.as_str() && partition == at.partition.0;
    if !topics.iter().any(|topic| topic.partitions.iter().any(|view| is_it(&topic.name, view.partition.0))) {
        let hint = "`klamm topic describe` shows the partitions that exist and that you may see";
        return Err(Failure::Usage { message: format!("there is no partition {at}"), hint });
    }
    let (findings, transaction) =
        tokio::join!(super::concerning(admin, topics, is_it), transaction(admin, at));
    let mut findings = findings?;
    let is_explained = !findings.is_empty();
    findings.extend(transaction.filter(|finding| !is_explained || finding.code != "unseen"));
    Ok(findings)
}

/// The transaction that holds back the readers of `at`, or that this is unknown.
pub(super) async fn transaction(admin: &Admin, at: &TopicPartition) -> Option<Finding> {
    let unseen = |reason| Some(Finding::unseen(&format!("the transactions of {at}"), reason));
    match timeout(PATIENCE, holding_transaction(&Admin::new(admin.cluster().apart()), at)).await {
        Ok(Ok(finding)) => finding,
        Ok(Err(error)) => unseen(error.to_string()),
        Err(_) => unseen(format!("no response within {PATIENCE:?}")),
    }
}
