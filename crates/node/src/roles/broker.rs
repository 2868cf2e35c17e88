//! The broker of a node and its listeners: starts and stops them in order.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::broker::{Broker, BrokerOptions, StartingBroker};
use klamm_broker::controller::lifecycle::BrokerPhase;
use klamm_broker::{BrokerConfig, Isolation};
use klamm_broker_coordinators::Coordinators;
use klamm_control::{ControlConfig, write_caching_feature};
use klamm_kafka_api::{ClientMetrics, ListenerSecurity, SchemaValidation, SocketServer};
use klamm_log::fs::LogFs;
use klamm_metadata::{Endpoint, FeatureRange, IncarnationId, SecurityProtocol};
use klamm_rpc::{Deadline, KnownQuorum, NodeAddress};
use klamm_security::audit::AuditLog;
use klamm_security::sasl::SaslMechanism;
use klamm_tier::TierConfig;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use crate::error::NodeError;
use crate::monitoring::overload::Overload;
use crate::monitoring::telemetry::Telemetry;
use crate::monitoring::throttling;
use crate::registry::BrokerSchemas;
use crate::roles::address_limits::LimitUpdater;
use crate::roles::client_listeners::{BoundSockets, ReservedSockets, ServedListeners};
use crate::roles::controller::voters;
use crate::roles::handlers::{HandlerDependencies, socket_server};
use crate::roles::missing_voters::watch_voters;
use crate::roles::sockets::host_name;
use crate::security::first_user::{FirstUser, has_user};
use crate::security::listener_security::{Renewal, watch_issuer_keys};
use crate::security::node_links::NodeLinks;
use crate::security::refresh::keep_fresh;
use crate::settings::derived;
use crate::settings::derived::DerivedSettings;
use crate::settings::listener_settings::ListenerSettings;
use crate::settings::memory::MemoryShare;
use crate::settings::node_config::NodeConfig;
use crate::storage::known_controllers::KnownControllers;

/// How often a broker that is still fenced logs this.
const PATIENCE: Duration = Duration::from_secs(10);

/// The runtimes for the parts of a broker.
#[derive(Clone, Debug)]
pub(crate) struct Runtimes {
    /// For pings, heartbeats and Raft, which no other work may delay. It has one thread.
    pub(crate) liveness: Handle,
    /// For the metadata, which client load must not delay.
    pub(crate) control: Handle,
    /// For clients and replication.
    pub(crate) data: Handle,
}

pub(crate) struct BrokerStart<'a> {
    pub(crate) config: &'a NodeConfig,
    pub(crate) derived: &'a DerivedSettings,
    pub(crate) cluster_id: &'a str,
    /// The quorum that this node belongs to.
    pub(crate) known_quorum: KnownQuorum,
    pub(crate) fs: Arc<dyn LogFs>,
    pub(crate) runtimes: Runtimes,
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) links: Arc<NodeLinks>,
    pub(crate) audit: Option<AuditLog>,
    pub(crate) tier: Option<TierConfig>,
    pub(crate) open_files_max: usize,
}

/// A broker at work.
#[derive(derive_more::Debug)]
#[debug("BrokerRole({broker:?})")]
pub(crate) struct BrokerRole {
    broker: Arc<Broker>,
    coordinators: Coordinators,
    socket_server: Arc<SocketServer>,
    pub(crate) client_metrics: Option<Arc<ClientMetrics>>,
    pub(crate) schemas: Arc<BrokerSchemas>,
    pub(crate) validation: Arc<SchemaValidation>,
    pub(crate) overload: Overload,
    data: Handle,
    liveness: Handle,
    bound: Option<BoundSockets>,
    served: Option<ServedListeners>,
    limits: LimitUpdater,
    /// Ends the task of `limits` when it is dropped.
    limits_task: Option<DropGuard>,
    security: BTreeMap<String, ListenerSecurity>,
    pub(crate) renewal: Arc<Renewal>,
    first_users: Vec<FirstUser>,
    registration_timeout: Option<Duration>,
    known_controllers: KnownControllers,
}

fn registration_timeout(config: &NodeConfig) -> Option<Duration> {
    (!config.roles.controller).then(|| derived::registration_timeout(&config.settings))
}

