//! A large cluster, numbered rack by rack, in which one of three racks falls silent.

use klamm_types::{BrokerId, SplitMix64};

use super::STARTED;
use super::broker::Broker;
use super::controller::Controller;
use super::machines::Machines;
use crate::chance::Chance;

const PARTITIONS_PER_TOPIC: i32 = 1_000;
/// For this long after the loss, there is no active controller.
const ELECTION_MS: i64 = 700;
/// All partitions must have a new leader within this time.
const FAILOVER_MS: i64 = 1_500;

/// Returns the milliseconds until the whole rack is fenced. The controller's decisions take no simulated time.
///
/// # Panics
/// If a topic is placed unevenly, a broker of another rack loses its lease, or the failover takes too long.
pub fn run_rack_loss(seed: u64, rack_size: usize, topics: usize) -> i64 {
    let ids: Vec<_> = (1..).map(BrokerId).take(3 * rack_size).collect();
    let mut controller = Controller::with_brokers(&ids, rack_size);
    let mut chance = SplitMix64::new(seed);
    (0..topics)
        .for_each(|number| controller.create_topic(format!("t{number}"), PARTITIONS_PER_TOPIC, &mut chance));
    check_placement(&controller, &ids);
    let lost = ids.chunks(rack_size).nth((seed % 3) as usize).expect("there are three racks");
    let mut brokers: Vec<_> = ids.iter().map(|id| Broker::new(*id, &controller.committed)).collect();
    let mut machines = Machines::new(&ids, STARTED, Chance::new(seed)).without_limits();
    let lost_at = STARTED.plus_millis(machines.draw(0, 500));
    loop {
        machines.advance();
        let since_loss = machines.now.millis_since(lost_at);
        if !(0..ELECTION_MS).contains(&since_loss) {
            controller.step(&mut machines);
        }
        for broker in brokers.iter_mut().filter(|broker| since_loss < 0 || !lost.contains(&broker.id)) {
            broker.step(&mut machines, &controller.committed);
            let serves = broker.has_lease(machines.now) && !controller.has_fenced(broker.id);
            assert!(serves || machines.now < STARTED, "broker {} fails after {since_loss} ms", broker.id);
        }
        if lost.iter().all(|id| controller.has_fenced(*id)) {
            assert_eq!(controller.committed.topics.counts().leaderless, 0);
            return since_loss;
        }
        assert!(since_loss < FAILOVER_MS, "the rack is not fenced in time");
    }
}

fn check_placement(controller: &Controller, ids: &[BrokerId]) {
    let topics = &controller.committed.topics;
    let is_even = |counts: &[u32]| counts.iter().max() <= counts.iter().min().map(|least| least + 1).as_ref();
    for topic in topics.topics() {
        let mut leaders = vec![0; ids.len()];
        let mut replicas = leaders.clone();
        for (_, partition) in topic.partitions() {
            let index = |id: &BrokerId| id.0 as usize - 1;
            leaders[index(&partition.replicas[0])] += 1;
            partition.replicas.iter().for_each(|id| replicas[index(id)] += 1);
        }
        assert!(is_even(&leaders) && is_even(&replicas), "{}: {leaders:?}, {replicas:?}", topic.name);
    }
    let preferred: Vec<_> = ids.iter().map(|id| topics.load(*id).preferred).collect();
    assert!(is_even(&preferred), "{preferred:?}");
}
