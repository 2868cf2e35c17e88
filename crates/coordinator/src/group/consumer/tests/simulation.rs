//! Simulates many clients of both protocols with one coordinator. Messages are lost, clients crash and
//! restart, topics are created and deleted, and coordinators change. The clients behave like real ones. So
//! two clients must never own the same partition, and without further faults every partition must get an
//! owner.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::{PartitionId, Timestamp, TopicId, TopicName, XorShift64};
use proptest::prelude::*;

use super::classic_client::ClassicClient;
use super::coordinator::{Coordinator, GROUP};
use super::modern_client::ModernClient;
use crate::group::consumer::reconciliation::Owned;
use crate::group::consumer::subscriptions::regex::TopicRegex;
use crate::group::{GroupConfig, GroupRecord};

/// The topics that may exist, and that clients subscribe to.
const TOPICS: [&str; 4] = ["ta", "tb", "ua", "ub"];
const REGEXES: [&str; 4] = ["t.*", ".a", "u[ab]", "v"];
const MEMBERS_MAX: usize = 9;
/// A client repeats its request after this time. At most `LOSSES_MAX` attempts in a row are lost.
pub(super) const REQUEST_TIMEOUT_MS: i64 = 4_000;
const LOSSES_MAX: u32 = 4;

#[derive(Clone, Debug)]
enum Action {
    /// A client starts, with its number, kind and subscription.
    Start(u8, Kind, Vec<usize>),
    /// A client crashes without leaving the group.
    Crash(u8),
    Stop(u8),
    /// A client changes its subscription.
    Subscribe(u8, Vec<usize>),
    /// A topic is created, or gets more partitions.
    Grow(usize, i32),
    Delete(usize),
    /// The coordinator changes.
    FailOver,
    Wait(i64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Dynamic,
    Static,
    Regex,
    Classic,
    ClassicStatic,
}

fn action() -> impl Strategy<Value = Action> {
    let topics = || prop::collection::vec(0..TOPICS.len(), 1..4);
    let kind = prop_oneof![
        3 => Just(Kind::Dynamic),
        2 => Just(Kind::Static),
        1 => Just(Kind::Regex),
        2 => Just(Kind::Classic),
        1 => Just(Kind::ClassicStatic),
    ];
    prop_oneof![
        6 => (0..8u8, kind, topics()).prop_map(|(client, kind, topics)| Action::Start(client, kind, topics)),
        2 => (0..8u8).prop_map(Action::Crash),
        3 => (0..8u8).prop_map(Action::Stop),
        1 => (0..8u8, topics()).prop_map(|(client, topics)| Action::Subscribe(client, topics)),
        2 => (0..TOPICS.len(), 1..4).prop_map(|(topic, partitions)| Action::Grow(topic, partitions)),
        1 => (0..TOPICS.len()).prop_map(Action::Delete),
        1 => Just(Action::FailOver),
        8 => (0..12_000i64).prop_map(Action::Wait),
    ]
}

/// The faults that affect one request.
pub(super) struct Fate {
    pub(super) request_lost: bool,
    pub(super) response_lost: bool,
    /// Whether the request arrives twice.
    pub(super) is_repeated: bool,
    /// How long the application takes to release partitions.
    pub(super) delay_ms: i64,
}

#[derive(Clone, Debug)]
enum Client {
    Modern(ModernClient),
    Classic(ClassicClient),
}

impl Client {
    fn next_at(&self) -> Timestamp {
        match self {
            Self::Modern(client) => client.next_at,
            Self::Classic(client) => client.next_at,
        }
    }

    fn losses(&self) -> u32 {
        match self {
            Self::Modern(client) => client.losses,
            Self::Classic(client) => client.losses,
        }
    }

    fn owned(&self) -> &Owned {
        match self {
            Self::Modern(client) => &client.owned,
            Self::Classic(client) => &client.owned,
        }
    }

    fn subscribe(&mut self, topics: &[usize], now: Timestamp) {
        let names: BTreeSet<&str> = topics.iter().map(|topic| TOPICS[*topic]).collect();
        let names: Vec<String> = names.into_iter().map(str::to_owned).collect();
        match self {
            Self::Modern(client) if client.regex.is_some() => {
                client.subscribe(Vec::new(), Some(REGEXES[topics[0]]), now);
            }
            Self::Modern(client) => client.subscribe(names, None, now),
            Self::Classic(client) => client.subscribe(names, now),
        }
    }

