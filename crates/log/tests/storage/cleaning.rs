//! The effect of the cleaner on logs with a few records, case by case.

use std::path::Path;
use std::sync::Arc;

use klamm_log::fs::{CrashPlan, LogFs, MemoryFs, OpenMode, write_all_at};
use klamm_log::{
    AbortedTxn, AppendOrigin, Candidate, Cleaner, CleanerSchedule, CleanerStats, CleaningError,
    CleanupPolicy, FetchIsolation, Log, LogConfig,
};
use klamm_record::{
    BatchBuilder, Batches, Codec, Compression, EndTxnMarker, NewRecord, RecordBatch, TransactionResult,
};
use klamm_types::{CoordinatorEpoch, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

use crate::node::Node;

const NOW: Timestamp = Timestamp(1_700_000_000_000);
const EPOCH: LeaderEpoch = LeaderEpoch(3);
const HORIZON_MS: i64 = 1_000;

/// A partition whose segments fit two or three small batches.
struct Bed {
    fs: MemoryFs,
    config: LogConfig,
    node: Node,
    cleaner: Cleaner,
    now: Timestamp,
}

/// A record as the tests name it: offset, key, value.
type Row = (i64, String, Option<String>);

fn row(offset: i64, key: &str, value: &str) -> Row {
    (offset, key.to_owned(), Some(value.to_owned()))
}

fn tombstone(offset: i64, key: &str) -> Row {
    (offset, key.to_owned(), None)
}

fn config() -> LogConfig {
    LogConfig {
        cleanup_policy: CleanupPolicy { delete: false, compact: true },
        segment_bytes: 250,
        index_interval_bytes: 100,
        delete_retention_ms: HORIZON_MS,
        ..LogConfig::default()
    }
}

/// A batch of records; an empty value is a tombstone.
fn batch(records: &[(&str, &str)]) -> BatchBuilder {
    batch_of(Codec::None, records)
}

fn batch_of(codec: Codec, records: &[(&str, &str)]) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::from(codec));
    for (key, value) in records {
        let value = (!value.is_empty()).then_some(value.as_bytes());
        builder.append(&NewRecord::new(NOW, Some(key.as_bytes()), value)).unwrap();
    }
    builder
}

impl Bed {
    fn new(config: LogConfig) -> Self {
        let fs = MemoryFs::new();
        let node = Node::open(&fs, config.clone(), NOW).unwrap();
        Self { fs, config, node, cleaner: Cleaner::new(0, 0.9), now: NOW }
    }

    fn log(&self) -> &Arc<Log> {
        self.node.log()
    }

    fn append(&self, batch: BatchBuilder) -> Offset {
        self.append_from(AppendOrigin::Client, &batch.build().unwrap())
    }

    fn append_from(&self, origin: AppendOrigin, bytes: &[u8]) -> Offset {
        self.log().append_as_leader(bytes, EPOCH, origin, self.now).unwrap().first_offset
    }

    fn put(&self, key: &str, value: &str) -> Offset {
        self.append(batch(&[(key, value)]))
    }

    /// A record of a producer's transaction.
    fn put_in_transaction(&self, producer: i64, sequence: i32, key: &str, value: &str) {
        let builder = batch(&[(key, value)]);
        self.append(builder.producer(ProducerId(producer), ProducerEpoch(0), sequence).transactional());
    }

    fn end_transaction(&self, producer: i64, result: TransactionResult) {
        let marker = EndTxnMarker { result, coordinator_epoch: CoordinatorEpoch(0) };
        let batch = marker.batch(ProducerId(producer), ProducerEpoch(0), self.now, LeaderEpoch(-1)).unwrap();
        self.append_from(AppendOrigin::Internal, &batch);
    }

    /// Rolls the active segment and commits everything.
    fn roll(&mut self) {
        self.now = self.now.plus_millis(self.config.segment_ms + 1);
        self.log().seal_expired_segment(self.now).unwrap();
        self.log().flush().unwrap();
        self.log().advance_high_watermark(self.log().log_end_offset());
    }

    fn clean(&mut self) -> CleanerStats {
        let log = Arc::clone(self.log());
        let end = (log.log_end_offset(), log.leader_epochs(), log.high_watermark());
        let producers = log.producers();
        let stats = self.cleaner.clean(&log, self.now, &mut ()).unwrap().unwrap();
        assert_eq!((log.log_end_offset(), log.leader_epochs(), log.high_watermark()), end);
        assert_eq!(log.producers(), producers);
        stats
    }

    fn roll_and_clean(&mut self) -> CleanerStats {
        self.roll();
        self.clean()
    }

    /// Every batch in the log.
    fn bytes(&self) -> Vec<u8> {
        bytes_of(self.log())
    }

    /// Every record in the log but markers.
    fn rows(&self) -> Vec<Row> {
        rows_of(&self.bytes())
    }

    /// The offsets of the markers in the log.
    fn markers(&self) -> Vec<i64> {
        let bytes = self.bytes();
        let batches = Batches::new(&bytes).map(Result::unwrap);
        batches.filter(|batch| batch.attributes().is_control()).map(|batch| batch.base_offset().0).collect()
    }

    /// Kills the process, loses what was not synced, and starts again.
    fn restart_after_power_cut(&mut self) {
        self.fs = self.fs.crash_point().power_cut(&CrashPlan::nothing_pending());
        self.node = Node::open(&self.fs, self.config.clone(), self.now).unwrap();
        assert_eq!(self.node.report().damage, []);
        self.log().advance_high_watermark(self.log().log_end_offset());
    }

    fn files(&self) -> Vec<String> {
        let entries = self.fs.list(Path::new("/data/orders-3")).unwrap();
        entries.into_iter().map(|entry| entry.name).collect()
    }

    /// The files of the log that are being made, put in place or removed.
    fn leftovers(&self) -> Vec<String> {
        let is_passing =
            |name: &String| [".deleted", ".cleaned", ".swap"].iter().any(|end| name.ends_with(end));
        self.files().into_iter().filter(is_passing).collect()
    }
}

