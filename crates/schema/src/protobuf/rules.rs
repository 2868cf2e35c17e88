//! Checks the rules of `protoc` that depend on a file's dialect (proto2, proto3 or an edition). The
//! descriptor pool of `prost-reflect` cannot check them, since some files are rewritten as proto2 for it, and
//! `adapt` makes their JSON names unique.

use std::collections::BTreeMap;

use prost_reflect::{EnumDescriptor, FieldDescriptor, FileDescriptor, MessageDescriptor, Value};

use super::adapt::Original;
use super::dialect::{Features, Presence};
use super::json_name;
use super::shape::Flaw;

pub(super) fn check(file: &FileDescriptor, original: &Original) -> Result<(), Flaw> {
    let features = Features::new(original.declarations.dialect).with(&file.options());
    let rules = Rules { original };
    if rules.is_edition() && features.presence == Presence::Required {
        return Err("field_presence = LEGACY_REQUIRED is allowed only on a field".to_owned().into());
    }
    file.enums().try_for_each(|enumeration| check_enum(&enumeration, features))?;
    file.messages().try_for_each(|message| rules.message(&message, features))
}

struct Rules<'a> {
    original: &'a Original,
}

impl Rules<'_> {
    fn is_edition(&self) -> bool {
        self.original.declarations.dialect.is_edition()
    }

    fn message(&self, message: &MessageDescriptor, inherited: Features) -> Result<(), Flaw> {
        let options = message.options();
        let features = inherited.with(&options);
        let legacy = options.get_field_by_name("deprecated_legacy_json_field_conflicts");
        if legacy.as_deref() != Some(&Value::Bool(true)) {
            self.json_names(message, features)?;
        }
        if self.is_edition() {
            message.fields().try_for_each(|field| check_field(&field, features))?;
        }
        message.child_enums().try_for_each(|enumeration| check_enum(&enumeration, features))?;
        message.child_messages().try_for_each(|child| self.message(&child, features))
    }

    /// Refuses two fields with one JSON name. Proto2 allows them, unless both have the option `json_name`.
    fn json_names(&self, message: &MessageDescriptor, features: Features) -> Result<(), Flaw> {
        let mut defaults = BTreeMap::new();
        let mut names = BTreeMap::new();
        for field in message.fields() {
            let default = json_name(field.name());
            let name = self.original.json_names.get(field.path()).map_or(field.json_name(), String::as_str);
            let refuse = |other: &str, name: &str| {
                let message = format!("the fields {other} and {} have the JSON name '{name}'", field.name());
                Err(Flaw { message, path: field.path().to_vec() })
            };
            if (features.has_unique_json_names || name != default)
                && let Some(other) = names.insert(name.to_owned(), field.name().to_owned())
            {
                return refuse(&other, name);
            }
            if features.has_unique_json_names
                && let Some(other) = defaults.insert(default.clone(), field.name().to_owned())
            {
                return refuse(&other, &default);
            }
        }
        Ok(())
    }
}

/// Refuses features that contradict a field of an edition.
fn check_field(field: &FieldDescriptor, inherited: Features) -> Result<(), Flaw> {
    let options = field.options();
    let own = options.get_field_by_name("features");
    let own = own.as_deref().and_then(Value::as_message);
    let sets = |feature: &str| own.is_some_and(|own| own.has_field_by_name(feature));
    let features = inherited.with(&options);
    let is_repeated = field.is_list() || field.is_map();
    let is_member = field.containing_oneof().is_some();
    let is_message = field.kind().as_message().is_some();
    let is_implicit = features.presence == Presence::Implicit;
    let problem = if sets("field_presence") && (is_repeated || is_member) {
        "cannot set field_presence, since it is repeated or in a oneof"
    } else if sets("field_presence") && is_implicit && is_message {
        "is a message, and cannot have implicit presence"
    } else if is_implicit && !is_member && field.field_descriptor_proto().default_value.is_some() {
        "has implicit presence, and cannot have a default"
    } else if sets("repeated_field_encoding") && !is_repeated {
        "is not repeated, and cannot set repeated_field_encoding"
    } else if sets("message_encoding") && (!is_message || field.is_map()) {
        "is not a message, and cannot set message_encoding"
    } else {
        return Ok(());
    };
    Err(Flaw { message: format!("the field {} {problem}", field.name()), path: field.path().to_vec() })
}

fn check_enum(enumeration: &EnumDescriptor, inherited: Features) -> Result<(), Flaw> {
    let first = enumeration.enum_descriptor_proto().value.first();
    if inherited.with(&enumeration.options()).has_open_enums && first.is_some_and(|first| first.number() != 0)
    {
        let message = format!("the first constant of the open enum {} must be 0", enumeration.name());
        return Err(Flaw { message, path: enumeration.path().to_vec() });
    }
    Ok(())
}
