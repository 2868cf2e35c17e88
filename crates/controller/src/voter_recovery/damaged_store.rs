//! A voter whose metadata log is damaged sets it aside, and gets the metadata from the other voters as after
//! the loss of its disk. Unlike a partition's log it is not repaired by range: it is small, and a voter must
//! not take part with a log that it cannot read.

use std::sync::Arc;

use klamm_log::{CleaningError, DamagedRange, LogDir, LogError, StorageError};
use klamm_types::{Offset, Timestamp};

use crate::discovery::ask_for_voters;
use crate::error::StartError;
use crate::options::ControllerOptions;
use crate::raft::transport::RaftTransport;
use crate::raft::{EnvelopeError, LogStore, LogStoreError, SnapshotStore, SnapshotStoreError, partition};
use crate::store::open_store;

type Opened = (LogStore, Arc<SnapshotStore>);

/// Opens the files and checks every entry. If they are damaged and there are other voters, starts with empty
/// ones.
///
/// Without other voters in `options`, only the lost log knew whether there are any. Then the bootstrap
/// servers are asked, and the voters that they know are put into `options`.
pub(crate) async fn open_or_set_aside(
    options: &mut ControllerOptions,
    transport: &RaftTransport,
) -> Result<Opened, StartError> {
    let opened = on_blocking_thread(options, open_and_check).await;
    let is_lost = match &opened {
        Err(error) => is_damage(error),
        // The log is empty although the node belongs to a quorum, so it was lost. Even if the settings name
        // only this node, other voters may have been added since.
        Ok((store, _)) => store.is_new() && options.quorum.get().is_some() && !options.voters.is_empty(),
    };
    let has_others =
        |options: &ControllerOptions| options.voters.iter().any(|voter| voter.id != options.node_id);
    if is_lost
        && !has_others(options)
        && let Some(voters) = ask_for_voters(options, transport).await
    {
        options.voters = voters;
    }
    match opened {
        Err(error) if is_lost && has_others(options) => {
            let reopen = move |log_dir: Arc<LogDir>, segment_bytes| {
                let kept = set_aside(&log_dir).map_err(LogStoreError::from)?;
                tracing::error!(
                    %error, kept,
                    "the metadata log is corrupt and was set aside; this controller gets the metadata from the other voters"
                );
                open_store(log_dir, segment_bytes)
            };
            on_blocking_thread(options, reopen).await
        }
        Ok((store, snapshots)) => {
            if !store.is_new() {
                options.quorum.set_has_log();
            }
            Ok((store, snapshots))
        }
        Err(error) => Err(error),
    }
}

async fn on_blocking_thread(
    options: &ControllerOptions,
    open: impl FnOnce(Arc<LogDir>, u32) -> Result<Opened, StartError> + Send + 'static,
) -> Result<Opened, StartError> {
    let log_dir = Arc::clone(&options.log_dir);
    let segment_bytes = options.segment_bytes;
    let opened = tokio::task::spawn_blocking(move || open(log_dir, segment_bytes)).await;
    opened.map_err(|error| StartError::Task { reason: error.to_string() })?
}

fn open_and_check(log_dir: Arc<LogDir>, segment_bytes: u32) -> Result<Opened, StartError> {
    let (store, snapshots) = open_store(log_dir, segment_bytes)?;
    check_entries(&store, &snapshots)?;
    Ok((store, snapshots))
}

/// Checks every entry, since opening a log reads only its end. Damage before the end would otherwise stop
/// Raft later, again at every start.
fn check_entries(store: &LogStore, snapshots: &SnapshotStore) -> Result<(), LogStoreError> {
    let log = store.log();
    if snapshots.current().is_none() && log.log_start_offset() > Offset::ZERO {
        // The snapshot with the purged entries is lost.
        let purged = DamagedRange { start: Offset::ZERO, end: log.log_start_offset() };
        return Err(LogStoreError::Damaged { ranges: vec![purged] });
    }
    let mut next = Some(Offset::ZERO);
    while let Some(from) = next {
        next = match log.scrub(from, Timestamp(i64::MAX), &mut ()) {
            Err(CleaningError::Log(error)) => return Err(error.into()),
            next => next.unwrap_or_default(),
        };
    }
    match log.damage() {
        ranges if ranges.is_empty() => Ok(()),
        ranges => Err(LogStoreError::Damaged { ranges }),
    }
}

/// Whether `error` means damaged files, which are set aside. Files of a newer version do not count, since
/// that version can still use them, and neither does a disk that fails.
fn is_damage(error: &StartError) -> bool {
    use {LogStoreError as Log, SnapshotStoreError as Snapshot};
    match error {
        StartError::Log(Log::State { source, .. })
        | StartError::Snapshot(Snapshot::Header { source, .. }) => {
            !matches!(source, EnvelopeError::EnvelopeVersion { .. } | EnvelopeError::SchemaVersion { .. })
        }
        StartError::Log(
            Log::Damaged { .. }
            | Log::StateMissing { .. }
            | Log::StartMismatch { .. }
            | Log::CommittedLost { .. },
        )
        | StartError::Snapshot(Snapshot::Frame { .. } | Snapshot::Incomplete { .. }) => true,
        _ => false,
    }
}

/// Renames the log's directory, and returns the new name. After a crash in between, the recovery point makes
/// the empty log look damaged, and this is repeated.
fn set_aside(log_dir: &LogDir) -> Result<String, LogError> {
    let fs = log_dir.fs();
    let parent = log_dir.path();
    let failed =
        |source| StorageError { verb: "set aside the metadata log in", path: parent.to_owned(), source };
    let taken = fs.list(parent).map_err(failed)?;
    let mut names = (1..).map(|number| format!("{}.{number}-damaged", partition()));
    let name = names.find(|name| taken.iter().all(|entry| entry.name != *name)).unwrap_or_default();
    fs.rename(&parent.join(partition().to_string()), &parent.join(&name)).map_err(failed)?;
    fs.sync_dir(parent).map_err(failed)?;
    // The store may have failed before it read them, and only a point that was read is removed.
    log_dir.load_recovery_points()?;
    log_dir.store_recovery_points([(partition(), None)])?;
    Ok(name)
}
