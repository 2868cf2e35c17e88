//! Refusals and the expiry of certificates, in words for operators.

use std::error::Error;
use std::io;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{AlertDescription, CertificateError, InvalidMessage};
use x509_parser::prelude::ASN1Time;

use super::name_rules::distinguished_name;
use super::trust::parse;

/// A certificate expires soon in the last tenth of its lifetime, and at most this many seconds before its
/// end. Tools that renew short-lived certificates do so earlier.
const EXPIRY_NOTICE_MAX: i64 = 14 * 24 * 3_600;
/// A person needs this long to react.
const EXPIRY_NOTICE_MIN: i64 = 3 * 3_600;
/// Only a tool renews a certificate that lives no longer.
const AUTOMATED_LIFETIME_MAX: i64 = 90 * 60;
/// A server chooses the names in its certificate, so a message has only the first ones.
const NAMES_SHOWN_MAX: usize = 10;

/// The text of an error of TLS, or of an I/O or HTTP error that has one. It is the same each time a
/// certificate is refused. Other errors keep their own text.
pub fn describe(error: &(dyn Error + 'static)) -> String {
    let words = match tls_cause(error) {
        Some(rustls::Error::InvalidCertificate(refusal)) => describe_refusal(refusal),
        Some(rustls::Error::AlertReceived(alert)) => {
            describe_alert(*alert).map(|words| format!("the other side {words}"))
        }
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            Some("the other side does not use TLS".to_owned())
        }
        Some(rustls::Error::General(text)) => Some(text.clone()),
        _ => None,
    };
    words.unwrap_or_else(|| error.to_string())
}

fn tls_cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    match error.downcast_ref::<ureq::Error>() {
        Some(ureq::Error::Rustls(cause)) => Some(cause),
        Some(ureq::Error::Io(of_io)) => tls_cause(of_io),
        _ => match error.downcast_ref::<io::Error>() {
            Some(of_io) => of_io.get_ref()?.downcast_ref(),
            None => error.downcast_ref(),
        },
    }
}

fn describe_refusal(refusal: &CertificateError) -> Option<String> {
    let flaw = match refusal {
        // The library's own errors come from HTTPS with the public authorities, which has the verifier of
        // rustls.
        CertificateError::Other(flaw) => match flaw.0.downcast_ref::<webpki::Error>() {
            Some(webpki::Error::CaUsedAsEndEntity) => {
                "is self-signed or an authority's, and is not trusted".to_owned()
            }
            Some(error) => format!("cannot be verified: {error}"),
            None => return Some(flaw.to_string()),
        },
        CertificateError::ExpiredContext { not_after, .. } => format!("expired on {}", date(*not_after)),
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid yet, but from {}", date(*not_before))
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            // The library writes the names as `DnsName("host")` and `IpAddress(192.0.2.1)`.
            let names: Vec<_> = presented
                .iter()
                .filter_map(|name| name.split_once('('))
                .map(|(_, name)| name.trim_matches(['"', ')']))
                .take(NAMES_SHOWN_MAX)
                .collect();
            let others =
                if names.is_empty() { String::new() } else { format!(", but for {}", names.join(", ")) };
            format!("is not valid for the host {}{others}", expected.to_str())
        }
        CertificateError::NotValidForName => "is not valid for the host".to_owned(),
        CertificateError::UnknownIssuer => "leads to no trusted authority".to_owned(),
        CertificateError::Revoked => "is revoked, or below a revoked authority".to_owned(),
        CertificateError::BadSignature => {
            "has a wrong signature, or it or its authority has an RSA key below 2048 bits".to_owned()
        }
        CertificateError::BadEncoding => "is malformed".to_owned(),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "has an extended key usage that does not allow this use".to_owned()
        }
        _ => return None,
    };
    Some(format!("the certificate {flaw}"))
}

/// The texts follow "the other side".
const fn describe_alert(alert: AlertDescription) -> Option<&'static str> {
    Some(match alert {
        AlertDescription::CertificateRequired => "requires a client certificate",
        AlertDescription::UnknownCA => "does not trust the authority of this side's certificate",
        AlertDescription::CertificateExpired => "finds this side's certificate expired or not valid yet",
        AlertDescription::CertificateRevoked => "finds this side's certificate revoked",
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown => {
            "refuses this side's certificate; its log may have the reason"
        }
        AlertDescription::DecryptError => "cannot verify a signature of this side or of its certificate",
        AlertDescription::ProtocolVersion => "has no version of TLS in common with this side",
        AlertDescription::HandshakeFailure => {
            "has no cipher or signature scheme in common with this side, or requires a client certificate"
        }
        _ => return None,
    })
}

