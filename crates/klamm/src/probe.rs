//! Checks whether a node is ready, through its admin listener.

use std::io;
use std::time::Duration;

use ureq::Agent;

/// The timeout of one probe.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The readiness that a node reports.
pub(crate) struct Readiness {
    pub(crate) is_ready: bool,
    /// Why the node is not ready, on one line.
    pub(crate) text: String,
}

/// Queries the node whose admin listener is at `address`, as host:port.
///
/// # Errors
/// It does not respond.
pub(crate) fn readiness(address: &str) -> io::Result<Readiness> {
    let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
    let agent = config.timeout_global(Some(TIMEOUT)).build().new_agent();
    let mut response = agent.get(format!("http://{address}/readyz")).call().map_err(ureq::Error::into_io)?;
    let body = response.body_mut().read_to_string().map_err(ureq::Error::into_io)?;
    let text = body.lines().map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>().join("; ");
    Ok(Readiness { is_ready: response.status() == 200, text })
}
