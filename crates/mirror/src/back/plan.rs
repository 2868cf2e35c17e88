//! Finds what `mirror back` must send, says whether the offsets stay the same, and creates what the source lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_client::mirror::MirrorState;
use klamm_client::{ApiError, ClientError, Cluster, Isolation, NewTopic, OffsetSpec, TopicView};
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, PartitionId, PartitionRecord, TopicName, TopicPartition};
use tokio::time::{Instant, sleep};

use super::progress::Progress;
use crate::catalog::{Catalog, Pair};
use crate::mirror::{Mirror, MirrorError};
use crate::problem::Problem;
use crate::reader::Reader;
use crate::settings::{self, Settings};
use crate::survey::tails;

const BATCH_BYTES_MAX: usize = 1_000_000;
const CREATION_PAUSE: Duration = Duration::from_millis(250);
const POLICY: &str = "cleanup.policy";
const MIN_IN_SYNC: &str = "min.insync.replicas";
/// The settings that decide which of the sent records a topic accepts and keeps.
const LIMITS: [&str; 5] =
    [POLICY, "retention.ms", "retention.bytes", "max.message.bytes", "message.timestamp.before.max.ms"];
/// A new topic at the source always gets these, or its defaults could delete or refuse what this cluster keeps.
const REQUIRED: [&str; 4] = [POLICY, "retention.ms", "retention.bytes", "max.message.bytes"];
/// Settings that Apache Kafka lacks, or that need its own object store.
const LOCAL_SETTINGS: [&str; 5] = ["klamm.", "confluent.", "write.caching", "remote.", "local."];

#[derive(Clone, Debug, thiserror::Error)]
pub enum BackError {
    #[error(transparent)]
    Mirror(#[from] MirrorError),
    #[error("this cluster shows no record of a mirror of this source")]
    NoRecord,
    #[error(
        "topic {0} does not exist here, is not selected by the file, or mirrors a topic that the source lacks"
    )]
    NotOwn(TopicName),
    #[error(
        "the source has other records in {0}, and it is unknown where this cluster's would continue them"
    )]
    Unrelated(TopicPartition),
    #[error("the copy of {0} differs from its source, so its committed offsets are not valid there")]
    Diverged(TopicPartition),
    #[error("a cluster has lost records of {0} since they were sent back")]
    Lost(TopicPartition),
    #[error(
        "the source would delete or refuse records of {topic}; set {setting} for the topic there, as it is here"
    )]
    Stricter { topic: TopicName, setting: String },
    #[error("the user in --mirror-config needs {0} at the source")]
    Denied(String),
    #[error("the source refuses {0}: {1}")]
    Refused(String, ClientError),
    #[error("another `klamm mirror back` was running at the same time")]
    Overtaken,
    #[error("the records so far are sent, but {0} has a producer or an open transaction here")]
    Written(TopicPartition),
    #[error("the records are sent, but group {0} has members here")]
    ActiveGroup(String),
}

#[derive(Clone, Debug)]
pub struct BackPartition {
    pub partition: TopicPartition,
    /// The offsets from `from` up to `end` are not sent yet.
    pub from: Offset,
    pub end: Offset,
    /// Why the records get other offsets at the source, if they do.
    pub shift: Option<&'static str>,
    pub(super) topic: Arc<BackTopic>,
    pub(super) log_start: Offset,
    /// `None` if the source lacks the partition.
    pub(super) source_end: Option<Offset>,
    pub(super) progress: Progress,
    pub(super) record: PartitionRecord,
}

#[derive(Debug)]
pub(super) struct BackTopic {
    pub(super) source_cluster: String,
    /// The prefix of its facts. It has the ids of both topics, so one that is created again begins anew.
    pub(super) facts: String,
    /// Whether it is still mirrored, so that only its groups go back.
    pub(super) is_mirrored: bool,
    pub(super) view: TopicView,
    settings: Settings,
    source_settings: Settings,
    pub(super) source_partitions: usize,
}

impl BackTopic {
    fn fact(&self, partition: PartitionId) -> String {
        format!("{}/{partition}", self.facts)
    }

    /// Returns `error`, unless another run has stored a progress after `version`. Its records then explain the error.
    pub(super) async fn unless_overtaken(
        &self,
        mirror: &Mirror,
        partition: PartitionId,
        version: i64,
        error: BackError,
    ) -> BackError {
        let facts = Box::pin(mirror.copies().facts(&self.source_cluster)).await.ok().flatten();
        let stored = facts.and_then(|facts| Progress::parse(facts.get(&self.fact(partition))?));
        if stored.is_some_and(|stored| stored.version > version) { BackError::Overtaken } else { error }
    }

