//! Metrics of what keeps clients out or holds them back: certificates and quotas.

use std::fmt;

use klamm_kafka_api::{SocketServer, ThrottledClient};
use klamm_security::tls::{expiry_time, expiry_warning};
use rustls::pki_types::{CertificateDer, UnixTime};

use super::samples::Samples;

/// The most clients with their own series.
const CLIENTS_MAX: usize = 1_000;

/// Returns how many clients were left out.
pub(super) fn write_throttling(
    server: &SocketServer,
    samples: &mut Samples<'_, '_>,
) -> Result<usize, fmt::Error> {
    let clients = server.throttled_clients();
    let rows =
        clients.iter().take(CLIENTS_MAX).map(|(ThrottledClient { user, client_id, quota }, throttling)| {
            (
                [("user", user.as_str()), ("client_id", client_id.as_str()), ("quota", *quota)],
                throttling.time.as_secs_f64(),
            )
        });
    samples.counters("quota_throttle_seconds", "Time for which a quota has delayed a client", rows)?;
    Ok(clients.len().saturating_sub(CLIENTS_MAX))
}

/// `chains` come with the names of their listeners.
pub(super) fn write_certificates(
    chains: &[(String, Vec<CertificateDer<'static>>)],
    samples: &mut Samples<'_, '_>,
) -> fmt::Result {
    let rows = || chains.iter().map(|(listener, chain)| ([("listener", listener.as_str())], chain));
    let times =
        rows().filter_map(|(labels, chain)| Some((labels, chain.iter().filter_map(expiry_time).min()?)));
    let help = "The earliest expiry in a listener's certificate chain, in seconds since 1970";
    samples.gauges("certificate_expiry_timestamp_seconds", help, times)?;
    let now = UnixTime::now();
    let is_expiring = |certificate| expiry_warning(certificate, now).is_some();
    let flags = rows().map(|(labels, chain)| (labels, u64::from(chain.iter().any(is_expiring))));
    samples.gauges(
        "certificate_expiring",
        "1 if a certificate in a listener's chain expires soon, or has expired",
        flags,
    )
}
