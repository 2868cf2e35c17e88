//! A cluster that consists of its metadata and the sizes of its logs.

use std::collections::{BTreeMap, BTreeSet};

use klamm_control::planner::{Forecast, LoadReport, Move, Planner, Step};
use klamm_control::*;
use klamm_metadata::*;
use klamm_types::*;

pub(crate) const GIB: u64 = 1 << 30;

struct AnySetting;

impl ConfigSchema for AnySetting {
    fn validate(&self, _: &ConfigResource, _: &str, _: &str) -> Result<(), ConfigValueError> {
        Ok(())
    }

    fn is_list(&self, _: &ConfigResource, _: &str) -> bool {
        false
    }

    fn default_value(&self, _: &ConfigResource, _: &str) -> Option<String> {
        None
    }
}

pub(crate) struct World {
    pub(crate) image: MetadataImage,
    pub(crate) config: ControlConfig,
    pub(crate) planner: Planner,
    pub(crate) voters: Voters,
    pub(crate) now: Timestamp,
    pub(crate) chance: SplitMix64,
    pub(crate) sizes: BTreeMap<(TopicId, PartitionId), u64>,
    /// 100,000 GiB for the others.
    pub(crate) capacities: BTreeMap<BrokerId, u64>,
    /// Brokers whose replicas do not catch up.
    pub(crate) stuck: BTreeSet<BrokerId>,
    /// In how many of 100 steps a replica catches up.
    pub(crate) speed: u64,
    pub(crate) started: Vec<Move>,
}

pub(crate) fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

impl World {
    /// A new cluster whose brokers, from 1 on, are in these racks; an empty name is none.
    pub(crate) fn new(seed: u64, racks: &[&str]) -> Self {
        let mut this = Self {
            image: MetadataImage::empty(),
            config: ControlConfig::default(),
            planner: Planner::default(),
            voters: Voters::default(),
            now: Timestamp(1_000_000),
            chance: SplitMix64::new(seed),
            sizes: BTreeMap::new(),
            capacities: BTreeMap::new(),
            stuck: BTreeSet::new(),
            speed: 100,
            started: Vec::new(),
        };
        this.commit(FeatureControl::new(&this.image, &this.config).bootstrap(QuorumId([1; 16])));
        (1..).zip(racks).for_each(|(id, rack)| this.add_broker(id, rack));
        this
    }

