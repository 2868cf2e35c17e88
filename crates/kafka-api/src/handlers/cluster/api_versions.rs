//! ApiVersions (18): the APIs and versions that this listener serves, and the features of the cluster.
//!
//! The list is built from the table of handlers, so it matches what is served, except for Produce ([`advertise`]).
//! The response to an unsupported version uses the layout of version 0, since the client may not be able to read
//! another one. It has the error UNSUPPORTED_VERSION and only the version range of this API (KIP-511).

use std::sync::Arc;

use klamm_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use klamm_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use klamm_protocol::{
    ApiKey, ApiMessage, EncodeError, Encoded, VersionRange, Writer, encode_response_header,
};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{ApiTable, ApiTableBuilder, Handler, PendingResponse, Response};
use crate::errors::{ApiVersionsError, TableError};

/// First version whose clients can read features with a minimum level of 0 (KAFKA-17011). Older clients do not get
/// these features.
const FEATURES_FROM_LEVEL_0_SINCE: i16 = 4;

/// The `node_id` of a request that does not name a node.
const NODE_UNKNOWN: i32 = -1;

/// A feature that this build supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SupportedFeature {
    /// For example `metadata.version`.
    pub name: String,
    pub level_min: i16,
    pub level_max: i16,
}

/// A feature level that the cluster has finalized: all nodes use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinalizedFeature {
    pub name: String,
    pub level: i16,
}

/// The features for an ApiVersions response (KIP-584).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Features {
    pub supported: Vec<SupportedFeature>,
    pub finalized: Vec<FinalizedFeature>,
    /// The metadata offset as of which `finalized` is valid; -1 if no metadata is known yet.
    pub finalized_epoch: i64,
}

/// Provides the features for each ApiVersions request, so it must respond from memory.
pub trait FeatureSource: Send + Sync {
    fn features(&self) -> Features;

    /// Whether a client that wants this node has reached the right one (KIP-1242). A source that does not know the
    /// node's identity accepts every request.
    fn is_node(&self, _cluster_id: &str, _node_id: i32) -> bool {
        true
    }
}

impl ApiTableBuilder {
    /// Adds ApiVersions, which reports all rows including its own, and the features from `features`.
    pub fn build(self, features: Arc<dyn FeatureSource>) -> Result<ApiTable, TableError> {
        let mut advertised: Vec<_> = self.rows().map(|row| advertise(row.key, row.versions)).collect();
        advertised.push(advertise(ApiKey::ApiVersions, ApiVersionsHandler::VERSIONS));
        advertised.sort_unstable_by_key(|api| api.api_key);
        self.handler(ApiVersionsHandler::new(advertised, features)).finish()
    }
}

/// The versions of an API that clients see. Produce is advertised from version 0 on, although versions below 3 are
/// rejected: librdkafka assumes that a broker without them cannot compress (KAFKA-18659).
pub(crate) fn advertise(key: ApiKey, versions: VersionRange) -> ApiVersion {
    let min_version = if key == ApiKey::Produce { 0 } else { versions.min() };
    ApiVersion { api_key: key.code(), min_version, max_version: versions.max() }
}

/// Created by [`ApiTableBuilder::build`] from the rows of the table.
pub(crate) struct ApiVersionsHandler {
    advertised: Vec<ApiVersion>,
    features: Arc<dyn FeatureSource>,
}

impl ApiVersionsHandler {
    pub(crate) fn new(advertised: Vec<ApiVersion>, features: Arc<dyn FeatureSource>) -> Self {
        Self { advertised, features }
    }

    /// A request must be well-formed, and meant for this node.
    fn check(&self, version: i16, request: &ApiVersionsRequest) -> Result<(), ApiVersionsError> {
        let names_are_valid = version < 3
            || (is_software_name(&request.client_software_name)
                && is_software_name(&request.client_software_version));
        match (request.cluster_id.as_deref(), request.node_id) {
            _ if !names_are_valid => Err(ApiVersionsError::InvalidSoftwareName),
            (None, NODE_UNKNOWN) => Ok(()),
            (None, _) | (Some(_), NODE_UNKNOWN) => Err(ApiVersionsError::IncompleteIdentity),
            (Some(cluster_id), node_id) if self.features.is_node(cluster_id, node_id) => Ok(()),
            (Some(_), _) => Err(ApiVersionsError::Misrouted),
        }
    }

