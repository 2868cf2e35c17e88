//! DescribeConfigs (32): the settings of topics, brokers, broker loggers, groups and metrics subscriptions (KIP-133,
//! KIP-226, KIP-569, KIP-714, KIP-848).
//!
//! A broker's own settings, loggers, [alarms], [tiers] and [share partitions](share_records) are known only to that broker, so
//! clients send such a request to it.

use std::collections::HashSet;
use std::sync::Arc;

use klamm_broker::backup::Backups;
use klamm_broker::tier::Recovery;
use klamm_broker_coordinators::{Groups, SharePartitions};
use klamm_protocol::alarms::decode_filter;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use klamm_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use klamm_protocol::{ErrorCode, PrivateResource, VersionRange};
use klamm_types::TopicName;

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::ApiError;
use crate::handlers::configs::alarms;
use crate::handlers::configs::alarms::Alarms;
use crate::handlers::configs::encoded_results::EncodedResults;
use crate::handlers::configs::log_levels::LogLevels;
use crate::handlers::configs::mirrors;
use crate::handlers::configs::node_versions;
use crate::handlers::configs::plan;
use crate::handlers::configs::rebalances;
use crate::handlers::configs::registry_facts;
use crate::handlers::configs::resource::{ResourceKind, broker_of};
use crate::handlers::configs::share_records;
use crate::handlers::configs::store_claim;
use crate::handlers::configs::strays;
use crate::handlers::configs::tier_recovery;
use crate::handlers::configs::tiers;
use crate::handlers::configs::traffic::Traffic;
use crate::handlers::configs::trash;
use crate::handlers::configs::trash_room;
use crate::handlers::configs::view::{ConfigView, Detail, log_level};
use crate::handlers::records::data_plane::DataPlane;

/// Once the results of a response weigh this much, further ones are encoded at once.
const UNENCODED_BYTES_MAX: usize = 256 << 10;
/// The most that the results of a response may [weigh](weight), unless the cluster has so many topics that they need more.
const ANSWER_BYTES_MAX: usize = 128 << 20;
/// More than the settings of a topic take in a response, with their synonyms.
const TOPIC_BYTES_MAX: usize = 16 << 10;

pub(crate) struct DescribeConfigsHandler {
    cluster: Arc<Cluster>,
    loggers: Arc<dyn LogLevels>,
    alarms: Arc<dyn Alarms>,
    share_partitions: Option<SharePartitions>,
    plane: Option<Arc<DataPlane>>,
    backups: Option<Arc<Backups>>,
    recovery: Option<Arc<Recovery>>,
    traffic: Option<Traffic>,
    groups: Option<Arc<dyn Groups>>,
}

type Entries = Vec<DescribeConfigsResourceResult>;

impl DescribeConfigsHandler {
    pub(crate) fn new(cluster: Arc<Cluster>, loggers: Arc<dyn LogLevels>, alarms: Arc<dyn Alarms>) -> Self {
        Self {
            cluster,
            loggers,
            alarms,
            share_partitions: None,
            plane: None,
            backups: None,
            recovery: None,
            traffic: None,
            groups: None,
        }
    }

    pub(crate) fn with_share_partitions(self, partitions: SharePartitions) -> Self {
        Self { share_partitions: Some(partitions), ..self }
    }

    pub(crate) fn with_data_plane(self, plane: Arc<DataPlane>) -> Self {
        Self { plane: Some(plane), ..self }
    }

    pub(crate) fn with_backups(self, backups: Option<Arc<Backups>>) -> Self {
        Self { backups, ..self }
    }

    pub(crate) fn with_recovery(self, recovery: Option<Arc<Recovery>>) -> Self {
        Self { recovery, ..self }
    }

    pub(crate) fn with_groups(self, groups: Arc<dyn Groups>) -> Self {
        Self { groups: Some(groups), ..self }
    }

    pub(crate) fn with_traffic(self, traffic: Traffic) -> Self {
        Self { traffic: Some(traffic), ..self }
    }

    fn entries(&self, view: &ConfigView, kind: i8, name: &str, detail: Detail) -> Result<Entries, ApiError> {
        let invalid = |reason: String| Err(ApiError::new(ErrorCode::InvalidRequest, reason));
        match ResourceKind::from_code(kind) {
            Some(ResourceKind::Topic) => {
                let topic = TopicName::new(name)
                    .map_err(|error| ApiError::new(ErrorCode::InvalidTopicException, error.to_string()))?;
                match view.image().topics.topic_by_name(&topic) {
                    Some(_) => Ok(view.topic(&topic, detail)),
                    None => Err(ApiError::plain(ErrorCode::UnknownTopicOrPartition)),
                }
            }
            Some(ResourceKind::Broker) if name.is_empty() => Ok(view.broker_default(detail)),
            Some(ResourceKind::Broker) => {
                self.check_broker(name)?;
                Ok(view.broker(detail))
            }
            Some(ResourceKind::BrokerLogger) if name.is_empty() => {
                invalid("Broker id must not be empty".to_owned())
            }
            Some(ResourceKind::BrokerLogger) => {
                self.check_broker(name)?;
                let levels = self.loggers.levels().into_iter();
                Ok(levels.map(|(logger, level)| log_level(logger, level)).collect())
            }
            Some(ResourceKind::ClientMetrics) if name.is_empty() => {
                invalid("Client metrics subscription name must not be empty".to_owned())
            }
            Some(ResourceKind::ClientMetrics) => Ok(view.client_metrics(name, detail)),
            Some(ResourceKind::Group) if name.is_empty() => {
                invalid("Group name must not be empty".to_owned())
            }
            Some(ResourceKind::Group) => Ok(view.group(name, detail)),
            None => invalid(format!("Unsupported resource type: {kind}")),
        }
    }

