//! Creates and checks `meta.properties` in the node's directories.

pub(crate) mod birthmark;
pub(crate) mod data_owner;
pub(crate) mod error;
pub(crate) mod known_controllers;
pub(crate) mod metadata_tool;
pub(crate) mod storage_tool;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use klamm_config::keys;
use klamm_log::checkpoint::MetaProperties;
use klamm_log::fs::LogFs;
use klamm_log::{LogError, METADATA_DIR, make_log_dir};
use klamm_types::QuorumId;
use uuid::Uuid;

use crate::settings::node_config::NodeConfig;
use crate::storage::error::StorageError;

/// The directory of Kafka's metadata, next to the partitions. Klamm never uses it.
const KAFKA_METADATA_DIR: &str = "__cluster_metadata-0";

/// The identity of this node in its directories.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredIdentity {
    pub cluster_id: String,
    /// The directory of the metadata log.
    pub metadata_directory_id: Uuid,
    /// The quorum whose metadata the node has applied, if any.
    pub quorum_id: Option<QuorumId>,
    /// Directories that were made or formatted now.
    pub formatted: Vec<PathBuf>,
}

/// 16 random bytes in the form of Kafka's ids; none begins with a dash, which command lines would take for an
/// option.
pub fn random_cluster_id() -> String {
    loop {
        let id = klamm_types::TopicId(*Uuid::new_v4().as_bytes()).to_string();
        if !id.starts_with('-') {
            return id;
        }
    }
}

/// Reads `meta.properties` in all directories of the node, and creates missing ones.
///
/// # Errors
/// [`StorageError`]. An unreadable directory of a broker is not an error as long as another one works: the
/// broker reports it as failed.
pub fn format_directories(fs: &dyn LogFs, config: &NodeConfig) -> Result<StoredIdentity, StorageError> {
    check_default_dir(fs, config)?;
    let metadata_dir = config.metadata_dir.as_path();
    let mut known = Vec::new();
    let mut failed = Vec::new();
    for dir in directories(config) {
        match read(fs, dir) {
            Ok(properties) => known.push((dir, properties)),
            Err(source) if dir == metadata_dir && config.roles.controller => {
                return Err(StorageError::Unusable { path: dir.to_owned(), source });
            }
            Err(source) => failed.push(StorageError::Unusable { path: dir.to_owned(), source }),
        }
    }
    if known.is_empty()
        && let Some(error) = failed.pop()
    {
        return Err(error);
    }
    for (dir, _) in &known {
        let of_kafka = fs.stat(&dir.join(KAFKA_METADATA_DIR)).is_ok_and(|found| found.is_some());
        let is_own = *dir == metadata_dir && !config.log_dirs.iter().any(|log_dir| log_dir == dir);
        if of_kafka && !is_own {
            return Err(StorageError::OfKafka { path: (*dir).to_owned() });
        }
    }
    let cluster_id = cluster_id(config, &known)?;
    let quorum_id = quorum_id(&known)?;
    let mut identity =
        StoredIdentity { cluster_id, metadata_directory_id: Uuid::nil(), quorum_id, formatted: Vec::new() };
    for (dir, properties) in known {
        let properties = match properties {
            Some(properties) => properties,
            None => {
                identity.formatted.push(dir.to_owned());
                format(fs, config, dir, &identity)?
            }
        };
        if dir == metadata_dir {
            identity.metadata_directory_id = properties.directory_id;
        }
    }
    Ok(identity)
}

/// Fails if a new node would store its data in the default of `log.dirs`, which the system may empty. A node
/// that already has its data there keeps using it.
pub(crate) fn check_default_dir(fs: &dyn LogFs, config: &NodeConfig) -> Result<(), StorageError> {
    let settings = &config.settings;
    let has_log_dirs = settings.given(keys::LOG_DIRS).or(settings.given(keys::LOG_DIR)).is_some();
    let has_only_metadata = !config.roles.broker && settings.given(keys::METADATA_LOG_DIR).is_some();
    if has_log_dirs || has_only_metadata {
        return Ok(());
    }
    match config.log_dirs.iter().find(|dir| matches!(MetaProperties::read(fs, dir), Ok(None))) {
        Some(dir) => Err(StorageError::NoLogDirs { default: dir.clone() }),
        None => Ok(()),
    }
}

