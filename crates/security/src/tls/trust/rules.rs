//! What Java checks in a certificate and the library does not. The comments name classes of OpenJDK's
//! `sun.security`.

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::prelude::{
    ASN1Time, FromDer as _, ParsedExtension, PolicyInformation, X509Certificate, X509Error, X509Extension,
    X509Version,
};

use super::flaw::Flaw;

/// The extensions that may be critical: those that the checkers of `PKIXCertPathValidator` process.
const PROCESSED: [&str; 9] = [
    "2.5.29.15", // key usage
    "2.5.29.17", // subject alternative names
    "2.5.29.19", // basic constraints
    "2.5.29.30", // name constraints
    "2.5.29.32", // policies
    "2.5.29.33", // policy mappings
    "2.5.29.36", // policy constraints
    "2.5.29.37", // extended key usage
    "2.5.29.54", // inhibit anyPolicy
];
const ANY_POLICY: &str = "2.5.29.32.0";

/// The side of a connection that shows a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Usage {
    Client,
    Server,
}

pub(in crate::tls) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
}

fn extensions<'a>(certificate: &'a X509Certificate<'a>) -> impl Iterator<Item = &'a ParsedExtension<'a>> {
    certificate.extensions().iter().map(X509Extension::parsed_extension)
}

/// Whether a certificate of version 3 may sign others (RFC 5280, section 6.1.4, k and n).
pub(in crate::tls) fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    let may_sign =
        certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    certificate.version() == X509Version::V3 && certificate.is_ca() && may_sign
}

/// Whether this is a self-signed certificate of X.509 version 1, which counts as an authority. That version
/// cannot mark authorities, and Java's `PKIXValidator.verifyTrustAnchor` lets every trusted one sign. Here it
/// must be self-signed, since otherwise it is a client's or a server's.
pub(super) fn is_old_root(certificate: &X509Certificate<'_>) -> bool {
    certificate.version() == X509Version::V1
        && certificate.subject().as_raw() == certificate.issuer().as_raw()
        && certificate.verify_signature(None) != Err(X509Error::SignatureVerificationError)
}

/// Checks that the extensions of `leaf` allow `usage`, as Java's `EndEntityChecker` does.
pub(in crate::tls) fn check_usage(leaf: &X509Certificate<'_>, usage: Usage) -> Result<(), Flaw> {
    if leaf
        .key_usage()
        .map_err(|_| Flaw::MalformedExtensions)?
        .is_some_and(|key| !key.value.digital_signature())
    {
        return Err(Flaw::KeyUsage);
    }
    if let Some(extended) = leaf.extended_key_usage().map_err(|_| Flaw::MalformedExtensions)? {
        let (is_listed, name) = match usage {
            Usage::Client => (extended.value.client_auth, "clientAuth"),
            Usage::Server => (extended.value.server_auth, "serverAuth"),
        };
        if !is_listed && !extended.value.any {
            return Err(Flaw::ExtendedKeyUsage(name));
        }
    }
    let forbids = |extension: &ParsedExtension<'_>| match (extension, usage) {
        (ParsedExtension::NSCertType(kind), Usage::Client) => !kind.ssl_client(),
        (ParsedExtension::NSCertType(kind), Usage::Server) => !kind.ssl_server(),
        _ => false,
    };
    if extensions(leaf).any(forbids) { Err(Flaw::NetscapeType) } else { Ok(()) }
}

/// Checks the extensions of a certificate. This applies to each certificate of a path except the trusted one.
pub(super) fn check_extensions(certificate: &X509Certificate<'_>) -> Result<(), Flaw> {
    let all = certificate.extensions();
    if certificate.extensions_map().is_err() || (certificate.version() != X509Version::V3 && !all.is_empty())
    {
        return Err(Flaw::MalformedExtensions);
    }
    // An empty subject needs critical alternative names (`X509CertInfo.verifyCert`).
    let has_critical_names =
        certificate.subject_alternative_name().is_ok_and(|names| names.is_some_and(|names| names.critical));
    if certificate.subject().iter().next().is_none() && !has_critical_names {
        return Err(Flaw::NoSubject);
    }
    all.iter().try_for_each(check_extension)
}

