//! The content of a trust store, and the path from a peer's certificate to it.

use std::collections::HashSet;
use std::sync::atomic::AtomicUsize;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::{CertificateError, DistinguishedName};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use super::flaw::{Flaw, from_library};
use super::rules::{self, Usage, parse};
use super::stand_in::{OverOriginal, StandIn, SubjectNames};
use crate::tls::crypto::provider;
use crate::tls::name_rules::distinguished_name;
use crate::tls::settings::{Store, TlsError};
use crate::tls::store::read_trusted;

/// As Java's `jdk.tls.maxCertificateChainLength`.
const CHAIN_LEN_MAX: usize = 10;

#[derive(Debug)]
pub(super) struct Trust {
    /// The trusted certificates. A peer may show any of them as its own.
    certificates: Vec<CertificateDer<'static>>,
    /// Those of them that may sign others.
    authorities: Vec<TrustAnchor<'static>>,
    /// The subjects of all of them. A Java client shows a certificate only if its issuer is listed.
    pub(super) subjects: Vec<DistinguishedName>,
    revocations: Revocations,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

/// The certificates that the revocation lists in the trust store name. A list is trusted because it is in
/// that store, even if its next update is overdue. `webpki` cannot check the lists, since it does not read
/// version 1, which `openssl ca` writes, and takes every trusted certificate as valid.
#[derive(Debug, Default)]
struct Revocations {
    /// Issuer and serial number.
    listed: HashSet<(Vec<u8>, Vec<u8>)>,
    /// The subjects of revoked authorities in the trust store.
    authorities: HashSet<Vec<u8>>,
}

impl Revocations {
    fn from_lists(lists: &[Vec<u8>]) -> Self {
        let mut listed = HashSet::new();
        for (_, list) in lists.iter().filter_map(|list| CertificateRevocationList::from_der(list).ok()) {
            let entries = list.iter_revoked_certificates();
            listed
                .extend(entries.map(|entry| (list.issuer().as_raw().to_vec(), entry.raw_serial().to_vec())));
        }
        Self { listed, authorities: HashSet::new() }
    }

    fn covers(&self, certificate: &X509Certificate<'_>) -> bool {
        let issuer = certificate.issuer().as_raw();
        self.authorities.contains(issuer)
            || self.listed.contains(&(issuer.to_vec(), certificate.raw_serial().to_vec()))
    }

    /// Removes the revoked certificates, and those below them. An authority that has a newer certificate
    /// stays.
    fn prune(&mut self, trusted: &mut Vec<(&CertificateDer<'static>, X509Certificate<'_>)>) {
        while let Some(at) = trusted.iter().position(|(_, certificate)| self.covers(certificate)) {
            let (_, revoked) = trusted.remove(at);
            let subject = revoked.subject().as_raw();
            let has_successor = trusted.iter().any(|(_, other)| other.subject().as_raw() == subject);
            if rules::is_authority(&revoked) && !has_successor {
                self.authorities.insert(subject.to_vec());
            }
        }
    }
}

impl Trust {
    pub(super) fn read(store: &Store) -> Result<Self, TlsError> {
        let content = read_trusted(store).map_err(TlsError::TrustStore)?;
        let unusable = |error: CertificateError| TlsError::Root(error.into());
        let parsed = content.certificates.iter().map(|der| Ok((der, parse(der).map_err(unusable)?)));
        let mut trusted = parsed.collect::<Result<Vec<_>, TlsError>>()?;
        let mut revocations = Revocations::from_lists(&content.revocations);
        revocations.prune(&mut trusted);
        let mut authorities = Vec::new();
        for (der, certificate) in &trusted {
            let is_old_root = rules::is_old_root(certificate);
            if is_old_root {
                let subject = distinguished_name(certificate.subject());
                tracing::info!(
                    subject,
                    "a trusted self-signed certificate of version 1 counts as an authority"
                );
            }
            if is_old_root || rules::is_authority(certificate) {
                let anchor = webpki::anchor_from_trusted_cert(der);
                authorities
                    .push(anchor.map_err(|error| unusable(from_library(error, certificate)))?.to_owned());
            }
        }
        Ok(Self {
            certificates: trusted.iter().map(|(der, _)| (*der).clone()).collect(),
            subjects: trusted.iter().map(|(_, own)| own.subject().as_raw().to_vec().into()).collect(),
            authorities,
            revocations,
            algorithms: provider().signature_verification_algorithms,
        })
    }

