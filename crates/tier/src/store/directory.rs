//! A store in a directory: an object is the file at its key. Several nodes may share the directory.
//!
//! Unlike a bucket, a path can lead to another place from one call to the next: below a file system that is
//! not mounted lies an empty directory, which takes writes. So the store has a hidden file with a random name,
//! its *identity*. Once a process has seen that file, every call fails while it is absent.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;
use klamm_log::fs::{LogFs, OpenMode, RealFs, read_exact_at, write_all_at};
use ring::rand::SystemRandom;
use tokio::sync::Semaphore;

use super::open::PROBE_PREFIX;
use super::progress::Progress;
use super::threads::Threads;
use super::{Backend, GETS_MAX, OTHER_CALLS_MAX, Object, PUTS_MAX, Store, StoreError};

/// The subdirectory in which files are written until they are complete.
const INCOMING: &str = ".incoming";
/// The subdirectory with the identity. It has several if nodes have made their first puts at the same time.
const IDENTITY: &str = ".identity";
/// A temporary file that is this much older than the one being written was left by a crash.
const ABANDONED_AFTER_MS: i64 = 3_600_000;
/// A rename is repeated because a concurrent deletion removes empty directories, including one that a put has
/// just created.
const RENAME_ATTEMPTS: usize = 8;

impl Store {
    /// Opens the store in `root`. As with a bucket, calls fail while the directory does not exist.
    pub fn directory(root: &Path) -> io::Result<Self> {
        let files = Files::new(Arc::new(RealFs), root);
        let threads = Semaphore::new(PUTS_MAX + GETS_MAX + OTHER_CALLS_MAX);
        let backend = Directory { files: Arc::new(files), threads: Arc::new(threads) };
        Ok(Self::new(root.display().to_string(), Arc::new(backend), Some(Threads::start()?)))
    }
}

struct Directory {
    files: Arc<Files>,
    /// Limits the blocking threads. A call that hangs in the file system keeps its thread and its bytes even
    /// after its deadline.
    threads: Arc<Semaphore>,
}

impl Directory {
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Files) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let permit = Arc::clone(&self.threads).acquire_owned().await.map_err(|_| StoreError::Closed)?;
        let files = Arc::clone(&self.files);
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            files.check_root()?;
            let result = work(&files);
            files.check_root().and(result)
        });
        task.await.unwrap_or(Err(StoreError::Closed))
    }
}

#[async_trait]
impl Backend for Directory {
    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        // A file system does not show how far a call has got, and it may be behind a slow link.
        Progress::current().allow_for(bytes.len() as u64);
        let key = key.to_owned();
        self.run(move |files| files.put(&key, &bytes).map_err(|error| files.failed(&key, &error))).await
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        Progress::current().allow_for(range.as_ref().map_or(0, |range| range.end - range.start));
        let key = key.to_owned();
        self.run(move |files| match files.get(&key, range) {
            Ok(bytes) => Ok(bytes),
            Err(error) if is_absent(&error) => Err(StoreError::Missing { key }),
            Err(error) => Err(files.failed(&key, &error)),
        })
        .await
    }

    async fn list(&self, dir: &str) -> Result<Vec<Object>, StoreError> {
        let dir = dir.to_owned();
        self.run(move |files| files.list(&dir).map_err(|error| files.failed(&dir, &error))).await
    }

    async fn delete(&self, keys: &[String]) -> Result<(), StoreError> {
        let keys = keys.to_vec();
        self.run(move |files| {
            keys.iter().try_for_each(|key| files.delete(key).map_err(|error| files.failed(key, &error)))
        })
        .await
    }

    async fn created(&self) -> Result<Option<SystemTime>, StoreError> {
        self.run(|files| Ok(files.root.join(IDENTITY).metadata().and_then(|found| found.created()).ok()))
            .await
    }
}

struct Files {
    fs: Arc<dyn LogFs>,
    root: PathBuf,
    /// The path of the identity, once this process has seen one.
    identity: OnceLock<PathBuf>,
}

impl Files {
    fn new(fs: Arc<dyn LogFs>, root: &Path) -> Self {
        Self { fs, root: root.to_owned(), identity: OnceLock::new() }
    }

