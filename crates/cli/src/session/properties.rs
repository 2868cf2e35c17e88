//! The properties of Kafka's clients, from a file and from arguments.

use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use klamm_client::{ClientOptions, ClientSecurity};
use klamm_config::units::plain_value;
use klamm_config::{Variable, read_variable};
use klamm_security::settings::{ConfigProviders, Writers, read_property_file};

use crate::exit::Failure;

const TRUST_STORE: &str = "ssl.truststore.location";
const HINT: &str = "the properties are those of Kafka's own tools";

/// The properties of a file, in its order.
pub(crate) fn read_file(path: &Path) -> Result<Vec<(String, String)>, Failure> {
    let properties = read_property_file(path, Writers::Any)?;
    Ok(properties.into_iter().map(|property| (property.name, property.value)).collect())
}

/// The properties that no part of the program has taken yet. What is left in the end is [reported](Self::unused).
#[derive(Default)]
pub(crate) struct ClientProperties {
    left: BTreeMap<String, String>,
    /// The start of error messages: the name of the file.
    place: String,
}

impl ClientProperties {
    /// The properties of a file and of arguments, which take precedence, with their references filled in.
    pub(crate) fn read(file: Option<&Path>, arguments: &[(String, String)]) -> Result<Self, Failure> {
        let mut written: BTreeMap<_, _> = file.map(read_file).transpose()?.into_iter().flatten().collect();
        written.extend(arguments.iter().cloned());
        let place = file.filter(|_| arguments.is_empty()).map(|path| format!("{}: ", path.display()));
        let mut properties = Self { left: BTreeMap::new(), place: place.unwrap_or_default() };
        let text = |(name, value): (_, _)| Some((into_text(name)?, into_text(value)?));
        let variables: Vec<_> = env::vars_os().filter_map(text).collect();
        let providers =
            ConfigProviders::new(|name| Some(written.get(name)?.trim()), &variables, Writers::Any)
                .map_err(|(name, error)| properties.invalid(&format!("{name} {error}")))?;
        for (name, value) in &written {
            if name == "config.providers" || providers.is_option(name) {
                continue;
            }
            let filled =
                providers.fill(value).map_err(|error| properties.invalid(&format!("{name} {error}")))?;
            properties.set(name, filled.as_ref().unwrap_or(value));
        }
        Ok(properties)
    }

