//! What a container can see of its volumes and its network.

use std::path::{Path, PathBuf};

/// The mount table of this process, in the format of fstab(5).
pub(super) struct Mounts(pub(super) String);

impl Mounts {
    pub(super) fn read() -> Self {
        Self(read_or_empty("/proc/self/mounts"))
    }

    /// Whether files in `dir` outlive the container. The directory need not exist yet.
    pub(super) fn is_on_volume(&self, dir: &str) -> bool {
        let dir = Path::new(dir.trim());
        let dir = dir.canonicalize().or_else(|_| std::path::absolute(dir)).unwrap_or_default();
        let mounts = self.0.lines().filter_map(|line| {
            let mut fields = line.split(' ').skip(1);
            Some((PathBuf::from(fields.next()?.replace(r"\040", " ")), fields.next()?))
        });
        let above = mounts.filter(|(point, _)| dir.starts_with(point));
        let innermost = above.max_by_key(|(point, _)| point.components().count());
        innermost.is_some_and(|(point, kind)| point.parent().is_some() && kind != "tmpfs")
    }
}

/// Whether the container runs with Docker's `network_mode: host`, the only mode in which it sees Docker's bridge.
pub(super) fn has_host_network() -> bool {
    read_or_empty("/proc/self/net/dev").contains("docker0:")
}

fn read_or_empty(path: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}
