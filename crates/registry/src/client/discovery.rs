//! Finds the registry of a cluster by the settings of its brokers.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use klamm_client::{Admin, ClientError, Cluster, ConfigEntry, HttpsTrust, NodeAddress};
use klamm_types::{BrokerId, format_address};
use tokio::time::timeout;

use super::address::{RegistryAddress, is_loopback};
use super::transport::RegistryClient;

/// The setting of a broker that says where it serves the registry.
pub const LISTENER_SETTING: &str = "klamm.registry.listener";
/// How many brokers are asked at the same time.
const BROKERS_AT_ONCE: usize = 5;
/// How long to wait for the other brokers once one has responded. A broker that hangs costs no more than
/// this.
const STRAGGLER_WAIT: Duration = Duration::from_millis(500);

/// Why the registry could not be found.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DiscoveryError {
    #[error("cannot read {LISTENER_SETTING} from the brokers: {0}")]
    Settings(#[from] ClientError),
    #[error("the schema registry of {host} listens on {listener}, which only that machine can reach")]
    LoopbackOnly { host: String, listener: String },
}

/// Returns a client of the registry at `address`, or else of the one that the brokers serve. Returns `None`
/// if they serve none.
///
/// The cluster's login is used for a registry on the host of a broker, unless `address` has its own. It is
/// never sent to another host.
pub async fn find_registry(
    cluster: &Cluster,
    address: Option<RegistryAddress>,
    request_timeout: Duration,
) -> Result<Option<RegistryClient>, DiscoveryError> {
    let security = &cluster.options().security;
    if let Some(mut address) = address {
        if !address.has_login() && security.login.is_some() {
            let brokers = brokers(cluster).await?;
            let log_in = |node: RegistryAddress| {
                let is_broker = brokers.iter().any(|(_, broker)| is_same_host(&broker.host, &node.host));
                if is_broker && node.authorization.is_none() { node.with_login_of(security) } else { node }
            };
            address.others = address.others.into_iter().map(log_in).collect();
            address = log_in(address);
        }
        return Ok(Some(RegistryClient::new(address, request_timeout)));
    }
    let trust = security.tls.clone().map(HttpsTrust::from_client_config).unwrap_or_default();
    let mut nodes = nodes(cluster)
        .await?
        .into_iter()
        .map(|node| RegistryAddress { trust: trust.clone(), ..node }.with_login_of(security));
    // Ignore a proxy in the environment, since the connections to the brokers on the same hosts do not use it
    // either.
    Ok(nodes.next().map(|first| RegistryClient::from_nodes(first, nodes.collect(), request_timeout, None)))
}

async fn brokers(cluster: &Cluster) -> Result<Vec<(BrokerId, NodeAddress)>, ClientError> {
    cluster.metadata(Some(&[])).await?;
    Ok(cluster.brokers())
}

/// Returns the addresses of some nodes of the registry. It fails only if it found none and an error may be
/// the reason.
async fn nodes(cluster: &Cluster) -> Result<Vec<RegistryAddress>, DiscoveryError> {
    let admin = Admin::new(cluster.clone());
    let mut nodes = Vec::new();
    let mut has_response = false;
    let mut unreachable = None;
    let mut problem = None;
    for brokers in brokers(cluster).await?.chunks(BROKERS_AT_ONCE) {
        let mut requests = FuturesUnordered::new();
        for (id, broker) in brokers {
            requests.push(node_of(&admin, *id, &broker.host));
        }
        loop {
            let wait = if has_response { STRAGGLER_WAIT } else { cluster.options().operation_timeout };
            let Ok(Some(result)) = timeout(wait, requests.next()).await else { break };
            match result {
                Err(DiscoveryError::Settings(error)) if error.is_unreachable() => {
                    unreachable = Some(error.into());
                    continue;
                }
                Err(error) => problem = Some(error),
                Ok(node) => nodes.extend(node),
            }
            has_response = true;
        }
        if !nodes.is_empty() {
            return Ok(nodes);
        }
    }
    problem.or(unreachable.filter(|_| !has_response)).map_or(Ok(nodes), Err)
}

async fn node_of(admin: &Admin, id: BrokerId, host: &str) -> Result<Option<RegistryAddress>, DiscoveryError> {
    // Request only this setting, since every user may read it.
    let listener = ConfigEntry::of_broker(admin, id, LISTENER_SETTING).await?;
    listener.and_then(|entry| entry.value).map_or(Ok(None), |listener| address_of(&listener, host))
}

/// The address of a broker's registry for a client that reaches the broker by `host`.
fn address_of(listener: &str, host: &str) -> Result<Option<RegistryAddress>, DiscoveryError> {
    let listener = listener.trim();
    let (scheme, place) = listener.split_once("://").unwrap_or(("http", listener));
    let Some((bound, port)) = place.rsplit_once(':') else { return Ok(None) };
    let bound = bound.trim_matches(['[', ']']);
    if is_loopback(bound) && !is_loopback(host) {
        return Err(DiscoveryError::LoopbackOnly { host: host.to_owned(), listener: listener.to_owned() });
    }
    // Keep the advertised host, because the certificate has that name. The exception is a registry on another
    // loopback address.
    let is_other_address =
        is_loopback(bound) && [bound, host].iter().all(|text| text.parse::<IpAddr>().is_ok());
    let host = if is_other_address { bound } else { host };
    let address = port.parse::<i32>().ok().map(|port| format_address(host, port));
    Ok(address.and_then(|address| format!("{}://{address}", scheme.to_lowercase()).parse().ok()))
}

fn is_same_host(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other) || (is_loopback(one) && is_loopback(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_has_the_advertised_host_and_the_port_of_the_listener() {
        let url = |listener, host| address_of(listener, host).unwrap().map(|address| address.url);
        assert_eq!(url("0.0.0.0:8081", "kafka-1").unwrap(), "http://kafka-1:8081");
        assert_eq!(url("https://:8443", "kafka-1").unwrap(), "https://kafka-1:8443");
        assert_eq!(url("[::]:8081", "::1").unwrap(), "http://[::1]:8081");
        assert_eq!(url("127.0.0.1:8081", "localhost").unwrap(), "http://localhost:8081");
        assert_eq!(url("127.0.0.2:8081", "127.0.0.1").unwrap(), "http://127.0.0.2:8081");
        assert_eq!(url("none", "kafka-1"), None);
    }

    #[test]
    fn a_loopback_listener_of_another_machine_is_not_looked_for_on_this_one() {
        assert!(matches!(address_of("127.0.0.1:8081", "kafka-1"), Err(DiscoveryError::LoopbackOnly { .. })));
    }
}
