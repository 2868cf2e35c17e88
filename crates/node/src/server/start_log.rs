//! What a node logs about its settings when it starts.

use klamm_config::keys;

use crate::security::node_links::NodeLinks;
use crate::security::open_listeners;
use crate::settings::derived::{DerivedSettings, available_cores};
use crate::settings::memory::MemoryShare;
use crate::settings::node_config::NodeConfig;
use crate::settings::sources::LoadedSettings;

pub(super) fn log_settings(config: &NodeConfig, loaded: &LoadedSettings, derived: &DerivedSettings) {
    for (origin, notice) in &loaded.notices {
        tracing::info!(setting = notice.name, %origin, reason = %notice.reason, "setting has no effect");
    }
    for (origin, notice) in &loaded.unknown {
        tracing::warn!(setting = notice.name, %origin, reason = %notice.reason, "setting has no effect");
    }
    if loaded.is_alone {
        tracing::warn!(
            "process.roles is not set: this node is a cluster of its own, and uses no ZooKeeper; to form one cluster of \
             several brokers, give each one node.id, process.roles and controller.quorum.voters"
        );
    }
    for (origin, notice) in &derived.notices {
        tracing::warn!(
            setting = notice.name, %origin, reason = %notice.reason,
            "setting adjusted to a supported value"
        );
    }
    let own_voter = config.quorum.voters.iter().find(|voter| voter.id == config.node_id.0);
    let listens_at = |port: u16| config.listeners.controller.iter().any(|endpoint| endpoint.port == port);
    if let Some(voter) = own_voter.filter(|voter| !listens_at(voter.port)) {
        tracing::warn!(
            port = voter.port,
            "controller.quorum.voters names a port of this node that its controller does not listen on"
        );
    }
    let node_id = config.node_id;
    let roles = config.roles;
    let version = env!("CARGO_PKG_VERSION");
    tracing::info!(%node_id, broker = roles.broker, controller = roles.controller, version, "starting");
    if roles.broker {
        log_budget(config, derived);
    }
}

fn log_budget(config: &NodeConfig, derived: &DerivedSettings) {
    let server = &derived.socket_server;
    let share_mib = |share| derived.memory.share(share) >> 20;
    let compaction = config.settings.unsigned(keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE);
    let remote_cache = config.settings.unsigned(keys::KLAMM_REMOTE_CACHE_BYTES);
    tracing::info!(
        total_mib = derived.memory.bytes >> 20,
        requests_mib = server.queued_request_bytes_max >> 20,
        largest_request_mib = server.request_bytes_max >> 20,
        responses_mib = share_mib(MemoryShare::Responses),
        socket_buffers_mib = share_mib(MemoryShare::SocketBuffers),
        replication_mib = share_mib(MemoryShare::Replication),
        compaction_mib = compaction >> 20,
        remote_cache_mib = remote_cache >> 20,
        codec_threads = server.codec_threads,
        cores = available_cores(),
        "memory budget"
    );
    if server.queued_request_bytes_max.saturating_add(compaction).saturating_add(remote_cache)
        > derived.memory.bytes / 8 * 7
    {
        tracing::warn!(
            "the settings allow more memory than this node has; remove or lower socket.request.max.bytes, \
             queued.max.request.bytes, log.cleaner.dedupe.buffer.size and klamm.remote.cache.bytes"
        );
    }
}

pub(super) fn warn_of_open_listeners(config: &NodeConfig, links: &NodeLinks) {
    let open = open_listeners::find(config, links);
    if !open.is_empty() {
        let listeners: Vec<_> = open.iter().map(|(listener, lack)| format!("{listener} {lack}")).collect();
        tracing::warn!(
            listeners = listeners.join("; "),
            "open listeners: anyone who can connect may be able to read and change all data"
        );
    }
    // Securing the clients' listeners is of little use while the controller accepts changes from anyone.
    let listeners = &config.listeners;
    let has_secured_clients = listeners.clients.iter().any(|endpoint| !listeners.is_plain(endpoint));
    if has_secured_clients && links.accepts_plain_text(&listeners.to_controllers) {
        tracing::warn!(
            "links between nodes are not authenticated: anyone who can connect to a controller can change users and \
             ACLs; set klamm.node.secret.file and klamm.node.tls=enforced"
        );
    }
}

/// Warns about log directories under the directory for temporary files, which the system may empty.
pub(super) fn warn_of_temporary_dirs(config: &NodeConfig, loaded: &LoadedSettings) {
    let temporary = [std::env::temp_dir(), "/tmp".into(), "/var/tmp".into()];
    let is_given = loaded.settings.given(keys::LOG_DIRS).or(loaded.settings.given(keys::LOG_DIR)).is_some();
    for dir in config.log_dirs.iter().filter(|dir| temporary.iter().any(|tmp| dir.starts_with(tmp))) {
        let dir = dir.display();
        if is_given {
            tracing::warn!(
                %dir,
                "log.dirs is below a directory for temporary files, which the system may empty"
            );
        } else {
            tracing::warn!(
                %dir,
                "log.dirs is not set: records go to a directory for temporary files, which the system may empty"
            );
        }
    }
}
