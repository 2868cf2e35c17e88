//! Reads files with settings, and fills in their references to secrets. Nodes and clients share this code.

mod file;
mod providers;

pub use file::{FileError, Writers, read_jaas_file, read_property_file, read_text};
pub use providers::{ConfigProviders, ProviderError};
