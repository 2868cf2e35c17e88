//! Prints Protobuf options and their values.

use std::fmt::Write;

use prost_reflect::prost_types::UninterpretedOption;
use prost_reflect::{DynamicMessage, Kind, Value};

use super::names::Names;
use crate::protobuf::text::EMPTY_LIST;

/// Returns each option as `NAME = VALUE`: first the standard ones and then the custom ones, both ordered by
/// number.
pub(super) fn assignments(options: &DynamicMessage, names: &Names, scope: &str) -> Vec<String> {
    let standard = options.fields().map(|(field, value)| (field.name().to_owned(), field.kind(), value));
    let custom = options.extensions().map(|(extension, value)| {
        (format!("({})", names.of_extension(scope, extension.full_name())), extension.kind(), value)
    });
    let mut assignments = Vec::new();
    for (name, kind, value) in standard.chain(custom) {
        assignments.extend(elements(&kind, value).iter().map(|element| format!("{name} = {element}")));
    }
    assignments
}

/// Returns the name and the value of an undeclared option, whose type is not known.
pub(super) fn as_written(option: &UninterpretedOption) -> (String, String) {
    let parts = option
        .name
        .iter()
        .map(|part| if part.is_extension { format!("({})", part.name_part) } else { part.name_part.clone() });
    let string = |bytes| std::str::from_utf8(bytes).map_or_else(|_| quoted_bytes(bytes), quoted);
    let values = [
        option.identifier_value.clone(),
        option.positive_int_value.map(|number| number.to_string()),
        option.negative_int_value.map(|number| number.to_string()),
        option.double_value.map(|number| literal(&Kind::Double, &Value::F64(number))),
        option.string_value.as_deref().map(string),
        option
            .aggregate_value
            .as_ref()
            .map(|tokens| if tokens == EMPTY_LIST { "[]".to_owned() } else { format!("{{ {tokens} }}") }),
    ];
    (parts.collect::<Vec<_>>().join("."), values.into_iter().flatten().collect())
}

/// The texts of the elements of a list or map, or the text of a single value.
fn elements(kind: &Kind, value: &Value) -> Vec<String> {
    match (value, kind) {
        (Value::List(values), _) => values.iter().map(|value| literal(kind, value)).collect(),
        (Value::Map(entries), Kind::Message(entry)) => {
            let key_field = entry.map_entry_key_field();
            let value_field = entry.map_entry_value_field();
            let mut entries: Vec<_> = entries.iter().collect();
            entries.sort_by_key(|(key, _)| *key);
            let texts = entries.into_iter().map(|(key, value)| {
                let key = literal(&key_field.kind(), &key.clone().into());
                let value = literal(&value_field.kind(), value);
                format!("{{ {}: {key}, {}: {value} }}", key_field.name(), value_field.name())
            });
            texts.collect()
        }
        _ => vec![literal(kind, value)],
    }
}

pub(super) fn literal(kind: &Kind, value: &Value) -> String {
    match value {
        Value::Bool(value) => value.to_string(),
        Value::I32(value) => value.to_string(),
        Value::I64(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        // The parser takes `inf` for a default, but not for an option.
        Value::F32(value) => format!("{value:?}").to_lowercase().replace("inf", "1e999"),
        Value::F64(value) => format!("{value:?}").to_lowercase().replace("inf", "1e999"),
        Value::String(text) => quoted(text),
        Value::Bytes(bytes) => quoted_bytes(bytes),
        Value::EnumNumber(number) => {
            let constant = kind.as_enum().and_then(|enumeration| enumeration.get_value(*number));
            constant.map_or_else(|| number.to_string(), |constant| constant.name().to_owned())
        }
        Value::Message(message) => aggregate(message),
        Value::List(_) | Value::Map(_) => format!("[{}]", elements(kind, value).join(", ")),
    }
}

fn aggregate(message: &DynamicMessage) -> String {
    let fields = message.fields().map(|(field, value)| {
        let kind = field.kind();
        let group = kind.as_message().filter(|_| field.is_group());
        format!("{}: {}", group.map_or(field.name(), |group| group.name()), literal(&kind, value))
    });
    let extensions = message.extensions().map(|(extension, value)| {
        format!("[{}]: {}", extension.full_name(), literal(&extension.kind(), value))
    });
    let members: Vec<_> = fields.chain(extensions).collect();
    if members.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", members.join(", ")) }
}

pub(super) fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        if character.is_ascii() || character.is_control() {
            character.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| push_escaped(&mut quoted, byte));
        } else {
            quoted.push(character);
        }
    }
    quoted + "\""
}

fn quoted_bytes(bytes: &[u8]) -> String {
    let mut quoted = String::from('"');
    for byte in bytes {
        push_escaped(&mut quoted, *byte);
    }
    quoted + "\""
}

fn push_escaped(text: &mut String, byte: u8) {
    match byte {
        b'"' => text.push_str("\\\""),
        b'\\' => text.push_str("\\\\"),
        b'\n' => text.push_str("\\n"),
        b' '..=b'~' => text.push(char::from(byte)),
        _ => write!(text, "\\{byte:03o}").expect("a string grows"),
    }
}
