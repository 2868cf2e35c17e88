//! The address of a broker.

use std::fmt;
use std::str::FromStr;

/// A host name or IP address with a port. The name is resolved for each new connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint {
    /// A host name, an IPv4 address, or an IPv6 address without brackets.
    pub host: String,
    pub port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    /// There is no colon, or no host before it.
    #[error("`{text}` is not host:port")]
    Shape { text: String },
    /// The listener needs TLS or SASL, but this client supports only plain text.
    #[error("`{text}` needs TLS or SASL, which this program does not support yet; use a PLAINTEXT listener")]
    Protocol { text: String },
    /// The part after the last colon is not a valid port.
    #[error("`{text}` does not end in a port from 1 to 65535")]
    Port { text: String },
}

impl Endpoint {
    /// Parses a comma-separated list such as `bootstrap.servers`. Empty items are skipped.
    ///
    /// # Errors
    /// The error of the first invalid item, or [`EndpointError::Shape`] if there are no items.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, EndpointError> {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        let list = items.map(Self::from_str).collect::<Result<Vec<_>, _>>()?;
        if list.is_empty() {
            return Err(EndpointError::Shape { text: text.to_owned() });
        }
        Ok(list)
    }

    /// The address in a broker's response, or `None` if it is not valid for a connection.
    pub(crate) fn from_wire(host: &str, port: i32) -> Option<Self> {
        let port = u16::try_from(port).ok().filter(|port| *port > 0)?;
        (!host.is_empty()).then(|| Self { host: host.to_owned(), port })
    }
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        let shape = || EndpointError::Shape { text: text.to_owned() };
        // The format of `listeners` and `advertised.listeners`. The listener name is otherwise ignored.
        let (listener, address) = text.split_once("://").unwrap_or(("", text));
        if matches!(listener.to_ascii_uppercase().as_str(), "SSL" | "SASL_SSL" | "SASL_PLAINTEXT") {
            return Err(EndpointError::Protocol { text: text.to_owned() });
        }
        let (host, port) = address.rsplit_once(':').ok_or_else(shape)?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        if host.is_empty() {
            return Err(shape());
        }
        match port.parse() {
            Ok(port) if port > 0 => Ok(Self { host: host.to_owned(), port }),
            _ => Err(EndpointError::Port { text: text.to_owned() }),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_as_bootstrap_servers_are() {
        let list = Endpoint::parse_list("a:1, [::1]:9092,,b.example:65535").unwrap();
        let texts: Vec<String> = list.iter().map(Endpoint::to_string).collect();
        assert_eq!(texts, ["a:1", "[::1]:9092", "b.example:65535"]);
    }

    #[test]
    fn addresses_may_name_their_listener() {
        let list = Endpoint::parse_list("PLAINTEXT://a:1,INTERNAL://[::1]:2").unwrap();
        assert_eq!(list.iter().map(Endpoint::to_string).collect::<Vec<_>>(), ["a:1", "[::1]:2"]);
        let rejected = Endpoint::parse_list("SASL_SSL://a:1").unwrap_err();
        assert!(matches!(rejected, EndpointError::Protocol { .. }), "{rejected}");
    }

    #[test]
    fn what_cannot_be_dialled_is_refused() {
        for text in ["", ",", "host", ":9092"] {
            assert!(matches!(Endpoint::parse_list(text), Err(EndpointError::Shape { .. })), "{text}");
        }
        for text in ["host:", "host:0", "host:65536", "host:x"] {
            assert!(matches!(text.parse::<Endpoint>(), Err(EndpointError::Port { .. })), "{text}");
        }
        assert_eq!(Endpoint::from_wire("", 1), None);
        assert_eq!(Endpoint::from_wire("h", -1), None);
    }
}
