//! Collects what the nodes of a cluster report about themselves at one moment. The findings are derived from it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_resolver::Resolver;
use klamm_types::{AlarmCode, AlarmFilter, AlarmScope, BrokerId, Timestamp, TopicName, TopicPartition};
use tokio::time::{Instant, timeout_at};

use crate::mirror::{MirrorAdmin, MirrorStatus};
use crate::status::{MIN_ISR_SETTING, min_isr};
use crate::{
    Admin, BrokerAlarm, ClientError, ClusterDescription, ConfigEntry, FollowerLags, LogDirDescription,
    PartitionDescription, Plan, PlannerAdmin, QuorumDescription, Reassignment, TopicDescription, TopicView,
};

/// How long the nodes may take to respond. A node that takes longer becomes a finding.
const PATIENCE: Duration = Duration::from_millis(1_800);
/// How long the request for the quorum may take. A broker waits three seconds for an election, and only then asks
/// each voter. The remedy for a lost quorum needs their responses.
const QUORUM_PATIENCE: Duration = Duration::from_secs(7);
/// How long the nodes may take in a second round, if they seem to be busy rather than gone.
const BUSY_PATIENCE: Duration = Duration::from_secs(15);
/// A node that runs fetches metadata more often than this, which is less than [`PATIENCE`].
const HEARD_MS: i64 = 1_200;
/// The most under-replicated topics whose settings and lags are requested.
const TOPICS_MAX: usize = 200;
/// The settings of a topic that subject its replicas to the brokers' replication throttles.
pub(super) const THROTTLE_SETTINGS: [&str; 2] =
    ["follower.replication.throttled.replicas", "leader.replication.throttled.replicas"];

/// Why something is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Missing {
    /// No response came, for this reason.
    Silent(String),
    /// The response was this error, such as a missing permission.
    Refused(String),
}

pub(super) type Seen<T> = Result<T, Missing>;

/// The response of one broker that is not fenced.
#[derive(Clone, Debug)]
pub struct BrokerFacts {
    pub alarms: Vec<BrokerAlarm>,
    pub dirs: Vec<LogDirDescription>,
}

#[derive(Clone, Debug)]
pub struct Facts {
    pub now: Timestamp,
    pub cluster: ClusterDescription,
    pub topics: Vec<Arc<TopicView>>,
    pub reassignments: Vec<Reassignment>,
    pub quorum: Seen<QuorumDescription>,
    /// `None` if the cluster has no planner.
    pub plan: Seen<Option<Plan>>,
    pub brokers: BTreeMap<BrokerId, Seen<BrokerFacts>>,
    /// `min.insync.replicas` and the lags of followers, for topics that lack replicas.
    pub minimums: BTreeMap<String, usize>,
    pub lags: FollowerLags,
    /// Those of these topics that have throttled replicas.
    pub throttled: BTreeSet<String>,
    /// All mirrors of the cluster. Only those among `topics` give findings.
    pub mirrors: Seen<Vec<MirrorStatus>>,
}

impl Facts {
    /// Asks all nodes about themselves and about `topics`. This needs no quorum. The plan lists up to `moves_max` moves.
    ///
    /// # Errors
    /// Fails only if no broker returns the list of brokers.
    pub async fn collect(
        admin: &Admin,
        topics: Vec<Arc<TopicView>>,
        moves_max: u32,
        now: Timestamp,
    ) -> Result<Self, ClientError> {
        Self::collect_matching(admin, topics, None, moves_max, now).await
    }

    /// Like [`collect`](Self::collect), without the alarms about other partitions than those of `topics`, and
    /// about other groups than `group`.
    pub async fn collect_about(
        admin: &Admin,
        topics: Vec<Arc<TopicView>>,
        group: Option<&str>,
        now: Timestamp,
    ) -> Result<Self, ClientError> {
        let filter = alarm_filter(&topics, group);
        Self::collect_matching(admin, topics, Some(&filter), 0, now).await
    }

    /// An overloaded broker may respond or pass a request on too late. If no broker has responded in time, their
    /// alarms are unknown too.
    pub(super) fn may_be_overloaded(&self) -> bool {
        let mut alarms = self.brokers.values().flatten().flat_map(|broker| &broker.alarms);
        alarms.any(|alarm| alarm.known_code() == Some(AlarmCode::Overloaded))
            || (!self.brokers.is_empty() && self.brokers.values().all(is_silent))
    }

