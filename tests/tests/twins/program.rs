//! What a seed makes: the settings of one application's clients, and its steps.

use klamm_types::SplitMix64;

/// The acts of a program: one before the faults, and for each fault one as it strikes, one while the node is away and
/// one after its return.
pub(crate) const ACTS: usize = 10;
const STEPS_PER_ACT: usize = 7;

/// The topic that a program may delete. Its other topic, number 0, only grows.
pub(crate) const DELETED_TOPIC: usize = 1;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Client {
    Java,
    Librdkafka,
    FranzGo,
}

impl Client {
    pub(crate) const ALL: [Self; 3] = [Self::Java, Self::Librdkafka, Self::FranzGo];

    pub(crate) fn of(seed: u64) -> Self {
        Self::ALL[(seed % 3) as usize]
    }
}

/// What is special about the records of a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Oddity {
    None,
    TooLarge,
    Timestamp(i64),
    /// A timestamp that is further ahead than brokers allow.
    Future,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    /// Sends records without waiting for them. A transactional producer begins a transaction if it has none.
    Send {
        topic: usize,
        key: u64,
        count: usize,
        oddity: Oddity,
    },
    Flush,
    /// Gives up records that wait in the client. The README of the drivers has the ways.
    Purge {
        way: &'static str,
        topic: usize,
    },
    CommitTransaction {
        has_offsets: bool,
    },
    AbortTransaction,
    ReopenProducer {
        is_abrupt: bool,
    },
    Poll,
    /// Commits the offsets after the last records that were ever read.
    CommitOffsets,
    /// Goes back to a record that was read before. `choice` selects it.
    Seek {
        choice: usize,
    },
    Pause {
        topic: usize,
        partition: i32,
    },
    Resume,
    Subscribe(&'static [usize]),
    Rebalance,
    ReopenConsumer,
    Grow {
        topic: usize,
    },
    /// Deletes [`DELETED_TOPIC`], and creates it again.
    Recreate,
    Wait {
        ms: u64,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) client: Client,
    pub(crate) is_transactional: bool,
    /// Whether records and transactions time out so soon that a fault, or a wait, is enough.
    pub(crate) is_impatient: bool,
    /// Whether the first attempt of each call has a timeout of a few milliseconds.
    pub(crate) is_hasty: bool,
    pub(crate) linger_ms: u64,
    pub(crate) codec: &'static str,
    pub(crate) protocol: &'static str,
    pub(crate) acts: Vec<Vec<Step>>,
}

type Maker = fn(&mut SplitMix64, Client) -> Step;

/// The steps of every program, with their weights.
const USUAL: [(usize, Maker); 6] = [
    (10, |random, _| send(random, Oddity::None)),
    (4, |_, _| Step::Flush),
    (3, |random, client| Step::CommitTransaction {
        // franz-go commits offsets in a transaction only if one client both consumes and produces.
        has_offsets: random.one_in(2) && client != Client::FranzGo,
    }),
    (6, |_, _| Step::Poll),
    (2, |_, _| Step::CommitOffsets),
    (2, |random, _| Step::Wait { ms: if random.one_in(12) { 3500 } else { random.below(300) } }),
];

/// Each program has about half of these, so that no kind of step always hides the effects of another.
const RARE: [(usize, Maker); 13] = [
    (1, |random, _| send(random, Oddity::TooLarge)),
    (1, |random, _| send(random, Oddity::Future)),
    (1, |random, client| {
        // Java's client refuses a time before 1970 itself.
        let earliest = if client == Client::Java { 2 } else { -86_400_000 };
        let timestamp = one_of(random, &[earliest, 1, 1 << 31, 1_000_000_000_000]);
        send(random, Oddity::Timestamp(timestamp))
    }),
    (2, |random, client| match client {
        Client::Java => Step::Flush,
        Client::Librdkafka => Step::Purge { way: one_of(random, &["queued", "in_flight"]), topic: 0 },
        Client::FranzGo => {
            let way = one_of(random, &["queued", "in_flight", "producing", "client"]);
            Step::Purge { way, topic: random.index(2) }
        }
    }),
    (2, |_, _| Step::AbortTransaction),
    (1, |random, _| Step::ReopenProducer { is_abrupt: random.one_in(2) }),
    (2, |random, _| Step::Seek { choice: random.index(1 << 20) }),
    (2, |random, _| match random.below(4) {
        0 | 1 => Step::Resume,
        other => Step::Pause { topic: random.index(2), partition: i32::from(other == 3) },
    }),
    (1, |random, _| Step::Subscribe(one_of(random, &[&[0], &[1], &[0, 1]]))),
    (1, |_, _| Step::Rebalance),
    (1, |_, _| Step::ReopenConsumer),
    (1, |random, _| Step::Grow { topic: random.index(2) }),
    (1, |_, _| Step::Recreate),
];

impl Program {
    pub(crate) fn of(seed: u64) -> Self {
        let random = &mut SplitMix64::new(seed);
        let makers = USUAL.into_iter().chain(RARE.into_iter().filter(|_| random.one_in(2)));
        let makers: Vec<_> = makers.flat_map(|(weight, maker)| std::iter::repeat_n(maker, weight)).collect();
        let mut step = || one_of(random, &makers)(random, Client::of(seed));
        let acts = (0..ACTS).map(|_| (0..STEPS_PER_ACT).map(|_| step()).collect()).collect();
        Self {
            client: Client::of(seed),
            is_transactional: random.one_in(2),
            is_impatient: random.one_in(3),
            is_hasty: random.one_in(3),
            linger_ms: one_of(random, &[0, 5, 200]),
            codec: one_of(random, &["none", "none", "gzip", "lz4"]),
            protocol: one_of(random, &["eager", "cooperative", "consumer"]),
            acts,
        }
    }

    /// The topics that this program never deletes.
    pub(crate) fn lasting_topics(&self) -> &'static [usize] {
        if self.acts.iter().flatten().any(|step| *step == Step::Recreate) { &[0] } else { &[0, 1] }
    }
}

fn send(random: &mut SplitMix64, oddity: Oddity) -> Step {
    let count = if oddity == Oddity::None { 1 + random.index(20) } else { 1 };
    Step::Send { topic: random.index(2), key: random.below(4), count, oddity }
}

fn one_of<T: Copy>(random: &mut SplitMix64, items: &[T]) -> T {
    items[random.index(items.len())]
}
