//! Reserves each new schema id in the metadata of the cluster before its schema is written. The controller
//! grants an id only once and remembers the highest, so no loss of the topic's records frees an id. A
//! reservation also marks the topic as one that backups need. See
//! `docs/internals/decisions/0026-schema-ids-are-reserved.md`.
//!
//! Apache Kafka takes no reservations. The registry then works without them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use klamm_client::{ApiError, ClientError, NodeAddress};
use klamm_protocol::messages::IncrementalAlterConfigsRequest;
use klamm_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use klamm_protocol::{ErrorCode, PrivateResource, Uuid};
use klamm_types::TopicId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::error::StoreError;
use super::local_copy::LocalCopy;
use super::partition::{Leader, Partition};
use crate::client::facts;
use crate::state::{ContextIds, GivenIds};

/// How often the ids in the topic are compared with those that were reserved.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// How long a cluster that has refused reservations is not asked again.
const REFUSAL_PAUSE: Duration = Duration::from_secs(60);
/// The most contexts in one reservation.
const CONTEXTS_MAX: usize = 500;

pub(super) struct IdReservations {
    partition: Arc<Partition>,
    local: Arc<LocalCopy>,
    /// When the cluster last refused to take reservations at all.
    refused_at: Mutex<Option<Instant>>,
    /// Whether the state has learned the cluster's highest ids once.
    has_learned: AtomicBool,
}

impl IdReservations {
    pub(super) fn new(partition: Arc<Partition>, local: Arc<LocalCopy>) -> Self {
        Self { partition, local, refused_at: Mutex::default(), has_learned: AtomicBool::new(false) }
    }

    /// Reserves `ids`, and returns whether they may be written. If not, the state has learned what the
    /// cluster knows, and the caller decides again.
    pub(super) async fn reserve(&self, leader: &Leader, ids: &ContextIds) -> Result<bool, StoreError> {
        if self.is_paused() {
            let copy = self.local.read();
            return Ok(ids.iter().all(|(context, id)| *id > copy.state.last_given_id(context)));
        }
        // Learn the highest ids before the first reservation. The controller compares a reservation only with
        // those for the same topic id, and the topic may have been created again.
        if !self.has_learned.load(Ordering::Acquire) {
            self.learn(leader).await?;
            return Ok(false);
        }
        let mut result = self.send(&leader.address, leader.topic_id, ids).await;
        // The leader may deny the reservation because it lacks the setting that names the registry's topic.
        // For a registry inside a node, the first bootstrap broker has that setting.
        if let Some(first) = self.partition.first_bootstrap()
            && result.as_ref().is_err_and(ClientError::is_denied)
        {
            result = self.send(first, leader.topic_id, ids).await;
        }
        let refusal = match result {
            Ok(()) => {
                if self.refused_at.lock().take().is_some() {
                    tracing::info!("the cluster now remembers the highest schema ids");
                }
                return Ok(true);
            }
            Err(ClientError::Api(ApiError { code: ErrorCode::InvalidUpdateVersion, .. })) => None,
            Err(error) if is_refusal(&error) => Some(error),
            Err(error) => return Err(error.into()),
        };
        self.learn(leader).await?;
        if let Some(error) = refusal
            && self.refused_at.lock().replace(Instant::now()).is_none()
        {
            tracing::warn!(
                topic = self.partition.topic(), %error,
                "the cluster does not remember the highest schema ids; after a loss of the topic they may be given again"
            );
        }
        Ok(false)
    }

