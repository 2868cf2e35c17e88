//! The settings that the start scripts of other images derive, so that their compose files work with ours.
//!
//! The `configure` scripts of Apache and Confluent derive the listeners. Bitnami's `libkafka.sh` writes login modules for
//! lists of users, and has defaults for a single node. Its default passwords are not taken over.

use std::collections::BTreeMap;
use std::path::Path;

use klamm_log::checkpoint::MetaProperties;
use klamm_security::Secret;

use crate::settings::container_host::{Mounts, Storage};
use crate::settings::endpoint::Endpoint;
use crate::settings::error::ConfigError;

const USERS: &str = "KAFKA_CLIENT_USERS";
const PASSWORDS: &str = "KAFKA_CLIENT_PASSWORDS";
const PROTOCOLS: &str = "listener.security.protocol.map";
const ZOOKEEPER: &str = "zookeeper.connect";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const CONTROLLER_NAMES: &str = "controller.listener.names";
/// The controller listener of a single node whose settings have none. It avoids port 9093, which such
/// settings often use for clients.
const CONTROLLER_LISTENER: &str = "CONTROLLER://127.0.0.1:9199";
/// A value above 1 in any of these shows that a broker expects others.
const REPLICA_COUNTS: [&str; 5] = [
    "default.replication.factor",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

/// What other settings and variables imply.
#[derive(Debug, Default)]
pub(super) struct Implied {
    /// Names and values, which take precedence over the given ones.
    pub(super) settings: Vec<(String, String)>,
    /// The names and passwords of the cluster's first users.
    pub(super) users: Vec<(String, Secret)>,
    /// Whether the settings named no quorum, so that the node is a cluster of its own.
    pub(super) is_alone: bool,
    /// Whether other containers with the same settings could form clusters of their own. With the image's default
    /// cluster id, clients could not tell those apart.
    pub(super) needs_own_cluster_id: bool,
}

/// The settings and variables of a container.
pub(super) struct Container<'a> {
    pub(super) given: BTreeMap<&'a str, &'a str>,
    pub(super) variables: &'a [(String, String)],
    /// Whether a file with settings is mounted.
    pub(super) has_file: bool,
    /// Whether `given` has the image's own settings for a single node.
    pub(super) uses_fallback: bool,
}

/// Whether the container has a variable or a volume that only Bitnami's image knows.
pub(super) fn is_for_bitnami(variables: &[(String, String)]) -> bool {
    variables.iter().any(|(name, value)| match name.as_str() {
        "ALLOW_PLAINTEXT_LISTENER" | "KAFKA_ENABLE_KRAFT" => true,
        "KLAMM_DATA_DIR" => value.starts_with("/bitnami/"),
        _ => name.starts_with("KAFKA_CFG_"),
    })
}

/// Whether a node has run in one of these directories, which have commas between them.
fn has_node(dirs: &str) -> bool {
    dirs.split(',').any(|dir| Path::new(dir.trim()).join(MetaProperties::FILE).exists())
}

/// Why records go to the image's `data_dir` instead of `KAFKA_LOG_DIR`, in a container with Bitnami's variables.
///
/// That image keeps only Log4j's files in `log_dir`, and the other images keep records there. Compose files mix both
/// styles, so existing data decides, and then which directory lasts longer.
pub(super) fn reason_to_ignore_log_dir(
    log_dir: &str,
    data_dir: &str,
    mounts: &Mounts,
) -> Option<&'static str> {
    let of_data = mounts.storage_of(data_dir);
    if has_node(log_dir) {
        None
    } else if has_node(data_dir) {
        Some(
            "is ignored, because this node already has data in KLAMM_DATA_DIR; unless that is a named volume, stop \
             the node and move its files",
        )
    } else if of_data > Storage::Container && log_dir.split(',').all(|dir| mounts.storage_of(dir) <= of_data)
    {
        Some(
            "is ignored, because records go to the volume at KLAMM_DATA_DIR; KAFKA_CFG_LOG_DIRS overrides that",
        )
    } else {
        None
    }
}

