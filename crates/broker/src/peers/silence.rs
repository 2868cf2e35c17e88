//! Detects brokers that stand still or are cut off, long before their sessions expire.
//!
//! Each broker pings a few others. It reports one that does not respond, and the controller fences that one
//! if it misses its heartbeats too. A broker that may have been fenced in this way stops leading by itself:
//! if it was paused for the silence timeout, or if neither the others nor a controller respond. The rules are in
//! [`klamm_replica::silence`].

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use klamm_metadata::MetadataImage;
use klamm_pb::controller::v1::{DeathEvidence, ReportDeathRequest};
use klamm_pb::replication::v1 as pb;
use klamm_replica::silence::{Action, PeerId, PingResponse, SilenceDetector};
use klamm_rpc::{NodeAddress, RpcError, jittered};
use klamm_types::{Backoff, BrokerId};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::Clock;
use crate::controller::client::ControllerClient;
use crate::controller::lifecycle::BrokerLifecycle;
use crate::partition::SessionLease;
use crate::peers::BrokerPeers;
use crate::peers::links::ping;

pub use klamm_replica::silence::Isolation;

/// How many brokers each one pings, so that the cost per broker does not grow with the cluster.
const PEERS_MAX: usize = 4;
/// The pauses between the reports to a controller. A controller that takes over needs the report
/// at once. The pause grows with the age of the report: the controller probably still hears the broker.
const REPORT_PAUSES: Backoff =
    Backoff::new(Duration::from_millis(20), Duration::from_millis(20)).slowing_to(Duration::from_secs(1));

pub(crate) struct SilenceWatch {
    pub(crate) controller: ControllerClient,
    pub(crate) brokers: BrokerPeers,
    pub(crate) clock: Clock,
    pub(crate) lease: SessionLease,
    pub(crate) lifecycle: BrokerLifecycle,
    pub(crate) isolation: watch::Sender<Isolation>,
    /// What this broker responds to pings.
    pub(crate) own_response: watch::Sender<pb::PingResponse>,
}

/// The calls in progress. Dropping them ends them.
#[derive(Default)]
struct Calls {
    /// Each yields the peer's response and the time that it took, or nothing after an error.
    pings: JoinSet<(PeerId, Option<(pb::PingResponse, Duration)>)>,
    reports: BTreeMap<PeerId, DropGuard>,
}

impl SilenceWatch {
    /// Runs until it is dropped. It must share its runtime with the heartbeats, so that it stalls when they
    /// do.
    pub(crate) async fn run(self, timeout_ms: u32) {
        let mut detector = SilenceDetector::new(timeout_ms);
        let mut calls = Calls::default();
        loop {
            // Responses are collected here, which saves a wake-up for each.
            while let Some(ended) = calls.pings.try_join_next() {
                match ended {
                    Ok((peer, Some((response, took)))) => {
                        let pb::PingResponse { silence_timeout_ms, is_busy, .. } = response;
                        if silence_timeout_ms > 0 && !detector.may_report(peer) {
                            tracing::debug!(broker = %peer.0, "broker responds to pings; it is reported if it stops");
                        }
                        detector.on_response(peer, PingResponse { silence_timeout_ms, is_busy }, took);
                    }
                    Ok((peer, None)) => detector.on_error(peer, self.clock.now()),
                    // The panic is passed on, because the peer of a lost ping would never be pinged again.
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    // A ping is cancelled only when the runtime shuts down.
                    Err(_) => {}
                }
            }
            let applied = self.brokers.metadata.applied_offset();
            let watched = peers(&self.brokers.metadata.image(), self.brokers.identity.node_id());
            let now = self.clock.now();
            detector.on_renewed(self.lease.renewed_at());
            for action in detector.tick(now, &watched) {
                self.carry_out(action, &detector, &mut calls);
            }
            self.lease.limit(detector.lease_limit());
            self.publish_own_state(&detector);
            self.lifecycle.set_hears_no_peer(detector.hears_no_peer(now));
            calls.reports.retain(|peer, _| detector.is_silent(*peer));
            // If a controller has renewed the lease, then it is the others that are cut off.
            let isolation = if self.lease.until() <= now { detector.isolation(now) } else { Isolation::None };
            self.isolation.send_if_modified(|was| std::mem::replace(was, isolation) != isolation);
            match detector.next_tick() {
                Some(at) => tokio::time::sleep_until(self.clock.instant(at)).await,
                None => _ = self.brokers.metadata.applied_past(applied).await,
            }
        }
    }

