//! The metadata quorum, modelled as one ordered log to which the real `klamm-control` appends. Raft is not
//! simulated: an entry is committed some time after it was appended, and a failover loses a suffix of the
//! uncommitted entries.

mod restore;

use klamm_control::LogReports;
use klamm_control::{
    AlterPartitionRequest, AlterResource, ClusterControl, CommitTiersRequest, ConfigOperation, ConfigSchema,
    ConfigValueError, ConfigurationControl, ControlConfig, ControlResult, ElectionKind, Evidence,
    FeatureControl, HeartbeatRequest, HeartbeatResponse, IsrError, IsrResponse, LeaderBalancer, Liveness,
    MIN_INSYNC_REPLICAS, NewTopic, OfflineReport, Reassignment, RegisterRequest, ReplicationControl,
    Suspicion, TierControl, UNCLEAN_LEADER_ELECTION_ENABLE, check_image,
};
use klamm_metadata::{
    ConfigResource, MetadataDelta, MetadataImage, MetadataProvenance, MetadataRecord, REMOTE_STORAGE_ENABLE,
};
use klamm_replica as replica;
use klamm_replica::tier::TierOutcome;
use klamm_types::{
    BrokerEpoch, BrokerId, Offset, PartitionId, QuorumId, SplitMix64, Timestamp, TopicName, TopicPartition,
};

use crate::chance::Chance;
use crate::message::{Address, Life, Message};
use crate::scenario::Scenario;

/// The one topic of a run.
pub(crate) const TOPIC: &str = "events";

/// A response that waits until everything it is based on is committed.
#[derive(Debug)]
struct WaitingMessage {
    /// How many entries must be committed.
    until: usize,
    to: Address,
    message: Message,
}

pub(crate) struct Quorum {
    config: ControlConfig,
    /// The image after each entry.
    images: Vec<MetadataImage>,
    committed: usize,
    waiting: Vec<WaitingMessage>,
    liveness: Liveness,
    balancer: LeaderBalancer,
    log_reports: LogReports,
    /// The source of the ids of timelines.
    randomness: SplitMix64,
    term: u64,
    /// Whether there is an active controller, which is false during an election.
    active: bool,
}

/// A schema that accepts every setting.
pub(crate) struct AnySetting;

impl ConfigSchema for AnySetting {
    fn validate(&self, _: &ConfigResource, _: &str, _: &str) -> Result<(), ConfigValueError> {
        Ok(())
    }

    fn is_list(&self, _: &ConfigResource, _: &str) -> bool {
        false
    }

    fn default_value(&self, _: &ConfigResource, _: &str) -> Option<String> {
        None
    }
}

/// This timeout is far shorter than a lease, so that a broker that is fenced for its silence still considers
/// itself the leader.
pub(crate) const SILENCE_TIMEOUT_MS: u32 = 300;

impl Quorum {
    pub(crate) fn new(scenario: &Scenario, now: Timestamp) -> Self {
        let config = ControlConfig {
            min_insync_replicas: Some(scenario.min_insync_replicas),
            rebalance_settle_ms: 2_000,
            session_timeout_ms: 1_000,
            session_timeout_max_ms: 3_000,
            heartbeat_interval_ms: 200,
            silence_timeout_ms: Some(SILENCE_TIMEOUT_MS),
            ..ControlConfig::default()
        };
        let liveness = Liveness::take_over(&MetadataImage::empty(), &config, now);
        let mut quorum = Self {
            config,
            images: Vec::new(),
            committed: 0,
            waiting: Vec::new(),
            liveness,
            balancer: LeaderBalancer::new(),
            log_reports: LogReports::default(),
            randomness: SplitMix64::new(0),
            term: 1,
            active: true,
        };
        let bootstrap = FeatureControl::new(&quorum.latest(), &quorum.config).bootstrap(QuorumId([1; 16]));
        quorum.append(bootstrap);
        quorum.start_timeline();
        quorum.committed = quorum.images.len();
        quorum
    }

    /// The image on which decisions are based. It may contain entries that are never committed.
    pub(crate) fn latest(&self) -> MetadataImage {
        self.images.last().cloned().unwrap_or_default()
    }

