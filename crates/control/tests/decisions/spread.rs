//! How the leaderships spread over the other brokers when one fails or stops.

use std::collections::BTreeMap;

use klamm_control::*;
use klamm_metadata::*;
use klamm_types::*;
use proptest::prelude::*;

use crate::context::*;

/// Brokers 1, 2, ... on these racks. Rack 0 stands for none.
fn cluster_on(racks: &[u8], seed: u64) -> Cluster {
    let mut cluster = Cluster::empty();
    cluster.chance = SplitMix64::new(seed);
    for (id, rack) in (1..).zip(racks) {
        let rack = (*rack > 0).then(|| rack.to_string());
        let request = RegisterRequest { rack, ..cluster.register_request(id, RecoveryVerdict::Clean) };
        cluster.register(&request).expect("a new broker");
        cluster.heartbeat(id);
    }
    cluster
}

fn create(cluster: &mut Cluster, partitions: usize, factor: usize) {
    let topic = NewTopic {
        name: format!("t{}", cluster.log.len()),
        partitions: Some(partitions as i32),
        replication_factor: Some(factor as i32),
        ..NewTopic::default()
    };
    cluster.create(topic).expect("there are brokers enough");
}

/// Creates a topic with these replicas, which do not count as chosen by hand.
fn create_unpinned(cluster: &mut Cluster, assignments: Vec<Vec<BrokerId>>) {
    let assignments = (0..).map(PartitionId).zip(assignments).collect();
    let topic = NewTopic { name: format!("t{}", cluster.log.len()), assignments, ..NewTopic::default() };
    let mut chance = cluster.chance.clone();
    let mut result = cluster.replication().create_topics(&[topic], &Schema, &mut chance);
    cluster.chance = chance;
    for record in &mut result.records {
        if let MetadataRecord::PartitionCreated { registration, .. } = record {
            registration.planner_flags.is_pinned = false;
        }
    }
    cluster.commit(result).remove(0).expect("the brokers exist");
}

/// Creates a topic as releases up to 0.3.0 have stored it: with one order of the brokers for all its partitions.
fn create_in_one_order(cluster: &mut Cluster, partitions: usize, factor: usize) {
    let brokers = cluster.image.cluster.broker_count() as i32;
    let first = cluster.image.topics.partition_count() as i32;
    let place = |id| (0..factor as i32).map(|n| b(1 + (first + id + n) % brokers)).collect();
    create_unpinned(cluster, (0..partitions as i32).map(place).collect());
}

/// A copy of a cluster in which one broker is away. `Cluster` checks the whole image after each record, which
/// is too slow for hundreds of partitions.
struct Outage {
    image: MetadataImage,
    config: ControlConfig,
    balancer: LeaderBalancer,
    now: Timestamp,
    away: BrokerId,
}

impl Outage {
    /// All brokers have settled, and then broker `id` dies or begins a controlled shutdown.
    fn begin(cluster: &Cluster, id: i32, is_controlled: bool) -> Self {
        let mut outage = Self {
            image: cluster.image.clone(),
            config: cluster.config.clone(),
            balancer: LeaderBalancer::new(),
            now: cluster.now,
            away: b(id),
        };
        assert_eq!(outage.balance(), 0);
        let control = ClusterControl::new(&cluster.image, &cluster.config, cluster.next_offset(), outage.now);
        let mut liveness = cluster.liveness.clone();
        let stop = HeartbeatRequest {
            broker: b(id),
            epoch: cluster.epoch(id),
            applied: cluster.image.provenance.last_offset,
            want_fence: false,
            want_shutdown: true,
        };
        let records = match is_controlled {
            true => control.heartbeat(&mut liveness, &stop).expect("it is registered").records,
            false => control.fence(&liveness, b(id)).records,
        };
        outage.apply(&records);
        if is_controlled {
            let control =
                ClusterControl::new(&outage.image, &outage.config, cluster.next_offset(), outage.now);
            let records = control.fence(&liveness, b(id)).records;
            outage.apply(&records);
        }
        outage
    }

    fn apply(&mut self, records: &[MetadataRecord]) {
        let mut delta = MetadataDelta::new(self.image.clone());
        for record in records {
            delta.replay(record).expect("a decision follows from its image");
        }
        let last_offset = self.image.provenance.last_offset.next();
        self.image = delta.apply(MetadataProvenance { last_offset, last_epoch: 1 });
    }

