//! The settings that a node was started with: checked, and read by typed keys.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use crate::table::elsewhere::{Elsewhere, elsewhere};
use crate::table::nearest::nearest;
use crate::table::synonyms::{Synonym, server_synonyms};
use crate::text::units::plain_value;
use crate::{FromValue, Key, Kind, Setting, Table, Treatment, Value, ValueError};

/// The settings that a node was started with, on top of the defaults of the table.
///
/// Every value was checked against its setting.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ServerSettings {
    given: BTreeMap<&'static str, String>,
    /// `listener.name.NAME.SETTING`, in small letters.
    of_listeners: BTreeMap<String, String>,
    hidden: BTreeSet<String>,
}

/// Settings that a node cannot start with.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SettingError {
    /// The name is unknown.
    #[error("there is no setting {name}{}; klamm.unknown.settings=warn lets unknown names pass", meant(nearest.as_deref()))]
    Unknown {
        /// The name, cut to [`ValueError::TEXT_LEN_MAX`] characters.
        name: String,
        /// The most similar known name.
        nearest: Option<String>,
    },
    /// It is not a setting of a node, but there is help for it.
    #[error("{name} {help}")]
    Elsewhere {
        name: String,
        /// Its meaning and its replacement.
        help: String,
    },
    /// The value is invalid.
    #[error(transparent)]
    BadValue(#[from] ValueError),
    /// A setting of Kafka for which only the default is supported.
    #[error("{name} cannot be {value:?}: {reason}; leave it out{}", or_default(*default))]
    Unsupported {
        name: &'static str,
        /// The value, cut.
        value: String,
        reason: &'static str,
        /// The only accepted value, if it is not `null`.
        default: Option<&'static str>,
    },
}

fn meant(nearest: Option<&str>) -> String {
    nearest.map(|name| format!(", did you mean {name}?")).unwrap_or_default()
}

fn or_default(default: Option<&'static str>) -> String {
    default.map(|text| format!(" or set it to {text:?}")).unwrap_or_default()
}

/// A setting that was accepted without having an effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Notice {
    pub name: String,
    /// Why it has none.
    pub reason: Cow<'static, str>,
}

impl Notice {
    /// Why `name` has no effect.
    pub fn new(name: &str, reason: &'static str) -> Self {
        Self { name: name.to_owned(), reason: Cow::Borrowed(reason) }
    }
}

impl ServerSettings {
    /// Validates and adds one setting, which may have a unit. If a name is set twice, the last value applies.
    ///
    /// # Errors
    /// [`SettingError`]; the settings are then unchanged.
    pub fn set(&mut self, name: &str, value: &str) -> Result<Option<Notice>, SettingError> {
        let value = &plain_value(name, value);
        let Some(setting) = Table::Server.find(name) else { return self.set_unknown(name, value) };
        check_written(setting, value)?;
        let parsed = setting.parse(value)?;
        self.given.insert(setting.name, value.trim().to_owned());
        match setting.treatment {
            Treatment::Used => Ok(None),
            Treatment::Ignored(reason) => Ok(Some(Notice::new(name, reason))),
            Treatment::Unsupported(_) if is_default(setting, &parsed) => Ok(None),
            Treatment::Unsupported(reason) => {
                self.given.remove(setting.name);
                Err(unsupported(setting, value, reason))
            }
        }
    }

