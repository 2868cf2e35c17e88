//! `klamm cluster features`, `upgrade` and `unregister`.

use klamm_client::LifecycleAdmin;
use klamm_protocol::messages::UpdateFeaturesRequest;
use klamm_protocol::messages::update_features_request::FeatureUpdateKey;
use klamm_tests::cluster::{Cluster, wait_for};
use serde_json::json;

use super::verbs::Verbs;
use crate::cluster::{SECOND, three};

/// The message of a command that ends with the exit code for wrong usage.
async fn refusal(verbs: &Verbs, line: &str) -> String {
    let output = verbs.run(&line.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(output.status.code(), Some(2), "{line}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

pub(super) async fn a_feature_is_upgraded_only_when_that_is_confirmed(cluster: &Cluster) {
    const SAFE_DOWNGRADE: i8 = 2;
    let verbs = Verbs::at(cluster, 1);
    let downgrade = FeatureUpdateKey {
        feature: "transaction.version".to_owned(),
        max_version_level: 1,
        upgrade_type: SAFE_DOWNGRADE,
        allow_downgrade: false,
    };
    let request =
        UpdateFeaturesRequest { feature_updates: vec![downgrade], ..UpdateFeaturesRequest::default() };
    assert_eq!(cluster.client().ask_any(&request, 60 * SECOND).await.unwrap().error_code, 0);
    let at = |level: i16| json!({"feature": "transaction.version", "level": level, "supported_min": 0, "supported_max": 2});
    let change =
        |applied: bool| [json!({"feature": "transaction.version", "from": 1, "to": 2, "applied": applied})];

    assert_eq!(verbs.rows("cluster upgrade --dry-run").await, change(false));
    assert!(refusal(&verbs, "cluster upgrade").await.contains("--yes"));
    assert!(refusal(&verbs, "cluster upgrade metadata.version=5 --yes").await.contains("not an upgrade"));
    assert!(verbs.rows("cluster features").await.contains(&at(1)));
    assert_eq!(verbs.rows("cluster upgrade transaction.version=2 --yes").await, change(true));
    assert!(verbs.rows("cluster features").await.contains(&at(2)));
    assert!(verbs.rows("cluster upgrade --yes").await.is_empty());

    // `kafka-features.sh upgrade --release-version` also names the features that are always on.
    let fixed = [("eligible.leader.replicas.version".to_owned(), 1), ("kraft.version".to_owned(), 1)];
    LifecycleAdmin::new(cluster.admin()).upgrade_features(&fixed, false).await.unwrap();
}

#[tokio::test]
async fn a_broker_that_runs_or_has_replicas_is_unregistered_only_by_force() {
    let mut cluster = Cluster::start(&three().with_long_timeouts()).await.unwrap();
    let verbs = Verbs::at(&cluster, 1);
    verbs.rows("topic create orders -p 2 -r 3").await;
    assert!(refusal(&verbs, "cluster unregister 9").await.contains("there is no broker 9"));
    assert!(refusal(&verbs, "cluster unregister 3").await.contains("is active"));

    cluster.node(3).terminate(60 * SECOND).await.unwrap();
    let fenced = wait_for("broker 3 is fenced", 60 * SECOND, async || {
        let message = refusal(&verbs, "cluster unregister 3").await;
        if message.contains("still has 2 replicas") { Ok(()) } else { Err(message) }
    });
    fenced.await.unwrap();
    let result = |applied: bool| [json!({"broker": 3, "replicas": 2, "applied": applied})];
    assert_eq!(verbs.rows("cluster unregister 3 --force --dry-run").await, result(false));
    assert_eq!(verbs.rows("cluster unregister 3 --force").await, result(true));
    let gone = wait_for("broker 3 is not listed", 60 * SECOND, async || {
        let brokers = verbs.rows("cluster brokers").await;
        if brokers.len() == 2 { Ok(()) } else { Err(format!("{brokers:?}")) }
    });
    gone.await.unwrap();
}
