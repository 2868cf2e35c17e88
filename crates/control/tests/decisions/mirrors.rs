//! Topics that mirror another cluster: their creation, their states, and the cluster's producer ids.

use klamm_control::*;
use klamm_metadata::*;
use klamm_types::MirrorState::{Aborting, Mirroring, Stopped, Stopping};
use klamm_types::*;

use crate::context::*;

const MIRROR: [(&str, &str); 2] = [(MIRROR_SOURCE, "cluster/topic"), (MIRROR_STATE, "mirroring")];

fn create(cluster: &mut Cluster, name: &str, settings: &[(&str, &str)]) -> Result<(), ErrorCode> {
    let configs = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let topic =
        NewTopic { name: name.to_owned(), replication_factor: Some(1), configs, ..NewTopic::default() };
    cluster.create(topic).map(drop).map_err(|error| error.error_code())
}

fn topic() -> ConfigResource {
    ConfigResource::Topic(name("t"))
}

#[test]
fn only_a_new_topic_with_both_settings_becomes_a_mirror() {
    let mut cluster = Cluster::new(1);
    let nameless = [(MIRROR_SOURCE, ""), MIRROR[1]];
    let stopped = [MIRROR[0], (MIRROR_STATE, "stopped")];
    for settings in [&MIRROR[..1], &MIRROR[1..], &nameless, &stopped] {
        assert_eq!(create(&mut cluster, "t", settings), Err(ErrorCode::InvalidConfig), "{settings:?}");
    }
    assert_eq!(create(&mut cluster, "__consumer_offsets", &MIRROR), Err(ErrorCode::InvalidConfig));
    create(&mut cluster, "t", &[]).expect("an ordinary topic");
    let operations =
        MIRROR.map(|(key, value)| (key.to_owned(), ConfigOperation::Set(value.to_owned()))).into();
    assert!(
        cluster.alter_config(AlterResource { resource: topic(), operations, replace_all: false }).is_err()
    );
    assert!(may_be_foreign(cluster.image.producer_ids.end()), "nothing has changed the ids");
}

#[test]
fn no_step_leads_back_once_the_cluster_may_have_written() {
    let allowed = [
        (Mirroring, vec![Mirroring, Stopping, Aborting]),
        (Stopping, MirrorState::ALL.to_vec()),
        (Aborting, vec![Aborting, Stopped]),
        (Stopped, vec![Stopped]),
    ];
    for (from, allowed) in allowed {
        for next in MirrorState::ALL {
            let mut cluster = Cluster::new(1);
            create(&mut cluster, "t", &MIRROR).expect("a mirror");
            let mut set =
                |state: MirrorState| cluster.set_config(topic(), MIRROR_STATE, state.as_str()).is_ok();
            assert!(set(Stopping) && set(from));
            assert_eq!(set(next), allowed.contains(&next), "{from} to {next}");
        }
    }
}

#[test]
fn a_mirror_keeps_its_settings() {
    let mut cluster = Cluster::new(1);
    create(&mut cluster, "t", &MIRROR).expect("a mirror");
    assert!(cluster.set_config(topic(), MIRROR_SOURCE, "another").is_err());
    for (key, _) in MIRROR {
        let operations = vec![(key.to_owned(), ConfigOperation::Delete)];
        assert!(
            cluster
                .alter_config(AlterResource { resource: topic(), operations, replace_all: false })
                .is_err()
        );
    }
    let replaced = AlterResource { resource: topic(), operations: Vec::new(), replace_all: true };
    cluster.alter_config(replaced).expect("AlterConfigs works on a mirror");
    let kept = MirrorSettings { source: MIRROR[0].1, state: Mirroring };
    assert_eq!(cluster.image.mirror(&name("t")), Some(kept));
}

#[test]
fn only_a_new_topic_becomes_a_recovery_and_it_stays_one() {
    let recovery = (RECOVERY_SOURCE, "id");
    let mut cluster = Cluster::new(1);
    assert_eq!(create(&mut cluster, "t", &[recovery, MIRROR[0], MIRROR[1]]), Err(ErrorCode::InvalidConfig));
    assert_eq!(create(&mut cluster, "__consumer_offsets", &[recovery]), Err(ErrorCode::InvalidConfig));
    create(&mut cluster, "u", &[]).expect("an ordinary topic");
    assert!(cluster.set_config(ConfigResource::Topic(name("u")), RECOVERY_SOURCE, "id").is_err());
    create(&mut cluster, "t", &[recovery]).expect("a recovery");
    assert!(cluster.set_config(topic(), RECOVERY_SOURCE, "another").is_err());
    let replaced = AlterResource { resource: topic(), operations: Vec::new(), replace_all: true };
    cluster.alter_config(replaced).expect("AlterConfigs works on a recovery");
    assert_eq!(cluster.image.admit_to_mirror(&name("t"), ProducerId::NONE), Err(MirrorRefusal::Recovery));
    assert!(may_be_foreign(cluster.image.producer_ids.end()), "the ids are unchanged");
}

/// Redpanda #31659 and #28295: the ids changed after the topic had become writable.
#[test]
fn the_first_mirror_comes_with_new_producer_ids() {
    let mut cluster = Cluster::new(1);
    create(&mut cluster, "t", &MIRROR).expect("a mirror");
    let first = cluster.image.producer_ids.end();
    assert!(MIRROR_PRODUCER_IDS.contains(&first.0), "{first}");
    create(&mut cluster, "u", &MIRROR).expect("a mirror");
    assert_eq!(cluster.image.producer_ids.end(), first);
}

const FIRST: PartitionId = PartitionId(0);

