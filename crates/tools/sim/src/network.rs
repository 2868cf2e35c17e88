//! The simulated network, which delays, loses and duplicates messages, and whose links can be cut for a
//! while.

use std::collections::BTreeMap;

use crate::chance::Chance;
use crate::message::{Address, Message};
use crate::scenario::Scenario;

#[derive(Debug, Default)]
pub(crate) struct Network {
    /// Interrupted links, each with the end of the interruption in microseconds.
    cuts: BTreeMap<(Address, Address), u64>,
    healed: bool,
}

impl Network {
    pub(crate) fn cut(&mut self, from: Address, to: Address, until_us: u64) {
        let until = self.cuts.entry((from, to)).or_default();
        *until = until_us.max(*until);
    }

    /// Whether any link is cut.
    pub(crate) fn is_cut(&self, now_us: u64) -> bool {
        self.cuts.values().any(|until| *until > now_us)
    }

    /// Ends all faults of the network.
    pub(crate) fn heal(&mut self) {
        self.healed = true;
        self.cuts.clear();
    }

    pub(crate) fn is_cut_between(&self, from: Address, to: Address, now_us: u64) -> bool {
        self.cuts.get(&(from, to)).is_some_and(|until| *until > now_us)
    }

    /// After which delays, in microseconds, a message arrives: never, once or twice.
    pub(crate) fn route(
        &self,
        message: &Message,
        is_cut: bool,
        scenario: &Scenario,
        chance: &mut Chance,
    ) -> Vec<u64> {
        let (low, high) = scenario.delay_us;
        let delay = chance.range(low, high);
        if self.healed {
            return vec![delay];
        }
        if is_cut || chance.per_mille(scenario.loss) {
            return Vec::new();
        }
        // The transport delivers a proposal at most once. Only the replica itself sends one again.
        let once = matches!(message, Message::Propose { .. });
        if !once && chance.per_mille(scenario.duplication) {
            return vec![delay, delay + chance.range(0, 50 * high)];
        }
        vec![delay]
    }
}
