//! The time by which the cluster deletes is that of most clocks.

use klamm_control::*;
use klamm_metadata::*;
use klamm_types::Timestamp;

use crate::context::*;

/// The verdict of controller 1, whose clock is the first.
fn verdict(brokers: i32, clocks: &[i64], age_ms: i64) -> ClockVerdict {
    let mut poll = ClockPoll::default();
    (1..).zip(clocks).for_each(|(id, wall)| poll.on_heartbeat(b(id), Timestamp(0), Timestamp(*wall)));
    poll.verdict(&Cluster::new(brokers).image, b(1), Timestamp(age_ms), Timestamp(clocks[0] + age_ms))
}

#[test]
fn the_earliest_clock_of_a_majority_is_the_clusters_time() {
    use ClockVerdict::{Agreed, Alone, Split, TooFew};
    let far = 1_000_000;
    assert_eq!(verdict(3, &[far, 70, 50], 5), Agreed(Timestamp(55)));
    assert_eq!(verdict(3, &[0, far, far], 0), Agreed(Timestamp(1_000_000)));
    assert_eq!(verdict(3, &[70, 50], 0), Agreed(Timestamp(50)));
    assert_eq!(verdict(2, &[far, 0], 0), Split);
    assert_eq!(verdict(4, &[far, far, 0, 0], 0), Split);
    assert_eq!(verdict(3, &[far], 0), TooFew);
    assert_eq!(verdict(2, &[far, far], 31_000), TooFew);
    assert_eq!(verdict(1, &[7], 0), Alone(Timestamp(7)));
}

#[test]
fn a_controller_and_a_broker_do_not_outvote_brokers_that_are_down() {
    let image = Cluster::new(3).image;
    let far = Timestamp(1_000_000);
    let mut poll = ClockPoll::default();
    let mut after = |id, wall| {
        poll.on_heartbeat(b(id), Timestamp(0), wall);
        poll.verdict(&image, b(9), Timestamp(0), far)
    };
    assert_eq!(after(1, far), ClockVerdict::TooFew);
    assert_eq!(after(2, Timestamp(0)), ClockVerdict::TooFew);
    assert_eq!(after(3, Timestamp(0)), ClockVerdict::Split);
    assert_eq!(after(1, Timestamp(0)), ClockVerdict::Agreed(Timestamp(0)));
}
