//! Clients join, crash and lose responses, while coordinators, settings and topics change. Then all must
//! settle.

use std::collections::BTreeMap;

use klamm_types::SplitMix64;

use super::*;

#[derive(Default)]
struct Client {
    instance: Option<String>,
    epoch: i32,
    running: Tasks,
    /// An assignment that the client has received but not applied yet.
    pending: Option<Tasks>,
    /// The tasks that the client reported last. Like the Java client, it reports its tasks only when they
    /// have changed.
    reported: Option<Tasks>,
}

struct World {
    test: Test,
    random: SplitMix64,
    clients: BTreeMap<String, Client>,
    standbys: usize,
}

fn topology() -> Vec<Subtopology> {
    vec![subtopology("0", ["in", "", "shuffle", ""]), subtopology("1", ["", "shuffle", "", "store"])]
}

impl World {
    fn heartbeat(&mut self, member: &str, with_faults: bool) {
        let client = self.clients.get_mut(member).unwrap();
        if !with_faults || client.reported.is_none() || self.random.one_in(2) {
            client.running = client.pending.take().unwrap_or(client.running.clone());
        }
        let request = if client.epoch == 0 {
            join_with(member, topology())
        } else if client.reported.as_ref() == Some(&client.running) {
            beat(member, client.epoch)
        } else {
            owning(member, client.epoch, &client.running)
        };
        client.reported = Some(client.running.clone());
        let outcome = self.test.outcome(Request { instance_id: client.instance.clone(), ..request });
        for topic in outcome.missing_topics.iter() {
            self.test.coordinator.grow_topic(&topic.name, topic.num_partitions);
        }
        let response = outcome.response;
        match ErrorCode::from_code(response.error_code).unwrap() {
            ErrorCode::None if with_faults && self.random.one_in(5) => {
                // Some clients do not even report their tasks again after a lost response.
                client.reported.take_if(|_| self.random.one_in(2));
            }
            ErrorCode::None => {
                client.epoch = response.member_epoch;
                client.pending = received(&response).or(client.pending.take());
            }
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::GroupIdNotFound => {
                *client = Client { instance: client.instance.take(), ..Client::default() };
            }
            ErrorCode::UnreleasedInstanceId | ErrorCode::FencedInstanceId => {
                drop(self.clients.remove(member));
            }
            other => panic!("{other:?}: {response:?}"),
        }
        self.check_clients();
    }

    /// No two clients that the group still knows run the same task.
    fn check_clients(&self) {
        let group = self.test.group();
        let members = self.clients.iter().filter(|(id, _)| group.members.contains_key(id.as_str()));
        let running =
            members.flat_map(|(_, client)| &client.running).filter(|(_, role)| **role == Role::Active);
        let mut seen = BTreeSet::new();
        for (task, _) in running {
            assert!(seen.insert(task), "one-owner-per-task: two clients run {task:?}");
        }
    }

    fn step(&mut self, number: usize) {
        let member = self.clients.keys().nth(self.random.index(self.clients.len().max(1))).cloned();
        match (self.random.below(30), member) {
            (0..=2, _) | (_, None) => {
                let process = self.random.pick(&['a', 'b', 'c', 'd']).unwrap();
                let instance = self.random.one_in(3).then(|| self.random.below(2).to_string());
                self.clients.insert(format!("{process}{number}"), Client { instance, ..Client::default() });
            }
            (3, Some(member)) => drop(self.clients.remove(&member)),
            (4, Some(member)) => {
                let instance_id = self.clients.remove(&member).unwrap().instance;
                let epoch = if instance_id.is_some() { -2 } else { -1 };
                self.test.outcome(Request { instance_id, ..beat(&member, epoch) });
            }
            (5, _) => self.test.coordinator.fail_over(),
            (6, _) => {
                self.standbys = self.random.index(3);
                self.test
                    .coordinator
                    .set_group_config("streams.num.standby.replicas", &self.standbys.to_string());
            }
            (7, _) if self.random.one_in(3) => {
                self.test.coordinator.grow_topic("in", 1);
                for name in ["shuffle", "store"] {
                    self.test.coordinator.grow_topic(name, 0);
                    self.test.coordinator.delete_topic(name);
                }
            }
            (7..=10, _) => self.test.coordinator.pass(self.random.below(8_000).cast_signed()),
            (_, Some(member)) => self.heartbeat(&member, true),
        }
    }

    fn settle(&mut self) {
        self.clients.insert("e".to_owned(), Client::default());
        for _ in 0..14 {
            for member in self.clients.keys().cloned().collect::<Vec<_>>() {
                self.heartbeat(&member, false);
            }
            self.test.coordinator.pass(6_000);
        }
        let group = self.test.group();
        assert_eq!((group.state_name(), group.members.len()), ("Stable", self.clients.len()));
        for (member, client) in &self.clients {
            assert_eq!(
                client.running,
                group.assignment(member).assigned,
                "members-learn-their-tasks: {member}"
            );
        }
        let processes = self.clients.keys().map(|member| &member[..1]).collect::<BTreeSet<_>>().len();
        let count = |role: Role| {
            let running = self.clients.values().flat_map(|client| &client.running);
            running.filter(|(task, has)| &*task.subtopology == "1" && **has == role).count()
        };
        let standbys = count(Role::Active) * self.standbys.min(processes - 1);
        assert_eq!(count(Role::Standby), standbys, "stable-group-runs-all-tasks");
    }
}

fn run(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        println!("seed {seed}");
        let test = Test::with_config(StreamsConfig::default(), &[("in", 3)]);
        let mut world = World { test, random: SplitMix64::new(seed), clients: BTreeMap::new(), standbys: 0 };
        for number in 0..150 {
            world.step(number);
        }
        world.test.check_replay();
        world.settle();
        world.test.check_replay();
    }
}

#[test]
fn groups_settle_after_random_faults() {
    run(0..20);
}

#[test]
#[ignore = "takes a minute"]
fn many_groups_settle_after_random_faults() {
    run(20..600);
}
