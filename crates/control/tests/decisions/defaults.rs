//! Each default that deletes has one value in the cluster (`one-default-holds`).

use std::collections::BTreeSet;

use klamm_control::*;
use klamm_metadata::*;
use klamm_types::{BrokerEpoch, Offset, QuorumId};

use crate::context::*;

const RETENTION: &str = "log.retention.ms";
const BUILT_IN: &str = "604800000";
/// The value of a file that lacks the line.
const OMITTED: &str = "";
const ALL: ConfigResource = ConfigResource::BrokerDefault;
/// A broker that never reports its file.
const SILENT: i32 = 9;

/// A cluster whose brokers' files have only one setting.
struct Files {
    cluster: Cluster,
    setting: &'static str,
}

impl Files {
    /// The brokers from 1 on have these `values`.
    fn without_topic(setting: &'static str, values: &[&str]) -> Self {
        let mut files = Self { cluster: Cluster::new(2), setting };
        files.start_all(values);
        files
    }

    fn new(setting: &'static str, values: &[&str]) -> Self {
        let mut files = Self::without_topic(setting, values);
        files.create_topic();
        files
    }

    /// A cluster from before it stored values of its own. It stores none until [`SILENT`] is removed.
    fn migrating(setting: &'static str, values: &[&str]) -> Self {
        let mut files = Self::without_topic(setting, &[]);
        files.cluster.start(SILENT);
        files.start_all(values);
        files.create_topic();
        files
    }

    fn create_topic(&mut self) {
        self.cluster.topic("t", 1, &[&[1, 2]]);
        self.unset(ConfigResource::Topic(name("t")));
        self.reconcile();
    }

    fn file(&self, value: &str) -> BrokerFile {
        BrokerFile::new(|name| (name == self.setting && value != OMITTED).then_some(value))
    }

    fn report(&self, id: i32, epoch: BrokerEpoch, value: &str) -> ControlResult<()> {
        DefaultsControl::new(&self.cluster.image).report(b(id), epoch, self.file(value), &self.cluster.config)
    }

    fn start(&mut self, id: i32, value: &str) {
        let cluster = &mut self.cluster;
        if cluster.image.cluster.broker(b(id)).is_none() {
            let request = cluster.register_request(id, RecoveryVerdict::Clean);
            cluster.register(&request).expect("the id is free");
        }
        self.cluster.commit(self.report(id, self.cluster.epoch(id), value));
        self.reconcile();
    }

    fn remove(&mut self, id: i32) {
        let cluster = &mut self.cluster;
        let control =
            ClusterControl::new(&cluster.image, &cluster.config, cluster.next_offset(), cluster.now);
        let removal = control.unregister(&mut cluster.liveness, b(id)).expect("it is registered");
        let before = cluster.image.cluster_defaults();
        cluster.commit(removal);
        assert_eq!(cluster.image.cluster_defaults(), before);
        self.reconcile();
    }

    /// Finalizes the upgrade to 0.7.0, after which the brokers report these `values` again.
    fn finalize(&mut self, values: &[&str]) {
        let record =
            MetadataRecord::FeatureLevelSet { name: KLAMM_VERSION.to_owned(), level: RELEASE_0_7_LEVEL };
        self.cluster.commit(ControlResult::atomic(vec![record], ()));
        self.start_all(values);
    }

    fn start_all(&mut self, values: &[&str]) {
        (1..).zip(values).for_each(|(id, value)| self.start(id, value));
    }

    fn reconcile(&mut self) {
        self.cluster.commit(DefaultsControl::new(&self.cluster.image).reconcile(&self.cluster.config));
    }

    fn set(&mut self, resource: ConfigResource, value: &str) {
        self.cluster.set_config(resource, self.setting, value).expect("the value is valid");
    }

    fn unset(&mut self, resource: ConfigResource) {
        let alter = AlterResource { resource, operations: Vec::new(), replace_all: true };
        self.cluster.alter_config(alter).expect("the resource exists");
    }