fn bytes_of(log: &Log) -> Vec<u8> {
    let (mut at, mut all) = (log.log_start_offset(), Vec::new());
    while let Some(slice) = log.read(at, 1 << 26, FetchIsolation::LogEnd).unwrap().slice {
        let bytes = slice.to_vec().unwrap();
        at = Batches::new(&bytes).last().unwrap().unwrap().next_offset();
        all.extend(bytes);
    }
    assert_eq!(at, log.log_end_offset(), "a reader reaches the log end");
    all
}

fn rows_of(bytes: &[u8]) -> Vec<Row> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let mut rows = Vec::new();
    for batch in Batches::new(bytes).map(Result::unwrap).filter(|batch| !batch.attributes().is_control()) {
        batch.verify_crc().unwrap();
        let mut records = batch.records(1 << 24).unwrap();
        while let Some(record) = records.next_record().unwrap() {
            assert_eq!(record.timestamp, NOW);
            rows.push((record.offset.0, text(record.key.unwrap()), record.value.map(text)));
        }
    }
    rows
}

#[test]
fn the_newest_record_of_each_key_stays_where_it_was() {
    for codec in Codec::ALL {
        let mut bed = Bed::new(config());
        bed.append(batch_of(codec, &[("a", "1"), ("b", "1"), ("a", "2")]));
        bed.append(batch_of(codec, &[("c", "1"), ("b", "2")]));
        bed.append(batch_of(codec, &[("a", "3")]));
        assert_eq!(bed.roll_and_clean().end, Offset(6));
        let expected = [row(3, "c", "1"), row(4, "b", "2"), row(5, "a", "3")];
        assert_eq!(bed.rows(), expected, "{codec}");
        // Records that are already clean are compared with newer ones.
        bed.append(batch_of(codec, &[("c", "2")]));
        bed.roll_and_clean();
        assert_eq!(bed.rows(), [row(4, "b", "2"), row(5, "a", "3"), row(6, "c", "2")], "{codec}");
        bed.restart_after_power_cut();
        assert_eq!(bed.rows(), [row(4, "b", "2"), row(5, "a", "3"), row(6, "c", "2")], "{codec}");
    }
}

#[test]
fn the_active_segment_and_what_is_not_committed_stay() {
    let mut bed = Bed::new(config());
    for value in ["1", "2", "3", "4", "5", "6", "7", "8"] {
        bed.put("a", value);
    }
    assert!(bed.log().segment_count() > 2);
    assert_eq!(bed.clean().end, Offset(0));
    assert_eq!(bed.rows().len(), 8);
    // In the middle of a segment: that one and all after it stay.
    bed.log().flush().unwrap();
    bed.log().advance_high_watermark(Offset(4));
    let stats = bed.clean();
    assert!((1..=4).contains(&stats.end.0), "{stats:?}");
    let rows = bed.rows();
    let newest_clean = stats.end.0 - 1;
    let left: Vec<_> = (newest_clean..8).collect();
    assert_eq!(rows.iter().map(|row| row.0).collect::<Vec<_>>(), left);
    bed.roll_and_clean();
    assert_eq!(bed.rows(), [row(7, "a", "8")]);
}

#[test]
fn a_tombstone_goes_when_its_time_is_over() {
    let mut bed = Bed::new(config());
    bed.put("a", "1");
    bed.append(batch(&[("a", ""), ("b", "1")]));
    bed.put("c", "1");
    let stats = bed.roll_and_clean();
    assert_eq!(stats.last_horizon, Some(bed.now.plus_millis(HORIZON_MS)));
    assert_eq!(bed.rows(), [tombstone(1, "a"), row(2, "b", "1"), row(3, "c", "1")]);
    bed.now = bed.now.plus_millis(HORIZON_MS - 1);
    assert_eq!(bed.clean().last_horizon, stats.last_horizon, "another pass does not begin the time again");
    assert_eq!(bed.rows(), [tombstone(1, "a"), row(2, "b", "1"), row(3, "c", "1")]);
    bed.now = bed.now.plus_millis(1);
    assert_eq!(bed.clean().last_horizon, None);
    assert_eq!(bed.rows(), [row(2, "b", "1"), row(3, "c", "1")]);
}

#[test]
fn a_tombstone_that_is_copied_late_outlives_its_value_by_the_whole_time() {
    let mut leader = Bed::new(LogConfig { segment_bytes: 100_000, ..config() });
    let mut follower = Bed::new(config());
    leader.put("a", "1");
    follower.log().append_as_follower(&leader.bytes(), NOW).unwrap();
    leader.put("a", "");
    leader.put("b", "1");
    leader.roll_and_clean();
    let bytes = leader.bytes();
    for batch in Batches::new(&bytes).map(Result::unwrap).filter(|batch| batch.base_offset() > Offset(0)) {
        follower.log().append_as_follower(batch.bytes(), NOW).unwrap();
    }
    follower.now = leader.now.plus_millis(10 * HORIZON_MS);
    follower.roll_and_clean();
    follower.now = follower.now.plus_millis(HORIZON_MS - 1);
    follower.clean();
    assert_eq!(follower.rows(), [tombstone(1, "a"), row(2, "b", "1")]);
    follower.now = follower.now.plus_millis(1);
    follower.clean();
    assert_eq!(follower.rows(), [row(2, "b", "1")]);
}

