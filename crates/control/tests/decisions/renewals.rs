//! Heartbeats that are answered while the deciding task is busy.

use klamm_control::*;

use crate::context::*;

const CALM: BrokerCondition = BrokerCondition { hears_no_peer: false, is_busy: false };

/// Three brokers whose sessions may be renewed, and a routine heartbeat of the first.
fn start() -> (Cluster, Renewals, HeartbeatRequest) {
    let mut cluster = Cluster::new(3);
    let mut renewals = Renewals::default();
    renewals.sync(&mut cluster.liveness, &cluster.image, cluster.now);
    let epoch = cluster.image.cluster.broker(b(1)).expect("it is registered").epoch;
    let applied = cluster.image.provenance.last_offset;
    (
        cluster,
        renewals,
        HeartbeatRequest { broker: b(1), epoch, applied, want_fence: false, want_shutdown: false },
    )
}

#[test]
fn the_next_decision_knows_of_every_renewal_and_none_follows_an_expiry() {
    let (mut cluster, mut renewals, request) = start();
    let mut now = cluster.now;
    for _ in 0..40 {
        now = now.plus_millis(500);
        let response = renewals.on_heartbeat(&cluster.image, &request, CALM, now).expect("it is routine");
        assert_eq!((response.fenced, response.session_timeout_ms), (false, 3_000));
    }
    for (millis, has_session) in [(3_000, true), (3_001, false)] {
        renewals.sync(&mut cluster.liveness, &cluster.image, now.plus_millis(millis));
        assert_eq!(cluster.liveness.has_session(b(1), now.plus_millis(millis)), has_session);
    }
    assert_eq!(renewals.on_heartbeat(&cluster.image, &request, CALM, now.plus_millis(3_002)), None);
}

#[test]
fn a_heartbeat_that_may_change_the_metadata_is_not_routine() {
    let (cluster, mut renewals, request) = start();
    for other in [
        HeartbeatRequest { want_fence: true, ..request },
        HeartbeatRequest { want_shutdown: true, ..request },
        HeartbeatRequest { broker: b(2), ..request },
    ] {
        assert_eq!(renewals.on_heartbeat(&cluster.image, &other, CALM, cluster.now), None, "{other:?}");
    }
}

#[test]
fn no_lease_is_renewed_from_the_decision_to_fence_until_the_return_is_committed() {
    let (mut cluster, mut renewals, request) = start();
    let now = cluster.now;
    let committed = cluster.image.clone();
    renewals.revoke(b(1));
    assert_eq!(renewals.on_heartbeat(&committed, &request, CALM, now), None);
    for want_fence in [true, false] {
        cluster.heartbeat_as(1, request.epoch, want_fence, false).expect("it is registered");
        renewals.sync(&mut cluster.liveness, &cluster.image, now);
        assert_eq!(renewals.on_heartbeat(&committed, &request, CALM, now), None);
    }
    assert!(renewals.on_heartbeat(&cluster.image, &request, CALM, now).is_some());
}
