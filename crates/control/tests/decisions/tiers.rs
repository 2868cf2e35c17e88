//! Commits of uploads, and turning tiering on and off.

use klamm_control::*;
use klamm_metadata::*;
use klamm_types::*;

use crate::context::*;

const CONSENT: &str = "remote.log.delete.on.disable";

fn set(cluster: &mut Cluster, key: &str, value: &str) -> Result<(), ConfigError> {
    cluster.set_config(ConfigResource::Topic(name("t")), key, value)
}

fn id(cluster: &Cluster) -> TopicId {
    cluster.image.topics.topic_by_name(&name("t")).expect("the topic exists").id
}

fn current(cluster: &Cluster) -> TierPointer {
    cluster.image.tiers.pointer(id(cluster), PartitionId(0)).copied().unwrap_or(TierPointer::EMPTY)
}

fn proposal(cluster: &Cluster, pointer: TierPointer) -> TierProposal {
    let leader_epoch = cluster.partition("t", 0).leader_epoch;
    TierProposal { topic: id(cluster), partition: PartitionId(0), leader_epoch, pointer, uploaded_from: None }
}

/// The current leader's upload of `from..end`.
fn upload(cluster: &Cluster, from: i64, end: i64) -> TierProposal {
    let old = current(cluster);
    let leader_epoch = cluster.partition("t", 0).leader_epoch;
    let name = SegmentName { sequence: old.sequence + 1, leader_epoch, nonce: 7 };
    let pointer = TierPointer {
        newest: Some(SegmentRef { name, batches_len: 100, trailer_len: 10 }),
        start: if old.is_empty() { Offset(from) } else { old.start },
        end: Offset(end),
        last_epoch: leader_epoch,
        bytes: old.bytes + 100,
        ..old.next()
    };
    TierProposal { uploaded_from: Some(Offset(from)), ..proposal(cluster, pointer) }
}

fn request(cluster: &Cluster, broker: i32, proposals: Vec<TierProposal>) -> CommitTiersRequest {
    CommitTiersRequest {
        broker: b(broker),
        broker_epoch: cluster.epoch(broker),
        proposals,
        cleared_topics: Vec::new(),
    }
}

fn send_from(cluster: &mut Cluster, broker: i32, proposal: TierProposal) -> Result<(), TierError> {
    let request = request(cluster, broker, vec![proposal]);
    let result = TierControl::new(&cluster.image).commit(&request).expect("the broker is registered");
    cluster.commit(result).pop().expect("one answer")
}

fn send(cluster: &mut Cluster, proposal: TierProposal) -> Result<(), TierError> {
    let leader = cluster.partition("t", 0).leader.expect("there is a leader");
    send_from(cluster, leader.0, proposal)
}

fn untiered() -> Cluster {
    let mut cluster = Cluster::new(2);
    cluster.topic("t", 1, &[&[1, 2]]);
    cluster
}

/// Offsets 0 to 9 are uploaded.
fn tiered(is_copy: bool) -> Cluster {
    let mut cluster = untiered();
    set(&mut cluster, REMOTE_STORAGE_ENABLE, "true").expect("legal");
    let first = proposal(&cluster, TierPointer { is_copy, ..TierPointer::EMPTY.next() });
    send(&mut cluster, first).expect("legal");
    let uploaded = upload(&cluster, 0, 10);
    send(&mut cluster, uploaded).expect("legal");
    cluster
}

#[test]
fn a_commit_leaves_the_partition_alone_and_can_be_repeated() {
    let mut cluster = tiered(false);
    let before = cluster.partition("t", 0);
    let next = upload(&cluster, 10, 20);
    assert_eq!(send(&mut cluster, next), Ok(()));
    let entries = cluster.log.len();
    assert_eq!(send(&mut cluster, next), Ok(()));
    assert_eq!(cluster.log.len(), entries);
    assert_eq!(current(&cluster), next.pointer);
    assert_eq!(cluster.partition("t", 0), before);
    let parts = SnapshotWriter::new(&cluster.image).parts().collect();
    assert_eq!(SnapshotReader::read_all(parts), Ok(cluster.image));
}

#[test]
fn only_the_current_leader_commits() {
    let mut cluster = tiered(false);
    let late = upload(&cluster, 10, 20);
    assert!(matches!(send_from(&mut cluster, 2, late), Err(TierError::Fenced { .. })));
    let stale = request(&cluster, 1, vec![late]);
    cluster.restart(1, RecoveryVerdict::Clean);
    assert!(TierControl::new(&cluster.image).commit(&stale).is_err());
    for broker in [1, 2] {
        assert!(matches!(send_from(&mut cluster, broker, late), Err(TierError::Fenced { .. })));
    }
    // The new leader cuts elsewhere.
    let own = upload(&cluster, 10, 15);
    assert_eq!(send(&mut cluster, own), Ok(()));
}

