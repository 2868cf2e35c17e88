//! The decisions about a disk, in samples of 250 ms.

use super::*;

const FAST_PEERS: [Option<u64>; 2] = [Some(1_000), Some(4_000)];

fn synced(millis: u64) -> DiskSample {
    DiskSample { sync_micros: Some(millis * 1_000), ..DiskSample::default() }
}

/// A disk that has been busy and fast for a while.
fn healthy() -> DiskMonitor {
    let mut monitor = DiskMonitor::new(3_000);
    (0..100).for_each(|_| monitor.on_sample(synced(1)));
    monitor
}

/// The milliseconds until the disk is demoted, if that happens within two minutes. Samples are numbered from
/// 1.
fn until_demoted(
    monitor: &mut DiskMonitor,
    sample: impl Fn(u64) -> DiskSample,
    peers: &[Option<u64>],
) -> Option<u64> {
    let demoted = (1..=480).find(|number| {
        monitor.on_sample(sample(*number));
        monitor.on_peer_latencies(peers);
        monitor.health().is_demoted()
    });
    demoted.map(|samples| samples * 250)
}

fn hang(number: u64) -> DiskSample {
    DiskSample { oldest_call: number, ..DiskSample::default() }
}

/// One sync after the other, each as long as this many samples.
fn slow(samples: u64) -> impl Fn(u64) -> DiskSample {
    move |number| DiskSample {
        oldest_call: number % samples + 1,
        sync_micros: number.is_multiple_of(samples).then_some(samples * 250_000),
        ..DiskSample::default()
    }
}

/// The seconds until the disk returns, if its probes are fast.
fn until_returned(monitor: &mut DiskMonitor) -> usize {
    let demoted = std::iter::repeat_with(|| {
        monitor.on_sample(if monitor.wants_probe() { synced(1) } else { DiskSample::default() });
        monitor.health().is_demoted()
    });
    demoted.take_while(|is_demoted| *is_demoted).count().div_ceil(4)
}

#[test]
fn a_hung_disk_is_demoted_after_the_timeout_and_a_slow_one_within_eleven_seconds() {
    assert_eq!(until_demoted(&mut healthy(), hang, &FAST_PEERS), Some(3_000));
    for samples in SLOW + 1..HANG {
        let mut monitor = healthy();
        let millis = until_demoted(&mut monitor, slow(samples), &FAST_PEERS).unwrap();
        assert!((5_000..=11_000).contains(&millis), "{millis} ms for syncs of {samples} samples");
        assert_eq!(monitor.health().demoted_for, Some(DiskSymptom::Slow));
    }
    assert_eq!(until_demoted(&mut healthy(), |_| synced(990), &FAST_PEERS), None);
}

#[test]
fn one_burst_of_slow_syncs_does_not_demote_a_disk_that_syncs_seldom() {
    let sample = |number| match number {
        2 | 4 => synced(1_600),
        28 => synced(1),
        _ => DiskSample::default(),
    };
    assert_eq!(until_demoted(&mut DiskMonitor::new(3_000), sample, &FAST_PEERS), None);
}

#[test]
fn no_disk_is_demoted_unless_half_of_the_brokers_are_much_faster() {
    let saturated = Some(600_000);
    for peers in
        [&[][..], &[saturated; 2], &[Some(1), saturated], &[Some(1), None], &[Some(1), Some(u64::MAX)]]
    {
        assert_eq!(until_demoted(&mut healthy(), slow(8), peers), None, "{peers:?}");
    }
    assert_eq!(until_demoted(&mut healthy(), hang, &[None, None]), None);
    assert_eq!(until_demoted(&mut healthy(), hang, &[Some(1)]), Some(3_000));
    assert_eq!(until_demoted(&mut healthy(), hang, &[Some(1), None]), Some(30_000));
}

#[test]
fn one_long_call_is_no_hang_while_probes_succeed() {
    let large_sync = |number| DiskSample { oldest_call: number % 50, ..synced(20) };
    assert_eq!(until_demoted(&mut healthy(), large_sync, &FAST_PEERS), None);
    let stuck_file = |number| DiskSample { oldest_call: number, ..synced(1) };
    assert_eq!(until_demoted(&mut healthy(), stuck_file, &FAST_PEERS), Some(15_000));
}

