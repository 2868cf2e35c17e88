//! What a container can see of its volumes.

use std::path::{Path, PathBuf};

/// The mount table of this process, in the format of `proc_pid_mountinfo(5)`.
pub(super) struct Mounts(pub(super) String);

/// How long the files in a directory last, from the shortest to the longest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Storage {
    Container,
    /// The container engine has made it for the image's `VOLUME`, and the next container gets a new one.
    AnonymousVolume,
    Volume,
}

impl Mounts {
    pub(super) fn read() -> Self {
        let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
        Self(String::from_utf8_lossy(&table).into_owned())
    }

    /// The directory need not exist yet.
    pub(super) fn storage_of(&self, dir: &str) -> Storage {
        let dir = Path::new(dir.trim());
        let dir = dir.canonicalize().or_else(|_| std::path::absolute(dir)).unwrap_or_default();
        let mounts = self.0.lines().filter_map(|line| {
            let (mount, file_system) = line.split_once(" - ")?;
            let mut fields = mount.split(' ').skip(3);
            let root = fields.next()?;
            let point = PathBuf::from(fields.next()?.replace(r"\040", " "));
            let storage = if point.parent().is_none() || file_system.starts_with("tmpfs ") {
                Storage::Container
            } else if root.trim_end_matches("/_data").rsplit('/').next().is_some_and(is_generated_name) {
                Storage::AnonymousVolume
            } else {
                Storage::Volume
            };
            dir.starts_with(&point).then(|| (point.components().count(), storage))
        });
        mounts.max_by_key(|(depth, _)| *depth).map_or(Storage::Container, |(_, storage)| storage)
    }
}

/// Docker, Podman and containerd name an anonymous volume with 64 hexadecimal digits.
fn is_generated_name(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}
