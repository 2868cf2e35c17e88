use super::*;

const MIB: u64 = 1 << 20;

fn response(start: i64, end: i64, high_watermark: i64) -> CatchUpResponse {
    CatchUpResponse {
        start_offset: Offset(start),
        end_offset: Offset(end),
        high_watermark: Offset(high_watermark),
        bytes: if end > start { MIB } else { 0 },
    }
}

fn admitted() -> CatchUp<()> {
    let mut follower = CatchUp::default();
    assert_eq!(follower.wanted_bytes(), None);
    assert!(!follower.on_response(Timestamp(0), response(0, 10, 100), false, || ()));
    assert_eq!(follower.wanted_bytes(), Some(MIB));
    assert_eq!(follower.next_expiry(), None);
    follower.on_permit(Timestamp(0), ());
    assert_eq!(follower.wanted_bytes(), None);
    follower
}

#[test]
fn a_permit_lasts_from_the_fetch_to_the_flush() {
    let mut follower = admitted();
    assert!(follower.on_response(Timestamp(1), response(0, 10, 100), false, || ()));
    assert_eq!(follower.wanted_bytes(), Some(MIB));
    assert_eq!(follower.next_expiry(), Some(Timestamp(5_001)));
    follower.release(Timestamp(1_000), Offset(9));
    assert!(follower.has_permits());
    follower.release(Timestamp(1_000), Offset(10));
    assert_eq!(follower.next_expiry(), None);
}

#[test]
fn a_fetch_on_a_long_link_loses_its_permit_but_its_response_counts() {
    let mut follower = admitted();
    follower.release(Timestamp(60), Offset(0));
    assert_eq!(follower.next_expiry(), None);
    assert!(follower.on_response(Timestamp(180), response(0, 10, 100), false, || ()));
    assert!(follower.has_permits());
}

#[test]
fn a_log_that_is_never_flushed_loses_its_permit() {
    let mut follower = CatchUp::default();
    assert!(follower.on_response(Timestamp(0), response(0, 10, 100), true, || ()));
    follower.release(follower.next_expiry().unwrap(), Offset(0));
    assert_eq!(follower.next_expiry(), None);
}

#[test]
fn a_follower_that_producers_may_wait_for_never_queues() {
    for reaching in [response(100, 100, 100), response(100, 110, 100), response(90, 100, 100)] {
        let mut follower = CatchUp::default();
        assert!(follower.on_response(Timestamp(0), reaching, true, || ()));
        assert!(follower.on_response(Timestamp(1), response(110, 120, 500), false, || ()));
        assert_eq!(follower.wanted_bytes(), None);
        follower.reset();
        assert!(!follower.on_response(Timestamp(2), response(120, 500, 500), false, || ()));
        assert_eq!(follower.wanted_bytes(), Some(MIB));
    }
}

#[test]
fn the_window_follows_the_cap() {
    let window_mib = |cap_mib: Option<u64>| catch_up_window(cap_mib.map(|mebibytes| mebibytes * MIB)) / MIB;
    assert_eq!([None, Some(0), Some(25), Some(125), Some(4_000)].map(window_mib), [32, 2, 3, 15, 32]);
}
