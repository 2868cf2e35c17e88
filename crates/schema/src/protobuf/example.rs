//! Generates a Protobuf message, in the JSON that the encoder reads.

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::declared_oneof;
use crate::example::{self, Budget, DEPTH_MAX, number, string};
use crate::json::{Json, Value};

pub(super) fn example(message: &MessageDescriptor) -> Option<Json> {
    Generator { budget: Budget::new(), open: Vec::new() }.message(message)
}

struct Generator {
    budget: Budget,
    /// The messages that are being generated. One of them inside itself would never end.
    open: Vec<MessageDescriptor>,
}

impl Generator {
    fn message(&mut self, message: &MessageDescriptor) -> Option<Json> {
        let name = message.full_name();
        match name.strip_prefix("google.protobuf.") {
            Some("Timestamp") => return Some(string(example::INSTANT)),
            Some("Duration") => return Some(string(example::DURATION)),
            Some("FieldMask" | "Value") => return Some(string(example::TEXT)),
            Some("Struct") => return Some(Value::Object(Vec::new()).into()),
            Some("ListValue") => return Some(Value::Array(Vec::new()).into()),
            // The schema does not say which type it holds.
            Some("Any") => return None,
            Some(wrapper) if wrapper.ends_with("Value") && message.fields().len() == 1 => {
                return self.single(&message.fields().next()?.kind());
            }
            _ if name == "google.type.Date" => return Some(string(example::DATE)),
            _ if name == "google.type.TimeOfDay" => return Some(string(example::TIME_OF_DAY)),
            _ if name == "google.type.DateTime" => return Some(string(example::INSTANT)),
            _ if self.open.contains(message) || self.open.len() >= DEPTH_MAX => return None,
            _ => {}
        }
        self.open.push(message.clone());
        let mut members = Vec::new();
        let mut filled_oneofs = Vec::new();
        for field in message.fields() {
            let oneof = declared_oneof(&field);
            if self.budget.spend(field.name().len()).is_none() {
                break;
            }
            if oneof.as_ref().is_none_or(|oneof| !filled_oneofs.contains(oneof))
                && let Some(value) = self.field(&field)
            {
                members.push((field.name().to_owned(), value));
                filled_oneofs.extend(oneof);
            }
        }
        self.open.pop();
        Some(Value::Object(members).into())
    }

    fn field(&mut self, field: &FieldDescriptor) -> Option<Json> {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let key = match entry.map_entry_key_field().kind() {
                    Kind::String => "key",
                    Kind::Bool => "true",
                    _ => "1",
                };
                let value = self.single(&entry.map_entry_value_field().kind());
                Some(Value::Object(value.map(|value| (key.to_owned(), value)).into_iter().collect()).into())
            }
            kind if field.is_list() => Some(Value::Array(self.single(&kind).into_iter().collect()).into()),
            kind => self.single(&kind),
        }
    }

    fn single(&mut self, kind: &Kind) -> Option<Json> {
        Some(match kind {
            Kind::Message(message) => self.message(message)?,
            Kind::Enum(values) => {
                // By convention, the value 0 means that none was chosen.
                let chosen = values.values().find(|value| value.number() != 0);
                let chosen = chosen.unwrap_or_else(|| values.default_value());
                self.budget.spend(chosen.name().len())?;
                string(chosen.name())
            }
            Kind::Bool => Value::Bool(true).into(),
            Kind::String => string(example::TEXT),
            Kind::Bytes => string("AQI="),
            Kind::Double | Kind::Float => number("1.5"),
            _ => number("1"),
        })
    }
}
