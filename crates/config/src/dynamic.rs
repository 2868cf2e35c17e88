//! Validates values that are set dynamically.

use crate::{Scope, Setting, Table, Treatment, Value, ValueError, parse_topic_default, topic_synonyms};

/// A setting that cannot be changed that way.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DynamicError {
    /// The name is unknown.
    #[error("there is no setting {name}")]
    Unknown {
        /// The name, cut to `ValueError::TEXT_LEN_MAX` characters.
        name: String,
        /// The known name that looks most like it.
        nearest: Option<&'static str>,
    },
    /// The setting of a listener's key store or trust store has capital letters in the listener's name.
    #[error("{name} must be written in lowercase")]
    CapitalLetters {
        /// The name, cut to `ValueError::TEXT_LEN_MAX` characters.
        name: String,
    },
    /// The value is invalid.
    #[error(transparent)]
    BadValue(#[from] ValueError),
    /// The setting is read only at the start, or needs a separate value for each broker.
    #[error("{name} {}", if *for_all { "cannot be set for all brokers at once" } else { "can only be set where the broker is started" })]
    NotDynamic {
        name: &'static str,
        /// Whether it could be set for one broker.
        for_all: bool,
    },
}

/// The listener and the setting in `listener.name.NAME.SETTING`, if that belongs to its key store or trust store. As in
/// Kafka, these may change for one listener of one broker while it runs.
pub fn store_setting(name: &str) -> Option<(&str, &'static Setting)> {
    let (listener, rest) = name.strip_prefix("listener.name.")?.split_once('.')?;
    let is_of_store =
        ["ssl.keystore.", "ssl.truststore.", "ssl.key.password"].iter().any(|start| rest.starts_with(start));
    // Kafka reads the name in small letters only. Two spellings would be two settings.
    let is_lowercase = !listener.contains(char::is_uppercase);
    Table::Server.find(rest).filter(|_| is_of_store && is_lowercase).map(|setting| (listener, setting))
}

/// The broker setting of this name, which may have a listener's prefix if it is one of a keystore or truststore.
pub fn server_setting(name: &str) -> Option<&'static Setting> {
    store_setting(name).map(|(_, setting)| setting).or_else(|| Table::Server.find(name))
}

/// Validates a value for one broker, or for all of them.
///
/// # Errors
/// [`DynamicError`]: unknown, invalid, or not dynamic there.
pub fn check_dynamic_server(name: &str, value: &str, for_all: bool) -> Result<(), DynamicError> {
    let (setting, scope) = match store_setting(name) {
        Some((_, setting)) => (setting, Scope::PerBroker),
        None if name.starts_with("listener.name.") && store_setting(&name.to_lowercase()).is_some() => {
            return Err(DynamicError::CapitalLetters { name: ValueError::cut(name) });
        }
        None => find(Table::Server, name).map(|setting| (setting, setting.scope))?,
    };
    match scope {
        Scope::ReadOnly => return Err(DynamicError::NotDynamic { name: setting.name, for_all: false }),
        Scope::PerBroker if for_all => {
            return Err(DynamicError::NotDynamic { name: setting.name, for_all: true });
        }
        Scope::PerBroker | Scope::ClusterWide => {}
    }
    check_value(setting, value)?;
    // The default of topics must also be a value that a topic can have.
    for of_topics in Table::Topic.settings() {
        if let Some(synonym) = topic_synonyms(of_topics.name).iter().find(|synonym| synonym.name == name) {
            parse_topic_default(of_topics, *synonym, value)?;
        }
    }
    Ok(())
}

/// Validates a value for a topic.
///
/// # Errors
/// [`DynamicError`]: unknown or invalid.
pub fn check_topic(name: &str, value: &str) -> Result<(), DynamicError> {
    check_value(find(Table::Topic, name)?, value)
}

/// Validates a value for a group ([`Table::Group`]) or a subscription ([`Table::ClientMetrics`]).
///
/// # Errors
/// [`DynamicError`]: unknown or invalid.
pub fn check_group(table: Table, name: &str, value: &str) -> Result<(), DynamicError> {
    check_value(find(table, name)?, value)
}

fn find(table: Table, name: &str) -> Result<&'static Setting, DynamicError> {
    table
        .find(name)
        .ok_or_else(|| DynamicError::Unknown { name: ValueError::cut(name), nearest: table.nearest(name) })
}

/// Checks that a value is valid and that its effect is implemented.
fn check_value(setting: &'static Setting, text: &str) -> Result<(), DynamicError> {
    let value = setting.parse(text)?;
    match setting.treatment {
        Treatment::Unsupported(reason) if setting.default_value().as_ref() != Some(&value) => {
            let shown = if setting.is_sensitive() { "[hidden]".to_owned() } else { ValueError::cut(text) };
            let only = setting.default.unwrap_or("unset");
            let allowed = format!("{only}, since {reason}");
            Err(ValueError { name: setting.name, value: shown, allowed }.into())
        }
        Treatment::Used | Treatment::Ignored(_) | Treatment::Unsupported(_) => {
            let _: Value = value;
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_can_change_is_changed() {
        assert_eq!(check_dynamic_server("log.retention.ms", "5", true), Ok(()));
        assert_eq!(check_dynamic_server("log.retention.ms", "5", false), Ok(()));
        let not_dynamic = DynamicError::NotDynamic { name: "num.partitions", for_all: false };
        assert_eq!(check_dynamic_server("num.partitions", "5", false), Err(not_dynamic));
        let security = DynamicError::NotDynamic { name: "sasl.enabled.mechanisms", for_all: false };
        assert_eq!(check_dynamic_server("sasl.enabled.mechanisms", "PLAIN", true), Err(security));
        assert!(matches!(
            check_dynamic_server("log.segment.bytes", "1", true),
            Err(DynamicError::BadValue(_))
        ));
        assert!(matches!(check_dynamic_server("no.such", "1", true), Err(DynamicError::Unknown { .. })));
    }

    #[test]
    fn stores_change_for_one_listener_of_one_broker() {
        let location = "listener.name.replication-9091.ssl.keystore.location";
        assert_eq!(check_dynamic_server(location, "/new", false), Ok(()));
        assert!(check_dynamic_server(location, "/new", true).is_err());
        let capitals = check_dynamic_server("listener.name.SSL.ssl.keystore.location", "/new", false);
        assert!(matches!(capitals, Err(DynamicError::CapitalLetters { .. })), "{capitals:?}");
        assert!(check_dynamic_server("ssl.keystore.location", "/new", false).is_err());
        assert!(check_dynamic_server("listener.name.a.ssl.client.auth", "none", false).is_err());
    }

    #[test]
    fn topics_take_what_has_an_effect() {
        assert_eq!(check_topic("retention.ms", "-1"), Ok(()));
        assert_eq!(check_topic("remote.storage.enable", "true"), Ok(()));
        assert!(check_topic("retention.ms", "-2").is_err());
        assert_eq!(check_group(Table::Group, "share.isolation.level", "read_committed"), Ok(()));
        assert!(check_group(Table::ClientMetrics, "interval.ms", "soon").is_err());
    }
}
