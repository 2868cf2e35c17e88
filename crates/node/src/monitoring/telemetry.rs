//! Configures the log: its output, format and levels.

mod former_names;

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, Registry, fmt, reload};

use super::log_writer::LogWriter;
use crate::settings::node_config::LogFormat;

/// The name of the default level.
const ROOT: &str = "root";
/// The parts of a node that log, as they are offered to operators.
const PARTS: [&str; 10] = [
    "klamm_broker",
    "klamm_broker_coordinators",
    "klamm_control",
    "klamm_controller",
    "klamm_kafka_api",
    "klamm_log",
    "klamm_node",
    "klamm_replica",
    "klamm_rpc",
    "klamm_tier",
];
/// Libraries that log too much for the operator of a node, with their minimum level. openraft warns about
/// every failed heartbeat, which the controller logs once. Parts of openraft log an error when its core has
/// ended, which happens in every normal shutdown; if the core fails, it logs the reason itself.
const QUIET: [(&str, LevelFilter); 8] = [
    ("h2", LevelFilter::WARN),
    ("hyper", LevelFilter::WARN),
    ("hyper_util", LevelFilter::WARN),
    ("openraft", LevelFilter::ERROR),
    ("openraft::core::heartbeat", LevelFilter::OFF),
    ("openraft::raft", LevelFilter::OFF),
    ("openraft::storage::callback", LevelFilter::OFF),
    ("tower", LevelFilter::WARN),
];
/// The most loggers with a level of their own.
const LEVELS_MAX: usize = 200;

/// The log level of each component.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Levels {
    root: LevelFilter,
    own: BTreeMap<String, LevelFilter>,
}

/// A level that cannot be set.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LevelError {
    /// The text is not a level.
    #[error("{text:?} is not a log level; levels are error, warn, info, debug, trace and off")]
    NoLevel {
        /// The given text, shortened.
        text: String,
    },
    /// There is no logger of this name.
    #[error("{text:?} is not a logger name")]
    NoLogger {
        /// The given text, shortened.
        text: String,
    },
    /// `LEVELS_MAX` loggers have a level of their own already.
    #[error("there are {LEVELS_MAX} levels already")]
    TooMany,
}

fn cut(text: &str) -> String {
    text.chars().take(100).collect()
}

/// Reads a level by the names of Kafka's loggers and of ours.
fn level(text: &str) -> Result<LevelFilter, LevelError> {
    let lower = text.trim().to_ascii_lowercase();
    Ok(match lower.as_str() {
        "off" => LevelFilter::OFF,
        "fatal" | "error" => LevelFilter::ERROR,
        "warn" => LevelFilter::WARN,
        "info" => LevelFilter::INFO,
        "debug" => LevelFilter::DEBUG,
        "trace" | "all" => LevelFilter::TRACE,
        _ => return Err(LevelError::NoLevel { text: cut(text) }),
    })
}

fn is_logger(name: &str) -> bool {
    let fits = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b':' | b'.' | b'-' | b'$');
    !name.is_empty() && name.len() <= 200 && name.bytes().all(fits)
}

impl Levels {
    /// Reads `klamm.log.level`: a level for all, and `module=level` for parts, with commas between them.
    ///
    /// # Errors
    /// For the first invalid item.
    pub fn read(text: &str) -> Result<Self, LevelError> {
        let own = QUIET.iter().map(|(name, level)| ((*name).to_owned(), *level)).collect();
        let mut levels = Self { root: LevelFilter::INFO, own };
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            match item.split_once('=') {
                Some((name, text)) => levels.set(name.trim(), Some(text))?,
                None => levels.root = level(item)?,
            }
        }
        Ok(levels)
    }

    /// Sets a logger's level; without one, it follows the root again.
    ///
    /// # Errors
    /// If the level or the logger is invalid, or too many loggers have their own level.
    pub fn set(&mut self, name: &str, text: Option<&str>) -> Result<(), LevelError> {
        match (name, text) {
            (ROOT, Some(text)) => self.root = level(text)?,
            (ROOT, None) => self.root = LevelFilter::INFO,
            (name, _) if !is_logger(name) => return Err(LevelError::NoLogger { text: cut(name) }),
            (name, Some(text)) => {
                let level = level(text)?;
                if !self.own.contains_key(name) && self.own.len() >= LEVELS_MAX {
                    return Err(LevelError::TooMany);
                }
                self.own.insert(name.to_owned(), level);
            }
            (name, None) => drop(self.own.remove(name)),
        }
        Ok(())
    }

    /// Whether something logs under this name, or it has a level.
    pub fn knows(&self, name: &str) -> bool {
        let part = name.split("::").next().unwrap_or(name);
        name == ROOT
            || PARTS.contains(&part)
            || QUIET.iter().any(|(quiet, _)| *quiet == part)
            || self.own.contains_key(name)
    }

    /// All known loggers with their effective levels, by name.
    pub fn all(&self) -> Vec<(String, String)> {
        let mut all: BTreeMap<&str, LevelFilter> = PARTS.iter().map(|part| (*part, self.root)).collect();
        all.extend(self.own.iter().map(|(name, level)| (name.as_str(), *level)));
        all.insert(ROOT, self.root);
        all.into_iter()
            .map(|(name, level)| (name.to_owned(), level.to_string().to_ascii_uppercase()))
            .collect()
    }

    fn filter(&self) -> Targets {
        let own = self.own.iter().map(|(name, level)| (name.clone(), *level));
        let moved = self.own.iter().flat_map(|(name, level)| {
            former_names::present_names(name).map(move |present| (present, *level))
        });
        // Of two levels for one name, the later holds.
        Targets::new().with_targets(moved.chain(own)).with_default(self.root)
    }
}

