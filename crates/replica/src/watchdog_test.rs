use super::*;

const WELL: Peers = Peers { working: 2, stalled: 0, unknown: 0 };

/// After how many milliseconds of an hour's stall the node resigns, is fenced, is dead, and exits. `waits` repeat.
fn times(mut watchdog: Watchdog, work: Work, waits: &[Wait], peers: Peers) -> [Option<u32>; 4] {
    let mut times = [None; 4];
    for (millis, wait) in (0..3_600_000).step_by(SAMPLE_MS as usize).zip(waits.iter().cycle()) {
        let was_known_to_peers = watchdog.is_stalled();
        let was_in_doubt = watchdog.may_fence_broker();
        watchdog.on_sample(&[Pending { work, id: 0, steps: 7 }], |_| *wait);
        let Verdict { resigns_controller, fences_broker, is_dead, exits } = watchdog.verdict(peers);
        assert!(was_in_doubt || !fences_broker);
        for (time, is_due) in times.iter_mut().zip([resigns_controller, fences_broker, is_dead, exits]) {
            assert!(was_known_to_peers || !is_due);
            *time = time.or(is_due.then_some(millis));
        }
    }
    watchdog.on_sample(&[Pending { work, id: 0, steps: 8 }], |_| unreachable!());
    assert_eq!((watchdog.verdict(peers), watchdog.is_stalled()), (Verdict::default(), false));
    times
}

fn by_default(work: Work, waits: &[Wait], peers: Peers) -> [Option<u32>; 4] {
    times(Watchdog::new(600, 0), work, waits, peers)
}

#[test]
fn blocked_work_costs_the_affected_role_and_then_the_process() {
    let blocked = |work| by_default(work, &[Wait::Blocked], WELL);
    assert_eq!(blocked(Work::ControlTasks), [Some(600), Some(1_800), Some(11_800), Some(21_800)]);
    assert_eq!(blocked(Work::DataTasks), [None, Some(1_800), Some(11_800), Some(21_800)]);
    assert_eq!(blocked(Work::Decisions), [Some(3_000), None, Some(13_000), Some(23_000)]);
    assert_eq!(blocked(Work::MetadataLog), blocked(Work::Decisions));
    assert_eq!(blocked(Work::Operation), [None, Some(3_000), Some(13_000), Some(23_000)]);
}

#[test]
fn waiting_for_a_disk_never_ends_the_process() {
    assert_eq!(by_default(Work::DataTasks, &[Wait::Disk], WELL), [None, Some(30_000), None, None]);
    assert_eq!(by_default(Work::Read, &[Wait::Blocked], WELL), [None; 4]);
    assert_eq!(by_default(Work::FlushQueue, &[Wait::Disk], WELL), [None; 4]);
    assert_eq!(
        by_default(Work::Operation, &[Wait::Disk, Wait::Blocked, Wait::Disk, Wait::Cpu], WELL),
        [None; 4]
    );
}

#[test]
fn only_an_endless_computation_does() {
    assert_eq!(
        by_default(Work::Operation, &[Wait::Cpu], WELL),
        [None, Some(30_000), Some(313_000), Some(323_000)]
    );
}

#[test]
fn a_node_that_cannot_ask_its_peers_gives_up_its_roles_but_keeps_running() {
    let peers = Peers { unknown: 2, ..Peers::default() };
    assert_eq!(by_default(Work::ControlTasks, &[Wait::Blocked], peers), [Some(600), Some(1_800), None, None]);
}

#[test]
fn a_node_acts_unless_most_peers_are_stalled_too() {
    let acts = |working, stalled| {
        by_default(Work::ControlTasks, &[Wait::Blocked], Peers { working, stalled, unknown: 0 })
            .map(|time| time.is_some())
    };
    assert_eq!(acts(0, 2), [false; 4]);
    assert_eq!(acts(1, 3), [false; 4]);
    assert_eq!(acts(1, 1), [true; 4]);
    assert_eq!(acts(0, 0), [false, false, true, true]);
}

#[test]
fn a_configured_session_timeout_is_not_cut_short() {
    let times = times(Watchdog::new(600, 60_000), Work::DataTasks, &[Wait::Blocked], WELL);
    assert_eq!(times, [None, Some(60_000), Some(70_000), Some(80_000)]);
}

#[test]
fn the_end_of_a_shared_cause_leaves_each_node_its_time() {
    let mut watchdog = Watchdog::new(600, 0);
    for _ in 0..1_000 {
        watchdog.on_sample(&[Pending { work: Work::DataTasks, id: 0, steps: 7 }], |_| Wait::Blocked);
        watchdog.verdict(Peers { working: 0, stalled: 2, unknown: 0 });
    }
    assert_eq!(times(watchdog, Work::DataTasks, &[Wait::Blocked], WELL)[2..], [Some(9_800), Some(19_800)]);
}

#[test]
fn a_hung_disk_costs_the_broker_role_only_while_it_blocks_all_partitions() {
    // The disk is demoted after the data threads have been stalled, or not, for three seconds.
    let fenced_after = |disk, is_stalled: bool| {
        let mut watchdog = Watchdog::new(600, 60_000);
        let mut steps = 0;
        let mut sample = |disk| {
            steps += u64::from(!is_stalled);
            watchdog.on_sample(&[Pending { work: Work::DataTasks, id: 0, steps }], |_| Wait::Disk);
            watchdog.on_hung_disk(disk)
        };
        assert!((0..3_000 / SAMPLE_MS).all(|_| !sample(None)));
        let millis = (0..60_000).step_by(SAMPLE_MS as usize).find(|_| sample(Some(disk)));
        assert!(!sample(None), "the disk responds again");
        millis
    };
    let apart = HungDisk::default();
    assert_eq!(fenced_after(apart, false), None);
    assert_eq!(fenced_after(apart, true), Some(2_000));
    assert_eq!(fenced_after(HungDisk { is_applying_metadata: true, ..apart }, false), Some(2_000));
    assert_eq!(fenced_after(HungDisk { blocks_clients: true, ..apart }, false), Some(0));
}