    /// Runs the balancer once, after which the settle time passes. Returns the number of moves.
    fn tick(&mut self) -> usize {
        let control = ReplicationControl::new(&self.image, &self.config);
        let result = self.balancer.tick(&control, &self.config, self.now);
        for record in &result.records {
            let MetadataRecord::PartitionChanged(change) = record else { panic!("{record:?}") };
            let old = self.image.topics.partition(change.topic, change.partition).expect("it exists");
            let new = change.merge_into(old);
            assert_eq!((&new.replicas, &new.isr), (&old.replicas, &old.isr), "only the leader changes");
            assert!(
                new.leader != old.leader && new.leader.is_some_and(|id| old.isr.contains(&id)),
                "{new:?}"
            );
        }
        self.apply(&result.records);
        self.now = self.now.plus_millis(i64::from(self.config.rebalance_settle_ms));
        result.response
    }

    /// Runs the balancer until it rests. Returns the number of moves.
    fn balance(&mut self) -> usize {
        let mut moves = self.tick();
        while let more @ 1.. = self.tick() {
            moves += more;
            assert!(moves < 10_000, "leaderships go back and forth");
        }
        moves
    }

    /// The broker is active again, and in sync.
    fn end(&mut self) {
        let broker = self.image.cluster.broker(self.away).expect("it is registered");
        let active =
            BrokerChanged { fenced: Some(false), shutting_down: Some(false), ..BrokerChanged::of(broker) };
        let mut records = vec![MetadataRecord::BrokerChanged(active)];
        for (topic, id, old) in self.image.topics.partitions().filter(|(.., old)| old.isr != old.replicas) {
            let new = PartitionRegistration {
                isr: old.replicas.clone(),
                elr: Vec::new(),
                last_known_elr: Vec::new(),
                partition_epoch: old.partition_epoch.next().expect("a small epoch"),
                ..old.as_ref().clone()
            };
            records
                .push(MetadataRecord::PartitionChanged(PartitionChanged::between(topic.id, id, old, &new)));
        }
        self.apply(&records);
    }

    /// The numbers of leaderships of the other brokers that have replicas.
    fn leaders(&self) -> Vec<u32> {
        let others = self.image.cluster.brokers().filter(|broker| broker.id != self.away);
        let loads = others.map(|broker| self.image.topics.load(broker.id));
        loads.filter(|load| load.replicas > 0).map(|load| load.leaders).collect()
    }

    fn busiest(&self) -> u32 {
        self.leaders().into_iter().max().unwrap_or(0)
    }

    /// Whether the busiest broker is above the even share by at most a tenth, or by at most one partition.
    fn is_spread(&self) -> bool {
        self.is_near_even(self.busiest())
    }

    fn is_near_even(&self, leaders: u32) -> bool {
        let brokers = self.leaders().len() as u32;
        let total: u32 = self.leaders().iter().sum();
        leaders * brokers * 10 <= total * 11 || leaders * brokers <= total + brokers
    }

    /// What the busiest broker leads under any choice of leaders: each set of brokers must lead the partitions
    /// that have no replica in sync outside it.
    fn unavoidable(&self) -> u32 {
        let mut by_isr: BTreeMap<u32, u32> = BTreeMap::new();
        for (.., partition) in self.image.topics.partitions().filter(|(.., known)| !known.isr.is_empty()) {
            *by_isr.entry(partition.isr.iter().map(|id| 1 << (id.0 - 1)).sum()).or_default() += 1;
        }
        let confined =
            |set: u32| by_isr.iter().filter(|(isr, _)| *isr & !set == 0).map(|(_, n)| n).sum::<u32>();
        let sets = 1..1u32 << self.image.cluster.brokers().count();
        sets.map(|set| confined(set).div_ceil(set.count_ones())).max().unwrap_or(0)
    }
}

#[test]
fn the_followers_of_a_new_topic_share_the_load_at_once() {
    let mut cluster = cluster_on(&[0; 5], 1);
    create(&mut cluster, 120, 3);
    for id in 1..=5 {
        let load = cluster.image.topics.load(b(id));
        assert_eq!(load, BrokerLoad { replicas: 72, leaders: 24, preferred: 24 });
        let mut outage = Outage::begin(&cluster, id, id % 2 == 0);
        assert!(outage.busiest() <= 33, "{:?}", outage.leaders());
        assert_eq!(outage.balance(), 0);
    }
}

#[test]
fn two_followers_of_all_partitions_pass_leaderships_on_at_the_set_rate() {
    let mut cluster = cluster_on(&[0; 5], 1);
    cluster.config.rebalance_moves_per_second = 2;
    create_in_one_order(&mut cluster, 120, 3);
    let mut outage = Outage::begin(&cluster, 5, false);
    assert_eq!(outage.busiest(), 36);
    assert_eq!([(); 5].map(|()| outage.tick()), [2, 2, 2, 0, 0]);
    assert_eq!(outage.busiest(), 33);
}