impl Container<'_> {
    pub(super) fn implied(&self) -> Result<Implied, ConfigError> {
        let mut implied = Implied::default();
        let derived = self.derived_listeners();
        implied.settings.extend(derived.clone().map(|listeners| ("listeners".to_owned(), listeners)));
        let listeners =
            derived.as_deref().or(self.given.get("listeners").copied()).unwrap_or("PLAINTEXT://:9092");
        if is_for_bitnami(self.variables) || self.given.contains_key(ZOOKEEPER) {
            self.default_to(CONTROLLER_NAMES, "CONTROLLER", &mut implied);
            if self.is_alone()? {
                self.single_node(listeners, &mut implied);
            }
        }
        if self.given.contains_key(ZOOKEEPER) {
            implied.is_alone |= self.uses_fallback;
            implied.needs_own_cluster_id = self.uses_fallback || (implied.is_alone && self.id().is_none());
        }
        // Bitnami's image writes no login modules into a mounted file.
        if !self.has_file {
            self.logins(listeners, &mut implied).map_err(|variable| ConfigError::Passwords { variable })?;
        }
        Ok(implied)
    }

    /// Without `listeners`, a broker listens on all addresses at the advertised ports. Bitnami's image keeps Kafka's
    /// default instead, which serves only a listener with the name PLAINTEXT.
    fn derived_listeners(&self) -> Option<String> {
        let text =
            self.variable("KAFKA_ADVERTISED_LISTENERS").filter(|_| !self.given.contains_key("listeners"))?;
        let advertised: Vec<Endpoint> = text.split(',').filter_map(Endpoint::read).collect();
        let keeps_default =
            is_for_bitnami(self.variables) && advertised.iter().all(|one| one.name == "PLAINTEXT");
        let listeners: Vec<String> =
            advertised.iter().map(|one| format!("{}://:{}", one.name, one.port)).collect();
        (!keeps_default && !listeners.is_empty()).then(|| listeners.join(","))
    }

    /// In Kafka, -1 asks ZooKeeper for an id.
    fn id(&self) -> Option<&str> {
        self.given.get("node.id").or(self.given.get("broker.id")).map(|id| id.trim()).filter(|id| *id != "-1")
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

    /// Whether a node without roles is a cluster of its own. Several brokers must not fall apart into single nodes, and only
    /// one of them can have the id 1. ZooKeeper gives ids to any number of brokers, so a broker without an id is refused
    /// if it asks for several replicas, unless it has run alone before.
    fn is_alone(&self) -> Result<bool, ConfigError> {
        let given = |name: &str| self.given.get(name).map(|value| value.trim());
        if given("process.roles").or(given("controller.quorum.bootstrap.servers")).is_some() {
            return Ok(false);
        }
        let id = self.id();
        let voters = given("controller.quorum.voters");
        if given(ZOOKEEPER).is_none() {
            return Ok(voters.is_none() && id.is_none_or(|id| id == "1"));
        }
        let has_run = || given("log.dirs").or(given("log.dir")).is_some_and(has_node);
        // Testcontainers for .NET names the node as its own voter, with ZooKeeper too.
        let names_others = voters.is_some_and(|voters| !voters.starts_with("1@") || voters.contains(','));
        let is_above_one =
            |name: &&str| given(name).is_some_and(|count| count.parse().is_ok_and(|count: u32| count > 1));
        let evidence = match id {
            _ if names_others => Some("controller.quorum.voters"),
            Some(id) => (id != "1").then_some("broker.id"),
            None => REPLICA_COUNTS.into_iter().find(is_above_one).filter(|_| !has_run()),
        };
        evidence.map_or(Ok(true), |setting| Err(ConfigError::ZooKeeper { setting }))
    }

    /// Gives the node a controller of its own.
    fn single_node(&self, listeners: &str, implied: &mut Implied) {
        let mut set = |name: &str, value: String| implied.settings.push((name.to_owned(), value));
        let has_controller = listeners.contains("CONTROLLER://");
        let listeners =
            if has_controller { listeners.to_owned() } else { format!("{listeners},{CONTROLLER_LISTENER}") };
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
        if self.id().is_none() && self.given.contains_key("broker.id") {
            set("broker.id", "1".to_owned());
        }
        implied.is_alone = true;
    }

    /// Gives each SASL listener the login modules that it lacks.
    fn logins(&self, listeners: &str, implied: &mut Implied) -> Result<(), &'static str> {
        let list = |name| -> Vec<&str> {
            let items = self.variable(name).unwrap_or_default().split([',', ';', ' ']);
            items.filter(|item| !item.is_empty()).collect()
        };
        let names = list(USERS);
        let passwords = list(PASSWORDS);
        let listeners = self.sasl_listeners(listeners);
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
    fn sasl_listeners(&self, listeners: &str) -> Vec<String> {
        let protocols = self.given.get(PROTOCOLS).map(|text| text.to_ascii_lowercase());
        let Some(protocols) = protocols else {
            // Without a map, a listener's name is its protocol.
            let listeners = listeners.to_ascii_lowercase();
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

    use super::*;
    use crate::settings::node_config::NodeConfig;
    use crate::settings::sources::Sources;

    /// The node of a container with these variables, or its first error.
    fn node(variables: &str) -> Result<NodeConfig, String> {
        let pair = |text: &str| text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        let variables = variables.split_whitespace().filter_map(pair).collect();
        let fallback = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/server.properties");
        let sources = Sources { variables, fallback: Some(fallback.into()), ..Sources::default() };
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
    fn a_zookeeper_broker_without_an_id_starts_with_a_cluster_id_of_its_own() {
        for (more, cluster_id) in [
            ("", None),
            ("KAFKA_BROKER_ID=-1", None),
            ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1", None),
            ("KAFKA_BROKER_ID=1", Some("shared")),
        ] {
            let config =
                node(&format!("KAFKA_ZOOKEEPER_CONNECT=z KLAMM_DEFAULT_CLUSTER_ID=shared {more}")).unwrap();
            assert_eq!(
                (config.quorum.voters.len(), config.default_cluster_id.as_deref()),
                (1, cluster_id),
                "{more}"
            );
        }
    }

    #[test]
    fn a_zookeeper_broker_that_expects_others_is_refused_unless_it_has_run_alone() {
        let dir = tempfile::tempdir().unwrap();
        let variables = format!("KAFKA_CFG_ZOOKEEPER_CONNECT=z:2181 KLAMM_DATA_DIR={}", dir.path().display());
        let replicated = "KAFKA_CFG_DEFAULT_REPLICATION_FACTOR=3";
        let error = node(&format!("{variables} {replicated}")).unwrap_err();
        assert!(
            error.contains("default.replication.factor") && error.contains("KAFKA_BROKER_ID=1"),
            "{error}"
        );
        let voters =
            |list| node(&format!("{variables} KAFKA_BROKER_ID=1 KAFKA_CONTROLLER_QUORUM_VOTERS={list}"));
        assert!(voters("1@a:1").is_ok() && voters("1@a:1,2@b:1").is_err());
        std::fs::write(dir.path().join("meta.properties"), "").unwrap();
        for more in ["", replicated] {
            assert_eq!(node(&format!("{variables} {more}")).unwrap().metadata_dir, dir.path());
        }
    }

    #[test]
    fn listeners_follow_from_the_advertised_ones_except_for_bitnami() {
        let listeners = |rest: &str| {
            let config = node(&format!(
                "KAFKA_BROKER_ID=1 KAFKA_ZOOKEEPER_CONNECT=z KAFKA_ADVERTISED_LISTENERS={rest}"
            ));
            Vec::from_iter(config.unwrap().listeners.clients.iter().map(ToString::to_string))
        };
        assert_eq!(listeners("PLAINTEXT://kafka:1,SSL://[::1]:2,"), ["PLAINTEXT://:1", "SSL://:2"]);
        assert_eq!(listeners("PLAINTEXT://kafka:1 KAFKA_LISTENERS=PLAINTEXT://:3"), ["PLAINTEXT://:3"]);
        assert_eq!(listeners("PLAINTEXT://kafka:1 ALLOW_PLAINTEXT_LISTENER=yes"), ["PLAINTEXT://:9092"]);
    }

    #[test]
    fn a_new_node_with_bitnamis_variables_keeps_its_records_on_a_volume() {
        let table = format!(
            "1 0 0:1 / / rw - overlay overlay rw\n\
             2 1 8:1 /docker/volumes/{}/_data /image rw master:1 - ext4 /dev/vda rw\n\
             3 1 8:1 /docker/volumes/kafka/_data /named rw - ext4 /dev/vda rw\n\
             4 1 8:1 /srv/logs /my\\040data rw - ext4 /dev/vda rw\n\
             5 1 0:2 / /memory rw - tmpfs tmpfs rw\n",
            "0f".repeat(32)
        );
        for (log_dir, data_dir, uses_log_dir) in [
            ("/my data", "/image", true),
            ("/my data/kafka", "/image", true),
            ("/my data", "/named", false),
            ("/my data", "/named/data", false),
            ("/my data-logs", "/image", false),
            ("/memory", "/image", false),
            ("/logs", "/no-volume", true),
        ] {
            let reason = reason_to_ignore_log_dir(log_dir, data_dir, &Mounts(table.clone()));
            assert_eq!(reason.is_none(), uses_log_dir, "{log_dir} and {data_dir}");
        }
    }

    #[test]
    fn existing_data_is_found_in_either_directory() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [data_dir, log_dir] = dirs.each_ref().map(|dir| dir.path().display());
        let variables = format!("KAFKA_CFG_NODE_ID=1 KLAMM_DATA_DIR={data_dir} KAFKA_LOG_DIR={log_dir}");
        assert_eq!(node(&variables).unwrap().metadata_dir, dirs[1].path());
        for dir in &dirs {
            std::fs::write(dir.path().join("meta.properties"), "").unwrap();
            assert_eq!(node(&variables).unwrap().metadata_dir, dir.path());
        }
    }

    #[test]
    fn a_jaas_file_may_be_missing_if_each_mechanism_has_its_module() {
        let variables = "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:9092 KAFKA_CFG_SASL_ENABLED_MECHANISMS=PLAIN \
                         KAFKA_OPTS=-Djava.security.auth.login.config=/no/such/file";
        assert!(node(variables).unwrap_err().contains("/no/such/file"));
        node(&format!("{variables} KAFKA_CLIENT_USERS=ann KAFKA_CLIENT_PASSWORDS=secret")).unwrap();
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