fn with_mirror() -> (Cluster, TopicId) {
    let mut cluster = Cluster::new(1);
    create(&mut cluster, "t", &MIRROR).expect("a mirror");
    let id = cluster.image.topics.topic_by_name(&name("t")).expect("the topic").id;
    (cluster, id)
}

fn write(cluster: &mut Cluster, key: MirrorKey<'_>, value: &str) -> Result<(), ErrorCode> {
    let result = cluster.set_config(ConfigResource::Planner, &format!("mirror/{key}"), value);
    result.map_err(|error| error.error_code())
}

#[test]
fn a_partitions_record_takes_only_the_next_version_and_ends_with_the_mirror() {
    let (mut cluster, id) = with_mirror();
    let key = MirrorKey::Partition(id, FIRST);
    assert_eq!(write(&mut cluster, key, "version=1 deleted=3..5 epoch=99"), Ok(()));
    assert_eq!(write(&mut cluster, key, "version=1"), Err(ErrorCode::InvalidUpdateVersion));
    assert_eq!(write(&mut cluster, key, "nonsense"), Err(ErrorCode::PolicyViolation));
    cluster.set_config(topic(), MIRROR_STATE, "aborting").expect("a forced stop");
    assert_eq!(write(&mut cluster, key, "version=2 stopped=9"), Ok(()));
    assert_eq!(cluster.image.mirror_entry(key), Some("version=1 deleted=3..5"));
}

#[test]
fn a_restart_begins_a_leader_epoch_but_only_while_mirroring() {
    let (mut cluster, id) = with_mirror();
    let key = MirrorKey::Partition(id, FIRST);
    let epoch = |cluster: &Cluster| cluster.image.topics.partition(id, FIRST).map(|it| it.leader_epoch);
    let before = epoch(&cluster);
    assert_eq!(write(&mut cluster, key, "version=1 restarts=1"), Ok(()));
    let restarted = epoch(&cluster);
    assert!(restarted > before);
    assert_eq!(write(&mut cluster, key, "version=2 restarts=1"), Ok(()));
    for state in [Stopping, Stopped] {
        cluster.set_config(topic(), MIRROR_STATE, state.as_str()).expect("a stop");
        assert_eq!(write(&mut cluster, key, "version=3 restarts=2"), Err(ErrorCode::PolicyViolation));
    }
    let recorded = cluster.image.mirrored_partition(id, FIRST).and_then(|it| it.restart_epoch);
    assert_eq!((epoch(&cluster), recorded), (restarted, restarted));
}

#[test]
fn the_record_outlasts_the_trash_and_goes_with_the_last_copy() {
    let (mut cluster, id) = with_mirror();
    let fact = |source| MirrorKey::Fact { source, name: "group/g" };
    for key in [MirrorKey::Partition(id, FIRST), fact("cluster")] {
        assert_eq!(write(&mut cluster, key, "version=1"), Ok(()));
        assert_eq!(write(&mut cluster, key, "version=1"), Err(ErrorCode::InvalidUpdateVersion));
    }
    assert_eq!(write(&mut cluster, fact("not-mirrored"), "moved"), Ok(()));
    assert!(ClusterStateKey::Mirror.survives_restore());
    let sequence = cluster.image.trash.next_sequence();
    let trashed = MetadataRecord::TopicTrashed { id, sequence, deleted_at: None };
    for (record, kept) in [(trashed, 2), (MetadataRecord::TopicPurged { id }, 0)] {
        cluster.commit(ControlResult::atomic(vec![record], ()));
        let expired = ReplicationControl::new(&cluster.image, &cluster.config).expire_trash(None);
        cluster.commit(expired);
        assert_eq!(cluster.image.mirror_entries("").count(), kept);
    }
}

#[test]
fn a_cutover_keeps_the_facts_of_its_source_until_it_is_removed() {
    let (mut cluster, id) = with_mirror();
    let fact = |name| MirrorKey::Fact { source: "cluster", name };
    for name in ["cutover/t", "principal/User:app"] {
        assert_eq!(write(&mut cluster, fact(name), "t"), Ok(()));
    }
    let kept = |cluster: &mut Cluster| {
        let expired = ReplicationControl::new(&cluster.image, &cluster.config).expire_trash(None);
        cluster.commit(expired);
        cluster.image.mirror_entries("").count()
    };
    let sequence = cluster.image.trash.next_sequence();
    let trashed = MetadataRecord::TopicTrashed { id, sequence, deleted_at: None };
    cluster.commit(ControlResult::atomic(vec![trashed, MetadataRecord::TopicPurged { id }], ()));
    assert_eq!(kept(&mut cluster), 2);
    let key = format!("{}{}", ClusterStateKey::Mirror.text(), fact("cutover/t"));
    let operations = vec![(key, ConfigOperation::Delete)];
    let removal = AlterResource { resource: ConfigResource::Planner, operations, replace_all: false };
    assert_eq!(cluster.alter_config(removal), Ok(()));
    assert_eq!(kept(&mut cluster), 0);
}

#[test]
fn only_a_copier_turns_on_the_compaction_of_a_live_copy() {
    let (mut cluster, _) = with_mirror();
    assert!(cluster.set_config(topic(), "cleanup.policy", "compact").is_err());
    let settings = [("cleanup.policy", "compact"), MIRROR[0]];
    let operations =
        settings.map(|(key, value)| (key.to_owned(), ConfigOperation::Set(value.to_owned()))).into();
    assert_eq!(
        cluster.alter_config(AlterResource { resource: topic(), operations, replace_all: false }),
        Ok(())
    );
}
