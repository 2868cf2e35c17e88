//! The alarms of a broker whose own defaults differ from the cluster's.

use klamm_metadata::{
    BrokerFile, ConfigResource, DefaultsOwner, DeletionDefaults, MetadataImage, MinIsr, UncleanDefault,
};
use klamm_types::{Alarm, AlarmCode, BrokerId};

const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// Returns the alarms about the settings in which `broker` does not apply its own value.
pub(super) fn differing_defaults(image: &MetadataImage, broker: BrokerId, file: BrokerFile) -> Vec<Alarm> {
    if !image.has_file(broker, file) {
        // The cluster may yet adopt the file.
        return Vec::new();
    }
    let file = image.interpret(file).values;
    let of_all = image.dynamic_defaults(&ConfigResource::BrokerDefault);
    // Only the broker that causes an extension reports it.
    let extended = image.extended_defaults();
    let applied = image.cluster_defaults().without(extended);
    let differing =
        image.with_dynamic(DefaultsOwner::Broker(broker), file).only_those_of(applied).without(applied);
    let of_brokers = of_registered_brokers(image);
    // During a rolling change some broker still has the cluster's value.
    let of_no_broker = of_brokers.iter().copied().fold(applied, DeletionDefaults::without);
    let not_applied = differing.only_those_of(of_no_broker.without(of_all));
    let is_line_ignored = !not_applied.without_built_in().is_empty();
    let fails_health =
        is_line_ignored || keeps_for_removed_broker(image, applied.only_those_of(not_applied), &of_brokers);
    // The command of an alarm must delete nothing, and must not override a safer value that a broker has.
    let replication = differing.without(differing.of_retention());
    let safe = not_applied.or(replication).at_least(applied).or(applied);
    let chosen = of_brokers.iter().map(|values| values.without_built_in());
    let safe = chosen.fold(safe, |safe, values| values.of_retention().at_least(safe).or(safe));
    let dynamic = image.dynamic_defaults(&ConfigResource::Broker(broker));
    let dynamic = differing.without(not_applied).shared_with(dynamic);
    let in_file = differing.without(not_applied).without(dynamic);

    let alarm = |code, own: DeletionDefaults, advice: &str, command: String| {
        let message = format!(
            "has {}, but the cluster applies {}{advice}",
            described(own),
            described(applied.only_those_of(own))
        );
        (!own.is_empty()).then(|| Alarm::new(code, message).with_command(command))
    };
    let set = |values| format!("klamm config set brokers {}", pairs(values));
    let alarms = [
        alarm(
            if fails_health { AlarmCode::DefaultsNotApplied } else { AlarmCode::DefaultsDiffer },
            not_applied,
            &format!(
                ", which no broker has, such as the value of a removed line or broker, or of a backup; `{}` applies this \
                 broker's, and with --dry-run says what that deletes",
                set(not_applied)
            ),
            set(safe.only_those_of(not_applied)),
        ),
        alarm(
            AlarmCode::DefaultsDiffer,
            dynamic,
            "; remove this broker's dynamic setting",
            format!("klamm config unset broker/{broker} {}", names(dynamic)),
        ),
        alarm(
            AlarmCode::DefaultsDiffer,
            in_file,
            "; give all brokers' files the same value, or override the files until an unset",
            set(safe.only_those_of(in_file)),
        ),
        of_extension(image, broker, extended),
        of_override(image, file.only_those_of(applied)),
        of_controller(image, of_brokers.into_iter().fold(applied, DeletionDefaults::shared_with)),
    ];
    alarms.into_iter().flatten().collect()
}

/// The values that each broker would apply by itself.
fn of_registered_brokers(image: &MetadataImage) -> Vec<DeletionDefaults> {
    let of_brokers = image.cluster.brokers().filter_map(|known| {
        let file = image.reported_file(known.id)?.values;
        Some(image.with_dynamic(DefaultsOwner::Broker(known.id), file))
    });
    of_brokers.collect()
}

