//! Placement of new replicas.

use std::collections::{BTreeMap, BTreeSet};

use klamm_control::*;
use klamm_metadata::BrokerLoad;
use klamm_types::*;
use proptest::prelude::*;

use crate::context::*;

fn broker(id: i32, rack: Option<&str>, active: bool) -> UsableBroker {
    UsableBroker { id: b(id), rack: rack.map(str::to_owned), active, load: BrokerLoad::default() }
}

#[test]
fn too_few_brokers_are_refused() {
    let mut placer = ReplicaPlacer::new(vec![broker(1, None, true)], &mut SplitMix64::new(1));
    for replication_factor in [0, 2] {
        let error = placer.place(None, 1, replication_factor).expect_err("too few");
        assert_eq!(error, PlacementError::TooFewBrokers { replication_factor, usable: 1 });
    }
    let mut placer = ReplicaPlacer::new(vec![broker(1, None, false)], &mut SplitMix64::new(1));
    assert_eq!(placer.place(None, 1, 1), Err(PlacementError::NoActiveBroker));
}

#[test]
fn brokers_with_fewer_replicas_get_more() {
    let mut brokers = vec![broker(1, None, true), broker(2, None, true)];
    brokers[0].load = BrokerLoad { replicas: 10, leaders: 10, preferred: 10 };
    let mut placer = ReplicaPlacer::new(brokers, &mut SplitMix64::new(1));
    for _ in 0..10 {
        assert_eq!(placer.place(None, 1, 1).expect("possible"), [[b(2)]]);
    }
}

/// The difference between the brokers with the most and the fewest of the first `counted` replicas of each partition.
fn difference(placements: &[Vec<BrokerId>], brokers: i32, counted: usize) -> usize {
    let has = |id| placements.iter().filter(|replicas| replicas[..counted].contains(&b(id))).count();
    (0..brokers).map(has).max().unwrap_or(0) - (0..brokers).map(has).min().unwrap_or(0)
}

#[test]
fn each_topic_and_all_together_are_even() {
    for (count, factor) in (3..13).flat_map(|count| [(count, 2), (count, 3)]) {
        let brokers = (0..count).map(|id| broker(id, None, true)).collect();
        let mut placer = ReplicaPlacer::new(brokers, &mut SplitMix64::new(1));
        let mut all = Vec::new();
        for partitions in [1, 3, 12, 50, 6, 7, 20] {
            let placements = placer.place(None, partitions, factor).expect("there are brokers enough");
            assert!(difference(&placements, count, 1) <= 1, "leaders: {placements:?}");
            assert!(difference(&placements, count, factor) <= 1, "replicas: {placements:?}");
            all.extend(placements);
            assert!(difference(&all, count, 1) <= 1, "all leaders: {all:?}");
        }
    }
}

#[test]
fn a_new_broker_gets_only_its_share_of_a_new_topic() {
    for seed in 0..20 {
        let mut brokers: Vec<_> =
            (0..12).map(|id| broker(id, Some(["a", "b", "c"][id as usize / 4]), true)).collect();
        for (old, more) in brokers[1..].iter_mut().zip(0..) {
            old.load = BrokerLoad { replicas: 300 + more, leaders: 100, preferred: 100 + more };
        }
        let mut placer = ReplicaPlacer::new(brokers, &mut SplitMix64::new(seed));
        for partitions in [24, 3, 17, 50] {
            let placements = placer.place(None, partitions, 3).expect("there are brokers enough");
            assert!(difference(&placements, 12, 1) <= 1, "leaders: {placements:?}");
            assert!(difference(&placements, 12, 3) <= 1, "replicas: {placements:?}");
        }
    }
}

#[test]
fn the_leaders_of_a_small_topic_are_in_different_racks() {
    let brokers = (0..12).map(|id| broker(id, Some(["a", "b", "c"][id as usize / 4]), true)).collect();
    let mut placer = ReplicaPlacer::new(brokers, &mut SplitMix64::new(1));
    for _ in 0..20 {
        let placements = placer.place(None, 3, 3).expect("there are brokers enough");
        assert_eq!(BTreeSet::from_iter(placements.iter().map(|replicas| replicas[0].0 / 4)).len(), 3);
    }
}

#[test]
fn added_partitions_even_out_their_topic() {
    let mut cluster = Cluster::new(3);
    cluster.topic("t", 1, &[&[1], &[1], &[2]]);
    cluster.topic("u", 1, &[&[3][..]; 9]);
    let topic = cluster.image.topics.topic_by_name(&TopicName::new("t").expect("valid")).expect("it exists");
    let mut placer = ReplicaPlacer::of_image(&cluster.image, &mut SplitMix64::new(1));
    assert_eq!(placer.place(Some(topic), 3, 1).expect("possible"), [[b(3)], [b(2)], [b(3)]]);
}

proptest! {
    #[test]
    fn placement_is_spread_over_brokers_and_racks(
        racks in prop::collection::vec(0..4u8, 1..12),
        fenced in prop::collection::vec(any::<bool>(), 12),
        factor in 1..6usize,
        partitions in 1..40usize,
        seed: u64,
    ) {
        let brokers: Vec<_> = racks.iter().enumerate().map(|(i, rack)| {
            let rack = (*rack > 0).then(|| rack.to_string());
            UsableBroker { id: b(i as i32), rack, active: i == 0 || !fenced[i], load: BrokerLoad::default() }
        }).collect();
        let by_id: BTreeMap<_, _> = brokers.iter().map(|broker| (broker.id, broker.clone())).collect();
        let all_racks: BTreeSet<_> = brokers.iter().map(|broker| broker.rack.clone()).collect();
        let mut placer = ReplicaPlacer::new(brokers.clone(), &mut SplitMix64::new(seed));
        let mut again = ReplicaPlacer::new(brokers.clone(), &mut SplitMix64::new(seed));
        let factor = factor.min(brokers.len());
        let mut leads: BTreeMap<BrokerId, usize> = BTreeMap::new();
        let placements = placer.place(None, partitions, factor).expect("there are brokers enough");
        prop_assert_eq!(&placements, &again.place(None, partitions, factor).expect("equal inputs"));
        for replicas in placements {
            let distinct: BTreeSet<_> = replicas.iter().collect();
            prop_assert_eq!(distinct.len(), factor);
            prop_assert!(by_id[&replicas[0]].active);
            let racks: BTreeSet<_> = replicas.iter().map(|id| by_id[id].rack.clone()).collect();
            prop_assert_eq!(racks.len(), factor.min(all_racks.len()));
            *leads.entry(replicas[0]).or_default() += 1;
        }
        let active = brokers.iter().filter(|broker| broker.active);
        let counts: Vec<_> = active.map(|broker| leads.get(&broker.id).copied().unwrap_or(0)).collect();
        let (least, most) = (counts.iter().min(), counts.iter().max());
        prop_assert!(most <= least.map(|least| least + 1).as_ref(), "{:?}", counts);
    }
}
