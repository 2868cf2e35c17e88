//! Applies `max.connections`, `max.connections.per.ip` and its overrides to a running broker, and resolves their host names.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use klamm_broker::broker::Broker;
use klamm_broker::metadata::MetadataCache;
use klamm_config::{BrokerLayers, ConnectionLimits, Host, ServerSettings};
use klamm_kafka_api::{AddressLimits, SocketServer};
use klamm_metadata::ConfigResource;
use klamm_types::BrokerId;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::settings::node_config::NodeConfig;
use crate::tasks;

/// How long a broker that starts waits for the names before it serves clients.
const START_PATIENCE: Duration = Duration::from_secs(5);
/// How often the names are resolved again. The address of a container changes when it restarts.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(30);
/// Each lookup in progress blocks a thread.
const LOOKUPS_MAX: usize = 8;

/// The last known addresses of each name; none if it has never been resolved.
type Resolved = HashMap<String, Vec<IpAddr>>;

/// Keeps the limits of a socket server equal to the effective settings of its broker.
#[derive(Clone)]
pub(crate) struct LimitUpdater {
    broker: BrokerId,
    started_with: Arc<ServerSettings>,
    metadata: Arc<MetadataCache>,
    socket_server: Arc<SocketServer>,
}

impl LimitUpdater {
    pub(crate) fn new(config: &NodeConfig, broker: &Broker, socket_server: &Arc<SocketServer>) -> Self {
        Self {
            broker: config.node_id,
            started_with: config.settings.clone(),
            metadata: broker.metadata().clone(),
            socket_server: socket_server.clone(),
        }
    }

    /// Applies the present limits, and then their changes until the result is dropped.
    pub(crate) async fn start(self) -> DropGuard {
        let mut resolved = Resolved::new();
        let limits = self.effective();
        // If this times out, the task resolves the names while clients are served.
        let _ = timeout(START_PATIENCE, self.apply(limits.as_ref(), &mut resolved)).await;
        let shutdown = CancellationToken::new();
        let guard = shutdown.clone().drop_guard();
        let task = async move {
            shutdown.run_until_cancelled(self.follow(resolved)).await;
        };
        tasks::spawn_essential("the limits on connections", Box::pin(task));
        guard
    }

    async fn follow(&self, mut resolved: Resolved) {
        loop {
            let limits = self.effective();
            let refresh = async {
                self.apply(limits.as_ref(), &mut resolved).await;
                sleep(LOOKUP_INTERVAL).await;
            };
            tokio::select! {
                () = refresh => {}
                () = self.until_changed(limits.as_ref()) => {}
            }
        }
    }

    async fn until_changed(&self, limits: Option<&ConnectionLimits>) {
        let mut seen = self.metadata.applied_offset();
        while self.effective().as_ref() == limits {
            seen = self.metadata.applied_past(seen).await;
        }
    }

    /// `None` if the dynamic settings would let no client connect. The controller refuses such a change, but
    /// it does not know the settings that this broker was started with.
    fn effective(&self) -> Option<ConnectionLimits> {
        let image = self.metadata.image();
        let [own, all] = [ConfigResource::Broker(self.broker), ConfigResource::BrokerDefault]
            .map(|resource| image.configs.resource(&resource).cloned().unwrap_or_default());
        ConnectionLimits::of(BrokerLayers { own: &*own, all: &*all, started_with: &self.started_with }).ok()
    }

    /// Sets the limits at once, and again when the names are resolved: a slow lookup delays only its names.
    async fn apply(&self, limits: Option<&ConnectionLimits>, resolved: &mut Resolved) {
        let fallback = || {
            tracing::warn!(
                "max.connections.per.ip is 0 and has no overrides; using the limits that this broker was started with"
            );
            ConnectionLimits::of(BrokerLayers { own: &(), all: &(), started_with: &self.started_with }).ok()
        };
        // A node does not start with invalid limits.
        let Some(limits) = limits.cloned().or_else(fallback) else { return };
        self.socket_server.set_connections_max(limits.total as usize);
        self.socket_server.set_address_limits(by_address(&limits, resolved));
        *resolved = resolve(&limits, resolved).await;
        self.socket_server.set_address_limits(by_address(&limits, resolved));
    }
}

/// A name whose lookup fails keeps its addresses, so that an outage of the DNS locks no client out.
async fn resolve(limits: &ConnectionLimits, known: &Resolved) -> Resolved {
    let mut names = BTreeSet::new();
    for (host, _) in &limits.overrides {
        if let Host::Name(name) = host {
            names.insert(name.clone());
        }
    }
    let look_up = |name: String| async move {
        let addresses = match tokio::net::lookup_host((name.clone(), 0)).await {
            Ok(found) => found.map(|address| address.ip().to_canonical()).collect(),
            Err(error) => known.get(&name).cloned().unwrap_or_else(|| {
                tracing::warn!(name, %error, "cannot resolve a host in max.connections.per.ip.overrides; will retry");
                Vec::new()
            }),
        };
        (name, addresses)
    };
    stream::iter(names).map(look_up).buffer_unordered(LOOKUPS_MAX).collect().await
}

/// An address that is listed itself takes precedence over a name that leads to it. Otherwise the last one does.
fn by_address(limits: &ConnectionLimits, resolved: &Resolved) -> AddressLimits {
    let mut named = HashMap::new();
    let mut listed = Vec::new();
    for (host, limit) in &limits.overrides {
        let limit = *limit as usize;
        match host {
            Host::Address(address) => listed.push((*address, limit)),
            Host::Name(name) => named.extend(resolved.get(name).into_iter().flatten().map(|at| (*at, limit))),
        }
    }
    named.extend(listed);
    AddressLimits { default: limits.per_address as usize, overrides: named }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_limits_each_of_its_addresses_unless_that_is_listed_itself() {
        let [first, second, third] =
            ["10.0.0.1", "10.0.0.2", "2001:db8::3"].map(|text| text.parse().unwrap());
        let name = |text: &str| Host::Name(text.to_owned());
        let overrides = vec![(Host::Address(first), 1), (name("app"), 2), (name("unresolved"), 3)];
        let resolved = Resolved::from([("app".to_owned(), vec![first, second, third])]);
        let expected = AddressLimits { default: 0, overrides: [(first, 1), (second, 2), (third, 2)].into() };
        assert_eq!(
            by_address(&ConnectionLimits { total: 9, per_address: 0, overrides }, &resolved),
            expected
        );
    }
}