    fn subscribes_to(&self, name: &str) -> bool {
        match self {
            Self::Modern(client) => client.subscribes_to(name),
            Self::Classic(client) => client.names.iter().any(|known| known == name),
        }
    }
}

impl ModernClient {
    fn subscribes_to(&self, name: &str) -> bool {
        let matches = |regex: &str| TopicRegex::new(regex).unwrap().is_match(name);
        self.regex.is_some_and(matches) || self.names.iter().any(|known| known == name)
    }
}

struct World {
    coordinator: Coordinator,
    clients: BTreeMap<u8, Client>,
    /// How many of a thousand requests and responses are lost.
    loss: u64,
    random: XorShift64,
    started: u32,
    /// The last owner of each partition in the log, and the epoch in which it got the partition.
    owners: BTreeMap<(TopicId, PartitionId), (String, i32)>,
    checked: usize,
}

impl World {
    fn new(seed: u64) -> Self {
        let config = GroupConfig { consumer_size_max: MEMBERS_MAX, ..GroupConfig::default() };
        let mut coordinator = Coordinator::new(config);
        coordinator.grow_topic("ta", 3);
        Self {
            coordinator,
            clients: BTreeMap::new(),
            loss: 150,
            random: XorShift64::new(seed | 1),
            started: 0,
            owners: BTreeMap::new(),
            checked: 0,
        }
    }

    fn draw(&mut self, below: u64) -> u64 {
        self.random.below(below)
    }

    fn fate(&mut self, losses: u32) -> Fate {
        let may_lose = losses < LOSSES_MAX;
        Fate {
            request_lost: self.draw(1_000) < self.loss && may_lose,
            response_lost: self.draw(1_000) < self.loss && may_lose,
            is_repeated: self.draw(1_000) < self.loss,
            delay_ms: if self.loss > 0 { i64::try_from(self.draw(8_000)).unwrap() } else { 0 },
        }
    }

    fn start(&mut self, number: u8, kind: Kind, topics: &[usize]) {
        self.started += 1;
        let (now, member) = (self.coordinator.now, format!("m{}", self.started));
        let instance = Some(format!("i{number}"));
        let mut client = match kind {
            Kind::Dynamic => Client::Modern(ModernClient::new(member, None, now)),
            Kind::Static => Client::Modern(ModernClient::new(member, instance, now)),
            Kind::Regex => {
                let mut client = ModernClient::new(member, None, now);
                client.regex = Some("");
                Client::Modern(client)
            }
            Kind::Classic => Client::Classic(ClassicClient::new(None, now)),
            Kind::ClassicStatic => Client::Classic(ClassicClient::new(instance, now)),
        };
        client.subscribe(topics, now);
        self.clients.insert(number, client);
    }

    fn act(&mut self, action: Action) {
        let now = self.coordinator.now;
        match action {
            Action::Start(number, ..) if self.clients.contains_key(&number) => {}
            Action::Start(number, kind, topics) => self.start(number, kind, &topics),
            Action::Crash(number) => drop(self.clients.remove(&number)),
            Action::Stop(number) => {
                let client = self.clients.remove(&number);
                if let Some(Client::Modern(client)) = client.filter(|_| !self.fate(0).request_lost) {
                    client.leave(&mut self.coordinator);
                }
            }
            Action::Subscribe(number, topics) => {
                if let Some(client) = self.clients.get_mut(&number) {
                    client.subscribe(&topics, now);
                }
            }
            Action::Grow(topic, partitions) => drop(self.coordinator.grow_topic(TOPICS[topic], partitions)),
            Action::Delete(topic) => {
                let name = TopicName::new(TOPICS[topic]).unwrap();
                if self.coordinator.image.topics.topic_by_name(&name).is_some() {
                    self.coordinator.delete_topic(name.as_str());
                }
            }
            Action::FailOver => {
                self.coordinator.fail_over();
                for client in self.clients.values_mut() {
                    if let Client::Classic(client) = client {
                        client.on_disconnect(now);
                    }
                }
            }
            Action::Wait(millis) => self.run(millis),
        }
        self.check();
    }

