//! Prints a Protobuf message as JSON, with the names of its fields and with 64-bit integers as numbers.
//!
//! The printer of `prost-reflect` fails on an `Any` that it cannot unpack, and does not know which fields of
//! an edition have presence. So it is used only for the well-known types that have a form of their own. A
//! value that this form cannot express, such as a `Value` with NaN, is printed by its fields.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost_types::{Any, Duration, FieldMask, Timestamp};
use prost_reflect::{DynamicMessage, Kind, MapKey, ReflectMessage, SerializeOptions, Value};
use serde::ser::{Error, Serialize, SerializeMap, Serializer};

use super::message::Decoded;
use crate::protobuf::layout::Layout;
use crate::protobuf::wire::has_presence;

const ANY: &str = "google.protobuf.Any";

/// The types of the package `google.protobuf` whose JSON is not an object of their fields, apart from `Any`.
const SPECIAL_TYPES: &str = "BoolValue BytesValue DoubleValue Duration Empty FieldMask FloatValue Int32Value \
    Int64Value ListValue StringValue Struct Timestamp UInt32Value UInt64Value Value";

/// The deepest level at which an `Any` is unpacked. The decoder's own limit starts anew inside each of them.
const UNPACKED_DEPTH_MAX: usize = 32;

pub(super) fn to_string(layout: &Layout, message: &DynamicMessage) -> Result<String, serde_json::Error> {
    serde_json::to_string(&Object { layout, message, depth: 0 })
}

struct Object<'a> {
    layout: &'a Layout,
    message: &'a DynamicMessage,
    /// The number of messages around this one.
    depth: usize,
}

struct Member<'a> {
    layout: &'a Layout,
    value: &'a Value,
    kind: &'a Kind,
    depth: usize,
}

impl Object<'_> {
    fn is_special(&self) -> bool {
        let descriptor = self.message.descriptor();
        let name = descriptor.full_name().strip_prefix("google.protobuf.");
        name.is_some_and(|name| SPECIAL_TYPES.split(' ').any(|special| special == name))
    }

    /// Whether the library prints the message in a form of its own, from which it can be read back. It would also print
    /// a `Timestamp` whose nanoseconds are out of range, a `Duration` with mixed signs, and
    /// some paths of a `FieldMask`, as other values.
    fn has_special_form(&self, options: &SerializeOptions) -> bool {
        if !self.is_special() {
            return false;
        }
        let is_expressible = match self.message.descriptor().name() {
            "Timestamp" => self
                .message
                .transcode_to()
                .is_ok_and(|time: Timestamp| (0..1_000_000_000).contains(&time.nanos)),
            "Duration" => self
                .message
                .transcode_to()
                .is_ok_and(|span: Duration| span.seconds.signum() * i64::from(span.nanos) >= 0),
            "FieldMask" => self.message.transcode_to().is_ok_and(|mask: FieldMask| {
                // The library knows only the capitals of ASCII, and Python reads each capital as a new word.
                let is_special = |character: char| character == ',' || character.is_uppercase();
                mask.paths
                    .iter()
                    .all(|path| !path.is_empty() && !path.contains(is_special) && !path.ends_with('_'))
            }),
            _ => true,
        };
        is_expressible
            && self
                .message
                .serialize_with_options(&mut serde_json::Serializer::new(Vec::new()), options)
                .is_ok()
    }

    fn is_any(&self) -> bool {
        self.message.descriptor().full_name() == ANY
    }

    fn fields<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let layout = self.layout;
        let depth = self.depth + 1;
        for field in self.message.descriptor().fields() {
            if self.message.has_field(&field) || !has_presence(&field) {
                let value = self.message.get_field(&field);
                map.serialize_entry(
                    field.name(),
                    &Member { layout, value: &value, kind: &field.kind(), depth },
                )?;
            }
        }
        for (extension, value) in self.message.extensions() {
            map.serialize_entry(
                extension.json_name(),
                &Member { layout, value, kind: &extension.kind(), depth },
            )?;
        }
        Ok(())
    }

    /// Prints the URL of an `Any` with the fields of its message, or else with its bytes.
    fn any<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let Any { type_url, value } = self.message.transcode_to().map_err(M::Error::custom)?;
        map.serialize_entry("@type", &type_url)?;
        let name =
            type_url.rsplit_once('/').map(|(_, name)| name).filter(|_| self.depth < UNPACKED_DEPTH_MAX);
        let known = name.and_then(|name| self.layout.find(name));
        let Some(Decoded { message, .. }) = known.and_then(|id| Decoded::new(self.layout, id, &value).ok())
        else {
            return map.serialize_entry("value", &BASE64_STANDARD.encode(value));
        };
        let unpacked = Object { layout: self.layout, message: &message, depth: self.depth + 1 };
        if unpacked.is_special() || unpacked.is_any() {
            map.serialize_entry("value", &unpacked)
        } else {
            unpacked.fields(map)
        }
    }
}

