//! Replicas of a partition with records in an object store.

use klamm_replica::{
    Acks, Alarm, AppendError, Effect, Event, FetchError, FetchId, FetchResponse, FollowerFetch,
    FollowerFetchId, ReadDenied, Registration, TieredStart,
};
use klamm_types::{LeaderEpoch, Offset, Timestamp};

use crate::solo::{FOREVER, Solo, advances, config, entry, image, log, members, proposal, registration};

fn tiered(id: u64, log_start: i64, offset: i64, epochs: &[(i32, i64)]) -> Event {
    let epochs = log(0, 0, i64::MAX, epochs).epochs().clone();
    let start = TieredStart { log_start_offset: Offset(log_start), offset: Offset(offset), epochs };
    Event::FetchCompleted { fetch: FetchId(id), answer: FetchResponse::Tiered(start) }
}

fn restarts(log_start: i64) -> Effect {
    Effect::RestartWithState { fetch: FetchId(1), log_start_offset: Offset(log_start) }
}

fn truncated(log_end: i64) -> Event {
    Event::Truncated { log_end_offset: Offset(log_end) }
}

/// The offset, last epoch, log start and high watermark of the fetch among `effects`.
fn fetched(effects: &[Effect]) -> Option<(i64, i32, i64, i64)> {
    effects.iter().find_map(|effect| match effect {
        Effect::Fetch {
            fetch: FollowerFetch { offset, last_epoch, log_start_offset, high_watermark, .. },
            ..
        } => Some((offset.0, last_epoch.0, log_start_offset.0, high_watermark.0)),
        _ => None,
    })
}

/// Elected in epoch 5 with a log that does not continue the tiered records.
fn waiting() -> Solo {
    let mut solo = Solo::new(config(), log(0, 8, 10, &[(1, 0)]));
    assert_eq!(solo.step(Event::TieredCompared { continues: false }), []);
    assert_eq!(solo.step(image(registration(1, &[1], 5, 5))), []);
    assert!(solo.replica.awaits_tiered_records() && !solo.replica.is_leader());
    solo
}

#[test]
fn an_overtaken_follower_continues_at_the_leaders_state() {
    let mut solo = Solo::following(log(0, 2, 10, &[(1, 0)]));
    assert_eq!(solo.step(tiered(1, 4, 50, &[(1, 0), (3, 20)])), [restarts(4)]);
    let effects = solo.step(truncated(50));
    assert_eq!(effects[..2], [Effect::AdvanceLogEnd(Offset(50)), advances(50)]);
    assert_eq!(fetched(&effects), Some((50, 3, 4, 50)));
    assert_eq!(solo.epochs(), [(1, 4), (3, 20)]);
}

#[test]
fn the_leaders_state_lowers_no_log_start() {
    let mut solo = Solo::following(log(6, 6, 10, &[(1, 6)]));
    assert_eq!(solo.step(tiered(1, 4, 50, &[(1, 0)])), [restarts(6)]);
    assert_eq!(fetched(&solo.step(truncated(50))), Some((50, 1, 6, 50)));
}

#[test]
fn an_impossible_state_changes_nothing() {
    let cases = [
        tiered(1, 0, 10, &[(1, 0)]),
        tiered(1, 60, 50, &[(1, 0)]),
        tiered(1, 0, 50, &[(6, 0)]),
        tiered(1, 0, 50, &[(1, 0), (2, 50)]),
    ];
    for case in cases {
        let mut solo = Solo::following(log(0, 2, 10, &[(1, 0)]));
        let alarm = Alarm::MalformedFetchResponse { offset: Offset(10) };
        assert_eq!(solo.step(case), [Effect::RaiseAlarm(alarm)]);
        assert_eq!(solo.log_end(), 10);
    }
}

#[test]
fn a_follower_without_room_for_the_state_asks_again_later() {
    for (outcome, asked) in [(Event::FollowerAppendDropped, (10, 1, 0, 8)), (truncated(4), (4, -1, 4, 4))] {
        let mut solo = Solo::following(log(0, 8, 10, &[(1, 0)]));
        solo.step(tiered(1, 4, 50, &[(1, 0)]));
        assert_eq!(fetched(&solo.step(outcome)), None);
        solo.now += 1_000;
        assert_eq!(fetched(&solo.step(Event::Tick)), Some(asked));
    }
}

#[test]
fn a_follower_that_must_truncate_below_its_local_start_begins_again() {
    let mut solo = Solo::new(config(), log(0, 50, 60, &[(1, 0), (3, 20)]));
    let unclean = Registration { last_unclean_epoch: Some(LeaderEpoch(5)), ..registration(2, &[2], 5, 5) };
    solo.step(image(unclean));
    let loses = [15, 50, 60].map(|offset| solo.replica.loses_committed_from(Offset(offset)));
    assert_eq!(loses, [true, true, false]);
    let diverging =
        FetchError::Diverging { epoch: LeaderEpoch(1), end_offset: Offset(15), high_watermark: Offset(0) };
    let answer = FetchResponse::Rejected(diverging);
    assert_eq!(
        solo.step(Event::FetchCompleted { fetch: FetchId(1), answer }),
        [Effect::TruncateTo { offset: Offset(15) }]
    );
    assert_eq!(fetched(&solo.step(truncated(0))), Some((0, -1, 0, 0)));
}

