//! No topic has schema validation while the cluster may have a broker that would ignore it.

use klamm_client::NewTopic;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::UpdateFeaturesRequest;
use klamm_protocol::messages::update_features_request::FeatureUpdateKey;
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::setup;

use super::sender::{Record, Sender, code};
use super::{DECODING, KEYS, VALUES, set};
use crate::registry::harness::PATIENCE;
use crate::registry::terminal::Terminal;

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

/// Raises the feature, turns validation on for the topic of `sender`, and waits for its effect.
async fn turn_on(cluster: &Cluster, sender: &Sender) {
    let terminal = Terminal::new(&cluster.endpoint(1));
    let raised = wait_for("the feature is raised", PATIENCE, async || {
        let outcome = terminal.klamm("cluster upgrade --yes").await;
        set(cluster, sender.at.topic.as_str(), VALUES)
            .await
            .map_err(|error| format!("{error} after {outcome:?}"))
    });
    raised.await.unwrap();
    let applied = wait_for("the leader refuses a record", PATIENCE, async || {
        let response = sender.send(&[Record::from_value("plain")]).await;
        if code(&response) == ErrorCode::InvalidRecord { Ok(()) } else { Err(format!("{response:?}")) }
    });
    applied.await.unwrap();
}

pub(super) async fn the_settings_need_a_feature_which_stays_while_they_are_used(cluster: &Cluster) {
    assert_eq!(lower_feature(cluster).await, ErrorCode::None);
    let sender = Sender::create(cluster, "early", &[(VALUES.0, "false")]).await;
    sender.assert_accepts(Record::from_value("plain")).await;
    for setting in [KEYS, VALUES, DECODING] {
        let error = set(cluster, "early", setting).await.unwrap_err();
        assert!(error.contains(FEATURE) && error.contains("klamm cluster upgrade"), "{error}");
    }
    let topic = NewTopic { configs: setup::configs(&[VALUES]), ..NewTopic::named("too-early") };
    let (_, created) = cluster.admin().create_topics(&[topic], false).await.unwrap().remove(0);
    assert_eq!(created.unwrap_err().code, ErrorCode::InvalidConfig);

    turn_on(cluster, &sender).await;
    assert_eq!(lower_feature(cluster).await, ErrorCode::FeatureUpdateFailed);
}