    fn publish_own_state(&self, detector: &SilenceDetector) {
        let PingResponse { silence_timeout_ms, is_busy } = detector.own_response();
        self.own_response.send_replace(pb::PingResponse {
            silence_timeout_ms,
            is_busy,
            ..Default::default()
        });
        match (self.lifecycle.set_busy(is_busy), is_busy) {
            (true, true) => tracing::info!(
                silence_timeout_ms,
                "this process waits for the CPU; other brokers give it more time"
            ),
            (true, false) => tracing::info!("this process no longer waits for the CPU"),
            (false, _) => {}
        }
    }

    fn carry_out(&self, action: Action, detector: &SilenceDetector, calls: &mut Calls) {
        match action {
            Action::Ping(peer) => {
                let brokers = self.brokers.clone();
                let (hedge_interval, timeout) = detector.ping_timeouts(peer);
                calls.pings.spawn(async move {
                    let begin = Instant::now();
                    let result = ping(&brokers, peer.0, hedge_interval, timeout).await;
                    (peer, result.ok().map(|response| (response, begin.elapsed())))
                });
            }
            Action::Suspect((broker, epoch)) => self.brokers.metadata.suspect_silent(broker, epoch),
            Action::Report(peer) => {
                tracing::warn!(broker = %peer.0, "broker does not respond to pings; reporting it to the controller");
                let stop = CancellationToken::new();
                let reporting = stop.clone().run_until_cancelled_owned(report(self.controller.clone(), peer));
                tokio::spawn(reporting.map(drop).boxed());
                calls.reports.insert(peer, stop.drop_guard());
            }
            Action::Paused { since } => {
                tracing::warn!(
                    "this process was paused; it does not lead until the controller confirms its session"
                );
                self.lease.interrupt(since);
            }
            Action::Isolated => {
                tracing::warn!(
                    "no other broker responds; disconnecting clients, so that they look for new leaders"
                );
                self.lease.interrupt(self.clock.now());
            }
        }
    }
}

/// The active brokers that follow `me` in the ring of ids.
fn peers(image: &MetadataImage, me: BrokerId) -> Vec<PeerId> {
    let active = || image.cluster.brokers().filter(|broker| broker.is_active());
    let ring = active().filter(|broker| broker.id > me).chain(active().filter(|broker| broker.id < me));
    ring.take(PEERS_MAX).map(|broker| (broker.id, broker.epoch)).collect()
}

/// Reports a silent broker again and again to all controllers, because the active controller may be on that
/// broker's node.
async fn report(controller: ControllerClient, (broker, epoch): PeerId) {
    let request = ReportDeathRequest {
        caller: None,
        broker_id: broker.0,
        broker_epoch: epoch.0,
        evidence: DeathEvidence::PeerUnresponsive.into(),
    };
    let (controller, request) = (&controller, &request);
    let report_to = |address: NodeAddress| async move {
        let mut pauses = jittered(REPORT_PAUSES);
        // A controller that does not know this evidence rejects it as invalid.
        while !matches!(controller.call_at(&address, request.clone()).await, Err(RpcError::Invalid { .. })) {
            tokio::time::sleep(pauses.next_pause()).await;
        }
    };
    join_all(controller.controllers().into_iter().map(report_to)).await;
}
