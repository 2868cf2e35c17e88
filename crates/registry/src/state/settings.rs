//! Looks up and changes configs and modes. A subject uses its own settings, or else those of its context, or
//! else those of `:.__GLOBAL:`. A *scope* is the subject or context for which a setting is made.

use std::collections::BTreeMap;
use std::fmt;

use klamm_schema::Policy;
use serde::{Deserialize, Serialize};

use super::record::Key;
use super::{Decision, Metadata, Name, Record, RegistryError, RuleSet, State, Version};

/// A compatibility level. *Backward* means that a new version can read the data of the previous one, and
/// *forward* the reverse. *Transitive* extends this to all earlier versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Level {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// Read-only, even if the subjects or contexts within have another mode.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    /// Registrations bring their own ids and versions.
    Import,
    /// The same as `Import`, and only for `:.__GLOBAL:`.
    Forward,
}

impl Mode {
    pub(super) fn is_importing(self) -> bool {
        matches!(self, Self::Import | Self::Forward)
    }
}

/// Defines `Config`, whose fields are all optional and inherited one by one.
macro_rules! config {
    ($($(#[$doc:meta])* $field:ident: $type:ty,)*) => {
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "camelCase")]
        pub(crate) struct Config {
            $($(#[$doc])* #[serde(skip_serializing_if = "Option::is_none")] pub $field: Option<$type>,)*
        }

        impl Config {
            /// Takes the fields that are not set from `fallback`.
            fn or(self, fallback: &Self) -> Self {
                Self { $($field: self.$field.or_else(|| fallback.$field.clone()),)* }
            }
        }
    };
}

config! {
    /// Another subject, to which requests for this one are redirected.
    alias: String,
    normalize: bool,
    /// If false, new Avro schemas may have invalid names and defaults.
    validate_new_schemas: bool,
    /// This field and the next have no effect here. They are stored for Confluent's tools.
    validate_fields: bool,
    validate_rules: bool,
    compatibility_level: Level,
    compatibility_policy: String,
    /// The name of a metadata property. Only versions with the same value of that property are compared.
    compatibility_group: String,
    default_metadata: Box<Metadata>,
    override_metadata: Box<Metadata>,
    default_rule_set: Box<RuleSet>,
    override_rule_set: Box<RuleSet>,
}

impl Config {
    pub(super) fn policy(&self) -> Policy {
        let is_lenient =
            self.compatibility_policy.as_ref().is_some_and(|name| name.eq_ignore_ascii_case("LENIENT"));
        if is_lenient { Policy::Lenient } else { Policy::Strict }
    }

    fn check(&self) -> Result<(), RegistryError> {
        if let Some(policy) = &self.compatibility_policy
            && !matches!(policy.to_ascii_uppercase().as_str(), "STRICT" | "LENIENT")
        {
            let message = "Invalid compatibility policy. Valid values are strict and lenient";
            return Err(RegistryError::new(42203, message));
        }
        if let Some(alias) = self.alias.as_deref().filter(|alias| !alias.is_empty()) {
            Name::new(alias).check_subject()?;
        }
        self.default_rule_set.iter().chain(&self.override_rule_set).try_for_each(|rules| rules.check())
    }
}

/// Returns the scopes from which `scope` takes its settings, the nearest first.
fn sources(scope: &Name) -> [Name; 3] {
    [scope.clone(), Name::of_context(scope.context()), Name::global()]
}

/// Whether `scope` is the default context or the global one. These two always have settings: the defaults, if
/// no others are set.
fn is_top(scope: &Name) -> bool {
    scope.as_str().is_empty() || scope.is_global()
}

/// The configs and modes that are set, by subject or context.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(super) configs: BTreeMap<Name, Config>,
    pub(super) modes: BTreeMap<Name, Mode>,
}

impl Settings {
    /// Returns the config that applies to `scope`, with inherited fields. Its level is always set.
    pub(crate) fn config(&self, scope: &Name) -> Config {
        let configs = sources(scope).into_iter().filter_map(|source| self.configs.get(&source));
        let mut config = configs.fold(Config::default(), Config::or);
        config.compatibility_level.get_or_insert_default();
        config
    }

    /// The config that was set for exactly this scope, with the level that applies.
    pub(crate) fn own_config(&self, scope: &Name) -> Result<Config, RegistryError> {
        let applied = self.config(scope);
        if is_top(scope) {
            return Ok(applied);
        }
        let own = self.configs.get(scope).ok_or_else(|| {
            let message = format!("Subject '{scope}' does not have subject-level compatibility configured");
            RegistryError::new(40408, message)
        })?;
        Ok(Config { compatibility_level: applied.compatibility_level, ..own.clone() })
    }

    /// Returns the subject to which requests for `subject` are redirected, or `subject` itself.
    pub(crate) fn follow_alias(&self, subject: Name) -> Name {
        match self.configs.get(&subject).and_then(|config| config.alias.as_deref()) {
            Some(alias) if !alias.is_empty() => subject.resolve(alias),
            _ => subject,
        }
    }

    /// The mode that applies.
    pub(crate) fn mode(&self, scope: &Name) -> Mode {
        let modes = sources(scope).map(|source| self.modes.get(&source).copied());
        if modes.contains(&Some(Mode::ReadOnlyOverride)) {
            return Mode::ReadOnlyOverride;
        }
        modes.into_iter().flatten().next().unwrap_or_default()
    }

    /// The mode that was set for exactly this scope.
    pub(crate) fn own_mode(&self, scope: &Name) -> Result<Mode, RegistryError> {
        self.modes.get(scope).copied().or_else(|| is_top(scope).then(|| self.mode(scope))).ok_or_else(|| {
            RegistryError::new(
                40409,
                format!("Subject '{scope}' does not have subject-level mode configured"),
            )
        })
    }

    pub(super) fn require_writable(&self, scope: &Name) -> Result<(), RegistryError> {
        if !matches!(self.mode(scope), Mode::ReadOnly | Mode::ReadOnlyOverride) {
            return Ok(());
        }
        Err(RegistryError::not_permitted(if scope.is_context() {
            format!("Context {} is in read-only mode", scope.context())
        } else {
            format!("Subject {scope} is in read-only mode")
        }))
    }
}

impl State {
    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Sets the fields that `change` has, and keeps the others.
    pub(crate) fn set_config(&self, scope: &Name, change: Config) -> Result<Decision<()>, RegistryError> {
        scope.check()?;
        change.check()?;
        self.settings.require_writable(scope)?;
        let config = change.or(self.settings.configs.get(scope).unwrap_or(&Config::default()));
        Ok(Decision { records: vec![Record::config(scope, &config)], outcome: () })
    }

    /// Deletes the config of a scope, and returns it.
    pub(crate) fn delete_config(&self, scope: &Name) -> Result<Decision<Config>, RegistryError> {
        let outcome = self.settings.own_config(scope).map_err(|_| RegistryError::subject_not_found(scope))?;
        self.settings.require_writable(scope)?;
        Ok(Decision { records: self.tombstones(&Key::Config(scope.clone())), outcome })
    }

    /// Sets the mode of a scope. Without `force`, the mode IMPORT needs an empty scope: live versions make it
    /// fail, and soft-deleted ones are removed.
    pub(crate) fn set_mode(
        &self,
        scope: &Name,
        mode: Mode,
        force: bool,
    ) -> Result<Decision<()>, RegistryError> {
        scope.check()?;
        if mode == Mode::Forward && !scope.is_global() {
            return Err(RegistryError::new(
                42204,
                "Invalid mode: only :.__GLOBAL: can have the mode FORWARD",
            ));
        }
        let mut records = Vec::new();
        if mode == Mode::Import && self.settings.mode(scope) != Mode::Import && !force {
            let versions: Vec<&Version> = self.versions_within(scope).collect();
            if versions.iter().any(|version| !version.is_deleted) {
                let reason =
                    "Cannot import since found existing subjects. Set force=true to import beside them";
                return Err(RegistryError::not_permitted(reason));
            }
            for version in &versions {
                self.require_unreferenced(version, |referrer| !scope.covers(&referrer.subject))?;
            }
            records = self.purge(&versions);
        }
        records.push(Record::mode(scope, mode));
        Ok(Decision { records, outcome: () })
    }

    /// Deletes the mode of a scope, and returns it. `recursive` also deletes the modes of the subjects of a
    /// context.
    pub(crate) fn delete_mode(&self, scope: &Name, recursive: bool) -> Result<Decision<Mode>, RegistryError> {
        let scopes =
            self.settings.modes.keys().filter(|other| *other == scope || (recursive && scope.covers(other)));
        let records: Vec<_> = scopes.flat_map(|scope| self.tombstones(&Key::Mode(scope.clone()))).collect();
        if records.is_empty() && !is_top(scope) {
            return Err(RegistryError::subject_not_found(scope));
        }
        Ok(Decision {
            records,
            outcome: self.settings.own_mode(scope).unwrap_or_else(|_| self.settings.mode(scope)),
        })
    }
}
