//! Finds the secrets among the settings of a connector, and removes them from the texts that a page shows.
//!
//! A setting is a secret if its plug-in says so, if its name or its value looks like one, or if the worker cannot
//! say what its plug-in defines. A reference such as `${file:/etc/db:password}` only names a secret.
//!
//! No such rule finds every secret. So a user who may not change connectors sees only what is known to be harmless.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::LazyLock;

use futures_util::future::join_all;
use regex::{Captures, Regex};
use serde_json::Value;

use crate::connect::messages::{CLASS, Config, Definition, Validation};
use crate::connect::workers::{ConnectError, Workers};

/// What a page shows in place of a secret.
pub(crate) const MASK: &str = "********";

/// The plug-ins of one connector whose definitions are requested. The settings of further ones are masked.
const PLUGINS_MAX: usize = 24;
/// The characters of a worker's message that a page shows.
const MESSAGE_CHARS_MAX: usize = 2_000;

/// A longer secret is masked even inside a word, since it does not occur there by chance.
const WORD_BYTES_MAX: usize = 10;

/// Settings of Connect itself, which are no secrets whatever the plug-in is.
const PUBLIC: [&str; 7] = ["name", CLASS, "tasks.max", "topics", "topics.regex", "transforms", "predicates"];
/// Further settings that name only topics, groups or a choice of Connect's.
const HARMLESS: [&str; 8] = [
    "topic",
    "kafka.topic",
    "topic.prefix",
    "consumer.override.group.id",
    "errors.tolerance",
    "errors.deadletterqueue.topic.name",
    "config.action.reload",
    "exactly.once.support",
];
/// The settings whose values become parts of the names of other settings, with the prefix of those names.
const ALIASES: [(&str, &str); 3] = [
    ("transforms", "transforms."),
    ("predicates", "predicates."),
    ("topic.creation.groups", "topic.creation."),
];
/// The parts of Connect's own objections that quote no value.
const PLAIN_OBJECTIONS: [&str; 6] = [
    "Missing required configuration",
    "Not a number",
    "Expected value to be either true or false",
    "Value must be at least",
    "Value must be no more than",
    "could not be found",
];
const CONVERTERS: [&str; 3] = ["key.converter", "value.converter", "header.converter"];
/// The types of settings that hold no secret, whatever their names are.
const PLAIN_TYPES: [&str; 6] = ["BOOLEAN", "SHORT", "INT", "LONG", "DOUBLE", "CLASS"];

type Pattern = LazyLock<Result<Regex, regex::Error>>;

