use std::path::{Path, PathBuf};
use std::time::Duration;

use klamm_log::fs::{FaultKind, FaultRule, LogFs, MemoryFs, Operation};
use klamm_log::{AppendOrigin, CleanupPolicy, ManagerOptions};
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_types::{BrokerId, LeaderEpoch, PartitionId, TopicId, TopicName};

use super::*;

/// The logs of a broker, with many values of one key in each, all committed.
struct Bed {
    fs: MemoryFs,
    logs: Arc<LogManager>,
    metrics: Arc<BrokerMetrics>,
    cleaner: LogCleaner,
}

fn config(compact: bool) -> Arc<LogConfig> {
    let cleanup_policy = CleanupPolicy { delete: false, compact };
    Arc::new(LogConfig { cleanup_policy, segment_bytes: 10_000, ..LogConfig::default() })
}

fn partition(number: i32) -> TopicPartition {
    TopicPartition::new(TopicName::new("settings").unwrap(), PartitionId(number))
}

/// Looks for something to clean all the time.
fn eager(config: CleanerConfig) -> CleanerConfig {
    CleanerConfig { backoff_ms: 0, ..config }
}

fn defaults() -> CleanerConfig {
    CleanerConfig::from_properties(&BTreeMap::new())
}

impl Bed {
    fn new(partitions: i32) -> Self {
        let bed = Self::open(MemoryFs::new());
        for number in 0..partitions {
            let now = Clock::start().wall();
            let log = bed.logs.create(&partition(number), TopicId([1; 16]), config(true), now).unwrap();
            for value in 0..200u32 {
                let mut batch = BatchBuilder::new(Compression::NONE);
                let value = [value.to_be_bytes(); 50].concat();
                batch.append(&NewRecord::new(now, Some(b"key"), Some(&value))).unwrap();
                let batch = batch.build().unwrap();
                log.append_as_leader(&batch, LeaderEpoch(1), AppendOrigin::Client, now).unwrap();
            }
            log.flush().unwrap();
            log.advance_high_watermark(log.log_end_offset());
        }
        bed
    }

    fn open(fs: MemoryFs) -> Self {
        let options = ManagerOptions::new(vec![PathBuf::from("/data")], BrokerId(1), "cluster");
        let clock = Clock::start();
        let opened = LogManager::open(Arc::new(fs.clone()), options, &|_| config(true), clock.wall());
        let logs = Arc::new(opened.unwrap().0);
        let metrics = Arc::new(BrokerMetrics::default());
        let cleaner = LogCleaner::new(Arc::clone(&logs), clock, Arc::clone(&metrics));
        Self { fs, logs, metrics, cleaner }
    }

    fn size(&self, number: i32) -> u64 {
        self.logs.get(&partition(number)).unwrap().size_bytes()
    }
}

