//! Inspects and formats the directories of a stopped node.

use std::path::PathBuf;

use klamm_log::checkpoint::MetaProperties;
use klamm_log::fs::RealFs;
use klamm_types::BrokerId;

use crate::error::NodeError;
use crate::settings::checked::CheckedSettings;
use crate::settings::node_config::InitialControllers;
use crate::settings::sources::Sources;
use crate::storage::data_owner::AsDataOwner;
use crate::storage::error::StorageError;
use crate::storage::{check_default_dir, directories, format_directories, keep_to_owner};

/// The content of the directories of a stopped node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StorageReport {
    /// Directories that belong to a node.
    pub formatted: Vec<PathBuf>,
    /// Directories that are not there, or belong to none yet.
    pub missing: Vec<PathBuf>,
    /// The cluster that the first of them belongs to.
    pub cluster_id: Option<String>,
    /// The node, by its settings.
    pub node_id: BrokerId,
}

impl StorageReport {
    /// Looks at the directories that the settings name, and changes nothing.
    ///
    /// # Errors
    /// Settings that cannot be used, or a directory that cannot be read.
    pub fn look(sources: &Sources) -> Result<Self, NodeError> {
        let config = CheckedSettings::read(sources)?.config;
        let node_id = config.node_id;
        let mut report = Self { formatted: Vec::new(), missing: Vec::new(), cluster_id: None, node_id };
        for dir in directories(&config) {
            let found = MetaProperties::read(&RealFs, dir);
            match found.map_err(|source| StorageError::Unusable { path: dir.to_owned(), source })? {
                Some(properties) => {
                    report.cluster_id.get_or_insert(properties.cluster_id);
                    report.formatted.push(dir.to_owned());
                }
                None => report.missing.push(dir.to_owned()),
            }
        }
        Ok(report)
    }
}

/// Formats the directories of a node without starting it. Returns those that were not formatted before.
///
/// # Errors
/// Settings or directories that cannot be used.
pub fn format_storage(
    sources: &Sources,
    initial_controllers: Option<&InitialControllers>,
) -> Result<Vec<PathBuf>, NodeError> {
    let config = CheckedSettings::read(sources)?.config;
    check_default_dir(&RealFs, &config)?;
    let _owner = AsDataOwner::enter(&config)?;
    // This comes first: a directory with meta.properties is not formatted again after an interruption.
    if let Some(initial_controllers) = initial_controllers {
        initial_controllers.store(&config)?;
    }
    let formatted = format_directories(&RealFs, &config)?.formatted;
    formatted.iter().for_each(|dir| keep_to_owner(dir));
    Ok(formatted)
}