#[test]
fn tombstones_and_markers_wait_for_the_other_replicas() {
    let mut bed = Bed::new(LogConfig { segment_bytes: 100_000, ..config() });
    bed.put("a", "1");
    bed.put_in_transaction(7, 0, "b", "aborted");
    bed.put("a", "");
    bed.end_transaction(7, TransactionResult::Abort);
    bed.put("c", "1");
    bed.roll();
    let limits = klamm_log::ProducerLimits { expiration_ms: 0, ..klamm_log::ProducerLimits::default() };
    bed.log().expire_producers(bed.now, &limits);
    bed.clean();
    bed.now = bed.now.plus_millis(10 * HORIZON_MS);
    bed.log().keep_tombstones(true);
    assert_eq!(bed.clean().first_retained, Some(Offset(2)), "they also wait after an undelete");
    bed.log().keep_tombstones(false);
    for (cleaned, rows, markers, retained) in
        [(0, 2, vec![3], Some(2)), (2, 2, vec![3], Some(2)), (3, 1, vec![3], Some(3)), (4, 1, vec![], None)]
    {
        bed.log().set_cleaned_by_others(Offset(cleaned));
        let stats = bed.clean();
        assert_eq!((bed.rows().len(), bed.markers()), (rows, markers), "others have cleaned to {cleaned}");
        assert_eq!((stats.first_retained, stats.last_horizon), (retained.map(Offset), None));
    }
}

/// The batches that the log remembers are not committed, and the next leader does not have them.
#[test]
fn the_last_batch_of_a_producer_before_the_end_of_a_pass_stays() {
    let mut bed = Bed::new(LogConfig { segment_bytes: 100_000, ..config() });
    let sequenced = |sequence| batch(&[("a", "1")]).producer(ProducerId(7), ProducerEpoch(0), sequence);
    bed.put("first", "1");
    for sequence in 0..3 {
        bed.append(sequenced(sequence));
    }
    bed.put("a", "2");
    bed.roll();
    for sequence in 3..9 {
        bed.append(sequenced(sequence));
    }
    assert_eq!(bed.clean().end, Offset(5));
    let follower = Bed::new(config());
    follower.log().append_as_follower(&bed.bytes(), NOW).unwrap();
    follower.log().truncate_to(Offset(5), NOW).unwrap();
    let producers = follower.log().producers().into_iter();
    assert_eq!(producers.map(|(id, entry)| (id.0, entry.last_sequence())).collect::<Vec<_>>(), [(7, 2)]);
}

#[test]
fn consumers_get_no_empty_batches_in_a_row_and_none_alone() {
    for segment_bytes in [250, 100_000] {
        let mut bed = Bed::new(LogConfig { segment_bytes, ..config() });
        for producer in 1..4 {
            for sequence in 0..producer * 2 - 1 {
                bed.append(batch(&[("a", "1")]).producer(
                    ProducerId(producer.into()),
                    ProducerEpoch(0),
                    sequence,
                ));
            }
            bed.put(&format!("k{producer}"), "1");
        }
        bed.put("a", "2");
        bed.roll_and_clean();
        for is_loaded in [false, true] {
            if is_loaded {
                bed.restart_after_power_cut();
            }
            for (from, bytes_max) in
                (0..13).flat_map(|from| [1, 150, 300, 1 << 20].map(|bytes| (from, bytes)))
            {
                let mut at = Offset(from);
                let mut rows = Vec::new();
                while let Some(slice) =
                    bed.log().read_for_consumer(at, bytes_max, FetchIsolation::HighWatermark).unwrap().slice
                {
                    let bytes = slice.to_vec().unwrap();
                    let batches: Vec<_> = Batches::new(&bytes).map_while(Result::ok).collect();
                    let counts: Vec<_> = batches.iter().map(|batch| batch.record_count()).collect();
                    assert!(
                        counts[0] > 0 && !counts.windows(2).any(|pair| pair == [0, 0]),
                        "{at}: {counts:?}"
                    );
                    rows.extend(batches.iter().flat_map(|batch| rows_of(batch.bytes())));
                    at = batches.last().unwrap().next_offset();
                }
                let expected: Vec<_> = bed.rows().into_iter().filter(|row| row.0 >= from).collect();
                assert_eq!((rows, at), (expected, Offset(13)));
            }
        }
    }
}

/// Kafka and earlier versions leave such logs.
#[test]
fn a_consumer_reaches_the_end_of_a_log_that_ends_with_empty_batches() {
    let source = Bed::new(config());
    for key in ["a", "b", "c"] {
        source.put(key, "1");
    }
    let bed = Bed::new(config());
    for batch in Batches::new(&source.bytes()) {
        bed.log().append_as_follower(&klamm_record::empty_batch(&batch.unwrap(), false), NOW).unwrap();
    }
    bed.log().advance_high_watermark(Offset(3));
    let read = bed.log().read_for_consumer(Offset(0), 1 << 20, FetchIsolation::LastStable).unwrap();
    let bytes = read.slice.unwrap().to_vec().unwrap();
    assert_eq!(Batches::new(&bytes).map(|batch| batch.unwrap().next_offset().0).collect::<Vec<_>>(), [3]);
}

/// An older client keeps its epoch, and has aborted without the response to its last batch.
#[test]
fn a_sequence_of_an_ended_transaction_is_no_duplicate_in_the_next() {
    let bed = Bed::new(config());
    let append = |sequence, count| {
        let builder = batch(&vec![("a", "1"); count]).producer(ProducerId(7), ProducerEpoch(0), sequence);
        let guard = bed.log().begin_transaction(ProducerId(7), ProducerEpoch(0)).unwrap();
        let bytes = builder.transactional().build().unwrap();
        match bed.log().append_as_leader(&bytes, EPOCH, AppendOrigin::Transaction(guard), NOW) {
            Ok(info) => Some(info.first_offset.0),
            Err(klamm_log::AppendError::Producer(klamm_log::ProducerError::SequenceReused { .. })) => None,
            Err(error) => panic!("{error}"),
        }
    };
    for sequence in 0..7 {
        append(sequence, 1).unwrap();
    }
    assert_eq!(append(6, 1), Some(6), "a retry within the transaction");
    bed.end_transaction(7, TransactionResult::Abort);
    assert_eq!([append(6, 1), append(6, 3), append(0, 1)], [None; 3]);
    assert_eq!([append(7, 1), append(6, 1), append(7, 1)], [Some(8), None, Some(8)]);
}

