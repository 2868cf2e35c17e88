//! Backs up the metadata of a node, replaces a lost quorum, and prepares the other voters for the new one.

use std::fs;
use std::io::{self, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::metadata::ImageFile;
use klamm_controller::raft::LogStoreError;
use klamm_controller::{StartError, Voter, stopped};
use klamm_log::checkpoint::MetaProperties;
use klamm_log::fs::{LogFs as _, RealFs};
use klamm_log::{FileCache, LogDir, RECOVERY_POINT_FILE};
use klamm_metadata::MetadataImage;
use klamm_types::{Offset, QuorumId};

use crate::error::NodeError;
use crate::roles::controller::voters;
use crate::settings::checked::CheckedSettings;
use crate::settings::node_config::NodeConfig;
use crate::settings::sources::Sources;
use crate::storage::data_owner::AsDataOwner;
use crate::storage::{controller_dir, directories, format_directories, keep_to_owner};

/// The directory of the metadata log, in the controller's directory.
pub(crate) const LOG: &str = "__cluster_metadata-0";
/// How long a voter may take to accept a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why there is no backup, or no new quorum.
#[derive(Debug, thiserror::Error)]
pub enum MetadataToolError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("cannot {verb} {}: {source}", path.display())]
    File { verb: &'static str, path: PathBuf, source: io::Error },
    #[error("this node has no metadata; back up a broker that has run this version, or a stopped controller")]
    NothingToBackUp,
    #[error(
        "this node has no metadata; give --from a backup, or the file metadata-image from a broker's log.dirs"
    )]
    NothingToRecover,
    #[error("this node is running; stop it first, or for a backup use a node that is a broker")]
    Running,
    #[error(
        "this node must be one of the new voters: it needs the role controller, and its id in --voters or controller.quorum.voters"
    )]
    NotVoter,
    #[error("this node is not a controller; a broker follows a new quorum by itself")]
    NotController,
    #[error("most voters still accept connections ({voters}); stop them if the quorum is really lost")]
    NotLost { voters: String },
    #[error("{} belongs to another cluster or quorum than {}; leave out the wrong one, or move its files away", one.display(), other.display())]
    Unrelated { one: PathBuf, other: PathBuf },
}

/// The metadata that was backed up or recovered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetadataReport {
    /// The file or log that had it.
    pub source: PathBuf,
    pub last_offset: Offset,
    pub topics: usize,
    pub partitions: usize,
    /// Sources that could not be read, each with the reason.
    pub skipped: Vec<String>,
}

/// The images on a node and in files.
#[derive(Default)]
struct Found {
    images: Vec<(PathBuf, ImageFile)>,
    /// The voters according to the node's metadata log.
    voters: Vec<Voter>,
    skipped: Vec<String>,
}

/// Writes the newest metadata of a node to `file`, which only its owner may read, or else to standard output. A
/// broker may be running.
///
/// # Errors
/// [`MetadataToolError`]; an earlier `file` is then unchanged.
pub fn back_up_metadata(sources: &Sources, file: Option<&Path>) -> Result<MetadataReport, MetadataToolError> {
    let config = CheckedSettings::read(sources)?.config;
    let mut found = Found::default();
    if config.roles.broker {
        found.add_copies(&config);
    } else {
        let _owner = AsDataOwner::enter(&config)?;
        found.add_log(&config)?;
    }
    let (source, newest) = found.newest(MetadataToolError::NothingToBackUp)?;
    let bytes = newest.to_bytes();
    let written = match file {
        Some(file) => write_privately(file, &bytes),
        None => io::stdout().write_all(&bytes).and_then(|()| io::stdout().flush()),
    };
    written.map_err(failed("write", file.unwrap_or(Path::new("the backup"))))?;
    Ok(found.report(source, &newest.image))
}