    fn response(&self, version: i16) -> ApiVersionsResponse {
        let Features { mut supported, finalized, finalized_epoch } = self.features.features();
        if version < FEATURES_FROM_LEVEL_0_SINCE {
            supported.retain(|feature| feature.level_min > 0);
        }
        ApiVersionsResponse {
            api_keys: self.advertised.clone(),
            supported_features: supported.into_iter().map(supported_key).collect(),
            finalized_features_epoch: finalized_epoch,
            finalized_features: finalized.into_iter().map(finalized_key).collect(),
            ..ApiVersionsResponse::default()
        }
    }
}

fn supported_key(feature: SupportedFeature) -> SupportedFeatureKey {
    SupportedFeatureKey { name: feature.name, min_version: feature.level_min, max_version: feature.level_max }
}

fn finalized_key(feature: FinalizedFeature) -> FinalizedFeatureKey {
    // Kafka returns the finalized level as both ends of the range.
    let FinalizedFeature { name, level } = feature;
    FinalizedFeatureKey { name, max_version_level: level, min_version_level: level }
}

impl Handler for ApiVersionsHandler {
    type Request = ApiVersionsRequest;

    const VERSIONS: VersionRange = ApiVersionsRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: ApiVersionsRequest,
    ) -> PendingResponse<ApiVersionsResponse> {
        let response = match self.check(context.version, &request) {
            Ok(()) => {
                context.software.set(&request.client_software_name, &request.client_software_version);
                tracing::debug!(
                    listener = %context.listener, software = context.software.name(),
                    software_version = context.software.version(), "client asks for the API versions"
                );
                self.response(context.version)
            }
            Err(rejection) => {
                ApiVersionsResponse { error_code: rejection.code() as i16, ..ApiVersionsResponse::default() }
            }
        };
        PendingResponse::ready(Response::Message(response))
    }
}

/// ASCII letters and digits, with `-` and `.` only between them.
fn is_software_name(name: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    let is_outer = |byte: Option<u8>| byte.is_some_and(|byte| byte.is_ascii_alphanumeric());
    is_outer(name.bytes().next()) && is_outer(name.bytes().next_back()) && name.bytes().all(inner)
}

/// The response to an ApiVersions request of an unsupported version.
///
/// # Errors
/// None in practice, since the layout can encode the response.
pub(crate) fn answer_to_unknown_version(correlation_id: i32) -> Result<Encoded, EncodeError> {
    const LAYOUT: i16 = 0;
    let versions = ApiVersionsHandler::VERSIONS;
    let own = ApiVersion {
        api_key: ApiKey::ApiVersions.code(),
        min_version: versions.min(),
        max_version: versions.max(),
    };
    let response = ApiVersionsResponse {
        error_code: ApiVersionsError::UnknownVersion.code() as i16,
        api_keys: vec![own],
        ..ApiVersionsResponse::default()
    };
    let mut writer = Writer::framed();
    encode_response_header(ApiKey::ApiVersions, LAYOUT, correlation_id, &mut writer)?;
    response.encode_into(LAYOUT, &mut writer)?;
    writer.finish()
}

#[cfg(test)]
mod tests {
    use klamm_metadata::supported_features;
    use klamm_protocol::ErrorCode;

    use super::*;
    use crate::fixtures::cluster::TestCluster;
    use crate::handlers::cluster::features::ClusterFeatures;

    #[test]
    fn a_client_that_wanted_another_node_is_sent_back_to_its_bootstrap_servers() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        let features = ClusterFeatures::new(test.cluster(), supported_features());
        let handler = ApiVersionsHandler::new(Vec::new(), Arc::new(features));
        let check = |cluster_id: Option<&str>, node_id| {
            let request = ApiVersionsRequest {
                client_software_name: "a".to_owned(),
                client_software_version: "1".to_owned(),
                cluster_id: cluster_id.map(str::to_owned),
                node_id,
            };
            handler.check(5, &request).map_err(ApiVersionsError::code)
        };
        assert_eq!(check(None, -1), Ok(()));
        assert_eq!(check(Some("cluster"), 1), Ok(()));
        assert_eq!(check(Some("cluster"), 2), Err(ErrorCode::RebootstrapRequired));
        assert_eq!(check(Some("Cluster"), 1), Err(ErrorCode::RebootstrapRequired));
        assert_eq!(check(Some("cluster"), -1), Err(ErrorCode::InvalidRequest));
        assert_eq!(check(None, 1), Err(ErrorCode::InvalidRequest));
    }

    #[test]
    fn software_names_are_those_of_kip_511() {
        for name in ["a", "7", "apache-kafka-java", "4.4.0", "librdkafka", "a--.b"] {
            assert!(is_software_name(name), "{name}");
        }
        for name in ["", "-a", "a-", ".", "a b", "a_b", "ä", "a\n", "a/1"] {
            assert!(!is_software_name(name), "{name:?}");
        }
    }
}