    /// A cluster with the settings that a restore keeps, whose brokers have yet to report.
    fn restored(mut self) -> Self {
        let control = RestoreControl::new(&self.cluster.image, Offset(1_000_000));
        let image = control.found_from_backup(QuorumId([7; 16]), &BTreeSet::new(), &mut self.cluster.chance);
        let settings =
            snapshot_records(&image).filter(|record| matches!(record, MetadataRecord::ConfigChanged { .. }));
        let mut restored = Self::new(self.setting, &[]);
        restored.cluster.commit(ControlResult::atomic(settings.collect(), ()));
        restored
    }

    /// The cluster's value, which every broker must apply.
    fn applied(&self) -> String {
        let image = &self.cluster.image;
        for broker in image.cluster.brokers().filter(|broker| broker.id != b(SILENT)) {
            let file = image.reported_file(broker.id).expect("it has reported");
            assert_eq!(image.defaults_for(broker.id, file), image.cluster_defaults());
        }
        image.cluster_defaults().get(self.setting).expect("a file has every setting")
    }
}

#[test]
fn a_default_changes_with_the_last_file() {
    for new in ["5", "-1", BUILT_IN, OMITTED] {
        let mut files = Files::new(RETENTION, &["9", "9"]);
        files.cluster.fence(2);
        files.start(1, new);
        assert_eq!(files.applied(), "9");
        assert_eq!(files.report(2, BrokerEpoch(0), new).records, []);
        assert_eq!(files.report(1, files.cluster.epoch(1), new).records, []);
        files.start(2, new);
        assert_eq!(files.applied(), if new == OMITTED { BUILT_IN } else { new });
    }
}

const MONTH: &str = "2592000000";

#[test]
fn only_a_written_value_shortens_retention() {
    let policy = "log.cleanup.policy";
    for (setting, long, built_in) in
        [(RETENTION, MONTH, BUILT_IN), (RETENTION, "-1", BUILT_IN), (policy, "compact", "delete")]
    {
        for is_finalized in [false, true] {
            let mut files = Files::new(setting, &[long, long]);
            if is_finalized {
                files.finalize(&[long, long]);
            }
            files.start_all(&[OMITTED, OMITTED]);
            assert_eq!(files.applied(), long);
            files.finalize(&[OMITTED, OMITTED]);
            files.start(1, built_in);
            assert_eq!(files.applied(), long);
            files.start(2, built_in);
            // A value that was declined before the upgrade was finalized stays so, until it is set for all brokers.
            assert_eq!(files.applied(), if is_finalized { built_in } else { long });
        }
    }
}

#[test]
fn finalizing_the_upgrade_shortens_no_retention() {
    let mut files = Files::new(RETENTION, &[MONTH, MONTH]).restored();
    files.start_all(&[BUILT_IN, BUILT_IN]);
    files.finalize(&[BUILT_IN, BUILT_IN]);
    assert_eq!(files.applied(), MONTH);
}

#[test]
fn a_missing_line_restores_a_safer_default() {
    for (setting, risky, safe) in
        [(RETENTION, "9", BUILT_IN), (UNCLEAN_LEADER_ELECTION_ENABLE, "true", "false")]
    {
        let mut files = Files::without_topic(setting, &[risky, risky]);
        files.finalize(&[risky, risky]);
        files.create_topic();
        assert_eq!(files.applied(), risky);
        files.start_all(&[OMITTED, OMITTED]);
        assert_eq!(files.applied(), safe);
    }
}

