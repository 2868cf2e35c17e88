//! Why a node cannot start with the settings it has.

use klamm_config::SettingError;
use klamm_security::settings::{FileError, ProviderError};

use crate::settings::origin::Origin;

/// Settings with which a node cannot start. Each error is one line with the necessary change.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file with settings cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// The lists of users and passwords for Bitnami's image differ in length.
    #[error("variable {variable}: it must have one password for each name in KAFKA_CLIENT_USERS")]
    Passwords { variable: &'static str },
    /// The settings of a container are those of a broker that finds the others through ZooKeeper.
    #[error(
        "zookeeper.connect: {setting} shows that this broker expects other brokers, but Klamm cannot find them through \
         ZooKeeper. If it is the only broker, set KAFKA_BROKER_ID=1. Otherwise give each one node.id, process.roles and \
         controller.quorum.voters"
    )]
    ZooKeeper { setting: &'static str },
    /// The variable of a setting has a value that is not UTF-8.
    #[error("variable {variable}: its value is not UTF-8 text; set it again")]
    VariableNoText { variable: String },
    /// An override without a value.
    #[error("--override {text:?} must be name=value")]
    Override {
        /// The given value.
        text: String,
    },
    /// One setting cannot be used.
    #[error("{origin}: {source}")]
    Setting {
        /// The source of the setting.
        origin: Origin,
        source: SettingError,
    },
    /// A provider in `config.providers` cannot be set up, or cannot fill in a reference.
    #[error("{origin}: {name} {source}")]
    Provider { origin: Origin, name: String, source: Box<ProviderError> },
    /// A required setting is missing.
    #[error("{name} is missing: {fix}")]
    Missing {
        name: &'static str,
        /// The value to use.
        fix: String,
    },
    /// A setting contradicts others, or is malformed.
    #[error("{origin}: {name} {problem}")]
    Unfit {
        name: &'static str,
        /// The source of the setting.
        origin: Origin,
        /// The problem and its solution, as the end of a sentence that starts with the name.
        problem: String,
    },
}

impl ConfigError {
    /// Whether a setting refers to a value that cannot be had from its file or provider.
    pub(super) fn is_of_other_file(&self) -> bool {
        match self {
            Self::File(_) => true,
            Self::Provider { name, .. } => !name.starts_with("config.providers"),
            _ => false,
        }
    }
}