    /// Reserves the ids that the topic has got without a reservation, from another kind of registry or an
    /// older version. Never returns.
    pub(super) async fn review(self: Arc<Self>) {
        let mut reviewed = None;
        loop {
            sleep(REVIEW_INTERVAL).await;
            let Some((leader, ids)) = self.ids_in_topic().filter(|_| !self.is_paused()) else { continue };
            let current = Some((leader.topic_id, ids.clone()));
            if reviewed == current {
                continue;
            }
            let is_marked = reviewed.as_ref().is_some_and(|(topic_id, _)| *topic_id == leader.topic_id);
            match self.partition.while_leading(&leader, self.reserve_missing(&leader, ids, is_marked)).await {
                Ok(true) => reviewed = current,
                Ok(false) => {}
                Err(error) => tracing::debug!(%error, "cannot reserve the schema ids of the topic; retrying"),
            }
        }
    }

    /// Returns the leader and the highest ids, unless the topic has no record of a registry.
    fn ids_in_topic(&self) -> Option<(Leader, ContextIds)> {
        let copy = self.local.read();
        let is_used = self.local.is_loaded() && copy.applied_records > 0;
        Some((copy.end.leader.clone().filter(|_| is_used)?, copy.state.highest_ids()))
    }

    /// Reserves those of `ids` that the cluster lacks, and returns whether it then knows all of them.
    /// `is_marked` says that an earlier review has marked the topic as one with schemas. Otherwise even an
    /// empty reservation is sent, to record that fact.
    async fn reserve_missing(
        &self,
        leader: &Leader,
        ids: ContextIds,
        is_marked: bool,
    ) -> Result<bool, StoreError> {
        let given = self.learn(leader).await?;
        let missing = ids.into_iter().filter(|(context, id)| *id > given.of_context(context));
        let missing: ContextIds = missing.take(CONTEXTS_MAX).collect();
        if missing.is_empty() && is_marked {
            return Ok(true);
        }
        Ok(self.reserve(leader, &missing).await? && missing.len() < CONTEXTS_MAX && !self.is_paused())
    }

    /// Whether the cluster has refused reservations so recently that it is not asked again yet.
    fn is_paused(&self) -> bool {
        self.refused_at.lock().is_some_and(|since| since.elapsed() < REFUSAL_PAUSE)
    }

    /// Reads the cluster's highest ids, and passes them to the state.
    async fn learn(&self, leader: &Leader) -> Result<GivenIds, StoreError> {
        let request = facts::request(self.partition.topic());
        let entries = facts::entries(self.partition.call_about_ids(&leader.address, &request).await?)?;
        let mut highest: ContextIds =
            entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?.parse().ok()?))).collect();
        let given = GivenIds { floor: highest.remove("floor").unwrap_or(0), highest };
        // The lock may be held during a long decision.
        tokio::task::block_in_place(|| self.local.note_given(given.clone()));
        self.has_learned.store(true, Ordering::Release);
        Ok(given)
    }

    /// Sends a reservation. It travels as an IncrementalAlterConfigs request for a resource type of Klamm's
    /// own, with one entry for each context (see `client::facts`).
    async fn send(&self, broker: &NodeAddress, topic_id: Uuid, ids: &ContextIds) -> Result<(), ClientError> {
        let set = |name: &str, value: String| AlterableConfig {
            name: name.to_owned(),
            config_operation: 0,
            value: Some(value),
        };
        let reservations = ids.iter().map(|(context, id)| set(context, id.to_string()));
        let resource = AlterConfigsResource {
            resource_type: PrivateResource::RegistryFacts.code(),
            resource_name: self.partition.topic().to_owned(),
            configs: reservations.chain([set("topic.id", TopicId::from(topic_id).to_string())]).collect(),
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        let response = self.partition.call_about_ids(broker, &request).await?;
        let result = response.responses.first();
        let result = result.ok_or(ApiError { code: ErrorCode::InvalidRequest, message: None })?;
        Ok(ApiError::check(result.error_code, result.error_message.as_deref())?)
    }
}

/// Whether the cluster takes no reservations from this registry, as opposed to a failure that may pass.
fn is_refusal(error: &ClientError) -> bool {
    facts::is_unavailable(error)
        || matches!(error, ClientError::Api(ApiError { code: ErrorCode::InvalidConfig, .. }))
}