#[test]
fn finalizing_the_upgrade_raises_only_a_minimum_that_no_one_has_set() {
    for (of_brokers, of_controller, before, after) in [
        (OMITTED, None, 1, MinIsr::Unset),
        ("1", None, 1, MinIsr::Set(1)),
        (OMITTED, Some(1), 1, MinIsr::Set(1)),
        (OMITTED, Some(3), 3, MinIsr::Set(3)),
    ] {
        let mut files = Files::without_topic(MIN_INSYNC_REPLICAS, &[]);
        files.cluster.config.min_insync_replicas = of_controller;
        files.start_all(&[of_brokers; 2]);
        files.create_topic();
        assert_eq!(files.cluster.image.stored_min_isr(), Some(MinIsr::Set(before)));
        files.finalize(&[of_brokers; 2]);
        assert_eq!(files.cluster.image.stored_min_isr(), Some(after));
    }
}

/// The active controller may get the line before any broker, or after all of them.
#[test]
fn a_minimum_that_is_added_to_every_file_applies() {
    for minimum in [1, 3] {
        for brokers_before_controller in 0..=2 {
            let mut files = Files::without_topic(MIN_INSYNC_REPLICAS, &[]);
            files.finalize(&[OMITTED, OMITTED]);
            files.create_topic();
            let line = minimum.to_string();
            files.start_all(&[line.as_str(); 2][..brokers_before_controller]);
            files.cluster.config.min_insync_replicas = Some(minimum);
            files.reconcile();
            if brokers_before_controller < 2 {
                assert_eq!(files.cluster.image.stored_min_isr(), Some(MinIsr::Unset));
            }
            files.start_all(&[line.as_str(); 2]);
            assert_eq!(files.cluster.image.stored_min_isr(), Some(MinIsr::Set(minimum.into())));
        }
    }
}

#[test]
fn a_restored_cluster_gets_the_default_minimum_if_no_file_sets_one() {
    let mut files = Files::new(MIN_INSYNC_REPLICAS, &[OMITTED, OMITTED]).restored();
    files.finalize(&[OMITTED, OMITTED]);
    assert_eq!(files.cluster.image.stored_min_isr(), Some(MinIsr::Unset));
}

#[test]
fn a_broker_that_has_not_reported_deletes_only_what_its_file_deletes_too() {
    let files = Files::new(RETENTION, &["9", "9"]);
    for (own, applied) in [("5", "9"), ("-1", "-1")] {
        let image = &files.cluster.image;
        assert_eq!(image.defaults_for(b(1), files.file(own)), image.interpret(files.file(applied)).values);
    }
}

#[test]
fn most_files_decide_until_the_first_topic() {
    let mut files = Files::without_topic(RETENTION, &["-1", "9"]);
    assert_eq!(files.applied(), "-1");
    files.start(3, "9");
    files.create_topic();
    (4..8).for_each(|id| files.start(id, "5"));
    assert_eq!(files.applied(), "9");
}

#[test]
fn a_new_cluster_has_at_least_the_minimum_of_its_controller() {
    let mut files = Files::without_topic(MIN_INSYNC_REPLICAS, &["1"]);
    files.cluster.config.min_insync_replicas = Some(2);
    files.start(2, "1");
    files.create_topic();
    files.cluster.config.min_insync_replicas = Some(3);
    files.reconcile();
    assert_eq!(files.applied(), "2");
}

#[test]
fn replacing_the_brokers_extends_retention_but_never_shortens_it() {
    for (other, applied) in [("5", "9"), ("-1", "-1"), (BUILT_IN, BUILT_IN)] {
        let mut files = Files::new(RETENTION, &["9", "9"]);
        files.start(3, other);
        files.remove(1);
        assert_eq!(files.applied(), "9");
        files.remove(2);
        files.start(1, other);
        assert_eq!(files.applied(), applied);
        assert_eq!(files.cluster.image.reported_file(b(2)), None);
        files.set(ALL, other);
        files.unset(ALL);
        assert_eq!(files.applied(), other, "an operator has confirmed the files");
    }
}

