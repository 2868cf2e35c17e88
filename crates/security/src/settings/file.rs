//! Reads a file with settings, or with the value of one.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use klamm_config::{Comments, EncodingError, PropertiesError, Property, decode_text, read_properties};

use crate::jaas::{self, JaasError, JaasModule};

/// The maximum size of a configuration file, in bytes. A larger file is probably not one.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Why a file with settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} is a directory; name the file in it", path.display())]
    Directory { path: PathBuf },
    #[error("{} is too large for a configuration file ({bytes} bytes)", path.display())]
    TooLong { path: PathBuf, bytes: u64 },
    #[error("{path} can be written by anybody; run: chmod o-w {path}", path = path.display())]
    WritableByAll { path: PathBuf },
    #[error("{} {source}", path.display())]
    Encoding { path: PathBuf, source: EncodingError },
    /// The file is not in the properties format.
    #[error("{} {source}", path.display())]
    Format { path: PathBuf, source: PropertiesError },
    #[error("the JAAS file {} {source}", path.display())]
    Jaas { path: PathBuf, source: JaasError },
}

/// The users that may be able to change a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Writers {
    /// Its owner and its group; a file that all users can write is refused.
    Restricted,
    Any,
}

/// The text of a file that has no comments.
pub fn read_text(path: &Path, writers: Writers) -> Result<String, FileError> {
    read(path, writers, Comments::None)
}

fn read(path: &Path, writers: Writers, comments: Comments) -> Result<String, FileError> {
    let unreadable = |source| FileError::Read { path: path.to_owned(), source };
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    if metadata.is_dir() {
        return Err(FileError::Directory { path: path.to_owned() });
    }
    if metadata.len() > FILE_BYTES_MAX {
        return Err(FileError::TooLong { path: path.to_owned(), bytes: metadata.len() });
    }
    if writers == Writers::Restricted && metadata.is_file() && is_writable_by_all(&metadata) {
        return Err(FileError::WritableByAll { path: path.to_owned() });
    }
    // Something other than a regular file might never end.
    let mut bytes = Vec::new();
    let mut file = std::fs::File::open(path).map_err(unreadable)?.take(FILE_BYTES_MAX + 1);
    let length = file.read_to_end(&mut bytes).map_err(unreadable)? as u64;
    if length > FILE_BYTES_MAX {
        return Err(FileError::TooLong { path: path.to_owned(), bytes: length });
    }
    decode_text(&bytes, comments).map_err(|source| FileError::Encoding { path: path.to_owned(), source })
}

/// The properties of a file, in its order.
pub fn read_property_file(path: &Path, writers: Writers) -> Result<Vec<Property>, FileError> {
    read_properties(&read(path, writers, Comments::Hash)?)
        .map_err(|source| FileError::Format { path: path.to_owned(), source })
}

/// Reads the sections of a JAAS file.
pub fn read_jaas_file(path: &Path) -> Result<BTreeMap<String, Vec<JaasModule>>, FileError> {
    // Lines of old Macs end in a carriage return, and so do their comments.
    let text = read(path, Writers::Any, Comments::Slashes)?.replace('\r', "\n");
    jaas::parse_file(&text).map_err(|source| FileError::Jaas { path: path.to_owned(), source })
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