/// Removes `meta.properties` from directories that were new at this start, if no controller has ever accepted
/// the broker. They contain no data yet.
pub(crate) fn take_back(fs: &dyn LogFs, formatted: &[PathBuf]) {
    for dir in formatted {
        let path = dir.join(MetaProperties::FILE);
        let removed = fs.remove_file(&path).and_then(|()| fs.sync_dir(dir));
        let path = path.display();
        if let Err(error) = removed {
            tracing::warn!(
                %path, %error,
                "cannot remove file; remove it before this node joins another cluster"
            );
        } else {
            tracing::info!(%path, "removed file: the cluster rejected this node");
        }
    }
}

/// Adds the quorum id to every directory of the node that lacks it.
pub(crate) fn keep_quorum(fs: &dyn LogFs, config: &NodeConfig, quorum_id: QuorumId) {
    for dir in directories(config) {
        let kept = MetaProperties::read(fs, dir).and_then(|found| match found {
            Some(found) if found.quorum_id != Some(quorum_id) => {
                MetaProperties { quorum_id: Some(quorum_id), ..found }.write(fs, dir)
            }
            _ => Ok(()),
        });
        if let Err(error) = kept {
            // The next start retries. Failed directories are reported elsewhere.
            tracing::warn!(dir = %dir.display(), %error, "cannot store the quorum id in meta.properties");
        }
    }
}

/// The directory of the controller's log, separate from the partitions.
pub fn controller_dir(config: &NodeConfig) -> PathBuf {
    let dir = &config.metadata_dir;
    if config.log_dirs.contains(dir) { dir.join(METADATA_DIR) } else { dir.clone() }
}

/// Records are private to this node, so other users must not have access to a new directory.
pub(crate) fn keep_to_owner(dir: &Path) {
    use std::os::unix::fs::PermissionsExt as _;
    if let Err(error) = std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o700)) {
        tracing::warn!(
            dir = %dir.display(), %error,
            "cannot restrict the directory's permissions to its owner"
        );
    }
}

fn read(fs: &dyn LogFs, dir: &Path) -> Result<Option<MetaProperties>, LogError> {
    make_log_dir(fs, dir)?;
    MetaProperties::read(fs, dir)
}

fn format(
    fs: &dyn LogFs,
    config: &NodeConfig,
    dir: &Path,
    identity: &StoredIdentity,
) -> Result<MetaProperties, StorageError> {
    let properties = MetaProperties {
        cluster_id: identity.cluster_id.clone(),
        node_id: config.node_id,
        directory_id: Uuid::new_v4(),
        quorum_id: identity.quorum_id,
    };
    let written = properties.write(fs, dir);
    written.map_err(|source| StorageError::Unusable { path: dir.to_owned(), source })?;
    Ok(properties)
}

/// All directories of the node, each once.
pub(crate) fn directories(config: &NodeConfig) -> BTreeSet<&Path> {
    let dirs = config.log_dirs.iter().map(PathBuf::as_path);
    dirs.chain([config.metadata_dir.as_path()]).collect()
}

/// The quorum id of the directories, which must be the same in all.
fn quorum_id(known: &[(&Path, Option<MetaProperties>)]) -> Result<Option<QuorumId>, StorageError> {
    let mut ours = None;
    for (dir, properties) in known {
        let Some(theirs) = properties.as_ref().and_then(|properties| properties.quorum_id) else { continue };
        let ours = *ours.get_or_insert(theirs);
        if ours != theirs {
            return Err(StorageError::OfAnotherQuorum { path: (*dir).to_owned(), theirs, ours });
        }
    }
    Ok(ours)
}

/// The id that was given, or that of the directories, or the image's default; a new one only for
/// a cluster of one node.
fn cluster_id(
    config: &NodeConfig,
    known: &[(&Path, Option<MetaProperties>)],
) -> Result<String, StorageError> {
    let mut cluster_id = config.cluster_id.clone();
    for (dir, properties) in known {
        let Some(properties) = properties else { continue };
        if properties.node_id != config.node_id {
            let (theirs, ours) = (properties.node_id, config.node_id);
            return Err(StorageError::OfAnotherNode { path: (*dir).to_owned(), theirs, ours });
        }
        let ours = cluster_id.get_or_insert_with(|| properties.cluster_id.clone());
        if *ours != properties.cluster_id {
            let (theirs, ours) = (properties.cluster_id.clone(), ours.clone());
            return Err(StorageError::OfAnotherCluster { path: (*dir).to_owned(), theirs, ours });
        }
    }
    let is_alone = config.roles.controller && config.quorum.voters.len() == 1;
    match cluster_id.or_else(|| config.default_cluster_id.clone()) {
        Some(id) => Ok(id),
        None if is_alone => Ok(random_cluster_id()),
        None => Err(StorageError::NoClusterId { example: random_cluster_id() }),
    }
}

#[cfg(test)]
#[path = "storage/storage_test.rs"]
mod tests;
