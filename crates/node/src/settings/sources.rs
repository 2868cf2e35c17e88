//! Reads settings from a file, the environment and the command line.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use klamm_config::{
    Notice, ServerSettings, Setting, SettingError, Table, ValueError, Variable, read_variable, unescape_value,
};
use klamm_security::Secret;
use klamm_security::settings::{ConfigProviders, ProviderError, Writers, read_property_file, read_text};

use crate::settings::container_host::Mounts;
use crate::settings::error::ConfigError;
use crate::settings::images::{Container, is_for_bitnami, reason_to_ignore_log_dir};
use crate::settings::origin::Origin;

/// Variables of the container image, each with the names of one setting. The variable gives the first name a
/// value, unless another source has set any of the names.
const DEFAULTS: [(&str, &[&str]); 2] =
    [("KLAMM_DATA_DIR", &["log.dirs", "log.dir"]), ("KLAMM_OPEN_LISTENERS", &["klamm.open.listeners"])];

/// The image's variable with the id for new clusters that are given none.
const DEFAULT_CLUSTER_ID: &str = "KLAMM_DEFAULT_CLUSTER_ID";

/// Where the Apache image has key stores and the files with their passwords.
const SECRETS_DIR: &str = "/etc/kafka/secrets";
/// The only variable whose empty value has a meaning.
const HOST_VERIFICATION: &str = "KAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM";

/// The sources of settings; each takes precedence over those before it.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// A file in the format of `server.properties`.
    pub file: Option<PathBuf>,
    /// The file to read if neither `file` nor a variable has any setting. Only container images give it, so it
    /// also turns on the defaults of other images.
    pub fallback: Option<PathBuf>,
    /// Environment variables. Only `CLUSTER_ID`, `KLAMM_DATA_DIR`, `KLAMM_OPEN_LISTENERS` and those that start with
    /// `KAFKA_` give settings, unless they are empty. A provider in `config.providers` may read any of them.
    pub variables: Vec<(String, String)>,
    /// `name=value` from the command line.
    pub overrides: Vec<String>,
    /// Whether a value that comes from another file may be missing, for a check before that file exists.
    pub may_lack_files: bool,
}

/// Settings that were read and checked one by one.
#[derive(Clone, Debug, Default)]
pub struct LoadedSettings {
    pub settings: ServerSettings,
    /// Settings that were accepted and have no effect.
    pub notices: Vec<(Origin, Notice)>,
    /// Names that are not settings of this node and were allowed.
    pub unknown: Vec<(Origin, Notice)>,
    /// The JAAS file that `KAFKA_OPTS` names.
    pub(crate) jaas_file: Option<PathBuf>,
    /// The value of `KLAMM_DEFAULT_CLUSTER_ID`.
    pub(crate) default_cluster_id: Option<String>,
    /// The users of `KAFKA_CLIENT_USERS`, with their passwords.
    pub(crate) first_users: Vec<(String, Secret)>,
    /// Whether the node was made a cluster of its own, because its settings name no quorum.
    pub(crate) is_alone: bool,
    origins: BTreeMap<String, Origin>,
}

/// One setting as it was written.
struct Written {
    origin: Origin,
    name: String,
    value: String,
}

impl Written {
    fn in_variable(variable: &str, name: &str, value: &str) -> Self {
        let origin = Origin::Variable(variable.to_owned());
        Self { origin, name: name.to_owned(), value: value.to_owned() }
    }
}