    fn set_unknown(&mut self, name: &str, value: &str) -> Result<Option<Notice>, SettingError> {
        match setting_of_listener(name) {
            Some(setting) => match setting.treatment {
                Treatment::Used if is_of_single_listeners(setting.name) => {
                    setting.parse(value)?;
                    self.of_listeners.insert(name.to_lowercase(), value.trim().to_owned());
                    Ok(None)
                }
                Treatment::Used => {
                    let reason = "it is the same for all listeners; set it without listener.name";
                    Ok(Some(Notice::new(name, reason)))
                }
                Treatment::Ignored(reason) => Ok(Some(Notice::new(name, reason))),
                Treatment::Unsupported(reason) => Err(unsupported(setting, value, reason)),
            },
            None => match elsewhere(name).or_else(|| misspelled_scram(name)) {
                Some(Elsewhere::Idle(reason)) => {
                    Ok(Some(Notice { name: name.to_owned(), reason: reason.into() }))
                }
                Some(Elsewhere::Instead(help)) => {
                    Err(SettingError::Elsewhere { name: name.to_owned(), help })
                }
                None => Err(SettingError::Unknown {
                    name: ValueError::cut(name),
                    nearest: nearest_of_listener(name)
                        .or_else(|| Table::Server.nearest(name).map(str::to_owned)),
                }),
            },
        }
    }

    /// Keeps the given value of a setting out of descriptions, like that of a password.
    pub fn hide(&mut self, name: &str) {
        self.hidden.insert(name.to_owned());
    }

    pub fn is_hidden(&self, name: &str) -> bool {
        self.hidden.contains(name)
    }

    /// The names of settings that must be given and are not.
    pub fn missing(&self) -> Vec<&'static str> {
        let missing = |setting: &&Setting| setting.required && !self.given.contains_key(setting.name);
        Table::Server.settings().iter().filter(missing).map(|setting| setting.name).collect()
    }

    /// The text that was given for a setting by just its own name.
    pub fn given<T>(&self, key: Key<T>) -> Option<&str> {
        self.given_by_name(key.name())
    }

    /// Like [`given`](Self::given), for a name that comes from a table or a user.
    pub fn given_by_name(&self, name: &str) -> Option<&str> {
        self.given.get(name).map(String::as_str)
    }

    /// The value of a setting for one listener only, and for one SASL mechanism there if one is given. `None` if it was not
    /// set so; then the setting without `listener.name` may count.
    pub fn of_listener<T: FromValue>(
        &self,
        listener: &str,
        mechanism: Option<&str>,
        key: Key<T>,
    ) -> Option<T> {
        let value = self.value_of_listener(listener, mechanism, key.name())?;
        T::from_value(Some(value))
    }

    fn value_of_listener(&self, listener: &str, mechanism: Option<&str>, name: &str) -> Option<Value> {
        let setting = Table::Server.find(name)?;
        let listener = listener.to_lowercase();
        let of_mechanism = mechanism
            .map(|mechanism| format!("listener.name.{listener}.{}.{name}", mechanism.to_lowercase()));
        let names = of_mechanism.into_iter().chain([format!("listener.name.{listener}.{name}")]);
        names.filter_map(|name| self.of_listeners.get(&name)).find_map(|text| setting.parse(text).ok())
    }

    /// All given settings by name.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.given.iter().map(|(name, value)| (*name, value.as_str()))
    }

    /// The value: what was given, by its own name or a synonym, else the default.
    pub fn get<T: FromValue>(&self, key: Key<T>) -> T {
        T::from_value(self.value(key.name())).expect("the type of a key is generated from its row")
    }

    /// A number that is never negative: what is below zero counts as zero.
    pub fn unsigned(&self, key: Key<i64>) -> u64 {
        u64::try_from(self.get(key)).unwrap_or(0)
    }

    /// `None` is Kafka's `null`.
    fn value(&self, name: &str) -> Option<Value> {
        let setting = Table::Server.find(name)?;
        let in_own_unit = |factor: i64, text: &str| {
            scaled(setting, factor, text).and_then(|text| setting.parse(&text).ok())
        };
        let given = |synonym: Synonym| in_own_unit(synonym.factor, self.given_by_name(synonym.name)?);
        let default =
            |synonym: Synonym| in_own_unit(synonym.factor, Table::Server.find(synonym.name)?.default?);
        synonyms_of(setting).find_map(given).or_else(|| synonyms_of(setting).find_map(default))
    }
}

