//! The host of an ACL: `*`, an IP address, or a network in CIDR notation. Any other text is a name, which is
//! stored but never resolved, as in Kafka.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

/// All IPv4 addresses are ordered before all IPv6 addresses.
const ALL: RangeInclusive<IpAddr> =
    IpAddr::V4(Ipv4Addr::UNSPECIFIED)..=IpAddr::V6(Ipv6Addr::from_bits(u128::MAX));

/// The addresses that `host` stands for; `None` for a name. An IPv4 address is in no IPv6 network.
pub fn host_addresses(host: &str) -> Option<RangeInclusive<IpAddr>> {
    match host.split_once('/') {
        None if host == "*" => Some(ALL),
        None => host.parse::<IpAddr>().ok().map(|address| address.to_canonical()..=address.to_canonical()),
        Some((address, prefix)) if address.contains(':') => ipv6_network(address, prefix),
        Some((address, prefix)) => ipv4_network(address, prefix),
    }
}

/// Checks the host of a new ACL.
pub fn check_host(host: &str) -> Result<(), &'static str> {
    if host.is_empty() {
        Err("the host must not be empty; * stands for all hosts")
    } else if host.contains('/') && host_addresses(host).is_none() {
        Err("a host with a slash must be a network, such as 10.0.0.0/8 or 2001:db8::/32")
    } else if host.split_once('%').is_some_and(|(address, _)| address.parse::<Ipv6Addr>().is_ok())
        && !host.contains('/')
    {
        // A client's zone is not known, so a denial with one would silently have no effect.
        Err("an IPv6 address must be written without its zone")
    } else {
        Ok(())
    }
}

/// Leading zeros are allowed and do not make a number octal.
fn decimal(text: &str, digits_max: usize) -> Option<u8> {
    let is_plain = text.len() <= digits_max && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_plain)
}

fn ipv4_network(address: &str, prefix: &str) -> Option<RangeInclusive<IpAddr>> {
    let octets: Vec<u8> = address.split('.').map(|octet| decimal(octet, 3)).collect::<Option<_>>()?;
    let bits = u32::from_be_bytes(octets.try_into().ok()?);
    let prefix = decimal(prefix, 2).filter(|prefix| *prefix <= 32)?;
    let free = u32::MAX.checked_shr(prefix.into()).unwrap_or(0);
    Some(Ipv4Addr::from_bits(bits & !free).into()..=Ipv4Addr::from_bits(bits | free).into())
}

/// Kafka takes brackets, ignores a zone, and refuses an IPv4 address in the form `::ffff:10.0.0.0`.
fn ipv6_network(address: &str, prefix: &str) -> Option<RangeInclusive<IpAddr>> {
    let address = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(address);
    let address = address.split_once('%').map_or(address, |(address, _)| address);
    let bits =
        address.parse::<Ipv6Addr>().ok().filter(|address| address.to_ipv4_mapped().is_none())?.to_bits();
    let prefix = prefix.parse::<u32>().ok().filter(|prefix| *prefix <= 128)?;
    let free = u128::MAX.checked_shr(prefix).unwrap_or(0);
    Some(Ipv6Addr::from_bits(bits & !free).into()..=Ipv6Addr::from_bits(bits | free).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_reaches_from_its_first_address_to_its_last() {
        for (host, first, last) in [
            ("10.0.0.9/24", "10.0.0.0", "10.0.0.255"),
            ("010.0.0.0/08", "10.0.0.0", "10.255.255.255"),
            ("10.0.0.7/32", "10.0.0.7", "10.0.0.7"),
            ("0.0.0.0/0", "0.0.0.0", "255.255.255.255"),
            ("2001:DB8::9/112", "2001:db8::", "2001:db8::ffff"),
            ("[fe80::%1]/127", "fe80::", "fe80::1"),
            ("::1/128", "::1", "::1"),
            ("::/0", "::", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"),
        ] {
            assert_eq!(check_host(host), Ok(()), "{host}");
            assert_eq!(host_addresses(host), Some(first.parse().unwrap()..=last.parse().unwrap()), "{host}");
        }
    }

    #[test]
    fn names_are_accepted_and_malformed_networks_are_not() {
        for name in ["localhost", "10.0.0", "10.0.0.*"] {
            assert_eq!((check_host(name), host_addresses(name)), (Ok(()), None), "{name}");
        }
        let ipv4 = ["10.0.0.0/33", "10.0.0.0/024", "10.0.0.0/+8", "10.0.0/8", "256.0.0.0/8", "10.0.0.0/8/8"];
        let others = ["", "/", "a/8", "::1/129", "::ffff:10.0.0.0/120", "fe80::1%2"];
        for host in ipv4.into_iter().chain(others) {
            assert!(check_host(host).is_err(), "{host}");
        }
    }
}
