//! The active controller: session streams that renew sessions, and a task that decides. Records are committed at once.

use std::collections::VecDeque;

use klamm_control::{
    ClusterControl, ControlConfig, ControlResult, Evidence, FeatureControl, HeartbeatRequest, Liveness,
    NewTopic, RecoveryVerdict, RegisterRequest, Renewals, ReplicationControl, Suspicion,
};
use klamm_metadata::{
    DirectoryId, Endpoint, IncarnationId, MetadataDelta, MetadataImage, MetadataProvenance, SecurityProtocol,
};
use klamm_types::{BrokerId, QuorumId, SplitMix64, Timestamp};

use super::machines::{CONTROLLER, Fault, Machines, Message};
use crate::quorum::AnySetting;

const TICK_MS: i64 = 50;

pub(super) struct Controller {
    pub(super) committed: MetadataImage,
    /// Until then, the deciding task works on a mass of metadata.
    pub(super) busy_until: Timestamp,
    config: ControlConfig,
    liveness: Liveness,
    renewals: Renewals,
    mailbox: VecDeque<Message>,
    next_tick: Timestamp,
    has_stream_ended: bool,
}

impl Controller {
    /// A controller with these brokers, registered and unfenced. Each `rack_size` of them share a rack.
    pub(super) fn with_brokers(brokers: &[BrokerId], rack_size: usize) -> Self {
        let now = Timestamp(0);
        let config = ControlConfig::default();
        let committed = MetadataImage::empty();
        let mut this = Self {
            liveness: Liveness::take_over(&committed, &config, now),
            committed,
            config,
            busy_until: now,
            renewals: Renewals::default(),
            mailbox: VecDeque::new(),
            next_tick: now,
            has_stream_ended: false,
        };
        this.commit(FeatureControl::new(&this.committed, &this.config).bootstrap(QuorumId([1; 16])));
        for (index, &broker) in brokers.iter().enumerate() {
            let request =
                RegisterRequest { rack: Some((index / rack_size).to_string()), ..registration(broker) };
            let epoch = this
                .decide(now, |control, liveness| control.register(liveness, &request).expect("it is new"))
                .epoch;
            let applied = this.committed.provenance.last_offset;
            let request =
                HeartbeatRequest { broker, epoch, applied, want_fence: false, want_shutdown: false };
            this.decide(now, |control, liveness| {
                control.heartbeat(liveness, &request).expect("it is registered")
            });
        }
        this
    }

    /// Creates a topic with three replicas.
    pub(super) fn create_topic(&mut self, name: String, partitions: i32, chance: &mut SplitMix64) {
        let topic = NewTopic {
            name,
            partitions: Some(partitions),
            replication_factor: Some(3),
            ..NewTopic::default()
        };
        let created = ReplicationControl::new(&self.committed, &self.config).create_topics(
            &[topic],
            &AnySetting,
            chance,
        );
        self.commit(created).remove(0).expect("the topic is new");
    }

    pub(super) fn has_fenced(&self, broker: BrokerId) -> bool {
        self.committed.cluster.broker(broker).is_some_and(|broker| broker.fenced)
    }

    /// Runs for a millisecond.
    pub(super) fn step(&mut self, machines: &mut Machines) {
        let now = machines.now;
        if let Some((broker, Fault::Killed)) = machines.fault
            && !std::mem::replace(&mut self.has_stream_ended, true)
        {
            let epoch = self.committed.cluster.broker(broker).expect("it is registered").epoch;
            machines.send(broker, CONTROLLER, Message::Evidence((broker, epoch), Evidence::StreamEnded));
        }
        if now >= self.next_tick.max(self.busy_until) {
            self.next_tick = now.plus_millis(TICK_MS);
            self.decide(now, |control, liveness| control.fence_silent(liveness));
        }
        while let Some(message) = machines.receive(CONTROLLER) {
            if let Message::Heartbeat { request, condition, sent } = message
                && let Some(response) = self.renewals.on_heartbeat(&self.committed, &request, condition, now)
            {
                machines.send(CONTROLLER, request.broker, Message::HeartbeatResponse { sent, response });
            } else {
                self.mailbox.push_back(message);
            }
        }
        while let Some(message) = self.mailbox.pop_front_if(|_| now >= self.busy_until) {
            self.on_mail(message, machines);
        }
    }

    fn on_mail(&mut self, message: Message, machines: &mut Machines) {
        let now = machines.now;
        if let Message::Heartbeat { request, condition, sent } = message {
            let response = self.decide(now, |control, liveness| {
                let decided = match condition.hears_no_peer {
                    true => control.heartbeat_of_isolated(liveness, &request),
                    false => control.heartbeat(liveness, &request),
                };
                decided.expect("it is registered")
            });
            machines.send(CONTROLLER, request.broker, Message::HeartbeatResponse { sent, response });
        } else if let Message::Evidence(peer @ (broker, epoch), evidence) = message {
            self.renewals.sync(&mut self.liveness, &self.committed, now);
            match self.liveness.on_evidence(&self.committed, broker, epoch, evidence, now) {
                Suspicion::Dead => self.decide(now, |control, liveness| control.fence(liveness, broker)),
                // Only the stream of a killed broker ends.
                Suspicion::Probe { at } => {
                    let refused = Message::Evidence(peer, Evidence::ProbeRefused);
                    machines.deliver_at(at.plus_millis(machines.round_trip_ms), CONTROLLER, refused);
                }
                Suspicion::None | Suspicion::TooManyDown => {}
            }
        }
    }

    fn decide<T>(
        &mut self,
        now: Timestamp,
        decide: impl FnOnce(ClusterControl<'_>, &mut Liveness) -> ControlResult<T>,
    ) -> T {
        self.renewals.sync(&mut self.liveness, &self.committed, now);
        let next_offset = self.committed.provenance.last_offset.next();
        let result =
            decide(ClusterControl::new(&self.committed, &self.config, next_offset, now), &mut self.liveness);
        self.commit(result)
    }

    fn commit<T>(&mut self, result: ControlResult<T>) -> T {
        let (entries, response) = result.into_entries();
        for records in entries {
            let mut delta = MetadataDelta::new(self.committed.clone());
            records.iter().for_each(|record| delta.replay(record).expect("a decision can be replayed"));
            let last_offset = self.committed.provenance.last_offset.next();
            self.committed = delta.apply(MetadataProvenance { last_offset, last_epoch: 1 });
        }
        response
    }
}

fn registration(broker: BrokerId) -> RegisterRequest {
    let endpoint = Endpoint {
        listener: "PLAINTEXT".to_owned(),
        host: format!("broker-{broker}"),
        port: 9092,
        security_protocol: SecurityProtocol::Plaintext,
    };
    let id = i128::from(broker.0).to_be_bytes();
    RegisterRequest {
        broker,
        incarnation: IncarnationId(id),
        directory: DirectoryId(id),
        endpoints: vec![endpoint],
        rack: None,
        features: ControlConfig::default().features,
        cordoned: false,
        marker_epoch: None,
        verdict: RecoveryVerdict::Clean,
    }
}
