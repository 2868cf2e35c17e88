//! The groups that read each topic. The protocol has no request for this, so the offsets of every group are fetched.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use futures_util::future::join_all;
use klamm_client::{Admin, GroupSummary};
use klamm_types::TopicPartition;

use crate::html::page::Cut;
use crate::html::text::count;
use crate::state::bounds::Bounds;
use crate::state::cached::Loaded;
use crate::state::group_kinds;
use crate::state::lag::LagSum;

/// How many groups are requested at a time.
const GROUPS_AT_ONCE: usize = 16;
/// The requests for a group cost a broker about as much as this many partitions.
const GROUP_COST: usize = 50;

/// A group with a commit for the topic.
#[derive(Clone, Debug)]
pub(crate) struct Reader {
    pub(crate) group: Arc<GroupSummary>,
    pub(crate) lag: LagSum,
}

/// One page of the groups that read a topic.
pub(crate) struct Readers {
    pub(crate) rows: Vec<Reader>,
    pub(crate) cut: Cut,
    /// Groups whose offsets could not be fetched.
    pub(crate) unknown: usize,
}

#[derive(Debug, Default)]
pub(crate) struct AllReaders {
    by_topic: HashMap<String, Vec<Reader>>,
    /// The number of topics with a commit, and the lag in all of them.
    by_group: HashMap<String, (usize, LagSum)>,
    unknown: usize,
}

impl AllReaders {
    pub(crate) async fn load(admin: Admin) -> Loaded<Self> {
        let groups = admin.list_groups().await?;
        let (mut all, mut cost) = (Self::default(), groups.len() * GROUP_COST);
        for chunk in groups.chunks(GROUPS_AT_ONCE) {
            let requests: Vec<_> =
                chunk.iter().map(|group| group_kinds::offsets(&admin, &group.group, &group.kind)).collect();
            let results = join_all(requests).await;
            let partitions: BTreeSet<_> = results.iter().flatten().flat_map(BTreeMap::keys).collect();
            let partitions: Vec<TopicPartition> = partitions.into_iter().cloned().collect();
            let bounds = Bounds::of(admin.cluster(), &partitions).await;
            for (group, result) in chunk.iter().zip(results) {
                let Ok(commits) = result else {
                    all.unknown += 1;
                    continue;
                };
                cost += commits.len();
                let mut lags: BTreeMap<&str, LagSum> = BTreeMap::new();
                let mut total = LagSum::default();
                for (at, committed) in &commits {
                    let lag = bounds.lag(at, committed.offset);
                    lags.entry(at.topic.as_str()).or_default().add(lag);
                    total.add(lag);
                    // Pages are served by the same thread.
                    tokio::task::coop::consume_budget().await;
                }
                all.by_group.insert(group.group.clone(), (lags.len(), total));
                let group = Arc::new(group.clone());
                for (topic, lag) in lags {
                    all.by_topic
                        .entry(topic.to_owned())
                        .or_default()
                        .push(Reader { group: Arc::clone(&group), lag });
                }
            }
        }
        Ok((all, cost))
    }

    pub(crate) fn of_topic(&self, topic: &str, page: usize) -> Readers {
        let mut rows = self.by_topic.get(topic).cloned().unwrap_or_default();
        Readers { cut: Cut::of(&mut rows, page), rows, unknown: self.unknown }
    }

    /// The number of topics that a group has commits for, and its lag.
    pub(crate) fn of_group(&self, group: &str) -> Option<(usize, LagSum)> {
        self.by_group.get(group).copied()
    }

    /// The number of groups and the largest lag, for the list of topics.
    pub(crate) fn summary(&self, topic: &str) -> String {
        let Some(readers) = self.by_topic.get(topic) else {
            return if self.unknown == 0 { "none" } else { "unknown" }.to_owned();
        };
        let groups = match (readers.len(), self.unknown) {
            (1, 0) => "1 group".to_owned(),
            (known, 0) => format!("{known} groups"),
            (known, _) => format!("{known} or more groups"),
        };
        match readers.iter().map(|reader| reader.lag.records).max().unwrap_or(0) {
            _ if readers.iter().any(|reader| reader.lag.unknown > 0) => groups,
            0 => format!("{groups}, up to date"),
            lag => format!("{groups}, lag {}", count(lag)),
        }
    }
}