/// The names under which a setting may be given, its own first.
pub(crate) fn synonyms_of(setting: &'static Setting) -> impl Iterator<Item = Synonym> {
    let own = [Synonym { name: setting.name, factor: 1 }];
    let others = server_synonyms(setting.name);
    let own = own.into_iter().filter(|_| others.is_empty());
    own.chain(others.iter().copied())
}

/// Converts `text` of a synonym to the unit of `setting`. A time that means "never" is not converted.
pub(crate) fn scaled(setting: &Setting, factor: i64, text: &str) -> Option<String> {
    if factor == 1 {
        return Some(text.to_owned());
    }
    let Some(Value::Integer(number)) = Value::read(Kind::Long, text) else { return None };
    // Any negative number of minutes or hours means that there is no limit.
    let product = if number < 0 { -1 } else { number.saturating_mul(factor) };
    setting.parse(&product.to_string()).ok().map(|_| product.to_string())
}

fn is_default(setting: &Setting, value: &Value) -> bool {
    match setting.default_value() {
        Some(default) => default == *value,
        None => matches!(value, Value::Text(text) if text.is_empty()),
    }
}

fn unsupported(setting: &'static Setting, value: &str, reason: &'static str) -> SettingError {
    let value = if setting.is_sensitive() { "[hidden]".to_owned() } else { ValueError::cut(value) };
    SettingError::Unsupported { name: setting.name, value, reason, default: setting.default }
}

/// Rejects quotes and similar characters that a shell or another format would remove, but that would be part of the
/// value here.
fn check_written(setting: &'static Setting, value: &str) -> Result<(), ValueError> {
    if setting.is_sensitive() {
        return Ok(());
    }
    let reject =
        |allowed: String| Err(ValueError { name: setting.name, value: ValueError::cut(value), allowed });
    if value.contains("${") {
        let variable = setting.name.to_ascii_uppercase().replace('.', "_");
        return reject(format!(
            "the value itself, as variables are not filled in here unless config.providers names their provider; \
             the variable KAFKA_{variable} sets it, too"
        ));
    }
    let is_quoted = |item: &str| {
        let ends = |quote: char| item.len() > 1 && item.starts_with(quote) && item.ends_with(quote);
        ends('"') || ends('\'')
    };
    let is_list = setting.kind == Kind::List;
    if is_quoted(value.trim()) || (is_list && value.split(',').any(|item| is_quoted(item.trim()))) {
        return reject("written without the quotes, which would be part of it".to_owned());
    }
    Ok(())
}

/// Whether each listener can have its own value, as in Kafka.
fn is_of_single_listeners(name: &str) -> bool {
    name.starts_with("ssl.") || name.starts_with("sasl.") || name == "connections.max.reauth.ms"
}

/// `listener.name.NAME.SETTING`, with or without a SASL mechanism before the setting.
fn setting_of_listener(name: &str) -> Option<&'static Setting> {
    let (_listener, rest) = name.strip_prefix("listener.name.")?.split_once('.')?;
    let with_mechanism = || rest.split_once('.').and_then(|(_mechanism, rest)| Table::Server.find(rest));
    Table::Server.find(rest).or_else(with_mechanism)
}

/// Returns help for a SCRAM setting of a listener that has dots in place of hyphens or underscores. That
/// happens with environment variables, in which every single underscore becomes a dot.
fn misspelled_scram(name: &str) -> Option<Elsewhere> {
    let meant = name
        .replace(".scram.sha.", ".scram-sha-")
        .replace(".sasl.ssl.scram", ".sasl_ssl.scram")
        .replace(".sasl.plaintext.scram", ".sasl_plaintext.scram");
    setting_of_listener(&meant)?;
    let variable = meant.replace('_', "__").replace('-', "___").replace('.', "_").to_uppercase();
    Some(Elsewhere::Instead(format!("is spelled {meant}, or as a variable KAFKA_{variable}")))
}

