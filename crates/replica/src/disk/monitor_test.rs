//! The decisions about a disk, in samples of 250 ms.

use super::*;

const FAST_PEERS: [Option<u64>; 2] = [Some(1_000), Some(4_000)];

fn idle(sync_micros: &[Option<u64>]) -> Vec<Option<PeerDisks>> {
    let disks = |sync_micros| PeerDisks { sync_micros, carried_rate: Some(0) };
    sync_micros.iter().map(|micros| micros.map(disks)).collect()
}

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
        monitor.on_peer_latencies(&idle(peers));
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
        written_bytes: 0,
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
    for samples in 2..HANG {
        let mut monitor = healthy();
        let millis = until_demoted(&mut monitor, slow(samples), &FAST_PEERS).unwrap();
        assert!((5_000..=11_000).contains(&millis), "{millis} ms for syncs of {samples} samples");
        assert_eq!(monitor.health().demoted_for, Some(DiskSymptom::Slow));
    }
    assert_eq!(until_demoted(&mut healthy(), |_| synced(240), &FAST_PEERS), None);
}

#[test]
fn one_burst_of_slow_syncs_does_not_demote_a_disk_that_syncs_seldom() {
    let sample = |number| match number {
        2 | 4 => synced(400),
        28 => synced(1),
        _ => DiskSample::default(),
    };
    assert_eq!(until_demoted(&mut DiskMonitor::new(3_000), sample, &FAST_PEERS), None);
}