#[test]
fn of_two_uploads_on_one_pointer_the_second_is_rejected() {
    let mut cluster = tiered(false);
    let both = request(&cluster, 1, vec![upload(&cluster, 10, 20), upload(&cluster, 10, 30)]);
    let result = TierControl::new(&cluster.image).commit(&both).expect("registered");
    assert_eq!(cluster.commit(result), [Ok(()), Err(TierError::Sequence { found: 3, current: 3 })]);
}

#[test]
fn a_pointer_that_would_break_the_manifest_is_rejected() {
    let mut cluster = tiered(false);
    let raised = proposal(&cluster, TierPointer { start: Offset(4), ..current(&cluster).next() });
    send(&mut cluster, raised).expect("legal");
    let old = current(&cluster);
    let good = upload(&cluster, 10, 20);
    let with = |pointer| TierProposal { pointer, ..good };
    let cases = [
        ("a gap", upload(&cluster, 11, 20)),
        ("an overlap", upload(&cluster, 9, 20)),
        ("all again", upload(&cluster, 4, 20)),
        ("no offsets", upload(&cluster, 10, 10)),
        ("a skipped sequence", with(good.pointer.next())),
        ("a lower start", with(TierPointer { start: Offset(3), ..good.pointer })),
        ("a start at the end", with(TierPointer { start: Offset(20), ..good.pointer })),
        ("an old segment", with(TierPointer { newest: old.newest, ..good.pointer })),
        ("a copy", with(TierPointer { is_copy: true, ..good.pointer })),
        ("discarded records", with(TierPointer { discarded_end: Offset(9), ..good.pointer })),
        ("no upload", TierProposal { uploaded_from: None, ..good }),
        ("a lower end", proposal(&cluster, old.emptied_at(Offset(9)))),
        ("no partition", TierProposal { partition: PartitionId(1), ..good }),
    ];
    for (case, proposal) in cases {
        assert!(send(&mut cluster, proposal).is_err(), "{case}");
        assert_eq!(current(&cluster), old, "{case}");
    }
    let mut after_deleted_records = upload(&cluster, 15, 20);
    after_deleted_records.pointer.start = Offset(15);
    assert_eq!(send(&mut cluster, after_deleted_records), Ok(()));
}

#[test]
fn a_copy_may_start_over_but_not_become_tiered_records() {
    let mut cluster = tiered(true);
    let whole = upload(&cluster, 0, 10);
    assert_eq!(send(&mut cluster, whole), Ok(()));
    let tiered = proposal(&cluster, TierPointer { is_copy: false, ..current(&cluster).next() });
    assert!(send(&mut cluster, tiered).is_err());
    let dropped =
        proposal(&cluster, TierPointer { is_copy: false, ..current(&cluster).emptied_at(Offset(0)) });
    assert_eq!(send(&mut cluster, dropped), Ok(()));
}

#[test]
fn the_first_pointer_needs_the_setting_and_has_no_segment() {
    let mut cluster = untiered();
    let first = proposal(&cluster, TierPointer::EMPTY.next());
    assert_eq!(send(&mut cluster, first), Err(TierError::Off));
    set(&mut cluster, REMOTE_STORAGE_ENABLE, "True").expect("legal");
    let early = upload(&cluster, 0, 10);
    assert!(matches!(send(&mut cluster, early), Err(TierError::Invalid(_))));
    assert_eq!(send(&mut cluster, first), Ok(()));
}

#[test]
fn turning_off_needs_consent_and_fences_uploads_even_if_it_is_turned_on_again() {
    let mut cluster = tiered(false);
    let under_way = upload(&cluster, 10, 20);
    let resource = ConfigResource::Topic(name("t"));
    let operations = vec![(REMOTE_STORAGE_ENABLE.to_owned(), ConfigOperation::Delete)];
    assert!(cluster.alter_config(AlterResource { resource, operations, replace_all: false }).is_err());
    assert!(set(&mut cluster, REMOTE_STORAGE_ENABLE, "false").is_err());
    set(&mut cluster, CONSENT, "true").expect("legal");
    set(&mut cluster, REMOTE_STORAGE_ENABLE, "false").expect("legal");
    assert_eq!(
        current(&cluster),
        TierPointer { sequence: 3, discarded_end: Offset(10), ..TierPointer::EMPTY }
    );
    let while_off = upload(&cluster, 5, 20);
    assert_eq!(send(&mut cluster, while_off), Err(TierError::Off));
    set(&mut cluster, REMOTE_STORAGE_ENABLE, "true").expect("legal");
    assert!(matches!(send(&mut cluster, under_way), Err(TierError::Sequence { .. })));
    assert_eq!(send(&mut cluster, while_off), Ok(()));
}

