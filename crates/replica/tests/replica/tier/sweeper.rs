//! Deleted topics.

use klamm_replica::tier::*;
use klamm_types::*;

use super::replica::HOUR;

const TOPIC: TopicId = TopicId([4; 16]);

fn view(now: i64) -> SweepView<'static> {
    SweepView {
        now: Timestamp(now),
        node: BrokerId(1),
        active_brokers: &[BrokerId(1)],
        pending_sweeps: &[TOPIC],
        metadata_offset: Offset(10),
        backup_offset: Some(Offset(10)),
        garbage_interval_ms: HOUR,
        retry_backoff_ms: 1_000,
    }
}

fn poll(sweeper: &mut TopicSweeper, view: &SweepView<'_>) -> Vec<SweepEffect> {
    let mut effects = Vec::new();
    sweeper.poll(view, &mut effects);
    effects
}

fn sweep(sweeper: &mut TopicSweeper, now: i64, outcome: SweepOutcome) {
    assert_eq!(poll(sweeper, &view(now)), [SweepEffect::Sweep(TOPIC)], "at {now}");
    assert_eq!(poll(sweeper, &view(now)), [], "one sweep at a time");
    sweeper.on_outcome(Timestamp(now), TOPIC, outcome);
}

#[test]
fn a_topic_that_the_newest_backup_may_have_keeps_its_objects() {
    let mut sweeper = TopicSweeper::new();
    for backup_offset in [None, Some(Offset(9))] {
        assert_eq!(poll(&mut sweeper, &SweepView { backup_offset, ..view(0) }), [SweepEffect::FindBackup]);
    }
    let later = SweepView { metadata_offset: Offset(20), ..view(0) };
    assert_eq!(poll(&mut sweeper, &later), [SweepEffect::Sweep(TOPIC)]);
}

#[test]
fn a_pending_sweep_goes_after_a_day_without_objects() {
    let mut sweeper = TopicSweeper::new();
    sweep(&mut sweeper, -1_000, SweepOutcome::Failed);
    sweep(&mut sweeper, 0, SweepOutcome::Deleted);
    assert_eq!(poll(&mut sweeper, &view(HOUR - 1)), []);
    sweep(&mut sweeper, HOUR, SweepOutcome::FoundNone);
    // An upload has arrived late.
    sweep(&mut sweeper, 2 * HOUR, SweepOutcome::Deleted);
    for hour in 3..=27 {
        sweep(&mut sweeper, hour * HOUR, SweepOutcome::FoundNone);
    }
    for _ in 0..2 {
        assert_eq!(poll(&mut sweeper, &view(27 * HOUR)), [SweepEffect::Clear(TOPIC)]);
    }
    assert_eq!(poll(&mut sweeper, &SweepView { pending_sweeps: &[], ..view(28 * HOUR) }), []);
}

#[test]
fn exactly_one_active_broker_sweeps_a_topic() {
    let brokers = [1, 2, 3].map(BrokerId);
    for active in 0..=brokers.len() {
        let sweeps = |node: &BrokerId| {
            let view = SweepView { node: *node, active_brokers: &brokers[..active], ..view(0) };
            poll(&mut TopicSweeper::new(), &view).len()
        };
        assert_eq!(brokers.iter().map(sweeps).sum::<usize>(), active.min(1));
    }
}
