use klamm_types::SplitMix64;

use super::*;

const INTERVAL_MS: i64 = 1_000;
const PUSH: Push = Push { subscription_id: 7, terminating: false, codec: Some(Codec::None) };
const LAST_PUSH: Push = Push { terminating: true, ..PUSH };
const THROTTLED: ErrorCode = ErrorCode::ThrottlingQuotaExceeded;

fn instances() -> Instances {
    Instances::new(Limits { instances_max: 3, series_max: 4 })
}

/// A client with a connection of its own.
fn client(number: u8) -> Caller {
    let key = InstanceKey { id: [number; 16], principal: "User:a".into() };
    Caller { key, connection: ConnectionId(number.into()), subscription_id: 7, interval_ms: INTERVAL_MS }
}

/// Counters that have grown by `delta`, one for each letter of `names`.
fn deltas(names: &str, delta: f64) -> Decoded {
    let counter = |name: char| Series {
        name: name.to_string().into(),
        labels: "".into(),
        is_counter: true,
        is_delta: true,
        value: delta,
    };
    Decoded { series: names.chars().map(counter).collect(), dropped: 0 }
}

impl Instances {
    fn push(&mut self, now_ms: i64, caller: &Caller, decoded: Decoded) {
        self.on_push(now_ms, caller, PUSH).unwrap();
        self.on_decoded(&caller.key, "".into(), decoded, false);
    }