    pub(super) fn is_compacted(&self) -> bool {
        self.settings.value(POLICY).is_some_and(|policy| policy.contains("compact"))
    }

    /// A setting, with its value here, by which the source keeps or accepts less than this cluster.
    fn stricter_setting(&self) -> Option<String> {
        let both = |name: &str| self.settings.value(name).zip(self.source_settings.value(name));
        // A limit of -1 means none.
        let limit = |value: &str| value.parse::<u64>().unwrap_or(u64::MAX);
        let deletes = both(POLICY).is_some_and(|(_, there)| there.contains("delete"));
        LIMITS.into_iter().find_map(|name| {
            let (here, there) = both(name)?;
            let is_stricter = match name {
                POLICY => there.split(',').any(|policy| !here.contains(policy.trim())),
                _ => limit(there) < limit(here) && (deletes || !name.starts_with("retention.")),
            };
            is_stricter.then(|| format!("{name}={here}"))
        })
    }

    /// It leaves room for a compression that makes a batch larger.
    pub(super) fn batch_bytes_max(&self) -> usize {
        let limit = |name: &str| self.source_settings.value(name)?.parse::<usize>().ok();
        let limits = ["max.message.bytes", "segment.bytes"].into_iter().filter_map(limit);
        (limits.fold(BATCH_BYTES_MAX, usize::min) * 9 / 10).saturating_sub(32)
    }
}

impl BackPartition {
    /// Whether the source replaces the records' timestamps with its own time.
    pub fn gets_new_timestamps(&self) -> bool {
        let settings =
            if self.source_end.is_some() { &self.topic.source_settings } else { &self.topic.settings };
        self.from < self.end && settings.value("message.timestamp.type") == Some("LogAppendTime")
    }

    pub(super) fn fact(&self) -> String {
        self.topic.fact(self.partition.partition)
    }

    /// Sets `shift`, for which it may have to read all records that are to be sent.
    pub(super) async fn with_offsets_judged(mut self, mirror: &Mirror) -> Result<Self, BackError> {
        let Progress { start, source_start, source_end, intent, .. } = self.progress;
        if let Some(setting) = self.topic.stricter_setting().filter(|_| self.from < self.end) {
            return Err(BackError::Stricter { topic: self.partition.topic, setting });
        }
        let own_end = source_end.plus(intent.map_or(0, |intent| intent.count));
        if self.log_start > self.from {
            self.shift = Some("the first records are deleted here, and the source does not get them");
        } else if source_start > start || (self.source_end > Some(own_end) && self.from < self.end) {
            self.shift = Some("another producer has written to the source; groups may not read its records");
        } else if !self.progress.has_same_offsets()
            || !self.is_dense(mirror).await.map_err(MirrorError::Target)?
        {
            self.shift = Some("transactions or compaction have left offsets without a committed record");
        }
        Ok(self)
    }

    async fn is_dense(&self, mirror: &Mirror) -> Result<bool, ClientError> {
        let mut reader = Reader::new(mirror.target.cluster(), &self.partition, self.from);
        let mut next = self.from;
        while let Some(records) = reader.next(self.end).await? {
            for record in records {
                if record.offset != next {
                    return Ok(false);
                }
                next = next.next();
            }
        }
        Ok(next >= self.end)
    }
}

/// Unlike `peek::offsets`, it waits for leaders, and has all partitions or fails.
pub(super) async fn offsets(
    cluster: &Cluster,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
    isolation: Isolation,
) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
    let queries: Vec<_> = partitions.iter().map(|at| (at.clone(), spec)).collect();
    let found = cluster.offsets(&queries, isolation).await;
    found.into_iter().map(|(at, result)| Ok((at, result?.offset.unwrap_or_default()))).collect()
}

