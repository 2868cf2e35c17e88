//! A second listener with TLS, set up by the same settings for Klamm and Kafka.
//!
//! Load generators use this listener. Topics are still created and deleted through the open one.

use std::fs;
use std::path::PathBuf;

use anyhow::Context;
use klamm_tests::ports;
use tempfile::TempDir;

use super::System;

const SECRET: &str = "the-cluster-secret-of-a-benchmark-on-loopback";

/// The second listener of all clusters. Node N has it on 127.0.0.N, so that one port serves a cluster.
pub(super) struct SecuredListener {
    nodes: u16,
    klamm_port: u16,
    baseline_port: u16,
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
    pub(super) fn new(nodes: u16) -> anyhow::Result<Self> {
        let [klamm_port, baseline_port, kafka_port] =
            ports::free(3)?.try_into().ok().context("no ports are free")?;
        let listener = Self { nodes, klamm_port, baseline_port, kafka_port, files: TempDir::new()? };
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let names: Vec<_> = (1..=nodes).map(host).collect();
        let certificate = rcgen::CertificateParams::new(names)?.self_signed(&key)?.pem();
        fs::write(listener.path("certificate.pem"), &certificate)?;
        fs::write(listener.path("key-store.pem"), key.serialize_pem() + &certificate)?;
        fs::write(listener.path("secret"), SECRET)?;
        let trusted = listener.path("certificate.pem");
        let client =
            format!("security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={trusted}\n");
        fs::write(listener.path("client"), client)?;
        Ok(listener)
    }

    pub(super) fn settings(&self, system: System, is_between_nodes: bool) -> Vec<(String, String)> {
        let listeners =
            format!("PLAINTEXT://127.0.0.1:{{client}},SECURED://{}:{}", host("{node}"), self.port(system));
        let mut settings = vec![
            ("listeners", format!("{listeners},CONTROLLER://127.0.0.1:{{controller}}")),
            ("advertised.listeners", listeners),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:SSL".to_owned(),
            ),
            ("ssl.keystore.type", "PEM".to_owned()),
            ("ssl.keystore.location", self.path("key-store.pem")),
            ("ssl.truststore.type", "PEM".to_owned()),
            ("ssl.truststore.location", self.path("certificate.pem")),
        ];
        if is_between_nodes {
            settings.push(if system == System::Kafka {
                ("inter.broker.listener.name", "SECURED".to_owned())
            } else {
                ("klamm.node.secret.file", self.path("secret"))
            });
        }
        settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    pub(super) fn access(&self, system: System) -> Access {
        let addresses: Vec<_> =
            (1..=self.nodes).map(|id| format!("{}:{}", host(id), self.port(system))).collect();
        Access { bootstrap: addresses.join(","), properties: self.path("client").into() }
    }

    fn port(&self, system: System) -> u16 {
        match system {
            System::Kafka => self.kafka_port,
            System::Baseline => self.baseline_port,
            System::Klamm | System::OnSlowDisks | System::Bare => self.klamm_port,
        }
    }

    fn path(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }
}

fn host(node: impl std::fmt::Display) -> String {
    format!("127.0.0.{node}")
}
