//! The address of a node as the target of gRPC calls.

use http::Uri;
use http::uri::Authority;
use klamm_types::NodeAddress;

/// The host is not valid in an address.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{address} is not a valid node address")]
pub struct AddressError {
    /// The address as it was given.
    pub address: NodeAddress,
}

pub(crate) fn uri(address: &NodeAddress) -> Result<Uri, AddressError> {
    let error = || AddressError { address: address.clone() };
    // The authority is parsed alone, so that a host with a slash in it cannot become a path.
    let authority: Authority = address.to_string().parse().map_err(|_| error())?;
    if address.host.is_empty() || authority.port_u16() != Some(address.port) {
        return Err(error());
    }
    format!("http://{authority}/").parse().map_err(|_| error())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_becomes_a_target() {
        let target = |host: &str| uri(&NodeAddress::new(host, 9093)).map(|uri| uri.to_string());
        assert_eq!(target("localhost").unwrap(), "http://localhost:9093/");
        assert_eq!(target("10.0.0.7").unwrap(), "http://10.0.0.7:9093/");
        assert_eq!(target("::1").unwrap(), "http://[::1]:9093/");
    }

    #[test]
    fn what_is_no_host_is_refused() {
        for host in ["", "a b", "a/b", "a\n", "a?b", "[::1"] {
            assert!(uri(&NodeAddress::new(host, 1)).is_err(), "{host:?}");
        }
    }
}
