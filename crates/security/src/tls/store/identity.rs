//! Which key of a store is used, and which certificates belong to it.

use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};

use crate::tls::content::KeyEntry;
use crate::tls::crypto::provider;
use crate::tls::trust::{Usage, check_dates, check_usage, is_authority, parse};

/// Chooses the key that best fits `usage`. A store may have several: one from which `keytool` has issued
/// certificates has the authority's key beside the server's. Of keys that fit equally well, the first is
/// taken.
pub(super) fn best_key(mut entries: Vec<KeyEntry>, usage: Usage) -> Option<KeyEntry> {
    let now = UnixTime::now();
    let leaves: Vec<_> = entries.iter().map(|entry| parse(entry.chain.first()?).ok()).collect();
    // The drawbacks are compared in order, so the most serious one comes first.
    let drawbacks = |at: &usize| {
        let Some(Some(own)) = leaves.get(*at) else { return [true; 5] };
        let subject = own.subject().as_raw();
        let has_issued_another = leaves
            .iter()
            .flatten()
            .any(|other| other.issuer().as_raw() == subject && other.subject().as_raw() != subject);
        let lacks_hosts = usage == Usage::Server && !matches!(own.subject_alternative_name(), Ok(Some(_)));
        [
            has_issued_another,
            check_usage(own, usage).is_err(),
            check_dates(own, now).is_err(),
            lacks_hosts && is_authority(own),
            lacks_hosts || is_authority(own),
        ]
    };
    let best = (0..entries.len()).min_by_key(drawbacks)?;
    Some(entries.swap_remove(best))
}

/// Finds the certificate chain of `key`, for formats that do not link the two. `all` is returned unchanged if
/// it starts with the key's certificate, or if no certificate fits the key, which a later check reports.
pub(super) fn chain_of_key(
    key: &PrivateKeyDer<'_>,
    all: &[CertificateDer<'static>],
) -> Vec<CertificateDer<'static>> {
    let signer = provider().key_provider.load_private_key(key.clone_key()).ok();
    let public = signer.as_ref().and_then(|signer| signer.public_key());
    let is_own = |der: &&CertificateDer<'_>| {
        parse(der).is_ok_and(|own| Some(own.public_key().raw) == public.as_deref())
    };
    match all.iter().find(is_own) {
        Some(own) if Some(own) != all.first() => chain_of(own.clone(), all),
        _ => all.to_vec(),
    }
}

/// The certificate followed by its issuers, as far as they are there: a store may hold others as well.
pub(super) fn chain_of(
    own: CertificateDer<'static>,
    all: &[CertificateDer<'static>],
) -> Vec<CertificateDer<'static>> {
    let issuer_of = |certificate: &CertificateDer<'static>| {
        let parsed = parse(certificate).ok()?;
        let issuer = parsed.issuer().as_raw().to_vec();
        (parsed.subject().as_raw() != issuer).then_some(issuer)
    };
    let mut chain = vec![own];
    while let Some(issuer) = chain.last().and_then(issuer_of) {
        let is_issuer = |other: &&CertificateDer<'static>| {
            parse(other).is_ok_and(|parsed| parsed.subject().as_raw() == issuer)
        };
        match all.iter().find(is_issuer) {
            Some(found) if !chain.contains(found) => chain.push(found.clone()),
            _ => break,
        }
    }
    chain
}