/// A sentence about a certificate that has expired at `now`, or expires soon.
pub fn expiry_warning(certificate: &CertificateDer<'_>, now: UnixTime) -> Option<String> {
    let certificate = parse(certificate).ok()?;
    let validity = certificate.validity();
    let end = validity.not_after.timestamp();
    let notice = match end - validity.not_before.timestamp() {
        lifetime @ ..=AUTOMATED_LIFETIME_MAX => lifetime / 10,
        lifetime => (lifetime / 10).clamp(EXPIRY_NOTICE_MIN, EXPIRY_NOTICE_MAX),
    };
    let verb = match end - i64::try_from(now.as_secs()).ok()? {
        ..0 => "expired",
        left if left < notice => "expires",
        _ => return None,
    };
    let subject = distinguished_name(certificate.subject());
    Some(format!("the certificate {subject:?} {verb} on {}", validity.not_after))
}

/// When a certificate expires, in seconds since 1970.
pub fn expiry_time(certificate: &CertificateDer<'_>) -> Option<i64> {
    Some(parse(certificate).ok()?.validity().not_after.timestamp())
}

/// The same sentence as [`expiry_warning`], but only once the certificate has expired.
pub fn expiry_error(certificate: &CertificateDer<'_>, now: UnixTime) -> Option<String> {
    let end = expiry_time(certificate)?;
    expiry_warning(certificate, now).filter(|_| i64::try_from(now.as_secs()).is_ok_and(|now| now > end))
}

fn date(time: UnixTime) -> String {
    let date = i64::try_from(time.as_secs()).ok().and_then(|seconds| ASN1Time::from_timestamp(seconds).ok());
    date.map_or_else(|| format!("second {}", time.as_secs()), |date| date.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    fn january(day: u8) -> UnixTime {
        let seconds = date_time_ymd(2030, 1, day).unix_timestamp();
        UnixTime::since_unix_epoch(Duration::from_secs(seconds.unsigned_abs()))
    }

    #[test]
    fn the_notice_of_an_expiry_is_two_weeks_or_a_tenth_of_the_lifetime() {
        let warning = |since_year, day| {
            let mut params = CertificateParams::default();
            params.not_before = date_time_ymd(since_year, 1, 1);
            params.not_after = date_time_ymd(2030, 1, 21);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            let warning = expiry_warning(certificate.der(), january(day));
            assert_eq!(expiry_error(certificate.der(), january(day)), warning.clone().filter(|_| day > 21));
            warning
        };
        assert_eq!([warning(2029, 6), warning(2030, 18)], [None, None]);
        for soon in [warning(2029, 8), warning(2030, 20)] {
            assert!(soon.unwrap().contains("expires on Jan 21"));
        }
        assert!(warning(2029, 22).unwrap().contains("expired on Jan 21"));
    }

    #[test]
    fn a_refusal_reads_the_same_at_any_time() {
        let text = |day| {
            let expired = CertificateError::ExpiredContext { time: january(day), not_after: january(11) };
            describe(&io::Error::new(io::ErrorKind::InvalidData, rustls::Error::from(expired)))
        };
        assert!(text(12).starts_with("the certificate expired on Jan 11"), "{}", text(12));
        assert_eq!(text(12), text(13));
    }

    #[test]
    fn the_cause_has_plain_words_however_it_is_wrapped() {
        let other_host = CertificateError::NotValidForNameContext {
            expected: "a.example".try_into().unwrap(),
            presented: vec![r#"DnsName("b.example")"#.to_owned(), "IpAddress(192.0.2.1)".to_owned()],
        };
        let own = rustls::OtherError(std::sync::Arc::new(io::Error::other("our own words")));
        let cases: [(rustls::Error, &str); 6] = [
            (CertificateError::Other(own).into(), "our own words"),
            (CertificateError::UnknownIssuer.into(), "the certificate leads to no trusted authority"),
            (
                other_host.into(),
                "the certificate is not valid for the host a.example, but for b.example, 192.0.2.1",
            ),
            (InvalidMessage::InvalidContentType.into(), "the other side does not use TLS"),
            (
                rustls::Error::AlertReceived(AlertDescription::CertificateRequired),
                "the other side requires a client certificate",
            ),
            (rustls::Error::General("use another key".to_owned()), "use another key"),
        ];
        for (cause, words) in cases {
            let of_io = io::Error::new(io::ErrorKind::InvalidData, cause.clone());
            assert_eq!([describe(&cause), describe(&of_io)], [words; 2]);
            assert_eq!(
                [describe(&ureq::Error::Io(of_io)), describe(&ureq::Error::Rustls(cause))],
                [words; 2]
            );
        }
        assert_eq!(describe(&io::Error::other("not of TLS")), "not of TLS");
    }
}