impl Sources {
    /// Reads all sources and validates each setting by itself.
    ///
    /// # Errors
    /// All invalid settings in their order, or an error of the file.
    pub fn load(&self) -> Result<LoadedSettings, Vec<ConfigError>> {
        let mut written = Vec::new();
        let mut loaded = LoadedSettings::default();
        let mut errors = Vec::new();
        let variables = self.variables.iter();
        let mut variables: Vec<_> =
            variables.filter(|(name, value)| !value.is_empty() || name == HOST_VERIFICATION).collect();
        // As in Bitnami's image, KAFKA_X takes precedence over KAFKA_CFG_X, and CLUSTER_ID over
        // KAFKA_KRAFT_CLUSTER_ID.
        let is_of_bitnami = |name: &str| name.starts_with("KAFKA_CFG_") || name == "KAFKA_KRAFT_CLUSTER_ID";
        variables.sort_unstable_by_key(|(name, _)| (!is_of_bitnami(name), name));
        let file =
            self.file.as_ref().or(self.fallback.as_ref().filter(|_| !self.has_settings_in_variables()));
        if let Some(path) = file {
            written.extend(read_file(path).map_err(|error| vec![error])?);
        }
        for (variable, value) in variables {
            match read_variable(variable, value) {
                Variable::Property(name) => {
                    // The Apache image copies values into a properties file, where escapes are resolved.
                    let unescaped = unescape_value(value).filter(|_| !name.starts_with("klamm."));
                    written.push(Written::in_variable(variable, &name, unescaped.as_ref().unwrap_or(value)));
                }
                Variable::SecretPath(name) => {
                    let path = Path::new(SECRETS_DIR).join(value);
                    written.push(Written::in_variable(variable, name, &path.to_string_lossy()));
                }
                Variable::SecretContent(name) => {
                    let path = Path::new(SECRETS_DIR).join(value);
                    match read_text(&path, Writers::Any) {
                        Ok(content) => written.push(Written::in_variable(variable, name, &content)),
                        Err(error) => errors.push(error.into()),
                    }
                }
                Variable::JaasFile(path) => loaded.jaas_file = Some(path.into()),
                Variable::Idle(reason) => {
                    loaded.notices.push((Origin::Variable(variable.clone()), Notice::new(variable, reason)));
                }
                Variable::Foreign => {}
            }
        }
        for text in &self.overrides {
            written.push(read_override(text).map_err(|error| vec![error])?);
        }
        self.drop_log_dir_of_bitnami(&mut written, &mut loaded);
        for (variable, names) in DEFAULTS {
            let is_given = written.iter().any(|one| names.contains(&one.name.as_str()));
            let default = self.variables.iter().find(|(name, _)| name == variable).filter(|_| !is_given);
            if let Some(((_, value), name)) = default.zip(names.first()) {
                written.push(Written::in_variable(variable, name, value));
            }
        }
        errors.extend(self.add_implied(&mut written, &mut loaded).err());
        errors.extend(loaded.check(written, &self.variables));
        if self.may_lack_files {
            loaded.jaas_file = None;
            errors.retain(|error| !error.is_of_other_file());
        }
        if errors.is_empty() { Ok(loaded) } else { Err(errors) }
    }

    /// Leaves out the variables whose setting the file has too.
    pub fn preferring_file(mut self) -> Result<Self, ConfigError> {
        let in_file = self.file.as_deref().map(read_file).transpose()?.unwrap_or_default();
        self.variables.retain(|(variable, value)| match read_variable(variable, value) {
            Variable::Property(name) => in_file.iter().all(|one| one.name != name),
            _ => true,
        });
        Ok(self)
    }

    /// Drops `KAFKA_LOG_DIR` if it is meant for the files of Log4j, as in Bitnami's image.
    fn drop_log_dir_of_bitnami(&self, written: &mut Vec<Written>, loaded: &mut LoadedSettings) {
        let Some((_, data_dir)) = self.variables.iter().find(|(name, _)| name == "KLAMM_DATA_DIR") else {
            return;
        };
        if self.fallback.is_none() || !is_for_bitnami(&self.variables) {
            return;
        }
        written.retain(|one| {
            if one.name == "log.dir"
                && matches!(one.origin, Origin::Variable(_))
                && let Some(reason) = reason_to_ignore_log_dir(&one.value, data_dir, &Mounts::read())
            {
                loaded.unknown.push((one.origin.clone(), Notice::new(&one.name, reason)));
                return false;
            }
            true
        });
    }