#[test]
fn tiered_records_are_never_compacted() {
    let mut cluster = tiered(false);
    assert!(set(&mut cluster, "cleanup.policy", "delete, compact").is_err());
    let expired = proposal(&cluster, current(&cluster).emptied_at(Offset(10)));
    send(&mut cluster, expired).expect("legal");
    let under_way = upload(&cluster, 10, 20);
    assert_eq!(set(&mut cluster, "cleanup.policy", "compact"), Ok(()));
    assert_eq!(send(&mut cluster, under_way), Err(TierError::Off));
    assert_eq!(set(&mut tiered(true), "cleanup.policy", "compact"), Ok(()));
}

#[test]
fn only_a_deleted_topic_with_a_pointer_leaves_a_pending_sweep() {
    let mut cluster = tiered(false);
    let tiered = id(&cluster);
    let plain = cluster.topic("plain", 1, &[&[1]]);
    cluster.commit(ControlResult::atomic(
        [tiered, plain].map(|id| MetadataRecord::TopicDeleted { id }).into(),
        (),
    ));
    assert_eq!(cluster.image.tiers.pending_sweeps().collect::<Vec<_>>(), [tiered]);
    assert_eq!(cluster.image.tiers.pointers().count(), 0);
    let parts = SnapshotWriter::new(&cluster.image).parts().collect();
    assert_eq!(SnapshotReader::read_all(parts).as_ref(), Ok(&cluster.image));
    let cleared = CommitTiersRequest {
        cleared_topics: vec![tiered, plain, tiered],
        ..request(&cluster, 2, Vec::new())
    };
    let result = TierControl::new(&cluster.image).commit(&cleared).expect("registered");
    assert_eq!(result.records.len(), 1);
    cluster.commit(result);
    assert_eq!(cluster.image.tiers, TiersImage::default());
}

#[test]
fn a_step_to_a_snapshot_names_the_pointers_that_differ() {
    let mut cluster = tiered(false);
    let before = cluster.image.clone();
    assert_eq!(MetadataDelta::between(before.clone(), before.clone()).changed_pointers().count(), 0);
    let next = upload(&cluster, 10, 20);
    send(&mut cluster, next).expect("legal");
    let delta = MetadataDelta::between(before, cluster.image.clone());
    assert_eq!(delta.changed_pointers().collect::<Vec<_>>(), [(next.topic, next.partition)]);
}

/// Otherwise a replica that waits for a lost copy could never lead.
#[test]
fn turning_off_gives_up_the_copy_of_a_topic_that_is_always_copied() {
    let mut cluster = untiered();
    let topic = cluster.topic("_schemas", 1, &[&[1]]);
    let partition = PartitionId(0);
    let pointer = current(&tiered(true));
    cluster.commit(ControlResult::atomic(
        vec![MetadataRecord::PartitionTiered { topic, partition, pointer }],
        (),
    ));
    for (key, value) in [(REMOTE_STORAGE_ENABLE, "true"), (CONSENT, "true"), (REMOTE_STORAGE_ENABLE, "false")]
    {
        cluster.set_config(ConfigResource::Topic(name("_schemas")), key, value).expect("legal");
    }
    let emptied = cluster.image.tiers.pointer(topic, partition).expect("it stays");
    assert!(emptied.is_empty() && emptied.is_copy, "{emptied:?}");
}

/// Returns how many leaderships have moved.
fn report_store(cluster: &mut Cluster, broker: i32, reads: bool, hands_over: bool) -> usize {
    let report = StoreReport { broker: b(broker), epoch: cluster.epoch(broker), reads, hands_over };
    let result = cluster.replication().store_reported(&report, &[]).expect("the broker is registered");
    cluster.commit(result)
}

#[test]
fn a_broker_without_the_store_leads_a_tiered_partition_only_if_no_other_can() {
    let mut cluster = Cluster::new(3);
    cluster.topic("t", 1, &[&[1, 2, 3]]);
    cluster.topic("plain", 1, &[&[1, 2, 3]]);
    set(&mut cluster, REMOTE_STORAGE_ENABLE, "true").expect("legal");
    let leaders = |cluster: &Cluster| ["t", "plain"].map(|topic| state(&cluster.partition(topic, 0)).0);

    // The store is down for all.
    for broker in [1, 2, 3] {
        assert_eq!(report_store(&mut cluster, broker, false, false), 0);
    }
    assert_eq!(report_store(&mut cluster, 1, false, true), 0);

    report_store(&mut cluster, 3, true, false);
    assert_eq!(report_store(&mut cluster, 1, false, true), 1);
    assert_eq!((leaders(&cluster), cluster.partition("t", 0).isr), ([Some(3), Some(1)], ids(&[1, 2, 3])));
    assert_eq!(cluster.elect(ElectionKind::Preferred, "t"), Err(ElectionError::PreferredNotAvailable));

    report_store(&mut cluster, 2, true, false);
    cluster.die(3);
    assert_eq!(leaders(&cluster), [Some(2), Some(1)]);
    cluster.die(2);
    assert_eq!(leaders(&cluster), [Some(1), Some(1)]);
    report_store(&mut cluster, 1, true, false);
    assert_eq!(cluster.image.brokers_without_store().count(), 0);
}
