//! Ends transactions in topics that were deleted, and may come back from the trash.
//!
//! Such a topic cannot take a marker, and the transaction must not wait for it. So the marker is *postponed*:
//! it is stored with the transactional id until the topic is back and has it, or is erased. Until then the
//! producer cannot add the partition to another transaction (`coordinator-knows-partition`).
//!
//! A transaction names its partitions, but the name may pass to a new topic, and the old one may come back
//! under another. So a transaction also stores the ids that its names have had while it was open.

use std::collections::BTreeSet;

use klamm_metadata::MetadataImage;
use klamm_types::{PartitionId, TopicId, TopicName, TopicPartition};

use super::ending::Decided;
use super::shard::{TimerKey, TransactionEffects, TransactionShard};
use super::{PostponedMarkers, TransactionRecord, TransactionState, TransactionValue, TransactionalId};
use crate::Context;

/// A report that these partitions of `topic` have the postponed markers of a transaction.
pub(super) struct WrittenMarkers {
    pub(super) topic: TopicId,
    pub(super) decided: Decided,
    pub(super) partitions: BTreeSet<TopicPartition>,
}

/// Whether markers that are sent to `name` miss the topic `id`, although its logs exist.
fn is_displaced(image: &MetadataImage, (name, id): &(TopicName, TopicId)) -> bool {
    image.trash.topic(*id).is_some() || image.topics.topic(*id).is_some_and(|topic| topic.name != *name)
}

impl PostponedMarkers {
    /// The partitions that need these markers, under their topic's current name. There are none while the
    /// topic is in the trash.
    pub(super) fn due(&self, image: &MetadataImage) -> BTreeSet<TopicPartition> {
        let Some(topic) = image.topics.topic(self.topic) else { return BTreeSet::new() };
        self.partitions.iter().map(|number| TopicPartition::new(topic.name.clone(), *number)).collect()
    }
}

impl TransactionValue {
    /// Stores the current id of each topic that the transaction names.
    pub(super) fn note_topics(&mut self, image: &MetadataImage) {
        let new: Vec<_> = self.new_topics(image).collect();
        self.topics.extend(new);
    }

    fn new_topics(&self, image: &MetadataImage) -> impl Iterator<Item = (TopicName, TopicId)> {
        let mut last = None;
        let names = self.partitions.iter().map(|at| &at.topic);
        let names = names.filter(move |name| last.replace(*name) != Some(*name));
        let named = names.filter_map(|name| Some((name.clone(), image.topics.topic_by_name(name)?.id)));
        named.filter(|topic| !self.topics.contains(topic))
    }

    /// Postpones the markers of a prepared transaction for the topics that they cannot reach.
    pub(super) fn postpone_markers(&mut self, image: &MetadataImage) {
        let displaced: Vec<_> = self.topics.extract_if(.., |topic| is_displaced(image, topic)).collect();
        for (name, topic) in displaced {
            let named = self.partitions.iter().filter(|at| at.topic == name).map(|at| at.partition);
            // This transaction cannot have written to a partition that still waits for an earlier marker.
            let partitions: BTreeSet<_> = named.filter(|number| !self.postpones(topic, *number)).collect();
            if !partitions.is_empty() {
                self.postponed.push(PostponedMarkers {
                    topic,
                    partitions,
                    producer: self.producer,
                    started: self.start_time,
                    committed: self.state == TransactionState::PrepareCommit,
                    bumps_epoch: self.bumps_epoch,
                });
            }
        }
    }

    fn postpones(&self, topic: TopicId, partition: PartitionId) -> bool {
        self.postponed.iter().any(|markers| markers.topic == topic && markers.partitions.contains(&partition))
    }

    /// Whether records that the producer writes to `at` could join a transaction whose marker is postponed.
    pub(super) fn holds_back_writes(&self, image: &MetadataImage, at: &TopicPartition) -> bool {
        // A name that the image lacks may be that of a topic which has just come back.
        !self.postponed.is_empty()
            && image
                .topics
                .topic_by_name(&at.topic)
                .is_none_or(|topic| self.postpones(topic.id, at.partition))
    }

