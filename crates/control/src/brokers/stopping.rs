//! Whether a node may stop without making partitions or the quorum unavailable.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::{BrokerChanged, MetadataRecord};
use klamm_types::{BrokerEpoch, BrokerId, Timestamp};

use crate::{ControlResult, ReplicationControl};

/// For how long a node counts as waiting after it has asked to stop. It asks several times a second.
const WAITING_MS: i64 = 1_000;
/// For how long a voter counts as gone after it was allowed to stop. After that time, a voter that has
/// stopped is missing from `Voters::up_to_date` anyway.
const LEAVING_MS: i64 = 5_000;

/// The voters of the metadata quorum.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Voters {
    pub all: BTreeSet<BrokerId>,
    /// Those that respond and have nearly all of the log.
    pub up_to_date: BTreeSet<BrokerId>,
}

impl Voters {
    fn others_up_to_date(&self, node: BrokerId) -> usize {
        self.up_to_date.iter().filter(|other| **other != node).count()
    }

    /// Why the quorum cannot go on without the vote of `node`.
    pub fn obstacle_to_removal(&self, node: BrokerId) -> Option<String> {
        match self.all.len() - usize::from(self.all.contains(&node)) {
            _ if !self.all.contains(&node) => None,
            0 => Some(format!("node {node} is the last voter of the metadata quorum")),
            others if self.others_up_to_date(node) <= others / 2 => Some(format!(
                "only {} of the other {others} voters are up to date, which is no majority",
                self.others_up_to_date(node)
            )),
            _ => None,
        }
    }
}

/// What a stop of one node would do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StopCheck {
    /// Harm that waiting can avoid.
    pub obstacles: Vec<String>,
    /// Harm that the stop does at any time.
    pub warnings: Vec<String>,
}

/// How many partitions a stop harms, and the first of them.
#[derive(Default)]
struct Harmed(Option<(String, usize)>);

impl Harmed {
    fn add(&mut self, name: impl FnOnce() -> String) {
        self.0.get_or_insert_with(|| (name(), 0)).1 += 1;
    }

    fn sentence(self, harm: &str) -> Option<String> {
        self.0.map(|(first, count)| match count {
            1 => format!("{first} would {harm}"),
            _ => format!("{first} and {} more partitions would {harm}", count - 1),
        })
    }
}

/// The nodes that have asked to stop. In memory only: a broker that may stop is also marked in the metadata.
#[derive(Clone, Debug, Default)]
pub struct StopRequests {
    /// When each node asked, and the epoch of its broker: a node that has started again does not wait.
    waiting: BTreeMap<BrokerId, (Timestamp, Option<BrokerEpoch>)>,
    allowed: BTreeMap<BrokerId, Timestamp>,
}

impl StopRequests {
    /// The checks of all nodes for which a stop does harm. `now` is monotonic.
    pub fn check(
        &self,
        control: ReplicationControl<'_>,
        voters: &Voters,
        now: Timestamp,
    ) -> BTreeMap<BrokerId, StopCheck> {
        let cluster = &control.image.cluster;
        let mut harmed: BTreeMap<BrokerId, [Harmed; 2]> = BTreeMap::new();
        for located in control.partitions() {
            let known = located.registration;
            let in_sync = || known.isr.iter().copied().filter(|broker| cluster.is_active(*broker));
            let minimum = known.effective_min_isr(located.min_isr);
            let count = in_sync().count();
            // If all replicas are in sync, waiting cannot help (Strimzi's issue 2964).
            let is_whole = count == known.replicas.len();
            for broker in in_sync().filter(|_| count <= minimum) {
                let name = || format!("{}-{}", located.topic.name, located.partition);
                harmed.entry(broker).or_default()[usize::from(is_whole)].add(name);
            }
        }
        let check = |(broker, [now, always]): (BrokerId, [Harmed; 2])| {
            let obstacles =
                now.sentence("fall below min.insync.replicas, since another replica is not in sync");
            let warnings = always.sentence("be offline or below min.insync.replicas, for lack of replicas");
            (
                broker,
                StopCheck {
                    obstacles: obstacles.into_iter().collect(),
                    warnings: warnings.into_iter().collect(),
                },
            )
        };
        let mut checks: BTreeMap<_, _> = harmed.into_iter().map(check).collect();
        let staying = self.staying(control, voters, now);
        let majority = voters.all.len() / 2 + 1;
        for &voter in staying.up_to_date.iter().filter(|voter| staying.others_up_to_date(**voter) < majority)
        {
            let check = checks.entry(voter).or_default();
            let left = staying.others_up_to_date(voter);
            let all = voters.all.len();
            let list = if all > majority { &mut check.obstacles } else { &mut check.warnings };
            list.push(format!(
                "the metadata quorum would have {left} of its {all} voters, which is no majority"
            ));
        }
        checks
    }