static SECRET_NAME: Pattern = LazyLock::new(|| {
    Regex::new(
        r"(?ix) passw | passphrase | secret | jaas | user.?info | authorization | keyfile | connection.?string
          | (^|[._-]) (pass|pwd) $ | cred(ential)?s? ([._-](json|base64))? $ | token $ | sas.?token | account.?key
          | keys? $
          | webhook (.?ur[il])? $ | (http|request|rest|api) .* headers? (.additional)? $",
    )
});
/// The names that end with `key`, but mean a field or the key of a record.
static RECORD_KEY: Pattern = LazyLock::new(|| {
    Regex::new(r"(?i)(partition|primary|record|message|routing|row|sort|unique|foreign|header|field).?keys?$")
});
/// A password in a URL, in its query, in a connection string or in an HTTP header. One of the groups is the
/// password.
static EMBEDDED: Pattern = LazyLock::new(|| {
    Regex::new(
        r#"(?ix) ://[^\s/:@]*:([^\s/]+|\d*[^\s/\d]\S*)@ | ://([^\s/:@]{20,})@ | jdbc:oracle:\w+:[^\s/@]+/([^\s@]+)@
          | (?:password|passwd|pwd|secret|token|(?:api|access|account|private)[._-]?key|[?&](?:sig|signature|code|key))
            (?:["']?\ *=\ *|["']\s*:\s*|:\ +|>) (?:"([^"\n]+)"|'([^'\n]+)'|([^\s"'&;,<][^\s"'&;,]*))
          | (?:authorization["']?\s*[:=] | (?:api[._-]?key|-token)["']?:)
            \s*["']?(?:(?:bearer|basic|token|splunk|apikey)\s+)?([^\s"',;|]+)
          | PRIVATE\ KEY-----([^-]+)
          | (?:hooks\.slack\.com|webhook\.office\.com|/api/webhooks)/([^\s"',;]+)"#,
    )
});
static REFERENCE: Pattern = LazyLock::new(|| Regex::new(r"^\$\{[^{}:]+:[^{}]+\}$"));
/// A reference to a variable, or to a key in a file. Another one may hold a default, as `${PASSWORD:hunter2}` does.
static PLAIN_REFERENCE: Pattern =
    LazyLock::new(|| Regex::new(r"^\$\{(env:\w+|\w+:[^{}:]*/[^{}:]*:\w[\w.-]*)\}$"));
static INNER_REFERENCE: Pattern = LazyLock::new(|| Regex::new(r"\$\{[^}]*:[^}]*\}"));
static EXCEPTION: Pattern =
    LazyLock::new(|| Regex::new(r"^(?:Caused by: )?([\w.$]*(?:Exception|Error))(?::|$)"));

/// The secrets of one connector.
#[derive(Default)]
pub(crate) struct Secrets {
    /// The settings that plug-ins define as passwords.
    passwords: BTreeSet<String>,
    /// The settings that plug-ins define as numbers and the like.
    plain: BTreeSet<String>,
    /// The prefixes of the settings of plug-ins without a definition.
    undefined: Vec<String>,
    /// Whether a setting has a reference. The worker may quote the value behind it, which is not known here.
    has_references: bool,
    /// The texts to remove, the longest first.
    values: BTreeSet<(Reverse<usize>, String)>,
}

impl Secrets {
    /// Asks for the definitions of the plug-ins that `configs` name. These are versions of one connector.
    pub(crate) async fn of(workers: &Workers, configs: &[&Config]) -> Result<Self, ConnectError> {
        let plugins: BTreeSet<_> = configs.iter().flat_map(|config| plugins_of(config)).collect();
        let requests: Vec<_> =
            plugins.iter().take(PLUGINS_MAX).map(|(_, class)| workers.definitions(class)).collect();
        let mut results = join_all(requests).await.into_iter();
        let mut secrets = Self::default();
        for (prefix, _) in plugins {
            match results.next() {
                Some(Ok(definitions)) => definitions.iter().for_each(|one| secrets.define(&prefix, one)),
                None | Some(Err(ConnectError::Rejected { .. } | ConnectError::Unaddressable)) => {
                    secrets.undefined.push(prefix);
                }
                Some(Err(error)) => return Err(error),
            }
        }
        configs.iter().for_each(|config| secrets.add_values(config));
        Ok(secrets)
    }

    /// Adds what a check of `config` has shown: more definitions, and the values behind references.
    pub(crate) fn add_checked(&mut self, config: &Config, validation: &Validation) {
        validation.configs.iter().flat_map(|one| &one.definition).for_each(|one| self.define("", one));
        self.add_values(config);
        for checked in validation.values() {
            if config.get(&checked.name).is_some_and(|written| written.contains("${"))
                && let Some(resolved) = &checked.value
            {
                self.add_value(resolved);
            }
        }
    }

    fn define(&mut self, prefix: &str, definition: &Definition) {
        let name = format!("{prefix}{}", definition.name);
        if definition.kind == "PASSWORD" {
            self.passwords.insert(name);
        } else if PLAIN_TYPES.contains(&definition.kind.as_str()) {
            self.plain.insert(name);
        }
    }

    fn add_values(&mut self, config: &Config) {
        for (name, value) in config {
            self.has_references |= has_reference(value);
            if self.is_secret(name, value) {
                self.add_value(value);
            }
        }
    }

    fn add_value(&mut self, value: &str) {
        // An error may quote a value without its spaces, or only a line or the password in it.
        let parts =
            [value.trim()].into_iter().chain(value.lines().map(str::trim).filter(|line| line.len() >= 8));
        for part in parts.chain(embedded(value)).filter(|part| !part.is_empty()) {
            self.values.insert((Reverse(part.len()), part.to_owned()));
        }
    }

    /// Whether no page may show this value of a setting.
    pub(crate) fn is_secret(&self, name: &str, value: &str) -> bool {
        if PUBLIC.contains(&name) || prefix_of_plugin(name).is_some() || is_reference(value) {
            return false;
        }
        self.passwords.contains(name)
            || self.undefined.iter().any(|prefix| name.starts_with(prefix))
            || !embedded(value).is_empty()
            || (!self.plain.contains(name) && suggests_secret(name))
    }

    /// The value of a setting as a page may show it.
    pub(crate) fn shown<'a>(&self, name: &str, value: &'a str) -> &'a str {
        if !value.is_empty() && self.is_secret(name, value) { MASK } else { value }
    }

    /// The value of a setting as a user may see it who may not change connectors.
    pub(crate) fn shown_to_viewer<'a>(&self, name: &str, value: &'a str) -> &'a str {
        let is_number =
            self.plain.contains(name) && value.trim().parse::<f64>().is_ok() && !suggests_secret(name);
        let is_harmless = PUBLIC.contains(&name)
            || HARMLESS.contains(&name)
            || prefix_of_plugin(name).is_some()
            || is_number
            || PLAIN_REFERENCE.as_ref().is_ok_and(|pattern| pattern.is_match(value.trim()))
            || matches!(value, "" | "true" | "false");
        if is_harmless { self.shown(name, value) } else { MASK }
    }

    /// A text of the worker without the connector's secrets, and without what looks like a password.
    pub(crate) fn mask(&self, text: &str) -> String {
        let mut masked = text.to_owned();
        for (_, value) in &self.values {
            masked = without(&masked, value);
        }
        let Ok(pattern) = &*EMBEDDED else { return MASK.to_owned() };
        let hide = |found: &Captures<'_>| match password_of(found) {
            Some(password) => {
                let start = found.get_match().start();
                format!("{}\0{}", &found[0][..password.start() - start], &found[0][password.end() - start..])
            }
            None => found[0].to_owned(),
        };
        pattern.replace_all(&masked, hide).replace('\0', MASK)
    }

    /// Like [`Self::mask`], for each text in a value.
    pub(crate) fn mask_json(&self, value: &Value) -> Value {
        match value {
            Value::String(text) => self.mask(text).into(),
            Value::Array(items) => items.iter().map(|item| self.mask_json(item)).collect(),
            Value::Object(members) => Value::Object(
                members.iter().map(|(name, one)| (self.mask(name), self.mask_json(one))).collect(),
            ),
            other => other.clone(),
        }
    }

    /// Like [`Self::mask`], and short enough for a line of a page. With a reference, only known phrases are left.
    pub(crate) fn message(&self, text: &str) -> String {
        if self.has_references && !text.is_empty() {
            let known = PLAIN_OBJECTIONS.iter().filter(|phrase| text.contains(**phrase));
            let known: String = known.map(|phrase| format!("“{phrase}”: ")).collect();
            return format!(
                "{known}Connect's message is withheld, since it may quote a value from a config provider."
            );
        }
        cut(self.mask(text), MESSAGE_CHARS_MAX)
    }

    pub(crate) fn mask_error(&self, error: ConnectError) -> ConnectError {
        error.map_message(|message| self.message(message))
    }
}

/// Removes the parts of a check, other than its messages, into which the worker may have put the value behind a
/// reference: the suggestions, and the settings that are named after such a value.
pub(crate) fn withhold_resolved(config: &Config, validation: &mut Validation) {
    if !config.values().any(|value| has_reference(value)) {
        return;
    }
    let is_derived = |name: &str| {
        let has_hidden_alias = |(list, prefix): &(&str, &str)| {
            name.starts_with(prefix) && config.get(*list).is_some_and(|value| has_reference(value))
        };
        !config.contains_key(name) && ALIASES.iter().any(has_hidden_alias)
    };
    validation.configs.retain(|one| {
        !one.definition.as_ref().is_some_and(|definition| is_derived(&definition.name))
            && !one.value.as_ref().is_some_and(|value| is_derived(&value.name))
    });
    for checked in validation.configs.iter_mut().filter_map(|one| one.value.as_mut()) {
        checked.recommended_values.clear();
    }
}

/// A stack trace with only the classes of its exceptions. Their messages may quote any setting.
pub(crate) fn exceptions_of(trace: &str) -> String {
    let class = |line: &str| Some(EXCEPTION.as_ref().ok()?.captures(line)?.get(1)?.as_str().to_owned());
    let lines =
        trace.lines().enumerate().filter(|(index, line)| *index == 0 || line.starts_with("Caused by: "));
    Vec::from_iter(lines.filter_map(|(_, line)| class(line))).join("\nCaused by: ")
}

fn suggests_secret(name: &str) -> bool {
    let name = RECORD_KEY.as_ref().map_or(name.into(), |pattern| pattern.replace(name, "$1"));
    SECRET_NAME.as_ref().map_or(true, |pattern| pattern.is_match(&name))
}

fn has_reference(value: &str) -> bool {
    INNER_REFERENCE.as_ref().map_or(true, |pattern| pattern.is_match(value))
}

/// Replaces a secret by NUL, a single character, so that the text cannot grow with each secret. A short
/// secret is left where it is only a part of a word or of a Java name, since a mask there would give it away.
fn without(text: &str, secret: &str) -> String {
    let mut result = String::new();
    let mut copied = 0;
    for (start, _) in text.match_indices(secret) {
        let before = &text[..start];
        let after = &text[start + secret.len()..];
        let is_in_word = after.starts_with(char::is_alphabetic)
            || (before.ends_with('.') && after.starts_with('.'))
            || (before.ends_with(char::is_alphabetic) && secret.len() < 4);
        if !is_in_word || secret.len() > WORD_BYTES_MAX || !secret.chars().all(char::is_alphabetic) {
            result.extend([&text[copied..start], "\0"]);
            copied = start + secret.len();
        }
    }
    result + &text[copied..]
}

/// The beginning of a text, with a mark if there is more.
pub(crate) fn cut(mut text: String, chars_max: usize) -> String {
    if let Some((end, _)) = text.char_indices().nth(chars_max) {
        text.truncate(end);
        text.push('…');
    }
    text
}

/// The plug-ins that the settings name, each with the prefix of its own settings.
fn plugins_of(config: &Config) -> Vec<(String, String)> {
    let plugin = |(name, class): (&String, &String)| Some((prefix_of_plugin(name)?, class.trim().to_owned()));
    config.iter().filter_map(plugin).collect()
}

/// If the setting names a plug-in, the prefix of that plug-in's settings.
fn prefix_of_plugin(name: &str) -> Option<String> {
    let has_alias =
        (name.starts_with("transforms.") || name.starts_with("predicates.")) && name.split('.').count() == 3;
    match name {
        CLASS => Some(String::new()),
        _ if CONVERTERS.contains(&name) => Some(format!("{name}.")),
        _ => name.strip_suffix(".type").filter(|_| has_alias).map(|alias| format!("{alias}.")),
    }
}

fn is_reference(value: &str) -> bool {
    REFERENCE.as_ref().is_ok_and(|pattern| pattern.is_match(value.trim()))
}

/// The passwords that are a part of a value.
fn embedded(value: &str) -> Vec<&str> {
    let Ok(pattern) = &*EMBEDDED else { return vec![value] };
    let passwords = pattern.captures_iter(value).filter_map(|found| Some(password_of(&found)?.as_str()));
    passwords.collect()
}

fn password_of<'a>(found: &Captures<'a>) -> Option<regex::Match<'a>> {
    found.iter().skip(1).flatten().next().filter(|password| !is_reference(password.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(pairs: &[(&str, &str)]) -> Config {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn secrets_are_known_by_their_definitions_names_and_values() {
        let mut secrets = Secrets { undefined: vec!["transforms.odd.".to_owned()], ..Secrets::default() };
        for (name, kind) in [("pin", "PASSWORD"), ("secret.ttl.ms", "LONG")] {
            secrets.define(
                "",
                &Definition { name: name.to_owned(), kind: kind.to_owned(), ..Definition::default() },
            );
        }
        for (name, value) in [
            ("pin", "1"),
            ("transforms.odd.salt", "a"),
            ("aws.secret.access.key", "a"),
            ("producer.override.sasl.jaas.config", "a"),
            ("value.converter.basic.auth.user.info", "a:b"),
            ("snowflake.private.key", "a"),
            ("connection.uri", "mongodb://anna:p@ss@db/orders"),
            ("connection.url", "jdbc:sqlserver://db;user=a;Password=b"),
            ("connection.url", "jdbc:oracle:thin:anna/b@db"),
            ("pin", "${file:/a:b}c"),
            ("http.headers", "X-Own: a"),
            ("headers", "Accept: text/plain|Authorization: Bearer a"),
            ("slack.webhook.url", "https://chat/a"),
            ("gcp.credentials.json", "a"),
            ("iceberg.hadoop.fs.azure.account.key.lake.dfs.core.windows.net", "a"),
            ("iceberg.catalog.adls.sas-token.lake.dfs.core.windows.net", "a"),
            ("http.request.body", r#"{"user": "anna", "password": "a"}"#),
            ("connection.url", "https://lake/container?sv=1&sig=a"),
            ("gcp.credentials.base64", "a"),
            ("nats.creds", "a"),
            ("encryption.key", "a"),
            ("ingestionKey", "a"),
            ("transforms.seal.cipher_data_keys", "a"),
            ("secret.partition.key", "a"),
            ("connection.url", "postgresql://anna:ab/cd@db"),
            ("url", "https://0123456789abcdef0123@host/a"),
            ("url", "https://host/function?code=a"),
            ("url", "https://discord.com/api/webhooks/1/a"),
            ("options", "password = a"),
            ("options", "password: a"),
            ("options", "{'password': 'a'}"),
            ("options", "<password>a</password>"),
        ] {
            assert_eq!(secrets.shown(name, value), MASK, "{name}={value}");
        }
        for (name, value) in [
            ("secret.ttl.ms", "5"),
            ("pin", "${file:/etc/db:password}"),
            ("connection.url", "jdbc:postgresql://db:5432/a?password=${env:PASSWORD}"),
            ("key.converter", "StringConverter"),
            ("transforms.odd.type", "Odd"),
            ("message.key.columns", "id"),
            ("rabbitmq.routing.key", "orders"),
            ("url", "https://host:8443/users/anna@example"),
            ("transforms.drop.headers", "trace"),
            ("headers", "Authorization: Bearer ${env:TOKEN}"),
        ] {
            assert_eq!(secrets.shown(name, value), value, "{name}");
        }
    }

    #[test]
    fn a_viewer_sees_only_what_is_known_to_be_harmless() {
        let plain = ["batch.size", "keystore.password"].map(str::to_owned).into();
        let secrets = Secrets { plain, ..Secrets::default() };
        for (name, value) in [
            ("salt", "a"),
            ("pin", "1234"),
            ("keystore.password", "1234"),
            ("batch.size", "a"),
            ("salt", "${A:b}"),
        ] {
            assert_eq!(secrets.shown_to_viewer(name, value), MASK, "{name}");
        }
        for (name, value) in
            [("topics", "a"), ("batch.size", "5"), ("auto.create", "true"), ("salt", "${env:A}")]
        {
            assert_eq!(secrets.shown_to_viewer(name, value), value, "{name}");
        }
        let trace =
            "a.ConnectException: salt\nsecond line\n\tat a.B.c(B.java:1)\nCaused by: IOException: salt\n";
        assert_eq!(exceptions_of(trace), "a.ConnectException\nCaused by: IOException");
    }

    /// Connect 3.9 quotes a value that it cannot parse, and then leaves it out of the setting.
    #[test]
    fn a_check_shows_nothing_from_behind_a_reference() {
        let response = r#"{"configs":[
            {"value":{"name":"port","value":null,"recommended_values":["hunter2"],"visible":true}},
            {"value":{"name":"transforms.hunter2.type","value":null,"visible":true}}]}"#;
        let config = config(&[("port", "${file:/a:b}"), ("transforms", "${file:/a:b}")]);
        let mut validation = serde_json::from_str(response).unwrap();
        withhold_resolved(&config, &mut validation);
        let left =
            Vec::from_iter(validation.values().map(|one| (one.name.as_str(), one.recommended_values.len())));
        assert_eq!(left, [("port", 0)]);
        let mut secrets = Secrets::default();
        secrets.add_checked(&config, &validation);
        let message =
            secrets.message("Invalid value hunter2 for configuration port: Not a number of type INT");
        assert!(message.contains("Not a number") && !message.contains("hunter2"), "{message}");
    }

    #[test]
    fn a_trace_loses_whole_secrets_their_parts_and_other_passwords() {
        let mut secrets = Secrets::default();
        let jaas = "Module required password=\"inner one\";";
        secrets.add_values(&config(&[
            ("password", "*"),
            ("a.password", "*long"),
            ("sasl.jaas.config", jaas),
        ]));
        assert_eq!(
            secrets.mask("*long or * or inner one at https://anna:old@db/?pwd=older&a=b"),
            "* or * or * at https://anna:*@db/?pwd=*&a=b".replace('*', MASK)
        );
        assert_eq!(
            secrets.mask("sent Authorization: Bearer abc"),
            format!("sent Authorization: Bearer {MASK}")
        );
    }

    #[test]
    fn a_mask_does_not_give_away_a_secret_that_is_a_word() {
        let mut secrets = Secrets::default();
        secrets.add_values(&config(&[("a.password", "x"), ("b.password", "kafka")]));
        let masked = secrets.mask("org.apache.kafka.Exception in box: 'x', %3Dkafka.");
        assert_eq!(masked, "org.apache.kafka.Exception in box: '*', %3D*.".replace('*', MASK));
    }

    #[test]
    fn the_value_behind_a_reference_is_masked_in_errors() {
        let response = r#"{"configs":[{"value":{"name":"user","value":"resolved","visible":true}}]}"#;
        let mut secrets = Secrets::default();
        secrets.add_checked(&config(&[("user", "${file:/a:b}")]), &serde_json::from_str(response).unwrap());
        assert_eq!(secrets.mask("Invalid value resolved"), format!("Invalid value {MASK}"));
    }
}