#[test]
fn no_disk_is_demoted_unless_half_of_the_brokers_are_much_faster() {
    let saturated = Some(300_000);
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
    for (peers, returns) in [(FAST_PEERS, false), ([Some(300_000); 2], true)] {
        let mut monitor = healthy();
        until_demoted(&mut monitor, hang, &FAST_PEERS).unwrap();
        for _ in 0..2 * PROBATION {
            monitor.on_sample(synced(400));
            if monitor.wants_comparison() {
                monitor.on_peer_latencies(&idle(&peers));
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
    let symptom = |millis: u64, is_late| {
        let mut monitor = DiskMonitor::new(3_000);
        for _ in 0..WINDOW {
            monitor.on_sample(synced(millis));
            if is_late {
                monitor.on_late_sample();
            }
        }
        monitor.health().symptom
    };
    assert_eq!(symptom(500, true), None);
    assert_eq!([symptom(500, false), symptom(2_500, true)], [Some(DiskSymptom::Slow); 2]);
}

#[test]
fn a_saturated_disk_is_demoted_only_if_a_faster_one_has_a_comparable_load() {
    let is_demoted = |own_mib: u64, millis, peer_mib: [Option<u64>; 2]| {
        let peers = peer_mib
            .map(|mib| Some(PeerDisks { sync_micros: 1_000, carried_rate: mib.map(|mib| mib << 20) }));
        let mut monitor = healthy();
        (0..480).any(|_| {
            monitor.on_sample(DiskSample { written_bytes: (own_mib << 20) / 4, ..synced(millis) });
            monitor.on_peer_latencies(&peers);
            monitor.health().is_demoted()
        })
    };
    assert!(!is_demoted(25, 600, [Some(0), Some(5)]));
    assert!(is_demoted(25, 600, [Some(0), Some(25)]));
    assert!(is_demoted(25, 600, [Some(0), None]), "the load of one peer is unknown");
    assert!(is_demoted(1, 600, [Some(0); 2]), "this load saturates no disk");
    assert!(is_demoted(25, 2_500, [Some(0); 2]), "no load explains this latency");
}

#[test]
fn a_backlog_excuses_slow_syncs_only_while_it_does_not_grow() {
    let is_demoted = |burst_mib: fn(u64) -> u64| {
        let peers = [Some(PeerDisks { sync_micros: 1_000, carried_rate: Some(30 << 20) }); 2];
        let mut monitor = healthy();
        monitor.burst_bytes = burst_mib(0) << 20;
        (1..=48).any(|number| {
            monitor.on_sample(DiskSample { written_bytes: (30 << 20) / 4, ..synced(600) });
            monitor
                .on_logs(LogsSample { synced_bytes: (15 << 20) / 4, burst_bytes: burst_mib(number) << 20 });
            monitor.on_peer_latencies(&peers);
            monitor.health().is_demoted()
        })
    };
    assert!(is_demoted(|number| 64 + 4 * number));
    assert!(!is_demoted(|number| 1_000 - 4 * number));
    assert!(!is_demoted(|_| 1_000));
}

#[test]
fn the_last_disk_to_write_out_a_burst_is_not_demoted() {
    let peers = [Some(PeerDisks { sync_micros: 1_000, carried_rate: Some(12 << 20) }); 2];
    let mut monitor = healthy();
    for _ in 0..480 {
        monitor.on_sample(synced(600));
        monitor.on_logs(LogsSample { synced_bytes: (25 << 20) / 4, burst_bytes: 0 });
        monitor.on_peer_latencies(&peers);
    }
    assert_eq!(monitor.health(), DiskHealth { symptom: Some(DiskSymptom::Slow), ..DiskHealth::default() });
}

#[test]
fn a_short_catch_up_after_a_restart_is_compared_by_its_own_rate() {
    let is_demoted = |catch_up_mib: u64| {
        let peers = [Some(PeerDisks { sync_micros: 1_000, carried_rate: Some(16 << 20) }); 2];
        let mut monitor = DiskMonitor::new(3_000);
        (1..=80).any(|number| {
            let (millis, mib) = if number <= 28 { (600, catch_up_mib) } else { (5, 16) };
            let bytes = (mib << 20) / 4;
            monitor.on_sample(DiskSample { written_bytes: bytes, ..synced(millis) });
            monitor.on_logs(LogsSample { synced_bytes: bytes, burst_bytes: 0 });
            monitor.on_peer_latencies(&peers);
            monitor.health().is_demoted()
        })
    };
    assert!(!is_demoted(25));
    assert!(is_demoted(16));
}

#[test]
fn cached_writes_show_what_a_disk_can_take_once_they_are_steady() {
    let is_demoted = |samples| {
        let sample = |millis| DiskSample { written_bytes: 1 << 20, ..synced(millis) };
        let mut peer = DiskMonitor::new(3_000);
        let mut monitor = DiskMonitor::new(3_000);
        for _ in 0..samples {
            peer.on_sample(sample(1));
            monitor.on_sample(sample(400));
        }
        let disks = PeerDisks { sync_micros: 1_000, carried_rate: Some(peer.carried_rate()) };
        monitor.on_peer_latencies(&[Some(disks); 2]);
        monitor.health().is_demoted()
    };
    assert_eq!([is_demoted(4 * 35), is_demoted(4 * 120)], [false, true]);
}

#[test]
fn a_disk_that_is_far_behind_gets_more_time_before_it_counts_as_hung() {
    let demoted_after = |mib_before: u64, mib_meanwhile: u64| {
        let mut monitor = healthy();
        for _ in 0..4 * WINDOW {
            monitor.on_sample(synced(2));
            monitor.on_logs(LogsSample { synced_bytes: (25 << 20) / 4, burst_bytes: mib_before << 20 });
        }
        (1..=480).find(|number| {
            monitor.on_sample(hang(*number));
            monitor.on_logs(LogsSample { synced_bytes: 0, burst_bytes: mib_meanwhile << 20 });
            monitor.on_peer_latencies(&idle(&FAST_PEERS));
            monitor.health().is_demoted()
        })
    };
    assert_eq!([demoted_after(0, 1_000), demoted_after(100, 1_000)], [Some(HANG); 2]);
    assert_eq!(demoted_after(1_000, 1_000), Some(SINGLE_HANG));
}
