use super::*;

const MIB: u64 = 1 << 20;
const BOUND: u64 = 40 * MIB;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Who {
    InSync,
    Producer(u64),
    CatchUp,
}

/// A volume that flushes 1 MiB in each turn of 40 ms, and writers that ask again as soon as they have appended.
struct Volume {
    admission: Admission<(Who, u64)>,
    backlog: Backlog,
    now: Duration,
    admitted: Vec<(Who, u64)>,
}

impl Volume {
    fn new(unwritten_bytes: u64, writers: &[(Who, u64)]) -> Self {
        let backlog =
            Backlog { unwritten_bytes, bytes_max: BOUND, flushed_bytes: 1 << 40, is_abandoned: false };
        let mut volume =
            Self { admission: Admission::default(), backlog, now: Duration::ZERO, admitted: Vec::new() };
        writers.iter().for_each(|(who, bytes)| volume.push(*who, *bytes));
        volume
    }

    fn push(&mut self, who: Who, bytes: u64) {
        let mut flow = Flow::new([0, 0, if let Who::Producer(client) = who { client } else { 0 }]);
        let writer = match who {
            Who::InSync => Writer::InSync,
            Who::Producer(_) => Writer::Producer(&mut flow),
            Who::CatchUp => Writer::CatchUp,
        };
        self.admission.push(self.backlog, writer, bytes, (who, bytes));
    }

    fn run(&mut self, turns: usize) {
        for _ in 0..turns {
            let flushed = self.backlog.unwritten_bytes.min(MIB);
            self.backlog.unwritten_bytes -= flushed;
            self.backlog.flushed_bytes += flushed;
            self.now += Duration::from_millis(40);
            let admitted: Vec<_> =
                std::iter::from_fn(|| self.admission.pop(self.now, self.backlog)).collect();
            for (who, bytes) in admitted {
                self.backlog.unwritten_bytes += bytes;
                self.admitted.push((who, bytes));
                self.push(who, bytes);
            }
        }
    }

    fn mib_of(&self, who: Who) -> u64 {
        self.admitted.iter().filter(|(one, _)| *one == who).map(|(_, bytes)| bytes).sum::<u64>() / MIB
    }
}

#[test]
fn a_crowd_keeps_the_volume_busy_and_within_its_bound() {
    for (count, bytes) in [(400, MIB), (2_000, 16 << 10), (3, 10 * MIB)] {
        let mut volume = Volume::new(0, &vec![(Who::Producer(0), bytes); count]);
        for _ in 0..1_000 {
            volume.run(1);
            assert!((MIB..=BOUND).contains(&volume.backlog.unwritten_bytes), "{count}: {:?}", volume.backlog);
        }
    }
}

#[test]
fn a_request_that_exceeds_the_bound_is_admitted() {
    let mut volume = Volume::new(BOUND, &[(Who::Producer(0), 100 * MIB)]);
    volume.run(20);
    assert_eq!(volume.mib_of(Who::Producer(0)), 100);
}

#[test]
fn catching_up_gets_a_fifth_beside_producers() {
    let mut volume = Volume::new(BOUND, &[[(Who::Producer(0), MIB); 20], [(Who::CatchUp, MIB); 20]].concat());
    volume.run(2_000);
    assert!((380..=420).contains(&volume.mib_of(Who::CatchUp)), "{}", volume.mib_of(Who::CatchUp));
}

#[test]
fn followers_in_the_isr_go_first_and_starve_nobody() {
    let writers = [[(Who::InSync, MIB); 20], [(Who::Producer(0), MIB); 20], [(Who::CatchUp, MIB); 20]];
    let mut volume = Volume::new(BOUND, &writers.concat());
    volume.run(4_000);
    let [in_sync, producers, catch_up] = writers.map(|writers| volume.mib_of(writers[0].0));
    assert!(in_sync > 3_300 && producers > 520 && catch_up > 125, "{in_sync}, {producers}, {catch_up}");
    assert!(volume.backlog.unwritten_bytes <= BOUND * 3 / 2 + MIB);
}

#[test]
fn a_quiet_client_does_not_wait_for_an_excess_to_drain() {
    let mut volume = Volume::new(10 * BOUND, &[(Who::Producer(0), MIB); 400]);
    volume.run(30);
    volume.push(Who::Producer(1), 200);
    volume.run(1);
    assert!(volume.admitted.contains(&(Who::Producer(1), 200)));
    assert!(volume.backlog.unwritten_bytes < 10 * BOUND - 25 * MIB);
}

#[test]
fn nothing_is_admitted_to_a_full_volume_that_stands_still() {
    let mut volume = Volume::new(2 * BOUND, &[(Who::InSync, MIB), (Who::Producer(0), MIB)]);
    assert_eq!(volume.admission.pop(Duration::from_secs(60), volume.backlog), None);
    volume.backlog.is_abandoned = true;
    let released: Vec<_> =
        std::iter::from_fn(|| volume.admission.pop(Duration::ZERO, volume.backlog)).collect();
    assert_eq!(released, [(Who::Producer(0), MIB)], "a follower that stays in the ISR keeps its bound");
    volume.backlog.unwritten_bytes = 3 * BOUND;
    assert!(
        volume.backlog.must_queue(&Writer::Producer(&mut Flow::default()), MIB, false),
        "it may still lead"
    );
}

const RESPONSE: Fetched =
    Fetched { is_needed: false, reaches_high_watermark: true, is_awaited: false, bytes: MIB, paid_bytes: 0 };

#[test]
fn a_returning_broker_that_lacks_little_of_each_log_drops_what_exceeds_the_bound() {
    let [full, overrun] = [BOUND, 2 * BOUND].map(|bytes| Volume::new(bytes, &[]).backlog);
    assert!(!full.drops(RESPONSE) && matches!(full.writer_of(RESPONSE), Writer::InSync));
    assert!(overrun.drops(RESPONSE) && matches!(overrun.writer_of(RESPONSE), Writer::CatchUp));
}

#[test]
fn a_follower_in_the_isr_drops_above_twice_the_bound_unless_a_producer_waits() {
    let needed = Fetched { is_needed: true, ..RESPONSE };
    let [twice, above] = [2 * BOUND, 2 * BOUND + 1].map(|bytes| Volume::new(bytes, &[]).backlog);
    assert!(!twice.drops(needed) && above.drops(needed));
    assert!(!above.drops(Fetched { is_awaited: true, ..needed }));
}

#[test]
fn a_response_that_has_had_its_turn_is_kept() {
    let overrun = Volume::new(3 * BOUND, &[]).backlog;
    assert!(!overrun.drops(Fetched { paid_bytes: MIB, ..RESPONSE }));
    assert!(overrun.drops(Fetched { paid_bytes: MIB / 2, ..RESPONSE }));
}

#[test]
fn followers_that_get_no_records_hold_up_the_others_only_briefly() {
    let mut volume = Volume::new(0, &[(Who::CatchUp, MIB); 100]);
    let mut admit = |now| std::iter::from_fn(|| volume.admission.pop(now, volume.backlog)).count();
    assert_eq!([Duration::ZERO, PROMISE / 2, PROMISE].map(&mut admit), [40, 0, 40]);
}
