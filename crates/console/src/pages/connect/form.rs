//! Makes a form from a plug-in's definition, and reads the settings back from it.
//!
//! The name of a field says what its emptiness means. `set.NAME` shows its value, so an empty one removes the
//! setting. `secret.NAME` never shows the stored value, so an empty one keeps it. `empty.NAME` stands for a
//! setting whose value is the empty text, and keeps that.

use std::collections::{BTreeMap, BTreeSet};

use crate::change::{ChangeForm, Field};
use crate::connect::messages::{CLASS, CheckedValue, Config, Definition, Validation};
use crate::connect::secrets::{Secrets, cut};
use crate::failure::Failure;
use crate::html::setting;

/// The settings that get no generated field: the name has its own field, and the class is in the address.
const FIXED: [&str; 2] = ["name", CLASS];
/// The ends of the names of secrets that usually have several lines.
const KEY_FILES: [&str; 4] = ["private.key", "keystore.key", "keyfile", "json"];
/// How many settings without a value get a field, and how many values a field suggests.
const UNSET_FIELDS_MAX: usize = 500;
const SUGGESTIONS_MAX: usize = 100;
const HINT_CHARS_MAX: usize = 800;

/// The settings that a form asks for, and what Connect says about them.
pub(super) struct Draft {
    /// Empty for a new connector.
    pub(super) stored: Config,
    pub(super) wanted: Config,
    pub(super) validation: Validation,
    pub(super) secrets: Secrets,
    /// What is wrong with the form as a whole.
    pub(super) problem: Option<Failure>,
    /// Whether the field for more settings could not be read.
    pub(super) has_bad_lines: bool,
}

/// Applies the fields of a form to the stored settings.
pub(super) fn read<'a>(
    fields: impl Iterator<Item = (&'a str, &'a str)>,
    config: &mut Config,
) -> Result<(), Failure> {
    let stored = config.clone();
    let mut removed = Vec::new();
    let mut typed = Vec::new();
    let mut more = "";
    for (field, value) in fields {
        let (kind, name) = field.split_once('.').unwrap_or((field, ""));
        typed.extend((!value.is_empty()).then_some(name));
        match (kind, name) {
            (_, name) if FIXED.contains(&name) => {}
            ("set", name) => set(config, name, value),
            ("secret", name) if !value.is_empty() => {
                drop(config.insert(name.to_owned(), value.replace("\r\n", "\n")));
            }
            ("empty", name) => drop(config.insert(name.to_owned(), value.trim().to_owned())),
            ("remove", "") => removed.push(value),
            ("more", "") => more = value,
            _ => {}
        }
    }
    config.retain(|name, _| !removed.contains(&name.as_str()) || name == CLASS);
    let pair = |(index, line): (usize, &'a str)| {
        let pair = line.split_once('=').map(|(name, value)| (name.trim(), value.trim()));
        // The line may be a secret, so the message has only its number.
        let problem =
            || format!("write line {} as name=value; the name and the class cannot be set here", index + 1);
        pair.filter(|(name, _)| !name.is_empty() && !FIXED.contains(name))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .ok_or_else(|| Failure::form("More settings", problem()))
    };
    let lines = more.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let lines = lines.map(pair).collect::<Result<Vec<_>, _>>()?;
    let mut names = BTreeSet::new();
    let is_overruled = |name: &String, value: &String| {
        config.get(name).is_some_and(|in_field| in_field != value && Some(in_field) != stored.get(name))
    };
    if let Some((name, _)) =
        lines.iter().find(|(name, value)| !names.insert(name.as_str()) || is_overruled(name, value))
    {
        return Err(Failure::form("More settings", format!("{name} is given twice")));
    }
    if let Some(name) = removed.iter().find(|name| typed.contains(name) || names.contains(**name)) {
        return Err(Failure::form("Remove", format!("{name} has a new value too; choose one of the two")));
    }
    config.extend(lines);
    // This comes last, so that the form keeps all that was typed after an error.
    for (name, value) in config.iter_mut().filter(|(name, value)| stored.get(*name) != Some(value)) {
        if !value.contains("${") {
            *value = setting::typed_value(name, value)?;
        }
    }
    Ok(())
}

/// Sets or removes a setting. Browsers change line ends, so a stored value stays as it is if the typed one
/// differs only in line ends or in surrounding white space.
fn set(config: &mut Config, name: &str, typed: &str) {
    let plain = |value: &str| value.trim().replace("\r\n", "\n").replace('\r', "\n");
    let typed = plain(typed);
    match config.get(name) {
        Some(stored) if plain(stored) == typed => {}
        _ if typed.is_empty() => drop(config.remove(name)),
        _ => drop(config.insert(name.to_owned(), typed)),
    }
}