    /// Adds what the start scripts of other images would derive.
    fn add_implied(
        &self,
        written: &mut Vec<Written>,
        loaded: &mut LoadedSettings,
    ) -> Result<(), ConfigError> {
        let default_id =
            self.variables.iter().find(|(name, value)| name == DEFAULT_CLUSTER_ID && !value.is_empty());
        loaded.default_cluster_id = default_id.map(|(_, id)| id.clone());
        if self.fallback.is_none() {
            return Ok(());
        }
        let given = written.iter().map(|one| (one.name.as_str(), one.value.as_str())).collect();
        let container = Container {
            given,
            variables: &self.variables,
            has_file: self.file.is_some(),
            uses_fallback: self.file.is_none() && !self.has_settings_in_variables(),
        };
        let implied = container.implied()?;
        for (name, value) in implied.settings {
            let origin = written.iter().rfind(|one| one.name == name).map(|one| one.origin.clone());
            written.push(Written { origin: origin.unwrap_or(Origin::Default), name, value });
        }
        loaded.first_users = implied.users;
        loaded.is_alone = implied.is_alone;
        loaded.default_cluster_id.take_if(|_| implied.needs_own_cluster_id);
        Ok(())
    }

    /// Whether variables configure the node. The cluster id alone does not.
    fn has_settings_in_variables(&self) -> bool {
        let gives = |(variable, value): &(String, String)| match read_variable(variable, value) {
            Variable::Property(name) => name != "klamm.cluster.id" && !value.is_empty() && is_setting(&name),
            Variable::SecretPath(_) | Variable::SecretContent(_) => !value.is_empty(),
            Variable::JaasFile(_) | Variable::Idle(_) | Variable::Foreign => false,
        };
        self.variables.iter().any(gives)
    }
}

/// Whether a node has a setting of this name, or it is a misspelled one.
fn is_setting(name: &str) -> bool {
    match ServerSettings::default().set(name, "") {
        Err(SettingError::Unknown { nearest, .. }) => nearest.is_some(),
        Err(SettingError::Elsewhere { .. }) => false,
        Err(SettingError::BadValue(_) | SettingError::Unsupported { .. }) => true,
        Ok(_) => is_known(name),
    }
}

fn is_known(name: &str) -> bool {
    Table::Server.find(name).is_some() || name.starts_with("listener.name.")
}

/// The variables of this process with a text as their value.
///
/// # Errors
/// The variable of a setting has a value that is not UTF-8.
pub fn environment() -> Result<Vec<(String, String)>, ConfigError> {
    let mut variables = Vec::new();
    for (name, value) in std::env::vars_os() {
        let Ok(name) = name.into_string() else { continue };
        match value.into_string() {
            Ok(value) => variables.push((name, value)),
            Err(_) => match read_variable(&name, "") {
                Variable::Property(property) if is_setting(&property) => {
                    return Err(ConfigError::VariableNoText { variable: name });
                }
                _ => {}
            },
        }
    }
    Ok(variables)
}

fn read_override(text: &str) -> Result<Written, ConfigError> {
    let named = text.split_once('=').map(|(name, value)| (name.trim(), value));
    let Some((name, value)) = named.filter(|(name, _)| !name.is_empty()) else {
        return Err(ConfigError::Override { text: text.chars().take(ValueError::TEXT_LEN_MAX).collect() });
    };
    Ok(Written { origin: Origin::CommandLine, name: name.to_owned(), value: value.to_owned() })
}

fn read_file(path: &Path) -> Result<Vec<Written>, ConfigError> {
    let written = read_property_file(path, Writers::Restricted)?.into_iter().map(|property| Written {
        origin: Origin::File { path: path.to_owned(), line: property.line },
        name: property.name,
        value: property.value,
    });
    Ok(written.collect())
}

