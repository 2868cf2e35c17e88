//! The vocabulary of Klamm: separate types for ids, offsets, epochs and timestamps, the alarms of brokers, and
//! the error codes of Kafka.
//!
//! **For:** every number with a meaning that crosses a crate border. Arithmetic on these types is named and
//! checked, so that an offset cannot be added to a partition id, and an epoch cannot go backwards by accident. It
//! also has the small tools that several crates need: the address of a node, backoff, and seeded random numbers.
//!
//! **Not for:** encodings (wire and disk formats convert at their own border) and anything that does I/O.
//!
//! **Called by:** every other crate. **Calls:** nothing.
//!
//! A range of offsets is half open: a bound that ends it is *exclusive* and is called `end`; an *inclusive*
//! bound is called `last`.

mod address;
mod alarm;
mod alarm_code;
mod backoff;
mod durations;
mod epoch;
mod error_code;
mod ids;
mod leader_epochs;
mod leader_transfer;
mod mirror;
mod mutants;
mod offset;
mod partitioning;
mod random;
mod rebalance;
mod release;
mod response_times;
mod tier;
mod time;
mod topic;

pub use address::{NodeAddress, ParseAddressError, format_address};
pub use alarm::{Alarm, AlarmFields, AlarmFilter};
pub use alarm_code::{AlarmCode, AlarmScope, AlarmSeverity, StalledWork};
pub use backoff::Backoff;
pub use durations::{DurationCounts, DurationHistogram};
pub use epoch::{BrokerEpoch, CoordinatorEpoch, LeaderEpoch, PartitionEpoch, ProducerEpoch};
pub use error_code::ErrorCode;
pub use ids::{BrokerId, PartitionId, ProducerId, QuorumId, SCHEMA_ID_MAX, TopicId, TopicIdError};
pub use leader_epochs::{EpochEndOffset, EpochEntry, EpochOrderError, LeaderEpochCache};
pub use leader_transfer::LeaderTransfer;
pub use mirror::record::{Completion, Gap, GapCause, MirrorFailure, MirrorKey, MirrorStop, PartitionRecord};
pub use mirror::{
    MIRROR_PRODUCER_IDS, MIRROR_SOURCE, MIRROR_STATE, MirrorRefusal, MirrorState, RECOVERY_SOURCE,
    UnknownMirrorState, may_be_foreign,
};
pub use mutants::is_chosen_mutant;
pub use offset::Offset;
pub use partitioning::partition_for_key;
pub use random::{SplitMix64, XorShift64};
pub use rebalance::{Rebalance, RebalanceCause, RebalanceHistory, RebalanceMember, RebalanceStorm};
pub use release::Release;
pub use response_times::ResponseTimes;
pub use tier::{SegmentName, SegmentRef, TierPointer};
pub use time::Timestamp;
pub use topic::{TopicName, TopicNameError, TopicPartition};
