//! Turns the *feed*, the stream in which a controller sends committed metadata to this node, into *steps*. A
//! step is the next image of the metadata, with its difference from the image before.
//!
//! The entries of one event are replayed on the current image and make one step. A snapshot arrives in parts.
//! After the last part, it replaces the image, and the difference is found by comparing the two.

use std::sync::Arc;

use bytes::Bytes;
use klamm_metadata::{
    MetadataDelta, MetadataImage, MetadataProvenance, RecordError, ReplayError, SnapshotError,
    SnapshotReader, from_batch,
};
use klamm_pb::metadata::v1 as pb;
use klamm_rpc::ForeignQuorum;
use klamm_types::Offset;
use prost::Message as _;

/// Why the feed cannot be followed further.
#[derive(Debug, thiserror::Error)]
pub enum FeedError {
    /// An entry does not follow the one before it.
    #[error("received metadata at offset {found}, expected offset {expected}")]
    Gap {
        /// The entry that came.
        found: Offset,
        expected: Offset,
    },
    /// A snapshot that ends before what is applied already.
    #[error("received a metadata snapshot at offset {found}, but offset {applied} is already applied")]
    WentBack {
        /// The last offset of the snapshot.
        found: Offset,
        /// The last offset that is applied.
        applied: Offset,
    },
    /// An event is not valid at this point of the feed.
    #[error("the feed sent an unexpected event")]
    OutOfPlace,
    /// A snapshot is incomplete or inconsistent.
    #[error("cannot read the metadata snapshot")]
    Snapshot(#[source] SnapshotError),
    /// This binary cannot decode an entry.
    #[error("the entry at offset {offset} cannot be read")]
    Entry { offset: Offset, source: RecordError },
    /// The records of an entry contradict the current image.
    #[error("the entry at offset {offset} contradicts the applied metadata")]
    Replay { offset: Offset, source: ReplayError },
    /// This node has applied entries that the quorum does not have, as confirmed by a majority.
    #[error(
        "the quorum has committed the metadata before offset {committed_end} and this node had applied {applied}: the controllers' disks were replaced by older copies, and what was acknowledged since then is lost; start this node again to go on without it"
    )]
    QuorumWentBack {
        /// Exclusive end of what is committed.
        committed_end: Offset,
        /// The last offset that is applied.
        applied: Offset,
    },
    /// The quorum has lost metadata that this node has. The node has sent its image to restore that metadata,
    /// and the controller has refused it.
    #[error(
        "the controllers have lost metadata that this broker has, and refuse it: {reason}. To keep the records that were written since, move this broker's log directories away. To keep this broker's instead, move away those of the controllers and of the brokers that served them, and run `klamm quorum recover --config FILE --from IMAGE` on one controller, with this broker's metadata-image"
    )]
    RestoreRefused { reason: String },
    /// The quorum of this node's controller is lost.
    #[error(
        "quorum {} has replaced quorum {}, whose log this node's controller still has: run `klamm quorum rejoin --config FILE`, and start the node again", .0.found, .0.known
    )]
    QuorumReplaced(ForeignQuorum),
    /// The metadata is that of another quorum than this node belongs to.
    #[error("the feed belongs to another metadata quorum")]
    Quorum(#[from] ForeignQuorum),
}

impl FeedError {
    /// Whether the error is in the metadata itself, so that a retry cannot help. The node must stop, or it
    /// would serve wrong metadata.
    pub fn is_fatal(&self) -> bool {
        match self {
            Self::Entry { .. } | Self::Replay { .. } | Self::Quorum(_) | Self::QuorumWentBack { .. } => true,
            Self::RestoreRefused { .. } | Self::QuorumReplaced(_) => true,
            Self::Snapshot(error) => match error {
                SnapshotError::UnknownVersion { .. }
                | SnapshotError::Record(_)
                | SnapshotError::Replay(_) => true,
                SnapshotError::TooLong { .. }
                | SnapshotError::Malformed(_)
                | SnapshotError::OutOfPlace
                | SnapshotError::Incomplete { .. } => false,
            },
            Self::Gap { .. } | Self::WentBack { .. } | Self::OutOfPlace => false,
        }
    }
}