#[test]
fn a_setting_for_all_brokers_overrides_and_that_of_one_counts_as_its_file() {
    let mut files = Files::new(RETENTION, &["9", "9"]);
    files.set(ConfigResource::Broker(b(1)), "5");
    assert_eq!(files.applied(), "9");
    files.set(ALL, "7");
    assert_eq!(files.applied(), "7");
    files.unset(ALL);
    assert_eq!(files.applied(), "9");
    files.set(ConfigResource::Broker(b(2)), "5");
    files.reconcile();
    assert_eq!(files.applied(), "5");
}

#[test]
fn no_broker_deletes_earlier_than_the_dynamic_setting_of_one() {
    for new in [Files::migrating, Files::new] {
        let mut files = new(RETENTION, &["9", "9"]);
        files.set(ConfigResource::Broker(b(1)), "30");
        assert_eq!(files.applied(), "30");
        files.set(ALL, "3");
        files.cluster.fence(1);
        assert_eq!(files.applied(), "30");
        files.unset(ALL);
        files.set(ConfigResource::Broker(b(2)), "60");
        files.reconcile();
        assert!(files.cluster.image.stored_default(RETENTION).is_none_or(|stored| stored == "9"));
        (1..3).for_each(|id| files.unset(ConfigResource::Broker(b(id))));
        assert_eq!(files.applied(), "9");
    }
}

#[test]
fn the_longer_dynamic_setting_of_one_broker_outlasts_its_removal_and_a_restore() {
    for (of_all, is_restored) in [(None, false), (None, true), (Some("3"), false), (Some("3"), true)] {
        let mut files = Files::new(RETENTION, &["9", "9", "9"]);
        of_all.into_iter().for_each(|value| files.set(ALL, value));
        files.set(ConfigResource::Broker(b(3)), "30");
        match is_restored {
            true => files = files.restored(),
            false => files.remove(3),
        }
        (1..3).for_each(|id| files.start(id, "9"));
        assert_eq!(files.applied(), "30");
        (1..3).for_each(|id| files.start(id, "90"));
        assert_eq!(files.applied(), if of_all.is_some() { "30" } else { "90" });
    }
}

#[test]
fn replacing_the_brokers_changes_no_cleanup_policy_and_no_minimum() {
    for (setting, old, new) in [("log.cleanup.policy", "delete", "compact"), (MIN_INSYNC_REPLICAS, "1", "2")]
    {
        let mut files = Files::new(setting, &[old, old]);
        files.start(1, new);
        files.remove(2);
        assert_eq!(files.applied(), old);
    }
}

#[test]
fn the_cluster_keeps_at_least_what_every_file_keeps() {
    let mut files = Files::new(RETENTION, &["9", "9"]);
    for (id, value, applied) in [(1, "-1", "9"), (2, "30", "30"), (2, "20", "30")] {
        files.start(id, value);
        assert_eq!(files.applied(), applied);
    }
}

#[test]
fn a_longer_retention_in_all_files_applies_after_a_restore() {
    let mut files = Files::new(RETENTION, &["9", "9"]).restored();
    files.start(1, "30");
    files.start(2, "30");
    assert_eq!(files.applied(), "30");
}

#[test]
fn a_restore_keeps_the_values_of_the_backup_until_the_files_agree_on_new_ones() {
    for (files, other) in [
        (Files::migrating(RETENTION, &["9", "9"]), "5"),
        (Files::new(RETENTION, &["9", "9"]), "5"),
        (Files::new(RETENTION, &["9", "9"]), BUILT_IN),
    ] {
        let mut files = files.restored();
        files.start(1, other);
        files.start(2, other);
        assert_eq!(files.applied(), "9");
        for value in [other, "9", other, "7"] {
            files.start(1, value);
            assert_eq!(files.applied(), "9");
        }
        let of_backup = |files: &Files| {
            let mut reported = files.cluster.image.reported_defaults();
            reported.find(|(owner, _)| *owner == DefaultsOwner::Restored)?.1.get(RETENTION)
        };
        assert_eq!(of_backup(&files).as_deref(), Some("9"));
        files.start(2, "7");
        assert_eq!(files.applied(), "7");
        assert_eq!(of_backup(&files), None);
    }
}

