//! A fourth world, in which slow nodes on slow links watch each other.
//!
//! The brokers' [`klamm_replica::silence`] and the controller's decisions are real. A run first has only CPU quotas,
//! long links and a controller that is busy with metadata: no broker may be fenced or lose its lease. Then one broker
//! gets a fault. It must be fenced in time, and be unfenced after the fault has ended.

mod broker;
mod controller;
mod machines;
pub(crate) mod rack_loss;

use klamm_types::{BrokerId, Timestamp};

use self::broker::Broker;
use self::controller::Controller;
use self::machines::{CONTROLLER, Fault, Machines};
use crate::chance::Chance;
use crate::outcome::Outcome;

/// From this time on, all brokers must have leases.
const STARTED: Timestamp = Timestamp(2_000);
/// The time that a broker has to return after its fault, in milliseconds.
const RETURN_MS: i64 = 6_000;

pub(crate) struct Run {
    machines: Machines,
    controller: Controller,
    brokers: Vec<Broker>,
    victim: BrokerId,
    /// Whether the victim has had its fault.
    was_faulty: bool,
}

impl Run {
    pub(crate) fn new(seed: u64) -> Self {
        let mut chance = Chance::new(seed);
        let ids: Vec<_> = (1..).map(BrokerId).take(chance.range(3, 5) as usize).collect();
        let victim = ids[chance.range(0, ids.len() as u64 - 1) as usize];
        let controller = Controller::with_brokers(&ids, ids.len());
        let brokers = ids.iter().map(|id| Broker::new(*id, &controller.committed)).collect();
        Self {
            machines: Machines::new(&ids, STARTED, chance),
            controller,
            brokers,
            victim,
            was_faulty: false,
        }
    }

    pub(crate) fn run(mut self) -> Outcome {
        self.pass(6_000);
        let busy_ms = self.machines.draw(0, 8_000);
        self.controller.busy_until = self.machines.now.plus_millis(busy_ms);
        let calm_ms = self.machines.draw(9_000, 10_000);
        self.pass(calm_ms);

        let fault = Fault::ALL[self.machines.chance.range(0, Fault::ALL.len() as u64 - 1) as usize];
        self.machines.fault = Some((self.victim, fault));
        self.was_faulty = true;
        let limit_ms = self.detection_limit_ms(fault);
        self.pass(limit_ms);
        assert!(self.controller.has_fenced(self.victim), "no fence in {limit_ms} ms: {}", self.machines);
        self.pass(3_000);
        assert!(!self.victim_has_lease(), "a fenced broker keeps its lease: {}", self.machines);

        // A killed process does not return.
        if fault != Fault::Killed {
            self.machines.fault = None;
            self.pass(RETURN_MS);
            assert!(self.victim_has_lease(), "no return after {fault:?}: {}", self.machines);
        }
        let virtual_us = self.machines.now.0.unsigned_abs() * 1_000;
        Outcome { steps: self.machines.messages, virtual_us, ..Outcome::default() }
    }

    /// The time within which the controller must decide to fence the victim.
    fn detection_limit_ms(&self, fault: Fault) -> i64 {
        let link_ms = self.machines.round_trip_ms;
        match (fault, self.machines.has_quotas()) {
            (Fault::CutFromController, _) => 10_000,
            (Fault::Hung, _) => 3_000 + link_ms,
            (Fault::Killed, false) => 50 + link_ms * 4,
            (_, false) => 800 + link_ms * 10,
            (_, true) => 3_000 + link_ms * 5,
        }
    }

    fn victim_has_lease(&self) -> bool {
        self.brokers.iter().any(|broker| broker.id == self.victim && broker.has_lease(self.machines.now))
    }

    fn pass(&mut self, millis: i64) {
        for _ in 0..millis {
            self.machines.advance();
            if self.machines.runs(CONTROLLER) {
                self.controller.step(&mut self.machines);
            }
            for broker in &mut self.brokers {
                if self.machines.runs(broker.id) {
                    broker.step(&mut self.machines, &self.controller.committed);
                }
            }
            self.brokers.iter().for_each(|broker| self.check(broker));
        }
    }

    fn check(&self, broker: &Broker) {
        let machines = &self.machines;
        let has_lease = broker.has_lease(machines.now);
        let is_fenced = self.controller.has_fenced(broker.id);
        if broker.id != self.victim || !self.was_faulty {
            assert!(!is_fenced, "broker {} is fenced without a fault: {machines}", broker.id);
            assert!(
                has_lease || machines.now < STARTED,
                "broker {} has lost its lease: {machines}",
                broker.id
            );
        } else if machines.has(broker.id, Fault::CutFromController) {
            assert!(!(is_fenced && has_lease), "a lease outlasts its session: {machines}");
        } else if machines.has(broker.id, Fault::Stopped) {
            assert!(!(is_fenced && has_lease), "a fenced broker would lead if it continued: {machines}");
        }
    }
}