    /// The quorum, if its voters are known. Without a controller, a broker knows them only from its settings.
    pub(super) fn known_quorum(&self) -> Option<&QuorumDescription> {
        self.quorum.as_ref().ok().filter(|quorum| !quorum.voters.is_empty())
    }

    /// The voters that do not respond. If the voters are unknown, any silent broker may be one.
    pub(super) fn missing_from_quorum(&self) -> Vec<BrokerId> {
        let Some(quorum) = self.known_quorum() else {
            return self.brokers.iter().filter(|(_, seen)| is_silent(seen)).map(|(id, _)| *id).collect();
        };
        quorum.voters.iter().filter(|voter| quorum.is_down(voter)).map(|voter| voter.id).collect()
    }

    /// Whether a response is missing that more patience may bring.
    pub(super) fn may_be_late(&self) -> bool {
        let mut silent = self.brokers.iter().filter(|(_, seen)| is_silent(seen)).map(|(id, _)| *id);
        let has_silent_part = is_silent(&self.quorum) || is_silent(&self.plan) || is_silent(&self.mirrors);
        let is_overloaded = self.may_be_overloaded();
        (is_overloaded && has_silent_part) || silent.any(|id| is_overloaded || self.is_heard(id))
    }

    /// Whether the active controller has heard from a node while that node was being asked.
    fn is_heard(&self, id: BrokerId) -> bool {
        let Ok(quorum) = &self.quorum else { return false };
        let last_fetch =
            |id| quorum.voters.iter().chain(&quorum.observers).find(|node| node.id == id)?.last_fetch;
        let times = quorum.leader.and_then(last_fetch).zip(last_fetch(id));
        times.is_some_and(|(now, last)| now.millis_since(last) < HEARD_MS)
    }

    async fn collect_matching(
        admin: &Admin,
        topics: Vec<Arc<TopicView>>,
        filter: Option<&AlarmFilter>,
        moves_max: u32,
        now: Timestamp,
    ) -> Result<Self, ClientError> {
        let cluster = admin.describe_cluster().await?;
        // Otherwise slow DNS on this machine would make the brokers look silent.
        let unfenced = cluster.brokers.iter().filter(|broker| !broker.is_fenced);
        let lookups: Vec<_> = unfenced.map(|broker| Resolver::system().resolve(&broker.host, 0)).collect();
        let _ = timeout_at(Instant::now() + BUSY_PATIENCE, join_all(lookups)).await;
        let round = Round { admin, cluster, topics, filter, moves_max, now };
        let facts = round.ask(PATIENCE).await;
        Ok(if facts.may_be_late() { round.ask(BUSY_PATIENCE).await } else { facts })
    }
}

/// The questions for all nodes.
struct Round<'a> {
    admin: &'a Admin,
    cluster: ClusterDescription,
    topics: Vec<Arc<TopicView>>,
    filter: Option<&'a AlarmFilter>,
    moves_max: u32,
    now: Timestamp,
}