/// The partitions of the copies, and of the topics that were created here.
pub(super) async fn partitions(
    mirror: &Mirror,
    names: &[TopicName],
) -> Result<Vec<BackPartition>, BackError> {
    let catalog = Catalog::read(mirror).await?;
    let copies = mirror.copies().topics().await.map_err(MirrorError::Target)?;
    let facts = mirror.copies().facts(&catalog.source_cluster).await.map_err(MirrorError::Target)?;
    let facts = facts.filter(|_| catalog.has_begun()).ok_or(BackError::NoRecord)?;
    let mirrored: BTreeSet<_> =
        copies.iter().filter(|it| it.state != MirrorState::Stopped).map(|it| &it.name).collect();
    let there = mirror.source.list_topics().await.map_err(MirrorError::Source)?;
    let there: BTreeMap<_, _> = there.iter().map(|topic| (topic.view.name.as_str(), &topic.view)).collect();
    let mut unseen: BTreeSet<_> = names.iter().cloned().collect();
    let mut found = Vec::new();
    for view in mirror.target.list_topics().await.map_err(MirrorError::Target)?.into_iter().map(|it| it.view)
    {
        let Ok(name) = TopicName::new(&view.name) else { continue };
        let pair = catalog.find(&name).filter(|pair| pair.copy.is_some() && pair.source.is_some());
        let is_mirrored = mirrored.contains(&name);
        let is_own =
            !view.is_internal && mirror.selection.has_topic(&view.name) && (!is_mirrored || pair.is_some());
        if !(is_own && (names.is_empty() || unseen.remove(&name))) {
            continue;
        }
        let source = there.get(name.as_str());
        let mut own = settings::read(&mirror.target, &[name.as_str()]).await.map_err(MirrorError::Target)?;
        let mut others =
            settings::read(&mirror.source, &[name.as_str()]).await.map_err(MirrorError::Source)?;
        let topic = Arc::new(BackTopic {
            source_cluster: catalog.source_cluster.clone(),
            facts: format!("back/{}/{}", view.topic_id, source.map(|it| it.topic_id).unwrap_or_default()),
            settings: own.remove(name.as_str()).ok_or_else(|| BackError::NotOwn(name.clone()))?,
            source_settings: others.remove(name.as_str()).unwrap_or_default(),
            source_partitions: source.map_or(0, |it| it.partitions.len()),
            is_mirrored,
            view,
        });
        found.extend(Box::pin(of_topic(mirror, &name, &topic, pair, &facts)).await?);
    }
    unseen.pop_first().map_or(Ok(found), |name| Err(BackError::NotOwn(name)))
}

/// `pair` is `None` unless the topic is a copy of the one that the source has.
async fn of_topic(
    mirror: &Mirror,
    name: &TopicName,
    topic: &Arc<BackTopic>,
    pair: Option<&Arc<Pair>>,
    facts: &BTreeMap<String, String>,
) -> Result<Vec<BackPartition>, BackError> {
    use Isolation::{ReadCommitted, ReadUncommitted};
    let all: Vec<_> =
        topic.view.partitions.iter().map(|it| TopicPartition::new(name.clone(), it.partition)).collect();
    let target = mirror.target.cluster();
    let starts =
        offsets(target, &all, OffsetSpec::Earliest, ReadUncommitted).await.map_err(MirrorError::Target)?;
    let ends = offsets(target, &all, OffsetSpec::Latest, ReadCommitted).await.map_err(MirrorError::Target)?;
    let common = &all[..topic.source_partitions.min(all.len())];
    let source_ends = offsets(mirror.source.cluster(), common, OffsetSpec::Latest, ReadUncommitted);
    let source_ends = source_ends.await.map_err(MirrorError::Source)?;
    let subjects: Vec<_> = pair.into_iter().flat_map(|pair| pair.subjects(common.len())).collect();
    let mut tails = tails(mirror, &subjects).await.into_iter();
    let mut found = Vec::new();
    for at in &all {
        let mut plan = BackPartition {
            partition: at.clone(),
            from: Offset::ZERO,
            end: ends[at],
            shift: None,
            topic: Arc::clone(topic),
            log_start: starts[at],
            source_end: source_ends.get(at).copied(),
            progress: Progress::new(Offset::ZERO, Offset::ZERO),
            record: pair.map(|pair| pair.record(at.partition).clone()).unwrap_or_default(),
        };
        let source_end = plan.source_end.unwrap_or_default();
        let tail = tails.next();
        let unrelated = || BackError::Unrelated(at.clone());
        if topic.is_mirrored {
            if plan.record.failure.as_ref().is_some_and(|it| it.offset.is_some() && it.code() != "compacted")
            {
                return Err(BackError::Diverged(at.clone()));
            }
            plan.end = source_end;
            plan.progress = Progress::new(source_end, source_end);
        } else if let Some(text) = facts.get(&plan.fact()) {
            plan.progress = Progress::parse(text).ok_or_else(unrelated)?;
        } else if source_end > Offset::ZERO {
            let tail = tail.transpose()?.filter(|tail| tail.problem() != Some(Problem::Incomparable));
            let Some(tail) = tail else {
                return Err(topic.unless_overtaken(mirror, at.partition, 0, unrelated()).await);
            };
            plan.progress = Progress::new(tail.missing.start, source_end);
        }
        plan.from = plan.progress.next;
        if source_end < plan.progress.source_end || plan.end < plan.from {
            return Err(BackError::Lost(at.clone()));
        }
        found.push(plan);
    }
    Ok(found)
}