#[test]
fn the_probation_doubles_after_a_relapse_and_is_short_again_after_a_good_time() {
    let mut monitor = healthy();
    let mut probation_after = |good_samples| {
        (0..good_samples).for_each(|_| monitor.on_sample(synced(1)));
        until_demoted(&mut monitor, hang, &FAST_PEERS).unwrap();
        until_returned(&mut monitor)
    };
    assert_eq!([0, 10, 10, RELAPSE].map(&mut probation_after), [60, 120, 240, 60]);
}

#[test]
fn a_slow_disk_returns_only_if_the_others_are_as_slow() {
    for (peers, returns) in [(FAST_PEERS, false), ([Some(1_200_000); 2], true)] {
        let mut monitor = healthy();
        until_demoted(&mut monitor, hang, &FAST_PEERS).unwrap();
        for _ in 0..2 * PROBATION {
            monitor.on_sample(synced(1_600));
            if monitor.wants_comparison() {
                monitor.on_peer_latencies(&peers);
            }
        }
        assert_eq!(!monitor.health().is_demoted(), returns, "{peers:?}");
    }
}

#[test]
fn a_demoted_disk_does_not_return_without_a_sync() {
    let mut monitor = healthy();
    until_demoted(&mut monitor, hang, &FAST_PEERS).unwrap();
    (0..10 * PROBATION).for_each(|_| monitor.on_sample(DiskSample::default()));
    assert!(monitor.health().is_demoted());
}

#[test]
fn a_demotion_keeps_the_minimum_in_sync() {
    let slow = DiskHealth { demoted_for: Some(DiskSymptom::Slow), ..DiskHealth::default() };
    assert_eq!([3, 2].map(|in_sync| slow.should_leave(in_sync, 2)), [true, false]);
    assert_eq!([2, 1].map(|in_sync| slow.should_stay_out(in_sync, 2)), [true, false]);
    let dead = DiskHealth { symptom: Some(DiskSymptom::Hung), is_dead: true, ..slow };
    assert_eq!([2, 1].map(|in_sync| dead.should_leave(in_sync, 2)), [true, false]);
    assert!(dead.should_stay_out(1, 2));
}

#[test]
fn syncs_that_wait_for_the_cpu_do_not_make_a_disk_slow() {
    let symptom = |millis: u64, is_busy| {
        let mut monitor = DiskMonitor::new(3_000);
        for _ in 0..WINDOW {
            monitor.on_sample(DiskSample { is_busy, ..synced(millis) });
        }
        monitor.health().symptom
    };
    assert_eq!(symptom(1_500, true), None);
    assert_eq!([symptom(1_500, false), symptom(2_500, true)], [Some(DiskSymptom::Slow); 2]);
}

#[test]
fn syncs_from_a_time_without_cpu_do_not_count_once_it_is_over() {
    let mut monitor = healthy();
    (0..WINDOW).for_each(|_| monitor.on_sample(DiskSample { is_busy: true, ..synced(1_500) }));
    assert_eq!(until_demoted(&mut monitor, |_| DiskSample::default(), &FAST_PEERS), None);
}

/// The worst that the flush queue allows on a saturated disk: all syncs take 0.6 s.
fn saturated(number: u64) -> DiskSample {
    DiskSample {
        oldest_call: number % 3 + 1,
        sync_micros: synced(600).sync_micros.filter(|_| number.is_multiple_of(3)),
        ..DiskSample::default()
    }
}

#[test]
fn a_saturated_disk_beside_idle_ones_is_not_demoted() {
    let mut monitor = healthy();
    assert_eq!(until_demoted(&mut monitor, saturated, &FAST_PEERS), None);
    assert_eq!(monitor.health(), DiskHealth::default());
}

#[test]
fn a_hang_right_after_a_burst_is_found_in_time_although_the_other_disks_are_still_saturated() {
    let mut monitor = healthy();
    (1..=120).for_each(|number| monitor.on_sample(saturated(number)));
    let peers = [Some(monitor.state().latency_micros); 2];
    assert_eq!(peers, [Some(600_000); 2]);
    assert_eq!(until_demoted(&mut monitor, hang, &peers), Some(3_000));
}

#[test]
fn only_an_old_write_to_a_hung_disk_shows_that_writes_hang() {
    let hangs_in_writes = |samples, oldest_write| {
        let mut monitor = healthy();
        (1..=samples).for_each(|number| monitor.on_sample(DiskSample { oldest_write, ..hang(number) }));
        monitor.state().hangs_in_writes
    };
    assert!(hangs_in_writes(HANG, SLOW));
    assert!(!hangs_in_writes(HANG, 1) && !hangs_in_writes(HANG - 1, SLOW));
}
