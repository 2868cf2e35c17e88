//! Why a node cannot use its directories.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use klamm_log::LogError;
use klamm_types::{BrokerId, QuorumId};

/// Directories that this node cannot use.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// A directory cannot be made or read.
    #[error("{}", unusable(path, source))]
    Unusable { path: PathBuf, source: LogError },
    /// A new node has not been given a directory.
    #[error("log.dirs is not set; give this node a directory on a durable disk, as in log.dirs=/var/lib/klamm. The default, {default}, has no data of this node, and is not used for new data because the system may empty it", default = default.display())]
    NoLogDirs { default: PathBuf },
    /// A directory belongs to another node.
    #[error("{path} belongs to node {theirs}, and this is node {ours}; give node {ours} another directory (log.dirs)", path = path.display())]
    OfAnotherNode {
        path: PathBuf,
        /// Its node.
        theirs: BrokerId,
        ours: BrokerId,
    },
    /// Directories of several clusters, or of another one than the settings name.
    #[error("{path} belongs to cluster {theirs}, and this node to {ours}; use the directory of {ours}, or set CLUSTER_ID={theirs}", path = path.display())]
    OfAnotherCluster {
        path: PathBuf,
        /// Its cluster.
        theirs: String,
        /// The cluster of this node.
        ours: String,
    },
    /// A directory contains metadata of Apache Kafka, which has another format.
    #[error("{path} contains metadata of Apache Kafka; give this node a new directory (log.dirs)", path = path.display())]
    OfKafka { path: PathBuf },
    /// The directories belong to different quorums.
    #[error("{path} belongs to quorum {theirs}, and another directory of this node to {ours}: one of them is from before or after the quorum was created again; remove that one from log.dirs", path = path.display())]
    OfAnotherQuorum {
        path: PathBuf,
        theirs: QuorumId,
        /// The quorum of the others.
        ours: QuorumId,
    },
    /// The first voters, as given to `kafka-storage.sh format` or stored by it, cannot be used.
    #[error("{origin}: {problem}")]
    InitialControllers {
        /// The option or the file.
        origin: String,
        problem: String,
    },
    /// The cluster id is missing. The other nodes must have the same one.
    #[error(
        "the id of the cluster is missing: set the variable CLUSTER_ID (or klamm.cluster.id) to the same value on every node: in an existing cluster to cluster.id in the meta.properties of another node; in a new one for example CLUSTER_ID={example}"
    )]
    NoClusterId {
        /// A new id that could be used.
        example: String,
    },
}

fn unusable(dir: &Path, error: &LogError) -> String {
    let dir = dir.display();
    match error {
        LogError::Storage(error) if error.source.kind() == ErrorKind::PermissionDenied => {
            format!("{error}; let this user write to the log directory {dir}, or change log.dirs")
        }
        LogError::Storage(error) => {
            format!("{error}; check the log directory {dir} and its disk, or change log.dirs")
        }
        error => format!("log directory {dir} cannot be used: {error}"),
    }
}
