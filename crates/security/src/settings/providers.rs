//! Kafka's `config.providers`: references such as `${file:/etc/secrets.properties:key}` in settings.
//!
//! Only the settings with which a node or a tool starts pass through here. A value that a client sets on a
//! node is never resolved, or the client could read the node's files and environment (CVE-2024-31141).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use regex::Regex;

use super::file::{FileError, Writers, read_property_file, read_text};

const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
const ALLOWED_PATHS: &str = "allowed.paths";
const ALLOWLIST: &str = "allowlist.pattern";

/// Why a provider or a reference cannot be used. Each text ends a sentence that starts with the name of a
/// setting, and contains no part of a value that a provider has read.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error(
        "must be FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider of \
         org.apache.kafka.common.config.provider; there are no plug-in classes"
    )]
    Class,
    #[error("has {}, which is not the absolute path of an existing file or directory", .0.display())]
    AllowedPath(PathBuf),
    #[error("is not a regular expression without look-around and back references")]
    Pattern,
    #[error("has the reference {reference}, which must be written as {form}")]
    Form { reference: String, form: &'static str },
    #[error("has the reference {reference}, which config.providers.{provider}.param.{option} does not allow")]
    NotAllowed { reference: String, provider: String, option: &'static str },
    #[error("has the reference {reference}, whose key does not exist")]
    NoKey { reference: String },
    #[error("has the reference {reference}: {source}")]
    File { reference: String, source: Box<FileError> },
    #[error("cannot have the value of its reference: it must be {allowed}")]
    BadValue { allowed: String },
}

/// Empty lists of paths, and a missing pattern, allow everything.
enum Provider {
    /// The value of a key in a properties file.
    File(Vec<PathBuf>),
    /// The content of a file in a directory.
    Directory(Vec<PathBuf>),
    Environment(Option<Regex>),
}

/// The providers that the settings declare.
pub struct ConfigProviders<'a> {
    providers: BTreeMap<String, Provider>,
    /// The settings that configure them. Others with their prefix are misspelled, and must not pass
    /// unnoticed.
    options: BTreeSet<String>,
    variables: &'a [(String, String)],
    writers: Writers,
}

/// `${provider:path:key}` or `${provider:key}`.
struct Reference<'a> {
    text: &'a str,
    provider: &'a str,
    path: &'a str,
    key: &'a str,
}