impl Draft {
    /// The settings as a page may show them.
    pub(super) fn masked(&self, config: &Config) -> Config {
        config
            .iter()
            .map(|(name, value)| (name.clone(), self.secrets.shown(name, value).to_owned()))
            .collect()
    }

    /// Fails if the settings cannot be saved.
    pub(super) fn verdict(&self) -> Result<(), Failure> {
        if let Some(problem) = &self.problem {
            return Err(problem.clone());
        }
        let wrong = self.validation.values().filter(|checked| !checked.errors.is_empty());
        let names: BTreeSet<_> = wrong.map(|checked| checked.name.as_str()).collect();
        if names.is_empty() {
            return Ok(());
        }
        let mut problem = format!("Connect objects to {}", Vec::from_iter(names).join(", "));
        // The class has no field that could show the reason.
        problem.extend(
            Some(self.objections(CLASS)).filter(|text| !text.is_empty()).map(|text| format!(". {text}")),
        );
        Err(Failure::form("Settings", cut(problem, HINT_CHARS_MAX)))
    }

    /// Like [`Self::verdict`], for a form whose settings have no fields that could show the objections.
    pub(super) fn verdict_with_reasons(&self) -> Result<(), Failure> {
        let wrong = self.validation.values().filter(|checked| !checked.errors.is_empty());
        let names = BTreeSet::from_iter(wrong.map(|checked| checked.name.as_str()));
        if names.is_empty() {
            return self.verdict();
        }
        let reasons =
            Vec::from_iter(names.into_iter().map(|name| format!("{name}: {}", self.objections(name))));
        Err(Failure::form(
            "Settings",
            cut(format!("Connect objects to these:\n{}", reasons.join("\n")), 4 * HINT_CHARS_MAX),
        ))
    }

    /// What Connect says against a setting; empty if nothing.
    pub(super) fn objections(&self, name: &str) -> String {
        let own = self.validation.values().filter(|checked| checked.name == name);
        let errors: BTreeSet<_> =
            own.flat_map(|checked| &checked.errors).flatten().map(String::as_str).collect();
        self.secrets.message(&Vec::from_iter(errors).join(" "))
    }

    /// Adds a field for each setting. Those that are set, needed or important come first, and the rest is folded.
    pub(super) fn add_fields(&self, mut form: ChangeForm, is_sent: bool) -> ChangeForm {
        let checked: BTreeMap<_, _> = self.validation.values().map(|one| (one.name.as_str(), one)).collect();
        let defined = self.validation.configs.iter().filter_map(|one| one.definition.clone());
        let names =
            self.stored.keys().chain(self.wanted.keys()).map(String::as_str).chain(checked.keys().copied());
        let others = names.map(|name| Definition { name: name.to_owned(), ..Definition::default() });
        let mut seen: BTreeSet<String> = FIXED.map(str::to_owned).into();
        let mut folded: BTreeMap<String, Vec<Field>> = BTreeMap::new();
        let mut unset = 0;
        for definition in defined.chain(others).filter(|definition| seen.insert(definition.name.clone())) {
            let name = definition.name.as_str();
            let checked = checked.get(name).copied();
            let is_wrong = is_sent && checked.is_some_and(|checked| !checked.errors.is_empty());
            let is_used = is_wrong || self.stored.contains_key(name) || self.wanted.contains_key(name);
            unset += usize::from(!is_used);
            if !is_used && (unset > UNSET_FIELDS_MAX || checked.is_some_and(|checked| !checked.visible)) {
                continue;
            }
            let field = self.field(&definition, checked).fixed();
            let field = if is_wrong { field.problem(self.objections(name)) } else { field };
            if is_used || definition.required || definition.importance == "HIGH" {
                form = form.field(field);
            } else {
                let group = definition.group.unwrap_or_else(|| "Other settings of the plug-in".to_owned());
                folded.entry(group).or_default().push(field);
            }
        }
        form = self.removal().into_iter().fold(form, ChangeForm::field);
        let hint = "name=value, one a line, for settings without a field; name= sets the empty text";
        let more = Field::area("more", "More settings").hint(hint);
        // Each line that was read has a field of its own, which masks a secret.
        form = form.field(if self.has_bad_lines { more } else { more.fixed() });
        folded.into_iter().fold(form, |form, (title, fields)| form.fold(title, fields))
    }

    /// The checkboxes for the settings that an empty field does not remove.
    fn removal(&self) -> Option<Field> {
        let is_kept =
            |name: &str, value: &str| value.trim().is_empty() || self.secrets.is_secret(name, value);
        let stored = self.stored.iter().filter(|(name, value)| {
            is_kept(name, value) || (!self.wanted.contains_key(*name) && self.secrets.is_secret(name, ""))
        });
        let empty = self.wanted.iter().filter(|(_, value)| value.is_empty());
        let names = stored.chain(empty).map(|(name, _)| name.as_str()).filter(|name| !FIXED.contains(name));
        let names: BTreeSet<_> = names.collect();
        let removed = names.iter().filter(|name| !self.wanted.contains_key(**name));
        let field = Field::checks("remove", "Remove secrets and empty settings")
            .options(names.iter().map(|name| (*name, *name)))
            .ticked(removed.map(|name| (*name).to_owned()).collect());
        (!names.is_empty()).then(|| field.fixed())
    }