impl BrokerRole {
    /// Binds the listeners, opens the logs, and starts to register; clients are not served yet. To be called on the
    /// data runtime.
    pub(crate) async fn start(start: BrokerStart<'_>) -> Result<Self, NodeError> {
        let BrokerStart { config, derived, cluster_id, known_quorum, runtimes, links, audit, tier, .. } =
            start;
        let reserved = ReservedSockets::reserve(config).await?;
        let known_controllers = KnownControllers::new(&config.log_dirs[0], config.quorum.addresses.clone());
        let broker_config = derived::broker(config, derived.memory, cluster_id, start.open_files_max);
        let options = BrokerOptions {
            config: BrokerConfig { tier, ..broker_config },
            quorum: tokio::task::block_in_place(|| known_controllers.addresses()),
            known_quorum: known_quorum.clone(),
            inter_broker_listener: config.listeners.inter_broker.clone(),
            endpoints: endpoints(config, &reserved),
            rack: config.rack.clone(),
            features: features(&derived.control),
            incarnation: IncarnationId(*uuid::Uuid::new_v4().as_bytes()),
            silence_timeout_ms: derived.control.silence_timeout_ms,
            fetchers: derived.fetcher.clone(),
            channels: links.channels(&config.listeners.inter_broker),
            controller_channels: links.channels(&config.listeners.to_controllers),
            control: runtimes.control,
            liveness: runtimes.liveness.clone(),
        };
        let mut starting = StartingBroker::open(start.fs, options).await?;
        let backlog = derived.socket_server.listen_backlog;
        let bound = reserved.listen(backlog, links.clone(), runtimes.liveness.clone())?;
        let coordinators =
            Coordinators::start(&mut starting, derived.coordinators.clone(), config.settings.clone());
        let broker = Arc::new(starting.start());
        let security =
            tokio::task::block_in_place(|| security(config, &broker, &known_quorum, audit.as_ref()))?;
        let renewal = Arc::new(Renewal::new(config, broker.metadata().clone(), &security, links));
        let (schemas, validation) = schema_validation(config, derived, &runtimes.data);
        let overload = add_alarm_sources(&broker, &coordinators, renewal.clone(), schemas.clone());
        let client_metrics = ClientMetrics::new(&config.settings);
        let socket_server = socket_server(HandlerDependencies {
            config,
            derived,
            cluster_id,
            broker: &broker,
            coordinators: &coordinators,
            telemetry: start.telemetry,
            key_stores: renewal.clone(),
            client_metrics: client_metrics.clone(),
            validation: validation.clone(),
        })?;
        broker.add_alarm_source(throttling::source(&socket_server));
        let first_users =
            FirstUser::read(config).map_err(|problem| NodeError::unfit("klamm.bootstrap.scram", problem))?;
        Ok(Self {
            limits: LimitUpdater::new(config, &broker, &socket_server),
            limits_task: None,
            broker,
            coordinators,
            socket_server,
            client_metrics,
            schemas,
            validation,
            overload,
            data: runtimes.data,
            liveness: runtimes.liveness,
            bound: Some(bound),
            served: None,
            security,
            renewal,
            first_users,
            registration_timeout: registration_timeout(config),
            known_controllers,
        })
    }

    pub(crate) fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    pub(crate) fn coordinators(&self) -> &Coordinators {
        &self.coordinators
    }

    /// The protection of each client listener, by name.
    pub(crate) fn security(&self) -> &BTreeMap<String, ListenerSecurity> {
        &self.security
    }

    /// The server for Kafka clients.
    pub(crate) fn socket_server(&self) -> &Arc<SocketServer> {
        &self.socket_server
    }