    /// The image after `entries` entries.
    pub(crate) fn image(&self, entries: usize) -> MetadataImage {
        entries.checked_sub(1).and_then(|last| self.images.get(last)).cloned().unwrap_or_default()
    }

    /// Describes the changes of partitions in an entry, and the settings after it, for the trace.
    pub(crate) fn describe(&self, entry: usize) -> String {
        let (before, after) = (self.image(entry), self.image(entry + 1));
        let changed = after.topics.partitions().filter(|(topic, id, partition)| {
            before.topics.partition(topic.id, *id).is_none_or(|old| old != *partition)
        });
        let partitions: Vec<_> = changed.map(|(_, id, partition)| (id, partition.clone())).collect();
        let minimum =
            after.configs.resource(&ConfigResource::Topic(TopicName::new(TOPIC).expect("a legal name")));
        format!("entry {entry}: {partitions:?}, settings {minimum:?}")
    }

    /// The replicas of a partition in the committed metadata.
    pub(crate) fn replicas(&self, partition: PartitionId) -> Vec<BrokerId> {
        let image = self.image(self.committed);
        let topic = image.topics.topics().next();
        let known = topic.and_then(|topic| topic.partition(partition));
        known.map_or_else(Vec::new, |known| known.replicas.clone())
    }

    pub(crate) fn committed(&self) -> usize {
        self.committed
    }

    pub(crate) fn entries(&self) -> usize {
        self.images.len()
    }

    pub(crate) fn term(&self) -> u64 {
        self.term
    }

    pub(crate) fn is_active(&self) -> bool {
        self.active
    }

    fn append<T>(&mut self, result: ControlResult<T>) -> T {
        let (entries, response) = result.into_entries();
        for records in entries {
            self.append_entry(&records);
        }
        response
    }

    fn append_entry(&mut self, records: &[MetadataRecord]) {
        let mut delta = MetadataDelta::new(self.latest());
        for record in records {
            delta.replay(record).expect("what was decided on an image can be replayed on it");
        }
        let last_offset = Offset(self.images.len() as i64);
        let last_epoch = i64::try_from(self.term).unwrap_or(i64::MAX);
        let image = delta.apply(MetadataProvenance { last_offset, last_epoch });
        check_image(&image, &self.config);
        self.images.push(image);
    }

    /// Holds a message back until all entries appended so far are committed.
    pub(crate) fn defer(&mut self, to: Address, message: Message) {
        self.waiting.push(WaitingMessage { until: self.images.len(), to, message });
    }

    /// Commits this many entries of a term. Returns the responses that waited for them; none if the term is
    /// over.
    pub(crate) fn commit(&mut self, term: u64, entries: usize) -> Vec<(Address, Message)> {
        if term != self.term || !self.active {
            return Vec::new();
        }
        self.committed = self.committed.max(entries.min(self.images.len()));
        let committed = self.committed;
        let (ready, waiting) =
            std::mem::take(&mut self.waiting).into_iter().partition(|p| p.until <= committed);
        self.waiting = waiting;
        let ready: Vec<WaitingMessage> = ready;
        ready.into_iter().map(|waiting| (waiting.to, waiting.message)).collect()
    }

    /// Kills the active controller. A prefix of the uncommitted entries may survive, and the next leader
    /// commits it.
    pub(crate) fn fail_over(&mut self, chance: &mut Chance) {
        let survivors = chance.range(self.committed as u64, self.images.len() as u64) as usize;
        self.images.truncate(survivors);
        self.waiting.clear();
        self.active = false;
        self.term += 1;
    }

    /// Makes a new controller active: everything in its log is committed with the first entry of its term.
    pub(crate) fn take_over(&mut self, now: Timestamp) {
        self.active = true;
        self.liveness = Liveness::take_over(&self.latest(), &self.config, now);
        self.balancer = LeaderBalancer::new();
        self.log_reports = LogReports::default();
        self.start_timeline();
    }

    fn cluster<'a>(&'a self, image: &'a MetadataImage, now: Timestamp) -> ClusterControl<'a> {
        ClusterControl::new(image, &self.config, Offset(self.images.len() as i64), now)
    }

