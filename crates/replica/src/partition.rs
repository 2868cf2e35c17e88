//! The state that all roles of a replica share: its log position, its registration and its settings.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

use klamm_types::{
    Backoff, BrokerEpoch, BrokerId, LeaderEpoch, LeaderTransfer, Offset, PartitionEpoch, Timestamp,
};

use crate::broker_map::BrokerMap;
use crate::effect::{Effect, Effects, FetchBounds};
use crate::event::{AppendRequest, FetchedRecords, FlushToken, TieredStart};
use crate::isr::IsrChange;
use crate::log_position::LogPosition;
use crate::registration::{BrokerState, Durability, LeaderRecovery, Registration, ReplicaConfig};

/// The wait before attempt number `failures` + 1, in milliseconds: 5, 10, 20 and so on. It has no jitter, because the
/// retries of many partitions share one message if they are due together.
pub(crate) fn backoff_ms(failures: u32) -> i64 {
    let mut backoff = Backoff::between_nodes();
    // The pauses reach their ceiling before the 64th.
    for _ in 1..failures.min(64) {
        backoff.next_pause();
    }
    i64::try_from(backoff.next_pause().as_millis()).unwrap_or(i64::MAX)
}

/// The time of a step, and the list that receives its effects.
pub(crate) struct Step<'a> {
    pub(crate) now: Timestamp,
    pub(crate) effects: &'a mut Effects,
}

impl Step<'_> {
    pub(crate) fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }
}

/// A write to the log that the caller is carrying out.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum LogOperation {
    Append(AppendRequest),
    AppendAsFollower(FetchedRecords),
    Truncate(Offset),
    /// The log is emptied, and starts again at this offset.
    Restart(Offset),
    /// A restart that drops the log with its committed records, because it has missed a tombstone or marker
    /// that compaction has removed.
    Discard(Offset),
    /// A restart after records that are in the object store.
    RestartWithState(TieredStart),
}

/// Generates ids for fetches and proposals. The number itself does not affect behaviour, so it is not hashed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Sequence(u64);

impl Hash for Sequence {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// State that all roles share.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Partition {
    pub(crate) broker: BrokerId,
    pub(crate) broker_epoch: BrokerEpoch,
    pub(crate) config: ReplicaConfig,
    pub(crate) log: LogPosition,
    pub(crate) registration: Option<Registration>,
    pub(crate) brokers: BrokerMap<BrokerState>,
    /// The brokers that this one cannot reach.
    pub(crate) unreachable: BTreeSet<BrokerId>,
    pub(crate) operation: Option<LogOperation>,
    /// The `min.insync.replicas` under which the controller has accepted a proposed in-sync set. It applies
    /// until the metadata of that partition epoch arrives.
    pub(crate) accepted_minimum: Option<(PartitionEpoch, usize)>,
    /// Whether the log continues the records in the object store.
    pub(crate) continues_tiered: bool,
    /// The leader epoch in which this replica was elected although its log does not continue the tiered
    /// records.
    pub(crate) awaited_epoch: Option<LeaderEpoch>,
    /// The replica cannot serve the records below this offset.
    pub(crate) lacks_until: Offset,
    pub(crate) sequence: Sequence,
}

impl Partition {
    pub(crate) fn leader_epoch(&self) -> LeaderEpoch {
        self.registration.as_ref().map_or(LeaderEpoch::NONE, |registration| registration.leader_epoch)
    }

    pub(crate) fn leader(&self) -> Option<BrokerId> {
        self.registration.as_ref().and_then(|registration| registration.leader)
    }

    pub(crate) fn transfer(&self) -> Option<LeaderTransfer> {
        self.registration.as_ref()?.transfer
    }

    pub(crate) fn required_in_sync(&self) -> usize {
        let required = |known: &Registration| known.effective_min_in_sync_replicas(&self.config);
        let accepted = self.accepted_minimum.map_or(0, |(_, minimum)| minimum);
        self.registration.as_ref().map_or(usize::MAX, required).max(accepted)
    }

    /// Requests a flush if records count only once flushed and some are not.
    pub(crate) fn request_flush(&self, step: &mut Step<'_>) {
        let pending = self.log.flushed_end_offset < self.log.log_end_offset;
        if self.config.durability == Durability::Flushed && pending {
            step.push(Effect::Flush(self.flush_token()));
        }
    }

    pub(crate) fn flush_token(&self) -> FlushToken {
        FlushToken { end_offset: self.log.log_end_offset, generation: self.log.generation }
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.sequence.0 += 1;
        self.sequence.0
    }

    /// Whether the last record known to be committed is from an epoch before an unclean election.
    pub(crate) fn may_lose_committed(&self) -> bool {
        let unclean = self.registration.as_ref().and_then(|registration| registration.last_unclean_epoch);
        unclean.is_some_and(|unclean| unclean > self.log.epoch_before(self.log.high_watermark))
    }

    /// Applies the result of an accepted proposal before the metadata arrives.
    pub(crate) fn adopt_accepted(
        &mut self,
        epoch: PartitionEpoch,
        in_sync: &BTreeSet<BrokerId>,
        minimum: usize,
        change: IsrChange,
    ) {
        self.accepted_minimum = Some((epoch, minimum));
        let Some(registration) = &mut self.registration else { return };
        registration.partition_epoch.advance_to(epoch);
        registration.in_sync_replicas.clone_from(in_sync);
        registration.recovery = LeaderRecovery::Recovered;
        // The leader is still the same, so the controller has cancelled the transfer.
        registration.transfer.take_if(|_| change == IsrChange::Transfer);
        registration.has_elr &= change != IsrChange::ClearElr;
    }

    pub(crate) fn fetch_bounds(&self, offset: Offset) -> FetchBounds {
        let log = &self.log;
        FetchBounds {
            offset,
            log_end_offset: log.log_end_offset,
            high_watermark: log.high_watermark,
            log_start_offset: log.log_start_offset,
        }
    }
}