impl Round<'_> {
    async fn ask(&self, patience: Duration) -> Facts {
        let Self { admin, filter, moves_max, now, .. } = *self;
        let cluster = self.cluster.clone();
        let topics = self.topics.clone();
        let deadline = Instant::now() + patience;
        // A broker responds in order on each connection. These requests get their own, since they may wait for a
        // controller that is down.
        let apart = || Admin::new(admin.cluster().apart());
        let for_quorum = apart();
        let for_plan = PlannerAdmin::new(apart());
        let for_topics = apart();
        let for_mirrors = MirrorAdmin::new(apart());
        let unfenced = cluster.brokers.iter().filter(|broker| !broker.is_fenced);
        let brokers = unfenced
            .map(async |broker| (broker.id, see(deadline, of_broker(admin, broker.id, filter)).await));
        let lacking =
            topics.iter().filter(|topic| topic.partitions.iter().any(|one| one.is_under_replicated()));
        let lacking: Vec<_> = lacking.take(TOPICS_MAX).map(|topic| lacking_partitions(topic)).collect();
        let names: Vec<_> = lacking.iter().map(|topic| topic.name.clone()).collect();
        let of_topics = async {
            if names.is_empty() {
                return Ok((Vec::new(), BTreeMap::new()));
            }
            let reassignments = for_topics.list_reassignments().await.unwrap_or_default();
            let wanted = [MIN_ISR_SETTING, THROTTLE_SETTINGS[0], THROTTLE_SETTINGS[1]];
            Ok((
                reassignments,
                ConfigEntry::of_topics(&for_topics, &names, &wanted).await.unwrap_or_default(),
            ))
        };
        let survey =
            || see(Instant::now() + patience.max(QUORUM_PATIENCE), QuorumDescription::survey(&for_quorum));
        let (quorum, plan, brokers, of_topics, lags, mirrors) = tokio::join!(
            survey(),
            see(deadline, for_plan.plan(&[], moves_max)),
            join_all(brokers),
            see(deadline, of_topics),
            timeout_at(deadline, admin.follower_lags(&lacking)),
            see(deadline, for_mirrors.status(patience / 2)),
        );
        // A quorum looks whole for a moment after it has lost a voter, which may be the node that did not respond.
        let quorum = match quorum {
            Ok(quorum) if quorum.leader.is_some() && Instant::now() >= deadline => survey().await,
            quorum => quorum,
        };
        // If these requests failed, a replica that moves counts as missing, and a finding has less evidence.
        let (reassignments, settings) = of_topics.unwrap_or_default();
        let throttled = settings.iter().filter(|(_, entries)| entries.iter().any(is_throttle));
        let throttled = throttled.map(|(topic, _)| topic.clone()).collect();
        let minimums =
            settings.into_iter().filter_map(|(topic, entries)| Some((topic, min_isr(&entries)?))).collect();
        let brokers = brokers.into_iter().collect();
        let lags = lags.unwrap_or_default();
        Facts {
            now,
            cluster,
            topics,
            reassignments,
            quorum,
            plan,
            brokers,
            minimums,
            lags,
            throttled,
            mirrors,
        }
    }
}

fn is_throttle(entry: &ConfigEntry) -> bool {
    THROTTLE_SETTINGS.contains(&entry.name.as_str())
        && entry.value.as_ref().is_some_and(|value| !value.is_empty())
}

fn is_silent<T>(seen: &Seen<T>) -> bool {
    matches!(seen, Err(Missing::Silent(_)))
}

async fn see<T>(deadline: Instant, request: impl Future<Output = Result<T, ClientError>>) -> Seen<T> {
    let patience = deadline.saturating_duration_since(Instant::now());
    match timeout_at(deadline, request).await {
        Ok(Ok(seen)) => Ok(seen),
        Ok(Err(error)) if error.is_unreachable() || error.is_retryable() => {
            Err(Missing::Silent(error.to_string()))
        }
        Ok(Err(error)) => Err(Missing::Refused(error.to_string())),
        Err(_) => Err(Missing::Silent(format!("no response within {patience:.1?}"))),
    }
}

pub(super) fn alarm_filter(topics: &[Arc<TopicView>], group: Option<&str>) -> AlarmFilter {
    let mut filter = AlarmFilter { group: group.map(str::to_owned), ..AlarmFilter::default() };
    for topic in topics {
        let Ok(name) = TopicName::new(&topic.name) else { continue };
        let partitions =
            topic.partitions.iter().map(|view| TopicPartition::new(name.clone(), view.partition));
        filter.partitions.extend(partitions);
    }
    filter
}

async fn of_broker(
    admin: &Admin,
    id: BrokerId,
    filter: Option<&AlarmFilter>,
) -> Result<BrokerFacts, ClientError> {
    let alarms = BrokerAlarm::matching(admin, &[id], filter).await.remove(0).1?;
    // A hung disk may block this request, and its alarm says more than the directories would.
    if alarms.iter().any(|alarm| alarm.known_code().map(AlarmCode::scope) == Some(AlarmScope::Disk)) {
        return Ok(BrokerFacts { alarms, dirs: Vec::new() });
    }
    Ok(BrokerFacts { alarms, dirs: admin.describe_log_dirs(&[id], Some(&[])).await.remove(0).1? })
}

fn lacking_partitions(topic: &TopicView) -> TopicDescription {
    let lacking = topic.partitions.iter().filter(|view| view.is_under_replicated());
    let describe = |view: &crate::PartitionView| PartitionDescription {
        view: view.clone(),
        eligible_leader_replicas: None,
        last_known_elr: None,
    };
    TopicDescription {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        is_internal: topic.is_internal,
        partitions: lacking.map(describe).collect(),
    }
}
