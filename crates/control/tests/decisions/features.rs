//! Feature levels.

use klamm_control::*;
use klamm_metadata::*;
use klamm_types::{ErrorCode, QuorumId};

use crate::context::*;

fn range(name: &str, level_min: u16, level_max: u16) -> FeatureRange {
    FeatureRange { name: name.to_owned(), level_min, level_max }
}

fn cluster() -> Cluster {
    let mut cluster = Cluster::empty();
    cluster.config.features = vec![range("group.version", 1, 2), range(METADATA_VERSION, 1, 3)];
    cluster.start(1);
    cluster
}

fn update(name: &str, level: u16, kind: FeatureUpdateKind) -> FeatureUpdate {
    FeatureUpdate { name: name.to_owned(), level, kind }
}

#[test]
fn a_new_cluster_starts_at_the_highest_levels() {
    let mut cluster = cluster();
    let result = FeatureControl::new(&cluster.image, &cluster.config).bootstrap(QuorumId([1; 16]));
    cluster.commit(result);
    assert_eq!(cluster.image.quorum_id, Some(QuorumId([1; 16])));
    assert_eq!(
        cluster.image.features.levels().collect::<Vec<_>>(),
        [("group.version", 2), (METADATA_VERSION, 3)]
    );
}

/// All stored levels of `metadata.version`, also from before quorums had ids.
#[test]
fn older_metadata_is_migrated_in_one_entry_and_is_not_finalized() {
    for level in 1..=8 {
        let mut cluster = Cluster::empty();
        let old = MetadataRecord::FeatureLevelSet { name: METADATA_VERSION.to_owned(), level };
        cluster.commit(ControlResult::atomic(vec![old], ()));
        let bootstrap = |cluster: &Cluster| {
            FeatureControl::new(&cluster.image, &cluster.config).bootstrap(QuorumId([7; 16]))
        };
        assert_eq!(bootstrap(&cluster).into_entries().0.len(), 1);
        cluster.commit(bootstrap(&cluster));
        let mut expected = MIGRATED_LEVELS;
        expected.sort_unstable();
        assert_eq!(cluster.image.features.levels().collect::<Vec<_>>(), expected);
        assert_eq!(cluster.image.quorum_id, Some(QuorumId([7; 16])));
        assert_eq!(cluster.image.configs.resource(&ConfigResource::Planner), None, "the planner stays off");

        let lowered = [update(SHARE_VERSION, 0, FeatureUpdateKind::SafeDowngrade)];
        let lowered = FeatureControl::new(&cluster.image, &cluster.config).update_features(&lowered);
        cluster.commit(lowered.unwrap());
        assert!(bootstrap(&cluster).records.is_empty(), "a feature that was turned off stays off");
    }
}

#[test]
fn feature_levels_change_when_all_nodes_support_them() {
    use FeatureUpdateKind::{SafeDowngrade, UnsafeDowngrade, Upgrade};
    let mut cluster = cluster();
    let mut apply = |updates: &[FeatureUpdate]| {
        let result = FeatureControl::new(&cluster.image, &cluster.config).update_features(updates);
        result.map(|result| cluster.commit(result)).map_err(|error| error.error_code())
    };
    let both = [update("group.version", 1, Upgrade), update(METADATA_VERSION, 2, Upgrade)];
    assert_eq!(apply(&both), Ok(vec!["group.version".to_owned(), METADATA_VERSION.to_owned()]));
    assert_eq!(apply(&both), Ok(vec![]), "they are there already");
    let invalid = Err(ErrorCode::InvalidUpdateVersion);
    assert_eq!(apply(&[update("group.version", 3, Upgrade)]), invalid);
    assert_eq!(apply(&[update("no.such.thing", 1, Upgrade)]), invalid);
    assert_eq!(apply(&[update("group.version", 2, SafeDowngrade)]), invalid);
    assert_eq!(apply(&[update("group.version", 0, Upgrade)]), invalid);
    assert_eq!(apply(&[update(METADATA_VERSION, 1, UnsafeDowngrade)]), Err(ErrorCode::FeatureUpdateFailed));
    let twice = [update("group.version", 2, Upgrade), update("group.version", 2, Upgrade)];
    assert_eq!(apply(&twice), Err(ErrorCode::InvalidRequest));
    assert_eq!(apply(&[update("group.version", 0, SafeDowngrade)]), Ok(vec!["group.version".to_owned()]));
    assert_eq!(cluster.image.features.level("group.version"), 0);
}

#[test]
fn one_old_broker_holds_a_level_back() {
    let mut cluster = cluster();
    let mut old = cluster.register_request(2, RecoveryVerdict::Clean);
    old.features = vec![range(METADATA_VERSION, 1, 2)];
    cluster.register(&old).expect("nothing is finalized");
    let update = |name, level| {
        let updates = [update(name, level, FeatureUpdateKind::Upgrade)];
        FeatureControl::new(&cluster.image, &cluster.config)
            .update_features(&updates)
            .map(|result| result.response)
    };
    assert_eq!(update(METADATA_VERSION, 2), Ok(vec![METADATA_VERSION.to_owned()]));
    let held =
        |name: &str, level| FeatureError::UnsupportedByBroker { broker: b(2), name: name.to_owned(), level };
    assert_eq!(update(METADATA_VERSION, 3), Err(held(METADATA_VERSION, 3)));
    assert_eq!(update("group.version", 1), Err(held("group.version", 1)));
}

#[test]
fn a_new_cluster_is_finalized_and_stays_so() {
    let mut cluster = Cluster::empty();
    let result = FeatureControl::new(&cluster.image, &cluster.config).bootstrap(QuorumId([1; 16]));
    cluster.commit(result);
    assert!(cluster.image.features.is_finalized_for_0_7());
    let control = FeatureControl::new(&cluster.image, &cluster.config);
    for name in [KLAMM_VERSION, "klamm.acl.version", "klamm.deletion.version", "klamm.validation.version"] {
        let result = control.update_features(&[update(name, 0, FeatureUpdateKind::UnsafeDowngrade)]);
        assert!(matches!(result, Err(FeatureError::Irreversible { .. })), "{name}");
    }
}

#[test]
fn finalizing_needs_all_brokers_and_drops_the_minimum_of_one_for_schemas() {
    let mut cluster = Cluster::new(3);
    for topic in ["_schemas", "orders"] {
        cluster.topic(topic, 1, &[&[1, 2, 3]]);
    }
    let finalize = |cluster: &Cluster| {
        let updates = [update(KLAMM_VERSION, 1, FeatureUpdateKind::Upgrade)];
        FeatureControl::new(&cluster.image, &cluster.config).update_features(&updates)
    };
    cluster.fence(3);
    assert_eq!(finalize(&cluster).err(), Some(FeatureError::BrokerDown { broker: b(3) }));
    cluster.restart(3, RecoveryVerdict::Clean);
    cluster.commit(finalize(&cluster).unwrap());
    let minimum =
        |topic| cluster.image.configs.value(&ConfigResource::Topic(name(topic)), MIN_INSYNC_REPLICAS);
    assert_eq!(["_schemas", "orders"].map(minimum), [None, Some("1")]);
}
