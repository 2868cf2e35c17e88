//! The addresses of the voters, as a broker last learned them. With them it finds the quorum after a restart,
//! although all controllers of its settings have been replaced.
//!
//! The file also has the addresses of the settings, and counts only while those stay the same. So a copy of
//! the disk that is given other controllers never calls those of its origin.

use std::path::{Path, PathBuf};

use klamm_log::fs::{LogFs, OpenMode, write_all_at};
use klamm_types::NodeAddress;

const FILE: &str = "known-controllers";

/// The file in one log directory.
#[derive(Clone, Debug)]
pub(crate) struct KnownControllers {
    path: PathBuf,
    configured: Vec<NodeAddress>,
}

impl KnownControllers {
    pub(crate) fn new(dir: &Path, configured: Vec<NodeAddress>) -> Self {
        Self { path: dir.join(FILE), configured }
    }

    /// The addresses of the settings, and then the stored ones. A file that is missing or damaged adds none.
    pub(crate) fn addresses(&self) -> Vec<NodeAddress> {
        let text = std::fs::read_to_string(&self.path).unwrap_or_default();
        let stored = text.strip_prefix(&line(&self.configured)).and_then(|rest| rest.strip_suffix('\n'));
        let stored = stored.and_then(|list| NodeAddress::parse_list(list).ok()).unwrap_or_default();
        let others = stored.into_iter().filter(|address| !self.configured.contains(address));
        self.configured.iter().cloned().chain(others).collect()
    }

    /// Stores `voters` if any of them is not known yet.
    pub(crate) fn keep(&self, fs: &dyn LogFs, voters: &[NodeAddress]) -> std::io::Result<()> {
        let known = self.addresses();
        if voters.iter().all(|voter| known.contains(voter)) {
            return Ok(());
        }
        let temporary = self.path.with_extension("tmp");
        let file = fs.open(&temporary, OpenMode::Truncate)?;
        write_all_at(file.as_ref(), (line(&self.configured) + &line(voters)).as_bytes(), 0)?;
        file.sync_data()?;
        fs.rename(&temporary, &self.path)
    }
}

fn line(addresses: &[NodeAddress]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",") + "\n"
}

#[cfg(test)]
mod tests {
    use klamm_log::fs::RealFs;

    use super::*;

    #[test]
    fn stored_voters_count_only_with_the_same_settings() {
        let dir = tempfile::tempdir().unwrap();
        let list = |text| NodeAddress::parse_list(text).unwrap();
        let known = KnownControllers::new(dir.path(), list("a:1,b:1"));
        known.keep(&RealFs, &list("b:1")).unwrap();
        assert!(!dir.path().join(FILE).exists());
        known.keep(&RealFs, &list("b:1,[::1]:2")).unwrap();
        assert_eq!(known.addresses(), list("a:1,b:1,[::1]:2"));
        assert_eq!(KnownControllers::new(dir.path(), list("a:1")).addresses(), list("a:1"));
    }
}
