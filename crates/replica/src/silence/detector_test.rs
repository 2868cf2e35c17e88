use super::*;

const TWO: PeerId = (BrokerId(2), BrokerEpoch(20));
const THREE: PeerId = (BrokerId(3), BrokerEpoch(30));

fn calm(silence_timeout_ms: u32) -> PingResponse {
    PingResponse { silence_timeout_ms, ..PingResponse::default() }
}

/// A detector with two peers that have both responded, and a clock.
struct Watch {
    detector: SilenceDetector,
    now: Timestamp,
}

impl Watch {
    fn new() -> Self {
        let mut watch = Self { detector: SilenceDetector::new(600), now: Timestamp(0) };
        assert_eq!(watch.run_until(1_000, &[TWO, THREE]), []);
        watch
    }

    /// Ticks on time while `responsive` peers respond at once. Returns all actions but pings, with their
    /// times.
    fn run_until(&mut self, end: i64, responsive: &[PeerId]) -> Vec<(i64, Action)> {
        let mut seen = Vec::new();
        while self.now.0 < end {
            responsive.iter().for_each(|peer| self.detector.on_response(*peer, calm(600), Duration::ZERO));
            for action in self.detector.tick(self.now, &[TWO, THREE], &[TWO, THREE]) {
                match action {
                    Action::Ping(peer) if responsive.contains(&peer) => {
                        self.detector.on_response(peer, calm(600), Duration::ZERO);
                    }
                    Action::Ping(_) => {}
                    other => seen.push((self.now.0, other)),
                }
            }
            self.now = self.detector.next_tick().unwrap();
        }
        seen
    }
}

#[test]
fn a_silent_peer_is_suspected_and_then_reported_once() {
    let mut watch = Watch::new();
    assert_eq!(
        watch.run_until(9_000, &[THREE]),
        [(1_450, Action::Suspect(TWO)), (1_600, Action::Report(TWO))]
    );
    assert!(watch.detector.is_silent(TWO) && !watch.detector.is_silent(THREE));
    assert_eq!(watch.run_until(10_000, &[TWO, THREE]), []);
    assert!(!watch.detector.is_silent(TWO));
}

#[test]
fn pauses_of_400_ms_on_either_side_cause_nothing() {
    let mut watch = Watch::new();
    for phase in 0..100 {
        assert_eq!(watch.run_until(watch.now.0 + 400, &[]), []);
        assert_eq!(watch.run_until(watch.now.0 + 100 + phase, &[TWO, THREE]), []);
        watch.now = watch.now.plus_millis(400);
        assert_eq!(watch.run_until(watch.now.0 + 100, &[TWO, THREE]), []);
    }
}

#[test]
fn a_long_pause_of_this_process_interrupts_its_lease_and_blames_no_peer() {
    let mut watch = Watch::new();
    assert_eq!(watch.run_until(1_001, &[]), []);
    assert_eq!(watch.detector.lease_limit(), Some(Timestamp(1_600)));
    watch.now = Timestamp(60_000);
    assert_eq!(watch.run_until(60_200, &[]), [(60_000, Action::Paused { since: Timestamp(1_600) })]);
}

#[test]
fn a_broker_is_isolated_until_any_peer_responds() {
    let mut watch = Watch::new();
    watch.run_until(1_190, &[]);
    assert!(!watch.detector.hears_no_peer(watch.now) && watch.detector.hears_no_peer(Timestamp(1_200)));
    let seen = watch.run_until(2_000, &[]);
    assert_eq!(seen.last(), Some(&(1_600, Action::Isolated)));
    assert_eq!(watch.detector.isolation(watch.now), Isolation::Recent);
    assert_eq!(watch.run_until(4_600, &[]), []);
    assert_eq!(watch.detector.isolation(watch.now), Isolation::Lasting);

    let mut watch = Watch::new();
    watch.run_until(2_000, &[]);
    watch.run_until(2_001, &[THREE]);
    assert_eq!(watch.detector.isolation(watch.now), Isolation::None, "one response is enough");
}

#[test]
fn errors_are_silence_only_while_another_peer_responds() {
    let refused_until = |end, refusing: &[PeerId], responsive: &[PeerId]| {
        let mut watch = Watch::new();
        let mut seen = Vec::new();
        while watch.now.0 < end {
            seen.extend(watch.run_until(watch.now.0 + 1, responsive));
            refusing.iter().for_each(|peer| watch.detector.on_error(*peer, watch.now));
        }
        seen
    };
    assert_eq!(refused_until(1_400, &[TWO], &[THREE]), []);
    assert_eq!(refused_until(5_000, &[TWO], &[THREE]).last(), Some(&(1_600, Action::Report(TWO))));
    assert_eq!(refused_until(5_000, &[TWO, THREE], &[]), []);
}

#[test]
fn a_proxy_that_is_back_just_before_the_timeout_causes_no_report() {
    let mut watch = Watch::new();
    while watch.now.0 < 3_000 {
        for action in watch.detector.tick(watch.now, &[TWO, THREE], &[TWO, THREE]) {
            match action {
                Action::Ping(TWO) if watch.now.0 < 1_580 => watch.detector.on_error(TWO, watch.now),
                Action::Ping(peer) => watch.detector.on_response(peer, calm(600), Duration::ZERO),
                other => assert_eq!(other, Action::Suspect(TWO)),
            }
        }
        watch.now = watch.detector.next_tick().unwrap();
    }
}

