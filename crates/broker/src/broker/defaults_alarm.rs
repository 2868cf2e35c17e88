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
    let names: Vec<_> = dynamic.iter().map(|(name, _)| name).collect();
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
            format!("klamm config unset broker/{broker} {}", names.join(" ")),
        ),
        alarm(
            AlarmCode::DefaultsDiffer,
            in_file,
            "; correct the brokers' files, or override them with the value that you want",
            set(applied.only_those_of(in_file)),
        ),
        of_controller(image, of_brokers.into_iter().fold(applied, DeletionDefaults::shared_with)),
    ];
    alarms.into_iter().flatten().collect()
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

/// The values as arguments of a command.
fn pairs(values: DeletionDefaults) -> String {
    values.to_string().replace(';', " ")
}