    /// Whether the transaction must wait before it adds `at`, whose topic is about to be put aside. One that has
    /// the topic already goes on, since groups cannot finish the topic before its end.
    pub(super) fn waits_for_pause(&self, image: &MetadataImage, at: &TopicPartition) -> bool {
        image.topics.topic_by_name(&at.topic).is_some_and(|topic| image.pauses_writes(topic.id))
            && !(self.state == TransactionState::Ongoing
                && self.partitions.iter().any(|own| own.topic == at.topic))
    }

    /// Whether the marker of the prepared transaction must not be sent to `at` yet: it could complete the
    /// transaction before its postponement is stored, or overtake a postponed marker.
    pub(super) fn holds_back_marker(&self, image: &MetadataImage, at: &TopicPartition) -> bool {
        let ids = (at.topic.clone(), TopicId([0; 16]))..=(at.topic.clone(), TopicId([u8::MAX; 16]));
        self.topics.range(ids).any(|topic| is_displaced(image, topic))
            || image
                .topics
                .topic_by_name(&at.topic)
                .is_some_and(|topic| self.postpones(topic.id, at.partition))
    }

    /// Whether [`TransactionShard::follow_topics`] would change the value.
    fn lags_behind(&self, image: &MetadataImage) -> bool {
        (self.state == TransactionState::Ongoing && self.new_topics(image).next().is_some())
            || (self.state.is_prepared() && self.topics.iter().any(|topic| is_displaced(image, topic)))
            || self.postponed.iter().any(|markers| image.live_or_trashed_topic(markers.topic).is_none())
    }
}

impl TransactionShard {
    /// Finds the transactional ids that must be updated because topics have changed. Each gets a timer for
    /// its update, so that no step writes too many records.
    pub(super) fn check_topics(&mut self, context: &Context) {
        for (id, _) in self.values.iter().filter(|(_, value)| value.lags_behind(&context.image)) {
            self.timers.set(TimerKey::Topics(id.clone()), context.now);
        }
    }

    /// Notes new topics of an open transaction, postpones markers of a prepared one, and drops the markers of
    /// erased topics.
    pub(super) fn follow_topics(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        id: &TransactionalId,
    ) {
        let image = &context.image;
        let Some(value) = self.values.get(&**id).filter(|value| value.lags_behind(image)) else { return };
        let mut value = TransactionValue::clone(value);
        if value.state.is_prepared() {
            value.postpone_markers(image);
        } else {
            value.note_topics(image);
        }
        value.postponed.retain(|markers| image.live_or_trashed_topic(markers.topic).is_some());
        self.rewrite(context, effects, id, value);
    }

    pub(super) fn postponed_markers_written(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        id: &TransactionalId,
        WrittenMarkers { topic, decided, partitions }: WrittenMarkers,
    ) {
        let Some(before) = self.values.get(&**id) else { return };
        let mut value = TransactionValue::clone(before);
        value.postponed.retain_mut(|markers| {
            let PostponedMarkers { producer, started, .. } = *markers;
            if (markers.topic, Decided { producer, started }) == (topic, decided) {
                partitions.iter().for_each(|at| _ = markers.partitions.remove(&at.partition));
            }
            !markers.partitions.is_empty()
        });
        if value != **before {
            self.rewrite(context, effects, id, value);
        }
    }

    /// Writes a value whose transaction state is unchanged. Markers that are already written for a prepared
    /// transaction are not sent again.
    fn rewrite(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        id: &TransactionalId,
        value: TransactionValue,
    ) {
        let unmarked = self.unmarked(id).cloned();
        self.write(context, effects, TransactionRecord { id: id.clone(), value: Some(value) });
        if let Some(unmarked) = unmarked {
            self.unmarked.insert(id.clone(), unmarked);
        }
    }
}
