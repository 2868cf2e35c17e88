//! Opens the metadata log and its snapshots, for a controller that starts and for the tools in `stopped`.

use std::sync::Arc;

use klamm_log::LogDir;

use crate::error::StartError;
use crate::raft::{LogStore, LogStoreOptions, SnapshotStore};

pub(crate) fn open_store(
    log_dir: Arc<LogDir>,
    segment_bytes: u32,
) -> Result<(LogStore, Arc<SnapshotStore>), StartError> {
    let (store, report) = LogStore::open(LogStoreOptions { segment_bytes, log_dir: Arc::clone(&log_dir) })?;
    tracing::info!(?report, "metadata log opened");
    if report.cut_may_have_been_flushed {
        tracing::warn!(
            bytes = report.truncated_bytes,
            "truncated a corrupt tail of the metadata log; this controller votes again once it has compared its log with the other voters"
        );
    }
    let snapshots = SnapshotStore::open(log_dir, store.directory())?;
    Ok((store, Arc::new(snapshots)))
}
