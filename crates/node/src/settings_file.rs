//! Reads a file with settings, or with the value of one.

use std::io::Read as _;
use std::path::Path;

use klamm_config::{Property, decode_text, read_properties};

use crate::config_error::ConfigError;

/// The maximum size of a configuration file, in bytes. A larger file is probably not one.
const FILE_BYTES_MAX: u64 = 1 << 20;

pub(crate) fn text(path: &Path) -> Result<String, ConfigError> {
    let unreadable = |source| ConfigError::ReadFile { path: path.to_owned(), source };
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    if metadata.is_dir() {
        return Err(ConfigError::Directory { path: path.to_owned() });
    }
    if metadata.len() > FILE_BYTES_MAX {
        return Err(ConfigError::FileTooLong { path: path.to_owned(), bytes: metadata.len() });
    }
    if metadata.is_file() && is_writable_by_all(&metadata) {
        return Err(ConfigError::WritableByAll { path: path.to_owned() });
    }
    // Something other than a regular file might never end.
    let mut bytes = Vec::new();
    let mut file = std::fs::File::open(path).map_err(unreadable)?.take(FILE_BYTES_MAX + 1);
    let length = file.read_to_end(&mut bytes).map_err(unreadable)? as u64;
    if length > FILE_BYTES_MAX {
        return Err(ConfigError::FileTooLong { path: path.to_owned(), bytes: length });
    }
    let text =
        decode_text(&bytes).map_err(|source| ConfigError::Encoding { path: path.to_owned(), source })?;
    Ok(text.into_owned())
}

pub(crate) fn properties(path: &Path) -> Result<Vec<Property>, ConfigError> {
    read_properties(&text(path)?).map_err(|source| ConfigError::Format { path: path.to_owned(), source })
}

/// Everyone who can write the file can redirect the data of this node.
#[cfg(unix)]
fn is_writable_by_all(metadata: &std::fs::Metadata) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    metadata.permissions().mode() & 0o002 != 0
}

#[cfg(not(unix))]
fn is_writable_by_all(_metadata: &std::fs::Metadata) -> bool {
    false
}