/// A step of the metadata: from the image before to the image after.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) delta: Arc<MetadataDelta>,
    pub(super) image: Arc<MetadataImage>,
    /// The encoded `CommittedEntries` of the step; `None` for a snapshot.
    pub(super) entries: Option<Bytes>,
}

/// The image built from a feed so far, and the received parts of an incomplete snapshot.
#[derive(Debug)]
pub(super) struct Feed {
    image: Arc<MetadataImage>,
    snapshot: Option<SnapshotReader>,
}

impl Feed {
    /// Continues from `image`.
    pub(super) fn new(image: Arc<MetadataImage>) -> Self {
        Self { image, snapshot: None }
    }

    /// The position up to which entries have been replayed.
    pub(super) fn provenance(&self) -> MetadataProvenance {
        self.image.provenance
    }

    /// Prepares for a new stream: drops the incomplete snapshot of the previous one.
    pub(super) fn on_reconnected(&mut self) {
        self.snapshot = None;
    }

    /// Handles one event. Returns a step if the event completes one. After an error nothing has changed, and
    /// the stream must be closed.
    pub(super) fn on_event(&mut self, event: pb::FollowEvent) -> Result<Option<Step>, FeedError> {
        use pb::follow_event::Event;
        match event.event {
            Some(Event::Snapshot(part)) => self.on_snapshot_part(part),
            Some(Event::Entries(_)) if self.snapshot.is_some() => Err(FeedError::OutOfPlace),
            Some(Event::Entries(entries)) => self.on_entries(entries),
            Some(Event::Idle(_)) => Ok(None),
            Some(Event::Behind(behind)) => Err(FeedError::QuorumWentBack {
                committed_end: Offset(behind.committed_end_offset),
                applied: self.image.provenance.last_offset,
            }),
            None => Err(FeedError::OutOfPlace),
        }
    }

    fn on_snapshot_part(&mut self, part: pb::SnapshotPart) -> Result<Option<Step>, FeedError> {
        let mut reader = self.snapshot.take().unwrap_or_default();
        let Some(image) = reader.push_message(part).map_err(FeedError::Snapshot)? else {
            self.snapshot = Some(reader);
            return Ok(None);
        };
        let (found, applied) = (image.provenance.last_offset, self.image.provenance.last_offset);
        if found < applied {
            return Err(FeedError::WentBack { found, applied });
        }
        let base = MetadataImage::clone(&self.image);
        let delta = MetadataDelta::between(base, image.clone());
        Ok(Some(self.step_to(delta, image, None)))
    }

    fn on_entries(&mut self, entries: pb::CommittedEntries) -> Result<Option<Step>, FeedError> {
        let mut delta = MetadataDelta::new(MetadataImage::clone(&self.image));
        let mut provenance = self.image.provenance;
        let encoded = entries.encode_to_vec();
        for entry in entries.entries {
            let (found, expected) = (Offset(entry.offset), provenance.last_offset.next());
            if found != expected {
                return Err(FeedError::Gap { found, expected });
            }
            let batch = entry.batch.unwrap_or_default();
            let records = from_batch(batch).map_err(|source| FeedError::Entry { offset: found, source })?;
            for record in &records {
                delta.replay(record).map_err(|source| FeedError::Replay { offset: found, source })?;
            }
            provenance = MetadataProvenance { last_offset: found, last_epoch: entry.epoch };
        }
        if provenance == self.image.provenance {
            return Ok(None);
        }
        let image = MetadataImage { provenance, ..delta.image().clone() };
        Ok(Some(self.step_to(delta, image, Some(encoded.into()))))
    }

    fn step_to(&mut self, delta: MetadataDelta, image: MetadataImage, entries: Option<Bytes>) -> Step {
        self.image = Arc::new(image);
        Step { delta: Arc::new(delta), image: Arc::clone(&self.image), entries }
    }
}

#[cfg(test)]
#[path = "feed_test.rs"]
mod tests;
