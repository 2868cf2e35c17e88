//! The reasons for which a restore is refused or fails.

use std::path::PathBuf;

use klamm_tier::{OwnershipError, RemoteError, SettingProblem, StoreError};
use klamm_types::{BrokerId, Timestamp};

use crate::error::NodeError;
use crate::storage::metadata_tool::MetadataToolError;

/// Why a cluster was not restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("klamm.remote.url is not set; give the settings of a node that has it")]
    NoStore,
    #[error(
        "this node must be a voter: it needs the role controller, and its id in controller.quorum.voters"
    )]
    NotVoter,
    #[error(
        "{} is not empty; a restore starts from empty directories on all nodes. If it has already run here, start \
         the node. If a broker still has its old disk, `klamm quorum recover` loses less",
        path.display()
    )]
    NotEmpty { path: PathBuf },
    #[error(
        "this node is broker {id}, which the old cluster did not have; name the brokers of the new cluster with --brokers, also if \
         they are the old ones"
    )]
    UnknownBroker { id: BrokerId },
    #[error("the time of --at is in the future; a time without a zone is in UTC")]
    InFuture,
    /// `times` are those of the oldest and the newest backup, for the caller to show.
    #[error("no backup was made at or before the time of --at")]
    TooEarly { times: Option<(Timestamp, Timestamp)> },
    #[error("cannot use --from: for that store, {0}. Pass its settings with --from-config")]
    Source(SettingProblem),
    #[error(
        "--from and klamm.remote.url name the same store, or one lies within the other; give this node another prefix"
    )]
    Overlapping,
    #[error(
        "{store} has backups of the source, so it is the source or a copy of it; give this node an empty prefix \
         in klamm.remote.url"
    )]
    TargetIsSource { store: String },
    #[error(
        "{store} is already used by a cluster (found {key}); give this node an empty prefix in klamm.remote.url"
    )]
    TargetInUse { store: String, key: String },
    #[error("{store} has no backup; check {setting}")]
    NoBackup { store: String, setting: &'static str },
    #[error("cannot use the backup {key}: {reason}{}", others(.other_keys))]
    Backup { key: String, reason: String, other_keys: Vec<String> },
    #[error(
        "some partitions cannot be read; put their objects back, or give up their records with --skip-damaged\n\
         the first is {first}"
    )]
    Damaged { first: String },
    #[error("cannot copy to {store}: {source}; run the command again, and it continues where it has stopped")]
    Copy { store: String, source: RemoteError },
    #[error("cannot correct the offsets of groups: {reason}")]
    Offsets { reason: String },
    #[error("cannot read the ids of the schemas: {reason}")]
    Schemas { reason: String },
    #[error("cannot change the restored metadata: {0}")]
    Replay(#[from] klamm_metadata::ReplayError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Ownership(#[from] OwnershipError),
    #[error(transparent)]
    Metadata(#[from] MetadataToolError),
}

fn others(keys: &[String]) -> String {
    if keys.is_empty() {
        String::new()
    } else {
        format!("\n--backup may name another one: {}", keys.join(", "))
    }
}

impl RestoreError {
    /// Whether the operator must change the options, the settings or the directories.
    pub fn is_configuration(&self) -> bool {
        matches!(
            self,
            Self::Node(_)
                | Self::NoStore
                | Self::NotVoter
                | Self::NotEmpty { .. }
                | Self::UnknownBroker { .. }
                | Self::InFuture
                | Self::TooEarly { .. }
                | Self::Source(_)
                | Self::Overlapping
                | Self::TargetIsSource { .. }
                | Self::TargetInUse { .. }
        )
    }
}