    /// Waits until the controller has let the broker serve, and opens the listeners. A broker without a controller
    /// in its own process gives up after `initial.broker.registration.timeout.ms`.
    ///
    /// # Errors
    /// If the broker is not registered in time.
    pub(crate) async fn serve(&mut self) -> Result<(), NodeError> {
        let lifecycle = self.broker.lifecycle();
        if let Some(timeout) = self.registration_timeout {
            let is_registered = |phase: BrokerPhase| phase != BrokerPhase::Starting;
            let deadline = Deadline::after(timeout);
            if lifecycle.wait_until(|state| is_registered(state.phase), deadline).await.is_none() {
                return Err(match self.broker.controller().foreign_controller() {
                    Some(controller) => NodeError::ForeignQuorum { controller: controller.to_string() },
                    None => NodeError::NotRegistered { millis: timeout.as_millis() },
                });
            }
        }
        let is_active = |phase: BrokerPhase| phase == BrokerPhase::Active;
        while lifecycle.wait_until(|state| is_active(state.phase), Deadline::after(PATIENCE)).await.is_none()
        {
            let phase = lifecycle.state().phase;
            tracing::info!(?phase, "waiting for the controller to unfence this broker");
        }
        if !self.first_users.is_empty() {
            FirstUser::create(&std::mem::take(&mut self.first_users), &self.broker).await;
        } else if self.security.values().any(offers_scram) && !has_user(&self.broker.metadata().image()) {
            tracing::warn!("there is no SCRAM user yet; set klamm.bootstrap.scram to create the first");
        }
        if let Some(bound) = self.bound.take() {
            // The metadata may name other key stores and trust stores than the settings do.
            tokio::task::block_in_place(|| self.renewal.start())?;
            keep_fresh(&self.renewal, Renewal::refresh);
            self.limits_task = Some(self.limits.clone().start().await);
            let routes = self.coordinators.add_routes(self.broker.replica_routes());
            let server = Arc::clone(&self.socket_server);
            self.liveness.spawn(turn_clients_away(self.broker.isolation(), self.broker.is_blocked(), server));
            let _on_data = self.data.enter();
            self.served = Some(bound.serve(&self.socket_server, &self.security, routes, &self.data)?);
        }
        Ok(())
    }

    /// Reports the broker's load to the controller and to operators, and stores the voters that it learns of. Never completes.
    pub(crate) async fn report_loads(&self, fs: &Arc<dyn LogFs>, config: &NodeConfig) {
        let configured = voters(config);
        let (reported, reports) = watch::channel(Vec::new());
        let on_voters = |voters: Vec<NodeAddress>| {
            if reported.send_replace(voters.clone()) == voters {
                return;
            }
            let known = self.known_controllers.clone();
            let fs = Arc::clone(fs);
            tokio::task::spawn_blocking(move || {
                if let Err(error) = known.keep(&*fs, &voters) {
                    tracing::warn!(%error, "cannot store the addresses of the voters");
                }
            });
        };
        tokio::join!(
            self.broker.report_loads(on_voters),
            watch_voters(&self.broker, &configured, reports),
            self.overload.watch(&self.broker, &self.socket_server)
        );
    }

    /// The bound client listeners; empty before [`Self::serve`] has returned.
    pub(crate) fn addresses(&self) -> Vec<(String, SocketAddr)> {
        self.served.as_ref().map(ServedListeners::addresses).unwrap_or_default()
    }

    /// Hands over the leaderships while clients are still served, then completes pending requests, and closes the
    /// logs with a clean-shutdown marker.
    pub(crate) async fn shut_down(mut self, deadline: Deadline) {
        // The broker's own shutdown returns and logs the same error.
        let _ = self.broker.release_leaderships(deadline).await;
        if self.broker.lifecycle().state().phase == BrokerPhase::Released {
            tracing::info!("partition leadership moved to other brokers");
        }
        self.broker.drain_replicas(deadline).await;
        drop(self.bound.take());
        // Group members that wait for a rebalance would keep their connections open.
        self.coordinators.stop().await;
        // Replication still runs, so pending `acks=all` requests complete while clients are drained.
        let calls = match self.served.take() {
            Some(served) => Some(served.drain().await),
            None => None,
        };
        match self.broker.shut_down(deadline).await {
            Ok(()) => tracing::info!("logs closed"),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "broker did not shut down cleanly; logs may be recovered at the next start"
                );
            }
        }
        if let Some(calls) = calls {
            calls.stop().await;
        }
    }
}