#[test]
fn partitions_placed_by_hand_keep_their_order() {
    let mut cluster = cluster_on(&[0; 3], 1);
    cluster.topic("t", 1, &[&[1, 2, 3][..]; 10]);
    let mut outage = Outage::begin(&cluster, 1, false);
    assert_eq!((outage.balance(), outage.leaders()), (0, vec![10, 0]));
}

#[test]
fn a_broker_keeps_the_partitions_that_prefer_it() {
    let mut cluster = cluster_on(&[0; 3], 1);
    create_unpinned(&mut cluster, vec![ids(&[1, 2, 3]); 10]);
    create_unpinned(&mut cluster, vec![ids(&[3, 1, 2])]);
    let mut outage = Outage::begin(&cluster, 3, false);
    assert_eq!((outage.balance(), outage.leaders()), (0, vec![10, 1]));
}

#[test]
fn a_failure_does_not_relieve_a_broker_that_assignments_have_overloaded() {
    let mut cluster = cluster_on(&[1; 8], 6_758_172_791_725_897_114);
    create_in_one_order(&mut cluster, 2, 1);
    create(&mut cluster, 15, 1);
    create_in_one_order(&mut cluster, 1, 2);
    let mut outage = Outage::begin(&cluster, 1, false);
    outage.balance();
    assert_eq!(cluster.image.topics.load(b(2)).preferred, 4);
    assert_eq!((outage.busiest(), outage.unavoidable()), (4, 3));
}

#[test]
fn a_broker_that_has_not_settled_is_given_no_leadership() {
    let mut cluster = cluster_on(&[0; 3], 1);
    create_unpinned(&mut cluster, vec![ids(&[1, 2]); 6]);
    create_unpinned(&mut cluster, vec![ids(&[2, 3]); 6]);
    let mut outage = Outage::begin(&cluster, 1, false);
    outage.balancer = LeaderBalancer::new();
    assert_eq!([(); 3].map(|()| outage.tick()), [0, 5, 0]);
    assert_eq!(outage.leaders(), [7, 5]);
}

#[test]
fn new_topics_with_two_replicas_or_more_can_always_spread() {
    let layouts: [&[u8]; 6] =
        [&[0; 4], &[0; 6], &[1, 1, 2, 2], &[1, 1, 2, 2, 3, 3], &[1, 2, 2, 2], &[1, 2, 3, 3, 3]];
    for (racks, factor) in layouts.into_iter().flat_map(|racks| [(racks, 2), (racks, 3)]) {
        let mut cluster = cluster_on(racks, 1);
        create(&mut cluster, 10 * racks.len(), factor);
        for id in 1..=racks.len() as i32 {
            let mut outage = Outage::begin(&cluster, id, false);
            outage.balance();
            assert!(outage.is_spread(), "{racks:?}, {factor} replicas: {:?}", outage.leaders());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    /// After each single failure, the busiest broker leads at most a tenth or one partition more than the even
    /// share, unless no choice of leaders among the in-sync replicas is better. A broker may always lead as many
    /// partitions as prefer it.
    #[test]
    fn leaderships_spread_after_each_failure_and_return(
        racks in prop_oneof![(2..9usize).prop_map(|n| vec![0; n]), prop::collection::vec(1..5u8, 2..9)],
        topics in prop::collection::vec((1..60usize, 1..5usize, any::<bool>()), 1..4),
        moves_per_second in prop_oneof![Just(3), Just(500)],
        is_controlled: bool,
        seed: u64,
    ) {
        let mut cluster = cluster_on(&racks, seed);
        cluster.config.rebalance_moves_per_second = moves_per_second;
        for (partitions, factor, is_old) in topics {
            let create = if is_old { create_in_one_order } else { create };
            create(&mut cluster, partitions, factor.min(racks.len()));
        }
        for id in 1..=racks.len() as i32 {
            let mut outage = Outage::begin(&cluster, id, is_controlled);
            outage.balance();
            let loads = outage.image.cluster.brokers().map(|broker| outage.image.topics.load(broker.id));
            let with_extra = loads.filter(|load| load.leaders > load.preferred);
            let busiest = with_extra.map(|load| load.leaders).max().unwrap_or(0);
            let is_best = busiest <= outage.unavoidable();
            prop_assert!(outage.is_near_even(busiest) || is_best, "without {}: {:?}", id, outage.leaders());
            check_image(&outage.image, &outage.config);
            outage.end();
            outage.balance();
            let mut partitions = outage.image.topics.partitions();
            prop_assert!(partitions.all(|(.., known)| known.leader == known.preferred_leader()));
        }
    }
}
