//! Who may delete in a bucket, and which backups stay.

use klamm_metadata::{MetadataDelta, MetadataRecord, Timeline};

use super::*;

const OWNER: Owner = Owner { generation: 1, quorum: QuorumId([9; 16]) };
const OTHER: QuorumId = QuorumId([1; 16]);
const HOUR: i64 = 3_600_000;

/// A cluster whose timelines have these ids and numbers of records.
fn cluster(timelines: &[(u8, u64)]) -> Claimant {
    let timeline = |(sequence, &(id, records)): (usize, &(u8, u64))| Timeline {
        id: [id; 16],
        sequence: sequence as u64,
        records,
        ..Timeline::default()
    };
    with_timelines(timelines.iter().enumerate().map(timeline).collect())
}

fn with_timelines(timelines: Vec<Timeline>) -> Claimant {
    let offset = Offset(timelines.iter().map(|timeline| timeline.records.cast_signed()).sum());
    let mut delta = MetadataDelta::new(MetadataImage::empty());
    for timeline in timelines {
        delta.replay(&MetadataRecord::TimelineStarted(timeline)).unwrap();
    }
    Claimant { quorum: OWNER.quorum, history: delta.image().history.clone(), offset, has_objects: true }
}

/// The cluster after `klamm quorum recover`.
fn recovered(lost: &Claimant) -> Claimant {
    let timeline = Timeline {
        id: [99; 16],
        sequence: 99,
        records: 5,
        restored_at: Some(lost.offset.next()),
        replaced_quorum: Some(lost.quorum),
        ..Timeline::default()
    };
    Claimant {
        quorum: OTHER,
        ..with_timelines(lost.history.timelines().copied().chain([timeline]).collect())
    }
}

fn backup(of: &Claimant, made_at: i64) -> BackupName {
    let position = of.history.position();
    BackupName { owner: OWNER, offset: of.offset, position, made_at: Some(Timestamp(made_at)) }
}

fn survey(backups: &[BackupName], marks: &[HistoryMark]) -> Survey {
    Survey { claims: vec![OWNER], backups: backups.to_vec(), marks: marks.to_vec(), ..Survey::default() }
}

fn contested(key: String) -> Verdict {
    Verdict::Contested { owner: OWNER, key }
}

#[test]
fn a_copy_may_not_delete_however_much_it_writes() {
    let original = cluster(&[(1, 20)]);
    let theirs = backup(&original, 1);
    let legacy = BackupName { position: None, made_at: None, ..theirs };
    let read =
        Survey { read_positions: [(legacy, theirs.position.unwrap())].into(), ..survey(&[legacy], &[]) };
    let mark = original.mark(OWNER).unwrap();
    let old = cluster(&[(1, 10)]);
    for copy in [cluster(&[(1, 10), (2, 1)]), cluster(&[(1, 10), (2, 1_000)]), recovered(&old)] {
        let both = survey(&[theirs, backup(&copy, 2)], &[]);
        assert_eq!(both.judge(&copy), contested(theirs.key()));
        assert_eq!(both.judge(&original), contested(backup(&copy, 2).key()));
        assert_eq!(both.own_backups(OWNER, &copy), [backup(&copy, 2)]);
        assert_eq!(read.judge(&copy), contested(legacy.key()));
        assert_eq!(survey(&[backup(&old, 0)], &[mark]).judge(&copy), contested(mark.key()));
    }
    for successor in [cluster(&[(1, 20), (2, 1)]), recovered(&original)] {
        assert_eq!(survey(&[legacy, theirs], &[mark]).judge(&successor), Verdict::Owned(OWNER));
    }
}

#[test]
fn a_restore_prefers_the_original_to_a_copy_that_has_written_more() {
    let shared = backup(&cluster(&[(1, 8)]), 1);
    let copy = cluster(&[(1, 10), (2, 1_000)]);
    // The first original ran while it was copied, and the second was stopped. The third had crashed, and its
    // next leader lacked an uncommitted entry that the copy has kept.
    let originals =
        [(cluster(&[(1, 11)]), 9), (cluster(&[(1, 10), (3, 5)]), 4), (cluster(&[(1, 9), (3, 5)]), 4)];
    for (original, made_at) in originals {
        let original = (&original.history, &[shared, backup(&original, made_at)][..]);
        let copy = (&copy.history, &[shared, backup(&copy, 5)][..]);
        assert!(is_original(original, copy) && !is_original(copy, original));
    }
}

#[test]
fn a_copy_of_the_newest_state_waits_for_the_objection_of_the_original() {
    let mut notice = Notice::default();
    let run = Offset(21);
    assert!(!notice.has_passed(run, Timestamp(HOUR), 100));
    notice.give(run, Timestamp(1_000));
    notice.give(run, Timestamp(1_200));
    assert_eq!([1_299, 1_300].map(|at| notice.has_passed(run, Timestamp(at), 100)), [false, true]);
    assert!(!notice.has_passed(Offset(30), Timestamp(HOUR), 100));
    notice.interrupt();
    notice.give(run, Timestamp(2_000));
    assert_eq!([2_299, 2_300].map(|at| notice.has_passed(run, Timestamp(at), 100)), [false, true]);

    let copy = cluster(&[(1, 20), (2, 5)]);
    let objection = cluster(&[(1, 21)]).mark(OWNER).unwrap();
    assert_eq!(survey(&[backup(&copy, 1)], &[]).judge(&copy), Verdict::Owned(OWNER));
    assert_eq!(survey(&[backup(&copy, 1)], &[objection]).judge(&copy), contested(objection.key()));
}