#[test]
fn aborted_records_go_at_once_and_replace_nothing() {
    let mut bed = Bed::new(config());
    bed.put("a", "1");
    bed.put_in_transaction(7, 0, "a", "aborted");
    bed.put_in_transaction(8, 0, "b", "committed");
    bed.put_in_transaction(7, 1, "c", "aborted");
    bed.end_transaction(7, TransactionResult::Abort);
    bed.end_transaction(8, TransactionResult::Commit);
    bed.roll_and_clean();
    assert_eq!(bed.rows(), [row(0, "a", "1"), row(2, "b", "committed")]);
    let read = bed.log().read(Offset::ZERO, 1 << 20, FetchIsolation::LastStable).unwrap();
    assert_eq!(read.last_stable_offset, Offset(6));
    bed.restart_after_power_cut();
    assert_eq!(bed.log().last_stable_offset(), Offset(6), "no transaction is open again");
}

/// The marker is far after its records, in a segment that is rewritten with others.
#[test]
fn a_marker_stays_longer_than_its_transaction() {
    let mut bed = Bed::new(config());
    bed.put_in_transaction(7, 0, "a", "1");
    for i in 0..10 {
        bed.put(&format!("k{i}"), "a value that takes some room");
    }
    bed.end_transaction(7, TransactionResult::Commit);
    let marker = bed.log().log_end_offset().0 - 1;
    for _ in 0..3 {
        bed.roll_and_clean();
        assert_eq!((bed.rows()[0].clone(), bed.markers()), (row(0, "a", "1"), vec![marker]));
    }
    // Nothing is left of the transaction but that its producer is known.
    bed.put("a", "2");
    bed.roll_and_clean();
    bed.now = bed.now.plus_millis(HORIZON_MS);
    bed.clean();
    assert_eq!(bed.markers(), [marker]);
    // Nor is that any more.
    let limits = klamm_log::ProducerLimits { expiration_ms: 0, ..klamm_log::ProducerLimits::default() };
    bed.log().expire_producers(bed.now, &limits);
    bed.clean();
    assert_eq!(bed.markers(), [marker], "its time begins when nothing is left");
    bed.now = bed.now.plus_millis(HORIZON_MS);
    bed.clean();
    assert_eq!(bed.markers(), [] as [i64; 0]);
    bed.restart_after_power_cut();
    assert_eq!(bed.log().last_stable_offset(), bed.log().log_end_offset());
}

/// The key of a user's record may be what markers have as theirs (KAFKA-14055).
#[test]
fn a_key_like_that_of_a_marker_removes_no_marker() {
    let mut bed = Bed::new(config());
    bed.put_in_transaction(7, 0, "a", "1");
    bed.end_transaction(7, TransactionResult::Commit);
    for kind in [[0u8, 0, 0, 0], [0, 0, 0, 1]] {
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.append(&NewRecord::new(NOW, Some(&kind), Some(b"user"))).unwrap();
        bed.append(builder);
    }
    bed.roll_and_clean();
    bed.now = bed.now.plus_millis(10 * HORIZON_MS);
    bed.clean();
    assert_eq!(bed.markers(), [1]);
}

/// The same the other way round.
#[test]
fn a_marker_removes_no_record_with_a_key_like_its_own() {
    let mut bed = Bed::new(config());
    for kind in [[0u8, 0, 0, 0], [0, 0, 0, 1]] {
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.append(&NewRecord::new(NOW, Some(&kind), Some(b"user"))).unwrap();
        bed.append(builder);
    }
    for (producer, result) in [(7, TransactionResult::Commit), (8, TransactionResult::Abort)] {
        bed.put_in_transaction(producer, 0, "a", "1");
        bed.end_transaction(producer, result);
    }
    bed.roll_and_clean();
    assert_eq!(bed.rows().len(), 3, "{:?}", bed.rows());
}

#[test]
fn the_last_batches_of_producers_stay_without_records() {
    let mut bed = Bed::new(LogConfig { segment_bytes: 100_000, ..config() });
    for sequence in 0..8 {
        let builder = batch(&[("a", "1")]).producer(ProducerId(7), ProducerEpoch(2), sequence);
        bed.append(builder);
    }
    // A coordinator begins each batch with the same sequence (KAFKA-8335).
    for _ in 0..8 {
        let builder = batch(&[("b", "1")]).producer(ProducerId(9), ProducerEpoch(1), 0);
        bed.append_from(AppendOrigin::Internal, &builder.build().unwrap());
    }
    bed.append(batch(&[("a", "2"), ("b", "2")]));
    bed.roll_and_clean();
    assert_eq!(bed.rows(), [row(16, "a", "2"), row(17, "b", "2")]);
    let bytes = bed.bytes();
    let left: Vec<_> = Batches::new(&bytes).map(|batch| batch.unwrap().base_offset().0).collect();
    // The first batch marks the start of the leader epoch.
    assert_eq!(left, [0, 3, 4, 5, 6, 7, 15, 16]);
    let remembered = |bed: &Bed| {
        let producers = bed.log().producers().into_iter();
        let last = |entry: &klamm_log::ProducerEntry| entry.batches().last().map(|batch| batch.last_offset);
        producers.map(|(id, entry)| (id.0, entry.epoch.0, last(&entry))).collect::<Vec<_>>()
    };
    let before = remembered(&bed);
    assert_eq!(before, [(7, 2, Some(Offset(7))), (9, 1, Some(Offset(15)))]);
    // Without any snapshot the state follows from what is left.
    for name in bed.files().into_iter().filter(|name| name.ends_with(".snapshot")) {
        bed.fs.remove_file(&Path::new("/data/orders-3").join(name)).unwrap();
    }
    bed.fs.sync_dir(Path::new("/data/orders-3")).unwrap();
    bed.restart_after_power_cut();
    assert_eq!(remembered(&bed), before);
    let repeated = batch(&[("a", "1")]).producer(ProducerId(7), ProducerEpoch(2), 4).build().unwrap();
    let info = bed.log().append_as_leader(&repeated, EPOCH, AppendOrigin::Client, bed.now).unwrap();
    assert_eq!((info.first_offset, info.is_duplicate), (Offset(4), true));
}

