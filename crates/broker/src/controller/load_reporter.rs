//! Reports to the controller what its planner needs: the sizes of logs and disks, and the progress of moves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use klamm_pb::controller::v1 as pb;
use klamm_rpc::NodeAddress;
use klamm_types::TopicId;
use tokio::time::Instant;

use super::client::ControllerClient;
use crate::blocking::run_blocking;
use crate::peers::BrokerPeers;
use crate::replica_manager::ReplicaManager;
use crate::replication::fetcher::MoveThrottle;
use crate::scan_pause::rare_scan_pause;

/// The time between two complete reports.
const COMPLETE_INTERVAL: Duration = Duration::from_secs(10);
/// The time between two reports while replicas move.
const MOVING_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two searches of all replicas for alarms on an idle broker.
const IDLE_ALARMS_INTERVAL: Duration = Duration::from_secs(60);
/// The timeout of a report, including the search for a controller.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The counters at the time of a report. The next report has the differences.
struct Totals {
    at: Instant,
    copied_bytes: u64,
}

/// The task that sends the reports. It also does the broker's other infrequent work: it closes unused
/// connections and searches for alarms.
pub(crate) struct LoadReporter<'a> {
    pub(crate) replicas: &'a Arc<ReplicaManager>,
    pub(crate) controller: &'a ControllerClient,
    pub(crate) peers: &'a BrokerPeers,
    pub(crate) move_throttle: &'a MoveThrottle,
    pub(crate) search_alarms: Box<dyn Fn() + Send + 'a>,
    /// Gets the addresses of the voters after each report, and whether this node has no vote.
    pub(crate) on_voters: Box<dyn FnMut(Vec<NodeAddress>, bool) + Send + 'a>,
}

impl<'a> LoadReporter<'a> {
    /// Reports for as long as the result is polled. The future is boxed, so that it is compiled in this crate
    /// and not in the caller's.
    pub(crate) fn start(self) -> BoxFuture<'a, ()> {
        Box::pin(self.run())
    }

    async fn run(mut self) {
        let totals = || Totals { at: Instant::now(), copied_bytes: self.move_throttle.copied_bytes() };
        let mut last = totals();
        let mut complete_due = Instant::now();
        let mut searched_alarms = None;
        let node = self.replicas.node_id();
        loop {
            let is_complete = Instant::now() >= complete_due;
            let replicas = Arc::clone(self.replicas);
            let image = replicas.image();
            // A hung disk keeps this broker from reporting, so the planner does not move replicas to it.
            let Ok(mut report) = run_blocking(move || sizes(&replicas, is_complete)).await else {
                return;
            };
            let now = totals();
            report.window_ms = u32::try_from((now.at - last.at).as_millis()).unwrap_or(u32::MAX);
            report.copied_bytes = now.copied_bytes - last.copied_bytes;
            last = now;
            if is_complete {
                complete_due = last.at + COMPLETE_INTERVAL;
            }
            let is_idle = self.replicas.idleness.is_idle();
            if is_idle {
                self.controller.close_standby_connections();
                self.peers.close_unused_connections();
            }
            let alarms_interval = if is_idle { IDLE_ALARMS_INTERVAL } else { Duration::ZERO };
            let alarms_interval =
                alarms_interval.max(rare_scan_pause(image.topics.load(node).replicas as usize));
            if is_complete && searched_alarms.is_none_or(|at| last.at >= at + alarms_interval) {
                searched_alarms = Some(last.at);
                (self.search_alarms)();
            }
            // A failed report is not retried, since the next one follows.
            if let Ok(response) = self.controller.call(report, REQUEST_TIMEOUT).await {
                self.move_throttle.set_rate(response.move_bytes_per_second);
                complete_due = if response.wants_complete { last.at } else { complete_due };
                let voters: Vec<_> =
                    response.voters.iter().filter_map(|address| address.parse().ok()).collect();
                self.controller.learn_voters(&voters);
                (self.on_voters)(voters, response.is_no_voter);
            }
            tokio::time::sleep_until(last.at + MOVING_INTERVAL).await;
            if image.topics.counts().reassigning == 0 {
                self.move_throttle.forget_partitions();
                // New metadata may be the start of a move, a new topic or a new controller.
                let changed = self.peers.metadata.applied_past(image.provenance.last_offset);
                let _ = tokio::time::timeout_at(complete_due, changed).await;
            }
        }
    }
}

/// A report of the logs and disks.
fn sizes(replicas: &ReplicaManager, is_complete: bool) -> pb::ReportLoadRequest {
    let image = replicas.image();
    let node = replicas.node_id();
    let mut by_topic: BTreeMap<TopicId, pb::TopicSizes> = BTreeMap::new();
    let has_sizes = is_complete || image.topics.counts().reassigning > 0;
    for (topic, id, known) in image.topics.partitions().take_while(|_| has_sizes) {
        let is_led = known.leader == Some(node) && (is_complete || known.is_reassigning());
        if !is_led && !known.adding.contains(&node) {
            continue;
        }
        let Ok(replica) = replicas.partition(topic.id, id) else { continue };
        let new =
            || pb::TopicSizes { topic_id: Bytes::copy_from_slice(&topic.id.0), ..pb::TopicSizes::default() };
        let sizes = by_topic.entry(topic.id).or_insert_with(new);
        sizes.partition_ids.push(id.0);
        sizes.bytes.push(replica.log().size_bytes());
    }
    let space = replicas.log_dirs().space();
    let (with_records, empty) = replicas.trash_contents();
    let encode = |ids: &[TopicId]| ids.iter().map(|id| Bytes::copy_from_slice(&id.0)).collect();
    pb::ReportLoadRequest {
        broker_epoch: replicas.broker_epoch().0,
        capacity_bytes: space.total,
        // The trash counts as free space, since it is deleted before the disk fills. So no replica has to
        // move because of it.
        free_bytes: space.available.saturating_add(replicas.log_dirs().trash_bytes()).min(space.total),
        is_cordoned: replicas.log_dirs().is_cordoned(),
        is_complete,
        sizes: by_topic.into_values().collect(),
        trashed_with_records: encode(&with_records),
        trashed_empty: encode(&empty),
        ..pb::ReportLoadRequest::default()
    }
}
