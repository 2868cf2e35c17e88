//! The settings that the start scripts of Bitnami's image derive, so that its compose files work with ours.
//!
//! Those scripts write login modules for lists of users, and have defaults for a single node. Their default
//! passwords are not taken over.

use std::collections::BTreeMap;

use klamm_security::Secret;

use crate::settings::endpoint::Endpoint;

const USERS: &str = "KAFKA_CLIENT_USERS";
const PASSWORDS: &str = "KAFKA_CLIENT_PASSWORDS";
const PROTOCOLS: &str = "listener.security.protocol.map";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const CONTROLLER_NAMES: &str = "controller.listener.names";
/// The controller listener of a single node whose settings have none. It avoids port 9093, which such
/// settings often use for clients.
const CONTROLLER_LISTENER: &str = "CONTROLLER://127.0.0.1:9199";

/// What other settings and variables imply.
#[derive(Debug, Default)]
pub(super) struct Implied {
    /// Names and values, which take precedence over the given ones.
    pub(super) settings: Vec<(String, String)>,
    /// The names and passwords of the cluster's first users.
    pub(super) users: Vec<(String, Secret)>,
    /// Whether the settings named no quorum, so that the node is a cluster of its own.
    pub(super) is_alone: bool,
}

/// The settings and variables of a container.
pub(super) struct Container<'a> {
    pub(super) given: BTreeMap<&'a str, &'a str>,
    pub(super) variables: &'a [(String, String)],
}

impl Container<'_> {
    /// # Errors
    /// The variable of passwords, if it has more or fewer than there are users.
    pub(super) fn implied(&self) -> Result<Implied, &'static str> {
        let mut implied = Implied::default();
        let is_for_bitnami = self.variables.iter().any(|(name, _)| name.starts_with("KAFKA_CFG_"));
        if is_for_bitnami || self.given.contains_key("zookeeper.connect") {
            self.default_to(CONTROLLER_NAMES, "CONTROLLER", &mut implied);
            self.single_node(&mut implied);
        }
        self.logins(&mut implied)?;
        Ok(implied)
    }

    fn variable(&self, name: &str) -> Option<&str> {
        let found = self.variables.iter().find(|(variable, value)| variable == name && !value.is_empty());
        found.map(|(_, value)| value.as_str())
    }

    fn default_to(&self, name: &str, value: &str, implied: &mut Implied) {
        if !self.given.contains_key(name) {
            implied.settings.push((name.to_owned(), value.to_owned()));
        }
    }

    /// Gives a node without a quorum a controller of its own. Any other id than 1 suggests a cluster of several
    /// brokers, which must not fall apart into single nodes.
    fn single_node(&self, implied: &mut Implied) {
        let quorum = ["process.roles", "controller.quorum.voters", "controller.quorum.bootstrap.servers"];
        let id = self.given.get("node.id").or(self.given.get("broker.id"));
        if quorum.iter().any(|name| self.given.contains_key(name)) || id.is_some_and(|id| id.trim() != "1") {
            return;
        }
        let mut set = |name: &str, value: String| implied.settings.push((name.to_owned(), value));
        let listeners = self.given.get("listeners").unwrap_or(&"PLAINTEXT://:9092");
        let has_controller = listeners.contains("CONTROLLER://");
        let listeners = if has_controller {
            (*listeners).to_owned()
        } else {
            format!("{listeners},{CONTROLLER_LISTENER}")
        };
        let mut endpoints = listeners.split(',').filter_map(|text| Endpoint::read(text.trim()));
        if let Some(own) = endpoints.find(|endpoint| endpoint.name == "CONTROLLER") {
            let host = if own.is_every_address() { "127.0.0.1" } else { &own.host };
            set("controller.quorum.voters", format!("1@{host}:{}", own.port));
        }
        if let Some(protocols) = self.given.get(PROTOCOLS).filter(|text| !text.contains("CONTROLLER:")) {
            set(PROTOCOLS, format!("{protocols},CONTROLLER:PLAINTEXT"));
        }
        set("listeners", listeners);
        set("process.roles", "broker,controller".to_owned());
        set("node.id", "1".to_owned());
        implied.is_alone = true;
    }

    /// Gives each SASL listener the login modules that it lacks.
    fn logins(&self, implied: &mut Implied) -> Result<(), &'static str> {
        let list = |name| -> Vec<&str> {
            let items = self.variable(name).unwrap_or_default().split([',', ';', ' ']);
            items.filter(|item| !item.is_empty()).collect()
        };
        let names = list(USERS);
        let passwords = list(PASSWORDS);
        let listeners = self.sasl_listeners();
        if listeners.is_empty() || (names.is_empty() && passwords.is_empty()) {
            return Ok(());
        }
        if names.len() != passwords.len() {
            return Err(PASSWORDS);
        }
        let users: Vec<(&str, &str)> = names.into_iter().zip(passwords).collect();
        self.default_to(MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512", implied);
        let controllers = self.given.get(CONTROLLER_NAMES).unwrap_or(&"CONTROLLER").to_ascii_lowercase();
        for listener in listeners {
            let is_controller = controllers.split(',').any(|name| name.trim() == listener);
            let variable =
                if is_controller { "KAFKA_CONTROLLER_PASSWORD" } else { "KAFKA_INTER_BROKER_PASSWORD" };
            // Nodes prove to each other that they know this password; they need no name.
            let of_nodes = self.variable(variable).map(|password| format!(" password={}", quoted(password)));
            let of_nodes = of_nodes.unwrap_or_default();
            let clients = users.iter().filter(|_| !is_controller);
            let clients: Vec<String> =
                clients.map(|(name, password)| format!(" user_{name}={}", quoted(password))).collect();
            let plain = format!("PlainLoginModule required{of_nodes}{};", clients.concat());
            let scram = format!("ScramLoginModule required{of_nodes};");
            for (mechanism, module) in
                [("plain", &plain), ("scram-sha-256", &scram), ("scram-sha-512", &scram)]
            {
                self.default_to(
                    &format!("listener.name.{listener}.{mechanism}.sasl.jaas.config"),
                    module,
                    implied,
                );
            }
        }
        implied.users =
            users.iter().map(|(name, password)| ((*name).to_owned(), Secret::new(*password))).collect();
        Ok(())
    }

    /// The names of the listeners that have a login, in lower case.
    fn sasl_listeners(&self) -> Vec<String> {
        let protocols = self.given.get(PROTOCOLS).map(|text| text.to_ascii_lowercase());
        let Some(protocols) = protocols else {
            // Without a map, a listener's name is its protocol.
            let listeners = self.given.get("listeners").unwrap_or(&"").to_ascii_lowercase();
            let names = ["sasl_plaintext", "sasl_ssl"].into_iter();
            return names.filter(|name| listeners.contains(name)).map(str::to_owned).collect();
        };
        let pairs = protocols.split(',').filter_map(|pair| pair.split_once(':'));
        let with_login = pairs.filter(|(_, protocol)| protocol.trim().starts_with("sasl_"));
        with_login.map(|(name, _)| name.trim().to_owned()).collect()
    }
}