/// Gives a stopped controller the log of a new quorum, which starts from the newest metadata on the node and
/// in `files`. Its former log is kept beside it.
pub fn recover_quorum(sources: &Sources, files: &[PathBuf]) -> Result<MetadataReport, MetadataToolError> {
    let mut config = CheckedSettings::read(sources)?.config;
    let new_voters = voters(&config);
    if !config.roles.controller || !new_voters.iter().any(|voter| voter.id == config.node_id) {
        return Err(MetadataToolError::NotVoter);
    }
    // A backup that root has made is not readable by the owner of the data.
    let mut given = Vec::new();
    for path in files {
        given.push((path.clone(), ImageFile::read(&RealFs, path).map_err(failed("read", path))?));
    }
    let _owner = AsDataOwner::enter(&config)?;
    let mut found = Found::default();
    found.add_log(&config)?;
    found.add_copies(&config);
    found.images.extend(given);
    let (source, newest) = found.newest(MetadataToolError::NothingToRecover)?;
    found.check_related(&config, &source, &newest)?;
    check_lost(if found.voters.is_empty() { &new_voters } else { &found.voters })?;
    let image = stopped::recovered_image(&newest.image);
    config.cluster_id = Some(newest.cluster_id);
    let formatted = format_directories(&RealFs, &config).map_err(NodeError::from)?.formatted;
    formatted.iter().for_each(|dir| keep_to_owner(dir));
    let dir = controller_dir(&config);
    replace_log(&config, &dir, image).map_err(failed("replace the metadata log in", &dir))?;
    Ok(found.report(source, &newest.image))
}

/// Makes a stopped controller start without a metadata log, so that it gets the metadata from the other
/// voters. Returns where its former log is kept, if it had one.
///
/// The node then belongs to the quorum whose metadata its broker has last applied, which protects its
/// partitions as before. It forgets a later quorum that never served it, such as one that was recovered here
/// and on other nodes at once.
pub fn rejoin_quorum(sources: &Sources) -> Result<Option<PathBuf>, MetadataToolError> {
    let config = CheckedSettings::read(sources)?.config;
    if !config.roles.controller {
        return Err(MetadataToolError::NotController);
    }
    let _owner = AsDataOwner::enter(&config)?;
    // Reading the log shows whether the node runs.
    Found::default().add_log(&config)?;
    let mut found = Found::default();
    found.add_copies(&config);
    let newest = found.newest(MetadataToolError::NothingToRecover).ok();
    let quorum_id = newest.and_then(|(_, file)| file.image.quorum_id);
    let dir = controller_dir(&config);
    let kept = set_log_aside(&dir).map_err(failed("move the metadata log in", &dir))?;
    for dir in directories(&config) {
        if let Some(known) = properties(dir).filter(|known| known.quorum_id != quorum_id) {
            let written = MetaProperties { quorum_id, ..known }.write(&RealFs, dir);
            written.map_err(io::Error::other).map_err(failed("write meta.properties in", dir))?;
        }
    }
    Ok(kept)
}