/// The known name for a misspelled `listener.name.NAME.SETTING`; the name of the listener stays the same.
fn nearest_of_listener(name: &str) -> Option<String> {
    const PREFIX: &str = "listener.name";
    let (listener, first_dot) = (name.match_indices('.').nth(1)?.0, name.match_indices('.').nth(2)?.0);
    let (prefix, rest) = (name.get(..listener)?, name.get(first_dot + 1..)?);
    nearest(prefix, std::iter::once(PREFIX))?;
    let listener = name.get(listener + 1..first_dot)?;
    let plain =
        Table::Server.nearest_with_edits(rest).map(|(edits, setting)| (edits, String::new(), setting));
    let with_mechanism = rest.split_once('.').and_then(|(mechanism, rest)| {
        let (edits, setting) = Table::Server.nearest_with_edits(rest)?;
        Some((edits, format!("{mechanism}."), setting))
    });
    let (_, mechanism, setting) = plain.into_iter().chain(with_mechanism).min_by_key(|(edits, ..)| *edits)?;
    Some(format!("{PREFIX}.{listener}.{mechanism}{setting}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys;

    #[test]
    fn given_values_are_checked_and_override_defaults() {
        let mut settings = ServerSettings::default();
        assert_eq!(settings.get(keys::NUM_PARTITIONS), 1);
        assert_eq!(settings.set("num.partitions", " 12 "), Ok(None));
        assert_eq!(settings.get(keys::NUM_PARTITIONS), 12);
        assert!(matches!(settings.set("num.partitions", "none"), Err(SettingError::BadValue(_))));
        assert_eq!(settings.get(keys::NUM_PARTITIONS), 12);
        assert_eq!(settings.missing(), ["controller.listener.names", "node.id", "process.roles"]);
    }

    #[test]
    fn other_units_count_where_the_finest_is_not_given() {
        let mut settings = ServerSettings::default();
        assert_eq!(settings.get(keys::LOG_RETENTION_MS), Some(604_800_000));
        settings.set("log.retention.hours", "2").unwrap();
        assert_eq!(settings.get(keys::LOG_RETENTION_MS), Some(7_200_000));
        settings.set("log.retention.minutes", "-1").unwrap();
        assert_eq!(settings.get(keys::LOG_RETENTION_MS), Some(-1));
        settings.set("log.retention.ms", "5").unwrap();
        assert_eq!(settings.get(keys::LOG_RETENTION_MS), Some(5));
        assert_eq!(settings.get(keys::LOG_DIRS), ["/tmp/klamm-logs"]);
        settings.set("log.dirs", "/a, /b").unwrap();
        assert_eq!(settings.get(keys::LOG_DIRS), ["/a", "/b"]);
    }

    #[test]
    fn settings_without_effect_are_reported_or_refused() {
        let mut settings = ServerSettings::default();
        let notice = settings.set("num.io.threads", "4").unwrap().unwrap();
        assert_eq!(notice.name, "num.io.threads");
        let error = settings.set("sasl.login.class", "a.B").unwrap_err();
        assert!(matches!(error, SettingError::Unsupported { name: "sasl.login.class", .. }), "{error}");
        assert_eq!(settings.set("sasl.login.class", ""), Ok(None));
        assert_eq!(settings.set("remote.log.storage.system.enable", "false"), Ok(None));
        let name = "sasl.oauthbearer.client.credentials.client.secret";
        let secret = settings.set(name, "hunter2").unwrap_err().to_string();
        assert!(!secret.contains("hunter2") && secret.contains(name), "{secret}");
        assert_eq!(settings.given_by_name(name), None);
    }

    #[test]
    fn unknown_names_get_the_nearest_known_one() {
        let mut settings = ServerSettings::default();
        let unknown = settings.set("num.partition", "3").unwrap_err();
        let passes = "; klamm.unknown.settings=warn lets unknown names pass";
        assert_eq!(
            unknown.to_string(),
            format!("there is no setting num.partition, did you mean num.partitions?{passes}")
        );
        assert_eq!(
            settings.set("nothing.like.it.at.all", "3").unwrap_err().to_string(),
            format!("there is no setting nothing.like.it.at.all{passes}")
        );
        for (misspelt, meant) in [
            ("sasl.enabled.mechanism", "sasl.enabled.mechanisms"),
            ("sasl.mechanisms.inter.broker.protocol", "sasl.mechanism.inter.broker.protocol"),
            ("listener.name.client.num.network.thread", "listener.name.client.num.network.threads"),
            ("listener.name.client.plain.sasl.jaas.confg", "listener.name.client.plain.sasl.jaas.config"),
            ("listner.name.client.ssl.client.auth", "listener.name.client.ssl.client.auth"),
            ("listener.names.a.ssl.client.auht", "listener.name.a.ssl.client.auth"),
        ] {
            let error = settings.set(misspelt, "3").unwrap_err().to_string();
            assert_eq!(error, format!("there is no setting {misspelt}, did you mean {meant}?{passes}"));
        }
        let error = settings.set("listener.name.client.nothing.like.it", "3").unwrap_err().to_string();
        assert_eq!(error, format!("there is no setting listener.name.client.nothing.like.it{passes}"));
        assert!(settings.set("listener.name.client.sasl.login.class", "a.B").is_err());
        assert_eq!(settings.set("listener.name.client.plain.sasl.jaas.config", "x"), Ok(None));
        assert!(settings.set("listener.name.client.num.network.threads", "3").unwrap().is_some());
    }

    #[test]
    fn removed_and_foreign_names_get_help() {
        let mut settings = ServerSettings::default();
        for (name, part) in [
            ("zookeeper.connect", "controller.quorum.voters"),
            ("inter.broker.protocol.version", "removed in Kafka 4.0"),
            ("confluent.license.topic.replication.factor", "Confluent"),
            ("bootstrap.servers", "a client setting"),
        ] {
            let notice = settings.set(name, "x").unwrap().unwrap();
            assert!(notice.name == name && notice.reason.contains(part), "{notice:?}");
        }
        for (name, part) in [
            ("port", "set the address in listeners"),
            ("retention.ms", "use log.retention.ms"),
            ("cluster.id", "klamm.cluster.id"),
            ("listener.name.sasl.ssl.scram.sha.256.sasl.jaas.config", "_SASL__SSL_SCRAM___SHA___256_SASL_"),
        ] {
            let error = settings.set(name, "1").unwrap_err().to_string();
            assert!(error.starts_with(name) && error.contains(part), "{error}");
        }
    }

    #[test]
    fn quotes_and_variables_are_no_part_of_a_value() {
        let mut settings = ServerSettings::default();
        for (name, value, part) in [
            ("log.dirs", "\"/data\"", "without the quotes"),
            ("log.dirs", "/a, '/b'", "without the quotes"),
            ("num.partitions", "'3'", "without the quotes"),
            ("broker.rack", "${RACK}", "the variable KAFKA_BROKER_RACK sets it, too"),
            ("log.dirs", "/data/${env:HOSTNAME}", "variables are not filled in"),
        ] {
            let error = settings.set(name, value).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{name} cannot be ")) && error.contains(part), "{error}");
        }
        assert_eq!(settings, ServerSettings::default());
    }

    #[test]
    fn a_value_with_a_unit_is_kept_as_a_plain_number() {
        let mut settings = ServerSettings::default();
        settings.set("log.retention.ms", "7d").unwrap();
        assert_eq!(settings.given(keys::LOG_RETENTION_MS), Some("604800000"));
        let error = settings.set("log.retention.ms", "6M").unwrap_err().to_string();
        let expected = "log.retention.ms cannot be \"6M\": it must be at least 1, or -1, in milliseconds; its unit is \
                        not known, and months and years must be written in days";
        assert_eq!(error, expected);
        // The API's values are stored as they come, and Kafka's tools read them.
        let error = Table::Topic.find("retention.ms").unwrap().parse("7d").unwrap_err().to_string();
        assert!(error.ends_with("without a unit: 604800000"), "{error}");
    }
}