/// All records of the last segments are superseded or aborted (KAFKA-17076).
#[test]
fn the_log_ends_where_it_did() {
    let mut bed = Bed::new(config());
    bed.put("a", "1");
    for sequence in 0..6 {
        bed.put_in_transaction(7, sequence, "a", "aborted");
    }
    bed.end_transaction(7, TransactionResult::Abort);
    bed.append(batch(&[("a", "")]));
    let end = bed.log().log_end_offset();
    for _ in 0..4 {
        bed.roll_and_clean();
        bed.now = bed.now.plus_millis(HORIZON_MS);
        let limits = klamm_log::ProducerLimits { expiration_ms: 0, ..klamm_log::ProducerLimits::default() };
        bed.log().expire_producers(bed.now, &limits);
    }
    assert_eq!(bed.rows(), [tombstone(8, "a")], "the last record stays");
    bed.restart_after_power_cut();
    assert_eq!(bed.log().log_end_offset(), end);
    assert_eq!(bed.put("b", "1"), end);
    bed.roll_and_clean();
    assert_eq!(bed.rows(), [row(9, "b", "1")]);
}

/// A segment without any record must not keep those after it from growing old.
#[test]
fn an_emptied_segment_goes_by_its_age() {
    let retained = CleanupPolicy { delete: true, compact: true };
    let mut bed = Bed::new(LogConfig { cleanup_policy: retained, retention_ms: Some(i64::MAX), ..config() });
    for value in ["1", "2", "3"] {
        bed.put("a", value);
    }
    bed.append(batch(&[("a", "a value that fills the second segment, so that the two do not become one")]));
    bed.append(batch(&[("b", "a value that fills the second segment, so that the two do not become one")]));
    bed.roll_and_clean();
    assert_eq!(bed.rows().len(), 2);
    let newest = bed.log().max_timestamp_offset().unwrap().unwrap();
    assert_eq!((newest.timestamp, newest.offset), (NOW, Offset(3)));
    bed.restart_after_power_cut();
    assert_eq!(bed.log().apply_retention(bed.now).unwrap(), 0);
    bed.log().set_config(Arc::new(LogConfig { retention_ms: Some(1_000), ..bed.config.clone() }));
    let segments = bed.log().segment_count();
    assert_eq!((bed.log().apply_retention(bed.now).unwrap(), bed.rows()), (segments - 1, Vec::new()));
}

#[test]
fn small_segments_become_one() {
    let mut bed = Bed::new(config());
    for i in 0..30 {
        bed.put(&format!("k{}", i % 3), "a value that takes some room");
    }
    bed.roll();
    let before = bed.log().segment_count();
    for _ in 0..4 {
        bed.clean();
    }
    assert!(bed.log().segment_count() <= 3, "{} of {before}", bed.log().segment_count());
    assert_eq!(bed.rows().len(), 3);
    bed.log().remove_deleted(bed.now.plus_millis(100_000)).unwrap();
    assert_eq!(bed.leftovers(), [] as [String; 0]);
    let files = bed.files();
    let logs = files.iter().filter(|name| name.ends_with(".log")).count();
    let snapshots = files.iter().filter(|name| name.ends_with(".snapshot")).count();
    assert!(snapshots <= logs + 1, "{files:?}");
}

#[test]
fn a_segment_in_which_nothing_is_superseded_is_not_written_again() {
    let mut bed = Bed::new(LogConfig { segment_bytes: 80, ..config() });
    for i in 0..6 {
        bed.put(&format!("k{i}"), "value");
    }
    bed.roll();
    let renamed = bed.fs.calls(klamm_log::fs::Operation::Rename);
    let stats = bed.clean();
    assert_eq!((stats.end, stats.bytes_before), (Offset(6), stats.bytes_after));
    // The directory's checkpoints are replaced.
    assert!(bed.fs.calls(klamm_log::fs::Operation::Rename) - renamed <= 2);
    assert_eq!(bed.leftovers(), [] as [String; 0]);
}

/// The slice was taken before the cleaning, and is read after two of them have given the file's name to others.
#[test]
fn a_reader_in_the_middle_of_a_segment_reads_on() {
    let mut bed = Bed::new(config());
    for i in 0..12 {
        bed.put("a", &format!("{i}"));
    }
    bed.roll();
    let before = bed.rows();
    let read = |bed: &Bed, at| {
        bed.log().read(Offset(at), 1 << 20, FetchIsolation::HighWatermark).unwrap().slice.unwrap()
    };
    let first = read(&bed, 0);
    bed.clean();
    let second = read(&bed, 11);
    bed.put("a", "last");
    bed.roll_and_clean();
    let rows = rows_of(&first.to_vec().unwrap());
    assert!(!rows.is_empty());
    assert_eq!(rows, before[..rows.len()]);
    assert_eq!(rows_of(&second.to_vec().unwrap()), [row(11, "a", "11")]);
    assert_eq!(bed.rows(), [row(12, "a", "last")]);
}

#[test]
fn records_younger_than_the_lag_stay() {
    let mut bed = Bed::new(LogConfig { min_compaction_lag_ms: i64::MAX, ..config() });
    bed.put("a", "1");
    bed.put("a", "2");
    bed.roll_and_clean();
    assert_eq!(bed.rows().len(), 2);
    let lag = bed.now.millis_since(NOW);
    let with_lag = |lag| Arc::new(LogConfig { min_compaction_lag_ms: lag, ..config() });
    bed.log().set_config(with_lag(lag + 1));
    bed.clean();
    assert_eq!(bed.rows().len(), 2);
    bed.log().set_config(with_lag(lag));
    bed.clean();
    assert_eq!(bed.rows(), [row(1, "a", "2")]);
}