impl Found {
    fn add_copies(&mut self, config: &NodeConfig) {
        for path in config.log_dirs.iter().map(|dir| dir.join(ImageFile::NAME)) {
            match ImageFile::read(&RealFs, &path) {
                Ok(file) => self.images.push((path, file)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => self.skipped.push(format!("{}: {error}", path.display())),
            }
        }
    }

    fn add_log(&mut self, config: &NodeConfig) -> Result<(), MetadataToolError> {
        let dir = controller_dir(config);
        let path = dir.join(LOG);
        let Some(properties) = properties(&config.metadata_dir).filter(|_| path.exists()) else {
            return Ok(());
        };
        match block_on(stopped::read(log_dir(&dir))) {
            Ok((image, voters)) => {
                self.voters = voters;
                if image.features.levels().next().is_some() {
                    self.images.push((path, ImageFile { cluster_id: properties.cluster_id, image }));
                }
            }
            Err(error) if is_locked(&error) => return Err(MetadataToolError::Running),
            Err(error) => self.skipped.push(format!("{}: {error}", path.display())),
        }
        Ok(())
    }

    /// The image with the highest offset. Without one, the error names a source that could not be read, or is
    /// `none`.
    fn newest(&self, none: MetadataToolError) -> Result<(PathBuf, ImageFile), MetadataToolError> {
        let newest = self.images.iter().max_by_key(|(_, file)| file.image.provenance.last_offset);
        newest.cloned().ok_or_else(|| match self.skipped.first() {
            Some(reason) => failed("read", Path::new("the metadata"))(io::Error::other(reason.clone())),
            None => none,
        })
    }

    /// Fails if an image, a directory or the settings are not of the cluster and quorum of `newest`.
    fn check_related(
        &self,
        config: &NodeConfig,
        source: &Path,
        newest: &ImageFile,
    ) -> Result<(), MetadataToolError> {
        let mut lineage = newest.image.history.replaced_quorums();
        lineage.extend(newest.image.quorum_id);
        let mut identities: Vec<(&Path, String, Option<QuorumId>)> = Vec::new();
        identities.extend(config.cluster_id.clone().map(|id| (Path::new("klamm.cluster.id"), id, None)));
        for (path, file) in &self.images {
            identities.push((path, file.cluster_id.clone(), file.image.quorum_id));
        }
        for dir in directories(config) {
            identities.extend(properties(dir).map(|found| (dir, found.cluster_id, found.quorum_id)));
        }
        for (one, cluster_id, quorum) in identities {
            if cluster_id != newest.cluster_id || quorum.is_some_and(|quorum| !lineage.contains(&quorum)) {
                return Err(MetadataToolError::Unrelated { one: one.to_owned(), other: source.to_owned() });
            }
        }
        Ok(())
    }

    fn report(self, source: PathBuf, image: &MetadataImage) -> MetadataReport {
        MetadataReport {
            source,
            last_offset: image.provenance.last_offset,
            topics: image.topics.topic_count(),
            partitions: image.topics.partition_count(),
            skipped: self.skipped,
        }
    }
}

/// Fails if a majority of `voters` runs: there would be two quorums.
pub(crate) fn check_lost(voters: &[Voter]) -> Result<(), MetadataToolError> {
    let runs = |voter: &&Voter| accepts(&voter.address.host, voter.address.port);
    let running: Vec<_> =
        voters.iter().filter(runs).map(|voter| format!("{}@{}", voter.id, voter.address)).collect();
    if running.len() * 2 > voters.len() {
        return Err(MetadataToolError::NotLost { voters: running.join(",") });
    }
    Ok(())
}

/// Whether a program accepts connections at this address.
pub(crate) fn accepts(host: &str, port: u16) -> bool {
    let mut addresses = (host, port).to_socket_addrs().into_iter().flatten();
    addresses.any(|address| TcpStream::connect_timeout(&address, PROBE_TIMEOUT).is_ok())
}

/// Builds the new log aside, so that a failure leaves the former one in place.
pub(crate) fn replace_log(config: &NodeConfig, dir: &Path, image: MetadataImage) -> io::Result<()> {
    let aside = dir.join(format!("{LOG}.next-new"));
    // What an interrupted run has left.
    unless_missing(fs::remove_dir_all(&aside))?;
    fs::create_dir_all(&aside)?;
    block_on(stopped::write(log_dir(&aside), config.node_id, &voters(config), image))?;
    set_log_aside(dir)?;
    fs::rename(aside.join(LOG), dir.join(LOG))?;
    RealFs.sync_dir(dir)?;
    RealFs.sync_dir(&config.metadata_dir)?;
    fs::remove_dir_all(aside)
}

/// Renames the log in `dir`, if there is one, and returns its new path.
fn set_log_aside(dir: &Path) -> io::Result<Option<PathBuf>> {
    unless_missing(fs::remove_file(dir.join(RECOVERY_POINT_FILE)))?;
    if !dir.join(LOG).try_exists()? {
        return Ok(None);
    }
    let kept = dir.join(format!("{LOG}.{}-stray", uuid::Uuid::new_v4().simple()));
    fs::rename(dir.join(LOG), &kept)?;
    RealFs.sync_dir(dir)?;
    Ok(Some(kept))
}

fn unless_missing(done: io::Result<()>) -> io::Result<()> {
    done.or_else(|error| (error.kind() == io::ErrorKind::NotFound).then_some(()).ok_or(error))
}

/// The metadata has password hashes and tokens, so others must not be able to read it at any time.
fn write_privately(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = std::path::absolute(file)?;
    let temporary = file.with_added_extension(format!("{}.tmp", uuid::Uuid::new_v4().simple()));
    let mut out = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written = out
        .write_all(bytes)
        .and_then(|()| klamm_os::sync_all(&out))
        .and_then(|()| fs::rename(&temporary, &file));
    // The first error is the one to report.
    written.inspect_err(|_| _ = fs::remove_file(&temporary))?;
    file.parent().map_or(Ok(()), |dir| RealFs.sync_dir(dir))
}

/// An unreadable file is reported when the directories are formatted.
pub(crate) fn properties(dir: &Path) -> Option<MetaProperties> {
    MetaProperties::read(&RealFs, dir).ok().flatten()
}

fn log_dir(path: &Path) -> Arc<LogDir> {
    LogDir::new(Arc::new(RealFs), path, FileCache::new(16))
}

fn is_locked(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(StartError::Log(LogStoreError::Locked { .. })))
}

fn block_on<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

pub(crate) fn failed(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> MetadataToolError {
    let path = path.to_owned();
    move |source| MetadataToolError::File { verb, path, source }
}