    /// Describes a private resource that needs no waiting. Returns `None` if this broker has no such resource.
    fn private_entries(
        &self,
        view: &ConfigView,
        resource: &mut DescribeConfigsResource,
    ) -> Option<Result<Entries, ApiError>> {
        let name = resource.resource_name.as_str();
        let keys = resource.configuration_keys.as_deref().unwrap_or_default();
        let is_own = || name == self.cluster.broker.to_string();
        Some(match PrivateResource::from_code(resource.resource_type)? {
            PrivateResource::Alarms if is_own() => {
                let filter = decode_filter(keys);
                // The keys are then no names of entries, although a client of 0.6.0 adds the codes that it knows.
                resource.configuration_keys.take_if(|_| filter.is_some());
                Ok(alarms::entries(&*self.alarms, filter.as_ref()))
            }
            PrivateResource::ShareRecords if is_own() => {
                Ok(share_records::entries(self.share_partitions.as_ref()?, keys))
            }
            PrivateResource::StrayLogs if is_own() => Ok(strays::entries(self.plane.as_ref()?)),
            PrivateResource::TierStatus => tiers::status(self.plane.as_ref()?, name),
            PrivateResource::RegistryFacts => Ok(registry_facts::entries(&self.cluster, view.image(), name)),
            PrivateResource::Trash if name.is_empty() => Ok(trash::entries(view.image())),
            PrivateResource::Trash if name.contains('/') => trash::entries_of_topic(view.image(), name),
            PrivateResource::MirrorTopics if name.is_empty() => Ok(mirrors::topics(self.plane.as_ref()?)),
            PrivateResource::MirrorRecord => Ok(mirrors::record(view.image(), name)),
            PrivateResource::MirrorLag if name.is_empty() => Ok(mirrors::lags(self.plane.as_ref()?)),
            _ => return None,
        })
    }

    /// Takes and describes a private resource that takes long, and so must be the only one of its request.
    fn describe_slow(
        &self,
        resources: &mut Vec<DescribeConfigsResource>,
    ) -> Option<PendingResponse<DescribeConfigsResponse>> {
        let [only] = &resources[..] else { return None };
        Some(match PrivateResource::from_code(only.resource_type)? {
            PrivateResource::Plan => {
                let cluster = Arc::clone(&self.cluster);
                let resource = resources.pop()?;
                PendingResponse::later(
                    async move { response(vec![plan::describe(&cluster, resource).await]) },
                )
            }
            PrivateResource::NodeVersions => {
                let cluster = Arc::clone(&self.cluster);
                let resource = resources.pop()?;
                PendingResponse::later(async move {
                    response(vec![node_versions::describe(&cluster, resource).await])
                })
            }
            PrivateResource::StoreClaim => {
                let backups = self.backups.clone();
                let resource = resources.pop()?;
                PendingResponse::later(async move {
                    response(vec![store_claim::describe(backups.as_deref(), resource).await])
                })
            }
            PrivateResource::TierRecovery => {
                let plane = self.plane.clone()?;
                let recovery = self.recovery.clone();
                let resource = resources.pop()?;
                PendingResponse::later(async move {
                    response(vec![tier_recovery::describe(&plane, recovery.as_deref(), resource).await])
                })
            }
            PrivateResource::TierVerify => {
                let plane = self.plane.clone()?;
                let resource = resources.pop()?;
                PendingResponse::later(async move { response(vec![tiers::verify(&plane, resource).await]) })
            }
            PrivateResource::TrashRoom => {
                let plane = self.plane.clone()?;
                let resource = resources.pop()?;
                PendingResponse::later(
                    async move { response(vec![trash_room::describe(&plane, resource).await]) },
                )
            }
            PrivateResource::Rebalances => rebalances::describe(&**self.groups.as_ref()?, resources.pop()?),
            PrivateResource::Traffic => self.traffic.clone()?.describe(resources.pop()?),
            _ => return None,
        })
    }