/// A value in the syntax of JAAS.
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use klamm_security::sasl::SaslMechanism;

    use crate::settings::node_config::NodeConfig;
    use crate::settings::sources::Sources;

    /// The node of a container with these variables, or its first error.
    fn node(variables: &str) -> Result<NodeConfig, String> {
        let pair = |text: &str| text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        let variables = variables.split_whitespace().filter_map(pair).collect();
        let sources = Sources { variables, fallback: Some("unused".into()), ..Sources::default() };
        sources.load().and_then(|loaded| NodeConfig::new(&loaded)).map_err(|errors| errors[0].to_string())
    }

    #[test]
    fn the_first_broker_of_a_zookeeper_is_a_cluster_and_the_second_is_refused() {
        let broker = |id: u16| {
            node(&format!(
                "KAFKA_BROKER_ID={id} KAFKA_CFG_ZOOKEEPER_CONNECT=zookeeper:2181 KAFKA_CFG_LISTENERS=A://:9093 \
                 KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=A:PLAINTEXT"
            ))
        };
        let first = broker(1).unwrap();
        assert!(first.roles.controller && first.quorum.voters.len() == 1);
        assert_eq!(first.listeners.controller[0].to_string(), super::CONTROLLER_LISTENER);
        assert!(broker(2).unwrap_err().contains("process.roles"));
    }

    #[test]
    fn listed_users_get_a_login_module_and_no_default_password() {
        let with = |users: &str| node(&format!("KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:9092 {users}"));
        let module =
            |config: NodeConfig| config.login_module("SASL_PLAINTEXT", SaslMechanism::Plain).unwrap();
        let config = with(r#"KAFKA_CLIENT_USERS=ann,bob KAFKA_CLIENT_PASSWORDS=a"\;b"#).unwrap();
        assert_eq!(config.first_users.len(), 2);
        let options = module(config).unwrap().options;
        assert_eq!([&options["user_ann"], &options["user_bob"]], [r#"a"\"#, "b"]);
        assert_eq!(options.len(), 2);
        assert!(module(with("").unwrap()).is_none());
        assert!(with("KAFKA_CLIENT_USERS=ann").unwrap_err().contains("one password for each"));
    }
}
