//! The first voters of a quorum, as `kafka-storage.sh format` takes them (KIP-853).
//!
//! They are stored next to `meta.properties`, and take the place of `controller.quorum.voters` if that is not
//! set.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use klamm_config::keys;
use klamm_log::checkpoint::MetaProperties;
use klamm_log::fs::{RealFs, replace_file};
use klamm_log::make_log_dir;
use klamm_types::TopicId;

use super::NodeConfig;
use crate::roles::sockets::host_name;
use crate::settings::endpoint::{Endpoint, Voter};
use crate::storage::error::StorageError;

/// One `id@host:port` per line; empty for a controller that only joins.
const FILE: &str = "initial-controllers";

/// The voters with which a controller creates the quorum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum InitialControllers {
    /// `--standalone`: only this node.
    Standalone,
    /// `--initial-controllers`: items of the form `id@host:port:directory`, with commas between them.
    Listed(String),
    /// `--no-initial-controllers`: the node creates no quorum, and waits to be added to one.
    None,
}

impl InitialControllers {
    /// Writes them to the metadata directory, unless that is formatted already.
    pub(crate) fn store(&self, config: &NodeConfig) -> Result<(), StorageError> {
        let dir = &config.metadata_dir;
        let unusable = |source| StorageError::Unusable { path: dir.clone(), source };
        if !applies_to(config) || MetaProperties::read(&RealFs, dir).map_err(unusable)?.is_some() {
            return Ok(());
        }
        let voters = match self {
            Self::Standalone => vec![own_voter(config)],
            Self::Listed(text) => listed(text, config).map_err(|problem| {
                StorageError::InitialControllers { origin: "--initial-controllers".to_owned(), problem }
            })?,
            Self::None => Vec::new(),
        };
        let text: String = voters.iter().map(|voter| format!("{voter}\n")).collect();
        make_log_dir(&RealFs, dir).map_err(unusable)?;
        let path = path(config);
        replace_file(&RealFs, &path, text.as_bytes()).map_err(|error| of_file(&path, &error))
    }

    /// Replaces the voters of `config` by the stored ones, if there are any.
    pub(crate) fn apply_stored(config: &mut NodeConfig) -> Result<(), StorageError> {
        if !applies_to(config) {
            return Ok(());
        }
        let path = path(config);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if is_absent(&error) => return Ok(()),
            Err(error) => return Err(of_file(&path, &error)),
        };
        let voters: Option<_> = text.split_whitespace().map(Voter::read).collect();
        config.quorum.voters = voters.ok_or_else(|| of_file(&path, &"a line is not id@host:port"))?;
        config.quorum.may_found = false;
        Ok(())
    }
}

fn applies_to(config: &NodeConfig) -> bool {
    config.roles.controller && config.settings.get(keys::CONTROLLER_QUORUM_VOTERS).is_empty()
}

fn path(config: &NodeConfig) -> PathBuf {
    config.metadata_dir.join(FILE)
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

fn of_file(path: &Path, problem: &dyn std::fmt::Display) -> StorageError {
    StorageError::InitialControllers { origin: path.display().to_string(), problem: problem.to_string() }
}

/// This node at the address that its settings give: as the only bootstrap server, as advertised, or as it
/// listens.
pub(crate) fn own_voter(config: &NodeConfig) -> Voter {
    let id = config.node_id.0;
    if let Some(own) = config.quorum.voters.iter().find(|voter| voter.id == id) {
        return own.clone();
    }
    let advertised = config.settings.get(keys::ADVERTISED_LISTENERS);
    let advertised = advertised.iter().filter_map(|text| Endpoint::read(text));
    let mut candidates = advertised.chain(config.listeners.controller.iter().cloned());
    let own = candidates.find(|endpoint| endpoint.name == config.listeners.to_controllers);
    let own = own.or_else(|| config.listeners.controller.first().cloned());
    let port = own.as_ref().map_or(0, |own| own.port);
    let host = own.filter(|own| !own.is_every_address()).map_or_else(host_name, |own| own.host);
    Voter { id, host, port }
}

/// The directory ids are checked but not used: a voter with a new disk is recognised by its missing state.
fn listed(text: &str, config: &NodeConfig) -> Result<Vec<Voter>, String> {
    let mut voters: Vec<Voter> = Vec::new();
    for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let parts = item.rsplit_once(':').filter(|(_, directory)| directory.parse::<TopicId>().is_ok());
        let Some(voter) = parts.and_then(|(voter, _)| Voter::read(voter)) else {
            return Err(format!(
                "{item:?} is not id@host:port:directory, with a directory id from random-uuid"
            ));
        };
        if voters.iter().any(|other| other.id == voter.id) {
            return Err(format!("node {} is named twice", voter.id));
        }
        voters.push(voter);
    }
    if voters.iter().all(|voter| voter.id != config.node_id.0) {
        return Err(format!(
            "this node, {}, is missing; add it, or use --no-initial-controllers",
            config.node_id
        ));
    }
    Ok(voters)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIRECTORY: &str = "3Db5QLSqSZieL3rJBUUegA";

    /// The voters of node 1 after it was formatted with `initial`, or the error.
    fn formatted(initial: &InitialControllers, settings: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        let settings = format!(
            "controller.quorum.voters= controller.quorum.bootstrap.servers=a:2,b:2 log.dirs={} {settings}",
            dir.path().join("new").display()
        );
        let (_, mut config) = crate::settings::test_node::load(settings.split_whitespace());
        if let Err(error) = initial.store(&config) {
            return error.to_string();
        }
        InitialControllers::apply_stored(&mut config).unwrap();
        assert!(!config.quorum.may_found);
        config.quorum.voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    #[test]
    fn formatting_decides_on_the_first_voters() {
        use InitialControllers::{Listed, None, Standalone};
        let both = Listed(format!("1@a:2:{DIRECTORY}, 0@[::1]:3:{DIRECTORY}"));
        assert_eq!(formatted(&both, ""), "1@a:2,0@[::1]:3");
        assert_eq!(formatted(&both, "controller.quorum.voters=1@c:2"), "1@c:2");
        assert_eq!(formatted(&Standalone, "listeners=B://:1,C://c:2"), "1@c:2");
        assert_eq!(formatted(&Standalone, "advertised.listeners=B://a:1,C://a:7"), "1@a:7");
        assert_eq!(formatted(&Standalone, "controller.quorum.bootstrap.servers=d:2"), "1@d:2");
        // The only bootstrap server has this node's port, but is another node.
        assert_eq!(formatted(&None, "controller.quorum.bootstrap.servers=d:2"), "");
    }

    #[test]
    fn a_wrong_list_is_refused() {
        for (list, problem) in [
            ("1@a:2", "\"1@a:2\" is not id@host:port:directory"),
            ("1@a:2:x", "is not id@host:port:directory"),
            ("1@a:2:D,1@b:2:D", "node 1 is named twice"),
            ("2@a:2:D", "this node, 1, is missing"),
        ] {
            let error = formatted(&InitialControllers::Listed(list.replace('D', DIRECTORY)), "");
            assert!(error.starts_with("--initial-controllers: ") && error.contains(problem), "{error}");
        }
    }
}
