//! The state of an active controller, from taking over until it steps down.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use klamm_control::planner::{Planner, Step, reason_name};
use klamm_control::{
    ClusterControl, ControlConfig, ControlResult, DefaultsControl, Evidence, FeatureControl, LeaderBalancer,
    Liveness, LogReports, Randomness as _, ReplicationControl, RestoreControl, StopRequests, Suspicion,
    TrashReports,
};
use klamm_metadata::{ConfigResource, DeletionDefaults, MetadataImage, MetadataRecord};
use klamm_rpc::NodeAddress;
use klamm_types::{BrokerEpoch, BrokerId, Offset, QuorumId, Timestamp};
use parking_lot::Mutex;
use tokio_util::sync::DropGuard;

use super::appender::{Appender, NotAppended};
use super::deferred_responses::DeferredResponses;
use super::handle::{DecisionContext, PreparedEntries, Request};
use super::heartbeats::Heartbeats;
use super::quorum::{CaughtUp, QuorumView};
use super::sessions::Sessions;
use super::settings::ActiveSettings;
use super::trash_log::log_trash_changes;
use crate::ControllerError;
use crate::clock::{Clock, SystemRandomness};
use crate::detection::addresses_of;

/// The state of one leadership.
pub(crate) struct Leadership {
    pub(crate) term: u64,
    pub(crate) appender: Appender,
    pub(crate) deferred: DeferredResponses,
    pub(crate) sessions: Sessions,
    /// The newest probe of each broker, with the epoch that it is about. Removing one ends it.
    pub(crate) probes: BTreeMap<BrokerId, (BrokerEpoch, DropGuard)>,
    pub(crate) liveness: Liveness,
    pub(crate) heartbeats: Arc<Mutex<Heartbeats>>,
    /// The last offset of the image on which `reconcile_defaults` last ran.
    defaults_offset: Option<Offset>,
    /// The cluster's defaults at that offset.
    defaults: DeletionDefaults,
    log_reports: LogReports,
    pub(crate) caught_up: CaughtUp,
    balancer: LeaderBalancer,
    planner: Planner,
    stops: StopRequests,
    trash_reports: TrashReports,
    /// When the planner last ran, on which image, and whether it had work.
    last_planned: (Timestamp, MetadataImage, bool),
    /// When the last step of the planner ran, if it wanted to remove a voter.
    removal_due_at: Option<Timestamp>,
    last_balanced: Timestamp,
    last_elected: Timestamp,
    /// The last offset of an image in which no partition without a leader can get one.
    elected_offset: Option<Offset>,
    /// When the trash was last searched for topics whose grace is over.
    last_expired: Timestamp,
    randomness: SystemRandomness,
}

/// `latest` differs from the log: the leader must restart from the committed image or resign.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StaleImage;

/// Pause before a broker is checked again that was not fenced because too many appeared dead: each second, a
/// minority may be fenced.
const BRAKED_MS: i64 = 1_000;

/// The time between two steps of the planner while it has work, or its goals or the brokers change.
const PLAN_BUSY_MS: i64 = 500;
/// Otherwise, that time is this many times as long.
const PLAN_IDLE_FACTOR: i64 = 4;
/// A step looks at all partitions, so a planner without work waits at least a millisecond for this many of them.
const PLAN_PARTITIONS_PER_MS: usize = 20;

/// The time between two searches of the trash.
const TRASH_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

/// A broker to probe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ProbeOrder {
    pub(crate) broker: BrokerId,
    pub(crate) epoch: BrokerEpoch,
    pub(crate) addresses: Vec<NodeAddress>,
    pub(crate) at: Timestamp,
}

impl Leadership {
    pub(crate) fn new(term: u64, appender: Appender, settings: &ActiveSettings, clock: Clock) -> Self {
        let now = clock.now();
        let liveness = Liveness::take_over(appender.latest(), &settings.control, now);
        Self {
            term,
            appender,
            deferred: DeferredResponses::default(),
            sessions: Sessions::default(),
            probes: BTreeMap::new(),
            liveness,
            heartbeats: Heartbeats::new(term, settings.node_id, clock),
            defaults_offset: None,
            defaults: DeletionDefaults::default(),
            log_reports: LogReports::default(),
            caught_up: CaughtUp::default(),
            balancer: LeaderBalancer::new(),
            planner: Planner::default(),
            stops: StopRequests::default(),
            trash_reports: TrashReports::default(),
            last_planned: (now, MetadataImage::empty(), false),
            removal_due_at: None,
            last_balanced: now,
            last_elected: now,
            elected_offset: None,
            last_expired: now,
            randomness: SystemRandomness,
        }
    }

    /// The time for deletions; `None` if nothing may be deleted by time.
    pub(crate) fn agreed_time(&self) -> Option<Timestamp> {
        self.heartbeats.lock().clocks.agreed()
    }