    /// `name` must be the id of this broker.
    fn check_broker(&self, name: &str) -> Result<(), ApiError> {
        let (own, asked) = (self.cluster.broker, broker_of(name)?);
        if own == asked {
            return Ok(());
        }
        let reason = format!("Unexpected broker id, expected {own} or empty string, but received {asked}");
        Err(ApiError::new(ErrorCode::InvalidRequest, reason))
    }

    /// Returns one result per resource, even if the request names it twice. Once the response is too large, the
    /// remaining resources get an error: a name of a few bytes in the request adds thousands to the response.
    fn results(
        &self,
        view: &ConfigView,
        resources: Vec<DescribeConfigsResource>,
        detail: Detail,
        version: i16,
    ) -> Response<DescribeConfigsResponse> {
        let mut named = HashSet::new();
        let mut results = Vec::new();
        let mut encoded = EncodedResults::default();
        let memory_max =
            self.plane.as_ref().map_or(usize::MAX, |plane| plane.config.configs_response_bytes_max);
        let mut bytes = 0;
        let bytes_max =
            ANSWER_BYTES_MAX.max(self.cluster.metadata.image().topics.topic_count() * TOPIC_BYTES_MAX);
        for resource in resources {
            if !named.insert((resource.resource_type, resource.resource_name.clone())) {
                continue;
            }
            let result = if bytes < bytes_max && encoded.bytes < memory_max {
                self.result(view, resource, detail)
            } else {
                too_much(resource)
            };
            bytes += result.configs.iter().map(weight).sum::<usize>();
            // ACLs may still remove entries from the results of private resources.
            if bytes < UNENCODED_BYTES_MAX || PrivateResource::from_code(result.resource_type).is_some() {
                results.push(result);
            } else if encoded.push(version, result).is_none() {
                return Response::CloseConnection;
            }
        }
        match encoded.items.count {
            0 => response(results),
            _ => Response::WithItems(
                DescribeConfigsResponse { throttle_time_ms: 0, results },
                Box::new(encoded.items),
            ),
        }
    }

    fn result(
        &self,
        view: &ConfigView,
        mut resource: DescribeConfigsResource,
        detail: Detail,
    ) -> DescribeConfigsResult {
        let private = self.private_entries(view, &mut resource);
        let DescribeConfigsResource { resource_type, resource_name, configuration_keys } = resource;
        let mut entries =
            private.unwrap_or_else(|| self.entries(view, resource_type, &resource_name, detail));
        // An empty list requests all settings, as a missing one does.
        let wanted = configuration_keys.filter(|keys| !keys.is_empty());
        if let (Ok(entries), Some(wanted)) = (&mut entries, wanted) {
            let wanted: HashSet<String> = wanted.into_iter().collect();
            entries.retain(|entry| wanted.contains(&entry.name));
        }
        let base = DescribeConfigsResult { resource_type, resource_name, ..DescribeConfigsResult::default() };
        match entries {
            Ok(configs) => DescribeConfigsResult { configs, ..base },
            Err(ApiError { code, message }) => {
                DescribeConfigsResult { error_code: code.code(), error_message: message, ..base }
            }
        }
    }
}

impl Handler for DescribeConfigsHandler {
    type Request = DescribeConfigsRequest;

    const VERSIONS: VersionRange = DescribeConfigsRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: DescribeConfigsRequest,
    ) -> PendingResponse<DescribeConfigsResponse> {
        let view = ConfigView::of(&self.cluster);
        let detail = Detail {
            synonyms: request.include_synonyms,
            documentation: request.include_documentation && context.version >= 3,
        };
        let mut resources = request.resources;
        self.describe_slow(&mut resources).unwrap_or_else(|| {
            PendingResponse::ready(self.results(&view, resources, detail, context.version))
        })
    }
}

fn response(results: Vec<DescribeConfigsResult>) -> Response<DescribeConfigsResponse> {
    Response::Message(DescribeConfigsResponse { throttle_time_ms: 0, results })
}

fn too_much(resource: DescribeConfigsResource) -> DescribeConfigsResult {
    let DescribeConfigsResource { resource_type, resource_name, .. } = resource;
    let reason = "the request asks for too much at once; ask for fewer resources".to_owned();
    DescribeConfigsResult {
        error_code: ErrorCode::PolicyViolation.code(),
        error_message: Some(reason),
        resource_type,
        resource_name,
        configs: Vec::new(),
    }
}

/// The approximate memory size of an entry.
fn weight(entry: &DescribeConfigsResourceResult) -> usize {
    let text = |text: &Option<String>| text.as_ref().map_or(0, String::len);
    let synonyms = entry.synonyms.iter();
    let synonyms = synonyms.map(|s| size_of::<DescribeConfigsSynonym>() + s.name.len() + text(&s.value));
    let own = entry.name.len() + text(&entry.value) + text(&entry.documentation);
    size_of::<DescribeConfigsResourceResult>() + own + synonyms.sum::<usize>()
}

#[cfg(test)]
#[path = "describe_configs_test.rs"]
mod tests;
