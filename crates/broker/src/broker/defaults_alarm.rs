//! The alarms of a broker whose own defaults differ from the cluster's.

use klamm_metadata::{ConfigResource, DefaultsOwner, DeletionDefaults, MetadataImage, UncleanDefault};
use klamm_types::{Alarm, AlarmCode, BrokerId};

const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// Returns the alarms about the settings in which `broker` does not apply its own value.
pub(super) fn differing_defaults(
    image: &MetadataImage,
    broker: BrokerId,
    file: DeletionDefaults,
) -> Vec<Alarm> {
    if image.reported_defaults_of(broker).map(DeletionDefaults::parse) != Some(file) {
        // The cluster may yet adopt the file.
        return Vec::new();
    }
    let applied = image.cluster_defaults();
    let differing = image.with_dynamic(DefaultsOwner::Broker(broker), file).without(applied);
    let of_brokers = image.cluster.brokers().filter_map(|known| {
        let file = DeletionDefaults::parse(image.reported_defaults_of(known.id)?);
        Some(image.with_dynamic(DefaultsOwner::Broker(known.id), file))
    });
    let of_brokers: Vec<_> = of_brokers.collect();
    // During a rolling change some broker still has the cluster's value.
    let of_no_broker = of_brokers.iter().copied().fold(applied, DeletionDefaults::without);
    let of_all = image.dynamic_defaults(&ConfigResource::BrokerDefault);
    let not_applied = differing.only_those_of(of_no_broker.without(of_all));
    // The health check must hold up neither an upgrade nor a restore to files that lack the setting.
    let fails_health = image.features.has_undo_level()
        && !not_applied.without(DeletionDefaults::of_file(|_| None)).is_empty();
    // The command of an alarm must delete nothing.
    let safe = not_applied.shared_with(not_applied.longest(applied)).or(applied.only_those_of(not_applied));
    let dynamic = image.dynamic_defaults(&ConfigResource::Broker(broker));
    let dynamic = differing.without(not_applied).shared_with(dynamic);
    let in_file = differing.without(not_applied).without(dynamic);

    let alarm = |code, own: DeletionDefaults, advice: &str, command: String| {
        let message = format!(
            "has {}, but the cluster applies {}{advice}",
            pairs(own),
            pairs(applied.only_those_of(own))
        );
        (!own.is_empty()).then(|| Alarm::new(code, message).with_command(command))
    };
    let set = |values| format!("klamm config set brokers {}", pairs(values));
    let alarms = [
        alarm(
            if fails_health { AlarmCode::DefaultsNotApplied } else { AlarmCode::DefaultsDiffer },
            not_applied,
            &format!(
                ", which no broker has, such as the value of a removed broker or of a backup; `{}` applies this \
                 broker's, and with --dry-run says what that deletes",
                set(not_applied)
            ),
            set(safe),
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
            set(applied.only_those_of(in_file)),
        ),
        of_override(image, file),
        of_controller(image, of_brokers.into_iter().fold(applied, DeletionDefaults::shared_with)),
    ];
    alarms.into_iter().flatten().collect()
}

/// An operator who raises a value in all files may have forgotten the dynamic setting that overrides them.
fn of_override(image: &MetadataImage, file: DeletionDefaults) -> Option<Alarm> {
    let of_all = image.dynamic_defaults(&ConfigResource::BrokerDefault);
    let adopted = file.without(DeletionDefaults::of_file(|_| None)).shared_with(image.stored_defaults()?);
    let longer = adopted.only_those_of(of_all).shared_with(adopted.longest(of_all)).without(of_all);
    let message = format!(
        "has {}, but the dynamic setting {} of all brokers overrides that and keeps less; correct the files, or \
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
    values.to_string().replace(';', " ")
}
