//! A node with a listener for each protocol, every mechanism, and an authorizer.

use std::fs;

use klamm_client::{
    AclBinding, AclEntry, Admin, ClientSecurity, Connection, Login, NodeAddress, Operation, PatternType,
    Permission, ResourcePattern, ResourceType, SaslMechanism, Secret, SecurityAdmin,
};
use klamm_protocol::messages::MetadataRequest;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::ports;

use crate::security::pki::Pki;
use crate::security::{PATIENCE, create_topic, options, tls};

pub(crate) const MECHANISMS: [&str; 4] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];
/// With characters that are not ASCII, which must be sent as UTF-8.
pub(crate) const PASSWORD: &str = "geheimß für 1";
/// Each is named after its protocol, except for `OPTIONAL`: `SSL` that only requests a certificate.
const LISTENERS: [&str; 4] = ["SASL_PLAINTEXT", "SASL_SSL", "SSL", "OPTIONAL"];

pub(crate) struct Node {
    pub(crate) cluster: Cluster,
    pub(crate) pki: Pki,
    ports: Vec<u16>,
}

impl Node {
    /// Clients of the listener `PLAINTEXT` are super users. There are no SCRAM users and no ACLs yet.
    pub(crate) async fn start(pki: Pki, more: &[(&str, &str)]) -> Self {
        let ports = ports::free(LISTENERS.len()).unwrap();
        let secured = LISTENERS.iter().zip(&ports).map(|(name, port)| format!("{name}://127.0.0.1:{port}"));
        let listeners = format!("PLAINTEXT://127.0.0.1:{{client}},{}", secured.collect::<Vec<_>>().join(","));
        let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL,OPTIONAL:SSL";
        let users = format!(
            "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"{PASSWORD}\";"
        );
        let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
            .with("listeners", &format!("{listeners},CONTROLLER://127.0.0.1:{{controller}}"))
            .with("advertised.listeners", &listeners)
            .with("listener.security.protocol.map", protocols)
            .with("ssl.keystore.location", &pki.path("node"))
            .with("ssl.truststore.location", &pki.path("trust"))
            .with("ssl.client.auth", "required")
            .with("listener.name.OPTIONAL.ssl.client.auth", "requested")
            .with("ssl.principal.mapping.rules", r"RULE:^CN=(\\w+)$/$1/")
            .with("sasl.enabled.mechanisms", &MECHANISMS.join(","))
            .with("listener.name.sasl_plaintext.plain.sasl.jaas.config", &users)
            .with("listener.name.sasl_ssl.plain.sasl.jaas.config", &users)
            .with("sasl.oauthbearer.jwks.endpoint.url", &format!("file:{}", pki.path("keys")))
            .with("sasl.oauthbearer.expected.issuer", "issuer")
            .with("sasl.oauthbearer.expected.audience", "kafka")
            .with("klamm.audit.log.file", &pki.path("audit"))
            .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .with("super.users", "User:ANONYMOUS");
        let spec = more.iter().fold(spec, |spec, (name, value)| spec.with(name, value));
        Self { cluster: Cluster::start(&spec).await.unwrap(), pki, ports }
    }

    /// Adds the SCRAM user alice, and the topics `own`, which she may write, and `hidden`.
    pub(crate) async fn with_alice(self) -> Self {
        let admin = self.admin();
        create_topic(admin.cluster(), "own", 1).await;
        create_topic(admin.cluster(), "hidden", 1).await;
        let acl = AclBinding {
            pattern: ResourcePattern {
                resource: ResourceType::Topic,
                pattern: PatternType::Literal,
                name: "own".to_owned(),
            },
            entry: AclEntry {
                principal: "User:alice".to_owned(),
                host: "127.0.0.1".to_owned(),
                operation: Operation::Write,
                permission: Permission::Allow,
            },
        };
        SecurityAdmin::new(&admin).create_acls(&[acl]).await.unwrap();
        SecurityAdmin::new(&admin).set_password("alice", &Secret::new(PASSWORD)).await.unwrap();
        self
    }

    pub(crate) fn admin(&self) -> Admin {
        Admin::new(klamm_client::Cluster::new(self.cluster.bootstrap(), options(ClientSecurity::default())))
    }

    pub(crate) fn endpoint(&self, listener: &str) -> NodeAddress {
        match LISTENERS.iter().position(|name| *name == listener) {
            Some(at) => NodeAddress { host: "127.0.0.1".to_owned(), port: self.ports[at] },
            None => self.cluster.endpoint(1),
        }
    }

    /// TLS for a client, with the certificate in this file.
    pub(crate) fn tls(&self, certificate: Option<&str>) -> ClientSecurity {
        let own = certificate.map(|name| self.pki.path(name)).unwrap_or_default();
        tls(&[("ssl.truststore.location", &self.pki.path("ca")), ("ssl.keystore.location", &own)])
    }

    pub(crate) async fn connect(
        &self,
        listener: &str,
        security: ClientSecurity,
    ) -> Result<Connection, String> {
        Connection::open(self.endpoint(listener), &options(security)).await.map_err(|error| error.to_string())
    }

    /// The topics that a client sees, which show who the node takes it for.
    pub(crate) async fn topics(
        &self,
        listener: &str,
        security: ClientSecurity,
    ) -> Result<Vec<String>, String> {
        let connection = self.connect(listener, security).await?;
        let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
        let response = connection.call(&all).await.map_err(|error| error.to_string())?;
        let mut names: Vec<_> = response.topics.into_iter().filter_map(|topic| topic.name).collect();
        names.sort();
        Ok(names)
    }

    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.cluster.home(1).join("log")).unwrap()).into_owned()
    }

    /// Waits for a line of the node's log or audit log that has all these parts.
    pub(crate) async fn wait_for_line(&self, parts: &[&str]) {
        let what = format!("a line with {parts:?}");
        let found = wait_for(&what, PATIENCE, async || {
            let logs = self.log() + &fs::read_to_string(self.pki.path("audit")).unwrap();
            let is_found = logs.lines().any(|line| parts.iter().all(|part| line.contains(part)));
            if is_found { Ok(()) } else { Err("no such line".to_owned()) }
        });
        found.await.unwrap();
    }
}

/// A login without TLS.
pub(crate) fn login(mechanism: &str, user: &str, password: &str) -> ClientSecurity {
    let mechanism = SaslMechanism::from_name(mechanism).unwrap();
    ClientSecurity { tls: None, login: Some(Login::new(mechanism, user.to_owned(), Secret::new(password))) }
}
