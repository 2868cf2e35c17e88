//! The alarm of a broker whose own defaults would delete more than the cluster's do, or differ from the
//! controller's.

use klamm_metadata::{ConfigResource, DefaultsOwner, DeletionDefaults, MetadataImage, UncleanDefault};
use klamm_types::{Alarm, AlarmCode, BrokerId};

const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// Returns one alarm for each setting in which `broker` does not apply the value of its `file`.
pub(super) fn differing_defaults(
    image: &MetadataImage,
    broker: BrokerId,
    file: DeletionDefaults,
) -> Vec<Alarm> {
    let this = DefaultsOwner::Broker(broker);
    let own = image.with_dynamic(this, file);
    let alarm = |(name, applied): (&str, String)| {
        let others = image.stored_defaults().filter(|(owner, _)| *owner != this);
        let longer = others.filter_map(|(owner, values)| {
            Some((owner, image.with_dynamic(owner, values).beyond(own).get(name)?))
        });
        let (owner, value) = longer.min_by_key(|(_, value)| *value != applied)?;
        let other = match owner {
            DefaultsOwner::Broker(id) if image.cluster.broker(id).is_some() => format!("broker {id} has"),
            DefaultsOwner::Broker(id) => format!("the removed broker {id} had"),
            DefaultsOwner::Restored => "the restored backup has".to_owned(),
        };
        // A cleanup policy is empty if the brokers have none in common.
        let applied = if applied.is_empty() { "neither".to_owned() } else { format!("'{applied}'") };
        let message = format!(
            "has {name}={}, but {other} {name}={value}, so {applied} holds, which keeps more; give all brokers \
             the same value",
            own.get(name)?
        );
        Some(Alarm::new(AlarmCode::DefaultsDiffer, message))
    };
    let longer = image.defaults_for(broker, file).beyond(own);
    longer
        .iter()
        .filter_map(alarm)
        .chain(lower_min_isr(image, file))
        .chain(unclean_election(image, file))
        .collect()
}

fn lower_min_isr(image: &MetadataImage, file: DeletionDefaults) -> Option<Alarm> {
    let is_overridden = image.configs.value(&ConfigResource::BrokerDefault, MIN_INSYNC_REPLICAS).is_some();
    let lowest = image.lowest_min_isr().filter(|_| !is_overridden)?;
    let message = format!(
        "has {MIN_INSYNC_REPLICAS}={lowest}, which is lower than the controller's, so it acknowledges records with \
         fewer copies; give all nodes the same value"
    );
    (file.min_insync_replicas() == Some(lowest)).then_some(Alarm::new(AlarmCode::DefaultsDiffer, message))
}

fn unclean_election(image: &MetadataImage, file: DeletionDefaults) -> Option<Alarm> {
    let is_overridden = image.configs.value(&ConfigResource::BrokerDefault, UNCLEAN_ELECTION).is_some();
    let of_controller =
        image.unclean_default().filter(|_| !is_overridden)? != UncleanDefault::DeniedByController;
    let own = file.unclean_leader_election().filter(|own| *own != of_controller)?;
    let message = format!(
        "has {UNCLEAN_ELECTION}={own}, but the active controller has {UNCLEAN_ELECTION}={of_controller}, so 'false' \
         holds and no unclean election is automatic; give all nodes the same value, or set it for the whole cluster"
    );
    Some(Alarm::new(AlarmCode::DefaultsDiffer, message))
}
