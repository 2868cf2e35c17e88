//! Registers the transaction APIs.

pub(crate) mod add_offsets_to_txn;
pub(crate) mod add_partitions_to_txn;
pub(crate) mod describe_producers;
pub(crate) mod describe_transactions;
pub(crate) mod end_txn;
pub(crate) mod init_producer_id;
pub(crate) mod list_transactions;
pub(crate) mod requests;
pub(crate) mod txn_offset_commit;
pub(crate) mod write_txn_markers;

use crate::dispatch::table::ApiTableBuilder;
use crate::handlers::transactions::add_offsets_to_txn::AddOffsetsToTxnHandler;
use crate::handlers::transactions::add_partitions_to_txn::AddPartitionsToTxnHandler;
use crate::handlers::transactions::describe_transactions::DescribeTransactionsHandler;
use crate::handlers::transactions::end_txn::EndTxnHandler;
use crate::handlers::transactions::list_transactions::ListTransactionsHandler;
use crate::handlers::transactions::requests::TransactionDependencies;
use crate::handlers::transactions::txn_offset_commit::TxnOffsetCommitHandler;
use crate::handlers::transactions::write_txn_markers::WriteTxnMarkersHandler;

pub(crate) fn add_transaction_apis(
    table: ApiTableBuilder,
    dependencies: &TransactionDependencies,
) -> ApiTableBuilder {
    let TransactionDependencies { cluster, transactions, producer_ids, .. } = dependencies;
    table
        .handler(AddPartitionsToTxnHandler::new(cluster.clone(), transactions.clone()))
        .handler(AddOffsetsToTxnHandler::new(dependencies.clone()))
        .handler(EndTxnHandler::new(transactions.clone(), producer_ids.clone()))
        .handler(TxnOffsetCommitHandler::new(dependencies.clone()))
        .handler(WriteTxnMarkersHandler::new(cluster.clone(), transactions.clone()))
        .handler(DescribeTransactionsHandler::new(transactions.clone()))
        .handler(ListTransactionsHandler::new(transactions.clone()))
}
