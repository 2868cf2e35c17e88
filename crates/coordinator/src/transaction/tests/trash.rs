//! Tests the markers of topics that are deleted while a transaction is open in them.

use klamm_metadata::{MetadataDelta, MetadataRecord};
use klamm_types::TopicId;

use super::*;
use crate::TopicChanges;

const OLD: TopicId = TopicId([1; 16]);
const NEW: TopicId = TopicId([2; 16]);

fn created(id: TopicId) -> MetadataRecord {
    MetadataRecord::TopicCreated { id, name: partition(0).topic }
}

fn trashed(id: TopicId) -> MetadataRecord {
    MetadataRecord::TopicTrashed { id, sequence: 0, deleted_at: None }
}

fn undeleted(id: TopicId, name: &str) -> MetadataRecord {
    MetadataRecord::TopicUndeleted { id, name: TopicName::new(name).unwrap() }
}

impl Bed {
    /// With an open transaction of an older client in the topic `OLD`.
    fn writing() -> (Self, Producer) {
        let mut bed = Self::new();
        bed.change(&[created(OLD)]);
        let producer = bed.init(None).unwrap();
        assert_eq!(bed.add(producer, false), ErrorCode::None);
        (bed, producer)
    }

    fn change_unnoticed(&mut self, records: &[MetadataRecord]) {
        let mut delta = MetadataDelta::new(MetadataImage::clone(&self.image));
        records.iter().for_each(|record| delta.replay(record).unwrap());
        self.image = Arc::new(delta.image().clone());
    }

    fn change(&mut self, records: &[MetadataRecord]) {
        self.change_unnoticed(records);
        self.shard.on_topics_changed(&self.context(), &TopicChanges::default(), &mut Default::default());
        self.wait(0);
    }

    /// The markers to send: the topic's name, whether they are postponed, and whether they commit.
    fn due(&self) -> Vec<(String, bool, bool)> {
        let row = |one: PendingMarkers| {
            Some((one.partitions.first()?.topic.to_string(), one.postponed_for.is_some(), one.committed))
        };
        self.pending().into_iter().filter_map(row).collect()
    }
}

#[test]
fn a_marker_outlasts_later_transactions_and_the_expiry_of_its_id_and_follows_its_topic() {
    let (mut bed, producer) = Bed::writing();
    bed.change(&[trashed(OLD), created(NEW)]);
    bed.end(producer, true, false).unwrap();
    bed.mark();
    assert_eq!(bed.add(producer, false), ErrorCode::None, "the new topic waits for no marker");
    bed.end(producer, false, false).unwrap();
    bed.mark();
    bed.init(None).unwrap();
    bed.wait(30 * 86_400_000);
    bed.fail_over();
    assert_eq!(bed.due(), []);

    bed.change(&[undeleted(OLD, "archive")]);
    assert_eq!(bed.due(), [("archive".to_owned(), true, true)]);
    assert_eq!(bed.pending()[0].producer, producer);
    assert_eq!(bed.shard.description(&bed.image, ID).unwrap().partitions, bed.pending()[0].partitions);
    bed.mark();
    assert!(!bed.shard.has_pending_work());
    bed.wait(86_400_000);
    assert_eq!(bed.shard.value(ID), None);
}

#[test]
fn neither_records_nor_markers_of_a_later_transaction_overtake_a_postponed_marker() {
    let (mut bed, producer) = Bed::writing();
    bed.change(&[trashed(OLD), created(NEW)]);
    bed.end(producer, false, false).unwrap();
    bed.mark();
    assert_eq!(bed.add(producer, false), ErrorCode::None);
    bed.change(&[trashed(NEW), undeleted(OLD, "orders")]);
    assert_eq!(bed.add(producer, false), ConcurrentTransactions);
    let partitions = BTreeSet::from([partition(0)]);
    let verified = bed.ask(TransactionRequest::VerifyPartitions { id: ID.into(), producer, partitions });
    assert_eq!(verified, TransactionResponse::Verified(vec![(partition(0), ConcurrentTransactions)]));
    bed.end(producer, true, false).unwrap();
    assert_eq!(bed.due(), [("orders".to_owned(), true, false)]);
    bed.mark();
    assert_eq!(bed.due(), [("orders".to_owned(), false, true)]);
    bed.mark();
    bed.change(&[undeleted(NEW, "second")]);
    assert_eq!(bed.due(), [("second".to_owned(), true, true)]);
}

#[test]
fn a_deletion_after_the_decision_postpones_the_marker_until_the_topic_is_erased() {
    let (mut bed, producer) = Bed::writing();
    bed.end(producer, true, false).unwrap();
    bed.change_unnoticed(&[trashed(OLD)]);
    bed.mark();
    assert_eq!(bed.state(), PrepareCommit, "the transaction would complete without its marker");
    bed.fail_over();
    bed.wait(0);
    bed.mark();
    assert_eq!((bed.state(), bed.shard.has_pending_work()), (CompleteCommit, true));
    bed.change_unnoticed(&[MetadataRecord::TopicPurged { id: OLD }]);
    bed.wait(86_400_000);
    assert!(!bed.shard.has_pending_work());
}

#[test]
fn a_pause_of_writes_holds_back_only_the_next_transaction() {
    let pause =
        |end: Option<&str>| klamm_metadata::ClusterStateKey::WritePause.record(OLD, end.map(str::to_owned));
    let (mut bed, producer) = Bed::writing();
    bed.change(&[pause(Some("1"))]);
    assert_eq!(bed.add(producer, false), ErrorCode::None);
    bed.end(producer, true, false).unwrap();
    bed.mark();
    assert_eq!(bed.add(producer, false), ErrorCode::ConcurrentTransactions);
    bed.change(&[pause(None)]);
    assert_eq!(bed.add(producer, false), ErrorCode::None);
}