impl<'a> ConfigProviders<'a> {
    /// `given` returns the value of a setting as it was written.
    ///
    /// # Errors
    /// The name of the setting that is wrong, and why.
    pub fn new<'s>(
        given: impl Fn(&str) -> Option<&'s str>,
        variables: &'a [(String, String)],
        writers: Writers,
    ) -> Result<Self, (String, ProviderError)> {
        let mut all = Self { providers: BTreeMap::new(), options: BTreeSet::new(), variables, writers };
        for name in items(given("config.providers")) {
            let class_name = format!("config.providers.{name}.class");
            let class = given(&class_name).and_then(|class| class.strip_prefix(PACKAGE));
            let option = if class == Some("EnvVarConfigProvider") { ALLOWLIST } else { ALLOWED_PATHS };
            let option = format!("config.providers.{name}.param.{option}");
            let provider = match class {
                Some("FileConfigProvider") => allowed_paths(given(&option)).map(Provider::File),
                Some("DirectoryConfigProvider") => allowed_paths(given(&option)).map(Provider::Directory),
                Some("EnvVarConfigProvider") => {
                    given(&option).map(allowlist).transpose().map(Provider::Environment)
                }
                _ => return Err((class_name, ProviderError::Class)),
            };
            all.providers.insert(name.to_owned(), provider.map_err(|error| (option.clone(), error))?);
            all.options.extend([class_name, option]);
        }
        Ok(all)
    }

    pub fn is_option(&self, name: &str) -> bool {
        self.options.contains(name)
    }

    /// The value with its references filled in; `None` if it has none. As in Kafka, text that names no
    /// declared provider stays, and what was filled in is not searched again.
    ///
    /// # Errors
    /// A reference has no value. Kafka would use its text instead, even as a password.
    pub fn fill(&self, value: &str) -> Result<Option<String>, ProviderError> {
        let (mut filled, mut copied) = (String::new(), 0);
        for (at, _) in value.match_indices("${") {
            let reference = value.get(at..).filter(|_| at >= copied).and_then(Reference::at_start);
            let Some(reference) = reference else { continue };
            let Some(provider) = self.providers.get(reference.provider) else { continue };
            filled.extend(value.get(copied..at));
            filled.push_str(&self.read(provider, &reference)?);
            copied = at + reference.text.len();
        }
        filled.extend(value.get(copied..));
        Ok((copied > 0).then_some(filled))
    }

    fn read(&self, provider: &Provider, reference: &Reference<'_>) -> Result<String, ProviderError> {
        let Reference { path, key, .. } = *reference;
        let value = match provider {
            Provider::File(_) if path.is_empty() => return Err(reference.malformed("${PROVIDER:FILE:KEY}")),
            Provider::File(allowed) => {
                let properties = read_property_file(&reference.confine(path.into(), allowed)?, self.writers);
                let mut properties = properties.map_err(|error| reference.unreadable(error))?.into_iter();
                properties.rfind(|property| property.name == key).map(|property| property.value)
            }
            Provider::Directory(_) if path.is_empty() || key.contains('/') => {
                return Err(reference.malformed("${PROVIDER:DIRECTORY:FILE_NAME}"));
            }
            Provider::Directory(allowed) => {
                let file = reference.confine(Path::new(path).join(key), allowed)?;
                Some(read_text(&file, self.writers).map_err(|error| reference.unreadable(error))?)
            }
            Provider::Environment(_) if !path.is_empty() => {
                return Err(reference.malformed("${PROVIDER:VARIABLE}"));
            }
            Provider::Environment(Some(allowlist)) if !allowlist.is_match(key) => {
                return Err(reference.not_allowed(ALLOWLIST));
            }
            Provider::Environment(_) => {
                self.variables.iter().find(|(name, _)| name == key).map(|(_, value)| value.clone())
            }
        };
        value.ok_or_else(|| ProviderError::NoKey { reference: reference.text.to_owned() })
    }
}

impl<'a> Reference<'a> {
    fn at_start(text: &'a str) -> Option<Self> {
        let text = text.get(..=text.find('}')?)?;
        let (provider, rest) = text.strip_prefix("${")?.strip_suffix('}')?.split_once(':')?;
        let (path, key) = rest.split_once(':').unwrap_or(("", rest));
        Some(Self { text, provider, path, key })
    }

    /// The real path of a file, so that neither `..` nor a link leads out of the allowed paths.
    fn confine(&self, path: PathBuf, allowed: &[PathBuf]) -> Result<PathBuf, ProviderError> {
        if allowed.is_empty() {
            return Ok(path);
        }
        let real = path.canonicalize().map_err(|source| self.unreadable(FileError::Read { path, source }))?;
        if allowed.iter().any(|allowed| real.starts_with(allowed)) {
            Ok(real)
        } else {
            Err(self.not_allowed(ALLOWED_PATHS))
        }
    }

    fn malformed(&self, form: &'static str) -> ProviderError {
        ProviderError::Form { reference: self.text.to_owned(), form }
    }

    fn not_allowed(&self, option: &'static str) -> ProviderError {
        ProviderError::NotAllowed {
            reference: self.text.to_owned(),
            provider: self.provider.to_owned(),
            option,
        }
    }

    fn unreadable(&self, error: FileError) -> ProviderError {
        ProviderError::File { reference: self.text.to_owned(), source: error.into() }
    }
}

fn items(list: Option<&str>) -> impl Iterator<Item = &str> {
    list.unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn allowed_paths(list: Option<&str>) -> Result<Vec<PathBuf>, ProviderError> {
    let real = |path: &Path| path.canonicalize().ok().filter(|_| path.is_absolute());
    items(list)
        .map(|path| real(Path::new(path)).ok_or_else(|| ProviderError::AllowedPath(path.into())))
        .collect()
}

/// The pattern must match the whole name of a variable.
fn allowlist(pattern: &str) -> Result<Regex, ProviderError> {
    Regex::new(&format!("^(?:{pattern})$")).map_err(|_| ProviderError::Pattern)
}