    pub(crate) fn register(&mut self, now: Timestamp, life: Life, request: &RegisterRequest) {
        let image = self.latest();
        let mut liveness = self.liveness.clone();
        let decided = self.cluster(&image, now).register(&mut liveness, request);
        self.liveness = liveness;
        let epoch = decided.ok().map(|result| self.append(result).epoch);
        self.defer(Address::Broker(request.broker), Message::Registered { life, epoch });
    }

    /// Handles a heartbeat. The caller must [`defer`](Self::defer) the response.
    pub(crate) fn heartbeat(
        &mut self,
        now: Timestamp,
        request: &HeartbeatRequest,
    ) -> Option<HeartbeatResponse> {
        let image = self.latest();
        let mut liveness = self.liveness.clone();
        let decided = self.cluster(&image, now).heartbeat(&mut liveness, request);
        self.liveness = liveness;
        decided.ok().map(|result| self.append(result))
    }

    /// Decides on one ISR proposal.
    pub(crate) fn alter_partition(&mut self, request: &AlterPartitionRequest) -> replica::IsrResponse {
        let image = self.latest();
        match ReplicationControl::new(&image, &self.config).alter_partition(request) {
            Err(_) => replica::IsrResponse::Rejected(replica::IsrError::StaleBrokerEpoch),
            Ok(result) => {
                let answers = self.append(result);
                answers.first().map_or(replica::IsrResponse::Lost, isr_response)
            }
        }
    }

    /// Decides on one tier pointer.
    pub(crate) fn commit_tiers(&mut self, request: &CommitTiersRequest) -> TierOutcome {
        match TierControl::new(&self.latest()).commit(request).map(|result| self.append(result)) {
            Ok(outcomes) if outcomes.iter().all(Result::is_ok) => TierOutcome::Accepted,
            Ok(_) => TierOutcome::Rejected,
            Err(_) => TierOutcome::Failed,
        }
    }

    /// Takes the replicas of a demoted disk out of their in-sync sets. A report of an earlier process is
    /// ignored.
    pub(crate) fn on_report(&mut self, report: &OfflineReport) {
        let image = self.latest();
        if let Ok(result) = ReplicationControl::new(&image, &self.config).replicas_offline(report, &[]) {
            self.append(result);
        }
    }

    /// Runs the controller's timers.
    pub(crate) fn tick(&mut self, now: Timestamp) {
        let image = self.latest();
        let mut liveness = self.liveness.clone();
        let fenced = self.cluster(&image, now).fence_silent(&mut liveness);
        self.liveness = liveness;
        self.append(fenced);
        let image = self.latest();
        let mut balancer = self.balancer.clone();
        let moved = balancer.tick(&ReplicationControl::new(&image, &self.config), &self.config, now);
        self.balancer = balancer;
        self.append(moved);
    }

    /// A broker's process has ended, and this is detected: its session stream is closed, and its port refuses
    /// connections.
    pub(crate) fn on_death(&mut self, broker: BrokerId, epoch: BrokerEpoch, now: Timestamp) {
        let image = self.latest();
        let steps = [(Evidence::StreamEnded, 0), (Evidence::ProbeRefused, 0), (Evidence::ProbeRefused, 10)];
        for (evidence, later) in steps {
            let at = now.plus_millis(later);
            if self.liveness.on_evidence(&image, broker, epoch, evidence, at) == Suspicion::Dead {
                let fenced = self.cluster(&image, now).fence(&self.liveness, broker);
                self.append(fenced);
                return;
            }
        }
    }

    /// Another broker reports that `broker` does not respond to it, which may no longer be true.
    pub(crate) fn on_unresponsive(&mut self, broker: BrokerId, reporter: BrokerId, now: Timestamp) {
        let image = self.latest();
        let Some(epoch) = image.cluster.broker(broker).map(|known| known.epoch) else { return };
        let evidence = Evidence::Unresponsive { reporter };
        if self.liveness.on_evidence(&image, broker, epoch, evidence, now) == Suspicion::Dead {
            let fenced = self.cluster(&image, now).fence(&self.liveness, broker);
            self.append(fenced);
        }
    }

