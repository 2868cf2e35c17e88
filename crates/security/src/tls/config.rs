//! Builds the configurations of servers and clients from their stores.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::content::StoreError;
use super::crypto::provider;
use super::name_rules;
use super::settings::{ClientAuth, Store, TlsError, TlsSettings};
use super::store::{self, KeyMaterial};
use super::trust::{ClientCertificates, ServerCertificates, Usage};
use crate::secret::Secret;

/// Reads the stores and makes the configuration of a server.
pub fn server_config(settings: &TlsSettings) -> Result<Arc<ServerConfig>, TlsError> {
    server_config_with(read_key(settings, Usage::Server)?, settings, &[Usage::Client])
}

/// The certificates in a trust store.
pub fn trusted_certificates(store: &Store) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    store::read_trusted(store).map(|content| content.certificates).map_err(TlsError::TrustStore)
}

pub(super) fn read_key(settings: &TlsSettings, usage: Usage) -> Result<KeyMaterial, TlsError> {
    store::read_key(&settings.key_store, settings.key_password.as_ref(), usage).map_err(TlsError::KeyStore)
}

/// A client's certificate must allow one of `usages`.
pub(super) fn server_config_with(
    material: KeyMaterial,
    settings: &TlsSettings,
    usages: &'static [Usage],
) -> Result<Arc<ServerConfig>, TlsError> {
    let provider = provider();
    let certified = certified_key(material, &provider)?;
    let builder = ServerConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(&versions(&settings.versions)?).map_err(TlsError::Config)?;
    let builder = match (settings.client_auth, &settings.trust_store) {
        (ClientAuth::None, _) => builder.with_no_client_auth(),
        (_, None) => return Err(TlsError::NoTrustStore),
        (client_auth, Some(store)) => {
            builder.with_client_cert_verifier(Arc::new(ClientCertificates::new(store, client_auth, usages)?))
        }
    };
    Ok(Arc::new(builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))))
}

/// The configuration of a client that trusts the certificates of `trusted`, and shows that of `own`.
pub fn client_config(
    trusted: &Store,
    own: Option<&Store>,
    key_password: Option<&Secret>,
    verifies_host: bool,
) -> Result<Arc<ClientConfig>, TlsError> {
    let provider = provider();
    let verifier = Arc::new(ServerCertificates::new(trusted, verifies_host)?);
    let builder = ClientConfig::builder_with_provider(provider.clone());
    let builder = builder.with_safe_default_protocol_versions().map_err(TlsError::Config)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    Ok(Arc::new(match own {
        None => builder.with_no_client_auth(),
        Some(own) => {
            let material = store::read_key(own, key_password, Usage::Client).map_err(TlsError::KeyStore)?;
            let certified = certified_key(material, &provider)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
        }
    }))
}

/// Parses the names of TLS versions. Those before 1.2 are skipped if a newer one is listed too, as in Java,
/// since many example configurations list them.
fn versions(names: &[String]) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let has_newer = names.iter().any(|name| name == "TLSv1.2" || name == "TLSv1.3");
    let version = |name: &String| match name.as_str() {
        "TLSv1.2" => Some(Ok(&rustls::version::TLS12)),
        "TLSv1.3" => Some(Ok(&rustls::version::TLS13)),
        "TLSv1" | "TLSv1.1" if has_newer => None,
        other => Some(Err(TlsError::Version(other.to_owned()))),
    };
    names.iter().filter_map(version).collect()
}

/// Does not use `with_single_cert`, which refuses certificates of X.509 version 1, as many scripts make them.
fn certified_key(material: KeyMaterial, provider: &CryptoProvider) -> Result<CertifiedKey, TlsError> {
    let KeyMaterial { key, chain } = material;
    let key = provider.key_provider.load_private_key(key).map_err(TlsError::Key)?;
    let own = chain.first().and_then(|own| X509Certificate::from_der(own).ok());
    let is_of_key = match (key.public_key(), own) {
        (Some(of_key), Some((_, own))) => of_key.as_ref() == own.public_key().raw,
        _ => false,
    };
    if is_of_key { Ok(CertifiedKey::new(chain, key)) } else { Err(TlsError::WrongKey) }
}

/// The certificate in the key store.
pub fn own_certificate(settings: &TlsSettings) -> Result<CertificateDer<'static>, TlsError> {
    let own = read_key(settings, Usage::Server)?.chain.into_iter().next();
    own.ok_or(TlsError::KeyStore(StoreError::Malformed("certificate")))
}

/// The certificate in the key store, followed by those of its issuers that the store has.
pub fn own_chain(settings: &TlsSettings) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    Ok(read_key(settings, Usage::Server)?.own_chain())
}

/// The subject of a certificate as Java prints it; `None` if the certificate is malformed.
pub fn subject_of(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(name_rules::distinguished_name(certificate.subject()))
}