    /// The time for timestamps: this node's clock, unless the brokers' clocks outvote it.
    pub(crate) fn wall(&self) -> Timestamp {
        self.heartbeats.lock().clocks.wall()
    }

    /// Must precede each use of `liveness`, which lacks the heartbeats that the session streams have answered.
    pub(crate) fn sync_renewals(&mut self, now: Timestamp) {
        self.heartbeats.lock().renewals.sync(&mut self.liveness, self.appender.latest(), now);
    }

    /// Whether `committed` ends with an entry of this leadership. Then everything before it is committed,
    /// too.
    pub(crate) fn has_committed(&self, committed: &MetadataImage) -> bool {
        u64::try_from(committed.provenance.last_epoch) == Ok(self.term)
    }

    /// Sends the responses that depend only on committed entries.
    pub(crate) fn release(&mut self, committed: &MetadataImage) {
        if self.has_committed(committed) {
            self.deferred.release(committed.provenance.last_offset);
        }
    }

    /// Appends the first records of a new cluster, or those that migrate older metadata, and starts a timeline.
    pub(crate) async fn bootstrap(&mut self, control: &ControlConfig) -> Result<(), StaleImage> {
        let (high, low) = (self.randomness.next_u64(), self.randomness.next_u64());
        let drawn = QuorumId((u128::from(high) << 64 | u128::from(low)).to_be_bytes());
        let result = FeatureControl::new(self.appender.latest(), control).bootstrap(drawn);
        if self.appender.latest().features.needs_migration() {
            tracing::info!(
                "migrating the metadata of an older release; a downgrade is then possible only to 0.6.0"
            );
        }
        // After a rejected entry, this node no longer leads.
        self.carry_out(result).await?.ok_or(StaleImage)?;
        let control = RestoreControl::new(self.appender.latest(), self.appender.next_offset());
        let timeline = control.start_timeline(&mut self.randomness);
        self.carry_out(timeline).await?.ok_or(StaleImage)
    }

    /// Decides on a request and appends the records. The response waits until they are committed.
    pub(crate) async fn decide(
        &mut self,
        request: Box<dyn Request>,
        settings: &ActiveSettings,
        now: Timestamp,
    ) -> Result<(), StaleImage> {
        let Some(PreparedEntries { entries, answer }) = self.consider(request, settings, now) else {
            return Ok(());
        };
        match self.append(&entries).await {
            Ok(()) => {
                self.deferred.defer(self.appender.last_offset(), answer);
                Ok(())
            }
            Err((error, step)) => {
                answer(Err(error));
                step
            }
        }
    }

    /// Runs the decision. `None` if it violated an invariant: then the metadata is unchanged and the request
    /// has got an error.
    fn consider(
        &mut self,
        request: Box<dyn Request>,
        settings: &ActiveSettings,
        now: Timestamp,
    ) -> Option<PreparedEntries> {
        self.sync_renewals(now);
        let mut context = DecisionContext {
            agreed_time: self.agreed_time(),
            wall: self.wall(),
            heartbeats: &self.heartbeats,
            image: self.appender.latest(),
            config: &settings.control,
            schema: settings.schema.as_ref(),
            liveness: &mut self.liveness,
            log_reports: &mut self.log_reports,
            planner: &mut self.planner,
            stops: &mut self.stops,
            trash_reports: &mut self.trash_reports,
            randomness: &mut self.randomness,
            next_offset: self.appender.next_offset(),
            now,
        };
        let decided = catch_unwind(AssertUnwindSafe(|| request.decide(&mut context)));
        if decided.is_err() {
            tracing::error!("controller request panicked; no metadata was changed");
        }
        decided.ok()
    }

    /// Appends a decision without a waiting request. Returns its result if all records are in the log.
    async fn carry_out<T>(&mut self, result: ControlResult<T>) -> Result<Option<T>, StaleImage> {
        let (entries, response) = result.into_entries();
        match self.append(&entries).await {
            Ok(()) => Ok(Some(response)),
            Err((error, step)) => {
                tracing::warn!(%error, "cannot append to the metadata log");
                step.map(|()| None)
            }
        }
    }

    async fn append(
        &mut self,
        entries: &[Vec<MetadataRecord>],
    ) -> Result<(), (ControllerError, Result<(), StaleImage>)> {
        let encoded = Appender::encode(entries).map_err(|error| (error, Ok(())))?;
        for (i, (records, encoded)) in entries.iter().zip(encoded).enumerate() {
            self.appender.append(records, encoded).await.map_err(|error| match error {
                NotAppended::Rejected if i == 0 => (ControllerError::NotActive { hint: None }, Ok(())),
                NotAppended::Rejected => (ControllerError::Interrupted, Ok(())),
                NotAppended::StaleImage => (ControllerError::Interrupted, Err(StaleImage)),
            })?;
        }
        Ok(())
    }

