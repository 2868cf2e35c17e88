//! The APIs that a broker serves. All handlers are registered here.

#[cfg(test)]
pub(crate) mod protocol_page;

use std::sync::Arc;

use klamm_broker_coordinators::{Groups, ShareStateApi, TransactionApi};
use klamm_metadata::FeatureRange;

use crate::client_metrics::ClientMetrics;
use crate::dispatch::table::ApiTable;
use crate::errors::TableError;
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::add_raft_voter::AddRaftVoterHandler;
use crate::handlers::cluster::describe_cluster::DescribeClusterHandler;
use crate::handlers::cluster::describe_quorum::DescribeQuorumHandler;
use crate::handlers::cluster::features::ClusterFeatures;
use crate::handlers::cluster::remove_raft_voter::RemoveRaftVoterHandler;
use crate::handlers::cluster::unregister_broker::UnregisterBrokerHandler;
use crate::handlers::cluster::unregister_controller::UnregisterControllerHandler;
use crate::handlers::cluster::update_features::UpdateFeaturesHandler;
use crate::handlers::configs::alarms::Alarms;
use crate::handlers::configs::alter_configs::AlterConfigsHandler;
use crate::handlers::configs::change::{ConfigChanges, KeyStores};
use crate::handlers::configs::describe_configs::DescribeConfigsHandler;
use crate::handlers::configs::incremental_alter_configs::IncrementalAlterConfigsHandler;
use crate::handlers::configs::list_config_resources::ListConfigResourcesHandler;
use crate::handlers::configs::log_levels::LogLevels;
use crate::handlers::configs::traffic::Traffic;
use crate::handlers::groups::add_group_apis;
use crate::handlers::groups::find_coordinator::FindCoordinatorHandler;
use crate::handlers::records::DataDependencies;
use crate::handlers::security::add_security_apis;
use crate::handlers::share_state::add_share_state_apis;
use crate::handlers::streams::add_streams_apis;
use crate::handlers::telemetry::add_telemetry_apis;
use crate::handlers::topics::alter_partition_reassignments::AlterPartitionReassignmentsHandler;
use crate::handlers::topics::create_partitions::CreatePartitionsHandler;
use crate::handlers::topics::create_topics::CreateTopicsHandler;
use crate::handlers::topics::delete_topics::DeleteTopicsHandler;
use crate::handlers::topics::describe_topic_partitions::DescribeTopicPartitionsHandler;
use crate::handlers::topics::elect_leaders::ElectLeadersHandler;
use crate::handlers::topics::list_partition_reassignments::ListPartitionReassignmentsHandler;
use crate::handlers::topics::metadata::MetadataHandler;
use crate::handlers::transactions::add_transaction_apis;
use crate::handlers::transactions::requests::TransactionDependencies;

/// The components that the handlers need.
pub struct ApiDependencies {
    /// The metadata, the client of the active controller, and this broker's identity.
    pub cluster: Arc<Cluster>,
    pub log_levels: Arc<dyn LogLevels>,
    pub key_stores: Arc<dyn KeyStores>,
    pub alarms: Arc<dyn Alarms>,
    /// `None` if the broker does not collect the metrics of clients.
    pub client_metrics: Option<Arc<ClientMetrics>>,
    /// The features that this build supports ([`klamm_metadata::supported_features`]).
    pub supported_features: Vec<FeatureRange>,
    /// For the APIs that read and write records.
    pub data: DataDependencies,
    pub share_coordinator: Arc<dyn ShareStateApi>,
    /// The backups in the object store; `None` if the broker has no store.
    pub backups: Option<Arc<klamm_broker::backup::Backups>>,
    /// Copies deleted records from the object store; `None` if the broker has no store.
    pub recovery: Option<Arc<klamm_broker::tier::Recovery>>,
    pub groups: Arc<dyn Groups>,
    pub transactions: Arc<dyn TransactionApi>,
}

/// Builds the table for a broker's listeners.
pub fn api_table(dependencies: ApiDependencies) -> Result<ApiTable, TableError> {
    let ApiDependencies {
        cluster,
        log_levels,
        key_stores,
        alarms,
        client_metrics,
        supported_features,
        data,
        share_coordinator,
        backups,
        recovery,
        groups,
        transactions,
    } = dependencies;
    let changes = ConfigChanges::new(cluster.clone(), log_levels.clone(), key_stores);
    let changes = Arc::new(changes.with_backups(backups.clone()).with_data_plane(data.plane.clone()));
    let features = ClusterFeatures::new(cluster.clone(), supported_features);
    let plane = data.plane.clone();
    let table = ApiTable::builder();
    let describe_configs = DescribeConfigsHandler::new(cluster.clone(), log_levels, alarms)
        .with_data_plane(plane.clone())
        .with_backups(backups)
        .with_recovery(recovery)
        .with_groups(groups.clone())
        .with_traffic(Traffic { plane: plane.clone(), produce_durations: table.produce_durations() })
        .with_share_partitions(data.share_partitions.clone());
    let of_transactions = TransactionDependencies {
        cluster: cluster.clone(),
        groups: groups.clone(),
        transactions: transactions.clone(),
        producer_ids: data.producer_ids.clone(),
    };
    let table = data.add_rows(table, &transactions);
    let table = add_group_apis(table, &cluster, &groups);
    let table = add_transaction_apis(table, &of_transactions);
    let table = add_streams_apis(table, &cluster, &groups);
    let table = add_security_apis(table, &cluster);
    let table = add_share_state_apis(table, &cluster, &share_coordinator);
    let table = add_telemetry_apis(table, &cluster, client_metrics);
    let find_coordinator =
        FindCoordinatorHandler::new(cluster.clone(), groups, transactions, share_coordinator);
    table
        .handler(find_coordinator)
        .handler(MetadataHandler::new(cluster.clone()))
        .handler(DescribeClusterHandler::new(cluster.clone()))
        .handler(CreateTopicsHandler::new(cluster.clone()))
        .handler(DeleteTopicsHandler::new(cluster.clone()))
        .handler(CreatePartitionsHandler::new(cluster.clone()))
        .handler(describe_configs)
        .handler(AlterConfigsHandler::new(changes.clone()))
        .handler(IncrementalAlterConfigsHandler::new(changes))
        .handler(ListConfigResourcesHandler::new(cluster.clone()))
        .handler(DescribeTopicPartitionsHandler::new(cluster.clone()))
        .handler(ElectLeadersHandler::new(cluster.clone()))
        .handler(AlterPartitionReassignmentsHandler::new(cluster.clone()))
        .handler(ListPartitionReassignmentsHandler::new(cluster.clone()))
        .handler(DescribeQuorumHandler::new(cluster.clone(), plane))
        .handler(AddRaftVoterHandler::new(cluster.clone()))
        .handler(RemoveRaftVoterHandler::new(cluster.clone()))
        .handler(UpdateFeaturesHandler::new(cluster.clone()))
        .handler(UnregisterBrokerHandler::new(cluster.clone()))
        .handler(UnregisterControllerHandler::new(cluster.clone()))
        .authorized_by(cluster)
        .build(Arc::new(features))
}

#[cfg(test)]
#[path = "api_table/api_table_test.rs"]
mod tests;
