//! The setting `cordoned.log.dirs` (KIP-1066): the directories that get no new replicas.

use std::path::{Path, PathBuf};

pub const SETTING: &str = "cordoned.log.dirs";
const ALL: &str = "*";

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// Whether the value `list` cordons `dir`. Relative paths count from the working directory, as in `log.dirs`.
pub(crate) fn names(list: &str, dir: &Path) -> bool {
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    entries(list).any(|entry| entry == ALL || absolute(Path::new(entry)) == absolute(dir))
}

/// Checks the value `list` for a broker with `dirs`.
///
/// # Errors
/// What is wrong with it, as the rest of a sentence that begins with the setting's name.
pub fn check(list: &str, dirs: &[PathBuf]) -> Result<(), String> {
    if entries(list).any(|entry| entry == ALL) && entries(list).count() > 1 {
        return Err(format!("has {ALL}, so it must have no other entry"));
    }
    let unknown = entries(list).find(|entry| !dirs.iter().any(|dir| names(entry, dir)));
    unknown.map_or(Ok(()), |entry| Err(format!("has {entry:?}, which is not in log.dirs")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_directories_of_the_broker_or_a_star() {
        let dirs = ["/a", "data"].map(PathBuf::from);
        let absolute = std::path::absolute("data").unwrap();
        for list in ["", "*", "/a/, ./data", absolute.to_str().unwrap()] {
            assert_eq!(check(list, &dirs), Ok(()), "{list}");
        }
        assert_eq!(check("/a,/b", &dirs).unwrap_err(), "has \"/b\", which is not in log.dirs");
        assert!(check("*,/a", &dirs).unwrap_err().contains("no other entry"));
    }
}
