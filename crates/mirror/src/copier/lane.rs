//! A *lane* has the fetches from one broker of the source: its fetch session (KIP-227), and the appends that
//! its responses have caused. Its *members* are the partitions that are fetched from that broker.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_types::TopicPartition;

/// A lane fetches again while fewer appends than this are in flight.
const APPENDS_IN_FLIGHT_MAX: usize = 16;
/// A broker looks at every partition of a session for each request. So a lane that has caught up waits this
/// long for each partition, which also lets the copy's leaders sync more records at once.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(10);
const PAUSE_MIN: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(super) struct Lane {
    members: BTreeSet<TopicPartition>,
    /// The members whose fetch offsets the session does not know yet.
    moved: Vec<TopicPartition>,
    /// Whether the session has the current members.
    is_current: bool,
    /// Zero if the broker has granted no session.
    session_id: i32,
    next_epoch: i32,
    /// The last member that got records. A full request begins after it, so that each gets its turn.
    last_served: Option<TopicPartition>,
    is_fetching: bool,
    pause: Duration,
    appends_in_flight: usize,
    bytes_in_flight: usize,
    /// Whether the session names its topics by id.
    pub(super) has_topic_ids: bool,
}

/// The parts of a request that a lane decides.
pub(super) struct LaneRequest {
    pub(super) pause: Duration,
    pub(super) session_id: i32,
    /// Zero opens a session, and replaces the earlier one.
    pub(super) session_epoch: i32,
    pub(super) partitions: Vec<TopicPartition>,
}

impl Lane {
    pub(super) fn add(&mut self, at: TopicPartition) {
        self.members.insert(at);
        self.is_current = false;
    }

    pub(super) fn remove(&mut self, at: &TopicPartition) {
        self.members.remove(at);
        self.is_current = false;
    }

    pub(super) fn members(&self) -> &BTreeSet<TopicPartition> {
        &self.members
    }

    /// Returns the next request, unless one is pending or the responses to earlier ones still take too much
    /// memory.
    pub(super) fn next_request(&mut self, response_bytes_max: usize) -> Option<LaneRequest> {
        let is_full =
            self.appends_in_flight >= APPENDS_IN_FLIGHT_MAX || self.bytes_in_flight >= 2 * response_bytes_max;
        if self.is_fetching || is_full || self.members.is_empty() {
            return None;
        }
        self.is_fetching = true;
        let mut partitions = std::mem::take(&mut self.moved);
        if !self.is_current || self.session_id == 0 {
            partitions = self.members.iter().cloned().collect();
            let served = partitions.partition_point(|at| Some(at) <= self.last_served.as_ref());
            partitions.rotate_left(served);
            self.next_epoch = 0;
            self.is_current = true;
        }
        Some(LaneRequest {
            pause: self.pause,
            session_id: self.session_id,
            session_epoch: self.next_epoch,
            partitions,
        })
    }

    /// `has_more` is whether the response was so large that the broker probably has more records.
    pub(super) fn on_response(&mut self, session_id: i32, throttle: Duration, has_more: bool) {
        self.is_fetching = false;
        self.session_id = session_id;
        self.next_epoch = self.next_epoch.checked_add(1).unwrap_or(1);
        let members = u32::try_from(self.members.len()).unwrap_or(u32::MAX);
        let pause = if has_more { Duration::ZERO } else { PAUSE_MIN + PAUSE_PER_PARTITION * members };
        self.pause = pause.max(throttle);
    }

    pub(super) fn on_error(&mut self) {
        self.is_fetching = false;
        self.session_id = 0;
    }

    pub(super) fn on_moved(&mut self, at: &TopicPartition) {
        self.moved.push(at.clone());
        self.last_served = Some(at.clone());
    }

    pub(super) fn on_append_sent(&mut self, bytes: usize) {
        self.appends_in_flight += 1;
        self.bytes_in_flight += bytes;
    }

    pub(super) fn on_append_ended(&mut self, bytes: usize) {
        self.appends_in_flight -= 1;
        self.bytes_in_flight -= bytes;
    }
}