    /// Fails unless the directory exists, and is the one that earlier calls have used.
    fn check_root(&self) -> Result<(), StoreError> {
        let stat = |path| self.fs.stat(path).map_err(|error| self.failed("", &error));
        if let Some(identity) = self.identity.get()
            && stat(identity)?.is_some()
        {
            return Ok(());
        }
        let root = self.root.display();
        if !stat(&self.root)?.is_some_and(|stat| stat.is_dir) {
            return Err(StoreError::NoBucket { name: format!("the directory {root}") });
        }
        if self.identity.get().is_some_and(|identity| !matches!(self.fs.stat(identity), Ok(Some(_)))) {
            let reason = format!(
                "{root} is not the directory that this node has used; mount its file system again, or restart the \
                 node if the store has moved"
            );
            return Err(StoreError::Unreachable { reason });
        }
        let dir = self.root.join(IDENTITY);
        if let Some(name) = self.fs.list(&dir).into_iter().flatten().map(|entry| entry.name).min() {
            self.identity.get_or_init(|| dir.join(name));
        }
        Ok(())
    }

    fn create_identity(&self) -> io::Result<()> {
        let dir = self.root.join(IDENTITY);
        let path = dir.join(random_name()?);
        self.fs.create_dir_all(&dir)?;
        self.fs.open(&path, OpenMode::Truncate)?.sync_data()?;
        self.fs.sync_dir(&dir)?;
        self.fs.sync_dir(&self.root)?;
        self.identity.get_or_init(|| path);
        Ok(())
    }

    fn put(&self, key: &str, bytes: &[u8]) -> io::Result<()> {
        // A probe, the object with which a node tests the store, creates no identity, since a node may write
        // one while the store is not mounted.
        if self.identity.get().is_none() && !key.starts_with(PROBE_PREFIX) {
            self.create_identity()?;
        }
        let incoming = self.root.join(INCOMING);
        self.fs.create_dir_all(&incoming)?;
        let temporary = incoming.join(random_name()?);
        let result = self.write(&temporary, bytes).and_then(|()| self.publish(&temporary, key));
        if result.is_err() {
            let _ = self.fs.remove_file(&temporary);
        }
        result
    }

    fn write(&self, temporary: &Path, bytes: &[u8]) -> io::Result<()> {
        let file = self.fs.open(temporary, OpenMode::Truncate)?;
        write_all_at(&*file, bytes, 0)?;
        file.sync_data()?;
        // If this cleanup fails, the next put tries it again.
        let _ = self.remove_abandoned(temporary);
        Ok(())
    }

    /// Removes the temporary files that crashes have left. It compares times from the same file system, so
    /// the clocks of the nodes do not matter.
    fn remove_abandoned(&self, newest: &Path) -> io::Result<()> {
        let Some(now) = self.fs.modified(newest)? else { return Ok(()) };
        let incoming = self.root.join(INCOMING);
        for entry in self.fs.list(&incoming)? {
            let path = incoming.join(entry.name);
            if self.fs.modified(&path)?.is_some_and(|time| now.0.saturating_sub(time.0) > ABANDONED_AFTER_MS)
            {
                self.fs.remove_file(&path)?;
            }
        }
        Ok(())
    }

    fn publish(&self, temporary: &Path, key: &str) -> io::Result<()> {
        let path = self.root.join(key);
        let parent = path.parent().unwrap_or(&self.root);
        let rename = || self.fs.create_dir_all(parent).and_then(|()| self.fs.rename(temporary, &path));
        let mut renamed = rename();
        for _ in 1..RENAME_ATTEMPTS {
            if renamed.is_err() {
                renamed = rename();
            }
        }
        renamed?;
        // Another node may have created a directory without having synced it yet.
        parent.ancestors().take(key.split('/').count()).try_for_each(|dir| self.fs.sync_dir(dir))
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let file = self.fs.open(&self.root.join(key), OpenMode::Read)?;
        let len = file.len()?;
        let range = range.map_or(0..len, |range| range.start.min(len)..range.end.min(len));
        let mut bytes = vec![0; (range.end - range.start) as usize];
        read_exact_at(&*file, &mut bytes, range.start)?;
        Ok(bytes.into())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<Object>> {
        let mut objects = Vec::new();
        let mut dirs = vec![dir.to_owned()];
        while let Some(dir) = dirs.pop() {
            let path = self.root.join(&dir);
            let entries = match self.fs.list(&path) {
                Err(error) if is_absent(&error) && !self.is_dir(&path) => continue,
                listed => listed?,
            };
            for entry in entries.into_iter().filter(|entry| !entry.name.starts_with('.')) {
                let key = format!("{dir}{}", entry.name);
                if entry.stat.is_dir {
                    dirs.push(key + "/");
                } else {
                    objects.push(Object { key, len: entry.stat.len });
                }
            }
        }
        Ok(objects)
    }

    fn is_dir(&self, path: &Path) -> bool {
        matches!(self.fs.stat(path), Ok(Some(stat)) if stat.is_dir)
    }

    /// Deletes an object without a sync. If it returns after a power cut, it is garbage and is deleted again.
    fn delete(&self, key: &str) -> io::Result<()> {
        let path = self.root.join(key);
        match self.fs.remove_file(&path) {
            Err(error) if !is_absent(&error) => return Err(error),
            _ => {}
        }
        let mut dirs = path.ancestors().take(key.split('/').count()).skip(1);
        let _not_empty = dirs.try_for_each(|dir| self.fs.remove_dir(dir));
        Ok(())
    }

    fn failed(&self, key: &str, error: &io::Error) -> StoreError {
        let reason = format!("{}: {error}", self.root.join(key).display());
        match error.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                StoreError::Denied { reason }
            }
            _ => StoreError::Failed { reason },
        }
    }
}