#[test]
fn only_a_peer_that_has_agreed_is_reported_and_not_before_its_own_timeout() {
    let mut watch = Watch { detector: SilenceDetector::new(600), now: Timestamp(0) };
    assert_eq!(watch.run_until(5_000, &[]), [], "they have never responded");
    watch.detector.on_response(TWO, calm(0), Duration::ZERO);
    watch.detector.on_response(THREE, calm(2_000), Duration::ZERO);
    assert_eq!(
        watch.run_until(9_000, &[]),
        [(6_500, Action::Suspect(THREE)), (7_000, Action::Report(THREE))]
    );
}

#[test]
fn a_broker_without_peers_needs_no_ticks_and_no_limit() {
    let mut watch = Watch::new();
    assert_eq!(watch.detector.tick(watch.now, &[], &[]), []);
    assert_eq!((watch.detector.next_tick(), watch.detector.lease_limit()), (None, None));
    assert_eq!(watch.detector.tick(Timestamp(60_000), &[TWO], &[TWO]), [Action::Ping(TWO)]);
}

#[test]
fn the_end_of_an_isolation_withdraws_the_reports_about_the_other_peers() {
    let mut watch = Watch::new();
    watch.run_until(2_000, &[]);
    assert_eq!(watch.run_until(2_400, &[THREE]), []);
    assert!(!watch.detector.is_silent(TWO));
    assert_eq!(watch.run_until(3_000, &[THREE]).last(), Some(&(2_600, Action::Report(TWO))));
}

#[test]
fn a_peer_on_a_lossy_link_is_reported_later() {
    let mut watch = Watch::new();
    for millis in [80, 360, 360, 80, 360] {
        watch.detector.on_response(TWO, calm(600), Duration::from_millis(millis));
    }
    assert_eq!(watch.run_until(9_000, &[THREE]).last(), Some(&(3_160, Action::Report(TWO))));
}

#[test]
fn busy_brokers_learn_a_long_link_from_their_quickest_responses() {
    let hedge_ms = |times: [u64; 3]| {
        let mut detector = Watch::new().detector;
        for millis in times.repeat(4) {
            let response = PingResponse { is_busy: true, ..calm(1_200) };
            detector.on_response(TWO, response, Duration::from_millis(millis));
        }
        detector.ping_timeouts(TWO).0.as_millis()
    };
    assert_eq!([[400, 1, 500], [400, 300, 500]].map(hedge_ms), [500, 800]);
}

#[test]
fn silent_peers_end_the_lease_only_once_the_controller_is_silent_too() {
    let mut watch = Watch::new();
    while watch.now.0 < 5_000 {
        watch.detector.on_renewed(watch.now);
        assert!(
            watch.run_until(watch.now.0 + 100, &[]).iter().all(|(_, action)| *action != Action::Isolated)
        );
    }
    assert_eq!(watch.run_until(9_000, &[]), [(5_100, Action::Isolated)]);
}

#[test]
fn a_busy_broker_announces_its_longer_timeout_before_it_relies_on_it() {
    let mut watch = Watch::new();
    let mut tick = |late| {
        let now = watch.now.plus_millis(late);
        watch.now = now;
        assert_eq!(watch.run_until(now.0 + 1, &[TWO, THREE]), []);
        (
            watch.detector.own_response().silence_timeout_ms,
            watch.detector.lease_limit().unwrap().millis_since(now),
        )
    };
    assert_eq!([90, 90, 90].map(&mut tick), [(600, 600), (600, 600), (1_200, 600)]);
    assert_eq!([300, 300, 1_000].map(&mut tick), [(1_200, 600), (1_200, 1_200), (1_200, 1_200)]);
    assert_eq!([0; 120].map(&mut tick).last(), Some(&(600, 600)));
}

/// The times of the pings of `THREE`, which responds only to the first, if each tick is `late_ms` late. Nothing else may happen.
fn pings_of_unwatched(detector: &mut SilenceDetector, watched: &[PeerId], late_ms: i64) -> Vec<i64> {
    let mut now = Timestamp(0);
    let mut times = Vec::new();
    while now.0 < 2_000 {
        for action in detector.tick(now, &[TWO, THREE], watched) {
            match action {
                Action::Ping(THREE) if times.is_empty() => {
                    detector.on_response(THREE, calm(600), Duration::ZERO);
                }
                Action::Ping(THREE) => detector.on_error(THREE, now),
                Action::Ping(TWO) => detector.on_response(TWO, calm(600), Duration::ZERO),
                other => panic!("{other:?}"),
            }
            times.extend((action == Action::Ping(THREE)).then_some(now.0));
        }
        now = detector.next_tick().unwrap().plus_millis(late_ms);
    }
    times
}

#[test]
fn a_peer_that_is_not_watched_gets_few_pings_and_is_never_reported() {
    let mut detector = SilenceDetector::new(600);
    assert_eq!(pings_of_unwatched(&mut detector, &[TWO], 0), [0, 500, 1_000, 1_500]);
    assert!(detector.may_report(TWO) && !detector.may_report(THREE));
}

#[test]
fn a_peer_that_is_not_watched_does_not_prevent_an_isolation() {
    let mut detector = Watch::new().detector;
    let mut actions = Vec::new();
    while let Some(now) = detector.next_tick().filter(|now| now.0 <= 1_600) {
        actions = detector.tick(now, &[TWO, THREE], &[TWO]);
    }
    assert_eq!(actions, [Action::Report(TWO), Action::Isolated]);
}

#[test]
fn without_a_timeout_a_broker_keeps_its_lease_and_still_notices_that_it_is_busy() {
    let mut detector = SilenceDetector::new(0);
    assert_eq!(pings_of_unwatched(&mut detector, &[], 90).len(), 4);
    assert_eq!(detector.own_response(), PingResponse { silence_timeout_ms: 0, is_busy: true });
    assert_eq!(detector.lease_limit(), None);
}
