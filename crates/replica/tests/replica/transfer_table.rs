//! A leader drains for a planned change of leader.

use klamm_replica::{
    Acks, AppendError, AppendId, AppendRequest, Effect, Event, FollowerFetch, FollowerFetchId, LogPosition,
    Registration,
};
use klamm_types::{BrokerId, LeaderEpoch, LeaderTransfer, Offset, Timestamp};

use crate::solo::*;

const HELD: u64 = 9;

fn begin(solo: &mut Solo, successor: Option<i32>, leaves_isr: bool) -> Vec<Effect> {
    let transfer = Some(LeaderTransfer { successor: successor.map(BrokerId), leaves_isr });
    solo.step(image(Registration { transfer, ..registration(1, &[1, 2, 3], 1, 2) }))
}

fn write(solo: &mut Solo, id: u64) -> Vec<Effect> {
    let base_offset = Offset(solo.log_end());
    solo.step(Event::AppendRequested(solo.request(id, Acks::Leader)));
    solo.step(Event::Appended { id: AppendId(id), base_offset, end_offset: base_offset.next() })
}

/// Has acknowledged a record that no follower has, and holds an append for the transfer to broker 2.
fn draining(leaves_isr: bool) -> Solo {
    let mut solo = Solo::leading(&[1, 2, 3]);
    assert!(write(&mut solo, 1).contains(&acknowledged(1, 0)));
    assert_eq!(begin(&mut solo, Some(2), leaves_isr), []);
    assert_eq!(solo.step(Event::AppendRequested(solo.request(HELD, Acks::Leader))), []);
    solo
}

/// The follower has the first record, but not on its disk.
fn fetch_unflushed(solo: &mut Solo, broker: i32) -> Vec<Effect> {
    let fetch = FollowerFetch { flushed_offset: Offset::ZERO, ..solo.fetch_of(broker, 1, 1) };
    solo.step(Event::FollowerFetched { id: FollowerFetchId(7), fetch })
}

/// Returns how long it was until the next wake-up, and its effects.
fn wake(solo: &mut Solo) -> (i64, Vec<Effect>) {
    let at = solo.replica.next_wakeup(Timestamp(solo.now)).expect("a timer is set").0;
    (at - std::mem::replace(&mut solo.now, at), solo.step(Event::Tick))
}

fn drained(effects: &[Effect]) -> Vec<i32> {
    proposal(effects).drained.iter().map(|broker| broker.0).collect()
}

fn rejected(leader: i32, epoch: i32) -> Effect {
    let error = AppendError::NotLeader { leader: Some(BrokerId(leader)), leader_epoch: LeaderEpoch(epoch) };
    Effect::CompleteAppend { id: AppendId(HELD), outcome: Err(error) }
}

#[test]
fn the_successor_must_have_fetched_but_not_flushed() {
    let mut solo = draining(false);
    assert_eq!(drained(&fetch_unflushed(&mut solo, 2)), [1, 2]);
    assert!(solo.step(image(registration(2, &[1, 2, 3], 2, 3))).contains(&rejected(2, 2)));
    assert_eq!(solo.log_end(), 1);
}

#[test]
fn appends_with_acks_all_do_not_delay_the_election() {
    let mut solo = Solo::leading(&[1, 2, 3]);
    solo.append(1, 5);
    assert_eq!(drained(&begin(&mut solo, Some(2), true)), [1, 2, 3]);
}

#[test]
fn a_producer_with_acks_all_waits_only_for_the_election() {
    let mut solo = draining(true);
    solo.append(2, 1);
    fetch_unflushed(&mut solo, 2);
    assert_eq!(solo.step(Event::AppendRequested(solo.request(3, Acks::All))), []);
    let of_coordinator = AppendRequest { leader_epoch: Some(LeaderEpoch(1)), ..solo.request(4, Acks::All) };
    assert_eq!(solo.step(Event::AppendRequested(of_coordinator)).len(), 1);
}

#[test]
fn records_of_an_earlier_leader_may_have_been_acknowledged() {
    let mut solo = Solo::new(config(), log(0, 3, 5, &[(0, 0)]));
    solo.step(image(registration(1, &[1, 2, 3], 1, 1)));
    solo.fetch(2, 4, 0);
    solo.fetch(3, 5, 0);
    begin(&mut solo, None, true);
    assert_eq!(drained(&wake(&mut solo).1), [1, 3]);
}

#[test]
fn the_previous_leader_has_the_records_that_came_from_it() {
    for (writes, expected) in [(0, vec![1, 2]), (1, vec![1])] {
        let mut solo = Solo::following(log(0, 3, 5, &[(0, 0)]));
        solo.step(image(registration(1, &[1], 6, 6)));
        (0..writes).for_each(|id| drop(write(&mut solo, id)));
        let transfer = Some(LeaderTransfer { successor: None, leaves_isr: true });
        solo.step(image(Registration { transfer, ..registration(1, &[1], 6, 7) }));
        assert_eq!(drained(&wake(&mut solo).1), expected);
    }
}