    /// Runs the clients for some time.
    fn run(&mut self, millis: i64) {
        let end = self.coordinator.now.plus_millis(millis);
        loop {
            let next = self.clients.iter().map(|(number, client)| (client.next_at(), *number)).min();
            let Some((at, number)) = next.filter(|(at, _)| *at <= end) else { break };
            self.coordinator.pass(at.millis_since(self.coordinator.now).max(0));
            let mut client = self.clients.remove(&number).unwrap();
            let fate = self.fate(client.losses());
            match &mut client {
                Client::Modern(client) => client.act(&mut self.coordinator, &fate),
                Client::Classic(client) => client.act(&mut self.coordinator, &fate),
            }
            self.clients.insert(number, client);
            self.check();
        }
        self.coordinator.pass(end.millis_since(self.coordinator.now));
        self.check();
    }

    fn check(&mut self) {
        let group = self.coordinator.group();
        group.check_invariants();
        assert!(group.members.len() <= MEMBERS_MAX, "group-bounded-and-stable: the group is too large");
        if let Some(classic) = self.coordinator.shard.classic_group(GROUP) {
            classic.check_invariants(&GROUP.into(), &self.coordinator.shard.timers);
        }
        let mut read = BTreeMap::new();
        for (number, client) in &self.clients {
            for partition in client.owned() {
                let other = read.insert(*partition, number);
                assert_eq!(
                    other, None,
                    "one-owner-per-partition: clients {other:?} and {number} both read {partition:?}"
                );
            }
        }
        for record in &self.coordinator.log[self.checked..] {
            match record {
                GroupRecord::CurrentAssignment { member, value: Some(value), .. } => {
                    for (partition, since) in value.assigned.iter().chain(&value.revoking) {
                        let known = self.owners.get(partition).filter(|(owner, _)| **owner != **member);
                        // A static member takes over the partitions of its predecessor.
                        let rises = *since == 0 || known.is_none_or(|(_, old)| old < since);
                        assert!(
                            rises,
                            "one-owner-per-partition: {partition:?} has another owner since epoch {since}, as before"
                        );
                        self.owners.insert(*partition, (member.to_string(), *since));
                    }
                }
                // Epochs start again with a new consumer group.
                GroupRecord::ConsumerGroup { value: None, .. } => self.owners.clear(),
                _ => {}
            }
        }
        self.checked = self.coordinator.log.len();
    }

    /// Checks that every partition of a subscribed topic has an owner.
    fn check_coverage(&self) {
        let read: BTreeSet<_> = self.clients.values().flat_map(Client::owned).copied().collect();
        for topic in self.coordinator.image.topics.topics() {
            let wanted = self.clients.values().any(|client| client.subscribes_to(topic.name.as_str()));
            for (partition, _) in topic.partitions() {
                let is_read = read.contains(&(topic.id, partition));
                let group = self.coordinator.shard.group(GROUP);
                assert_eq!(is_read, wanted, "{}-{partition}: {group:#?} {:#?}", topic.name, self.clients);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn partitions_have_one_reader_at_most_and_one_in_the_end(
        seed in any::<u64>(),
        actions in prop::collection::vec(action(), 1..60),
    ) {
        let mut world = World::new(seed);
        for action in actions {
            world.act(action);
        }
        world.coordinator.check_replay();
        world.loss = 0;
        let has_classic = world.clients.values().any(|client| matches!(client, Client::Classic(_)))
            || world.coordinator.shard.classic_group(GROUP).is_some();
        // Dead members time out after 45 s, reassignment takes 16 s, and new regular expressions take another
        // 10 s. A classic group may also have to wait for its rebalance and sync timers, of 30 s each.
        world.run(if has_classic { 71_000 + 2 * 60_000 } else { 71_000 });
        world.check_coverage();
        world.coordinator.check_replay();

        let written = world.coordinator.log.len();
        world.run(60_000);
        prop_assert_eq!(world.coordinator.log.len(), written, "group-bounded-and-stable: nothing changed, and something was written");
        for group in world.coordinator.shard.list_groups(&[], &[]) {
            prop_assert!(["Stable", "Empty"].contains(&group.group_state.as_str()), "{:?}", group);
        }
    }
}
