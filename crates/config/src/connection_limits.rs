//! The effective values of `max.connections`, and of `max.connections.per.ip` and its overrides, which are valid only
//! together.

use crate::text::host_limits::{Host, read_host_limits};
use crate::{BrokerLayers, Table, ValueError, keys};

/// How many connections a broker accepts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnectionLimits {
    pub total: u32,
    /// The limit of an address without an override.
    pub per_address: u32,
    /// In the order of the setting.
    pub overrides: Vec<(Host, u32)>,
}

impl ConnectionLimits {
    /// The names of the two settings for addresses.
    pub const SETTINGS: [&str; 2] =
        [keys::MAX_CONNECTIONS_PER_IP.name(), keys::MAX_CONNECTIONS_PER_IP_OVERRIDES.name()];

    /// The limits of a broker with these settings.
    ///
    /// # Errors
    /// The limit is 0 and there are no overrides. Kafka refuses that too, since no client could connect.
    pub fn of(layers: BrokerLayers<'_>) -> Result<Self, ValueError> {
        let value = |name| {
            Table::Server.find(name).and_then(|setting| layers.resolve(setting).value).unwrap_or_default()
        };
        let [per_address, overrides] = Self::SETTINGS.map(value);
        // The layers leave out invalid values, so all texts can be parsed.
        let limits = Self {
            total: value(keys::MAX_CONNECTIONS.name()).parse().unwrap_or(u32::MAX),
            per_address: per_address.parse().unwrap_or(u32::MAX),
            overrides: read_host_limits(&overrides).unwrap_or_default(),
        };
        if limits.per_address == 0 && limits.overrides.is_empty() {
            let [name, other] = Self::SETTINGS;
            let allowed = format!("at least 1 while {other} is empty, or no client could connect");
            return Err(ValueError { name, value: per_address, allowed });
        }
        Ok(limits)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::ServerSettings;

    #[test]
    fn a_limit_of_zero_needs_overrides_from_any_layer() {
        let [per_address, overrides] = ConnectionLimits::SETTINGS;
        let layer = |name: &str, value: &str| BTreeMap::from([(name.to_owned(), value.to_owned())]);
        let mut started_with = ServerSettings::default();
        assert!(started_with.set(overrides, "a").is_err());
        started_with.set(overrides, "a:1").unwrap();
        let own = layer(per_address, " 0");
        let layers = BrokerLayers { own: &own, all: &(), started_with: &started_with };
        let total = 2_147_483_647;
        let expected =
            ConnectionLimits { total, per_address: 0, overrides: vec![(Host::Name("a".to_owned()), 1)] };
        assert_eq!(ConnectionLimits::of(layers), Ok(expected));

        let emptied = layer(overrides, "");
        let error = ConnectionLimits::of(BrokerLayers { all: &emptied, ..layers }).unwrap_err();
        assert!(error.name == per_address && error.allowed.contains(overrides), "{error}");
        let unlimited = ConnectionLimits::of(BrokerLayers { own: &(), all: &emptied, ..layers });
        assert_eq!(
            unlimited,
            Ok(ConnectionLimits { total, per_address: 2_147_483_647, overrides: Vec::new() })
        );
    }
}
