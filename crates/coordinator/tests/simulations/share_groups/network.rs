//! Time, chance and the messages between all parts.

use std::collections::BTreeMap;

use klamm_coordinator::group::GroupRequest;
use klamm_coordinator::share::partition::{AcquireMode, AcquiredRange, Now};
use klamm_coordinator::share::state::{StateOperation, StateOutcome};
use klamm_coordinator::share::{DeadLetterRange, StateError};
use klamm_types::{SplitMix64, Timestamp};

use super::history::StateId;

/// The wall time at which the simulation begins.
const WALL: i64 = 1_766_000_000_000;
/// After this time a request without a response is sent again, or given up.
pub(crate) const TIMEOUT_MS: i64 = 200;
/// The longest time that a message takes.
pub(crate) const DELAY_MAX_MS: i64 = 3000;

pub(crate) type MemberId = u64;
/// Identifies one load of the share partition, by any leader.
pub(crate) type LoadId = u64;
/// The first offset, the last offset and the types.
pub(crate) type Acknowledged = (i64, i64, Vec<i8>);

/// The sender of an operation on the stored state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StateSender {
    Read(LoadId),
    /// A leader's write, with its number.
    Write(LoadId, u64),
    /// A group's change, with its number. Changes are numbered in the order in which they begin.
    Change(u64),
}

#[derive(Clone, Debug)]
pub(crate) struct StateRequest {
    pub(crate) sender: StateSender,
    pub(crate) partition: i32,
    pub(crate) operation: StateOperation,
}

#[derive(Clone, Debug)]
pub(crate) enum LeaderRequest {
    Fetch(AcquireMode, u64),
    Acknowledge(Vec<Acknowledged>),
    /// The member's connection has ended.
    Close,
}

#[derive(Clone, Debug)]
pub(crate) enum Message {
    /// A request to the group coordinator, from a member or else from a broker.
    Group(Option<MemberId>, Box<GroupRequest>),
    State(StateRequest),
    StateResponse(StateRequest, Result<StateOutcome, StateError>),
    /// A request to the leader of this epoch.
    Leader(i32, MemberId, LeaderRequest),
    Fetched(MemberId, Vec<AcquiredRange>),
    DeadLetter(LoadId, StateId, DeadLetterRange),
    DeadLetterWritten(LoadId, DeadLetterRange),
}

pub(crate) struct Network {
    pub(crate) time: i64,
    pub(crate) random: SplitMix64,
    pub(crate) has_faults: bool,
    /// The messages under way, by the time of their arrival.
    messages: BTreeMap<(i64, u64), Message>,
    last_id: u64,
    /// How often each kind of event has happened, which shows that the checks had something to check.
    pub(crate) events: BTreeMap<&'static str, u64>,
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        let random = SplitMix64::new(seed);
        Self {
            time: 0,
            random,
            has_faults: true,
            messages: BTreeMap::new(),
            last_id: 0,
            events: BTreeMap::new(),
        }
    }

    pub(crate) fn now(&self) -> Now {
        Now { monotonic: Timestamp(self.time), wall: Timestamp(self.wall()) }
    }

    pub(crate) fn wall(&self) -> i64 {
        WALL + self.time
    }

    pub(crate) fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(crate) fn below(&mut self, end: i64) -> i64 {
        self.random.below(end.cast_unsigned()).cast_signed()
    }

    /// True in one of `cases` calls, as long as there are faults.
    pub(crate) fn fails(&mut self, cases: u64) -> bool {
        self.has_faults && self.random.one_in(cases)
    }

    pub(crate) fn count(&mut self, event: &'static str) {
        *self.events.entry(event).or_default() += 1;
    }

    pub(crate) fn send(&mut self, message: Message) {
        if self.fails(15) {
            self.send_once(message.clone());
        }
        if !self.fails(15) {
            self.send_once(message);
        }
    }

    /// Sends a message that is neither lost nor doubled.
    pub(crate) fn send_once(&mut self, message: Message) {
        let longest = if self.fails(10) { DELAY_MAX_MS } else { 20 };
        let arrival = self.time + self.below(longest);
        let id = self.new_id();
        self.messages.insert((arrival, id), message);
    }

    pub(crate) fn receive(&mut self) -> Option<Message> {
        Some(self.messages.first_entry().filter(|first| first.key().0 <= self.time)?.remove())
    }
}
