//! The directories of a node.

use std::collections::BTreeSet;
use std::path::PathBuf;

use klamm_broker::storage::cordon;
use klamm_config::{Key, keys};

use crate::settings::error::ConfigError;
use crate::settings::sources::LoadedSettings;

pub(super) fn log_dirs(loaded: &LoadedSettings) -> Result<Vec<PathBuf>, ConfigError> {
    let dirs = loaded.settings.get(keys::LOG_DIRS);
    let name = if loaded.settings.given(keys::LOG_DIRS).is_some() { "log.dirs" } else { "log.dir" };
    if dirs.is_empty() {
        return Err(loaded.unfit(name, "names no directory"));
    }
    let mut seen = BTreeSet::new();
    if let Some(twice) = dirs.iter().find(|dir| !seen.insert(dir.trim_end_matches('/'))) {
        return Err(loaded.unfit(name, format!("names {twice} twice")));
    }
    let dirs = dirs.into_iter().map(|dir| plain_path(loaded, name, dir)).collect::<Result<Vec<_>, _>>()?;
    let cordoned = loaded.settings.get(keys::CORDONED_LOG_DIRS).join(",");
    cordon::check(&cordoned, &dirs).map_err(|reason| loaded.unfit(cordon::SETTING, reason))?;
    Ok(dirs)
}

/// `metadata.log.dir`, if it is set.
pub(super) fn metadata_dir(loaded: &LoadedSettings) -> Result<Option<PathBuf>, ConfigError> {
    const NAME: Key<Option<String>> = keys::METADATA_LOG_DIR;
    loaded.settings.get(NAME).map(|dir| plain_path(loaded, NAME.name(), dir)).transpose()
}

/// A path that is not valid on this system would become a new directory below the current one.
fn plain_path(loaded: &LoadedSettings, name: &'static str, path: String) -> Result<PathBuf, ConfigError> {
    match reason_of_odd_path(&path) {
        Some(reason) => Err(loaded.unfit(name, format!("has the directory {path:?}: {reason}"))),
        None => Ok(PathBuf::from(path)),
    }
}

fn reason_of_odd_path(path: &str) -> Option<&'static str> {
    let has_drive = matches!(path.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic());
    let names_variable = path
        .split('$')
        .skip(1)
        .any(|rest| rest.starts_with(|c: char| c.is_ascii_alphabetic() || matches!(c, '_' | '{' | '(')));
    if path.starts_with(['"', '\'']) || path.ends_with(['"', '\'']) {
        Some("write it without quotes")
    } else if path.starts_with('~') {
        Some("only shells know what ~ stands for; write the whole path")
    } else if names_variable {
        Some("variables are not filled in here; write the path itself")
    } else if path.contains("://") {
        Some("it is not a path; write it without the scheme")
    } else if has_drive || path.contains('\\') {
        Some("it is a path of Windows; write one of this system, as in /var/lib/klamm")
    } else {
        None
    }
}