    fn cluster<'a>(appender: &'a Appender, control: &'a ControlConfig, now: Timestamp) -> ClusterControl<'a> {
        ClusterControl::new(appender.latest(), control, appender.next_offset(), now)
    }

    /// Brings the cluster's defaults in line with the other metadata, and logs their changes.
    async fn reconcile_defaults(&mut self, control: &ControlConfig) -> Result<(), StaleImage> {
        let offset = self.appender.last_offset();
        if self.defaults_offset.replace(offset) != Some(offset) {
            let decided = DefaultsControl::new(self.appender.latest()).reconcile(control);
            self.carry_out(decided).await?;
            let earlier = std::mem::replace(&mut self.defaults, self.appender.latest().cluster_defaults());
            // A value may come from a config provider, so only its name is logged.
            for (setting, _) in earlier.without(self.defaults).iter() {
                tracing::info!(setting, "a default of the cluster has changed");
            }
        }
        Ok(())
    }

    /// Runs what is due by time: fences silent brokers, moves leaderships to preferred replicas, elects
    /// missing leaders.
    pub(crate) async fn tick(&mut self, settings: &ActiveSettings, now: Timestamp) -> Result<(), StaleImage> {
        self.reconcile_defaults(&settings.control).await?;
        let control = &settings.control;
        self.sync_renewals(now);
        let silent = Self::cluster(&self.appender, control, now).fence_silent(&mut self.liveness);
        for broker in self.carry_out(silent).await?.into_iter().flatten() {
            tracing::warn!(%broker, "broker fenced: no heartbeat within its session timeout");
        }
        if settings.leader_rebalance_enabled
            && passed(&mut self.last_balanced, now, settings.leader_rebalance_interval)
        {
            let replication = ReplicationControl::new(self.appender.latest(), control);
            let moved = self.balancer.tick(&replication, control, now);
            if let Some(count @ 1..) = self.carry_out(moved).await? {
                tracing::info!(count, "moved leaderships to preferred replicas or less busy brokers");
            }
        }
        let offset = Some(self.appender.last_offset());
        if passed(&mut self.last_elected, now, settings.leaderless_election_interval)
            && self.elected_offset != offset
        {
            let elected = ReplicationControl::new(self.appender.latest(), control).elect_leaderless();
            self.elected_offset = offset.filter(|_| elected.records.is_empty());
            if let Some(count @ 1..) = self.carry_out(elected).await? {
                tracing::info!(count, "elected leaders for partitions without one");
            }
        }
        self.expire_trash(control, now).await
    }

    async fn expire_trash(&mut self, control: &ControlConfig, now: Timestamp) -> Result<(), StaleImage> {
        if !passed(&mut self.last_expired, now, TRASH_INTERVAL) {
            return Ok(());
        }
        let evicted = self.trash_reports.evict(self.appender.latest());
        log_trash_changes(self.appender.latest(), &evicted.records, "the trash is full");
        self.carry_out(evicted).await?;
        let agreed = self.agreed_time();
        let expired = ReplicationControl::new(self.appender.latest(), control).expire_trash(agreed);
        log_trash_changes(self.appender.latest(), &expired.records, "klamm.trash.retention.ms has passed");
        self.carry_out(expired).await.map(drop)
    }

    pub(crate) fn is_plan_due(&self, now: Timestamp) -> bool {
        let (at, ref planned, was_busy) = self.last_planned;
        let partitions = if was_busy { 0 } else { self.appender.latest().topics.partition_count() };
        let spacing_ms = i64::try_from(partitions / PLAN_PARTITIONS_PER_MS).unwrap_or(i64::MAX);
        let factor =
            if was_busy || concerns_planner(planned, self.appender.latest()) { 1 } else { PLAN_IDLE_FACTOR };
        now.millis_since(at) / factor >= spacing_ms.max(PLAN_BUSY_MS)
    }

    /// Runs one step of the planner. Returns the voter that is to be removed.
    ///
    /// A voter that has just died still looks up to date, and removing another one could then cost the
    /// majority. So a voter is returned only if two steps in a row want a removal. The second step counts
    /// only the voters that have responded since the first.
    pub(crate) async fn plan(
        &mut self,
        control: &ControlConfig,
        quorum: &QuorumView,
        now: Timestamp,
    ) -> Result<Option<BrokerId>, StaleImage> {
        let due_at = self.removal_due_at.take();
        let voters = quorum.voters_heard_within(due_at.map_or(i64::MAX, |at| now.millis_since(at)));
        self.last_planned = (now, self.appender.latest().clone(), false);
        let replication = ReplicationControl::new(self.appender.latest(), control);
        let Ok(planned) = catch_unwind(AssertUnwindSafe(|| self.planner.step(replication, &voters, now)))
        else {
            tracing::error!("the planner panicked; no metadata was changed");
            return Ok(None);
        };
        let Some(step) = self.carry_out(planned).await? else { return Ok(None) };
        self.last_planned.2 = step.is_busy || step.vote_to_remove.is_some();
        self.removal_due_at = (step.vote_to_remove.is_some() && due_at.is_none()).then_some(now);
        log_step(self.appender.latest(), &step);
        Ok(step.vote_to_remove.filter(|_| due_at.is_some()))
    }