    pub(crate) fn control(&self) -> ReplicationControl<'_> {
        ReplicationControl::new(&self.image, &self.config)
    }

    pub(crate) fn commit<T>(&mut self, result: ControlResult<T>) -> T {
        let mut delta = MetadataDelta::new(self.image.clone());
        let (entries, response) = result.into_entries();
        for entry in entries {
            decode_batch(encode_batch(&entry))
                .unwrap()
                .iter()
                .for_each(|record| delta.replay(record).unwrap());
        }
        self.image = delta.apply(MetadataProvenance {
            last_offset: self.image.provenance.last_offset.next(),
            last_epoch: 1,
        });
        response
    }

    pub(crate) fn record(&mut self, record: MetadataRecord) {
        self.commit(ControlResult::atomic(vec![record], ()));
    }

    /// Also starts a broker again.
    pub(crate) fn add_broker(&mut self, id: i32, rack: &str) {
        self.record(MetadataRecord::BrokerRegistered(BrokerRegistration {
            id: BrokerId(id),
            epoch: BrokerEpoch(self.image.provenance.last_offset.next().0),
            incarnation: IncarnationId([1; 16]),
            directory: DirectoryId([1; 16]),
            endpoints: Vec::new(),
            rack: (!rack.is_empty()).then(|| rack.to_owned()),
            features: Vec::new(),
            fenced: false,
            shutting_down: false,
            cordoned: false,
            heard_in: None,
        }));
        self.commit(self.control().elect_leaderless());
    }

    pub(crate) fn kill(&mut self, id: i32) {
        let liveness = Liveness::take_over(&self.image, &self.config, self.now);
        self.commit(
            ClusterControl::new(&self.image, &self.config, Offset(0), self.now)
                .fence(&liveness, BrokerId(id)),
        );
    }

    pub(crate) fn create(
        &mut self,
        topic: NewTopic,
        mut size: impl FnMut(&mut SplitMix64) -> u64,
    ) -> TopicId {
        let result = ReplicationControl::new(&self.image, &self.config).create_topics(
            &[topic],
            &AnySetting,
            &mut self.chance,
        );
        let created = self.commit(result).remove(0).unwrap();
        for partition in (0..).map(PartitionId).take(created.partitions) {
            self.sizes.insert((created.id, partition), size(&mut self.chance));
        }
        created.id
    }

    /// A topic that the controller places, with a GiB in each partition.
    pub(crate) fn topic(&mut self, name: &str, partitions: i32, factor: i32) -> TopicId {
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            replication_factor: Some(factor),
            ..NewTopic::default()
        };
        self.create(topic, |_| GIB)
    }

    pub(crate) fn pinned_topic(&mut self, name: &str, assignments: &[&[i32]]) -> TopicId {
        let assignments =
            (0..).map(PartitionId).zip(assignments.iter().map(|replicas| ids(replicas))).collect();
        self.create(NewTopic { name: name.to_owned(), assignments, ..NewTopic::default() }, |_| GIB)
    }

    pub(crate) fn set(
        &mut self,
        resource: ConfigResource,
        key: &str,
        value: Option<&str>,
    ) -> Result<(), ConfigError> {
        let operation = value.map_or(ConfigOperation::Delete, |value| ConfigOperation::Set(value.to_owned()));
        let alter =
            AlterResource { resource, operations: vec![(key.to_owned(), operation)], replace_all: false };
        self.commit(ConfigurationControl::new(self.control(), &AnySetting).alter_configs(&[alter])).remove(0)
    }

    pub(crate) fn goal(&mut self, goal: Goal) {
        self.set(ConfigResource::Planner, &goal.key(), Some(&goal.value())).unwrap();
    }

    pub(crate) fn report(&mut self) {
        let mut by_broker: BTreeMap<BrokerId, (u64, Vec<_>)> = BTreeMap::new();
        for ((topic, id, known), bytes) in self.image.topics.partitions().zip(self.sizes.values()) {
            known
                .replicas
                .iter()
                .filter(|broker| !known.adding.contains(broker))
                .for_each(|broker| by_broker.entry(*broker).or_default().0 += bytes);
            known
                .leader
                .into_iter()
                .for_each(|broker| by_broker.entry(broker).or_default().1.push((topic.id, id, *bytes)));
            known
                .adding
                .iter()
                .for_each(|broker| by_broker.entry(*broker).or_default().1.push((topic.id, id, 0)));
        }
        for broker in self.image.cluster.brokers().filter(|broker| broker.is_active()) {
            let (used, sizes) = by_broker.remove(&broker.id).unwrap_or_default();
            let capacity_bytes = self.capacities.get(&broker.id).copied().unwrap_or(100_000 * GIB);
            let free_bytes = capacity_bytes.saturating_sub(used);
            let report = LoadReport {
                broker: broker.id,
                capacity_bytes,
                free_bytes,
                is_complete: true,
                sizes,
                window_ms: 1_000,
                copied_bytes: 0,
            };
            self.planner.on_load(ReplicationControl::new(&self.image, &self.config), &report, self.now);
        }
    }

    /// Leaders add the replicas that have caught up to their in-sync sets.
    pub(crate) fn catch_up(&mut self) {
        let member = |broker: &BrokerId| IsrMember {
            broker: *broker,
            epoch: self.image.cluster.broker(*broker).unwrap().epoch,
        };
        let mut by_leader: BTreeMap<BrokerId, Vec<IsrProposal>> = BTreeMap::new();
        for (topic, partition, known) in self.image.topics.partitions() {
            let can_follow = |broker: &&BrokerId| {
                !known.isr.contains(broker)
                    && self.image.cluster.is_active(**broker)
                    && !self.stuck.contains(broker)
            };
            let joined: Vec<_> = known
                .replicas
                .iter()
                .filter(can_follow)
                .filter(|_| self.chance.below(100) < self.speed)
                .collect();
            let Some(leader) = known.leader.filter(|_| !joined.is_empty()) else { continue };
            let isr = known.isr.iter().chain(joined).map(member).collect();
            let leader_epoch = known.leader_epoch;
            let partition_epoch = known.partition_epoch;
            by_leader.entry(leader).or_default().push(IsrProposal {
                topic: topic.id,
                partition,
                leader_epoch,
                partition_epoch,
                isr,
                recovery: LeaderRecovery::Recovered,
                drained: Vec::new(),
            });
        }
        self.propose(by_leader);
        self.drain();
    }

    /// The leaders complete their transfers.
    fn drain(&mut self) {
        let mut by_leader: BTreeMap<BrokerId, Vec<IsrProposal>> = BTreeMap::new();
        for (topic, partition, known) in self.image.topics.partitions() {
            let Some(leader) = known.transfer.and(known.leader) else { continue };
            by_leader.entry(leader).or_default().push(IsrProposal {
                topic: topic.id,
                partition,
                leader_epoch: known.leader_epoch,
                partition_epoch: known.partition_epoch,
                isr: Vec::new(),
                recovery: LeaderRecovery::Recovered,
                drained: known.replicas.clone(),
            });
        }
        self.propose(by_leader);
    }

    fn propose(&mut self, by_leader: BTreeMap<BrokerId, Vec<IsrProposal>>) {
        for (broker, proposals) in by_leader {
            let request = AlterPartitionRequest {
                broker,
                broker_epoch: self.image.cluster.broker(broker).unwrap().epoch,
                proposals,
            };
            self.commit(self.control().alter_partition(&request).unwrap());
        }
    }

    /// A second passes: replicas catch up, brokers report, and the planner decides.
    pub(crate) fn step(&mut self) -> Step {
        self.now = self.now.plus_millis(1_000);
        self.catch_up();
        self.report();
        let result =
            self.planner.step(ReplicationControl::new(&self.image, &self.config), &self.voters, self.now);
        let step = self.commit(result);
        step.started.iter().for_each(|planned| self.check(planned));
        self.started.extend(step.started.iter().cloned());
        step
    }

    fn check(&self, planned: &Move) {
        let mut added = planned.to.iter().filter(|broker| !planned.from.contains(broker));
        assert!(
            added.all(|broker| self.image.takes_replicas(*broker) && self.image.cluster.is_active(*broker)),
            "{planned:?}"
        );
        let is_requested = self.image.goals().any(
            |goal| matches!(goal, Goal::Replicas(topic, _) if self.image.stored_id(topic) == planned.topic),
        );
        assert!(planned.from.len() == planned.to.len() || is_requested, "{planned:?}");
        if planned.reason >= Some(MoveReason::Rack) {
            assert!(self.racks_of(&planned.to) >= self.racks_of(&planned.from), "{planned:?}");
            assert!(
                !self
                    .image
                    .topics
                    .partition(planned.topic, planned.partition)
                    .unwrap()
                    .planner_flags
                    .is_pinned,
                "{planned:?}"
            );
        }
    }

    pub(crate) fn racks_of(&self, replicas: &[BrokerId]) -> usize {
        replicas
            .iter()
            .map(|id| self.image.cluster.broker(*id).and_then(|broker| broker.rack.clone()))
            .collect::<BTreeSet<_>>()
            .len()
    }

    pub(crate) fn wait(&mut self, millis: i64) {
        self.step();
        self.now = self.now.plus_millis(millis);
    }

    /// Steps until the planner is idle and every replica that can be is in sync. Returns the moves that it has begun.
    pub(crate) fn settle(&mut self) -> Vec<Move> {
        let before = self.started.len();
        self.wait(self.config.planner_settle_ms);
        let can_catch_up = |this: &Self| {
            this.image.topics.partitions().any(|(_, _, known)| {
                let is_behind = |id: &BrokerId| {
                    !known.isr.contains(id) && this.image.cluster.is_active(*id) && !this.stuck.contains(id)
                };
                known.leader.is_some() && known.replicas.iter().any(is_behind)
            })
        };
        let is_idle = (0..5_000).any(|_| !self.step().is_busy && !can_catch_up(self));
        assert!(is_idle, "the planner does not come to an end: {:?}", self.started.last());
        check_image(&self.image, &self.config);
        self.started[before..].to_vec()
    }

    pub(crate) fn forecast(&mut self) -> Forecast {
        self.report();
        self.planner.forecast(self.control(), self.now)
    }

    /// The number of replicas of each broker, by id.
    pub(crate) fn counts(&self) -> Vec<u32> {
        self.image.cluster.brokers().map(|broker| self.image.topics.load(broker.id).replicas).collect()
    }

    pub(crate) fn preferred(&self) -> Vec<u32> {
        self.image.cluster.brokers().map(|broker| self.image.topics.load(broker.id).preferred).collect()
    }

    pub(crate) fn replicas(&self, topic: TopicId, partition: i32) -> Vec<i32> {
        self.image
            .topics
            .partition(topic, PartitionId(partition))
            .unwrap()
            .replicas
            .iter()
            .map(|id| id.0)
            .collect()
    }

    pub(crate) fn open_goals(&self) -> Vec<Goal> {
        self.image.goals().filter(|goal| *goal != Goal::AutomaticByDefault).collect()
    }
}

pub(crate) fn spread(counts: &[u32]) -> u32 {
    counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0)
}

/// How many replicas `moves` have copied.
pub(crate) fn copies(moves: &[Move]) -> u32 {
    moves.iter().flat_map(|one| one.to.iter().filter(|broker| !one.from.contains(broker))).map(|_| 1).sum()
}
