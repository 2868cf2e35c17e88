//! Upgrades features (KIP-584), and unregisters brokers.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use klamm_protocol::messages::update_features_request::FeatureUpdateKey;
use klamm_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, UnregisterBrokerRequest, UpdateFeaturesRequest,
};
use klamm_types::BrokerId;

use super::Admin;
use crate::error::{ApiError, ClientError};

/// A feature of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureDescription {
    pub name: String,
    /// The finalized level; 0 if the feature is off.
    pub level: i16,
    /// The levels that all active brokers support.
    pub supported: RangeInclusive<i16>,
}

/// The requests that upgrade features after a rolling upgrade, and unregister a broker that has left.
#[derive(Clone, Debug)]
pub struct LifecycleAdmin(Admin);

impl LifecycleAdmin {
    pub fn new(admin: Admin) -> Self {
        Self(admin)
    }

    /// Removes the registration of a broker.
    pub async fn unregister_broker(&self, id: BrokerId) -> Result<(), ClientError> {
        let response = self.0.change(&UnregisterBrokerRequest { broker_id: id.0 }).await?;
        Ok(ApiError::check(response.error_code, response.error_message.as_deref())?)
    }

    /// The features by name. Asks every active broker, since their programs differ during a rolling upgrade.
    pub async fn describe_features(&self) -> Result<Vec<FeatureDescription>, ClientError> {
        let mut responses = Vec::new();
        for broker in self.0.describe_cluster().await?.brokers.iter().filter(|broker| !broker.is_fenced) {
            responses.push(api_versions(&self.0, broker.id).await?);
        }
        Ok(merge(&responses))
    }

    /// Raises features to these levels, all or none. With `validate_only`, only checks that the cluster would.
    pub async fn upgrade_features(
        &self,
        levels: &[(String, i16)],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let updates = levels.iter().map(|(name, level)| FeatureUpdateKey {
            feature: name.clone(),
            max_version_level: *level,
            ..FeatureUpdateKey::default()
        });
        let request = UpdateFeaturesRequest {
            timeout_ms: self.0.timeout_ms(),
            feature_updates: updates.collect(),
            validate_only,
        };
        let response = self.0.change(&request).await?;
        ApiError::check(response.error_code, response.error_message.as_deref())?;
        for result in response.results {
            ApiError::check(result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    }
}

pub(super) async fn api_versions(
    admin: &Admin,
    broker: BrokerId,
) -> Result<ApiVersionsResponse, ClientError> {
    let request = ApiVersionsRequest {
        client_software_name: "klamm".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..ApiVersionsRequest::default()
    };
    let response = admin.cluster.broker(broker).await?.call(&request).await?;
    ApiError::check(response.error_code, None)?;
    Ok(response)
}

/// Takes the finalized levels from the newest response, and the supported levels that all responses have in common.
fn merge(responses: &[ApiVersionsResponse]) -> Vec<FeatureDescription> {
    let newest = responses.iter().max_by_key(|response| response.finalized_features_epoch);
    let finalized = newest.iter().flat_map(|response| &response.finalized_features);
    let levels: BTreeMap<_, _> =
        finalized.map(|feature| (&feature.name, feature.max_version_level)).collect();
    let mut ranges: BTreeMap<&String, Vec<(i16, i16)>> = BTreeMap::new();
    for feature in responses.iter().flat_map(|response| &response.supported_features) {
        ranges.entry(&feature.name).or_default().push((feature.min_version, feature.max_version));
    }
    let describe = |(name, mut ranges): (&String, Vec<(i16, i16)>)| {
        // A broker that does not list a feature supports only level 0.
        ranges.resize(responses.len(), (0, 0));
        let (min, max) = ranges.iter().fold((0, i16::MAX), |all, one| (all.0.max(one.0), all.1.min(one.1)));
        FeatureDescription {
            name: name.clone(),
            level: levels.get(name).copied().unwrap_or(0),
            supported: min..=max,
        }
    };
    ranges.into_iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use klamm_protocol::messages::api_versions_response::{FinalizedFeatureKey, SupportedFeatureKey};

    use super::*;

    fn response(epoch: i64, level: i16, supported: &[(&str, i16, i16)]) -> ApiVersionsResponse {
        let supported = supported.iter().map(|&(name, min_version, max_version)| SupportedFeatureKey {
            name: name.to_owned(),
            min_version,
            max_version,
        });
        let finalized =
            FinalizedFeatureKey { name: "a".to_owned(), max_version_level: level, min_version_level: level };
        ApiVersionsResponse {
            supported_features: supported.collect(),
            finalized_features_epoch: epoch,
            finalized_features: vec![finalized],
            ..ApiVersionsResponse::default()
        }
    }

    #[test]
    fn the_oldest_program_limits_the_levels_and_the_newest_metadata_has_the_current_one() {
        let old = response(9, 3, &[("a", 1, 4)]);
        let new = response(8, 2, &[("a", 2, 6), ("b", 0, 1)]);
        let expected = [
            FeatureDescription { name: "a".to_owned(), level: 3, supported: 2..=4 },
            FeatureDescription { name: "b".to_owned(), level: 0, supported: 0..=0 },
        ];
        assert_eq!(merge(&[old, new]), expected);
    }
}