    /// Verifies the certificate of a peer, which must allow one of `usages` unless it is trusted itself, as
    /// in Java.
    pub(super) fn verify(
        &self,
        der: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        usages: &[Usage],
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let leaf = parse(der)?;
        if others.len() >= CHAIN_LEN_MAX {
            return Err(Flaw::TooMany.in_certificate(&leaf));
        }
        if self.revocations.covers(&leaf) {
            return Err(CertificateError::Revoked);
        }
        if self.has(der) {
            return rules::check_dates(&leaf, now);
        }
        let usable = usages.iter().map(|usage| rules::check_usage(&leaf, *usage)).reduce(Result::or);
        usable.ok_or(CertificateError::InvalidPurpose)?.map_err(|flaw| flaw.in_certificate(&leaf))?;
        rules::check_extensions(&leaf).map_err(|flaw| flaw.in_certificate(&leaf))?;
        let (chain, left_out) = self.stand_ins(der, others)?;
        match self.verify_path(&chain, now) {
            Err(CertificateError::UnknownIssuer) => {
                Err(left_out.or_else(|| self.signing_leaf(&chain)).unwrap_or(CertificateError::UnknownIssuer))
            }
            outcome => outcome,
        }
    }

    fn has(&self, der: &CertificateDer<'_>) -> bool {
        self.certificates.iter().any(|trusted| trusted.as_ref() == der.as_ref())
    }

    /// The trusted certificates whose subject is the issuer of `issued`.
    fn issuers_of(&self, issued: &X509Certificate<'_>) -> impl Iterator<Item = X509Certificate<'_>> {
        let named = self.certificates.iter().zip(&self.subjects);
        named
            .filter(|(_, subject)| subject.as_ref() == issued.issuer().as_raw())
            .filter_map(|(der, _)| parse(der).ok())
    }

    /// Returns stand-ins (see `stand_in.rs`) for the leaf and for those of `others` that may be on its path.
    /// Also returns the reason why the first unusable certificate was left out.
    fn stand_ins<'a>(
        &self,
        leaf: &'a CertificateDer<'_>,
        others: &'a [CertificateDer<'_>],
    ) -> Result<(Vec<StandIn<'a>>, Option<CertificateError>), CertificateError> {
        let mut usable = vec![leaf.as_ref()];
        let mut left_out = None;
        // Java ignores the constraints of a trusted certificate. The library applies them, but only to
        // alternative names.
        let mut names = SubjectNames::None;
        for der in others.iter().filter(|der| !self.has(der)) {
            let other = parse(der)?;
            if let Err(error) = self.check_intermediate(&other) {
                left_out.get_or_insert(error);
                continue;
            }
            if !matches!(other.name_constraints(), Ok(None)) {
                names = SubjectNames::Constrained;
            }
            usable.push(der);
        }
        let chain = usable.into_iter().zip(0..).map(|(der, position)| StandIn::new(der, position, names));
        Ok((chain.collect::<Result<_, _>>()?, left_out))
    }

    fn check_intermediate(&self, certificate: &X509Certificate<'_>) -> Result<(), CertificateError> {
        if self.revocations.covers(certificate) {
            return Err(CertificateError::Revoked);
        }
        if !rules::is_authority(certificate) {
            return Err(Flaw::NotAuthority.in_certificate(certificate));
        }
        rules::check_extensions(certificate).map_err(|flaw| flaw.in_certificate(certificate))
    }

    /// The library finds the path, and checks its signatures, dates, lengths and name constraints.
    fn verify_path(&self, chain: &[StandIn<'_>], now: UnixTime) -> Result<(), CertificateError> {
        let (leaf, others) = chain.split_first().ok_or(CertificateError::BadEncoding)?;
        let checked = &AtomicUsize::new(0);
        let algorithms: Vec<_> =
            self.algorithms.all.iter().map(|&algorithm| OverOriginal { algorithm, chain, checked }).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            algorithms.iter().map(|algorithm| algorithm as _).collect();
        let intermediates: Vec<_> = others.iter().map(|other| other.der.clone()).collect();
        let refused = |error| from_library(error, &leaf.original);
        let start = EndEntityCert::try_from(&leaf.der).map_err(refused)?;
        // Stand-ins have no extended key usage, so any usage passes here.
        let usage = KeyUsage::client_auth();
        let found =
            start.verify_for_usage(&algorithms, &self.authorities, &intermediates, now, usage, None, None);
        let found = found.map_err(refused)?;

        let mut path = vec![&leaf.original];
        for step in found.intermediate_certificates() {
            path.extend(others.iter().find(|other| other.der == step.der()).map(|other| &other.original));
        }
        rules::check_policies(&path).map_err(|flaw| flaw.in_certificate(&leaf.original))?;
        let top = path.last().copied().unwrap_or(&leaf.original);
        let signer = webpki::spki_for_anchor(found.anchor());
        let is_named = |own: X509Certificate<'_>| {
            own.public_key().raw == signer.as_ref() && rules::names_authority(top, &own)
        };
        if self.issuers_of(top).any(is_named) { Ok(()) } else { Err(Flaw::AuthorityId.in_certificate(top)) }
    }

    /// Returns an error if a certificate of `chain` was issued by a trusted certificate that is no authority.
    fn signing_leaf(&self, chain: &[StandIn<'_>]) -> Option<CertificateError> {
        let mut issuers = chain.iter().flat_map(|issued| self.issuers_of(&issued.original));
        let signer = issuers.find(|own| !rules::is_authority(own) && !rules::is_old_root(own))?;
        Some(Flaw::NotAuthority.in_certificate(&signer))
    }
}
