//! Creates the copies of topics, and makes their partitions and settings follow the source. It never deletes
//! a topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_client::mirror::{MIRROR_SOURCE, MIRROR_STATE, MirrorState};
use klamm_client::{ApiError, ClientError, ConfigOperation, ConfigResource, NewTopic};
use klamm_protocol::ErrorCode;

use crate::catalog::{Catalog, Origin, Pair, TOPICS_PER_REQUEST};
use crate::mirror::{Mirror, MirrorError};
use crate::notes::Notes;
use crate::settings::{self, Settings};

/// The most topics in one request. A request also ends with the topic that reaches `CREATED_PARTITIONS_MAX`.
const CREATED_TOPICS_MAX: usize = 100;
const CREATED_PARTITIONS_MAX: usize = 1_000;
/// The controller refuses a request for 10,000 partitions, so a larger copy grows by this many in each call
/// of `extend`.
const GROWTH_MAX: usize = 5_000;

/// What has become of a topic that this cluster lacked.
pub(crate) struct Creation {
    pub(crate) name: String,
    pub(crate) result: Result<(), ApiError>,
    /// Why this cluster has refused the source's settings. The copy then has only the essential ones.
    pub(crate) refused_settings: Option<ApiError>,
}

/// Creates the missing copies, or with `validate_only` asks whether that would succeed.
pub(crate) async fn create(
    mirror: &Mirror,
    catalog: &Catalog,
    validate_only: bool,
) -> Result<Vec<Creation>, MirrorError> {
    let mut missing =
        catalog.pairs.iter().filter(|pair| pair.copy.is_none() && pair.problem.is_none()).peekable();
    if missing.peek().is_none() {
        return Ok(Vec::new());
    }
    // Brokers that are down count too, or a copy would have too few replicas after they return.
    let brokers = mirror.target.describe_cluster().await.map_err(MirrorError::Target)?.brokers.len();
    let mut creations = Vec::new();
    while missing.peek().is_some() {
        let mut partitions = 0;
        let mut pairs = Vec::new();
        while let Some(pair) =
            missing.next_if(|_| pairs.len() < CREATED_TOPICS_MAX && partitions < CREATED_PARTITIONS_MAX)
        {
            partitions += pair.partition_count();
            pairs.push(pair);
        }
        let names: Vec<&str> = pairs.iter().map(|pair| pair.name.as_str()).collect();
        let settings = settings::read(&mirror.source, &names).await.map_err(MirrorError::Source)?;
        let topic = |pair: &Pair, is_minimal| {
            let mut configs = settings.get(pair.name.as_str())?.for_creation(&mirror.selection, is_minimal);
            configs.push((MIRROR_SOURCE.to_owned(), Origin::text(&catalog.source_cluster, pair.source_id())));
            configs.push((MIRROR_STATE.to_owned(), MirrorState::Mirroring.to_string()));
            Some(NewTopic {
                partitions: i32::try_from(pair.partition_count().min(GROWTH_MAX)).ok(),
                replication_factor: replica_count(mirror, pair.source.as_ref()?.replica_count, brokers),
                configs,
                ..NewTopic::named(pair.name.as_str())
            })
        };
        let mut results =
            request(mirror, pairs.iter().filter_map(|pair| topic(pair, false)).collect(), validate_only)
                .await?;
        let is_refused = |pair: &&&Arc<Pair>| {
            matches!(
                results.get(pair.name.as_str()),
                Some(Err(ApiError { code: ErrorCode::InvalidConfig, .. }))
            )
        };
        let plain = pairs.iter().filter(is_refused).filter_map(|pair| topic(pair, true)).collect();
        let mut second = request(mirror, plain, validate_only).await?;
        creations.extend(names.into_iter().map(|name| {
            let first = results.remove(name).unwrap_or_else(|| Err(hidden_settings()));
            let second = second.remove(name);
            let refused_settings = first.clone().err().filter(|_| second == Some(Ok(())));
            Creation { name: name.to_owned(), result: second.unwrap_or(first), refused_settings }
        }));
    }
    Ok(creations)
}

/// The replicas of a new copy whose topic has `source` of them.
pub(crate) fn replica_count(mirror: &Mirror, source: usize, brokers: usize) -> Option<i16> {
    mirror.replication_factor.or(i16::try_from(source.min(brokers).max(1)).ok())
}

fn hidden_settings() -> ApiError {
    let message = "the source does not show its settings; allow the mirror's user DescribeConfigs there";
    ApiError { code: ErrorCode::TopicAuthorizationFailed, message: Some(message.to_owned()) }
}

