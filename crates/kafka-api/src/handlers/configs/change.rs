//! Changes settings for AlterConfigs and IncrementalAlterConfigs.

mod key_stores;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::Deadline;
use klamm_broker::backup::Backups;
use klamm_broker::storage::cordon;
use klamm_broker_coordinators::DeadLetterConfig;
use klamm_config::{dead_letters, keys};
use klamm_metadata::ClusterStateKey;
use klamm_pb::controller::v1::config_operation::Kind;
use klamm_pb::controller::v1::submit_request::Change;
use klamm_pb::controller::v1::submit_response::Outcome;
use klamm_pb::controller::v1::{AlterConfigs, AlterResource, AlteredResource, ConfigOperation};
use klamm_pb::metadata::v1::ResourceType;
use klamm_protocol::{ErrorCode, PrivateResource};
use klamm_types::TopicName;

use crate::client_metrics::subscriptions;
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::{ApiError, item_result, submit};
use crate::handlers::configs::log_levels::LogLevels;
use crate::handlers::configs::registry_facts;
use crate::handlers::configs::resource::{ResourceKind, broker_of};
use crate::handlers::configs::store_claim;
use crate::handlers::configs::strays;
use crate::handlers::configs::trash;
use crate::handlers::records::data_plane::DataPlane;

pub use key_stores::KeyStores;

/// The time limit for a change. The requests have no field for it.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a response waits for the controller to learn of a cordon.
const CORDON_TIMEOUT: Duration = Duration::from_secs(5);

/// The requested changes of one resource.
#[derive(Clone, Debug)]
pub(crate) struct ResourceChange {
    /// The resource type from the request, which may be invalid.
    pub(crate) kind: i8,
    pub(crate) name: String,
    pub(crate) operations: Vec<Operation>,
    /// Settings that are not listed lose their values.
    pub(crate) replace_all: bool,
}

/// A requested change of one setting. `kind` comes from the request and may be invalid.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) kind: i8,
    pub(crate) key: String,
    pub(crate) value: Option<String>,
}

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

impl Operation {
    pub(crate) fn set(key: String, value: Option<String>) -> Self {
        Self { kind: SET, key, value }
    }
}

/// The type and name of a resource, and the result of its change.
pub(crate) type ChangeOutcome = (i8, String, Result<(), ApiError>);

pub(crate) struct ConfigChanges {
    cluster: Arc<Cluster>,
    loggers: Arc<dyn LogLevels>,
    stores: Arc<dyn KeyStores>,
    backups: Option<Arc<Backups>>,
    plane: Option<Arc<DataPlane>>,
}