impl LoadedSettings {
    /// Adds the settings. If a name occurs more than once, the last value applies.
    fn check(&mut self, written: Vec<Written>, variables: &[(String, String)]) -> Vec<ConfigError> {
        let lets_unknown_pass = written
            .iter()
            .rfind(|one| one.name == "klamm.unknown.settings")
            .is_some_and(|one| one.value.trim() == "warn");
        // Validate only effective values: a variable may correct a value in the file.
        let mut last: BTreeMap<String, usize> = BTreeMap::new();
        for (at, one) in written.iter().enumerate() {
            last.insert(one.name.clone(), at);
        }
        let holding = written.into_iter().enumerate().filter(|(at, one)| last.get(&one.name) == Some(at));
        let holding: Vec<Written> = holding.map(|(_, one)| one).collect();
        let find = |name: &str| holding.iter().find(|one| one.name == name);
        let providers =
            match ConfigProviders::new(|name| Some(find(name)?.value.trim()), variables, Writers::Restricted)
            {
                Ok(providers) => providers,
                Err((name, source)) => {
                    let origin =
                        find(&name).or_else(|| find("config.providers")).map(|one| one.origin.clone());
                    return vec![ConfigError::Provider {
                        origin: origin.unwrap_or(Origin::Default),
                        name,
                        source: source.into(),
                    }];
                }
            };
        let mut errors = Vec::new();
        for Written { origin, name, value } in holding {
            if providers.is_option(&name) {
                continue;
            }
            let outcome = match self.set(&name, &value, &providers) {
                Ok(outcome) => outcome,
                Err(source) => {
                    errors.push(ConfigError::Provider { origin, name, source: source.into() });
                    continue;
                }
            };
            let is_variable = matches!(origin, Origin::Variable(_));
            match outcome {
                Ok(None) => {}
                Ok(Some(notice)) if is_known(&name) => self.notices.push((origin.clone(), notice)),
                Ok(Some(notice)) => self.unknown.push((origin.clone(), notice)),
                // An unknown variable that resembles no setting may be meant for another program.
                Err(SettingError::Unknown { nearest, .. })
                    if lets_unknown_pass || (is_variable && nearest.is_none()) =>
                {
                    self.unknown.push((origin.clone(), Notice::new(&name, "is no setting of a node")));
                }
                // No other program has variables for a listener, so those are misspelled.
                Err(SettingError::Elsewhere { name, help })
                    if lets_unknown_pass || (is_variable && !name.starts_with("listener.name.")) =>
                {
                    self.unknown.push((origin.clone(), Notice { name, reason: help.into() }));
                }
                Err(source) => errors.push(ConfigError::Setting { origin: origin.clone(), source }),
            }
            self.origins.insert(name, origin);
        }
        errors
    }

    /// Fills in the references in a value, and adds the setting. No error has a part of what was filled in.
    fn set(
        &mut self,
        name: &str,
        value: &str,
        providers: &ConfigProviders<'_>,
    ) -> Result<Result<Option<Notice>, SettingError>, ProviderError> {
        let filled = if is_known(name) { providers.fill(value)? } else { None };
        let Some(filled) = filled else { return Ok(self.settings.set(name, value)) };
        self.settings.hide(name);
        match self.settings.set(name, &filled) {
            Err(SettingError::BadValue(error)) => {
                // The text in the error may quote the value in another unit.
                let allowed = Table::Server.find(error.name).map(Setting::allowed_text).unwrap_or_default();
                Err(ProviderError::BadValue { allowed })
            }
            Err(SettingError::Unsupported { reason, .. }) => {
                Err(ProviderError::BadValue { allowed: format!("the default, since {reason}") })
            }
            outcome => Ok(outcome),
        }
    }

    /// The source of a setting.
    pub fn origin(&self, name: &str) -> Origin {
        self.origins.get(name).cloned().unwrap_or(Origin::Default)
    }

    /// The problem of one setting, with the place where it was written.
    pub(crate) fn unfit(&self, setting: impl Into<&'static str>, problem: impl Into<String>) -> ConfigError {
        let name = setting.into();
        // The problem may quote the value, unless that is a password.
        let is_password = Table::Server.find(name).is_some_and(Setting::is_sensitive);
        let problem = if self.settings.is_hidden(name) && !is_password {
            "cannot have the value of its reference; write the value itself to see why".to_owned()
        } else {
            problem.into()
        };
        ConfigError::Unfit { name, origin: self.origin(name), problem }
    }
}