#[test]
fn an_elected_replica_that_lacks_tiered_records_serves_nothing() {
    let mut solo = waiting();
    let request = solo.request(1, Acks::Leader);
    let refused = solo.step(Event::AppendRequested(request));
    assert!(matches!(
        refused[..],
        [Effect::CompleteAppend { outcome: Err(AppendError::NotLeader { .. }), .. }]
    ));
    assert!(matches!(
        solo.fetch(2, 0, -1)[..],
        [Effect::RejectFetch { rejection: FetchError::NotLeader, .. }]
    ));
    assert_eq!(solo.replica.read_bounds(Timestamp(0), FOREVER), Err(ReadDenied::NotServing));
    assert_eq!(solo.step(image(registration(1, &[1], 5, 6))), []);
    assert!(solo.replica.awaits_tiered_records());
}

#[test]
fn it_leads_once_its_log_continues_them() {
    let mut solo = waiting();
    // The high watermark may fall: the log had another history.
    assert_eq!(solo.step(Event::LogReplaced(log(0, 6, 6, &[(1, 0), (2, 3)]))), []);
    assert!(solo.replica.awaits_tiered_records());
    let effects = solo.step(Event::TieredCompared { continues: true });
    assert_eq!(effects[0], Effect::RecordEpochStart(entry(5, 6)));
    assert!(solo.replica.is_leader() && !solo.replica.awaits_tiered_records());
}

#[test]
fn markers_that_it_wrote_meanwhile_are_in_its_epoch_and_are_flushed() {
    let mut solo = waiting();
    let with_markers = log(0, 40, 42, &[(1, 0), (5, 40)]).with_flushed_end(Offset(40)).unwrap();
    solo.step(Event::LogReplaced(with_markers));
    let effects = solo.step(Event::TieredCompared { continues: true });
    assert!(effects.contains(&Effect::Flush(solo.replica.flush_token())), "{effects:?}");
    assert_eq!((solo.epochs(), solo.high_watermark()), (vec![(1, 0), (5, 40)], 40));
}

#[test]
fn another_election_ends_the_wait() {
    let mut solo = waiting();
    assert_eq!(fetched(&solo.step(image(registration(2, &[2], 6, 6)))), Some((10, 1, 0, 8)));
    assert_eq!(solo.step(Event::TieredCompared { continues: true }), []);
    assert!(!solo.replica.awaits_tiered_records() && !solo.replica.is_leader());
}

#[test]
fn a_leader_that_missed_another_leaders_uploads_waits_when_it_is_elected_again() {
    let mut solo = Solo::leading(&[1, 2]);
    solo.append(1, 3);
    solo.step(Event::TieredCompared { continues: false });
    let effects = solo.step(image(registration(1, &[1], 3, 3)));
    assert!(matches!(
        effects[..],
        [Effect::CompleteAppend { outcome: Err(AppendError::LeadershipLost { .. }), .. }]
    ));
    assert!(solo.replica.awaits_tiered_records());
}

/// Leads offsets 0 to 9 in epoch 2.
fn leading(isr: &[i32]) -> Solo {
    let mut solo = Solo::new(config(), log(0, 10, 10, &[(1, 0)]));
    solo.step(image(registration(1, isr, 2, 2)));
    solo
}

/// The set that the leader proposes after a fetch at its log end, if it proposes one.
fn after_fetch(solo: &mut Solo, broker: i32, lacks_until: i64) -> Option<Vec<i32>> {
    let fetch = FollowerFetch { lacks_until: Offset(lacks_until), ..solo.fetch_of(broker, 10, 1) };
    let effects = solo.step(Event::FollowerFetched { id: FollowerFetchId(7), fetch });
    let proposes = effects.iter().any(|effect| matches!(effect, Effect::ProposeIsr(_)));
    proposes.then(|| members(&proposal(&effects)).into_iter().map(|(broker, _)| broker).collect())
}

#[test]
fn a_follower_that_lacks_old_records_is_in_sync_only_if_producers_need_it() {
    assert_eq!(after_fetch(&mut leading(&[1, 2, 3]), 2, 4), Some(vec![1, 3]));
    assert_eq!(after_fetch(&mut leading(&[1, 2]), 2, 4), None);
    assert_eq!(after_fetch(&mut leading(&[1]), 2, 4), Some(vec![1, 2]));
    let mut solo = leading(&[1, 3]);
    assert_eq!(after_fetch(&mut solo, 2, 4), None);
    assert_eq!(after_fetch(&mut solo, 2, 0), Some(vec![1, 2, 3]));

    let mut solo = leading(&[1, 2, 3]);
    solo.step(Event::LackChanged { until: Offset(4) });
    assert_eq!(after_fetch(&mut solo, 2, 4), None, "the leader has no more");
    assert_eq!(members(&proposal(&solo.step(Event::LackChanged { until: Offset(0) }))), [(1, 11), (3, 13)]);
}

#[test]
fn an_idle_follower_reports_what_it_lacks_at_once() {
    let mut solo = Solo::following(log(0, 10, 10, &[(1, 0)]));
    let effects = solo.step(Event::LackChanged { until: Offset(4) });
    assert!(
        matches!(effects[..], [Effect::CancelFetch(FetchId(1)), Effect::Fetch { fetch, .. }] if fetch.lacks_until == Offset(4)),
        "{effects:?}"
    );
}