#[track_caller]
fn eventually(condition: impl Fn() -> bool) {
    for _ in 0..6_000 {
        if condition() {
            return;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    panic!("it did not come true");
}

#[test]
fn logs_are_cleaned_in_the_background() {
    let bed = Bed::new(5);
    let before = bed.size(0);
    bed.cleaner.set_config(eager(CleanerConfig { threads: 2, ..defaults() }));
    eventually(|| (0..5).all(|number| bed.size(number) < before / 3));
    eventually(|| bed.cleaner.gauges().dirty_ratio_max < 0.5);
    assert!(bed.metrics.cleaned_bytes.get() > bed.metrics.cleaner_removed_bytes.get());
    assert!(bed.metrics.cleaner_removed_bytes.get() > 2 * before);
    assert_eq!(bed.cleaner.gauges().uncleanable_partitions, 0);
}

#[test]
fn an_idle_segment_is_rolled_only_for_a_deadline_of_compaction() {
    let bed = Bed::new(1);
    let log = bed.logs.get(&partition(0)).unwrap();
    let segments = log.segment_count();
    let next_year = Clock::start().wall().plus_millis(365 * 24 * 3_600_000);
    find_cleanable(Arc::clone(&log), next_year, &mut Vec::new()).unwrap();
    assert_eq!(log.segment_count(), segments);
    log.set_config(Arc::new(LogConfig { max_compaction_lag_ms: 1_000, ..LogConfig::clone(&config(true)) }));
    find_cleanable(Arc::clone(&log), next_year, &mut Vec::new()).unwrap();
    assert_eq!(log.segment_count(), segments + 1);
}

#[test]
fn the_backlog_has_what_the_settings_ask_for_until_it_is_done() {
    let bed = Bed::new(1);
    let log = bed.logs.get(&partition(0)).unwrap();
    let tomorrow = Clock::start().wall().plus_millis(86_400_000);
    let with_lags = |min_compaction_lag_ms, max_compaction_lag_ms| {
        let base = LogConfig::clone(&config(true));
        log.set_config(Arc::new(LogConfig { min_compaction_lag_ms, max_compaction_lag_ms, ..base }));
        log.cleanup_backlog(tomorrow).unwrap().uncompacted.map(|offsets| offsets.start)
    };
    assert_eq!([with_lags(0, i64::MAX), with_lags(0, 1 << 40), with_lags(1 << 40, 1)], [None; 3]);
    assert_eq!(with_lags(0, 1), Some(Offset::ZERO));
    bed.cleaner.set_config(eager(defaults()));
    eventually(|| log.cleanup_backlog(tomorrow).is_ok_and(|backlog| backlog.uncompacted.is_none()));
    bed.cleaner.stop();

    log.set_config(Arc::new(LogConfig { retention_ms: Some(1), ..LogConfig::default() }));
    assert_eq!(log.cleanup_backlog(tomorrow).unwrap().expired.map(|offsets| offsets.end), Some(Offset(200)));
    log.apply_retention(tomorrow).unwrap();
    assert_eq!(log.cleanup_backlog(tomorrow).unwrap().expired, None);
}

/// The log may be from an earlier version, or from before a change of the topic's policy.
#[test]
fn a_log_that_was_there_before_is_cleaned_after_a_start() {
    let Bed { fs, logs, cleaner, .. } = Bed::new(1);
    drop(cleaner);
    logs.close(klamm_types::BrokerEpoch(1)).unwrap();
    drop(logs);
    let bed = Bed::open(fs);
    let before = bed.size(0);
    bed.cleaner.set_config(eager(defaults()));
    eventually(|| bed.size(0) < before / 3);
}

#[test]
fn a_log_that_cannot_be_cleaned_is_named_and_holds_up_no_other() {
    let bed = Bed::new(3);
    let before = bed.size(0);
    let damaged = Path::new("/data/settings-1/00000000000000000000.log");
    bed.fs.flip(damaged, 100, 1).unwrap();
    assert!(bed.fs.stat(damaged).unwrap().is_some());
    bed.cleaner.set_config(eager(defaults()));
    eventually(|| bed.size(0) < before / 3 && bed.size(2) < before / 3);
    eventually(|| bed.cleaner.gauges().uncleanable_partitions == 1);
    assert_eq!((bed.size(1), bed.metrics.alarms.get()), (before, 1));
    assert!(bed.cleaner.gauges().uncleanable_bytes > before / 2);
    let [alarm] = &bed.cleaner.alarms()[..] else { panic!("one alarm") };
    assert!(alarm.code == AlarmCode::CompactionFails && alarm.message.contains("settings-1"), "{alarm:?}");

    // Once the damage is known, its own alarm says more.
    bed.logs.get(&partition(1)).unwrap().examine_suspects().unwrap();
    eventually(|| bed.cleaner.alarms().is_empty());
    assert_eq!(bed.cleaner.gauges().uncleanable_partitions, 1);
}

#[test]
fn a_cleaner_that_is_turned_off_has_an_alarm_while_a_log_needs_it() {
    let bed = Bed::new(1);
    assert_eq!(bed.cleaner.alarms(), []);
    bed.cleaner.set_config(CleanerConfig { threads: 0, ..defaults() });
    let [alarm] = &bed.cleaner.alarms()[..] else { panic!("one alarm") };
    assert!(alarm.code == AlarmCode::CompactionFails && alarm.message.contains("settings-0"), "{alarm:?}");
    bed.logs.get(&partition(0)).unwrap().set_config(config(false));
    assert_eq!(bed.cleaner.alarms(), []);
}

#[test]
fn a_log_on_which_the_cleaner_panics_has_an_alarm_and_holds_up_no_other() {
    let bed = Bed::new(3);
    let before = bed.size(0);
    bed.fs.add_fault(FaultRule::always(Operation::Read, FaultKind::Panic).on_paths_with("settings-0"));
    bed.cleaner.set_config(eager(defaults()));
    eventually(|| bed.size(1) < before / 3 && bed.size(2) < before / 3);
    eventually(|| !bed.cleaner.alarms().is_empty());
    let [alarm] = &bed.cleaner.alarms()[..] else { panic!("one alarm") };
    assert!(alarm.code == AlarmCode::CleanerPanicked && alarm.message.contains("settings-0"), "{alarm:?}");
    assert_eq!((bed.size(0), bed.cleaner.gauges().uncleanable_partitions), (before, 1));
}

#[test]
fn a_topic_that_is_not_compacted_any_more_holds_up_no_other() {
    let bed = Bed::new(2);
    let before = bed.size(0);
    // A segment each ten minutes.
    let slow = eager(CleanerConfig { io_bytes_per_second_max: 15.0, ..defaults() });
    bed.cleaner.set_config(slow);
    let log = bed.logs.get(&partition(0)).unwrap();
    eventually(|| bed.cleaner.shared.lock().io_free_at > bed.cleaner.shared.clock.now());
    log.set_config(config(false));
    // Its cleaning has ended when the other one's waits for its turn.
    bed.cleaner.set_config(eager(defaults()));
    eventually(|| bed.size(1) < before / 3);
    assert_eq!(bed.size(0), before);
}

#[test]
fn a_cleaning_that_is_held_up_ends_at_once_with_its_broker() {
    let bed = Bed::new(1);
    let before = bed.size(0);
    // At this rate it would take a day.
    let slow = eager(CleanerConfig { io_bytes_per_second_max: 1.0, ..defaults() });
    bed.cleaner.set_config(slow);
    eventually(|| bed.cleaner.shared.lock().io_free_at > bed.cleaner.shared.clock.now());
    let clock = Clock::start();
    bed.cleaner.stop();
    assert!(clock.now() < Timestamp(20_000));
    assert_eq!(bed.size(0), before);
    // Nothing starts it again.
    bed.cleaner.set_config(eager(defaults()));
    assert!(bed.cleaner.threads.lock().is_empty());
}

#[test]
fn a_log_whose_cleanable_range_is_unknown_is_reported_and_tried_again() {
    const MAGIC_POSITION: u64 = 16;
    let bed = Bed::new(1);
    let before = bed.size(0);
    // With this setting, the first batch of each segment is read to find the range.
    let limited = LogConfig { max_compaction_lag_ms: 3_600_000, ..LogConfig::clone(&config(true)) };
    bed.logs.get(&partition(0)).unwrap().set_config(Arc::new(limited));
    let damaged = Path::new("/data/settings-0/00000000000000000000.log");
    bed.fs.flip(damaged, MAGIC_POSITION, 0x40).unwrap();
    bed.cleaner.set_config(eager(defaults()));
    eventually(|| bed.cleaner.gauges().uncleanable_partitions == 1);
    assert_eq!((bed.size(0), bed.metrics.alarms.get()), (before, 1));
    bed.fs.flip(damaged, MAGIC_POSITION, 0x40).unwrap();
    eventually(|| bed.size(0) < before / 3 && bed.cleaner.gauges().uncleanable_partitions == 0);
}

#[test]
fn reads_that_take_less_than_a_millisecond_are_throttled() {
    let bed = Bed::new(1);
    bed.cleaner.set_config(CleanerConfig { threads: 0, io_bytes_per_second_max: 4_000.0, ..defaults() });
    let (shared, log) = (&*bed.cleaner.shared, bed.logs.get(&partition(0)).unwrap());
    let begun = shared.clock.now();
    for _ in 0..200 {
        Progress { shared, log: &log }.on_bytes(1).unwrap();
    }
    assert!(shared.lock().io_free_at.millis_since(begun) >= 50);
}