    /// Replaces a property. Kafka's clients ignore spaces around every value.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.left.insert(name.to_owned(), plain_value(name, value.trim()));
    }

    /// Takes a property. An empty one is none.
    pub(crate) fn text(&mut self, name: &str) -> Option<String> {
        self.left.remove(name).filter(|text| !text.is_empty())
    }

    /// Takes a property, also an empty one.
    pub(crate) fn raw(&mut self, name: &str) -> Option<String> {
        self.left.remove(name)
    }

    /// Takes a property and parses it. `expected` describes the valid values.
    pub(crate) fn parsed<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        let Some(text) = self.text(name) else { return Ok(None) };
        parse(&text).map(Some).ok_or_else(|| self.invalid(&format!("{name} must be {expected}, not {text}")))
    }

    pub(crate) fn number<T: FromStr>(&mut self, name: &str) -> Result<Option<T>, Failure> {
        let parse = |text: &str| text.parse().ok().filter(|_| !text.starts_with('-'));
        self.parsed(name, "a whole number from 0 on", parse)
    }

    /// Takes a duration in milliseconds. Larger values, such as the largest number for "no limit", are capped
    /// at 49 days.
    pub(crate) fn millis(&mut self, name: &str) -> Result<Option<Duration>, Failure> {
        Ok(self.number(name)?.map(|millis: u64| Duration::from_millis(millis.min(u32::MAX.into()))))
    }

    pub(crate) fn switch(&mut self, name: &str) -> Result<Option<bool>, Failure> {
        self.parsed(name, "true or false", |text| text.to_lowercase().parse().ok())
    }

    /// Takes a property that has no effect, if it asks for what happens anyway.
    pub(crate) fn accept(&mut self, name: &str, is_met: impl FnOnce(&str) -> bool) {
        if self.left.get(name).is_some_and(|value| is_met(value)) {
            self.left.remove(name);
        }
    }

    /// Takes the properties of TLS and of the login. `users_log_in` leaves out the login, for a program whose
    /// users log in with their own credentials.
    pub(crate) fn security(&mut self, users_log_in: bool) -> Result<ClientSecurity, Failure> {
        let mut all: Vec<_> = self.left.clone().into_iter().collect();
        let is_given = |name: &str| self.left.get(name).is_some_and(|value| !value.is_empty());
        if !is_given(TRUST_STORE) && !is_given("ssl.truststore.certificates") {
            // Java's clients then trust the authorities that are installed.
            let of_system = openssl_probe::probe().cert_file.or_else(klamm_os::unusual_trust_store);
            all.extend(of_system.map(|path| (TRUST_STORE.to_owned(), path.to_string_lossy().into_owned())));
        }
        let security = if users_log_in {
            ClientSecurity::for_logins(&all)
        } else {
            ClientSecurity::from_sources(&all, jaas_file().as_deref())
        };
        let security = security.map_err(|reason| self.invalid(&reason))?;
        self.left.retain(|name, _| !security.uses(name));
        Ok(security)
    }

    /// Takes the properties that all of Kafka's clients have.
    pub(crate) fn connection(&mut self, defaults: ClientOptions) -> Result<ClientOptions, Failure> {
        let connect_timeout = self.millis("socket.connection.setup.timeout.ms")?;
        let retry_backoff = self.millis("retry.backoff.ms")?.unwrap_or(defaults.retry_backoff);
        let retry_backoff_max = self.millis("retry.backoff.max.ms")?;
        Ok(ClientOptions {
            client_id: self.text("client.id").unwrap_or(defaults.client_id),
            connect_timeout: connect_timeout.unwrap_or(defaults.connect_timeout),
            metadata_timeout: connect_timeout.unwrap_or(defaults.metadata_timeout),
            request_timeout: self.millis("request.timeout.ms")?.unwrap_or(defaults.request_timeout),
            retry_backoff,
            retry_backoff_max: retry_backoff_max.unwrap_or(defaults.retry_backoff_max.max(retry_backoff)),
            security: self.security(false)?,
            ..defaults
        })
    }

    /// The names of the properties that are left.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.left.keys().map(String::as_str)
    }

    /// A warning with the names of the properties that are left, if there are any.
    pub(crate) fn unused(self) -> Option<String> {
        let names: Vec<String> = self.left.into_keys().collect();
        (!names.is_empty()).then(|| format!("these properties have no effect here: {}", names.join(", ")))
    }

    fn invalid(&self, problem: &str) -> Failure {
        Failure::Usage { message: format!("{}{problem}", self.place), hint: HINT }
    }
}

fn into_text(text: std::ffi::OsString) -> Option<String> {
    text.into_string().ok()
}

/// The JAAS file that `KAFKA_OPTS` names.
fn jaas_file() -> Option<PathBuf> {
    const VARIABLE: &str = "KAFKA_OPTS";
    match read_variable(VARIABLE, env::var_os(VARIABLE)?.to_str()?) {
        Variable::JaasFile(path) => Some(path.into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn read(text: &[u8]) -> ClientProperties {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text).unwrap();
        ClientProperties::read(Some(file.path()), &[]).unwrap()
    }

    #[test]
    fn files_of_java_clients_are_read() {
        let mut properties = read(b"\xef\xbb\xbfa = b\\u00df \t\r\n# x\r\nsecurity.protocol: nope\r\n");
        assert_eq!(properties.text("a").unwrap(), "b\u{df}");
        let rejected = properties.security(false).unwrap_err().message();
        assert!(rejected.contains("security.protocol is NOPE"), "{rejected}");
    }

    #[test]
    fn what_is_not_taken_is_named_without_its_value() {
        let text = b"client.id=a\nsecurity.protocol=PLAINTEXT \nssl.key.password=secret\nacsk=1\n";
        let mut properties = read(text);
        assert_eq!(properties.connection(ClientOptions::default()).unwrap().client_id, "a");
        assert_eq!(
            properties.unused().unwrap(),
            "these properties have no effect here: acsk, ssl.key.password"
        );
        assert_eq!(read(b"linger.ms=2s").millis("linger.ms").unwrap(), Some(Duration::from_secs(2)));
        let rejected = read(b"request.timeout.ms=-1").connection(ClientOptions::default()).unwrap_err();
        assert!(rejected.message().contains("request.timeout.ms must be a whole number"), "{rejected}");
    }
}
