//! What the running clusters of `klamm dev` mean for a command that names no brokers.
//!
//! A command uses only the cluster that has the default address. Another one is named in a hint, so that no
//! command changes a cluster that the user did not mean.

use std::sync::OnceLock;

use klamm_client::NodeAddress;

/// Where a command looks for a broker if none is named.
pub const DEFAULT_BROKER: &str = "127.0.0.1:9092";

static FINDER: OnceLock<fn() -> Vec<String>> = OnceLock::new();

/// Sets the function that returns the `bootstrap.servers` of each running `klamm dev`. Only the program has it.
pub fn find_dev_clusters_with(finder: fn() -> Vec<String>) {
    FINDER.get_or_init(|| finder);
}

fn running() -> Vec<String> {
    FINDER.get().map_or_else(Vec::new, |find| find())
}

fn has_default(bootstrap: &str) -> bool {
    bootstrap.split(',').any(|address| address == DEFAULT_BROKER)
}

/// The default address, and then the other nodes of the cluster that has it.
pub(crate) fn default_brokers() -> Vec<NodeAddress> {
    default_brokers_among(&running())
}

fn default_brokers_among(clusters: &[String]) -> Vec<NodeAddress> {
    let owners: Vec<_> = clusters.iter().filter(|bootstrap| has_default(bootstrap)).collect();
    let mut addresses = vec![DEFAULT_BROKER];
    // A second cluster may have taken the port while a node of the first was down.
    if let [owner] = owners.as_slice() {
        addresses.extend(owner.split(',').filter(|address| *address != DEFAULT_BROKER));
    }
    addresses.into_iter().filter_map(|address| address.parse().ok()).collect()
}

/// The hint for a command that finds no broker at the default address, if clusters run on other ports.
pub(crate) fn hint(refused: &NodeAddress) -> Option<String> {
    if refused.to_string() == DEFAULT_BROKER { hint_among(&running()) } else { None }
}

fn hint_among(clusters: &[String]) -> Option<String> {
    match clusters {
        [] => None,
        _ if clusters.iter().any(|bootstrap| has_default(bootstrap)) => None,
        [only] => Some(format!("to use the running `klamm dev`: export KLAMM_BOOTSTRAP_SERVER={only}")),
        _ => Some(format!("give --bootstrap-server a running `klamm dev`: {}", clusters.join(" or "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cluster_with_the_default_address_is_used_and_others_are_named() {
        let ours = "127.0.0.1:9091,127.0.0.1:9092".to_owned();
        let other = "127.0.0.1:9095".to_owned();
        let ports = |clusters: &[String]| {
            default_brokers_among(clusters).iter().map(|address| address.port).collect::<Vec<_>>()
        };
        let both = [other.clone(), ours.clone()];
        assert_eq!(ports(&both), [9092, 9091]);
        assert_eq!(hint_among(&both), None);
        assert_eq!(ports(&[ours, DEFAULT_BROKER.to_owned()]), [9092]);
        let elsewhere = [other];
        assert_eq!(ports(&elsewhere), [9092]);
        assert!(hint_among(&elsewhere).unwrap().ends_with("KLAMM_BOOTSTRAP_SERVER=127.0.0.1:9095"));
        assert_eq!(hint_among(&[]), None);
    }
}
