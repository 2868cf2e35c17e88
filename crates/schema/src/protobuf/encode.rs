//! Encodes JSON text as a Protobuf message, preceded by the indexes that identify its type.

use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::encode_varint;
use prost_reflect::{DynamicMessage, FileDescriptor, Kind, MessageDescriptor, ReflectMessage, Value};
use serde_json::Value as Json;

use super::wire::clear_implicit_defaults;
use super::{dates, qualified};
use crate::error::EncodeError;

pub(super) fn encode(file: &FileDescriptor, text: &str, name: Option<&str>) -> Result<Vec<u8>, EncodeError> {
    let descriptor = find_message(file, name)?;
    let mut json = parse(text)?;
    let mut message = DynamicMessage::deserialize(descriptor.clone(), &json);
    // Protobuf's own JSON comes first, so it keeps its exact meaning and needs no conversion.
    if message.is_err() {
        json = parse(&dates::from_iso(&descriptor, text)?)?;
        message = DynamicMessage::deserialize(descriptor.clone(), &json);
    }
    let mut message = message.map_err(|error| {
        let path = path_to_fault(&descriptor, &json).unwrap_or_default();
        EncodeError(format!("{}{path}: {error}", descriptor.name()))
    })?;
    if let Some(path) = missing_field(&message) {
        return Err(EncodeError(format!("{}{path}: the required field is missing", descriptor.name())));
    }
    clear_implicit_defaults(&mut message);
    let mut bytes = indexes(&descriptor);
    bytes.extend(message.encode_to_vec());
    Ok(bytes)
}

fn parse(text: &str) -> Result<Json, EncodeError> {
    serde_json::from_str(text).map_err(|error| EncodeError(format!("the value is not JSON: {error}")))
}

/// Finds the message `name`, which may leave out the package. Without a name, it returns the first message.
pub(super) fn find_message(
    file: &FileDescriptor,
    name: Option<&str>,
) -> Result<MessageDescriptor, EncodeError> {
    let Some(name) = name else {
        return file.messages().next().ok_or_else(|| EncodeError("the schema has no messages".to_owned()));
    };
    let full_names = [name.to_owned(), qualified(file.package_name(), name)];
    let mut found = full_names.iter().filter_map(|name| file.parent_pool().get_message_by_name(name));
    found.find(|message| message.parent_file() == *file && !message.is_map_entry()).ok_or_else(|| {
        let known: Vec<_> = file.messages().map(|message| message.name().to_owned()).collect();
        EncodeError(format!("the schema has no message {name}; it has {}", known.join(", ")))
    })
}

/// Encodes the path to a message's type: the number of indexes and then the indexes, as zigzag varints. A
/// single 0 means the first message.
fn indexes(message: &MessageDescriptor) -> Vec<u8> {
    let indexes: Vec<_> = message.path().chunks(2).map(|step| u64::from(step[1].cast_unsigned())).collect();
    if indexes == [0] {
        return vec![0];
    }
    let mut bytes = Vec::new();
    encode_varint(2 * indexes.len() as u64, &mut bytes);
    for index in indexes {
        encode_varint(2 * index, &mut bytes);
    }
    bytes
}

/// Returns the path to the part of `json` that does not fit. The errors of `prost-reflect` name no field, so
/// this tries the members one by one.
fn path_to_fault(message: &MessageDescriptor, json: &Json) -> Option<String> {
    // The JSON of these types has a form of its own.
    if message.package_name() == "google.protobuf" {
        return None;
    }
    let is_refused = |name: &str, value: Json| {
        DynamicMessage::deserialize(message.clone(), Json::from_iter([(name, value)])).is_err()
    };
    let (name, value) = json.as_object()?.iter().find(|(name, value)| is_refused(name, (*value).clone()))?;
    let Some(field) = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name)) else {
        return Some(format!(".{name}"));
    };
    let element = match (value, field.kind()) {
        (Json::Array(items), kind) if field.is_list() => {
            let index = items.iter().position(|item| is_refused(name, Json::Array(vec![item.clone()])))?;
            Some((format!("[{index}]"), kind, &items[index]))
        }
        (Json::Object(entries), Kind::Message(entry)) if field.is_map() => {
            let mut entries = entries.iter();
            let (key, item) =
                entries.find(|(key, item)| is_refused(name, Json::from_iter([(*key, (*item).clone())])))?;
            Some((format!("[{key:?}]"), entry.map_entry_value_field().kind(), item))
        }
        (_, kind) => (!field.is_list() && !field.is_map()).then_some((String::new(), kind, value)),
    };
    let rest = element.map(|(index, kind, item)| {
        index + &kind.as_message().and_then(|inner| path_to_fault(inner, item)).unwrap_or_default()
    });
    Some(format!(".{name}{}", rest.unwrap_or_default()))
}

/// Returns the path to the first required field that is not set. Other readers would refuse such a message.
pub(super) fn missing_field(message: &DynamicMessage) -> Option<String> {
    fn within(value: &Value) -> Option<String> {
        match value {
            Value::Message(message) => missing_field(message),
            Value::List(values) => values.iter().find_map(within),
            Value::Map(values) => values.values().find_map(within),
            _ => None,
        }
    }
    let descriptor = message.descriptor();
    let missing = descriptor.fields().find(|field| field.is_required() && !message.has_field(field));
    missing.map(|field| format!(".{}", field.name())).or_else(|| {
        message.fields().find_map(|(field, value)| Some(format!(".{}{}", field.name(), within(value)?)))
    })
}
