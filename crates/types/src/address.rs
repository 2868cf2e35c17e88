//! The address of a node.

use std::str::FromStr;

/// A host name or IP address with a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{}", format_address(host, *port))]
pub struct NodeAddress {
    /// A host name, an IPv4 address, or an IPv6 address without brackets.
    pub host: String,
    pub port: u16,
}

/// Why a text is not an address that a client can connect to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseAddressError {
    /// There is no colon, or no host before it.
    #[error("`{text}` is not host:port")]
    Shape { text: String },
    /// The text starts with a secure protocol. Ignoring it could send data in plain text.
    #[error("`{text}` needs TLS or SASL: give host:port, and set the protocol in the client's settings")]
    Protocol { text: String },
    /// The part after the last colon is not a valid port.
    #[error("`{text}` does not end in a port from 1 to 65535")]
    Port { text: String },
}

/// `host:port`, with an IPv6 address in brackets. It also takes the port of a Kafka response, which can be -1.
pub fn format_address(host: &str, port: impl Into<i32>) -> String {
    let port = port.into();
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

impl NodeAddress {
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self { host: host.into(), port }
    }

    /// The address in a Kafka response, or `None` if a client cannot connect to it.
    pub fn from_wire(host: &str, port: i32) -> Option<Self> {
        let port = u16::try_from(port).ok().filter(|port| *port > 0)?;
        (!host.is_empty()).then(|| Self::new(host, port))
    }

    /// Parses a comma-separated list such as `bootstrap.servers`. Empty items are skipped; an empty list is an error.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, ParseAddressError> {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        let list = items.map(Self::from_str).collect::<Result<Vec<_>, _>>()?;
        if list.is_empty() {
            return Err(ParseAddressError::Shape { text: text.to_owned() });
        }
        Ok(list)
    }
}

impl FromStr for NodeAddress {
    type Err = ParseAddressError;

    fn from_str(text: &str) -> Result<Self, ParseAddressError> {
        let shape = || ParseAddressError::Shape { text: text.to_owned() };
        // The format of `listeners` and `advertised.listeners`. The listener name is otherwise ignored.
        let (listener, address) = text.split_once("://").unwrap_or(("", text));
        if matches!(listener.to_ascii_uppercase().as_str(), "SSL" | "SASL_SSL" | "SASL_PLAINTEXT") {
            return Err(ParseAddressError::Protocol { text: text.to_owned() });
        }
        let (host, port) = address.rsplit_once(':').ok_or_else(shape)?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        if host.is_empty() {
            return Err(shape());
        }
        match port.parse() {
            Ok(port) if port > 0 => Ok(Self::new(host, port)),
            _ => Err(ParseAddressError::Port { text: text.to_owned() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_as_bootstrap_servers_are() {
        let list = NodeAddress::parse_list("a:1, [::1]:9092,,b.example:65535").unwrap();
        let texts: Vec<String> = list.iter().map(NodeAddress::to_string).collect();
        assert_eq!(texts, ["a:1", "[::1]:9092", "b.example:65535"]);
    }

    #[test]
    fn addresses_may_name_their_listener() {
        let list = NodeAddress::parse_list("PLAINTEXT://a:1,INTERNAL://[::1]:2").unwrap();
        assert_eq!(list.iter().map(NodeAddress::to_string).collect::<Vec<_>>(), ["a:1", "[::1]:2"]);
        let rejected = NodeAddress::parse_list("SASL_SSL://a:1").unwrap_err();
        assert!(matches!(rejected, ParseAddressError::Protocol { .. }), "{rejected}");
    }

    #[test]
    fn what_cannot_be_dialled_is_refused() {
        for text in ["", ",", "host", ":9092"] {
            assert!(matches!(NodeAddress::parse_list(text), Err(ParseAddressError::Shape { .. })), "{text}");
        }
        for text in ["host:", "host:0", "host:65536", "host:x"] {
            assert!(matches!(text.parse::<NodeAddress>(), Err(ParseAddressError::Port { .. })), "{text}");
        }
        assert_eq!(NodeAddress::from_wire("", 1), None);
        assert_eq!(NodeAddress::from_wire("h", -1), None);
    }
}