/// The log of this process.
#[derive(Debug)]
pub struct Telemetry {
    levels: Mutex<Levels>,
    filter: reload::Handle<Targets, Registry>,
}

impl Telemetry {
    /// Sends all further log output to standard error. If the process already has another logger, as in
    /// tests, that one stays.
    pub fn start(format: LogFormat, levels: Levels) -> Self {
        let (filter, handle) = reload::Layer::new(levels.filter());
        // The library would report a closed standard error on standard error, which panics.
        let lines = fmt::layer().with_writer(|| LogWriter).log_internal_errors(false);
        let lines = match format {
            LogFormat::Text => lines.with_ansi(false).boxed(),
            LogFormat::Json => lines.json().flatten_event(true).boxed(),
        };
        if tracing_subscriber::registry().with(filter).with(lines).try_init().is_err() {
            tracing::debug!("another logger is already installed in this process");
        }
        Self { levels: Mutex::new(levels), filter: handle }
    }

    /// The levels that hold.
    pub fn levels(&self) -> Levels {
        self.levels.lock().clone()
    }

    /// Changes levels, all or none.
    ///
    /// # Errors
    /// For the first level that cannot be set.
    pub fn change(&self, changes: &[(String, Option<String>)]) -> Result<(), LevelError> {
        let mut levels = self.levels.lock();
        let mut next = levels.clone();
        for (name, level) in changes {
            next.set(name, level.as_deref())?;
        }
        if self.filter.reload(next.filter()).is_err() {
            tracing::debug!("another logger is installed in this process");
        }
        *levels = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_read_for_all_and_for_parts() {
        let levels = Levels::read("warn, klamm_log=debug").unwrap();
        let all = levels.all();
        let level_of =
            |name: &str| all.iter().find(|(known, _)| known == name).map(|(_, level)| level.clone());
        assert_eq!(level_of("root").as_deref(), Some("WARN"));
        assert_eq!(level_of("klamm_log").as_deref(), Some("DEBUG"));
        assert_eq!(level_of("klamm_broker").as_deref(), Some("WARN"));
        assert_eq!(Levels::read("loud"), Err(LevelError::NoLevel { text: "loud".to_owned() }));
        assert_eq!(Levels::read("a b=info"), Err(LevelError::NoLogger { text: "a b".to_owned() }));
    }

    /// openraft logs an error if a call reaches its core after the end, which happens in normal shutdowns.
    #[test]
    fn only_what_fails_in_the_core_of_the_quorum_is_an_error() {
        use tracing::Level;
        let filter = Levels::read("info").unwrap().filter();
        for part in ["openraft::core::raft_core", "openraft::core::sm::worker", "openraft::storage::helper"] {
            assert!(
                filter.would_enable(part, &Level::ERROR) && !filter.would_enable(part, &Level::WARN),
                "{part}"
            );
        }
        for part in ["openraft::raft", "openraft::raft::raft_inner", "openraft::storage::callback"] {
            assert!(!filter.would_enable(part, &Level::ERROR), "{part}");
        }
    }

    #[test]
    fn a_level_follows_its_module() {
        let text = "klamm_broker=warn,klamm_broker::fetcher=debug,klamm_broker::lifecycle::stream=debug,\
            klamm_broker::silence=debug,klamm_broker::peers::silence=info";
        let filter = Levels::read(text).unwrap().filter();
        let debugs = |module| filter.would_enable(module, &tracing::Level::DEBUG);
        assert!(debugs("klamm_broker::replication::fetcher::session"));
        assert!(debugs("klamm_broker::controller::lifecycle::stream"));
        assert!(!debugs("klamm_broker::controller::lifecycle"));
        assert!(!debugs("klamm_broker::peers::silence"));
        assert!(!filter.would_enable("klamm_broker_coordinators::groups::lag", &tracing::Level::INFO));
    }

    #[test]
    fn changes_are_made_all_or_none() {
        let telemetry = Telemetry::start(LogFormat::Text, Levels::read("info").unwrap());
        let change = |name: &str, level: Option<&str>| (name.to_owned(), level.map(str::to_owned));
        let before = telemetry.levels();
        let bad = [change("klamm_log", Some("debug")), change("klamm_rpc", Some("loud"))];
        assert!(telemetry.change(&bad).is_err());
        assert_eq!(telemetry.levels(), before);
        telemetry.change(&[change("klamm_log", Some("DEBUG"))]).unwrap();
        assert_ne!(telemetry.levels(), before);
        telemetry.change(&[change("klamm_log", None)]).unwrap();
        assert_eq!(telemetry.levels(), before);
    }

    #[test]
    fn the_number_of_levels_is_bounded() {
        let mut levels = Levels::read("info").unwrap();
        let added =
            (0..2 * LEVELS_MAX).filter(|n| levels.set(&format!("l{n}"), Some("info")).is_ok()).count();
        assert_eq!(added, LEVELS_MAX - QUIET.len());
    }
}