    /// Handles a piece of evidence: fences a dead broker, or returns a probe order.
    pub(crate) async fn evidence(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        evidence: Evidence,
        settings: &ActiveSettings,
        now: Timestamp,
    ) -> Result<Option<ProbeOrder>, StaleImage> {
        let image = self.appender.latest();
        // The lock ensures that no heartbeat renews the lease after the broker was found dead.
        let suspicion = {
            let renewals = &mut self.heartbeats.lock().renewals;
            renewals.sync(&mut self.liveness, image, now);
            let suspicion = self.liveness.on_evidence(image, broker, epoch, evidence, now);
            if suspicion == Suspicion::Dead {
                renewals.revoke(broker);
            }
            suspicion
        };
        match suspicion {
            Suspicion::None => {}
            Suspicion::TooManyDown => {
                tracing::warn!(
                    %broker,
                    "broker not fenced: too many brokers appear down at once; next check in 1 s"
                );
                return Ok(self.probe_order(broker, epoch, now.plus_millis(BRAKED_MS), settings));
            }
            Suspicion::Probe { at } => return Ok(self.probe_order(broker, epoch, at, settings)),
            Suspicion::Dead => {
                let fenced =
                    Self::cluster(&self.appender, &settings.control, now).fence(&self.liveness, broker);
                let has_records = !fenced.records.is_empty();
                if self.carry_out(fenced).await?.is_some() && has_records {
                    log_fenced(broker, evidence);
                }
            }
        }
        Ok(None)
    }

    /// Returns `None` if a refused connection must not fence the broker. For a fenced one, it only frees the id.
    fn probe_order(
        &self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        at: Timestamp,
        settings: &ActiveSettings,
    ) -> Option<ProbeOrder> {
        let registration = self.appender.latest().cluster.broker(broker)?;
        let addresses = addresses_of(registration, settings.inter_broker_listener.as_deref());
        let is_direct = addresses.iter().all(|address| settings.paths.is_direct(address));
        (is_direct || registration.fenced).then_some(ProbeOrder { broker, epoch, addresses, at })
    }

    /// All unfenced brokers. None of them has a stream to this controller yet.
    pub(crate) fn unfenced(&self) -> Vec<(BrokerId, BrokerEpoch)> {
        let brokers = self.appender.latest().cluster.brokers().filter(|broker| !broker.fenced);
        brokers.map(|broker| (broker.id, broker.epoch)).collect()
    }
}

/// Whether the planner must look soon. New topics are placed evenly, so they can wait for its next regular step.
fn concerns_planner(old: &MetadataImage, new: &MetadataImage) -> bool {
    let settings = [ConfigResource::Planner, ConfigResource::BrokerDefault];
    old.cluster != new.cluster
        || old.topics.counts() != new.topics.counts()
        || settings.iter().any(|resource| old.configs.resource(resource) != new.configs.resource(resource))
}

fn log_step(image: &MetadataImage, step: &Step) {
    for one in &step.started {
        let Some(topic) = image.topics.topic(one.topic) else { continue };
        let partition = format!("{}-{}", topic.name, one.partition);
        let reason = reason_name(one);
        let [from, to] = [&one.from, &one.to].map(|ids| ids.iter().map(|id| id.0).collect::<Vec<_>>());
        tracing::info!(partition, ?from, ?to, reason, "the planner moves a partition");
    }
    if step.cancelled > 0 {
        tracing::info!(
            count = step.cancelled,
            "the planner cancelled moves that are not wanted any more, or whose target is down"
        );
    }
    for goal in &step.fulfilled {
        tracing::info!(goal = format!("{}={}", goal.key(), goal.value()), "the planner has fulfilled a goal");
    }
}

fn log_fenced(broker: BrokerId, evidence: Evidence) {
    if let Evidence::Unresponsive { reporter } = evidence {
        tracing::warn!(%broker, %reporter, "broker fenced: it sends no heartbeats and does not respond to another broker");
    } else {
        tracing::warn!(%broker, ?evidence, "broker fenced: its process has exited");
    }
}

/// Whether `interval` has passed since `last`. If so, advances `last`.
fn passed(last: &mut Timestamp, now: Timestamp, interval: std::time::Duration) -> bool {
    let due = u128::try_from(now.millis_since(*last)).is_ok_and(|millis| millis >= interval.as_millis());
    if due {
        *last = now;
    }
    due
}
