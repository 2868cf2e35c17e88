//! Files and directories that belong to a running process.
//!
//! The process holds a lock on each. The system releases it even if the process is killed, so the next
//! process can tell what is left over.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// A file or directory of this process, which is removed when this is dropped.
pub(super) struct LockedPath {
    path: PathBuf,
    _lock: File,
}

impl LockedPath {
    /// Lets `make` create a file or directory in `dir`, and gives it a new name that begins with `prefix`. It
    /// gets that name only when it is locked, so no other process takes it for a leftover.
    pub(super) fn new(
        dir: &Path,
        prefix: &str,
        make: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<Self> {
        let name = format!("{prefix}{}", klamm_node::random_cluster_id());
        let hidden = dir.join(format!(".{name}"));
        make(&hidden)?;
        let lock = File::open(&hidden)?;
        lock.lock()?;
        let path = dir.join(name);
        fs::rename(&hidden, &path)?;
        Ok(Self { path, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for LockedPath {
    fn drop(&mut self) {
        remove(&self.path);
    }
}

/// Removes the leftovers in `dir` whose names begin with `prefix`, and returns the paths of running
/// processes.
pub(super) fn sweep(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let mut held = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        // Opening a pipe of that name would block.
        let is_plain = entry.file_type().is_ok_and(|kind| kind.is_file() || kind.is_dir());
        if !is_plain || !entry.file_name().to_string_lossy().starts_with(prefix) {
            continue;
        }
        // A shared lock, so that one sweep does not look like an owner to another.
        match File::open(entry.path()).map(|file| file.try_lock_shared()) {
            Ok(Ok(())) => remove(&entry.path()),
            Ok(Err(fs::TryLockError::WouldBlock)) => held.push(entry.path()),
            Ok(Err(fs::TryLockError::Error(_))) | Err(_) => {}
        }
    }
    held.sort();
    held
}

/// After a failure, the next sweep tries again.
fn remove(path: &Path) {
    let _ = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_removes_only_what_has_the_prefix_and_no_owner() {
        let dir = tempfile::tempdir().unwrap();
        let locked = LockedPath::new(dir.path(), "ours-", |path| fs::create_dir(path)).unwrap();
        fs::create_dir_all(dir.path().join("ours-left/data")).unwrap();
        fs::write(dir.path().join("theirs"), "").unwrap();
        assert_eq!(sweep(dir.path(), "ours-"), [locked.path()]);
        drop(locked);
        let left: Vec<_> =
            fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["theirs"]);
    }
}
