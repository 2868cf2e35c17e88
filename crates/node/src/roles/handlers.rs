//! The dependencies of a broker's request handlers.

use std::sync::Arc;

use klamm_broker::broker::Broker;
use klamm_broker_coordinators::Coordinators;
use klamm_kafka_api::{
    ApiDependencies, ClientMetrics, Cluster, DataDependencies, DataPlane, KeyStores, LogLevelError,
    LogLevels, SchemaValidation, SocketServer, api_table,
};

use crate::error::NodeError;
use crate::monitoring::telemetry::{LevelError, Telemetry};
use crate::security::authorizer::authorizer;
use crate::settings::derived::DerivedSettings;
use crate::settings::node_config::NodeConfig;

/// The parts of a node that handlers work with.
pub(crate) struct HandlerDependencies<'a> {
    pub(crate) config: &'a NodeConfig,
    pub(crate) derived: &'a DerivedSettings,
    pub(crate) cluster_id: &'a str,
    pub(crate) broker: &'a Arc<Broker>,
    pub(crate) coordinators: &'a Coordinators,
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) key_stores: Arc<dyn KeyStores>,
    pub(crate) client_metrics: Option<Arc<ClientMetrics>>,
    pub(crate) validation: Arc<SchemaValidation>,
}

/// The socket server with all handlers.
///
/// # Errors
/// If the table of handlers is invalid.
pub(crate) fn socket_server(parts: HandlerDependencies<'_>) -> Result<Arc<SocketServer>, NodeError> {
    let HandlerDependencies {
        config,
        derived,
        cluster_id,
        broker,
        coordinators,
        telemetry,
        key_stores,
        client_metrics,
        validation,
    } = parts;
    let cluster = Arc::new(Cluster {
        broker: config.node_id,
        cluster_id: cluster_id.into(),
        metadata: Arc::new(broker.metadata().clone()),
        controller: Arc::new(broker.controller().clone()),
        settings: config.settings.clone(),
        authorizer: authorizer(&config.settings)
            .map_err(|problem| NodeError::unfit("authorizer.class.name", problem))?,
    });
    let (replicas, producer_ids) = (broker.replicas().clone(), broker.producer_ids().clone());
    let plane =
        DataPlane::new(derived.data, replicas, cluster.clone(), validation, coordinators.read_pauses.clone());
    let table = api_table(ApiDependencies {
        cluster,
        log_levels: Arc::new(LevelsOfNode(telemetry)),
        alarms: Arc::clone(broker) as _,
        key_stores,
        client_metrics,
        supported_features: derived.control.features.clone(),
        share_coordinator: Arc::new(coordinators.share_coordinator.clone()),
        data: DataDependencies {
            plane,
            producer_ids,
            share_partitions: coordinators.share_partitions.clone(),
        },
        backups: broker.backups(),
        recovery: broker.tier_service().map(|service| Arc::new(service.recovery())),
        groups: Arc::new(coordinators.groups.clone()),
        transactions: Arc::new(coordinators.transactions.clone()),
    })?;
    let socket_server = SocketServer::new(derived.socket_server.clone(), table);
    let socket_server = socket_server.inspect(|server| server.set_disks(broker.replicas().clone()));
    socket_server.map_err(|error| NodeError::unfit(error.name, error.to_string()))
}

/// The levels of the node's log, as clients change them (the resource type BROKER_LOGGER).
struct LevelsOfNode(Arc<Telemetry>);

impl LevelsOfNode {
    fn level_error(logger: &str, error: &LevelError) -> LogLevelError {
        match error {
            LevelError::NoLevel { text } => {
                LogLevelError::UnknownLevel { logger: logger.to_owned(), level: text.clone() }
            }
            LevelError::NoLogger { text } => LogLevelError::UnknownLogger { logger: text.clone() },
            LevelError::TooMany => LogLevelError::UnknownLogger { logger: logger.to_owned() },
        }
    }

    fn dry_run(&self, changes: &[(String, Option<String>)]) -> Result<(), LogLevelError> {
        let mut levels = self.0.levels();
        for (logger, level) in changes {
            if logger == "root" && level.is_none() {
                return Err(LogLevelError::RootRemoved);
            }
            if !levels.knows(logger) {
                return Err(LogLevelError::UnknownLogger { logger: logger.chars().take(100).collect() });
            }
            levels.set(logger, level.as_deref()).map_err(|error| Self::level_error(logger, &error))?;
        }
        Ok(())
    }
}

impl LogLevels for LevelsOfNode {
    fn levels(&self) -> Vec<(String, String)> {
        self.0.levels().all()
    }

    fn check(&self, changes: &[(String, Option<String>)]) -> Result<(), LogLevelError> {
        self.dry_run(changes)
    }

    fn set(&self, changes: &[(String, Option<String>)]) -> Result<(), LogLevelError> {
        self.dry_run(changes)?;
        self.0.change(changes).map_err(|error| Self::level_error("", &error))
    }
}
