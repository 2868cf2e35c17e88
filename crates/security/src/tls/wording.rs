//! Refusals and the expiry of certificates, in words for operators.

use std::error::Error;
use std::io;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::ASN1Time;

use super::name_rules::distinguished_name;
use super::trust::parse;

/// A certificate expires soon in the last tenth of its lifetime, and at most this many seconds before its end. Tools
/// that renew short-lived certificates do so earlier.
const EXPIRY_NOTICE_MAX: i64 = 14 * 24 * 3_600;

/// The text of an error of TLS, or of an I/O error that has one. It is the same each time a certificate is refused.
pub fn describe(error: &(dyn Error + 'static)) -> String {
    let inner = error.downcast_ref().and_then(io::Error::get_ref);
    let of_tls = inner.map_or_else(|| error.downcast_ref(), |inner| inner.downcast_ref());
    let Some(rustls::Error::InvalidCertificate(refusal)) = of_tls else { return error.to_string() };
    match refusal {
        CertificateError::Other(flaw) => flaw.to_string(),
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("the certificate expired on {}", date(*not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("the certificate is not valid yet, but from {}", date(*not_before))
        }
        _ => error.to_string(),
    }
}

/// A sentence about a certificate that has expired at `now`, or expires soon.
pub fn expiry_warning(certificate: &CertificateDer<'_>, now: UnixTime) -> Option<String> {
    let certificate = parse(certificate).ok()?;
    let validity = certificate.validity();
    let end = validity.not_after.timestamp();
    let notice = ((end - validity.not_before.timestamp()) / 10).min(EXPIRY_NOTICE_MAX);
    let verb = match end - i64::try_from(now.as_secs()).ok()? {
        ..0 => "expired",
        left if left < notice => "expires",
        _ => return None,
    };
    let subject = distinguished_name(certificate.subject());
    Some(format!("the certificate {subject:?} {verb} on {}", validity.not_after))
}

/// The same sentence, but only once the certificate has expired.
pub fn expiry_error(certificate: &CertificateDer<'_>, now: UnixTime) -> Option<String> {
    let end = parse(certificate).ok()?.validity().not_after.timestamp();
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
}