    fn shown(&mut self, now_ms: i64) -> String {
        let instances = self.snapshot(now_ms).instances;
        let series = instances.iter().flat_map(|instance| &instance.series);
        series.map(|series| format!("{}={}", series.name, series.value)).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn requests_within_the_interval_are_throttled_except_the_first_push_and_the_last() {
    let mut all = instances();
    let caller = client(1);
    assert_eq!(all.on_get(0, &caller), Ok(()));
    assert_eq!(all.on_get(999, &caller), Err(THROTTLED));
    assert_eq!(all.on_push(999, &caller, PUSH), Ok(Codec::None));
    assert_eq!(all.on_push(1_998, &caller, PUSH), Err(THROTTLED));
    assert_eq!(all.on_get(1_998, &caller), Err(THROTTLED));
    assert_eq!(all.on_push(1_999, &caller, PUSH), Ok(Codec::None));
    assert_eq!(all.on_push(1_999, &caller, LAST_PUSH), Ok(Codec::None));
    all.on_decoded(&caller.key, "".into(), Decoded::default(), true);
    assert_eq!(all.on_push(9_000, &caller, PUSH), Err(ErrorCode::InvalidRequest));
}

#[test]
fn two_errors_let_a_client_ask_again_at_once() {
    for (push, error) in [
        (Push { subscription_id: 8, codec: None, ..PUSH }, ErrorCode::UnknownSubscriptionId),
        (Push { codec: None, ..PUSH }, ErrorCode::UnsupportedCompressionType),
    ] {
        let mut all = instances();
        assert_eq!(all.on_push(0, &client(1), push), Err(error));
        assert_eq!(all.on_push(0, &client(1), push), Err(THROTTLED));
        assert_eq!(all.on_get(0, &client(1)), Ok(()));
        assert_eq!(all.on_get(0, &client(1)), Err(THROTTLED));
    }
}

/// KAFKA-20898
#[test]
fn a_refused_terminating_push_can_be_repeated() {
    let mut all = instances();
    assert!(all.on_push(0, &client(1), Push { subscription_id: 8, ..LAST_PUSH }).is_err());
    assert_eq!(all.on_push(0, &client(1), LAST_PUSH), Ok(Codec::None));
}

#[test]
fn a_new_subscription_or_connection_is_not_throttled_and_keeps_the_sums() {
    let mut all = instances();
    all.push(0, &client(1), deltas("a", 2.0));
    let reconnected = Caller { connection: ConnectionId(9), interval_ms: 100_000, ..client(1) };
    all.push(0, &reconnected, deltas("a", 3.0));
    assert_eq!(all.on_get(0, &Caller { subscription_id: 8, ..reconnected }), Ok(()));
    all.on_connection_end(0, client(1).connection);
    assert_eq!(all.shown(LINGER_MS), "a=5");
}

#[test]
fn another_user_with_the_same_id_is_another_instance() {
    let mut all = instances();
    all.push(0, &client(1), deltas("a", 2.0));
    let key = InstanceKey { principal: "User:b".into(), ..client(1).key };
    all.push(0, &Caller { key, ..client(2) }, deltas("a", 3.0));
    assert_eq!(all.shown(0), "a=2 a=3");
}

#[test]
fn a_push_replaces_the_series_and_a_sum_recovers_from_nan() {
    let mut all = instances();
    all.push(0, &client(1), deltas("ab", 1.0));
    all.push(1_000, &client(1), deltas("bc", 1.0));
    assert_eq!(all.shown(1_000), "b=2 c=1");
    all.push(2_000, &client(1), deltas("b", f64::NAN));
    all.push(3_000, &client(1), deltas("b", 1.0));
    assert_eq!(all.shown(3_000), "b=1");
}

#[test]
fn an_instance_ends_after_three_intervals_or_a_minute_after_its_connection() {
    let mut all = instances();
    for (number, name) in [(1, "a"), (2, "b")] {
        all.push(0, &Caller { interval_ms: 100_000, ..client(number) }, deltas(name, 1.0));
    }
    all.on_connection_end(5, client(1).connection);
    assert_eq!(all.shown(60_004), "a=1 b=1");
    assert_eq!(all.shown(60_005), "b=1");
    assert_eq!(all.shown(299_999), "b=1");
    assert_eq!(all.shown(300_000), "");
}

#[test]
fn a_full_broker_drops_new_series_and_keeps_those_of_earlier_clients() {
    let mut all = instances();
    all.push(0, &client(1), deltas("abc", 1.0));
    all.push(0, &client(2), deltas("xyz", 1.0));
    all.push(1_000, &client(1), deltas("abc", 1.0));
    assert_eq!(all.shown(1_000), "a=2 b=2 c=2 x=1");
    assert_eq!(all.counts, Counts { series: 4, pushes: 3, dropped_points: 2, evictions: 0 });

    all.on_decoded(&client(1).key, "x".repeat(1_500).into(), deltas("abc", 1.0), false);
    assert_eq!(all.shown(1_000), "a=3 x=1", "long labels use up the bytes");
}

#[test]
fn one_connection_cannot_evict_other_clients() {
    let mut all = instances();
    all.push(0, &client(1), deltas("a", 1.0));
    for number in 2..100 {
        all.on_get(1, &Caller { connection: ConnectionId(2), ..client(number) }).unwrap();
    }
    assert_eq!((all.shown(1).as_str(), all.instances.len()), ("a=1", 2));
    all.on_get(1, &client(100)).unwrap();
    all.on_get(1, &client(101)).unwrap();
    assert_eq!((all.shown(1).as_str(), all.counts.evictions), ("", 1));
}

#[test]
fn any_requests_keep_the_limits_and_leave_nothing_behind() {
    let mut random = SplitMix64::new(1);
    let mut all = instances();
    let mut now_ms = 0;
    for _ in 0..20_000 {
        now_ms += random.below(10_000) as i64;
        let connection = ConnectionId(random.below(6));
        let caller = Caller { connection, ..client(random.below(6) as u8) };
        let decoded = deltas(&"abcde"[..random.below(6) as usize], 1.0);
        match random.below(4) {
            0 => drop(all.on_get(now_ms, &caller)),
            1 => drop(all.on_push(now_ms, &caller, PUSH)),
            2 => all.on_decoded(&caller.key, "client".into(), decoded, random.one_in(9)),
            _ => all.on_connection_end(now_ms, connection),
        }
        let series: usize = all.instances.values().map(|instance| instance.series.series.len()).sum();
        assert!(series == all.counts.series && series <= 4);
        assert!(all.instances.len() == all.by_expiry.len() && all.instances.len() <= 3);
    }
    (0..6).for_each(|number| all.on_connection_end(now_ms, ConnectionId(number)));
    assert!(all.snapshot(now_ms + LINGER_MS).instances.is_empty());
    assert_eq!((all.bytes, all.counts.series, all.connections.len()), (0, 0, 0));
}
