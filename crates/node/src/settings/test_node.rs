//! The settings of a node for tests.

use crate::settings::node_config::NodeConfig;
use crate::settings::sources::{LoadedSettings, Sources};

const ALONE: &str = "process.roles=broker,controller node.id=1 controller.quorum.voters=1@h:2 listeners=B://:1,C://:2 \
                     controller.listener.names=C listener.security.protocol.map=B:SASL_SSL,C:PLAINTEXT";

/// A node that is the only one of its cluster, with `more` settings.
pub(crate) fn load(more: impl IntoIterator<Item: Into<String>>) -> (LoadedSettings, NodeConfig) {
    let overrides = ALONE.split(' ').map(str::to_owned).chain(more.into_iter().map(Into::into)).collect();
    let loaded = Sources { overrides, ..Sources::default() }.load().unwrap();
    let config = NodeConfig::new(&loaded).unwrap();
    (loaded, config)
}
