//! The reservations of schema registries: each id is granted once, and a marked topic is copied to the store.

use klamm_control::*;
use klamm_metadata::*;

use crate::context::*;

fn set(cluster: &mut Cluster, fact: RegistryFact<'_>) -> Result<(), ConfigError> {
    cluster.set_config(ConfigResource::Planner, &fact.key(), &fact.value())
}

fn reserve(cluster: &mut Cluster, topic: &str, context: &str, id: u32) -> Result<(), ConfigError> {
    set(cluster, RegistryFact::HighestId { topic, context, id })
}

#[test]
fn an_id_is_granted_once_in_each_context_and_only_above_the_floor() {
    let mut cluster = Cluster::new(1);
    assert_eq!(reserve(&mut cluster, "t", ".", 5), Ok(()));
    for id in [4, 5] {
        assert_eq!(reserve(&mut cluster, "t", ".", id), Err(ConfigError::SchemaIdTaken { highest: 5 }));
    }
    assert_eq!(reserve(&mut cluster, "t", ".other", 1), Ok(()));
    assert_eq!(reserve(&mut cluster, "t2", ".", 1), Ok(()));
    assert_eq!(cluster.image.highest_schema_ids("t").collect::<Vec<_>>(), [(".", 5), (".other", 1)]);
    assert!(matches!(reserve(&mut cluster, "t", &".".repeat(2_000), 1), Err(ConfigError::Rejected(_))));

    assert!(matches!(set(&mut cluster, RegistryFact::Floor(100)), Err(ConfigError::Rejected(_))));
    cluster.commit(ControlResult::atomic(vec![RegistryFact::Floor(100).into()], ()));
    for context in [".", ".new"] {
        assert_eq!(
            reserve(&mut cluster, "t", context, 100),
            Err(ConfigError::SchemaIdTaken { highest: 100 })
        );
        assert_eq!(reserve(&mut cluster, "t", context, 101), Ok(()));
    }
}

#[test]
fn the_ids_outlive_their_topic_and_its_copying_does_not() {
    let mut cluster = Cluster::new(1);
    let id = cluster.topic("t", 1, &[&[1]]);
    let wide = cluster.topic("wide", 1, &[&[1], &[1]]);
    assert!(!is_always_copied(&cluster.image, &name("t")));
    assert_eq!(
        set(&mut cluster, RegistryFact::Topic { name: "t", id: wide }),
        Err(ConfigError::UnknownTopic)
    );
    let refused = set(&mut cluster, RegistryFact::Topic { name: "wide", id: wide });
    assert!(matches!(refused, Err(ConfigError::Rejected(_))));
    assert_eq!(set(&mut cluster, RegistryFact::Topic { name: "t", id }), Ok(()));
    assert_eq!(reserve(&mut cluster, "t", ".", 5), Ok(()));
    assert!(is_always_copied(&cluster.image, &name("t")));

    cluster.commit(ControlResult::atomic(vec![MetadataRecord::TopicDeleted { id }], ()));
    cluster.topic("t", 1, &[&[1]]);
    assert!(!is_always_copied(&cluster.image, &name("t")));
    assert_eq!(reserve(&mut cluster, "t", ".", 1), Err(ConfigError::SchemaIdTaken { highest: 5 }));
}

#[test]
fn a_stray_id_is_not_granted_and_one_of_an_earlier_release_is_replaced() {
    let mut cluster = Cluster::new(1);
    let id = 2_147_483_647;
    assert!(matches!(reserve(&mut cluster, "t", ".", id), Err(ConfigError::Rejected(_))));
    let stray = RegistryFact::HighestId { topic: "t", context: ".", id };
    cluster.commit(ControlResult::atomic(vec![stray.into()], ()));
    assert_eq!(reserve(&mut cluster, "t", ".", 7), Ok(()));
    assert_eq!(reserve(&mut cluster, "t", ".", 7), Err(ConfigError::SchemaIdTaken { highest: 7 }));
}