/// Whether one of the `applied` values keeps more than all brokers ask for, and is not that of a restored backup.
/// This is false until all brokers have reported their files.
fn keeps_for_removed_broker(
    image: &MetadataImage,
    applied: DeletionDefaults,
    of_brokers: &[DeletionDefaults],
) -> bool {
    let knows_all_files = image.cluster.brokers().all(|broker| image.reported_file(broker.id).is_some());
    let restored = image.reported_defaults().filter(|(owner, _)| *owner == DefaultsOwner::Restored);
    let wanted = of_brokers.iter().copied().chain(restored.map(|(_, values)| values));
    let longest = wanted.fold(DeletionDefaults::default(), DeletionDefaults::longest);
    knows_all_files && !applied.of_retention().beyond(longest).is_empty()
}

/// An operator may not expect that the setting of one broker has `extended` the retention of the whole cluster.
fn of_extension(image: &MetadataImage, broker: BrokerId, extended: DeletionDefaults) -> Option<Alarm> {
    let own = image.dynamic_defaults(&ConfigResource::Broker(broker)).only_those_of(extended);
    let applied = pairs(extended.only_those_of(own));
    let message = format!(
        "has the dynamic setting {}, and all brokers apply the longest retention, {applied}; set that for all \
         brokers, or unset it on this one",
        pairs(own)
    );
    let command = format!("klamm config set brokers {applied}");
    (!own.is_empty()).then(|| Alarm::new(AlarmCode::DefaultsDiffer, message).with_command(command))
}

/// An operator who raises a value in all files may have forgotten the dynamic setting that overrides them.
fn of_override(image: &MetadataImage, file: DeletionDefaults) -> Option<Alarm> {
    let of_all = image.dynamic_defaults(&ConfigResource::BrokerDefault);
    let adopted = file.without_built_in().shared_with(image.stored_defaults()?);
    let longer = adopted.only_those_of(of_all).at_least(of_all).without(of_all);
    let message = format!(
        "has {}, but the dynamic setting {} of all brokers overrides that and retains less data; correct the files, or \
         remove that setting",
        pairs(longer),
        pairs(of_all.only_those_of(longer))
    );
    let command = format!("klamm config unset brokers {}", names(longer));
    (!longer.is_empty()).then(|| Alarm::new(AlarmCode::DefaultsDiffer, message).with_command(command))
}

/// Kafka reads two settings from the controllers' files. So an operator may have set them there alone, while
/// the cluster and all brokers have the `agreed` values.
fn of_controller(image: &MetadataImage, agreed: DeletionDefaults) -> Option<Alarm> {
    let differs = |name: &str| match name {
        MIN_INSYNC_REPLICAS => image.lowest_min_isr().is_some(),
        UNCLEAN_ELECTION => image.unclean_default() == Some(UncleanDefault::DeniedByBrokers),
        _ => false,
    };
    let of_files = agreed.without(image.dynamic_defaults(&ConfigResource::BrokerDefault));
    let (name, value) = of_files.iter().find(|(name, _)| differs(name))?;
    let message = format!(
        "has {name}={value}, which the cluster applies, but the active controller has another value; correct the \
         nodes' files, or override them with the value that you want"
    );
    let command = format!("klamm config set brokers {name}={value}");
    Some(Alarm::new(AlarmCode::DefaultsDiffer, message).with_command(command))
}

fn names(values: DeletionDefaults) -> String {
    values.iter().map(|(name, _)| name).collect::<Vec<_>>().join(" ")
}

/// The values as arguments of a command.
fn pairs(values: DeletionDefaults) -> String {
    values.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}