#[test]
fn a_segment_is_rolled_when_its_records_are_due_for_compaction() {
    let bed = Bed::new(LogConfig { max_compaction_lag_ms: 5_000, ..config() });
    bed.put("a", "1");
    bed.log().seal_expired_segment(NOW.plus_millis(5_000)).unwrap();
    assert_eq!(bed.log().segment_count(), 1);
    bed.log().seal_expired_segment(NOW.plus_millis(5_001)).unwrap();
    assert_eq!(bed.log().segment_count(), 2);
    bed.log().flush().unwrap();
    bed.log().advance_high_watermark(Offset(1));
    let found = bed.log().cleanable_range(NOW).unwrap().unwrap();
    assert_eq!((found.oldest_dirty, found.first_uncleanable_offset), (Some(NOW), Offset(1)));
    // An empty segment is not rolled again.
    bed.log().seal_expired_segment(NOW.plus_millis(50_001)).unwrap();
    assert_eq!(bed.log().segment_count(), 2);
}

#[test]
fn a_restart_does_not_delay_the_roll_for_compaction() {
    let mut bed = Bed::new(LogConfig { max_compaction_lag_ms: 5_000, ..config() });
    bed.put("a", "1");
    bed.log().flush().unwrap();
    bed.now = NOW.plus_millis(4_000);
    bed.restart_after_power_cut();
    bed.log().seal_expired_segment(NOW.plus_millis(5_001)).unwrap();
    assert_eq!(bed.log().segment_count(), 2);
}

#[test]
fn a_topic_that_is_not_compacted_is_left_alone_until_it_is() {
    let mut bed =
        Bed::new(LogConfig { cleanup_policy: CleanupPolicy { delete: true, compact: false }, ..config() });
    bed.put("a", "1");
    let mut keyless = BatchBuilder::new(Compression::NONE);
    keyless.append(&NewRecord::new(NOW, None, Some(b"keyless"))).unwrap();
    bed.append(keyless);
    bed.put("a", "2");
    bed.roll();
    let log = Arc::clone(bed.log());
    assert_eq!(bed.cleaner.clean(&log, bed.now, &mut ()).unwrap(), None);
    bed.log().set_config(Arc::new(config()));
    bed.clean();
    assert_eq!(bed.rows(), [row(2, "a", "2")]);
}

#[test]
fn a_transaction_that_is_open_holds_the_cleaner_back() {
    let mut bed = Bed::new(config());
    bed.put("a", "1");
    bed.put("a", "2");
    bed.roll();
    bed.put_in_transaction(7, 0, "b", "1");
    bed.put("a", "3");
    bed.roll_and_clean();
    assert_eq!(bed.rows(), [row(1, "a", "2"), row(2, "b", "1"), row(3, "a", "3")]);
    let found = bed.log().cleanable_range(bed.now).unwrap().unwrap();
    assert!(found.held_bytes > 0 && found.dirty_bytes == 0, "{found:?}");
    bed.end_transaction(7, TransactionResult::Commit);
    bed.roll_and_clean();
    assert_eq!(bed.rows(), [row(2, "b", "1"), row(3, "a", "3")]);
}

/// Cut below what was cleaned, the log gets new records there; they are dirty.
#[test]
fn what_comes_after_a_truncation_is_cleaned() {
    let mut bed = Bed::new(config());
    for i in 0..8 {
        bed.put(&format!("k{}", i % 4), "1");
    }
    assert_eq!(bed.roll_and_clean().end, Offset(8));
    let end = bed.log().truncate_to(Offset(6), bed.now).unwrap();
    assert_eq!(end, Offset(6));
    bed.restart_after_power_cut();
    bed.put("k0", "2");
    bed.put("k0", "3");
    let found = bed.log().cleanable_range(bed.now).unwrap().unwrap();
    assert_eq!(found.first_dirty_offset, Offset(6));
    bed.roll_and_clean();
    assert_eq!(bed.rows(), [row(5, "k1", "1"), row(7, "k0", "3")]);
}

#[test]
fn what_comes_after_an_interrupted_restart_is_cleaned() {
    let mut bed = Bed::new(config());
    for i in 0..8 {
        bed.put(&format!("k{i}"), "1");
    }
    assert_eq!(bed.roll_and_clean().end, Offset(8));
    let fs = bed.fs.clone();
    fs.record();
    bed.log().truncate_fully_and_start_at(Offset(20), bed.now).unwrap();
    let (mut points, mut shortened) = (fs.crash_points(), 0);
    while let Some(point) = points.next() {
        bed.fs = point.process_kill();
        bed.node = Node::open(&bed.fs, config(), bed.now).unwrap();
        if bed.log().log_end_offset() < Offset(8) {
            shortened += 1;
            bed.put("again", "1");
            bed.put("again", "2");
            for i in 0..8 {
                bed.put(&format!("other{i}"), "1");
            }
            bed.roll_and_clean();
            assert_eq!(bed.rows().iter().filter(|row| row.1 == "again").count(), 1);
        }
    }
    assert!(shortened > 0, "no crash has left a log that ends before its checkpoint");
}

/// A pass ignores the keys before the log start, so a crash must not lower the log start again.
#[test]
fn what_a_pass_has_skipped_stays_before_the_log_start_after_a_power_cut() {
    let mut bed = Bed::new(config());
    bed.append(batch(&[("k", "1"), ("k", "")]));
    let kept = bed.put("other", "1");
    bed.roll();
    bed.log().advance_log_start(kept).unwrap();
    bed.clean();
    bed.fs = bed.fs.crash_point().power_cut(&CrashPlan::nothing_pending());
    bed.node = Node::open(&bed.fs, config(), bed.now).unwrap();
    // The tombstone would expire, and its key would have a value again.
    bed.roll_and_clean();
    assert_eq!(bed.rows(), [row(2, "other", "1")]);
}

