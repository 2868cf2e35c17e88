//! Registers the APIs that read and write records.

pub(crate) mod data_plane;
pub(crate) mod delete_records;
pub(crate) mod fetch;
pub(crate) mod leader_hints;
pub(crate) mod list_offsets;
pub(crate) mod offset_for_leader_epoch;
pub(crate) mod partition_errors;
pub(crate) mod produce;
mod share;

use std::sync::Arc;

use klamm_broker_coordinators::{SharePartitions, TransactionApi};

use crate::dispatch::table::ApiTableBuilder;
use crate::handlers::records::data_plane::DataPlane;
use crate::handlers::records::delete_records::DeleteRecordsHandler;
use crate::handlers::records::fetch::FetchHandler;
use crate::handlers::records::list_offsets::ListOffsetsHandler;
use crate::handlers::records::offset_for_leader_epoch::OffsetForLeaderEpochHandler;
use crate::handlers::records::produce::ProduceHandler;
use crate::handlers::topics::alter_replica_log_dirs::AlterReplicaLogDirsHandler;
use crate::handlers::topics::describe_log_dirs::DescribeLogDirsHandler;
use crate::handlers::transactions::describe_producers::DescribeProducersHandler;
use crate::handlers::transactions::init_producer_id::InitProducerIdHandler;
use crate::handlers::transactions::requests::ProducerIdSource;

/// The components that these handlers need.
#[derive(Clone, derive_more::Debug)]
#[debug("DataDependencies({plane:?})")]
pub struct DataDependencies {
    pub plane: Arc<DataPlane>,
    /// Allocates the ids of idempotent producers.
    pub producer_ids: Arc<dyn ProducerIdSource>,
    pub share_partitions: SharePartitions,
}

impl DataDependencies {
    pub(crate) fn add_rows(
        self,
        table: ApiTableBuilder,
        transactions: &Arc<dyn TransactionApi>,
    ) -> ApiTableBuilder {
        let Self { plane, producer_ids, share_partitions } = self;
        share::add_share_apis(table, &plane, share_partitions)
            .handler(ProduceHandler::new(plane.clone(), transactions.clone()))
            .handler(FetchHandler::new(plane.clone()))
            .handler(ListOffsetsHandler::new(plane.clone()))
            .handler(OffsetForLeaderEpochHandler::new(plane.clone()))
            .handler(DeleteRecordsHandler::new(plane.clone()))
            .handler(AlterReplicaLogDirsHandler::new(plane.replicas.clone()))
            .handler(DescribeLogDirsHandler::new(plane.clone()))
            .handler(DescribeProducersHandler::new(plane))
            .handler(InitProducerIdHandler::new(producer_ids, transactions.clone()))
    }
}