#[test]
fn a_leader_without_a_successor_lets_its_followers_fetch_before_it_resigns() {
    let mut solo = Solo::leading(&[1, 2, 3]);
    write(&mut solo, 1);
    assert_eq!(begin(&mut solo, None, true), []);
    assert_eq!(fetch_unflushed(&mut solo, 2).len(), 1, "only the response");
    assert_eq!(drained(&fetch_unflushed(&mut solo, 3)), [1, 2, 3]);
}

#[test]
fn a_record_that_the_broker_acknowledges_early_counts() {
    let mut solo = Solo::new(config(), LogPosition::empty());
    solo.step(image(registration(1, &[1, 2, 3], 1, 1)));
    solo.append(1, 1);
    solo.step(Event::AcknowledgedEarly(Offset(1)));
    begin(&mut solo, None, true);
    assert_eq!(drained(&wake(&mut solo).1), [1]);
}

#[test]
fn a_slow_successor_is_given_up_after_a_second() {
    let mut solo = draining(false);
    let (waited, effects) = wake(&mut solo);
    assert_eq!((waited, drained(&effects)), (1_000, vec![1]));
    assert_eq!(solo.step(accept(proposal(&effects).id, 1, 3, &[1, 2, 3])), [rejected(1, 1)]);
    assert!(write(&mut solo, 2).contains(&acknowledged(2, 1)));
}

#[test]
fn a_leader_that_must_leave_waits_for_any_successor() {
    let mut solo = draining(true);
    assert_eq!(fetch_unflushed(&mut solo, 3).len(), 1, "only the response");
    assert_eq!(drained(&wake(&mut solo).1), [1, 3]);

    let mut solo = draining(true);
    assert_eq!(wake(&mut solo), (1_000, vec![]));
    let (waited, effects) = wake(&mut solo);
    assert_eq!((waited, drained(&effects)), (9_000, vec![1]));
}

#[test]
fn without_a_response_of_the_controller_acks_1_waits_for_the_commit() {
    let mut solo = draining(true);
    fetch_unflushed(&mut solo, 2);
    assert_eq!(wake(&mut solo), (1_000, vec![]));
    assert_eq!(wake(&mut solo), (2_000, vec![rejected(1, 1)]));
    assert!(!write(&mut solo, 2).contains(&acknowledged(2, 1)));
    solo.flush();
    solo.fetch(2, 2, 1);
    assert!(solo.fetch(3, 2, 1).contains(&acknowledged(2, 1)));
}

/// Leads alone, and the others are in the ELR.
fn alone(partition_epoch: i32) -> Event {
    image(Registration { has_elr: true, ..registration(1, &[1], 1, partition_epoch) })
}

#[test]
fn acks_1_below_the_minimum_waits_until_the_elr_is_cleared() {
    for learns_by_metadata in [false, true] {
        let mut solo = Solo::leading(&[1, 2, 3]);
        assert_eq!(solo.step(alone(2)), []);
        let effects = write(&mut solo, 1);
        assert!(!effects.contains(&acknowledged(1, 0)) && !solo.replica.may_acknowledge_early());
        assert_eq!(drained(&effects), [1]);
        let result = match learns_by_metadata {
            true => image(registration(1, &[1], 1, 3)),
            false => accept(proposal(&effects).id, 1, 3, &[1]),
        };
        assert_eq!(solo.step(result), [acknowledged(1, 0)]);
        assert!(write(&mut solo, 2).contains(&acknowledged(2, 1)));
    }
}

#[test]
fn a_stop_waits_for_the_replicas_that_are_eligible_and_lack_records_with_acks_1() {
    let awaited = |solo: &Solo| [2, 3].map(|id| solo.replica.waits_for(BrokerId(id)));
    let mut solo = Solo::leading(&[1, 2]);
    assert_eq!(awaited(&solo), [false; 2]);
    write(&mut solo, 1);
    assert_eq!(awaited(&solo), [true, false]);
    solo.step(alone(2));
    assert_eq!(awaited(&solo), [true; 2], "either may be in the ELR");
    solo.fetch(2, 1, 1);
    assert_eq!(awaited(&solo), [false, true]);
    solo.step(image(registration(1, &[1], 1, 3)));
    assert_eq!(awaited(&solo), [false; 2]);
}

#[test]
fn without_a_controller_acks_1_below_the_minimum_times_out() {
    let mut solo = Solo::leading(&[1, 2, 3]);
    solo.step(alone(2));
    write(&mut solo, 1);
    let timed_out = Effect::CompleteAppend { id: AppendId(1), outcome: Err(AppendError::TimedOut) };
    assert!((0..3).any(|_| wake(&mut solo).1.contains(&timed_out)));
}

#[test]
fn only_uncommitted_records_with_acks_1_clear_the_elr() {
    let mut solo = Solo::leading(&[1, 2, 3]);
    write(&mut solo, 1);
    assert_eq!(drained(&solo.step(alone(2))), [1]);

    let mut solo = Solo::new(config(), log(0, 3, 5, &[(0, 0)]));
    assert!(!solo.step(alone(2)).iter().any(|effect| matches!(effect, Effect::ProposeIsr(_))));
}
