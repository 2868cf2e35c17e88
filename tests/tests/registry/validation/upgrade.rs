//! No broker can join that would ignore schema validation.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::UpdateFeaturesRequest;
use klamm_protocol::messages::update_features_request::FeatureUpdateKey;
use klamm_tests::cluster::Cluster;

use crate::registry::harness::PATIENCE;

const FEATURE: &str = "klamm.validation.version";

async fn lower_feature(cluster: &Cluster) -> ErrorCode {
    const SAFE_DOWNGRADE: i8 = 2;
    let update = FeatureUpdateKey {
        feature: FEATURE.to_owned(),
        max_version_level: 0,
        upgrade_type: SAFE_DOWNGRADE,
        allow_downgrade: false,
    };
    let request = UpdateFeaturesRequest { feature_updates: vec![update], ..UpdateFeaturesRequest::default() };
    ErrorCode::from_code(cluster.client().ask_any(&request, PATIENCE).await.unwrap().error_code).unwrap()
}

pub(super) async fn the_feature_cannot_be_lowered(cluster: &Cluster) {
    assert_eq!(lower_feature(cluster).await, ErrorCode::FeatureUpdateFailed);
}
