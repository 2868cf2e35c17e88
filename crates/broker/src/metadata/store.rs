//! Keeps the newest image that this broker has applied, also on its disk, for a quorum that loses it.
//!
//! The broker never starts from this copy. It waits for a write only before it hosts a new topic, so a slow
//! disk delays no election.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use klamm_log::fs::{LogFs, replace_file};
use klamm_metadata::{MetadataImage, MetadataProvenance, position_to_pb};
use klamm_rpc::{LogLimiter, NodeIdentity};
use klamm_types::Offset;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

use super::ImageFile;
use crate::blocking::run_blocking;
use crate::storage::log_dirs::LogDirs;

/// The shortest pause between two writes.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// After a write the store pauses this many times as long, so that a large image takes little of the disk's
/// time.
const PAUSE_FACTOR: u32 = 9;
/// The longest pause, which is also that after a failed write.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long a new topic waits for the write.
const CREATION_TIMEOUT: Duration = Duration::from_millis(200);
/// With more partitions, a write for each new topic would slow the creation of many.
const CREATION_PARTITIONS_MAX: usize = 2_000;
/// How long a shutdown waits for the last write.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The minimum time between two log lines about failed writes.
const FAILURE_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub(crate) struct ImageStore {
    fs: Arc<dyn LogFs>,
    dirs: Arc<LogDirs>,
    identity: NodeIdentity,
    newest: watch::Sender<Arc<MetadataImage>>,
    /// The position of the image on the disk. The lock is held during a write.
    written: Mutex<MetadataProvenance>,
    /// The last offset of that image, for readers that must not wait for a write.
    written_offset: AtomicI64,
    failures: LogLimiter,
}

impl ImageStore {
    /// Reads the newest copy in `dirs`. From now on, calls with `identity` carry its position.
    pub(crate) async fn open(fs: Arc<dyn LogFs>, dirs: Arc<LogDirs>, identity: NodeIdentity) -> Arc<Self> {
        let store = Arc::new(Self {
            fs,
            dirs,
            identity,
            newest: watch::Sender::default(),
            written: Mutex::new(MetadataProvenance::EMPTY),
            written_offset: AtomicI64::new(-1),
            failures: LogLimiter::new(FAILURE_INTERVAL),
        });
        store.in_background(Self::load).await;
        store
    }

    fn load(&self) {
        for dir in self.dirs.statuses().into_iter().filter(|dir| dir.failure.is_none()) {
            let path = dir.path.join(ImageFile::NAME);
            match ImageFile::read(self.fs.as_ref(), &path) {
                // The image may be of a lost quorum: this node's controller can have joined the new one
                // already.
                Ok(file) if self.identity.quorum().was_bound_at_start() => self.offer(&Arc::new(file.image)),
                // Without meta.properties the node starts over, so no later start may use the image either.
                Ok(_) => {
                    if let Err(error) = self.fs.rename(&path, &path.with_extension("former")) {
                        warn!(path = %path.display(), %error, "cannot set aside an outdated copy of the metadata");
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    warn!(path = %path.display(), %error, "ignoring this broker's copy of the metadata");
                }
            }
        }
    }

    /// The newest image that this broker has ever applied.
    pub(crate) fn newest(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.newest.borrow())
    }

    /// The last offset of the image on the disk; -1 before the first write.
    pub(crate) fn written_offset(&self) -> Offset {
        Offset(self.written_offset.load(Ordering::Acquire))
    }

    /// Keeps `image`, unless it is older than the stored one: after a start the broker replays the whole log.
    pub(crate) fn offer(&self, image: &Arc<MetadataImage>) {
        if image.quorum_id.is_some() && image.history.includes(self.newest().history.position()) {
            self.identity.quorum().set_position(image.history.position().map(position_to_pb));
            self.newest.send_replace(Arc::clone(image));
        }
    }

    /// Writes each new image, or the last of several. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut newest = self.newest.subscribe();
        loop {
            let started = Instant::now();
            if self.in_background(Self::write).await != Some(true) {
                tokio::time::sleep(PAUSE_MAX).await;
                continue;
            }
            tokio::time::sleep((started.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
            // The sender lives as long as `self`.
            let _ = newest.changed().await;
        }
    }

    /// Writes an image with a new topic before the topic's first record is acknowledged. Otherwise no node
    /// would know the topic if all controllers were lost at that moment.
    pub(crate) async fn write_for_new_topic(self: &Arc<Self>) {
        if self.newest().topics.partition_count() <= CREATION_PARTITIONS_MAX {
            let _ = tokio::time::timeout(CREATION_TIMEOUT, self.in_background(Self::write)).await;
        }
    }

    /// Writes the newest image now.
    pub(crate) async fn close(self: &Arc<Self>) {
        // On a disk that hangs, the previous copy must do.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.in_background(Self::write)).await;
    }

    /// Writes the newest image to the first log directory that accepts it. Returns whether the image is on a
    /// disk.
    fn write(&self) -> bool {
        let mut written = self.written.lock();
        let image = MetadataImage::clone(&self.newest());
        let provenance = image.provenance;
        if *written == provenance {
            return true;
        }
        let bytes = ImageFile { cluster_id: self.identity.cluster_id().to_owned(), image }.to_bytes();
        for dir in self.dirs.statuses().into_iter().filter(|dir| dir.failure.is_none()) {
            let path = dir.path.join(ImageFile::NAME);
            let Err(error) = replace_file(self.fs.as_ref(), &path, &bytes) else {
                *written = provenance;
                self.written_offset.store(provenance.last_offset.0, Ordering::Release);
                return true;
            };
            if let Some(held_back) = self.failures.take() {
                warn!(path = %path.display(), %error, held_back, "cannot store this broker's copy of the metadata");
            }
        }
        false
    }

    /// `None` if the runtime is shutting down.
    async fn in_background<T: Send + 'static>(self: &Arc<Self>, work: fn(&Self) -> T) -> Option<T> {
        let store = Arc::clone(self);
        match run_blocking(move || work(&store)).await {
            Ok(result) => Some(result),
            Err(failure) => failure.try_into_panic().ok().map(|panic| std::panic::resume_unwind(panic)),
        }
    }
}
