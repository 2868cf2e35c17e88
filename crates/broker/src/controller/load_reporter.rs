//! Reports to the controller what its planner needs: the sizes of logs and disks, and how producers fare during moves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use klamm_metadata::MetadataImage;
use klamm_pb::controller::v1 as pb;
use klamm_rpc::NodeAddress;
use klamm_types::{DurationCounts, TopicId};
use tokio::time::Instant;

use crate::ReplicaManager;
use crate::broker::Broker;
use crate::replica_manager::rare_scan_pause;

/// The time between two complete reports.
const COMPLETE_INTERVAL: Duration = Duration::from_secs(10);
/// The time between two reports while replicas move.
const MOVING_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two searches of all replicas for alarms on an idle broker.
const IDLE_ALARMS_INTERVAL: Duration = Duration::from_secs(60);
/// The timeout of a report, including the search for a controller.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// What the report before has counted up to.
struct Totals {
    at: Instant,
    copied_bytes: u64,
    produce: Option<DurationCounts>,
}

/// Reports for as long as it is polled. `produce_durations` gives the histogram of Produce requests since the start,
/// and `on_voters` gets the addresses of the voters after each report.
pub async fn report_loads(
    broker: &Broker,
    produce_durations: impl Fn() -> Option<DurationCounts>,
    mut on_voters: impl FnMut(Vec<NodeAddress>),
) {
    let totals = || Totals {
        at: Instant::now(),
        copied_bytes: broker.move_copied_bytes(),
        produce: produce_durations(),
    };
    let mut last = totals();
    let mut complete_due = Instant::now();
    let mut searched_alarms = None;
    let node = broker.replicas().node_id();
    loop {
        let is_complete = Instant::now() >= complete_due;
        let replicas = Arc::clone(broker.replicas());
        let image = replicas.image();
        // A disk that hangs keeps this broker from reporting, and so keeps the planner from counting on it.
        let Ok(mut report) = tokio::task::spawn_blocking(move || sizes(&replicas, is_complete)).await else {
            return;
        };
        let now = totals();
        add_window(&mut report, &last, &now);
        last = now;
        if is_complete {
            complete_due = last.at + COMPLETE_INTERVAL;
        }
        let is_idle = broker.replicas().idleness.is_idle();
        if is_idle {
            broker.controller().close_standby_connections();
            broker.peers.close_unused_connections();
        }
        let alarms_interval = if is_idle { IDLE_ALARMS_INTERVAL } else { Duration::ZERO };
        let alarms_interval = alarms_interval.max(rare_scan_pause(image.topics.load(node).replicas as usize));
        if is_complete && searched_alarms.is_none_or(|at| last.at >= at + alarms_interval) {
            searched_alarms = Some(last.at);
            // This records when each alarm began, even if no client asks for alarms.
            broker.alarms();
        }
        // A controller of an earlier release takes no reports. Others get the next one.
        if let Ok(response) = broker.controller().call(report, REQUEST_TIMEOUT).await {
            broker.move_throttle().set_rate(response.move_bytes_per_second);
            complete_due = if response.wants_complete { last.at } else { complete_due };
            let voters: Vec<_> = response.voters.iter().filter_map(|address| address.parse().ok()).collect();
            broker.controller().learn_voters(&voters);
            broker.is_no_voter.store(response.is_no_voter, Ordering::Relaxed);
            on_voters(voters);
        }
        tokio::time::sleep_until(last.at + MOVING_INTERVAL).await;
        if !has_moves(&image) {
            broker.move_throttle().forget_partitions();
            // New metadata may be the start of a move, a new topic or a new controller.
            let changed = broker.metadata().applied_past(image.provenance.last_offset);
            let _ = tokio::time::timeout_at(complete_due, changed).await;
        }
    }
}

fn has_moves(image: &MetadataImage) -> bool {
    image.topics.partitions().any(|(_, _, known)| !known.adding.is_empty())
}

/// A report of the logs and disks.
fn sizes(replicas: &ReplicaManager, is_complete: bool) -> pb::ReportLoadRequest {
    let image = replicas.image();
    let node = replicas.node_id();
    let mut by_topic: BTreeMap<TopicId, pb::TopicSizes> = BTreeMap::new();
    for (topic, id, known) in image.topics.partitions() {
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
    pb::ReportLoadRequest {
        broker_epoch: replicas.broker_epoch().0,
        capacity_bytes: space.total,
        free_bytes: space.available,
        is_cordoned: replicas.log_dirs().is_cordoned(),
        is_complete,
        sizes: by_topic.into_values().collect(),
        ..pb::ReportLoadRequest::default()
    }
}

fn add_window(report: &mut pb::ReportLoadRequest, last: &Totals, now: &Totals) {
    report.window_ms = u32::try_from((now.at - last.at).as_millis()).unwrap_or(u32::MAX);
    report.copied_bytes = now.copied_bytes - last.copied_bytes;
    let Some((before, after)) = last.produce.as_ref().zip(now.produce.as_ref()) else { return };
    let buckets = before.buckets.iter().zip(&after.buckets);
    report.produce_counts = buckets.map(|((_, before), (_, after))| after.saturating_sub(*before)).collect();
    let took = Duration::try_from_secs_f64(after.sum - before.sum).unwrap_or_default();
    report.produce_micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
}