    pub(crate) fn create_topic(&mut self, scenario: &Scenario, chance: &mut Chance) {
        let image = self.latest();
        let configs = [
            (REMOTE_STORAGE_ENABLE, scenario.tiering.is_some()),
            (UNCLEAN_LEADER_ELECTION_ENABLE, scenario.has_unclean_elections()),
        ]
        .into_iter();
        let wanted = NewTopic {
            name: TOPIC.to_owned(),
            partitions: Some(scenario.partitions),
            replication_factor: Some(scenario.replication_factor),
            configs: configs
                .filter(|(_, is_on)| *is_on)
                .map(|(key, _)| (key.to_owned(), "true".to_owned()))
                .collect(),
            ..NewTopic::default()
        };
        let control = ReplicationControl::new(&image, &self.config);
        let created = self.append_created(control.create_topics(&[wanted], &AnySetting, chance.source()));
        assert!(created, "the topic of the run is created when all brokers are there");
    }

    fn append_created<T, E>(&mut self, result: ControlResult<Vec<Result<T, E>>>) -> bool {
        self.append(result).iter().all(Result::is_ok)
    }

    /// Requests other replicas for a partition, or cancels the current reassignment. Errors are ignored.
    pub(crate) fn reassign(&mut self, partition: PartitionId, replicas: Option<Vec<BrokerId>>) {
        let image = self.latest();
        let wanted = [Reassignment { partition: partition_of(partition), replicas }];
        let result = ReplicationControl::new(&image, &self.config).alter_reassignments(&wanted, false);
        self.append(result);
    }

    /// Elects the first replica of a partition, if it is in sync.
    pub(crate) fn elect_preferred(&mut self, partition: PartitionId) {
        let image = self.latest();
        let control = ReplicationControl::new(&image, &self.config);
        let result =
            control.elect_leaders(ElectionKind::Preferred, &[partition_of(partition)], &self.log_reports);
        self.append(result);
    }

    /// Changes `min.insync.replicas` of the topic.
    pub(crate) fn set_minimum(&mut self, minimum: u64) {
        let image = self.latest();
        let control = ReplicationControl::new(&image, &self.config);
        let wanted = AlterResource {
            resource: ConfigResource::Topic(TopicName::new(TOPIC).expect("a legal name")),
            operations: vec![(MIN_INSYNC_REPLICAS.to_owned(), ConfigOperation::Set(minimum.to_string()))],
            replace_all: false,
        };
        let result = ConfigurationControl::new(control, &AnySetting).alter_configs(&[wanted]);
        self.append(result);
    }
}

fn partition_of(partition: PartitionId) -> TopicPartition {
    TopicPartition::new(TopicName::new(TOPIC).expect("a legal name"), partition)
}

/// Converts a response of the controller for the replica.
fn isr_response(answer: &IsrResponse) -> replica::IsrResponse {
    match answer {
        IsrResponse::Accepted(state) => replica::IsrResponse::Accepted {
            leader_epoch: state.registration.leader_epoch,
            partition_epoch: state.registration.partition_epoch,
            in_sync_replicas: state.registration.isr.iter().copied().collect(),
            min_in_sync_replicas: state.min_insync_replicas,
        },
        IsrResponse::NewLeaderElected(_) => {
            replica::IsrResponse::Rejected(replica::IsrError::NewLeaderElected)
        }
        IsrResponse::Rejected(rejection) => replica::IsrResponse::Rejected(isr_error(*rejection)),
    }
}

fn isr_error(rejection: IsrError) -> replica::IsrError {
    match rejection {
        IsrError::UnknownTopic { .. } | IsrError::UnknownPartition { .. } => {
            replica::IsrError::UnknownTopicOrPartition
        }
        IsrError::FutureEpoch { .. } => replica::IsrError::NotController,
        IsrError::FencedLeaderEpoch { .. } => replica::IsrError::FencedLeaderEpoch,
        IsrError::OldPartitionEpoch { .. } => replica::IsrError::InvalidUpdateVersion,
        IsrError::IneligibleReplica { .. } => replica::IsrError::IneligibleReplica,
        IsrError::NotLeader { .. }
        | IsrError::BadMember { .. }
        | IsrError::LeaderMissing { .. }
        | IsrError::BadRecovery { .. } => replica::IsrError::InvalidRequest,
    }
}