#[test]
fn removing_a_wrong_line_after_a_restore_changes_nothing() {
    let mut files = Files::new(RETENTION, &["-1", "-1"]).restored();
    for (id, value) in [(1, "5"), (2, "6"), (1, BUILT_IN), (2, BUILT_IN)] {
        files.start(id, value);
    }
    assert_eq!(files.applied(), "-1");
}

#[test]
fn the_longest_value_holds_until_all_files_are_known_and_is_then_stored() {
    let mut files = Files::migrating(RETENTION, &["5", "5", "9"]);
    files.remove(3);
    assert_eq!(files.applied(), "9");
    files.start(1, "9");
    files.start(1, "5");
    assert_eq!(files.applied(), "5", "a registered broker has matched the removed one");
    files.start(3, "-1");
    files.remove(3);
    assert_eq!(files.cluster.image.stored_defaults(), None);
    files.remove(SILENT);
    assert_eq!(files.cluster.image.stored_default(RETENTION), Some("-1"));
    assert_eq!(files.cluster.image.reported_file(b(3)), None);
}

#[test]
fn the_migration_waits_for_all_files_and_keeps_a_longer_setting_of_one_broker() {
    let mut files = Files::migrating(RETENTION, &["5"]);
    files.set(ALL, "3");
    files.set(ConfigResource::Broker(b(1)), "4");
    files.remove(SILENT);
    files.start(2, "9");
    assert_eq!(files.applied(), "4");
    files.unset(ALL);
    assert_eq!(files.applied(), "9");
}

#[test]
fn no_replica_stays_eligible_behind_a_leader_with_a_lower_minimum() {
    for (mut files, eligible) in [
        (Files::migrating(MIN_INSYNC_REPLICAS, &["2", "2"]), ids(&[])),
        (Files::new(MIN_INSYNC_REPLICAS, &["2", "2"]), ids(&[2])),
    ] {
        files.cluster.config.min_insync_replicas = Some(2);
        files.cluster.fence(2);
        assert_eq!(files.cluster.partition("t", 0).elr, ids(&[2]));
        files.start(1, "1");
        assert_eq!(files.applied(), "2");
        assert_eq!(files.cluster.partition("t", 0).elr, eligible);
        files.start(2, "1");
        assert_eq!(files.applied(), "1");
        assert_eq!(files.cluster.partition("t", 0).elr, []);
    }
}

#[test]
fn one_file_allows_no_unclean_election_and_brokers_show_what_holds() {
    let allows = |files: &Files| {
        let allows = files.cluster.replication().allows_unclean_election(&name("t"));
        assert_eq!(files.applied(), allows.to_string());
        allows
    };
    for bits in 0..8 {
        let [controller, first, second] = [1, 2, 4].map(|bit| bits & bit != 0);
        let mut files = Files::migrating(UNCLEAN_LEADER_ELECTION_ENABLE, &[]);
        files.cluster.config.unclean_leader_election_enable = controller;
        assert!(!files.cluster.replication().allows_unclean_election(&name("t")), "no file is known yet");
        files.start(1, &first.to_string());
        files.start(2, &second.to_string());
        assert_eq!(allows(&files), bits == 7, "{bits}");
        files.remove(SILENT);
        assert_eq!(allows(&files), bits == 7, "{bits}");
        files.set(ALL, "true");
        assert!(allows(&files), "{bits}");
    }
}

#[test]
fn coordinators_apply_the_clusters_expiration_and_not_that_of_their_file() {
    let setting = "offsets.retention.minutes";
    for (files, expected_ms) in
        [(Files::migrating(setting, &["1", "1"]), 600_000), (Files::new(setting, &["1", "1"]), 60_000)]
    {
        assert_eq!(files.cluster.image.offsets_retention_ms(600_000), expected_ms);
    }
}
