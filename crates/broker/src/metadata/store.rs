//! Keeps the newest image that this broker has applied, also on its disk, for a quorum that loses it.
//!
//! The broker never starts from this copy. It waits for a write only before it hosts a new topic, so a slow
//! disk delays no election.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use klamm_log::fs::LogFs;
use klamm_metadata::{MetadataImage, MetadataProvenance, position_to_pb};
use klamm_rpc::{LogLimiter, NodeIdentity};
use klamm_types::Offset;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

use super::ImageFile;
use super::feed::Step;
use super::image_file::WrittenImage;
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
/// If more changes than this wait for a slow disk, they are dropped, and the next write stores the whole image.
const UNWRITTEN_BYTES_MAX: usize = 4 << 20;
/// The minimum time between two log lines about failed writes.
const FAILURE_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub(crate) struct ImageStore {
    fs: Arc<dyn LogFs>,
    dirs: Arc<LogDirs>,
    identity: NodeIdentity,
    newest: watch::Sender<Arc<MetadataImage>>,
    /// The entries that lead from the image of the last write to the newest one, and their size; `None` if unknown.
    /// The lock is held while `newest` changes.
    unwritten: Mutex<Option<(Vec<Bytes>, usize)>>,
    /// The position of the image on the disk, and its file. The lock is held during a write.
    written: Mutex<(MetadataProvenance, Option<WrittenImage>)>,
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
            unwritten: Mutex::new(None),
            written: Mutex::new((MetadataProvenance::EMPTY, None)),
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
                Ok(file) if self.identity.quorum().was_bound_at_start() => {
                    self.offer(&Arc::new(file.image), None);
                }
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

    pub(super) fn on_step(&self, step: &Step) {
        let position = |image: &MetadataImage| (image.provenance, image.history.position());
        let continues = position(step.delta.base()) == position(&self.newest());
        self.offer(&step.image, step.entries.clone().filter(|_| continues));
    }

    /// Keeps `image`, unless it is older than the stored one: after a start the broker replays the whole log.
    /// `entries` lead to it from the newest image so far.
    fn offer(&self, image: &Arc<MetadataImage>, entries: Option<Bytes>) {
        if image.quorum_id.is_some() && image.history.includes(self.newest().history.position()) {
            self.identity.quorum().set_position(image.history.position().map(position_to_pb));
            let mut unwritten = self.unwritten.lock();
            *unwritten = unwritten.take().zip(entries).and_then(|((mut changes, bytes), entries)| {
                let bytes = bytes + entries.len();
                changes.push(entries);
                (bytes <= UNWRITTEN_BYTES_MAX).then_some((changes, bytes))
            });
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

    /// Writes the newest image, or the changes since the last write, to the first log directory that accepts them.
    /// Returns whether the image is on a disk.
    fn write(&self) -> bool {
        let mut written = self.written.lock();
        let mut unwritten = self.unwritten.lock();
        let image = MetadataImage::clone(&self.newest());
        let provenance = image.provenance;
        if written.0 == provenance {
            return true;
        }
        let changes = unwritten.replace((Vec::new(), 0));
        drop(unwritten);
        let dirs = self.dirs.statuses().into_iter().filter(|dir| dir.failure.is_none());
        let paths: Vec<_> = dirs.map(|dir| dir.path.join(ImageFile::NAME)).collect();
        let file = written.1.take().filter(|file| paths.contains(&file.path));
        let appended =
            file.zip(changes).and_then(|(file, (changes, _))| file.append(self.fs.as_ref(), changes));
        let Some(file) = appended.or_else(|| self.rewrite(image, paths)) else { return false };
        *written = (provenance, Some(file));
        self.written_offset.store(provenance.last_offset.0, Ordering::Release);
        true
    }

    fn rewrite(&self, image: MetadataImage, paths: Vec<PathBuf>) -> Option<WrittenImage> {
        let file = ImageFile { cluster_id: self.identity.cluster_id().to_owned(), image };
        paths.into_iter().find_map(|path| {
            let written = file.write(self.fs.as_ref(), path.clone());
            if let Err(error) = &written
                && let Some(held_back) = self.failures.take()
            {
                warn!(path = %path.display(), %error, held_back, "cannot store this broker's copy of the metadata");
            }
            written.ok()
        })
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