async fn request(
    mirror: &Mirror,
    topics: Vec<NewTopic>,
    validate_only: bool,
) -> Result<BTreeMap<String, Result<(), ApiError>>, MirrorError> {
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let results = mirror.target.create_topics(&topics, validate_only).await.map_err(MirrorError::Target)?;
    Ok(results.into_iter().map(|(name, result)| (name, result.map(drop))).collect())
}

/// Creates topics and partitions. Returns whether the catalog has changed by that.
pub(crate) async fn extend(
    mirror: &Mirror,
    catalog: &Catalog,
    notes: &Notes<'_>,
) -> Result<bool, MirrorError> {
    let mut has_changed = false;
    for Creation { name, result, .. } in create(mirror, catalog, false).await? {
        match result {
            Ok(()) | Err(ApiError { code: ErrorCode::TopicAlreadyExists, .. }) => has_changed = true,
            Err(error) => notes.say(&format!("topic {name} cannot be created: {}", error.text())),
        }
    }
    for pair in
        catalog.pairs.iter().filter(|pair| pair.is_live() && pair.copied_count() < pair.partition_count())
    {
        let count = pair.partition_count().min(pair.copied_count() + GROWTH_MAX);
        let count = i32::try_from(count).unwrap_or(i32::MAX);
        match mirror.target.create_partitions(pair.name.as_str(), count, &[]).await {
            // Another copier may have been faster.
            Ok(()) | Err(ClientError::Api(ApiError { code: ErrorCode::InvalidPartitions, .. })) => {
                has_changed = true;
            }
            Err(error) => notes.say(&format!("topic {} cannot get {count} partitions: {error}", pair.name)),
        }
    }
    Ok(has_changed)
}

/// Copies the settings of topics. It remembers the last round (call of `copy`) for each topic, to notice the
/// settings that the source has removed.
#[derive(Debug, Default)]
pub(crate) struct SettingsCopier(BTreeMap<String, LastRound>);

#[derive(Debug, Default)]
struct LastRound {
    names: BTreeSet<String>,
    /// The changes that this cluster has refused. They are tried again when they differ.
    refused: Vec<(String, ConfigOperation)>,
}

impl SettingsCopier {
    pub(crate) async fn copy(
        &mut self,
        mirror: &Mirror,
        pairs: &[Arc<Pair>],
        notes: &Notes<'_>,
    ) -> Result<(), MirrorError> {
        let sound = pairs.iter().filter(|pair| pair.is_live() && pair.problem.is_none());
        let names: Vec<&str> = sound.map(|pair| pair.name.as_str()).collect();
        self.0.retain(|name, _| names.binary_search(&name.as_str()).is_ok());
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let sources = settings::read(&mirror.source, names).await.map_err(MirrorError::Source)?;
            let copies = settings::read(&mirror.target, names).await.map_err(MirrorError::Target)?;
            for (name, source) in &sources {
                let Some(copy) = copies.get(name) else { continue };
                let last = self.0.entry(name.clone()).or_default();
                last.follow(mirror, name, (source, copy), notes).await.map_err(MirrorError::Target)?;
            }
        }
        Ok(())
    }
}

impl LastRound {
    async fn follow(
        &mut self,
        mirror: &Mirror,
        topic: &str,
        (source, copy): (&Settings, &Settings),
        notes: &Notes<'_>,
    ) -> Result<(), ClientError> {
        let skip = |name: &str, reason: &str| {
            let fix = mirror.selection.setting_fix([name]);
            notes.say_as(name, &format!("topic {topic}: {name} is not copied: {reason}; {fix}"));
        };
        source.invalid(&mirror.selection).iter().for_each(|(name, reason)| skip(name, reason));
        let changes = source.changes(copy, &self.names, &mirror.selection);
        let resource = ConfigResource::Topic(topic.to_owned());
        // The controller takes a new cleanup policy only together with the source.
        let origin = copy
            .value(MIRROR_SOURCE)
            .map(|it| (MIRROR_SOURCE.to_owned(), ConfigOperation::Set(it.to_owned())));
        let signed = |changes: &[(String, ConfigOperation)]| [changes, origin.as_slice()].concat();
        // Settings may depend on each other, so they are first sent together.
        if changes != self.refused
            && !changes.is_empty()
            && mirror.target.alter_configs(&resource, &signed(&changes)).await.is_err()
        {
            self.refused.clear();
            for change in changes {
                match mirror.target.alter_configs(&resource, &signed(std::slice::from_ref(&change))).await {
                    Err(ClientError::Api(error)) if error.code == ErrorCode::InvalidConfig => {
                        skip(&change.0, error.text());
                        self.refused.push(change);
                    }
                    result => result?,
                }
            }
        }
        self.names = source.names();
        Ok(())
    }
}
