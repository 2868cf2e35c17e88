//! The interface between the coordinator runtime and its state machines.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use klamm_metadata::MetadataImage;
use klamm_types::{Offset, ProducerId, Rebalance, Timestamp, TopicId, TopicName};

/// Identifies a pending request. The runtime never reuses an id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// The inputs of a step besides the request and the shard's state.
#[derive(Clone, Debug)]
pub struct Context {
    /// Milliseconds on a monotonic clock, for deadlines.
    pub now: Timestamp,
    /// Milliseconds since 1970, for timestamps in records.
    pub wall: Timestamp,
    /// The time by which offsets and transactional ids expire; `None` while the nodes agree on none.
    pub agreed: Option<Timestamp>,
    /// A new random number for each step, used for ids such as member ids.
    pub random: u128,
    /// The offset of the first record that this step writes.
    pub next_offset: Offset,
    pub image: Arc<MetadataImage>,
}

impl Context {
    /// Whether groups keep their positions in `topic` although it was deleted: it is in the trash, or is back.
    pub(crate) fn keeps_positions(&self, topic: TopicId) -> bool {
        self.image.live_or_trashed_topic(topic).is_some()
    }
}

/// The results of a step, in order.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use]
pub struct Effects<Record, Response> {
    /// Records to append as one batch.
    pub records: Vec<Record>,
    /// Set if the records belong to a transaction of this producer. They then take effect with its commit
    /// marker.
    pub producer: Option<(ProducerId, i16)>,
    /// Responses to send once all records appended so far, including these, are committed.
    pub responses: Vec<(RequestId, Response)>,
    /// The rebalances to log, with their groups.
    pub rebalances: Vec<(Arc<str>, Arc<Rebalance>)>,
}

impl<Record, Response> Default for Effects<Record, Response> {
    fn default() -> Self {
        Self { records: Vec::new(), producer: None, responses: Vec::new(), rebalances: Vec::new() }
    }
}

/// The origin of a replayed record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordPosition {
    pub offset: Offset,
    /// The producer whose transaction the record belongs to, if any.
    pub producer: Option<(ProducerId, i16)>,
}

/// Topics that changed between two metadata images.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct TopicChanges {
    /// Topics that were created, got more partitions, or whose replicas moved to other racks.
    pub changed: BTreeSet<TopicName>,
    /// Topics that were deleted, with the names that they had. They may have come back since.
    pub deleted: BTreeSet<(TopicName, TopicId)>,
    /// Topics that were erased from the trash.
    pub purged: BTreeSet<TopicId>,
}

impl TopicChanges {
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.deleted.is_empty() && self.purged.is_empty()
    }

    /// The topics whose positions have to be deleted.
    pub(crate) fn erased(&self, context: &Context) -> BTreeSet<TopicId> {
        let gone = self.deleted.iter().map(|(_, id)| id).chain(&self.purged).copied();
        gone.filter(|id| !context.keeps_positions(*id)).collect()
    }
}

/// One partition of a coordinator's topic, as a state machine.
///
/// Durable state changes only in [`replay`](Self::replay): a step that writes a record replays it at once. So
/// the state after a step equals the state after loading the log.
pub trait Shard: Clone + Send + Sync + 'static {
    /// A request that may change the state.
    type Request: Send + 'static;
    /// A read of committed state.
    type Query: Send + 'static;
    /// The response to a request or a query.
    type Response: Send + 'static;
    type Record: Send + Sync + 'static;

    /// Handles a request. The response may be part of these effects or of those of a later step.
    fn on_request(
        &mut self,
        context: &Context,
        id: RequestId,
        request: Self::Request,
        effects: &mut Effects<Self::Record, Self::Response>,
    );

    /// Reads the current state. The runtime calls this on the newest committed copy.
    fn query(&self, context: &Context, query: Self::Query) -> Self::Response;

    /// Handles timers that are due at `context.now`.
    fn on_tick(&mut self, context: &Context, effects: &mut Effects<Self::Record, Self::Response>);

    /// The next time at which [`on_tick`](Self::on_tick) must be called.
    fn next_wakeup(&self) -> Option<Timestamp>;

    /// Whether the shard waits for work that the broker does for it, such as writing transaction markers.
    fn has_pending_work(&self) -> bool {
        false
    }

    /// Handles changed topics. `context.image` has the new metadata.
    fn on_topics_changed(
        &mut self,
        context: &Context,
        changes: &TopicChanges,
        effects: &mut Effects<Self::Record, Self::Response>,
    );

    /// Starts the timers. Called once the log is replayed to its end and this broker is the leader.
    fn on_loaded(&mut self, context: &Context, effects: &mut Effects<Self::Record, Self::Response>);

    /// Applies a record. Must work with any gaps that compaction leaves in the log.
    fn replay(&mut self, position: RecordPosition, record: &Self::Record);

    /// Applies or drops the records of a producer's transaction, which ended at `offset`.
    fn replay_end_transaction(&mut self, offset: Offset, producer: ProducerId, committed: bool);

    /// Describes what `record` deletes, as text for the broker's log message about expired state. The runtime
    /// calls this for the records that timers write. `None` means that the record deletes nothing of note.
    fn expired_by(_record: &Self::Record) -> Option<&'static str> {
        None
    }

    /// The record's key and value; no value means a tombstone.
    fn encode(record: &Self::Record) -> (Bytes, Option<Bytes>);

    /// Decodes a record. Returns `Ok(None)` for a record type that this version does not know.
    ///
    /// # Errors
    /// [`MalformedRecord`] for a known type that cannot be decoded. The shard must not be served in this
    /// case.
    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self::Record>, MalformedRecord>;
}

/// A record of a known type that cannot be decoded.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("record of type {key_type}: {reason}")]
pub struct MalformedRecord {
    /// The type number at the start of the key.
    pub key_type: i16,
    pub reason: String,
}