#[cfg(test)]
mod tests {
    use klamm_config::keys;
    use klamm_security::settings::FileError;

    use super::*;

    fn file(text: &str) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        file
    }

    fn pairs<const N: usize>(pairs: [(&str, &str); N]) -> Vec<(String, String)> {
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    #[test]
    fn later_sources_win() {
        let file = file("num.partitions=2\nnode.id=1\nlog.retention.hours=3\n");
        let sources = Sources {
            file: Some(file.path().to_owned()),
            variables: pairs([
                ("KAFKA_NUM_PARTITIONS", "3"),
                ("KAFKA_NODE_ID", "2"),
                ("KAFKA_CFG_NODE_ID", "5"),
                ("KAFKA_KRAFT_CLUSTER_ID", "y"),
                ("CLUSTER_ID", "x"),
                ("HOME", "/"),
            ]),
            overrides: vec!["num.partitions=4".to_owned()],
            ..Sources::default()
        };
        let loaded = sources.load().unwrap();
        assert_eq!(loaded.settings.get(keys::NUM_PARTITIONS), 4);
        assert_eq!(loaded.settings.get(keys::NODE_ID), Some(2));
        assert_eq!(loaded.settings.get(keys::KLAMM_CLUSTER_ID).as_deref(), Some("x"));
        assert_eq!(loaded.origin("num.partitions"), Origin::CommandLine);
        assert_eq!(
            loaded.origin("log.retention.hours"),
            Origin::File { path: file.path().to_owned(), line: 3 }
        );
        assert_eq!(loaded.origin("process.roles"), Origin::Default);
    }

    #[test]
    fn every_invalid_setting_is_reported_with_its_source() {
        let file = file("# first\nnum.partitions=none\n\nnode.idd=1\nnum.io.threads=3\n");
        let sources = Sources { file: Some(file.path().to_owned()), ..Sources::default() };
        let errors: Vec<String> = sources.load().unwrap_err().iter().map(ToString::to_string).collect();
        let place = file.path().display();
        assert_eq!(
            errors,
            [
                format!("{place} line 2: num.partitions cannot be \"none\": it must be from 1 to 2147483647"),
                format!(
                    "{place} line 4: there is no setting node.idd, did you mean node.id?; klamm.unknown.settings=warn \
                     lets unknown names pass"
                ),
            ]
        );
    }

    #[test]
    fn unknown_settings_can_be_allowed() {
        let sources = Sources {
            overrides: vec!["no.such=1".to_owned(), "klamm.unknown.settings=warn".to_owned()],
            ..Sources::default()
        };
        let loaded = sources.load().unwrap();
        assert_eq!(loaded.unknown.len(), 1);
        assert_eq!(loaded.unknown[0].1.name, "no.such");
    }

    #[test]
    fn errors_come_in_the_order_of_lines() {
        let file = file("num.partitions=none\nbroker.rack=r\nlog.retention.ms=6M\nadvertised.listners=x\n");
        let variables = pairs([("KAFKA_NODE_ID", "x"), ("KAFKA_LOG_DIRS", "${X}")]);
        let overrides = vec!["compression.type=rar".to_owned()];
        let sources =
            Sources { file: Some(file.path().to_owned()), variables, overrides, ..Sources::default() };
        let errors: Vec<String> = sources.load().unwrap_err().iter().map(ToString::to_string).collect();
        let places = ["line 1:", "line 3:", "line 4:", "KAFKA_LOG_DIRS:", "KAFKA_NODE_ID:", "--override:"];
        assert_eq!(errors.len(), places.len(), "{errors:?}");
        for (error, place) in errors.iter().zip(places) {
            assert!(error.contains(place), "{place} is not in: {error}");
        }
    }

    #[test]
    fn variables_that_were_not_meant_for_a_node_do_not_stop_it() {
        let variables = pairs([
            ("KAFKA_BROKERS", "kafka:9092"),
            ("KAFKA_TOPIC", "orders"),
            ("KAFKA_HEAP_OPTS", "-Xmx1g"),
            ("KAFKA_BOOTSTRAP_SERVERS", "kafka:9092"),
            ("KAFKA_CLUSTER_ID", "x"),
            ("KAFKA_HOST_NAME", "h"),
            ("KAFKA_UI_SERVICE_HOST", "10.0.0.1"),
            ("KAFKA_UI_PORT", "tcp://10.0.0.1:80"),
            ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
            ("KAFKA_NUM_PARTITIONS", ""),
            ("KAFKA_ZOOKEEPER_CONNECT", "z:2181"),
        ]);
        let loaded = Sources { variables, ..Sources::default() }.load().unwrap();
        assert_eq!(loaded.settings, ServerSettings::default());
        let names: Vec<&str> = loaded.unknown.iter().map(|(_, notice)| notice.name.as_str()).collect();
        let unknown =
            ["bootstrap.servers", "brokers", "cluster.id", "host.name", "topic", "zookeeper.connect"];
        assert_eq!(names, unknown);
    }

    #[test]
    fn a_variable_that_was_meant_for_a_node_stops_it_with_the_right_name() {
        for (variable, part) in [
            ("KAFKA_NUM_PARTITION", "did you mean num.partitions?; klamm.unknown.settings=warn"),
            ("KAFKA_CFG_NODE_IDD", "did you mean node.id?"),
        ] {
            let sources = Sources { variables: pairs([(variable, "1")]), ..Sources::default() };
            let error = sources.load().unwrap_err()[0].to_string();
            assert!(error.starts_with(&format!("variable {variable}: ")) && error.contains(part), "{error}");
        }
    }

    #[test]
    fn the_fallback_holds_until_a_setting_of_a_node_is_given() {
        let fallback = file("num.partitions=7\n");
        let partitions = |variable: &str, value: &str| {
            let variables = pairs([(variable, value)]);
            let fallback = Some(fallback.path().to_owned());
            Sources { fallback, variables, ..Sources::default() }
                .load()
                .unwrap()
                .settings
                .get(keys::NUM_PARTITIONS)
        };
        for (variable, value) in [("KAFKA_BROKERS", "x"), ("CLUSTER_ID", "x"), ("KAFKA_NODE_ID", "")] {
            assert_eq!(partitions(variable, value), 7, "{variable}");
        }
        assert_eq!(partitions("KAFKA_NODE_ID", "1"), 1);
    }

    #[test]
    fn an_image_says_where_records_go_unless_a_setting_does() {
        let dirs = |overrides: &[&str]| {
            let variables = pairs([("KLAMM_DATA_DIR", "/var/lib/klamm"), ("KAFKA_NODE_ID", "1")]);
            let overrides = overrides.iter().map(|text| (*text).to_owned()).collect();
            Sources { variables, overrides, ..Sources::default() }
                .load()
                .unwrap()
                .settings
                .get(keys::LOG_DIRS)
        };
        assert_eq!(dirs(&[]), ["/var/lib/klamm"]);
        assert_eq!(dirs(&["log.dir=/a"]), ["/a"]);
        assert_eq!(dirs(&["log.dirs=/b"]), ["/b"]);
    }

    #[test]
    fn variables_for_stores_and_logins_count_as_in_the_apache_image() {
        let password = file("store secret\n");
        let variables = pairs([
            ("KAFKA_SSL_KEYSTORE_FILENAME", "node.jks"),
            ("KAFKA_SSL_KEYSTORE_CREDENTIALS", password.path().to_str().unwrap()),
            ("KAFKA_SSL_PRINCIPAL_MAPPING_RULES", r"RULE:(\\w+)/$1/"),
            (HOST_VERIFICATION, ""),
            ("KAFKA_OPTS", "-Xss1m -Djava.security.auth.login.config=/etc/jaas.conf"),
            ("KLAMM_OPEN_LISTENERS", "allow"),
        ]);
        let loaded = Sources { variables, ..Sources::default() }.load().unwrap();
        for (name, value) in [
            ("ssl.keystore.location", "/etc/kafka/secrets/node.jks"),
            ("ssl.keystore.password", "store secret"),
            ("ssl.principal.mapping.rules", r"RULE:(\w+)/$1/"),
            ("ssl.endpoint.identification.algorithm", ""),
            ("klamm.open.listeners", "allow"),
        ] {
            assert_eq!(loaded.settings.given_by_name(name), Some(value));
        }
        assert_eq!(loaded.jaas_file, Some("/etc/jaas.conf".into()));
    }

    #[test]
    fn a_file_is_read_as_editors_save_it() {
        let clean = "# Größe\nnode.id=5\nbroker.rack=Zürich\n";
        let utf_16: Vec<u8> = format!("\u{feff}{clean}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let latin = b"# Gr\xf6\xdfe\nnode.id=5\nbroker.rack=Z\\u00fcrich\n".to_vec();
        for bytes in [
            clean.as_bytes().to_vec(),
            format!("\u{feff}{clean}").into_bytes(),
            clean.replace('\n', "\r\n").into_bytes(),
            utf_16,
            latin,
        ] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), bytes).unwrap();
            let loaded = Sources { file: Some(file.path().to_owned()), ..Sources::default() }.load().unwrap();
            assert_eq!(loaded.settings.get(keys::NODE_ID), Some(5));
            assert_eq!(loaded.settings.get(keys::BROKER_RACK).as_deref(), Some("Zürich"));
        }
    }

    #[test]
    fn a_variable_for_java_is_reported_without_its_value() {
        let variables = pairs([("KAFKA_HEAP_OPTS", "-Xmx1g"), ("KAFKA_NODE_ID", "1"), ("PATH", "/bin")]);
        let loaded = Sources { variables, ..Sources::default() }.load().unwrap();
        let [(origin, notice)] = &loaded.notices[..] else { panic!("{:?}", loaded.notices) };
        assert_eq!(origin, &Origin::Variable("KAFKA_HEAP_OPTS".to_owned()));
        assert!(notice.name == "KAFKA_HEAP_OPTS" && notice.reason.contains("no JVM"), "{notice:?}");
    }

    #[test]
    fn an_override_needs_a_name_and_a_value() {
        for text in ["num.partitions", "=x", " = x", ""] {
            let sources = Sources { overrides: vec![text.to_owned()], ..Sources::default() };
            let error = sources.load().unwrap_err()[0].to_string();
            assert_eq!(error, format!("--override {text:?} must be name=value"));
        }
    }

    #[test]
    fn files_that_are_none_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let errors = Sources { file: Some(dir.path().to_owned()), ..Sources::default() }.load().unwrap_err();
        let place = dir.path().display();
        assert_eq!(errors[0].to_string(), format!("{place} is a directory; name the file in it"));

        let missing = Sources { file: Some("/no/such/file".into()), ..Sources::default() };
        assert!(matches!(missing.load().unwrap_err()[..], [ConfigError::File(FileError::Read { .. })]));
        let bad = file("a=\\u00");
        let bad = Sources { file: Some(bad.path().to_owned()), ..Sources::default() };
        assert!(matches!(bad.load().unwrap_err()[..], [ConfigError::File(FileError::Format { .. })]));
        let no_value = Sources { overrides: vec!["num.partitions".to_owned()], ..Sources::default() };
        assert!(matches!(no_value.load().unwrap_err()[..], [ConfigError::Override { .. }]));
    }

    #[cfg(unix)]
    #[test]
    fn a_file_that_all_users_can_write_is_refused() {
        use std::os::unix::fs::PermissionsExt as _;
        let file = file("node.id=1\n");
        std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(0o666)).unwrap();
        let sources = Sources { file: Some(file.path().to_owned()), ..Sources::default() };
        assert!(matches!(
            sources.load().unwrap_err()[..],
            [ConfigError::File(FileError::WritableByAll { .. })]
        ));
    }
}

#[cfg(test)]
#[path = "sources_providers_test.rs"]
mod provider_tests;
