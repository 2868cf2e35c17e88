//! What a replica must have seen or asked before it drops records, skips them, or starts without them.

use std::ops::Range;

use klamm_replica::tier::*;
use klamm_replica::{FoundLog, Opening};
use klamm_types::*;

use super::replica::Replica;

fn offsets(range: Range<i64>) -> Range<Offset> {
    Offset(range.start)..Offset(range.end)
}

/// The store has offsets 0 to 9.
fn stored() -> TierPointer {
    Replica::uploaded(TierMode::Tiered).current()
}

fn discarded() -> TierPointer {
    TierPointer { discarded_end: Offset(10), ..stored().emptied_at(Offset(0)) }
}

fn sighting(seen: Range<i64>) -> Sighting {
    Sighting { pointer: stored(), offsets: offsets(seen), at: Timestamp(0) }
}

#[test]
fn only_what_a_replica_has_just_seen_in_the_store_is_trimmed() {
    let uploaded_again = TierPointer { discarded_end: Offset(10), ..stored() };
    let cases = [
        (None, 0, stored(), 2),
        (Some(0..10), 0, stored(), 8),
        (Some(2..5), 60_000, stored(), 5),
        (Some(3..10), 0, stored(), 2),
        (Some(0..1), 0, stored(), 2),
        (Some(0..10), 60_001, stored(), 2),
        (Some(0..10), 0, discarded(), 2),
        (Some(0..10), 0, uploaded_again, 2),
        (Some(0..10), 0, TierPointer { is_copy: true, ..stored() }, 2),
    ];
    for (seen, now, pointer, end) in cases {
        let sighting = seen.map(sighting);
        let evidence = Evidence { now: Timestamp(now), pointer, sighting: sighting.as_ref() };
        assert_eq!(evidence.trimmable(&offsets(2..8)), offsets(2..end), "{evidence:?}");
    }
}

#[test]
fn a_follower_restarts_unseen_only_if_it_is_empty_and_producers_wait_for_it() {
    let cases = [
        (None, 0..4, 10, true, false),
        (None, 0..0, 10, false, false),
        (None, 0..0, 10, true, true),
        (Some(0..0), 0..0, 10, false, true),
        (Some(0..0), 0..4, 10, false, false),
        (Some(0..4), 0..4, 10, false, true),
        (Some(0..4), 0..4, 11, false, false),
    ];
    for (seen, local, offset, is_needed, is_allowed) in cases {
        let sighting = seen.map(sighting);
        let evidence = Evidence { now: Timestamp(0), pointer: stored(), sighting: sighting.as_ref() };
        let restart = Restart { local: offsets(local), offset: Offset(offset), is_needed };
        assert_eq!(evidence.allows(&restart), is_allowed, "{restart:?} with {sighting:?}");
        assert_eq!(evidence.may_allow(&restart), offset <= 10);
    }
}

#[test]
fn a_gap_is_copied_back_as_far_as_any_replica_has_it() {
    use GapRemedy::{Refill, Skip, Wait};
    use Holding::{Nothing, Unknown};
    let from = |offset| Holding::From(Offset(offset));
    assert_eq!(DiscardedGap::find(offsets(2..8), &stored()), None);
    assert_eq!(DiscardedGap::find(offsets(2..11), &discarded()), None, "the metadata has lost commits");
    let gap = DiscardedGap::find(offsets(2..8), &discarded()).unwrap();
    let cases = [
        (&[][..], Skip(Offset(8))),
        (&[Nothing, from(5)], Skip(Offset(5))),
        (&[Unknown, from(5)], Wait),
        (&[Unknown, from(1)], Refill(Offset(1))),
    ];
    for (others, remedy) in cases {
        assert_eq!(gap.remedy_of_leader(others), remedy, "{others:?}");
    }
    let of_follower = [from(2), from(3), Nothing, Unknown].map(|leader| gap.remedy_of_follower(leader));
    assert_eq!(of_follower, [Refill(Offset(2)), Wait, Wait, Wait]);

    // Tiering is on again, and the store has offsets 0 to 3.
    let again = TierPointer { end: Offset(4), discarded_end: Offset(10), ..stored() };
    assert_eq!(DiscardedGap::find(offsets(2..8), &again).unwrap().remedy_of_leader(&[from(5)]), Wait);
}

#[test]
fn a_broker_fails_alone_only_if_others_keep_reading() {
    use Access::{Fails, FailsAlone, Reads};
    let mut machine = StoreAccess::default();
    let steps = [
        (Probe::Failed, true, Fails),
        (Probe::Failed, true, Fails),
        (Probe::Failed, false, Fails),
        (Probe::Failed, true, Fails),
        (Probe::Failed, true, Fails),
        (Probe::Failed, true, FailsAlone),
        (Probe::Read, true, Reads),
        (Probe::NoStore, false, Fails),
        (Probe::NoStore, true, FailsAlone),
    ];
    for (step, (probe, others_read, access)) in steps.into_iter().enumerate() {
        assert_eq!(machine.on_probe(probe, others_read), access, "step {step}");
    }
}

#[test]
fn an_empty_log_replaces_none_that_the_partition_depends_on() {
    let nameless = |is_of_topic, is_counted_on| {
        FoundLog { is_of_topic, has_id: false, was_removed: false, is_counted_on }.opening()
    };
    assert_eq!([nameless(None, true), nameless(Some(true), false)], [Opening::Adopt; 2]);
    assert!(matches!(
        [nameless(None, false), nameless(Some(false), true)],
        [Opening::SetAside(_), Opening::SetAside(_)]
    ));
}