/// Sends clients to other brokers while this one is cut off or blocked, since its metadata is then outdated. Runs until
/// the broker ends.
async fn turn_clients_away(
    mut isolation: watch::Receiver<Isolation>,
    mut blocked: watch::Receiver<bool>,
    server: Arc<SocketServer>,
) {
    loop {
        tokio::select! {
            Ok(()) = isolation.changed() => {}
            Ok(()) = blocked.changed() => {}
            else => return,
        }
        let is_blocked = *blocked.borrow();
        let isolation = *isolation.borrow();
        server.set_isolation(if is_blocked { Isolation::Recent } else { isolation });
        if is_blocked {
            let server = Arc::clone(&server);
            tokio::task::spawn_blocking(move || server.abort_connections());
        }
    }
}

fn schema_validation(
    config: &NodeConfig,
    derived: &DerivedSettings,
    data: &Handle,
) -> (Arc<BrokerSchemas>, Arc<SchemaValidation>) {
    let schemas =
        Arc::new(BrokerSchemas::new(config.clone(), derived.memory.share_len(MemoryShare::Schemas)));
    let request_bytes = usize::try_from(derived.socket_server.ordinary_request_bytes()).unwrap_or(usize::MAX);
    let validation = SchemaValidation::new(schemas.clone(), data.metrics().num_workers(), request_bytes);
    (schemas, Arc::new(validation))
}

/// Returns the source of the alarm about overload, which the caller must keep current.
fn add_alarm_sources(
    broker: &Broker,
    coordinators: &Coordinators,
    renewal: Arc<Renewal>,
    schemas: Arc<BrokerSchemas>,
) -> Overload {
    let dead_letters = coordinators.dead_letters.clone();
    broker.add_alarm_source(move || dead_letters.alarms());
    broker.add_alarm_source(move || renewal.expiry_alarms());
    broker.add_alarm_source(move || schemas.alarm());
    let overload = Overload::default();
    let source = overload.clone();
    broker.add_alarm_source(move || source.alarm());
    overload
}

/// The features with which the broker registers.
fn features(config: &ControlConfig) -> Vec<FeatureRange> {
    let mut features = config.features.clone();
    features.push(FeatureRange::own_release());
    features.extend(config.write_caching.then(write_caching_feature));
    features
}

fn endpoints(config: &NodeConfig, reserved: &ReservedSockets<'_>) -> Vec<Endpoint> {
    let endpoints = config.listeners.advertised.iter().map(|endpoint| Endpoint {
        listener: endpoint.name.clone(),
        host: if endpoint.host.is_empty() { host_name() } else { endpoint.host.clone() },
        port: if endpoint.port == 0 { reserved.port(&endpoint.name) } else { endpoint.port },
        security_protocol: protocol_of(config, &endpoint.name),
    });
    endpoints.collect()
}

fn protocol_of(config: &NodeConfig, listener: &str) -> SecurityProtocol {
    config.listeners.protocols.get(listener).copied().unwrap_or(SecurityProtocol::Plaintext)
}

fn security(
    config: &NodeConfig,
    broker: &Broker,
    quorum: &KnownQuorum,
    audit: Option<&AuditLog>,
) -> Result<BTreeMap<String, ListenerSecurity>, NodeError> {
    let of = |name: &String| {
        let security = ListenerSettings::new(config, name).read(broker.metadata().clone(), quorum.clone())?;
        warn_of_missing_host(config, name, &security);
        watch_issuer_keys(broker, name, &security);
        Ok((name.clone(), ListenerSecurity { audit: audit.cloned(), ..security }))
    };
    config.listeners.clients.iter().map(|endpoint| of(&endpoint.name)).collect()
}

fn warn_of_missing_host(config: &NodeConfig, listener: &str, security: &ListenerSecurity) {
    let advertised = config.listeners.advertised.iter().find(|endpoint| endpoint.name == listener);
    let Some((tls, advertised)) = security.tls.as_ref().zip(advertised) else { return };
    let host = if advertised.host.is_empty() { host_name() } else { advertised.host.clone() };
    if !tls.server.is_valid_for(&host) {
        tracing::warn!(
            listener, host, certificate = ?tls.server.hosts(),
            "the certificate lacks the advertised host; clients that verify host names cannot connect"
        );
    }
}

fn offers_scram(security: &ListenerSecurity) -> bool {
    let mut mechanisms = security.sasl.iter().flat_map(|sasl| &sasl.config.mechanisms);
    mechanisms.any(|mechanism| matches!(mechanism, SaslMechanism::Scram(_)))
}
