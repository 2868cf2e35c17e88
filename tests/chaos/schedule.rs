//! The faults, their order and their times, all derived from a seed.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use klamm_tests::rounds;
use klamm_types::SplitMix64;

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Kind {
    /// None: what the machine and the clients do by themselves, for comparison.
    Calm,
    /// `kill -9` of a node that leads, and is not the active controller.
    Leader,
    /// `kill -9` of a node that leads nothing, and is not the active controller.
    Follower,
    /// `kill -9` of a node that leads and is the active controller.
    LeaderAndController,
    /// SIGTERM to a node that leads.
    Term,
    /// SIGSTOP of a node that leads, until others lead; then SIGCONT.
    Pause,
    /// SIGSTOP of a node that leads, until all clients have given up their requests to it and write to others.
    LongPause,
    /// Nothing that a node that leads sends arrives at the other nodes, until all clients write to those.
    Mute,
    /// The same for everything that the other nodes send to it.
    Deaf,
    /// Nothing passes between the two nodes that are not the active controller, until all clients have written again.
    Pair,
    /// `kill -9` of a node that leads, which comes back with an empty disk.
    Wipe,
    /// The disk of a node that leads is frozen, until all clients write to others.
    Freeze,
    /// `kill -9` of a node that leads, which comes back with the oldest segment of each partition lost or shortened.
    Damage,
    /// `kill -9` of a node that leads, which comes back with a flipped bit in the oldest segment of each partition.
    Flip,
    /// No sync of a node that leads ends, until all clients write to others.
    HungSyncs,
    /// The syncs of a node that leads take hundreds of milliseconds, until all clients write to others.
    SlowSyncs,
    /// A node that leads loses power. When all clients write to the others, those lose power too.
    PowerCut,
    /// `kill -9` of a node that leads, which stays away while the others compact past `delete.retention.ms`.
    Absence,
    /// `kill -9` of a node that leads. When all clients write to the others, those are killed and lose their metadata
    /// logs. The quorum is restored from the outdated log of the first node.
    RestoredQuorum,
    /// The same, but all metadata logs are lost. A new quorum is created from the outdated image of the first broker.
    LostQuorum,
    /// One thread pool of a node that leads is stopped, until the node exits by itself.
    StuckLiveness,
    StuckControl,
    StuckData,
    StuckFlush,
    /// The proxies between the nodes restart, which takes 0.3 s.
    ProxyRestart,
    /// Many consumers replay a topic from a node whose disk reads slowly.
    SlowReads,
}

impl Kind {
    pub(crate) const ALL: [Self; 26] = [
        Self::Calm,
        Self::Leader,
        Self::Follower,
        Self::LeaderAndController,
        Self::Term,
        Self::Pause,
        Self::LongPause,
        Self::Mute,
        Self::Deaf,
        Self::Pair,
        Self::Wipe,
        Self::Freeze,
        Self::Damage,
        Self::Flip,
        Self::HungSyncs,
        Self::SlowSyncs,
        Self::PowerCut,
        Self::Absence,
        Self::RestoredQuorum,
        Self::LostQuorum,
        Self::StuckLiveness,
        Self::StuckControl,
        Self::StuckData,
        Self::StuckFlush,
        Self::ProxyRestart,
        Self::SlowReads,
    ];

    /// The name of the threads that it stops, if any.
    pub(crate) fn stuck_threads(self) -> Option<String> {
        self.name().strip_prefix("stuck-").map(|pool| format!("klamm-{pool}"))
    }

    /// Whether the victim keeps its leaderships.
    pub(crate) fn is_harmless(self) -> bool {
        matches!(self, Self::Calm | Self::Pair | Self::ProxyRestart | Self::SlowReads)
    }

    /// Whether the victim neither dies as a leader nor is cut off from its followers, so that `acks=1` loses nothing.
    pub(crate) fn keeps_unreplicated(self) -> bool {
        (self.is_harmless() && self != Self::Pair)
            || matches!(self, Self::Term | Self::StuckControl | Self::StuckFlush | Self::SlowSyncs)
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Calm => "calm",
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::LeaderAndController => "leader-and-controller",
            Self::Term => "term",
            Self::Pause => "pause",
            Self::LongPause => "long-pause",
            Self::Mute => "mute",
            Self::Deaf => "deaf",
            Self::Pair => "pair",
            Self::Wipe => "wipe",
            Self::Freeze => "freeze",
            Self::Damage => "damage",
            Self::Flip => "flip",
            Self::HungSyncs => "hung-syncs",
            Self::SlowSyncs => "slow-syncs",
            Self::PowerCut => "power-cut",
            Self::Absence => "absence",
            Self::RestoredQuorum => "restored-quorum",
            Self::LostQuorum => "lost-quorum",
            Self::StuckLiveness => "stuck-liveness",
            Self::StuckControl => "stuck-control",
            Self::StuckData => "stuck-data",
            Self::StuckFlush => "stuck-flush",
            Self::ProxyRestart => "proxy-restart",
            Self::SlowReads => "slow-reads",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// How many faults of each kind.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts(BTreeMap<Kind, usize>);

impl Counts {
    pub(crate) fn of(counts: &[(Kind, usize)]) -> Self {
        Self(counts.iter().copied().collect())
    }

    pub(crate) fn raise_to(&mut self, kind: Kind, least: usize) {
        let count = self.0.entry(kind).or_default();
        *count = least.max(*count);
    }

    pub(crate) fn has_any(&self, kinds: &[Kind]) -> bool {
        kinds.iter().any(|kind| self.0.contains_key(kind))
    }
}

impl FromStr for Counts {
    type Err = String;

    /// Reads `leader=200,follower=50`; what is not named does not come.
    fn from_str(text: &str) -> Result<Self, String> {
        let count = |part: &str| {
            let (name, count) = part.split_once('=')?;
            let kind = Kind::ALL.into_iter().find(|kind| kind.name() == name)?;
            Some((kind, count.parse().ok()?))
        };
        let counts =
            text.split(',').map(|part| count(part).ok_or_else(|| format!("no count of a kind: {part}")));
        counts.collect::<Result<_, _>>().map(Self)
    }
}

impl Counts {
    /// All faults, in an order of chance.
    pub(crate) fn in_order_of(&self, chance: &mut SplitMix64) -> Vec<Kind> {
        rounds::shuffled(self.0.clone(), chance)
    }
}

#[test]
fn a_seed_decides_the_faults() {
    let counts: Counts = "leader=3,term=2".parse().unwrap();
    let order = counts.in_order_of(&mut SplitMix64::new(7));
    assert_eq!(order, counts.in_order_of(&mut SplitMix64::new(7)));
    assert_eq!(order.iter().filter(|kind| **kind == Kind::Leader).count(), 3);
    assert_eq!(order.len(), 5);
    assert!((8..40).any(|seed| counts.in_order_of(&mut SplitMix64::new(seed)) != order));
    assert!("leader=3,unknown=2".parse::<Counts>().is_err());
}
