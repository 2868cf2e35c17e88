//! Closed by default: a listener that other machines can reach needs authentication, or
//! `klamm.open.listeners=allow`.

use klamm_config::{Key, Notice, keys};
use klamm_security::sasl::SaslMechanism;
use klamm_security::tls::ClientAuth;

use crate::security::node_links::NodeLinks;
use crate::settings::endpoint::Endpoint;
use crate::settings::error::ConfigError;
use crate::settings::listener_settings::ListenerSettings;
use crate::settings::node_config::NodeConfig;
use crate::settings::sources::LoadedSettings;

pub(crate) const SETTING: Key<String> = keys::KLAMM_OPEN_LISTENERS;

/// The listeners that other machines can reach and that are not protected, each with what it lacks.
pub(crate) fn find(config: &NodeConfig, links: &NodeLinks) -> Vec<(Endpoint, &'static str)> {
    let clients =
        config.listeners.clients.iter().filter_map(|endpoint| Some((endpoint, lack(config, endpoint)?)));
    let controller =
        config.listeners.controller.iter().filter(|endpoint| links.accepts_plain_text(&endpoint.name));
    let controller =
        controller.map(|endpoint| (endpoint, "does not authenticate nodes (klamm.node.secret.file does)"));
    let open = clients.chain(controller).filter(|(endpoint, _)| !endpoint.is_loopback());
    open.map(|(endpoint, lack)| (endpoint.clone(), lack)).collect()
}

fn lack(config: &NodeConfig, endpoint: &Endpoint) -> Option<&'static str> {
    let listener = ListenerSettings::new(config, &endpoint.name);
    let offers_plain = || listener.mechanisms().is_ok_and(|offered| offered.contains(&SaslMechanism::Plain));
    match listener.layers() {
        (false, false) => Some("does not authenticate clients (SASL_SSL does)"),
        (true, false) if listener.client_auth() != ClientAuth::Required => {
            Some("does not authenticate clients (ssl.client.auth=required does)")
        }
        (false, true) if offers_plain() => Some("takes PLAIN passwords without TLS (SASL_SSL has it)"),
        _ => None,
    }
}

/// Refuses open listeners. One on all addresses that is advertised only to this machine, as in Kafka's
/// example settings, is bound to its advertised address instead; a notice for each of these is returned.
pub(crate) fn close(
    loaded: &LoadedSettings,
    config: &mut NodeConfig,
    links: &NodeLinks,
) -> Result<Vec<Notice>, ConfigError> {
    let (mut notices, mut problems) = (Vec::new(), Vec::new());
    for (open, lack) in find(config, links) {
        let Some(local) = advertised(config, &open)
            .filter(|to| open.is_every_address() && to.is_loopback() && to.port == open.port)
        else {
            problems.push(format!("{open}, which {lack}"));
            continue;
        };
        let reason =
            format!("{open} {lack}, so it serves only this machine, as {local}; {SETTING}=allow opens it");
        notices.push(Notice { name: "listeners".to_owned(), reason: reason.into() });
        let mut all = config.listeners.clients.iter_mut().chain(&mut config.listeners.controller);
        if let Some(endpoint) = all.find(|endpoint| **endpoint == open) {
            *endpoint = local;
        }
    }
    if problems.is_empty() {
        return Ok(notices);
    }
    let problem = format!(
        "has {}; other machines could read and change all data. Secure it, bind it to 127.0.0.1, or set {SETTING}=allow",
        problems.join(", and ")
    );
    Err(loaded.unfit(keys::LISTENERS, problem))
}

/// The advertised address of a listener.
fn advertised(config: &NodeConfig, listener: &Endpoint) -> Option<Endpoint> {
    if !config.listeners.controller.contains(listener) {
        return config.listeners.advertised.iter().find(|endpoint| endpoint.name == listener.name).cloned();
    }
    let at = |host: &String, port| Endpoint { name: listener.name.clone(), host: host.clone(), port };
    if let Some(own) = config.quorum.voters.iter().find(|voter| voter.id == config.node_id.0) {
        return Some(at(&own.host, own.port));
    }
    // Among bootstrap servers that are all on this machine, the port shows which one is this node.
    let servers: Vec<_> =
        config.quorum.addresses.iter().map(|server| at(&server.host, server.port)).collect();
    let is_local = servers.iter().all(Endpoint::is_loopback);
    servers.into_iter().find(|server| is_local && server.port == listener.port)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The listeners as they are bound, or the error.
    fn bound(settings: &str) -> String {
        let local = "controller.quorum.voters=1@localhost:2";
        let (loaded, mut config) =
            crate::settings::test_node::load(std::iter::once(local).chain(settings.split_whitespace()));
        let links = NodeLinks::read(&loaded, &config).unwrap();
        match close(&loaded, &mut config, &links) {
            Ok(_) => format!("{},{}", config.listeners.clients[0], config.listeners.controller[0]),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn other_machines_reach_only_listeners_with_authentication() {
        let servers = |list| {
            format!(
                "listeners=B://localhost:1,C://:2 controller.quorum.voters= controller.quorum.bootstrap.servers={list}"
            )
        };
        for (protocol, more, expected) in [
            ("SASL_SSL", "sasl.enabled.mechanisms=PLAIN", "B://:1,C://localhost:2"),
            ("SASL_PLAINTEXT", "sasl.enabled.mechanisms=SCRAM-SHA-256", "B://:1,"),
            ("SSL", "ssl.client.auth=required", "B://:1,"),
            ("PLAINTEXT", "listeners=B://127.0.0.1:1,C://[::1]:2", "B://127.0.0.1:1,C://[::1]:2"),
            ("PLAINTEXT", "advertised.listeners=B://localhost:1", "B://localhost:1,C://localhost:2"),
            ("PLAINTEXT", "", "has B://:1, which does not authenticate clients"),
            ("PLAINTEXT", "advertised.listeners=B://localhost:7", "or set klamm.open.listeners=allow"),
            ("SSL", "ssl.client.auth=requested", "(ssl.client.auth=required does)"),
            ("SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN", "takes PLAIN passwords without TLS"),
            ("PLAINTEXT", servers("localhost:3,localhost:2").as_str(), "B://localhost:1,C://localhost:2"),
            (
                "PLAINTEXT",
                servers("h:3,localhost:2").as_str(),
                "has C://:2, which does not authenticate nodes",
            ),
            ("SASL_SSL", "controller.quorum.voters=1@h:2", "has C://:2, which does not authenticate nodes"),
        ] {
            let found = bound(&format!("listener.security.protocol.map=B:{protocol},C:PLAINTEXT {more}"));
            assert!(found.contains(expected), "{protocol} {more}: {found}");
        }
    }
}