impl ConfigChanges {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        loggers: Arc<dyn LogLevels>,
        stores: Arc<dyn KeyStores>,
    ) -> Self {
        Self { cluster, loggers, stores, backups: None, plane: None }
    }

    pub(crate) fn with_backups(self, backups: Option<Arc<Backups>>) -> Self {
        Self { backups, ..self }
    }

    pub(crate) fn with_data_plane(self, plane: Arc<DataPlane>) -> Self {
        Self { plane: Some(plane), ..self }
    }

    /// Applies the changes, or only validates them. Each resource succeeds or fails on its own. The results are in
    /// the order of `changes`, but a resource that is listed twice has only one.
    pub(crate) async fn apply(
        &self,
        changes: Vec<ResourceChange>,
        validate_only: bool,
    ) -> Vec<ChangeOutcome> {
        let mut times = BTreeMap::<_, usize>::new();
        for change in &changes {
            *times.entry((change.kind, change.name.clone())).or_default() += 1;
        }
        let mut outcomes = Vec::with_capacity(changes.len());
        // The positions in `outcomes` for the controller's results.
        let (mut places, mut resources) = (Vec::new(), Vec::new());
        for change in changes {
            let Some(times) = times.remove(&(change.kind, change.name.clone())) else { continue };
            let (kind, name) = (change.kind, change.name.clone());
            if kind == PrivateResource::StoreClaim.code() {
                outcomes.push((kind, name, self.claim_store(&change, validate_only).await));
                continue;
            }
            if kind == PrivateResource::Trash.code() && !change.replace_all && times == 1 {
                outcomes.push((kind, name, self.change_trash(&change, validate_only).await));
                continue;
            }
            if kind == PrivateResource::StrayLogs.code() && times == 1 {
                outcomes.push((kind, name, self.remove_stray(&change, validate_only).await));
                continue;
            }
            let checked = key_stores::check(&self.stores, &self.cluster, &change).await;
            let result = match checked.and_then(|()| self.prepare(change, times, validate_only)) {
                Ok(Some(resource)) => {
                    places.push(outcomes.len());
                    resources.push(resource);
                    Ok(())
                }
                Ok(None) => Ok(()),
                Err(rejected) => Err(rejected),
            };
            outcomes.push((kind, name, result));
        }
        let own = self.cluster.broker.to_string();
        let is_of_this_broker = |resource: &AlterResource| {
            resource.resource_type == i32::from(ResourceType::Broker) && resource.resource_name == own
        };
        let may_change_cordon = resources.iter().any(is_of_this_broker);
        let results = self.submit(resources, validate_only).await;
        if may_change_cordon {
            self.until_cordon_applies().await;
        }
        for (place, result) in places.into_iter().zip(results) {
            if let Some(outcome) = outcomes.get_mut(place) {
                outcome.2 = result;
            }
        }
        outcomes
    }

    /// The controller learns of a cordon from this broker's next report. A topic that is created after the response must
    /// already respect it.
    async fn until_cordon_applies(&self) {
        let Some(plane) = &self.plane else { return };
        let deadline = Deadline::after(CORDON_TIMEOUT);
        loop {
            let image = self.cluster.metadata.image();
            let known = image.cluster.broker(self.cluster.broker);
            if known.is_none_or(|known| known.cordoned == plane.replicas.log_dirs().is_cordoned())
                || !self.cluster.metadata.applied(image.provenance.last_offset.next(), deadline).await
            {
                return;
            }
        }
    }

    async fn claim_store(&self, change: &ResourceChange, validate_only: bool) -> Result<(), ApiError> {
        let is_claim =
            matches!(&change.operations[..], [one] if one.kind == SET && one.key == store_claim::CLAIM);
        if !is_claim || !change.name.is_empty() {
            let reason = "The resource of the object store has no name, and only its key `claim` can be set.";
            return Err(ApiError::new(ErrorCode::InvalidRequest, reason));
        }
        store_claim::claim(self.backups.as_deref(), validate_only).await
    }

    async fn remove_stray(&self, change: &ResourceChange, validate_only: bool) -> Result<(), ApiError> {
        let is_own = broker_of(&change.name)? == self.cluster.broker;
        match (&change.operations[..], &self.plane) {
            ([one], Some(plane)) if is_own && one.kind == DELETE => {
                strays::remove(plane, &one.key, validate_only).await
            }
            _ => {
                let reason = "A change of stray logs goes to their broker, and deletes exactly one entry.";
                Err(ApiError::new(ErrorCode::InvalidRequest, reason))
            }
        }
    }

    /// The change to submit to the controller. `None` if it concerns only this node and is already made.
    fn prepare(
        &self,
        change: ResourceChange,
        times: usize,
        validate_only: bool,
    ) -> Result<Option<AlterResource>, ApiError> {
        let invalid = |reason: String| Err(ApiError::new(ErrorCode::InvalidRequest, reason));
        if times > 1 {
            return invalid("Each resource must appear at most once.".to_owned());
        }
        check_keys(&change.operations)?;
        if let Some(prefix) = planner_prefix(change.kind).filter(|_| !change.replace_all) {
            let stored = |one: Operation| operation(Operation { key: format!("{prefix}{}", one.key), ..one });
            let operations = change.operations.into_iter().map(stored).collect::<Result<_, _>>()?;
            let resource_type = ResourceType::Planner.into();
            return Ok(Some(AlterResource { resource_type, operations, ..AlterResource::default() }));
        }
        if change.kind == PrivateResource::RegistryFacts.code() && !change.replace_all {
            let wanted = change.operations.into_iter().map(operation).collect::<Result<Vec<_>, _>>()?;
            return registry_facts::change(&self.cluster.metadata.image(), &change.name, &wanted).map(Some);
        }
        let Some(kind) = ResourceKind::from_code(change.kind) else {
            return invalid(format!("Unknown resource type {}.", change.kind));
        };
        match kind {
            ResourceKind::BrokerLogger if change.replace_all => {
                return invalid("Unknown resource type BROKER_LOGGER.".to_owned());
            }
            ResourceKind::BrokerLogger => {
                self.change_loggers(&change, validate_only)?;
                return Ok(None);
            }
            ResourceKind::Topic if change.name.is_empty() => {
                return invalid("Default topic resources are not allowed.".to_owned());
            }
            ResourceKind::Topic => {
                let named = TopicName::new(&change.name);
                named.map_err(|error| ApiError::new(ErrorCode::InvalidTopicException, error.to_string()))?;
            }
            ResourceKind::Broker if !change.name.is_empty() => self.check_cordon(&change)?,
            ResourceKind::Group if !validate_only => self.warn_of_dead_letter_topic(&change),
            ResourceKind::ClientMetrics => {
                for added in
                    change.operations.iter().filter(|operation| matches!(operation.kind, SET | APPEND))
                {
                    subscriptions::check_setting(&added.key, added.value.as_deref().unwrap_or_default())?;
                }
            }
            _ => {}
        }
        let operations = change.operations.into_iter().map(operation).collect::<Result<_, _>>()?;
        let resource_type = kind.to_pb().map_or(0, i32::from);
        Ok(Some(AlterResource {
            resource_type,
            resource_name: change.name,
            operations,
            replace_all: change.replace_all,
        }))
    }

    async fn change_trash(&self, change: &ResourceChange, validate_only: bool) -> Result<(), ApiError> {
        let entries = change.operations.iter();
        let entries = entries.map(|one| (one.key.as_str(), one.value.as_deref().filter(|_| one.kind == SET)));
        let decoded = trash::decode(&self.cluster.metadata.image(), &change.name, entries, validate_only)?;
        trash::apply(&self.cluster, decoded, TIMEOUT).await
    }

    /// Logs a warning if a group is given a dead-letter topic that cannot take dead letters yet. The change
    /// is accepted as in Kafka, and the response has no field for a warning.
    fn warn_of_dead_letter_topic(&self, change: &ResourceChange) {
        let set =
            change.operations.iter().find(|one| one.kind == SET && one.key == dead_letters::GROUP_TOPIC);
        let name = set.and_then(|one| one.value.as_deref()).map(str::trim);
        let Some(name) = name.filter(|name| !name.is_empty()) else { return };
        let config = DeadLetterConfig::new(&self.cluster.settings);
        if let Some(problem) = config.problem(&self.cluster.metadata.image(), self.cluster.broker, name) {
            tracing::warn!(group = change.name, %problem, "this dead-letter topic cannot take dead letters");
        }
    }

    /// Checks that the directories to cordon are log directories of this broker. A change for another broker
    /// is not checked, since only that broker knows its directories.
    fn check_cordon(&self, change: &ResourceChange) -> Result<(), ApiError> {
        let is_own = broker_of(&change.name)? == self.cluster.broker;
        let added = change.operations.iter().find(|operation| {
            is_own && operation.key == cordon::SETTING && matches!(operation.kind, SET | APPEND)
        });
        let Some(list) = added.and_then(|operation| operation.value.as_deref()) else { return Ok(()) };
        let dirs: Vec<_> = self.cluster.settings.get(keys::LOG_DIRS).into_iter().map(PathBuf::from).collect();
        cordon::check(list, &dirs).map_err(|reason| {
            ApiError::new(ErrorCode::InvalidRequest, format!("{} {reason}", cordon::SETTING))
        })
    }

    fn change_loggers(&self, change: &ResourceChange, validate_only: bool) -> Result<(), ApiError> {
        let invalid = |reason: String| ApiError::new(ErrorCode::InvalidRequest, reason);
        let (own, asked) = (self.cluster.broker, broker_of(&change.name)?);
        if own != asked {
            return Err(invalid(format!("Unexpected broker id, expected {own}, but received {asked}")));
        }
        let mut levels = Vec::with_capacity(change.operations.len());
        for operation in &change.operations {
            match operation.kind {
                SET => levels.push((operation.key.clone(), operation.value.clone())),
                DELETE => levels.push((operation.key.clone(), None)),
                _ => {
                    return Err(invalid(format!(
                        "operation {} is not allowed for the loggers of a broker",
                        operation.kind
                    )));
                }
            }
        }
        let changed = if validate_only { self.loggers.check(&levels) } else { self.loggers.set(&levels) };
        changed.map_err(|error| ApiError::new(ErrorCode::InvalidConfig, error.to_string()))
    }

    async fn submit(&self, resources: Vec<AlterResource>, validate_only: bool) -> Vec<Result<(), ApiError>> {
        let count = resources.len();
        if count == 0 {
            return Vec::new();
        }
        let change = Change::AlterConfigs(AlterConfigs { resources, validate_only });
        let outcome = submit(&self.cluster, change, TIMEOUT).await.and_then(|outcome| match outcome {
            Outcome::AlterConfigs(outcome) if outcome.resources.len() == count => Ok(outcome.resources),
            _ => Err(ApiError::unexpected_outcome()),
        });
        match outcome {
            Ok(resources) => resources
                .into_iter()
                .map(|AlteredResource { refusal: rejection, .. }| item_result(rejection))
                .collect(),
            Err(rejected) => vec![Err(rejected); count],
        }
    }
}

