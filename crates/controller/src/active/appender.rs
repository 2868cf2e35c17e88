//! Appends decided entries, each at the offset that the decision assumed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use klamm_metadata::{BATCH_BYTES_MAX, MetadataDelta, MetadataImage, MetadataRecord, encode_batch};
use klamm_types::Offset;
use tokio::time::Instant;

use crate::ControllerError;
use crate::detection::until_acknowledged;
use crate::raft::{CommittedLeaderId, ENTRY_BYTES_MAX, EncodedRecords, LogId, Raft, provenance_of};

/// The end of the log, including uncommitted entries, as the leader of one term knows it.
#[derive(Debug)]
pub(crate) struct Appender {
    raft: Raft,
    /// Each entry is a step, so that a long decision does not count as stuck.
    steps: Arc<AtomicU64>,
    term: u64,
    latest: MetadataImage,
    next_index: u64,
}

/// Why an entry was not appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NotAppended {
    /// Raft rejected it, so the log is unchanged.
    Rejected,
    /// The log differs from `latest`, which must be dropped.
    StaleImage,
}

impl Appender {
    /// Appends in `term`, after `committed`, which must include everything in the log.
    pub(crate) fn new(raft: Raft, steps: Arc<AtomicU64>, term: u64, committed: MetadataImage) -> Self {
        let next_index = committed.provenance.last_offset.next().0.cast_unsigned();
        Self { raft, steps, term, latest: committed, next_index }
    }

    pub(crate) fn latest(&self) -> &MetadataImage {
        &self.latest
    }

    pub(crate) fn next_offset(&self) -> Offset {
        Offset(self.next_index.cast_signed())
    }

    /// The offset of the last entry in `latest`.
    pub(crate) fn last_offset(&self) -> Offset {
        self.latest.provenance.last_offset
    }

    /// Checks that every entry fits into the log, and encodes it.
    pub(crate) fn encode(entries: &[Vec<MetadataRecord>]) -> Result<Vec<EncodedRecords>, ControllerError> {
        let max = BATCH_BYTES_MAX.min(ENTRY_BYTES_MAX);
        let encoded = entries.iter().map(|records| encode_batch(records));
        let fits = |bytes: bytes::Bytes| {
            let too_large = ControllerError::TooLarge { bytes: bytes.len(), max };
            if bytes.len() > max { Err(too_large) } else { Ok(EncodedRecords(bytes)) }
        };
        encoded.map(fits).collect()
    }

    /// Appends one entry and applies it to `latest`. The entry is then in the log, but not committed yet.
    pub(crate) async fn append(
        &mut self,
        records: &[MetadataRecord],
        encoded: EncodedRecords,
    ) -> Result<(), NotAppended> {
        // openraft rejects a write while its last acknowledgement is older than this (its page `check_quorum`).
        // On a long link between busy nodes that happens for moments, and must not abort a decision.
        let lease = Duration::from_millis(self.raft.config().election_timeout_max);
        let _ =
            tokio::time::timeout(lease / 2, until_acknowledged(&self.raft, Instant::now(), lease * 7 / 8))
                .await;
        let expected = LogId { leader_id: CommittedLeaderId::new(self.term), index: self.next_index };
        let write = self.raft.write(encoded).with_leader(expected.leader_id);
        write.await.map_err(|_| NotAppended::StaleImage)?;
        // A broker's epoch is the offset of its registration, so `latest` may advance only by an entry that is
        // at the offset that the decision assumed. Raft can reject a write, as during a transfer of leadership.
        // Raft's core handles messages in order, so this state is from after the write.
        let last = self.raft.with_raft_state(|state| state.log_ids.last().copied()).await;
        let last = last.map_err(|_| NotAppended::StaleImage)?;
        if last.is_some_and(|last| last.index + 1 == expected.index) {
            return Err(NotAppended::Rejected);
        }
        if last != Some(expected) {
            return Err(NotAppended::StaleImage);
        }
        let mut delta = MetadataDelta::new(self.latest.clone());
        for record in records {
            // The decision already replayed its records, so an error means that the images differ.
            delta.replay(record).map_err(|error| {
                tracing::error!(
                    %error, index = expected.index,
                    "cannot replay a metadata entry that this controller just created"
                );
                NotAppended::StaleImage
            })?;
        }
        self.latest = delta.apply(provenance_of(expected));
        self.next_index += 1;
        self.steps.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Advances past later entries of the log, which only concern the quorum itself (blank entries,
    /// membership).
    pub(crate) fn skip_to(&mut self, last: LogId) {
        self.latest = MetadataDelta::new(self.latest.clone()).apply(provenance_of(last));
        self.next_index = last.index + 1;
    }
}