/// More keys than fit into the offset map: the next pass continues where it was full.
#[test]
fn a_full_map_ends_a_pass_and_not_the_cleaning() {
    const KEYS: usize = 10_000;
    let mut bed = Bed::new(LogConfig { segment_bytes: 100_000, ..config() });
    for round in ["first", "second"] {
        for first in (0..KEYS).step_by(500) {
            let keys: Vec<_> = (first..first + 500).map(|i| format!("k{i}")).collect();
            let records: Vec<_> = keys.iter().map(|key| (key.as_str(), round)).collect();
            bed.append(batch(&records));
        }
    }
    bed.roll();
    let mut ends = Vec::new();
    while bed.log().cleanable_range(bed.now).unwrap().unwrap().dirty_bytes > 0 {
        ends.push(bed.clean().end.0);
        assert!(ends.len() < 20, "{ends:?}");
    }
    assert!(ends.len() > 2 && ends.is_sorted(), "{ends:?}");
    let rows = bed.rows();
    assert_eq!(rows.len(), KEYS);
    assert!(
        rows.iter()
            .enumerate()
            .all(|(i, found)| *found == row((KEYS + i) as i64, &format!("k{i}"), "second"))
    );
}

/// A rewritten segment has no index of aborted transactions, so it must have none of their records, not even after the
/// offset at which the map was full (KAFKA-13727).
#[test]
fn a_partly_cleaned_segment_keeps_no_aborted_records() {
    let mut bed = Bed::new(LogConfig { segment_bytes: 1 << 20, ..config() });
    bed.put("k0", "superseded");
    let keys: Vec<_> = (0..5_000).map(|i| format!("k{i}")).collect();
    bed.append(batch(&keys.iter().map(|key| (key.as_str(), "1")).collect::<Vec<_>>()));
    bed.put_in_transaction(7, 0, "a", "aborted");
    bed.end_transaction(7, TransactionResult::Abort);
    assert!(bed.roll_and_clean().end < Offset(5_000));
    assert_eq!(bed.rows().last(), Some(&row(5_000, "k4999", "1")));
}

/// A flipped bit: a rewritten batch would get a new checksum, which would hide the damage forever.
#[test]
fn a_damaged_batch_is_not_copied() {
    let mut bed = Bed::new(config());
    for value in ["1", "2", "3", "4", "5", "6"] {
        bed.put("a", value);
    }
    bed.roll();
    let log = Arc::clone(bed.log());
    bed.fs.flip(Path::new("/data/orders-3/00000000000000000000.log"), 65, 1).unwrap();
    let refused = bed.cleaner.clean(&log, bed.now, &mut ());
    assert!(
        matches!(&refused, Err(CleaningError::Log(error)) if error.to_string().contains("corrupt")),
        "{refused:?}"
    );
    assert_eq!(bed.leftovers(), [] as [String; 0]);
    bed.fs.flip(Path::new("/data/orders-3/00000000000000000000.log"), 65, 1).unwrap();
    bed.clean();
    assert_eq!(bed.rows(), [row(5, "a", "6")]);
}

#[test]
fn an_aborted_cleaning_leaves_nothing_behind() {
    struct After(u32);
    impl klamm_log::Throttle for After {
        fn on_bytes(&mut self, _bytes: u64) -> Result<(), klamm_log::Aborted> {
            self.0 = self.0.checked_sub(1).ok_or(klamm_log::Aborted)?;
            Ok(())
        }
    }
    let mut bed = Bed::new(config());
    for value in ["1", "2", "3", "4", "5", "6", "7", "8"] {
        bed.put("a", value);
    }
    bed.roll();
    let log = Arc::clone(bed.log());
    for calls in 0..100 {
        match bed.cleaner.clean(&log, bed.now, &mut After(calls)) {
            Err(CleaningError::Aborted) => {
                assert!(!bed.files().iter().any(|name| name.contains(".cleaned") || name.contains(".swap")));
                assert_eq!(bed.rows().last(), Some(&row(7, "a", "8")));
            }
            done => {
                assert!(calls > 2);
                assert_eq!(done.unwrap().unwrap().end, Offset(8));
                return;
            }
        }
    }
    panic!("it never reaches the end");
}

/// Followers and coordinators get batches with gaps between them, and empty ones.
#[test]
fn a_follower_takes_what_the_cleaner_has_left() {
    let mut bed = Bed::new(config());
    for sequence in 0..9 {
        bed.put_in_transaction(7, sequence, &format!("k{}", sequence % 2), "1");
    }
    bed.end_transaction(7, TransactionResult::Abort);
    bed.put("a", "1");
    bed.roll_and_clean();
    let follower = Bed::new(config());
    for batch in Batches::new(&bed.bytes()) {
        follower.log().append_as_follower(batch.unwrap().bytes(), NOW).unwrap();
    }
    assert_eq!(follower.bytes(), bed.bytes());
    assert_eq!(follower.log().log_end_offset(), bed.log().log_end_offset());
    assert_eq!(follower.log().leader_epochs().latest(), bed.log().leader_epochs().latest());
    follower.log().advance_high_watermark(follower.log().log_end_offset());
    assert_eq!(follower.log().last_stable_offset(), bed.log().last_stable_offset());
    // All at once, too.
    let follower = Bed::new(config());
    follower.log().append_as_follower(&bed.bytes(), NOW).unwrap();
    assert_eq!(follower.rows(), [row(10, "a", "1")]);
}

