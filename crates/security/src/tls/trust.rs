//! Verifies the certificates of clients and servers against a trust store, and accepts none that Java
//! refuses.
//!
//! `webpki` builds and verifies the path ([`path`], [`stand_in`]). [`rules`] adds what it leaves unchecked.
//! See `docs/internals/decisions/0017-ring-and-webpki.md`.

mod flaw;
mod path;
mod rules;
mod stand_in;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::settings::{ClientAuth, Store, TlsError};
use path::Trust;
use stand_in::{StandIn, SubjectNames};

pub use rules::Usage;
pub(super) use rules::{check_dates, check_usage, is_authority, parse};

/// The certificate of a peer in a form that rustls reads, to check the host name and the signature of the
/// handshake.
fn readable(leaf: &CertificateDer<'_>) -> Result<CertificateDer<'static>, Error> {
    Ok(StandIn::new(leaf, 0, SubjectNames::AsHost)?.der)
}

/// Verifies a chain as a peer with this trust store would.
pub(super) fn verify_chain(
    store: &Store,
    chain: &[CertificateDer<'_>],
    usages: &[Usage],
) -> Result<(), TlsError> {
    let (leaf, others) = chain.split_first().ok_or(TlsError::Refused(Error::NoCertificatesPresented))?;
    Trust::read(store)?
        .verify(leaf, others, usages, UnixTime::now())
        .map_err(|error| TlsError::Refused(error.into()))
}

#[derive(Debug)]
pub(super) struct ClientCertificates {
    trust: Trust,
    is_required: bool,
    usages: &'static [Usage],
}

impl ClientCertificates {
    /// A client's certificate must allow one of `usages`.
    pub(super) fn new(
        store: &Store,
        client_auth: ClientAuth,
        usages: &'static [Usage],
    ) -> Result<Self, TlsError> {
        Ok(Self { trust: Trust::read(store)?, is_required: client_auth == ClientAuth::Required, usages })
    }
}

impl ClientCertVerifier for ClientCertificates {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.trust.verify(end_entity, intermediates, self.usages, now);
        verified.map_err(|error| flaw::of_client(error, end_entity))?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &readable(certificate)?, signed, &self.trust.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &readable(certificate)?, signed, &self.trust.algorithms)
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

impl ServerCertVerifier for ServerCertificates {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust.verify(end_entity, intermediates, &[Usage::Server], now)?;
        if self.verifies_host {
            verify_server_name(&ParsedCertificate::try_from(&readable(end_entity)?)?, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &readable(certificate)?, signed, &self.trust.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &readable(certificate)?, signed, &self.trust.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

#[cfg(test)]
#[path = "trust/chains_test.rs"]
mod tests;
