//! The time, the CPU quotas, the links and the fault of one run.

use std::collections::BTreeMap;
use std::fmt;

use klamm_control::{BrokerCondition, Evidence, HeartbeatRequest, HeartbeatResponse};
use klamm_replica::silence::{PeerId, PingResponse};
use klamm_types::{BrokerId, Timestamp};

use crate::chance::Chance;

pub(super) const CONTROLLER: BrokerId = BrokerId(0);
/// The default period of a CPU quota on Linux.
const PERIOD_MS: i64 = 100;
/// The pause of TCP before a lost packet is sent again.
const RETRANSMISSION_MS: i64 = 200;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    Killed,
    /// All threads stand still.
    Stopped,
    /// Only the thread for pings and heartbeats runs.
    Hung,
    CutOff,
    CutFromBrokers,
    CutFromController,
}

impl Fault {
    pub(super) const ALL: [Self; 6] = [
        Self::Killed,
        Self::Stopped,
        Self::Hung,
        Self::CutOff,
        Self::CutFromBrokers,
        Self::CutFromController,
    ];
}

/// A response has the time at which its request was sent.
#[derive(Clone, Copy, Debug)]
pub(super) enum Message {
    Ping { from: BrokerId, sent: Timestamp },
    PingResponse { from: PeerId, sent: Timestamp, response: PingResponse },
    Heartbeat { request: HeartbeatRequest, condition: BrokerCondition, sent: Timestamp },
    HeartbeatResponse { sent: Timestamp, response: HeartbeatResponse },
    Evidence(PeerId, Evidence),
}

struct Machine {
    /// How long it runs in each period, once it is overloaded.
    quota_ms: i64,
    /// When the overload begins, and with it the first period.
    overloaded_at: Timestamp,
    /// A long system call has used up the quota until then.
    in_debt_until: Timestamp,
    /// By the time of arrival and the order of sending.
    inbox: BTreeMap<(Timestamp, u64), Message>,
}

pub(super) struct Machines {
    pub(super) now: Timestamp,
    pub(super) chance: Chance,
    pub(super) round_trip_ms: i64,
    pub(super) fault: Option<(BrokerId, Fault)>,
    pub(super) messages: u64,
    machines: BTreeMap<BrokerId, Machine>,
}

impl Machines {
    /// No machine is overloaded before `calm_until`.
    pub(super) fn new(brokers: &[BrokerId], calm_until: Timestamp, mut chance: Chance) -> Self {
        let round_trip_ms = [0, 0, 0, 20, 120, 300][chance.range(0, 5) as usize];
        let has_quotas = chance.per_mille(750);
        let mut machine = || Machine {
            quota_ms: if has_quotas {
                [10, 10, 20, 50, PERIOD_MS][chance.range(0, 4) as usize]
            } else {
                PERIOD_MS
            },
            overloaded_at: calm_until.plus_millis(chance.range(0, 3_000).cast_signed()),
            in_debt_until: Timestamp(0),
            inbox: BTreeMap::new(),
        };
        let machines = brokers.iter().chain([&CONTROLLER]).map(|id| (*id, machine())).collect();
        Self { now: Timestamp(0), chance, round_trip_ms, fault: None, messages: 0, machines }
    }

    /// Removes all CPU quotas, and makes the links short.
    pub(super) fn without_limits(mut self) -> Self {
        self.round_trip_ms = 2;
        self.machines.values_mut().for_each(|machine| machine.quota_ms = PERIOD_MS);
        self
    }

    pub(super) fn draw(&mut self, low: u64, high: u64) -> i64 {
        self.chance.range(low, high).cast_signed()
    }

    /// Lets a millisecond pass. Now and then, a machine with a small quota misses up to three whole periods.
    pub(super) fn advance(&mut self) {
        self.now = self.now.plus_millis(1);
        for machine in self.machines.values_mut().filter(|machine| machine.quota_ms <= 20) {
            let begins_period = self.now.millis_since(machine.overloaded_at) % PERIOD_MS == 0;
            if begins_period
                && self.now > machine.in_debt_until.max(machine.overloaded_at)
                && self.chance.per_mille(50)
            {
                machine.in_debt_until =
                    self.now.plus_millis(PERIOD_MS * self.chance.range(1, 3).cast_signed());
            }
        }
    }

    pub(super) fn has_quotas(&self) -> bool {
        self.machines.values().any(|machine| machine.quota_ms < PERIOD_MS)
    }

    pub(super) fn has(&self, node: BrokerId, fault: Fault) -> bool {
        self.fault == Some((node, fault))
    }

    /// A hung broker does no work, and so does not use up its quota.
    pub(super) fn is_overloaded(&self, node: BrokerId) -> bool {
        let machine = &self.machines[&node];
        machine.quota_ms < PERIOD_MS && self.now >= machine.overloaded_at && !self.has(node, Fault::Hung)
    }

    pub(super) fn runs(&self, node: BrokerId) -> bool {
        let machine = &self.machines[&node];
        let has_quota = self.now >= machine.in_debt_until
            && self.now.millis_since(machine.overloaded_at) % PERIOD_MS < machine.quota_ms;
        (has_quota || !self.is_overloaded(node))
            && !self.has(node, Fault::Stopped)
            && !self.has(node, Fault::Killed)
    }

    /// A long link loses one ping in a hundred, which then arrives late.
    pub(super) fn send(&mut self, from: BrokerId, to: BrokerId, message: Message) {
        let cut =
            if [from, to].contains(&CONTROLLER) { Fault::CutFromController } else { Fault::CutFromBrokers };
        if [from, to].iter().any(|node| self.has(*node, Fault::CutOff) || self.has(*node, cut)) {
            return;
        }
        let is_lost =
            matches!(message, Message::Ping { .. }) && self.round_trip_ms > 100 && self.chance.per_mille(10);
        let again_ms = if is_lost { RETRANSMISSION_MS + self.round_trip_ms } else { 0 };
        self.deliver_at(self.now.plus_millis(self.round_trip_ms / 2 + again_ms), to, message);
    }

    pub(super) fn deliver_at(&mut self, at: Timestamp, to: BrokerId, message: Message) {
        self.messages += 1;
        self.machines.get_mut(&to).expect("a node of this run").inbox.insert((at, self.messages), message);
    }

    pub(super) fn receive(&mut self, node: BrokerId) -> Option<Message> {
        let first = self.machines.get_mut(&node)?.inbox.first_entry()?;
        (first.key().0 <= self.now).then(|| first.remove())
    }
}

impl fmt::Display for Machines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { now, round_trip_ms, fault, .. } = self;
        let quotas: Vec<_> = self.machines.values().map(|machine| machine.quota_ms).collect();
        write!(
            f,
            "at {now} ms, with fault {fault:?}, quotas {quotas:?} and a round trip of {round_trip_ms} ms"
        )
    }
}
