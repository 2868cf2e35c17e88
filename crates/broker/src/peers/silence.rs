//! Pings other brokers, to detect those that stand still or are cut off long before their sessions expire.
//!
//! Each broker watches a few others closely. It reports one that does not respond, and the controller fences that one
//! if it misses its heartbeats too. A broker that may have been fenced in this way stops leading by itself:
//! if it was paused for the silence timeout, or if neither the others nor a controller respond. The rules are in
//! [`klamm_replica::silence`]. The same pings, and rarer ones to the brokers that it works with, show dead links.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use klamm_metadata::MetadataImage;
use klamm_pb::controller::v1::{DeathEvidence, ReportDeathRequest};
use klamm_pb::replication::v1 as pb;
use klamm_replica::silence::{Action, PeerId, PingResponse, RingMember, SilenceDetector, watched_by};
use klamm_rpc::stubs::replication::v1::replication_client::ReplicationClient;
use klamm_rpc::{NodeAddress, RpcError, TrafficClass, jittered};
use klamm_types::{Backoff, BrokerId, Timestamp};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::Clock;
use crate::controller::client::ControllerClient;
use crate::controller::lifecycle::BrokerLifecycle;
use crate::partition::SessionLease;
use crate::peers::BrokerPeers;
use crate::peers::links::LinkTable;

pub use klamm_replica::silence::Isolation;

/// A timeout that is noticed later than this shows that this process was paused.
const TIMEOUT_SLACK: Duration = Duration::from_millis(200);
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

/// A ping that has ended.
struct Pinged {
    peer: PeerId,
    sent: Timestamp,
    took: Duration,
    was_paused: bool,
    result: Result<pb::PingResponse, RpcError>,
}

/// The links, and the calls in progress. Dropping them ends the calls.
struct Calls {
    links: LinkTable,
    pings: JoinSet<Pinged>,
    reports: BTreeMap<PeerId, DropGuard>,
}

impl SilenceWatch {
    /// Runs until it is dropped. It must share its runtime with the heartbeats, so that it stalls when they
    /// do. Without `timeout_ms`, it only tracks the links and notices a lack of CPU.
    pub(crate) async fn run(self, timeout_ms: Option<u32>) {
        let mut detector = SilenceDetector::new(timeout_ms.unwrap_or(0));
        let links = LinkTable::new(self.brokers.clone());
        let mut calls = Calls { links, pings: JoinSet::new(), reports: BTreeMap::new() };
        loop {
            // Responses are collected here, which saves a wake-up for each.
            while let Some(ended) = calls.pings.try_join_next() {
                match ended {
                    Ok(pinged) => self.on_pinged(pinged, &mut detector, &mut calls.links),
                    // The panic is passed on, because the peer of a lost ping would never be pinged again.
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    // A ping is cancelled only when the runtime shuts down.
                    Err(_) => {}
                }
            }
            let applied = self.brokers.metadata.applied_offset();
            let image = self.brokers.metadata.image();
            let me = self.brokers.identity.node_id();
            let watched = if timeout_ms.is_some() { watched(&image, me) } else { Vec::new() };
            let now = self.clock.now();
            let pinged = calls.links.tick(now, &image, &watched);
            detector.on_renewed(self.lease.renewed_at());
            for action in detector.tick(now, &pinged, &watched) {
                self.carry_out(action, &detector, &mut calls);
            }
            calls.reports.retain(|peer, _| detector.is_silent(*peer));
            self.publish(&detector, now);
            match detector.next_tick() {
                Some(at) => tokio::time::sleep_until(self.clock.instant(at)).await,
                None => _ = self.brokers.metadata.applied_past(applied).await,
            }
        }
    }

    fn send_ping(&self, peer: PeerId, detector: &SilenceDetector, calls: &mut Calls) {
        let brokers = self.brokers.clone();
        let sent = self.clock.now();
        let (hedge_interval, timeout) = detector.ping_timeouts(peer);
        calls.pings.spawn(async move {
            let begin = Instant::now();
            let result = ping(&brokers, peer.0, hedge_interval, timeout).await;
            let took = begin.elapsed();
            let was_paused = took > timeout + TIMEOUT_SLACK;
            Pinged { peer, sent, took, was_paused, result }
        });
    }

    fn on_pinged(&self, pinged: Pinged, detector: &mut SilenceDetector, links: &mut LinkTable) {
        let Pinged { peer, sent, took, was_paused, result } = pinged;
        match result {
            Ok(pb::PingResponse { silence_timeout_ms, is_busy, .. }) => {
                let was_known = detector.may_report(peer);
                detector.on_response(peer, PingResponse { silence_timeout_ms, is_busy }, took);
                if !was_known && detector.may_report(peer) {
                    tracing::debug!(broker = %peer.0, "broker responds to pings; it is reported if it stops");
                }
                links.on_response(peer);
            }
            Err(error) => {
                let now = self.clock.now();
                detector.on_error(peer, now);
                if !was_paused {
                    links.on_failure(peer, sent, now, error.to_string());
                }
            }
        }
    }

    /// Passes on what the detector knows about this broker itself.
    fn publish(&self, detector: &SilenceDetector, now: Timestamp) {
        self.lease.limit(detector.lease_limit());
        self.lifecycle.set_hears_no_peer(detector.hears_no_peer(now));
        // If a controller has renewed the lease, then it is the others that are cut off.
        let isolation = if self.lease.until() <= now { detector.isolation(now) } else { Isolation::None };
        self.isolation.send_if_modified(|was| std::mem::replace(was, isolation) != isolation);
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
            Action::Ping(peer) => self.send_ping(peer, detector, calls),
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

fn watched(image: &MetadataImage, me: BrokerId) -> Vec<PeerId> {
    let members = image.cluster.brokers().map(|broker| RingMember {
        id: (broker.id, broker.epoch),
        rack: broker.rack.as_deref(),
        is_active: broker.is_active(),
    });
    watched_by(me, members)
}

async fn ping(
    brokers: &BrokerPeers,
    broker: BrokerId,
    hedge_interval: Duration,
    timeout: Duration,
) -> Result<pb::PingResponse, RpcError> {
    let BrokerPeers { identity, channels, listener, .. } = brokers;
    let no_listener = || RpcError::Unreachable { reason: format!("it has no listener {listener}") };
    let address = brokers.address(broker).ok_or_else(no_listener)?;
    let call = |channel| {
        let cluster_id = identity.cluster_id().to_owned();
        let request =
            pb::PingRequest { cluster_id, from_broker: identity.node_id().0, to_broker: Some(broker.0) };
        async move { ReplicationClient::new(channel).ping(request).await }
    };
    let pinging = channels.call_hedged(&address, TrafficClass::Liveness, hedge_interval, call);
    tokio::time::timeout(timeout, pinging).await.unwrap_or_else(|_| {
        channels.on_timeout(&address, TrafficClass::Liveness);
        Err(RpcError::TimedOut)
    })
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