fn random_name() -> io::Result<String> {
    let random = ring::rand::generate(&SystemRandom::new()).map_err(|_| io::Error::other("no randomness"))?;
    Ok(format!("{:032x}", u128::from_be_bytes(random.expose())))
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

#[cfg(test)]
mod tests {
    use klamm_log::fs::{CrashPlan, MemoryFs};

    use super::*;

    #[tokio::test]
    async fn a_mount_point_and_another_store_take_no_objects_and_lack_none() {
        let parent = tempfile::tempdir().unwrap();
        let [root, away, other] = ["store", "away", "other"].map(|name| parent.path().join(name));
        let bytes = Bytes::from_static(b"records");
        for dir in [&root, &other] {
            std::fs::create_dir(dir).unwrap();
            Store::directory(dir).unwrap().put("t/0/a", bytes.clone()).await.unwrap();
        }
        let store = Store::directory(&root).unwrap();
        store.list("t").await.unwrap();
        std::fs::rename(&root, &away).unwrap();
        std::fs::create_dir(&root).unwrap();
        // A node that starts meanwhile must not take the mount point for its store.
        let late = Store::directory(&root).unwrap();
        late.put("probe/a", bytes.clone()).await.unwrap();
        for is_foreign in [false, true] {
            if is_foreign {
                std::fs::remove_dir_all(&root).unwrap();
                std::fs::rename(&other, &root).unwrap();
            }
            let is_refused = |result| matches!(result, Err(StoreError::Unreachable { .. }));
            assert!(is_refused(store.put("t/0/b", bytes.clone()).await));
            assert!(is_refused(store.get_all("t/0/a").await.map(drop)));
            assert!(is_refused(store.list("").await.map(drop)));
            assert!(is_refused(store.delete(&["t/0/a".to_owned()]).await));
            assert_eq!((root.join("t/0/a").exists(), root.join("t/0/b").exists()), (is_foreign, false));
        }
        std::fs::rename(&root, &other).unwrap();
        std::fs::rename(&away, &root).unwrap();
        store.put("t/0/b", bytes.clone()).await.unwrap();
        assert_eq!(late.get_all("t/0/b").await, Ok(bytes));
    }

    #[test]
    fn after_a_power_cut_an_object_is_whole_or_absent_and_a_stored_one_is_there() {
        let fs = MemoryFs::new();
        let files = |fs: MemoryFs| Files::new(Arc::new(fs), Path::new("/store"));
        fs.create_dir_all(Path::new("/store")).unwrap();
        fs.sync_dir(Path::new("/")).unwrap();
        fs.record();
        let live = files(fs.clone());
        let content = vec![7; 10_000];
        live.put("t/0/deleted", &content).unwrap();
        live.delete("t/0/deleted").unwrap();
        let stored = ["t/0/a", "t/1/a"].map(|key| {
            live.put(key, &content).unwrap();
            (key, fs.journal_position())
        });
        live.delete("t/0/absent").unwrap();
        let mut points = fs.crash_points();
        let mut found_stored = 0;
        while let Some(point) = points.next() {
            for plan in (0..64).map(CrashPlan::masked) {
                let found = files(point.power_cut(&plan));
                let objects = found.list("").unwrap();
                assert!(objects.iter().all(|object| found.get(&object.key, None).unwrap() == content));
                for (key, _) in stored.iter().filter(|(_, position)| *position <= point.position()) {
                    assert!(objects.iter().any(|object| object.key == *key), "{key} at {}", point.position());
                    found_stored += 1;
                }
            }
        }
        assert!(found_stored > 64);
    }
}