    fn field(&self, definition: &Definition, checked: Option<&CheckedValue>) -> Field {
        let name = definition.name.as_str();
        let value = self.wanted.get(name).map_or("", String::as_str);
        let explanation = setting::explanation(definition.documentation.as_deref().unwrap_or_default());
        let explanation = cut(explanation, HINT_CHARS_MAX);
        if self.wanted.get(name).is_some_and(String::is_empty) {
            let key = format!("empty.{name}");
            let is_secret = self.secrets.is_secret(name, value);
            let field = if is_secret { Field::secret(key, name) } else { Field::text(key, name) };
            return field.hint(format!("It is set to the empty text. {explanation}"));
        }
        if self.secrets.is_secret(name, value) {
            let stored = self.stored.get(name);
            let typed = if stored.is_some_and(|stored| stored == value) { "" } else { value };
            let note = if stored.is_some() { "It is set; leave the field empty to keep it. " } else { "" };
            let key = format!("secret.{name}");
            let has_lines = value.contains(['\n', '\r']) || KEY_FILES.iter().any(|end| name.ends_with(end));
            let field = if has_lines { Field::secret_area(key, name) } else { Field::secret(key, name) };
            return field.value(typed).hint(format!("{note}{explanation}"));
        }
        let note = match definition.default_value.as_deref().filter(|default| !default.is_empty()) {
            Some(default) => format!("Default: {}. ", cut(setting::in_words(name, default), HINT_CHARS_MAX)),
            None if definition.required => "Required. ".to_owned(),
            None => String::new(),
        };
        let recommended = checked.into_iter().flat_map(|checked| &checked.recommended_values).flatten();
        let booleans = ["true", "false"].into_iter().filter(|_| definition.kind == "BOOLEAN");
        let suggestions: BTreeSet<_> =
            recommended.map(String::as_str).take(SUGGESTIONS_MAX).chain(booleans).collect();
        let key = format!("set.{name}");
        let field =
            if value.contains(['\n', '\r']) { Field::area(key, name) } else { Field::text(key, name) };
        field
            .value(value)
            .hint(format!("{note}{explanation}"))
            .options(suggestions.into_iter().map(|one| (one, one)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_changes_only_what_was_changed_in_it() {
        let config = |pairs: &[(&str, &str)]| -> Config {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let kept = [(CLASS, "A"), ("empty", ""), ("query", "a\nb\n"), ("pin", "1"), ("absent", "1")];
        let mut settings = config(&[&kept[..], &[("file", "a"), ("old", "1"), ("token", "1")]].concat());
        let fields = [
            ("set.connector.class", "B"),
            ("set.empty", ""),
            ("set.query", "a\r\nb\r\n"),
            ("secret.pin", ""),
            ("set.file", " b "),
            ("set.old", ""),
            ("set.unset", ""),
            ("secret.key", " 2\r\n3"),
            ("empty.prefix", ""),
            ("remove", "token"),
            ("more", "\r\n a.b = c=d\r\n"),
        ];
        read(fields.into_iter(), &mut settings).unwrap();
        assert_eq!(
            settings,
            config(&[&kept[..], &[("file", "b"), ("key", " 2\n3"), ("prefix", ""), ("a.b", "c=d")]].concat())
        );
        let error = read([("more", "a=b\nhunter2")].into_iter(), &mut settings).unwrap_err().to_string();
        assert!(error.contains("line 2") && !error.contains("hunter2"), "{error}");
        for unused in [
            [("secret.pin", "2"), ("remove", "pin")],
            [("set.a", ""), ("more", "b=1\nb=2")],
            [("set.c", "1"), ("more", "c=2")],
        ] {
            assert!(read(unused.into_iter(), &mut settings).is_err(), "{unused:?}");
        }
    }

    #[test]
    fn a_duration_may_have_a_unit_or_be_a_reference() {
        let mut config = Config::new();
        let fields = [("set.a.ms", "1m"), ("set.b.ms", "${env:B}"), ("more", "c.ms=2s")];
        read(fields.into_iter(), &mut config).unwrap();
        assert_eq!(Vec::from_iter(config.values()), ["60000", "${env:B}", "2000"]);
        read([("set.a.ms", "6M"), ("set.d", "kept")].into_iter(), &mut config).unwrap_err();
        assert_eq!([&config["a.ms"], &config["d"]], ["6M", "kept"]);
    }
}