/// The ids of the topics, of both clusters, between which records have been sent back.
pub(crate) async fn sent_topics(
    mirror: &Mirror,
    source_cluster: &str,
) -> Result<BTreeSet<String>, MirrorError> {
    let facts = mirror.copies().facts(source_cluster).await.map_err(MirrorError::Target)?.unwrap_or_default();
    let progress =
        facts.keys().filter_map(|key| key.strip_prefix("back/")).filter(|key| !key.contains("/group/"));
    Ok(progress.flat_map(|key| key.split('/').take(2)).map(str::to_owned).collect())
}

/// Creates the topics and partitions that the source lacks, and returns the partitions as they are then.
pub(super) async fn prepare_source(
    mirror: &Mirror,
    planned: &[BackPartition],
) -> Result<Vec<BackPartition>, BackError> {
    let topics: BTreeMap<_, _> = planned.iter().map(|it| (it.partition.topic.clone(), &it.topic)).collect();
    for (name, topic) in topics.iter().filter(|(_, it)| it.source_partitions < it.view.partitions.len()) {
        create(mirror, topic, false)
            .await
            .map_err(|error| BackError::Refused(format!("topic {name}"), error))?;
    }
    let names: Vec<_> = topics.into_keys().collect();
    let deadline = Instant::now() + mirror.source.cluster().options().operation_timeout;
    loop {
        let found = partitions(mirror, &names).await?;
        let Some(lacking) = found.iter().find(|it| it.source_end.is_none()) else { return Ok(found) };
        if Instant::now() >= deadline {
            let partition = lacking.partition.clone();
            return Err(MirrorError::Source(ClientError::UnknownPartition { partition }).into());
        }
        sleep(CREATION_PAUSE).await;
    }
}

/// `validate_only` applies to a new topic, not to new partitions. Returns a warning for each config that is left
/// out because the source rejects it, as an older Kafka does with a name that it lacks.
pub(super) async fn create(
    mirror: &Mirror,
    topic: &BackTopic,
    validate_only: bool,
) -> Result<Vec<String>, ClientError> {
    let name = topic.view.name.as_str();
    let count = i32::try_from(topic.view.partitions.len()).unwrap_or(i32::MAX);
    if topic.source_partitions > 0 {
        return mirror.source.create_partitions(name, count, &[]).await.map(|()| Vec::new());
    }
    let mut configs = topic.settings.for_creation(&mirror.selection, false);
    for setting in REQUIRED {
        configs.retain(|(name, _)| name != setting);
        configs.extend(topic.settings.value(setting).map(|value| (setting.to_owned(), value.to_owned())));
    }
    configs.retain(|(name, _)| !LOCAL_SETTINGS.iter().any(|prefix| name.starts_with(*prefix)));
    let replicas = topic.view.partitions.first().map_or(1, |it| it.replicas.len());
    let replication_factor = i16::try_from(replicas.min(mirror.source.cluster().brokers().len())).ok();
    let min_in_sync = topic.settings.value(MIN_IN_SYNC).and_then(|value| value.parse::<i16>().ok());
    configs.retain(|(name, _)| name != MIN_IN_SYNC);
    configs
        .extend(min_in_sync.min(replication_factor).map(|count| (MIN_IN_SYNC.to_owned(), count.to_string())));
    let request = async |configs, validate_only| {
        let new = NewTopic { partitions: Some(count), replication_factor, configs, ..NewTopic::named(name) };
        match mirror.source.create_topics(&[new], validate_only).await?.pop() {
            Some((_, Err(error))) if error.code != ErrorCode::TopicAlreadyExists => Err(error.into()),
            _ => Ok(()),
        }
    };
    match request(configs.clone(), validate_only).await {
        Err(ClientError::Api(ApiError { code: ErrorCode::InvalidConfig, .. })) => {}
        result => return result.map(|()| Vec::new()),
    }
    let (mut accepted, optional): (Vec<_>, Vec<_>) =
        configs.into_iter().partition(|(key, _)| REQUIRED.contains(&key.as_str()));
    let mut warnings = Vec::new();
    for (key, value) in optional {
        match request(vec![(key.clone(), value.clone())], true).await {
            Ok(()) => accepted.push((key, value)),
            Err(ClientError::Api(error)) if error.code == ErrorCode::InvalidConfig => {
                let cause = error.text();
                warnings
                    .push(format!("topic {name} is created at the source without {key}={value}: {cause}"));
            }
            Err(error) => return Err(error),
        }
    }
    request(accepted, validate_only).await.map(|()| warnings)
}