/// The limit was lowered after the batch had been written (KAFKA-6834).
#[test]
fn a_batch_larger_than_any_buffer_is_cleaned() {
    let mut bed = Bed::new(LogConfig { max_message_bytes: 8 << 20, segment_bytes: 10 << 20, ..config() });
    let large = "x".repeat(3 << 20);
    for key in ["a", "b", "a"] {
        bed.put(key, &large);
    }
    bed.config.max_message_bytes = 1_000;
    bed.log().set_config(Arc::new(bed.config.clone()));
    bed.roll_and_clean();
    assert_eq!(bed.rows().iter().map(|row| row.0).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn verify_finds_no_fault_in_a_clean_log() {
    let mut bed = Bed::new(config());
    for round in 0..5 {
        for sequence in 0..4 {
            bed.put_in_transaction(7, round * 4 + sequence, &format!("k{sequence}"), "1");
            bed.put_in_transaction(8, round * 4 + sequence, &format!("j{sequence}"), "");
        }
        bed.end_transaction(7, TransactionResult::Abort);
        bed.end_transaction(8, TransactionResult::Commit);
        bed.put("a", &format!("{round}"));
        bed.roll_and_clean();
        bed.node.checkpoint().unwrap();
        let report = klamm_log::inspect::verify(&bed.fs, Path::new("/data/orders-3")).unwrap();
        assert_eq!(report.errors, 0, "round {round}: {:#?}", report.findings);
    }
}

#[test]
fn an_emptied_batch_with_the_largest_timestamp_is_no_fault_of_the_time_index() {
    let mut bed = Bed::new(LogConfig { segment_bytes: 1_000, ..config() });
    let at = |millis, key: &str| {
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.append(&NewRecord::new(NOW.plus_millis(millis), Some(key.as_bytes()), Some(b"1"))).unwrap();
        builder
    };
    // The last batch of a producer stays when its record is superseded.
    bed.append(at(9, "a").producer(ProducerId(7), ProducerEpoch(0), 0));
    bed.append(at(1, "a"));
    bed.append(at(2, "b"));
    bed.now = NOW.plus_millis(9);
    bed.roll_and_clean();
    bed.node.checkpoint().unwrap();
    let dir = Path::new("/data/orders-3");
    let emptied = crate::inspect::dumped_batches(&bed.fs, &dir.join("00000000000000000000.log"))[0].header;
    assert_eq!((emptied.record_count(), emptied.max_timestamp()), (0, NOW.plus_millis(9)));
    // Returns the number of errors that `log verify` finds, and whether the node would rewrite the segment.
    let verdicts = |bed: &Bed| {
        let report = klamm_log::inspect::verify(&bed.fs, dir).unwrap();
        bed.log().scrub(Offset::ZERO, Timestamp(i64::MAX), &mut ()).unwrap();
        (report.errors, bed.log().needs_repair())
    };
    assert_eq!(verdicts(&bed), (0, false));
    // Replace the last entry: by that of Kafka, which counts the emptied batch, and by a wrong one.
    for (millis, errors) in [(9, 0), (5, 1)] {
        let index = bed.fs.open(&dir.join("00000000000000000000.timeindex"), OpenMode::Write).unwrap();
        write_all_at(index.as_ref(), &NOW.plus_millis(millis).0.to_be_bytes(), index.len().unwrap() - 12)
            .unwrap();
        assert_eq!(verdicts(&bed), (errors, true), "{millis}");
    }
}

/// The markers are still there, and the index has nothing to say of them.
#[test]
fn a_clean_segment_names_no_aborted_transaction() {
    let mut bed = Bed::new(config());
    bed.put_in_transaction(7, 0, "a", "1");
    bed.end_transaction(7, TransactionResult::Abort);
    let aborted =
        |bed: &Bed| -> Vec<AbortedTxn> { bed.log().aborted_between(Offset::ZERO, Offset(99)).unwrap() };
    assert_eq!(aborted(&bed).len(), 1);
    bed.roll_and_clean();
    assert_eq!((aborted(&bed), bed.markers()), (vec![], vec![1]));
    assert!(!bed.files().iter().any(|name| name.ends_with(".txnindex")));
    let bytes = bed.bytes();
    assert_eq!(RecordBatch::parse(&bytes).unwrap().record_count(), 0, "its producer is known");
}

#[test]
fn timestamps_before_1970_survive_compaction() {
    // The horizon of a tombstone cannot be stored if it is more than 2^63 ms after its timestamp.
    for (timestamp, delete_retention_ms, expires) in
        [(-5_000, HORIZON_MS, true), (-5_000, i64::MAX, false), (i64::MIN, HORIZON_MS, false)]
    {
        let mut bed = Bed::new(LogConfig { delete_retention_ms, ..config() });
        let mut builder = BatchBuilder::new(Compression::NONE);
        for (key, value) in [(b"a", Some(&b"1"[..])), (b"b", Some(b"1")), (b"a", None)] {
            builder.append(&NewRecord::new(Timestamp(timestamp), Some(key), value)).unwrap();
        }
        bed.append(builder);
        bed.put("c", "1");
        assert_eq!(bed.roll_and_clean().last_horizon.is_some(), expires);
        bed.roll_and_clean();
        let bytes = bed.bytes();
        let first = RecordBatch::parse(&bytes).unwrap();
        assert_eq!((first.record_count(), first.max_timestamp().0), (if expires { 1 } else { 2 }, timestamp));
        let mut records = first.records(1 << 20).unwrap();
        assert_eq!(records.next_record().unwrap().unwrap().timestamp, Timestamp(timestamp));
    }
}

#[test]
fn an_idle_log_is_due_for_its_tombstones_after_a_restart() {
    let mut bed = Bed::new(config());
    bed.append(batch(&[("a", "1"), ("a", "")]));
    bed.put("b", "1");
    bed.roll_and_clean();
    let is_due = |bed: &Bed| {
        let found = bed.log().cleanable_range(bed.now).unwrap().unwrap();
        let candidate = Candidate { partition: bed.log().partition(), found, config: &bed.config };
        CleanerSchedule::default().next([candidate], bed.now).is_some()
    };
    bed.restart_after_power_cut();
    assert!(!is_due(&bed));
    bed.now = bed.now.plus_millis(HORIZON_MS);
    assert!(is_due(&bed));
    bed.clean();
    bed.restart_after_power_cut();
    assert_eq!((bed.rows(), is_due(&bed)), (vec![row(2, "b", "1")], false));
}