fn check_extension(extension: &X509Extension<'_>) -> Result<(), Flaw> {
    let id = extension.oid.to_id_string();
    if !PROCESSED.contains(&id.as_str()) {
        return if extension.critical { Err(Flaw::CriticalExtension(id)) } else { Ok(()) };
    }
    // `PolicyChecker`, with the default `policyQualifiersRejected` of `PKIXParameters`.
    let is_qualified = |policy: &PolicyInformation<'_>| {
        policy.policy_qualifiers.is_some() && policy.policy_id.to_id_string() != ANY_POLICY
    };
    match extension.parsed_extension() {
        ParsedExtension::ParseError { .. } | ParsedExtension::UnsupportedExtension { .. } => {
            Err(Flaw::MalformedExtensions)
        }
        ParsedExtension::CertificatePolicies(policies)
            if extension.critical && policies.iter().any(is_qualified) =>
        {
            Err(Flaw::Policy)
        }
        ParsedExtension::PolicyMappings(mapped) => {
            let mut ids = mapped
                .mappings
                .iter()
                .flat_map(|pair| [&pair.issuer_domain_policy, &pair.subject_domain_policy]);
            if ids.any(|id| id.to_id_string() == ANY_POLICY) { Err(Flaw::Policy) } else { Ok(()) }
        }
        _ => Ok(()),
    }
}

/// Policies matter only if a certificate requires one (RFC 5280, section 6.1.5). In place of the policy tree,
/// this accepts the case in which the tree cannot be empty: all certificates name the same policy, and none
/// maps it.
pub(super) fn check_policies(path: &[&X509Certificate<'_>]) -> Result<(), Flaw> {
    let mut is_required = false;
    let mut is_mapped = false;
    let mut common: Option<Vec<String>> = None;
    for certificate in path {
        let mut own = Vec::new();
        for extension in extensions(certificate) {
            match extension {
                ParsedExtension::PolicyConstraints(limits) => {
                    is_required |= limits.require_explicit_policy.is_some();
                }
                ParsedExtension::PolicyMappings(_) => is_mapped = true,
                ParsedExtension::CertificatePolicies(policies) => {
                    own.extend(policies.iter().map(|policy| policy.policy_id.to_id_string()));
                }
                _ => {}
            }
        }
        own.retain(|id| id != ANY_POLICY && common.as_ref().is_none_or(|common| common.contains(id)));
        common = Some(own);
    }
    let has_common = common.is_some_and(|common| !common.is_empty());
    if is_required && (is_mapped || !has_common) { Err(Flaw::ExplicitPolicy) } else { Ok(()) }
}

/// Whether the authority key identifier of `issued` allows `authority` (`AdaptableX509CertSelector`).
pub(super) fn names_authority(issued: &X509Certificate<'_>, authority: &X509Certificate<'_>) -> bool {
    let key_id = extensions(authority).find_map(|extension| match extension {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
        _ => None,
    });
    extensions(issued).all(|extension| {
        let ParsedExtension::AuthorityKeyIdentifier(named) = extension else { return true };
        let serial = named.authority_cert_serial.filter(|_| authority.version() == X509Version::V3);
        named.key_identifier.as_ref().zip(key_id).is_none_or(|(named, own)| named.0 == own)
            && serial.is_none_or(|serial| serial == authority.raw_serial())
    })
}

/// Checks the validity period of a certificate that is itself trusted. Java skips this check.
pub(in crate::tls) fn check_dates(
    certificate: &X509Certificate<'_>,
    time: UnixTime,
) -> Result<(), CertificateError> {
    let unix = |time: ASN1Time| {
        UnixTime::since_unix_epoch(std::time::Duration::from_secs(time.timestamp().try_into().unwrap_or(0)))
    };
    let not_before = unix(certificate.validity().not_before);
    let not_after = unix(certificate.validity().not_after);
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if time > not_after { Err(CertificateError::ExpiredContext { time, not_after }) } else { Ok(()) }
}
