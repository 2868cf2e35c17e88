//! Verifies the certificates of clients and servers against a trust store, as Java does.
//!
//! The library refuses two kinds of certificates that Java accepts and that scripts commonly make, so they are checked here:
//!
//! - X.509 version 1, from `openssl x509 -req` without an extension file. It must be signed by a trusted root: version 1
//!   has no mark for certificate authorities, so none is accepted in between.
//! - A self-signed certificate that is itself in the trust store.

use std::collections::HashSet;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use x509_parser::prelude::{ASN1Time, CertificateRevocationList, FromDer as _, X509Certificate, X509Version};

use super::content::Content;
use super::settings::{ClientAuth, Store, TlsError, provider};
use super::store::read_trusted;

/// The content of a trust store.
#[derive(Debug)]
struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    /// The issuer and the serial number of each revoked certificate. The lists are trusted for being in the store.
    revoked: HashSet<(Vec<u8>, Vec<u8>)>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    fn read(store: &Store) -> Result<Self, TlsError> {
        let Content { certificates, revocations, .. } = read_trusted(store).map_err(TlsError::TrustStore)?;
        let mut roots = RootCertStore::empty();
        for root in &certificates {
            roots.add(root.clone()).map_err(TlsError::Root)?;
        }
        let mut revoked = HashSet::new();
        for (_, list) in revocations.iter().filter_map(|list| CertificateRevocationList::from_der(list).ok())
        {
            let entries = list.iter_revoked_certificates();
            revoked
                .extend(entries.map(|entry| (list.issuer().as_raw().to_vec(), entry.raw_serial().to_vec())));
        }
        let algorithms = provider().signature_verification_algorithms;
        Ok(Self { certificates, roots: Arc::new(roots), revoked, algorithms })
    }

    /// Verifies a peer's own certificate. `by_library` verifies the usual ones.
    fn verify(
        &self,
        der: &CertificateDer<'_>,
        now: UnixTime,
        by_library: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let certificate = parse(der)?;
        let id = (certificate.issuer().as_raw().to_vec(), certificate.raw_serial().to_vec());
        if self.revoked.contains(&id) {
            return Err(CertificateError::Revoked.into());
        }
        let is_trusted_itself = self.certificates.iter().any(|trusted| trusted.as_ref() == der.as_ref());
        if !is_trusted_itself && certificate.version() != X509Version::V1 {
            return by_library();
        }
        let now = i64::try_from(now.as_secs()).ok().and_then(|now| ASN1Time::from_timestamp(now).ok());
        let now = now.ok_or(Error::FailedToGetCurrentTime)?;
        if now < certificate.validity().not_before {
            return Err(CertificateError::NotValidYet.into());
        }
        if now > certificate.validity().not_after {
            return Err(CertificateError::Expired.into());
        }
        let signs = |root: &CertificateDer<'static>| {
            parse(root).is_ok_and(|root| {
                root.subject().as_raw() == certificate.issuer().as_raw()
                    && certificate.verify_signature(Some(root.public_key())).is_ok()
            })
        };
        if is_trusted_itself || self.certificates.iter().any(signs) {
            Ok(())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }

    fn verify_tls12(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse(der)?;
        if certificate.version() != X509Version::V1 {
            return verify_tls12_signature(message, der, signed, &self.algorithms);
        }
        // In TLS 1.2, any algorithm of the scheme may have signed.
        let key = certificate.public_key().subject_public_key.data.as_ref();
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| algorithms.iter());
        if algorithms.any(|algorithm| algorithm.verify_signature(key, message, signed.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse(der)?;
        if certificate.version() != X509Version::V1 {
            return verify_tls13_signature(message, der, signed, &self.algorithms);
        }
        let key = SubjectPublicKeyInfoDer::from(certificate.public_key().raw);
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let parsed = X509Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.1)
}

#[derive(Debug)]
pub(super) struct ClientCertificates {
    trust: Trust,
    by_library: Arc<dyn ClientCertVerifier>,
}

impl ClientCertificates {
    pub(super) fn new(store: &Store, client_auth: ClientAuth) -> Result<Self, TlsError> {
        let trust = Trust::read(store)?;
        let builder = WebPkiClientVerifier::builder_with_provider(trust.roots.clone(), provider());
        let builder = match client_auth {
            ClientAuth::Required => builder,
            ClientAuth::None | ClientAuth::Requested => builder.allow_unauthenticated(),
        };
        let by_library =
            builder.build().map_err(|error| TlsError::Config(Error::General(error.to_string())))?;
        Ok(Self { trust, by_library })
    }
}

impl ClientCertVerifier for ClientCertificates {
    fn client_auth_mandatory(&self) -> bool {
        self.by_library.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.by_library.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let by_library = || self.by_library.verify_client_cert(end_entity, intermediates, now).map(drop);
        self.trust.verify(end_entity, now, by_library).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

#[derive(Debug)]
pub(super) struct ServerCertificates {
    trust: Trust,
    verifies_host: bool,
}

impl ServerCertificates {
    pub(super) fn new(store: &Store, verifies_host: bool) -> Result<Self, TlsError> {
        Ok(Self { trust: Trust::read(store)?, verifies_host })
    }
}

/// The common name counts if the certificate has no subject alternative names.
fn verify_host(der: &CertificateDer<'_>, host: &ServerName<'_>) -> Result<(), Error> {
    let certificate = parse(der)?;
    if !matches!(certificate.subject_alternative_name(), Ok(None)) {
        return verify_server_name(&ParsedCertificate::try_from(der)?, host);
    }
    let name = certificate.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
    match (host, name) {
        (ServerName::DnsName(host), Some(name)) if name.eq_ignore_ascii_case(host.as_ref()) => Ok(()),
        _ => Err(CertificateError::NotValidForName.into()),
    }
}

impl ServerCertVerifier for ServerCertificates {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Trust { roots, algorithms, .. } = &self.trust;
        self.trust.verify(end_entity, now, || {
            let parsed = ParsedCertificate::try_from(end_entity)?;
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms.all)
        })?;
        if self.verifies_host {
            verify_host(end_entity, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}
