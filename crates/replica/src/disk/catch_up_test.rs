use super::*;

const MIB: usize = 1 << 20;

fn response(start: i64, end: i64, high_watermark: i64) -> CatchUpResponse {
    CatchUpResponse {
        start_offset: Offset(start),
        end_offset: Offset(end),
        high_watermark: Offset(high_watermark),
        bytes: if end > start { MIB } else { 0 },
    }
}

fn refused() -> CatchUp<()> {
    let mut follower = CatchUp::default();
    assert_eq!(follower.wanted_bytes(), None);
    assert!(!follower.on_response(Timestamp(0), response(0, 10, 100), || None));
    assert_eq!(follower.wanted_bytes(), Some(MIB));
    follower
}

#[test]
fn a_permit_lasts_from_the_fetch_to_the_flush() {
    let mut follower = refused();
    follower.on_permit(Timestamp(0), ());
    assert_eq!(follower.wanted_bytes(), None);
    assert!(follower.on_response(Timestamp(1), response(0, 10, 100), || panic!("it has a permit")));
    assert_eq!(follower.wanted_bytes(), Some(MIB));
    follower.release(Timestamp(1_000), Offset(9));
    assert_eq!(follower.next_expiry(), Some(Timestamp(5_001)));
    follower.release(Timestamp(1_000), Offset(10));
    assert_eq!(follower.next_expiry(), None);
}

#[test]
fn a_slow_leader_loses_the_permit_but_its_response_is_appended() {
    let mut follower = refused();
    follower.on_permit(Timestamp(0), ());
    follower.release(follower.next_expiry().unwrap(), Offset(0));
    assert_eq!(follower.next_expiry(), None);
    assert!(follower.on_response(Timestamp(9_000), response(0, 10, 100), || None));
}

#[test]
fn a_log_that_is_never_flushed_loses_its_permit() {
    let mut follower = CatchUp::default();
    assert!(follower.on_response(Timestamp(0), response(0, 10, 100), || Some(())));
    follower.release(follower.next_expiry().unwrap(), Offset(0));
    assert_eq!(follower.next_expiry(), None);
}

#[test]
fn a_follower_that_producers_may_wait_for_never_queues() {
    for reaching in [response(100, 100, 100), response(100, 110, 100), response(90, 100, 100)] {
        let mut follower = CatchUp::default();
        assert!(follower.on_response(Timestamp(0), reaching, || Some(())));
        assert_eq!(follower.wanted_bytes(), None);
        assert!(follower.on_response(Timestamp(1), response(110, 120, 500), || None));
        assert_eq!(follower.wanted_bytes(), None);
        follower.reset();
        assert!(!follower.on_response(Timestamp(2), response(120, 130, 500), || None));
    }
}

#[test]
fn the_window_follows_the_cap_and_any_response_fits() {
    let fitting = |cap_mib: Option<u64>| {
        CATCH_UP_WINDOW_BYTES / catch_up_cost(MIB, cap_mib.map(|mebibytes| mebibytes << 20))
    };
    assert_eq!([None, Some(0), Some(25), Some(125), Some(4_000)].map(fitting), [32, 2, 3, 15, 32]);
    for cap in [None, Some(0), Some(25 << 20)] {
        assert_eq!(catch_up_cost(usize::MAX, cap), CATCH_UP_WINDOW_BYTES);
    }
}
