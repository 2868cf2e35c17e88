//! The state of a topic that mirrors a topic of another cluster, and who may write to it in each state. The
//! controller, the coordinators, the brokers and our client share these rules.

pub(crate) mod record;

use std::str::FromStr;

use crate::{ErrorCode, ProducerId, mutant};

/// The topic setting that names the mirrored topic. Nodes only compare its value.
pub const MIRROR_SOURCE: &str = "klamm.mirror.source";
/// The topic setting that holds the [`MirrorState`].
pub const MIRROR_STATE: &str = "klamm.mirror.state";
/// The topic setting with the id of the topic whose deleted records this one recovers. Such a topic takes
/// appends as a mirror does, but has no state.
pub const RECOVERY_SOURCE: &str = "klamm.recovery.source";

/// Once a cluster has a mirror, it gives out producer ids from a random place in this range, so that they
/// differ from the ids in mirrored records. Kafka counts from 0 and never gets here, and all these ids are
/// exact as JavaScript numbers.
pub const MIRROR_PRODUCER_IDS: std::ops::Range<i64> = 1 << 48..1 << 52;

/// Whether another cluster may have given out the same id, so that mirrored records may have it.
pub fn may_be_foreign(producer: ProducerId) -> bool {
    (0..MIRROR_PRODUCER_IDS.start).contains(&producer.0) && !mutant!("mirror-shares-producer-ids")
}

/// How far a mirror is on its way to an ordinary topic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, derive_more::Display)]
#[display("{}", self.as_str())]
pub enum MirrorState {
    /// Only the copier writes.
    Mirroring,
    /// The log does not change, so the topic can still go back to mirroring.
    Stopping,
    /// Leaders abort the transactions that the source has left open.
    Aborting,
    /// Only this cluster's producers write.
    Stopped,
}

/// Why a mirror refuses a writer other than the copier.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MirrorRefusal {
    #[error("the topic is a mirror; write to its source, or make it writable with `klamm mirror stop`")]
    Mirroring,
    #[error("the topic is a mirror that becomes writable when `klamm mirror stop` has finished")]
    Stopping,
    #[error("mirrored records of the topic may have the producer id {0} too; restart this producer")]
    ForeignProducerId(ProducerId),
    #[error("the topic is read-only, because `klamm tier recover` has created it")]
    Recovery,
}

impl MirrorRefusal {
    /// The error code for a client. While the mirror is being stopped the code is retriable, so producers
    /// wait until the topic is writable.
    pub fn error_code(self) -> ErrorCode {
        match self {
            Self::Mirroring | Self::ForeignProducerId(_) | Self::Recovery => ErrorCode::PolicyViolation,
            Self::Stopping => ErrorCode::NotEnoughReplicas,
        }
    }
}

impl MirrorState {
    pub const ALL: [Self; 4] = [Self::Mirroring, Self::Stopping, Self::Aborting, Self::Stopped];

    /// The value of [`MIRROR_STATE`].
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Mirroring => "mirroring",
            Self::Stopping => "stopping",
            Self::Aborting => "aborting",
            Self::Stopped => "stopped",
        }
    }

    /// Whether the controller allows this step. No step leads back from a state in which the cluster may have
    /// used an offset for a batch of its own.
    pub fn may_become(self, next: Self) -> bool {
        match self {
            Self::Mirroring => next != Self::Stopped,
            Self::Stopping => true,
            Self::Aborting | Self::Stopped => next >= self,
        }
    }

    /// Checks a writer other than the copier. `producer` is [`ProducerId::NONE`] if no sequence is checked.
    ///
    /// A producer whose id may also occur in mirrored records is refused, since the log could take its first
    /// batches for duplicates.
    pub fn admit(self, producer: ProducerId) -> Result<(), MirrorRefusal> {
        match self {
            Self::Mirroring => Err(MirrorRefusal::Mirroring),
            Self::Stopping | Self::Aborting => Err(MirrorRefusal::Stopping),
            Self::Stopped if may_be_foreign(producer) => Err(MirrorRefusal::ForeignProducerId(producer)),
            Self::Stopped => Ok(()),
        }
    }
}

/// A text that names no [`MirrorState`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a mirror is mirroring, stopping, aborting or stopped")]
pub struct UnknownMirrorState;

impl FromStr for MirrorState {
    type Err = UnknownMirrorState;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL.into_iter().find(|state| state.as_str() == text.trim()).ok_or(UnknownMirrorState)
    }
}