#[test]
fn an_operators_claim_settles_a_contest_for_one_history() {
    let original = cluster(&[(1, 20)]);
    let copy = cluster(&[(1, 10), (2, 50)]);
    let mut found = survey(&[backup(&original, 1), backup(&copy, 2)], &[]);
    let owner = found.next_claim(OWNER.quorum);
    found.marks.push(HistoryMark { is_claim: true, ..original.mark(owner).unwrap() });
    assert!(found.next_claim(OWNER.quorum) > owner, "a claim that was not completed is skipped");
    found.claims.push(owner);
    assert_eq!(
        (found.judge(&original), found.judge(&copy)),
        (Verdict::Owned(owner), Verdict::Foreign(owner))
    );
    assert!(!found.may_object(owner, &copy) && found.own_backups(owner, &original).is_empty());
}

#[test]
fn only_a_former_owner_objects_to_a_restore() {
    let old = cluster(&[(1, 20)]);
    let mut found = survey(&[backup(&old, 1)], &[]);
    let owner = found.next_claim(OTHER);
    found.claims.push(owner);
    let restored = Claimant { quorum: OTHER, ..cluster(&[(2, 3)]) };
    let stranger = Claimant { quorum: QuorumId([5; 16]), ..cluster(&[(3, 3)]) };
    assert_eq!((found.judge(&restored), found.judge(&old)), (Verdict::Owned(owner), Verdict::Foreign(owner)));
    assert!(found.may_object(owner, &old) && !found.may_object(owner, &stranger));
    found.marks.extend(old.mark(owner));
    assert!(matches!(found.judge(&restored), Verdict::Contested { .. }));
}

#[test]
fn only_a_new_cluster_claims_by_itself_and_only_a_new_bucket() {
    let used = cluster(&[(1, 20)]);
    let new = Claimant { has_objects: false, ..used.clone() };
    assert_eq!([&new, &used].map(|one| Survey::default().judge(one)), [Verdict::Unowned, Verdict::Unknown]);
    let lost = Owner { generation: 2, ..OWNER };
    for claims in [Vec::new(), vec![OWNER]] {
        let found = Survey { claims, ..survey(&[BackupName { owner: lost, ..backup(&used, 1) }], &[]) };
        assert_eq!(found.judge(&new), Verdict::ClaimLost(lost));
    }
}

fn hourly(hours: std::ops::Range<i64>) -> Vec<BackupName> {
    hours.map(|hour| backup(&cluster(&[(1, hour.unsigned_abs())]), hour * HOUR)).collect()
}

#[test]
fn the_backups_of_the_grace_stay_with_the_one_that_was_newest_at_its_start() {
    let own = hourly(1..31);
    let day = Grace { retention_ms: 24 * HOUR, now: Some(Timestamp(30 * HOUR - 1)) };
    let marks = [30, 31].map(|records| cluster(&[(1, records)]).mark(OWNER).unwrap());
    let outdated = |grace| survey(&own, &marks).outdated(&own, grace);
    let first =
        |count| own[..count].iter().map(|name| name.key()).chain([marks[0].key()]).collect::<Vec<_>>();
    assert_eq!((day.horizon(&own), outdated(day)), (Some(own[4]), first(4)));
    let in_doubt = Grace { now: None, ..day };
    assert_eq!((in_doubt.horizon(&own), outdated(in_doubt)), (None, first(0)));
    assert_eq!(day.horizon(&[BackupName { made_at: None, ..own[0] }]), None);
    assert_eq!(outdated(Grace { retention_ms: 0, now: None }), first(27));
}

#[test]
fn a_recovery_begins_the_grace_again() {
    let backups = hourly(1..5);
    assert_eq!(survey(&backups, &[]).own_backups(OWNER, &cluster(&[(1, 4)])), backups);
    assert_eq!(survey(&backups, &[]).own_backups(OWNER, &recovered(&cluster(&[(1, 4)]))), []);
}

#[test]
fn a_long_grace_keeps_a_bounded_number_of_evenly_spread_backups() {
    let grace = Grace { retention_ms: i64::MAX, now: Some(Timestamp(0)) };
    let mut own = Vec::new();
    for name in hourly(1..2_001) {
        own.push(name);
        let outdated = survey(&own, &[]).outdated(&own, grace);
        let thinned: Vec<_> = outdated.iter().filter_map(|key| BackupName::parse(key)).collect();
        own.retain(|name| !thinned.contains(name));
    }
    let widest = own.windows(2).map(|pair| pair[1].offset.0 - pair[0].offset.0).max();
    assert!(own.len() == BACKUPS_MAX && own[0].offset == Offset(1) && widest <= Some(8), "{widest:?}");
}