/// The values for a message, which tells an unset minimum from one of 2.
fn described(values: DeletionDefaults) -> String {
    let text = pairs(values);
    match values.min_isr() {
        Some(MinIsr::Unset) => text.replace("min.insync.replicas=2", "the default min.insync.replicas"),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use klamm_metadata::{
        BrokerRegistration, ClusterStateKey, DirectoryId, IncarnationId, MetadataDelta, MetadataRecord,
    };
    use klamm_types::BrokerEpoch;

    use super::*;

    const BROKER: BrokerId = BrokerId(1);
    const REMOVED: DefaultsOwner = DefaultsOwner::Broker(BrokerId(2));
    const FOREVER: &str = "log.retention.ms=-1";

    fn file(line: &str) -> BrokerFile {
        MetadataImage::empty().interpret(BrokerFile::new(|_| None).with(DeletionDefaults::parse(line)))
    }

    fn setting(resource: ConfigResource, key: &str, value: &str) -> MetadataRecord {
        MetadataRecord::ConfigChanged { resource, key: key.to_owned(), value: Some(value.to_owned()) }
    }

    fn cluster(is_stored: bool, own: &str, origin: DefaultsOwner, applied: &str) -> MetadataDelta {
        let registration = BrokerRegistration {
            id: BROKER,
            epoch: BrokerEpoch(1),
            incarnation: IncarnationId([1; 16]),
            directory: DirectoryId([2; 16]),
            endpoints: Vec::new(),
            rack: None,
            features: Vec::new(),
            fenced: false,
            shutting_down: false,
            cordoned: false,
            heard_in: None,
        };
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        delta.replay(&MetadataRecord::BrokerRegistered(registration)).unwrap();
        delta.replay(&file(own).record(BROKER)).unwrap();
        delta.replay(&file(applied).values.record(origin)).unwrap();
        if is_stored {
            let key = ClusterStateKey::ClusterDefaults.text();
            delta.replay(&setting(ConfigResource::Planner, key, &file(applied).to_string())).unwrap();
        }
        delta
    }

    /// Whether health fails for a broker with the line `own`, while the line `applied` of `origin` holds. Also
    /// checks that the alarm's command ends the alarm.
    fn fails(is_stored: bool, own: &str, origin: DefaultsOwner, applied: &str) -> bool {
        let mut delta = cluster(is_stored, own, origin, applied);
        let alarm = differing_defaults(delta.image(), BROKER, file(own)).remove(0);
        let command = alarm.fields.command.as_deref().unwrap();
        let (key, value) =
            command.strip_prefix("klamm config set brokers ").unwrap().split_once('=').unwrap();
        delta.replay(&setting(ConfigResource::BrokerDefault, key, value)).unwrap();
        assert!(differing_defaults(delta.image(), BROKER, file(own)).is_empty());
        alarm.code == AlarmCode::DefaultsNotApplied
    }

    #[test]
    fn a_removed_brokers_longer_retention_fails_health() {
        for is_stored in [false, true] {
            assert!(fails(is_stored, "", REMOVED, FOREVER));
            assert!(fails(is_stored, "log.retention.bytes=5", REMOVED, ""));
        }
    }

    #[test]
    fn the_command_keeps_the_higher_of_two_minimums() {
        let own = "min.insync.replicas=2";
        let mut delta = cluster(true, own, REMOVED, "");
        let other = BrokerRegistration {
            id: BrokerId(2),
            ..BrokerRegistration::clone(delta.image().cluster.broker(BROKER).unwrap())
        };
        delta.replay(&MetadataRecord::BrokerRegistered(other)).unwrap();
        let alarm = differing_defaults(delta.image(), BROKER, file(own)).remove(0);
        assert!(alarm.message.contains("give all brokers' files the same value"), "{alarm:?}");
        assert_eq!(alarm.fields.command.unwrap(), format!("klamm config set brokers {own}"));
    }

    #[test]
    fn a_dynamic_setting_that_extends_retention_is_one_warning() {
        for (key, value) in [("log.retention.ms", "-1"), ("log.cleanup.policy", "compact")] {
            let mut delta = cluster(true, "", REMOVED, "");
            delta.replay(&setting(ConfigResource::Broker(BROKER), key, value)).unwrap();
            let [alarm] = &differing_defaults(delta.image(), BROKER, file(""))[..] else {
                panic!("one alarm")
            };
            assert_eq!(alarm.code, AlarmCode::DefaultsDiffer);
            assert!(
                alarm.message.starts_with(&format!("has the dynamic setting {key}={value}")),
                "{alarm:?}"
            );
        }
    }

    #[test]
    fn a_restore_and_a_value_that_keeps_nothing_longer_only_warn() {
        assert!(!fails(true, "", REMOVED, "log.retention.ms=5"));
        for is_stored in [false, true] {
            assert!(!fails(is_stored, "", DefaultsOwner::Restored, FOREVER));
            assert!(!fails(is_stored, "", REMOVED, "min.insync.replicas=2"));
        }
    }
}
