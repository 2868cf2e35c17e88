//! The log levels of this node, behind a trait so that handlers can be tested alone.

/// Reads and changes the levels of this node's loggers.
pub trait LogLevels: Send + Sync + 'static {
    /// The loggers with their levels, including `root`.
    fn levels(&self) -> Vec<(String, String)>;

    /// Whether [`Self::set`] would succeed.
    fn check(&self, changes: &[(String, Option<String>)]) -> Result<(), LogLevelError>;

    /// Sets all levels or none. A logger whose level is removed follows the root logger again.
    fn set(&self, changes: &[(String, Option<String>)]) -> Result<(), LogLevelError>;
}

/// Why a level cannot be set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogLevelError {
    #[error("logger {logger} does not exist")]
    UnknownLogger {
        /// The name, shortened.
        logger: String,
    },
    #[error(
        "logger {logger} cannot write at level {level}: levels are TRACE, DEBUG, INFO, WARN, ERROR and FATAL"
    )]
    UnknownLevel {
        logger: String,
        /// The requested level, shortened.
        level: String,
    },
    /// The root logger has no other logger to follow.
    #[error("the level of the root logger cannot be removed")]
    RootRemoved,
}
