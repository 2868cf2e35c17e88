//! A second listener with TLS or with logins, set up by the same settings for Klamm and Kafka.
//!
//! Load generators use this listener. Topics are still created and deleted through the open one.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, anyhow};
use klamm_client::ClientSecurity;
use klamm_tests::ports;
use tempfile::TempDir;

use super::System;

/// A user to whom ACLs do not apply.
pub(crate) const SUPER_USER: &str = "admin";
pub(crate) const ORDINARY_USER: &str = "alice";
const PASSWORD: &str = "password";
const SECRET: &str = "the-cluster-secret-of-a-benchmark-on-loopback";
const LOGIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// How the clusters of a row are secured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Security {
    /// TLS with a P-256 certificate for clients, and TLS for replication.
    Tls,
    /// Logins by PLAIN without TLS, and an authorizer.
    Acls,
}

/// The second listener of all clusters. Node N has it on 127.0.0.N, so that one port serves a cluster.
pub(super) struct SecuredListener {
    security: Security,
    nodes: u16,
    klamm_port: u16,
    kafka_port: u16,
    files: TempDir,
}

/// What a client needs to use the second listener.
pub(crate) struct Access {
    pub(crate) bootstrap: String,
    /// The file for `--command-config`.
    pub(crate) properties: PathBuf,
}

impl SecuredListener {
    /// Writes the files of servers and clients.
    pub(super) fn new(security: Security, nodes: u16) -> anyhow::Result<Self> {
        let [klamm_port, kafka_port] = ports::free(2)?.try_into().ok().context("no ports are free")?;
        let listener = Self { security, nodes, klamm_port, kafka_port, files: TempDir::new()? };
        if security == Security::Tls {
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
            let names: Vec<_> = (1..=nodes).map(host).collect();
            let certificate = rcgen::CertificateParams::new(names)?.self_signed(&key)?.pem();
            fs::write(listener.path("certificate.pem"), &certificate)?;
            fs::write(listener.path("key-store.pem"), key.serialize_pem() + &certificate)?;
            fs::write(listener.path("secret"), SECRET)?;
        }
        for user in [SUPER_USER, ORDINARY_USER] {
            let rest = match security {
                Security::Tls => {
                    format!(
                        "ssl.truststore.type=PEM\nssl.truststore.location={}",
                        listener.path("certificate.pem")
                    )
                }
                Security::Acls => format!(
                    "sasl.mechanism=PLAIN\nsasl.jaas.config={LOGIN_MODULE} username=\"{user}\" password=\"{PASSWORD}\";"
                ),
            };
            fs::write(listener.path(user), format!("security.protocol={}\n{rest}\n", listener.protocol()))?;
        }
        Ok(listener)
    }

    pub(super) fn settings(&self, system: System) -> Vec<(&'static str, String)> {
        let listeners =
            format!("PLAINTEXT://127.0.0.1:{{client}},SECURED://{}:{}", host("{node}"), self.port(system));
        let protocols = format!("PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:{}", self.protocol());
        let mut settings = vec![
            ("listeners", format!("{listeners},CONTROLLER://127.0.0.1:{{controller}}")),
            ("advertised.listeners", listeners),
            ("listener.security.protocol.map", protocols),
        ];
        match self.security {
            Security::Tls => settings.extend([
                ("ssl.keystore.type", "PEM".to_owned()),
                ("ssl.keystore.location", self.path("key-store.pem")),
                ("ssl.truststore.type", "PEM".to_owned()),
                ("ssl.truststore.location", self.path("certificate.pem")),
                if system == System::Kafka {
                    ("inter.broker.listener.name", "SECURED".to_owned())
                } else {
                    ("klamm.node.secret.file", self.path("secret"))
                },
            ]),
            Security::Acls => settings.extend([
                ("sasl.enabled.mechanisms", "PLAIN".to_owned()),
                (
                    "listener.name.secured.plain.sasl.jaas.config",
                    format!(
                        "{LOGIN_MODULE} user_{SUPER_USER}=\"{PASSWORD}\" user_{ORDINARY_USER}=\"{PASSWORD}\";"
                    ),
                ),
                (
                    "authorizer.class.name",
                    "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
                ),
                ("super.users", format!("User:ANONYMOUS;User:{SUPER_USER}")),
            ]),
        }
        settings
    }

    pub(super) fn access(&self, system: System, user: &str) -> Access {
        let addresses: Vec<_> =
            (1..=self.nodes).map(|id| format!("{}:{}", host(id), self.port(system))).collect();
        Access { bootstrap: addresses.join(","), properties: self.path(user).into() }
    }

    fn protocol(&self) -> &'static str {
        match self.security {
            Security::Tls => "SSL",
            Security::Acls => "SASL_PLAINTEXT",
        }
    }

    fn port(&self, system: System) -> u16 {
        if system == System::Kafka { self.kafka_port } else { self.klamm_port }
    }

    fn path(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }
}

fn host(node: impl std::fmt::Display) -> String {
    format!("127.0.0.{node}")
}

impl Access {
    /// The same properties for a client in this process.
    pub(crate) fn security(&self) -> anyhow::Result<ClientSecurity> {
        let text = fs::read_to_string(&self.properties)?;
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        let pairs: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        ClientSecurity::from_properties(&pairs).map_err(|error| anyhow!(error))
    }
}