/// Rejects duplicate keys, and null values except in deletions.
fn check_keys(operations: &[Operation]) -> Result<(), ApiError> {
    let mut keys = BTreeSet::new();
    if operations.iter().any(|operation| !keys.insert(operation.key.as_str())) {
        return Err(ApiError::new(ErrorCode::InvalidRequest, "Error due to duplicate config keys"));
    }
    let nulls = operations.iter().filter(|operation| operation.kind != DELETE && operation.value.is_none());
    let nulls: Vec<_> = nulls.map(|operation| operation.key.as_str()).collect();
    if nulls.is_empty() {
        return Ok(());
    }
    let reason = format!("Null value not supported for : {}", nulls.join(","));
    Err(ApiError::new(ErrorCode::InvalidRequest, reason))
}

/// The prefix under which the keys of this type of resource are stored among the planner's, if they are.
fn planner_prefix(kind: i8) -> Option<&'static str> {
    match PrivateResource::from_code(kind)? {
        PrivateResource::Plan => Some(""),
        PrivateResource::MirrorRecord => Some(ClusterStateKey::Mirror.text()),
        _ => None,
    }
}

fn operation(operation: Operation) -> Result<ConfigOperation, ApiError> {
    let Operation { kind, key, value } = operation;
    let kind = match kind {
        SET => Kind::Set,
        DELETE => Kind::Delete,
        APPEND => Kind::Append,
        SUBTRACT => Kind::Subtract,
        _ => {
            let reason = format!("Unknown operation type {kind}");
            return Err(ApiError::new(ErrorCode::InvalidRequest, reason));
        }
    };
    let value = value.filter(|_| kind != Kind::Delete);
    Ok(ConfigOperation { kind: kind.into(), key, value })
}

#[cfg(test)]
#[path = "change_test.rs"]
mod tests;