impl Serialize for Object<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // The library would print the wrappers of NaN and of the infinities as null.
        let descriptor = self.message.descriptor();
        if matches!(descriptor.full_name(), "google.protobuf.DoubleValue" | "google.protobuf.FloatValue")
            && let Some(field) = descriptor.get_field(1)
        {
            let value = &self.message.get_field(&field);
            return Member { layout: self.layout, value, kind: &field.kind(), depth: self.depth }
                .serialize(serializer);
        }
        let options = SerializeOptions::new().stringify_64_bit_integers(false);
        if self.has_special_form(&options) {
            return self.message.serialize_with_options(serializer, &options);
        }
        let mut map = serializer.serialize_map(None)?;
        if self.is_any() {
            self.any(&mut map)?;
        } else {
            self.fields(&mut map)?;
        }
        map.end()
    }
}

impl Serialize for Member<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { layout, value, kind, depth } = *self;
        match value {
            Value::Bool(value) => value.serialize(serializer),
            Value::I32(value) => value.serialize(serializer),
            Value::I64(value) => value.serialize(serializer),
            Value::U32(value) => value.serialize(serializer),
            Value::U64(value) => value.serialize(serializer),
            Value::F32(value) if value.is_finite() => value.serialize(serializer),
            Value::F64(value) if value.is_finite() => value.serialize(serializer),
            Value::F32(value) => not_finite((*value).into()).serialize(serializer),
            Value::F64(value) => not_finite(*value).serialize(serializer),
            Value::String(text) => text.serialize(serializer),
            Value::Bytes(bytes) => BASE64_STANDARD.encode(bytes).serialize(serializer),
            Value::EnumNumber(number) => match kind.as_enum() {
                Some(null) if null.full_name() == "google.protobuf.NullValue" => serializer.serialize_none(),
                enumeration => match enumeration.and_then(|enumeration| enumeration.get_value(*number)) {
                    Some(constant) => constant.name().serialize(serializer),
                    None => number.serialize(serializer),
                },
            },
            Value::Message(message) => Object { layout, message, depth }.serialize(serializer),
            Value::List(values) => {
                serializer.collect_seq(values.iter().map(|value| Member { layout, value, kind, depth }))
            }
            Value::Map(entries) => {
                let entry = kind.as_message().ok_or_else(|| S::Error::custom("a map has no entry type"))?;
                let kind = &entry.map_entry_value_field().kind();
                let sorted: BTreeMap<_, _> = entries.iter().collect();
                let members = sorted
                    .into_iter()
                    .map(|(key, value)| (key_text(key), Member { layout, value, kind, depth }));
                serializer.collect_map(members)
            }
        }
    }
}

fn not_finite(number: f64) -> &'static str {
    match number {
        _ if number.is_nan() => "NaN",
        _ if number > 0.0 => "Infinity",
        _ => "-Infinity",
    }
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(key) => key.to_string(),
        MapKey::I32(key) => key.to_string(),
        MapKey::I64(key) => key.to_string(),
        MapKey::U32(key) => key.to_string(),
        MapKey::U64(key) => key.to_string(),
        MapKey::String(key) => key.clone(),
    }
}
