//! TLS of listeners, from the key stores that work with Apache Kafka.

mod config;
mod content;
mod crypto;
mod der;
mod https;
mod name_rules;
mod node;
mod node_name;
mod reload;
mod settings;
mod store;
mod trust;
mod wording;

pub use config::{
    client_config, own_certificate, own_chain, server_config, subject_of, trusted_certificates,
};
pub use content::StoreError;
pub use crypto::provider;
pub use https::HttpsTrust;
pub use name_rules::{NameRuleError, NameRules};
pub use node::{LinkPassword, NodeSecretError, NodeTls};
pub use node_name::{NodeNameError, named_node};
pub use reload::{ServerTls, StoreWatch};
pub use settings::{ClientAuth, Store, TlsError, TlsSettings};
pub use store::KeyMaterial;
pub use trust::Usage;
pub use wording::{describe, expiry_error, expiry_time, expiry_warning};

#[cfg(test)]
#[path = "tls_test.rs"]
mod tests;
