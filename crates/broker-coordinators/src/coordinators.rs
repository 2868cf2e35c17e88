//! Starts and stops all coordinators of a broker.

use std::sync::Arc;

use klamm_broker::StartingBroker;
use klamm_config::ServerSettings;
use tonic::service::Routes;

use crate::confirmation_service::CoordinatorService;
use crate::groups::{GroupCoordinator, GroupCoordinatorConfig, ReadPauses};
use crate::internal_topic::keep_schemas_replicated;
use crate::share::leader::SharePartitions;
use crate::share::{
    DeadLetterConfig, DeadLetters, ShareCoordinator, ShareCoordinatorConfig, ShareService, ShareStateClient,
};
use crate::transactions::{
    MarkerSender, MarkerWriter, TransactionCoordinator, TransactionCoordinatorConfig, TransactionService,
    Transactions,
};

/// The settings of all coordinators.
#[derive(Clone, Debug)]
pub struct CoordinatorsConfig {
    pub groups: GroupCoordinatorConfig,
    pub transactions: TransactionCoordinatorConfig,
    pub share_state: ShareCoordinatorConfig,
    pub dead_letters: DeadLetterConfig,
}

/// The coordinators of a broker. Clones share them.
#[derive(Clone, Debug)]
pub struct Coordinators {
    pub groups: GroupCoordinator,
    pub read_pauses: ReadPauses,
    pub transactions: Transactions,
    pub share_coordinator: ShareCoordinator,
    pub share_state: ShareStateClient,
    pub dead_letters: DeadLetters,
    pub share_partitions: SharePartitions,
}

impl Coordinators {
    /// Makes `broker` pass its metadata to the coordinators and supervise their tasks. The shards run on the
    /// caller's tokio runtime.
    pub fn start(
        broker: &mut StartingBroker,
        config: CoordinatorsConfig,
        started_with: Arc<ServerSettings>,
    ) -> Self {
        let CoordinatorsConfig { groups, transactions, share_state, dead_letters } = config;
        let replicas = Arc::clone(broker.replicas());
        let controller = broker.controller().clone();
        let peers = broker.peers();
        let clock = broker.clock();

        let share_coordinator = ShareCoordinator::start(broker, share_state);
        let share_state = ShareStateClient::start(broker, share_coordinator.clone());
        let dead_letters = DeadLetters::new(broker, dead_letters);
        let store = Arc::new((share_state.clone(), dead_letters.clone()));
        let share_partitions = SharePartitions::new(Arc::clone(&replicas), store, started_with, clock);
        broker.add_publisher(share_partitions.clone());
        let reminding = crate::share::keep_reminding(share_coordinator.clone(), share_partitions.clone());
        broker.spawn("the reminders of dead letters", reminding);

        let clients = crate::groups::GroupClients {
            controller: controller.clone(),
            share_state: share_state.clone(),
            peers: peers.clone(),
        };
        let groups = GroupCoordinator::new(groups, Arc::clone(&replicas), clock, clients);
        broker.add_publisher(groups.runtime().clone());
        broker.spawn_on_control("the maintenance of group offsets", groups.maintain_topic());
        let read_pauses = ReadPauses::new(clock);
        broker
            .spawn("the read pauses after undeletes", groups.clone().keep_ending_pauses(read_pauses.clone()));

        let schemas =
            keep_schemas_replicated(replicas.node_id(), controller.clone(), Arc::clone(&peers.metadata));
        broker.spawn_on_control("the maintenance of schema topics", schemas);

        let metadata = (controller, Arc::clone(&peers.metadata));
        let coordinator = TransactionCoordinator::new(transactions, Arc::clone(&replicas), clock, metadata);
        broker.add_publisher(coordinator.runtime().clone());
        broker.spawn_on_control("the maintenance of the transaction log", coordinator.maintain_topic());

        let markers = MarkerWriter::new(replicas, groups.clone(), clock);
        let transactions = Transactions { coordinator, markers, peers };
        let sending = MarkerSender::new(transactions.clone()).run(broker.stopped());
        broker.spawn("the marker sender", sending);
        Self {
            groups,
            read_pauses,
            transactions,
            share_coordinator,
            share_state,
            dead_letters,
            share_partitions,
        }
    }

    /// Adds the gRPC services that other brokers call.
    pub fn add_routes(&self, routes: Routes) -> Routes {
        let transactions = TransactionService::new(self.transactions.clone()).server();
        let finding = CoordinatorService::server(
            self.groups.clone(),
            self.transactions.coordinator.clone(),
            self.share_coordinator.clone(),
        );
        let shares = ShareService::server(
            self.share_coordinator.clone(),
            self.share_partitions.clone(),
            self.dead_letters.clone(),
        );
        routes.add_service(transactions).add_service(finding).add_service(shares)
    }

    /// Responds to waiting requests, and rejects later ones. Call it before the broker closes its logs.
    pub async fn stop(&self) {
        self.share_partitions.stop();
        self.groups.stop().await;
        self.transactions.coordinator.stop().await;
        self.share_coordinator.stop().await;
    }
}
