//! Replaces the certificates of a listener when their files or settings change.

use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use ring::digest;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, ServerConfig};
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

use super::config::{read_key, server_config_with};
use super::content::StoreError;
use super::name_rules::distinguished_name;
use super::settings::{Store, TlsError, TlsSettings};
use super::store;
use super::trust::{Usage, check_dates, check_usage};
use crate::secret::Secret;

/// The TLS configuration of a listener. Open connections keep the one that they started with.
#[derive(Debug)]
pub struct ServerTls {
    current: RwLock<Loaded>,
    watch: StoreWatch,
}

/// Detects changes of a key store or trust store. Contents are compared, since Kubernetes swaps symbolic
/// links.
#[derive(Debug)]
pub struct StoreWatch {
    fingerprint: Mutex<Vec<u8>>,
}

impl StoreWatch {
    /// To be created before the stores are loaded, so that a write in between is detected.
    pub fn new(settings: &TlsSettings) -> Self {
        Self { fingerprint: Mutex::new(fingerprint(settings)) }
    }

    /// Whether the stores or their passwords have changed since the last call. Blocks.
    pub fn has_changed(&self, settings: &TlsSettings) -> bool {
        let fingerprint = fingerprint(settings);
        std::mem::replace(&mut *self.fingerprint.lock(), fingerprint.clone()) != fingerprint
    }
}

#[derive(Debug)]
struct Loaded {
    config: Arc<ServerConfig>,
    subject: String,
    hosts: Vec<String>,
    chain: Vec<CertificateDer<'static>>,
    /// Why clients would refuse the certificate, as of the time when it was read.
    flaw: Option<String>,
}

impl ServerTls {
    pub fn load(settings: &TlsSettings) -> Result<Self, TlsError> {
        let watch = StoreWatch::new(settings);
        let loaded = Loaded::read(settings)?;
        if let Some(flaw) = &loaded.flaw {
            tracing::warn!(subject = %loaded.subject, "clients will refuse the certificate: it {flaw}");
        }
        Ok(Self { current: RwLock::new(loaded), watch })
    }

    /// The configuration for a new connection.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.current.read().config.clone()
    }

    /// The certificate that new connections get, followed by its issuers.
    pub fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.current.read().chain.clone()
    }

    /// The subject alternative names of the certificate, or its common name if it has none.
    pub fn hosts(&self) -> Vec<String> {
        self.current.read().hosts.clone()
    }

    /// Whether a client that connects to `host` is likely to accept the certificate. Only for diagnostics.
    pub fn is_valid_for(&self, host: &str) -> bool {
        let host = host.parse::<IpAddr>().map_or_else(|_| host.to_lowercase(), |address| address.to_string());
        let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
        self.current.read().hosts.iter().any(|name| *name == host || Some(name) == wildcard.as_ref())
    }

    /// Reads the stores again, which blocks. Returns whether they have changed.
    ///
    /// # Errors
    /// The changed files cannot be used, and the previous configuration stays. Each change is reported once.
    pub fn reload(&self, settings: &TlsSettings) -> Result<bool, TlsError> {
        if !self.watch.has_changed(settings) {
            return Ok(false);
        }
        let new = self.successor(settings)?;
        *self.current.write() = new;
        Ok(true)
    }

    /// Whether [`Self::reload`] would take these stores. Blocks.
    pub fn check(&self, settings: &TlsSettings) -> Result<(), TlsError> {
        self.successor(settings).map(drop)
    }

    fn successor(&self, settings: &TlsSettings) -> Result<Loaded, TlsError> {
        let new = Loaded::read(settings)?;
        let current = self.current.read();
        if new.subject != current.subject && !settings.allow_subject_changes {
            return Err(TlsError::SubjectChanged { old: current.subject.clone(), new: new.subject });
        }
        if let Some(host) = current.hosts.iter().find(|host| !new.hosts.contains(host))
            && !settings.allow_host_changes
        {
            return Err(TlsError::HostRemoved { host: host.clone() });
        }
        // Only a changed certificate is refused for its flaw, so that the trust store alone can still be
        // changed.
        if let Some(flaw) = &new.flaw
            && current.flaw.is_none()
            && new.chain != current.chain
        {
            return Err(TlsError::Unusable { flaw: flaw.clone() });
        }
        Ok(new)
    }
}

impl Loaded {
    fn read(settings: &TlsSettings) -> Result<Self, TlsError> {
        let material = read_key(settings, Usage::Server)?;
        let own = material.chain.first().and_then(|own| X509Certificate::from_der(own).ok());
        let (subject, hosts, flaw) = own
            .map(|(_, own)| (distinguished_name(own.subject()), hosts(&own), flaw_of(&own)))
            .ok_or(TlsError::KeyStore(StoreError::Malformed("certificate")))?;
        let chain = material.own_chain();
        let config = server_config_with(material, settings, &[Usage::Client])?;
        Ok(Self { config, subject, hosts, chain, flaw })
    }
}

/// Why clients would refuse the certificate. One that is not valid yet passes, since it becomes valid by
/// itself.
fn flaw_of(certificate: &X509Certificate<'_>) -> Option<String> {
    if matches!(check_dates(certificate, UnixTime::now()), Err(CertificateError::ExpiredContext { .. })) {
        return Some("has expired".to_owned());
    }
    check_usage(certificate, Usage::Server).err().map(|flaw| flaw.to_string())
}

fn hosts(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(names)) = certificate.subject_alternative_name() else {
        let common_names = certificate.subject().iter_common_name();
        return common_names.filter_map(|name| name.as_str().ok()).map(str::to_lowercase).collect();
    };
    let host = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_lowercase()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => None,
    };
    names.value.general_names.iter().filter_map(host).collect()
}

/// A file that cannot be read counts as empty; loading it reports why.
fn fingerprint(settings: &TlsSettings) -> Vec<u8> {
    let mut digest = digest::Context::new(&digest::SHA256);
    let mut add = |content: &[u8], secret: Option<&Secret>| {
        for part in [content, secret.map(Secret::expose).unwrap_or_default()] {
            digest.update(&part.len().to_be_bytes());
            digest.update(part);
        }
    };
    add(&[], settings.key_password.as_ref());
    for store in [&settings.key_store].into_iter().chain(&settings.trust_store) {
        match store {
            Store::File { path, password } => {
                add(&store::read_file(path).unwrap_or_default(), password.as_ref());
            }
            Store::Inline { key, certificates } => add(certificates.as_bytes(), key.as_ref()),
        }
    }
    digest.finish().as_ref().to_vec()
}