    /// Returns `voters`, in which those that are about to stop do not count as up to date. A voter that is
    /// also a broker is judged by its registration, which shows its death sooner than Raft does.
    fn staying(&self, control: ReplicationControl<'_>, voters: &Voters, now: Timestamp) -> Voters {
        let is_leaving = |voter: BrokerId| match control.image.cluster.broker(voter) {
            Some(broker) => !broker.is_active(),
            None => self.allowed.get(&voter).is_some_and(|at| now.millis_since(*at) < LEAVING_MS),
        };
        let up_to_date = voters.up_to_date.iter().copied().filter(|voter| !is_leaving(*voter)).collect();
        Voters { all: voters.all.clone(), up_to_date }
    }

    /// Handles the request of `node` to stop, and returns the reasons why it should wait. If there are none,
    /// its broker is marked as shutting down at once, so that two stops cannot race. If all nodes wait to
    /// stop, all are marked together: each controller then sees in the metadata that the other brokers still
    /// need its vote.
    pub fn request(
        &mut self,
        control: ReplicationControl<'_>,
        voters: &Voters,
        node: BrokerId,
        now: Timestamp,
    ) -> ControlResult<Vec<String>> {
        let cluster = &control.image.cluster;
        let epoch = |id: BrokerId| cluster.broker(id).map(|broker| broker.epoch);
        self.waiting
            .retain(|id, (at, asked_in)| now.millis_since(*at) < WAITING_MS && *asked_in == epoch(*id));
        self.allowed.retain(|_, at| now.millis_since(*at) < LEAVING_MS);
        self.waiting.insert(node, (now, epoch(node)));
        let brokers = cluster.brokers().filter(|broker| broker.is_active() && cluster.broker(node).is_some());
        let peers =
            self.staying(control, voters, now).up_to_date.into_iter().filter(|_| voters.all.contains(&node));
        // If all brokers or all controllers wait to stop, waiting cannot help, so they may all stop.
        let all: BTreeSet<_> = brokers.map(|broker| broker.id).chain(peers).chain([node]).collect();
        let all_wait = all.iter().all(|other| self.waiting.contains_key(other));
        let obstacles = self
            .check(control, voters, now)
            .remove(&node)
            .filter(|_| !all_wait)
            .unwrap_or_default()
            .obstacles;
        if !obstacles.is_empty() {
            return ControlResult::atomic(Vec::new(), obstacles);
        }
        let leaving = if all_wait { all } else { BTreeSet::from([node]) };
        self.allowed.extend(leaving.iter().map(|id| (*id, now)));
        let running = leaving.iter().filter_map(|id| cluster.broker(*id)).filter(|broker| broker.is_active());
        let changes =
            running.map(|broker| BrokerChanged { shutting_down: Some(true), ..BrokerChanged::of(broker) });
        ControlResult::atomic(changes.map(MetadataRecord::BrokerChanged).collect(), obstacles)
    }
}
