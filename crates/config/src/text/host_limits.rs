//! Parses `max.connections.per.ip.overrides`: `host:number` pairs with commas between them.

use core::net::{IpAddr, Ipv6Addr};

/// The longest name in the DNS, in bytes.
const NAME_LEN_MAX: usize = 253;

/// The host of one pair.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Host {
    /// An IPv4-mapped IPv6 address is its IPv4 address.
    Address(IpAddr),
    /// A name that is still to be resolved.
    Name(String),
}

/// The pairs in their order; `None` if one is invalid. As in Kafka, the last colon ends the host, so an IPv6
/// address needs no brackets.
pub(crate) fn read_host_limits(text: &str) -> Option<Vec<(Host, u32)>> {
    let read = |pair: &str| {
        let (host, limit) = pair.rsplit_once(':')?;
        let limit = u32::try_from(limit.trim().parse::<i32>().ok()?).ok()?;
        Some((read_host(host.trim())?, limit))
    };
    text.split(',').filter(|pair| !pair.trim().is_empty()).map(read).collect()
}

fn read_host(text: &str) -> Option<Host> {
    if text.contains(':') {
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
        // Kafka compares addresses without their zone.
        let address: Ipv6Addr = bare.split('%').next()?.parse().ok()?;
        return Some(Host::Address(address.to_canonical()));
    }
    if let Ok(address) = text.parse() {
        return Some(Host::Address(address));
    }
    let is_name = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    // Digits and dots alone are a mistyped address, which a resolver would read in its own way.
    let is_numeric = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    (is_name && !is_numeric && text.len() <= NAME_LEN_MAX).then(|| Host::Name(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_a_name_or_an_address_of_either_family() {
        let address = |text: &str| Host::Address(text.parse().unwrap());
        for (text, host, limit) in [
            ("hostName:100", Host::Name("hostName".to_owned()), 100),
            (" 127.0.0.1 : 0 ,", address("127.0.0.1"), 0),
            ("2001:db8::7:5", address("2001:db8::7"), 5),
            ("0:0:0:0:0:0:0:1:2147483647", address("::1"), 2_147_483_647),
            ("[::1]:5", address("::1"), 5),
            ("fe80::1%eth0:5", address("fe80::1"), 5),
            ("::ffff:10.0.0.7:5", address("10.0.0.7"), 5),
        ] {
            assert_eq!(read_host_limits(text), Some(vec![(host, limit)]), "{text}");
        }
        assert_eq!(read_host_limits(""), Some(Vec::new()));
        assert_eq!(read_host_limits("a:1, b:2").map(|pairs| pairs.len()), Some(2));
    }

    #[test]
    fn one_invalid_pair_makes_the_list_invalid() {
        let hosts = ["a", "::1", ":1", "a#:1", "a b:1", "10.0.0.0/8:1", "10.0.0.256:1", "10.7:1", "a:9092:1"];
        for pair in hosts.into_iter().chain(["a:", "a:x", "a:-1", "a:2147483648", "a=1"]) {
            assert_eq!(read_host_limits(&format!("b:1,{pair}")), None, "{pair}");
        }
    }
}
