//! Makes the descriptors by which Protobuf data is read, written and compared.
//!
//! The descriptor pool of `prost-reflect` gets some files of proto3 or an edition as proto2, and ignores
//! features. Here the fields of such files get the label, type and options with which proto2 has the same
//! bytes on the wire. Proto2 cannot express implicit presence, so that is marked by
//! `proto3_optional = false`, which a parser never writes.

use std::collections::BTreeMap;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{
    DescriptorError, DescriptorPool, DynamicMessage, FieldDescriptor, FileDescriptor, Kind,
    MessageDescriptor, Value,
};

use super::dialect::{Dialect, Features, Presence};

/// Returns `file` in a pool in which each of the files named in `dialects` behaves as its dialect and its
/// features say.
pub(super) fn descriptor(
    file: &FileDescriptor,
    dialects: &BTreeMap<String, Dialect>,
) -> Result<FileDescriptor, DescriptorError> {
    if dialects.is_empty() {
        return Ok(file.clone());
    }
    let mut pool = DescriptorPool::new();
    for file in file.parent_pool().files() {
        pool.add_file_descriptor_proto(match dialects.get(file.name()) {
            Some(dialect) => apply_to_file(&file, Features::new(*dialect).with(&file.options())),
            None => file.file_descriptor_proto().clone(),
        })?;
    }
    Ok(pool.get_file_by_name(file.name()).expect("all files have been added"))
}

fn apply_to_file(file: &FileDescriptor, features: Features) -> FileDescriptorProto {
    let mut proto = file.file_descriptor_proto().clone();
    for (proto, extension) in proto.extension.iter_mut().zip(file.extensions()) {
        apply_encoding(proto, &extension.kind(), features.with(&extension.options()));
    }
    for (proto, message) in proto.message_type.iter_mut().zip(file.messages()) {
        apply_to_message(proto, &message, features);
    }
    proto
}

fn apply_to_message(proto: &mut DescriptorProto, message: &MessageDescriptor, inherited: Features) {
    // Features do not change how the entries of a map are encoded.
    if message.is_map_entry() {
        return;
    }
    for proto in &mut proto.field {
        let Some(field) = message.get_field(proto.number().cast_unsigned()) else { continue };
        let features = inherited.with(&field.options());
        apply_encoding(proto, &field.kind(), features);
        if proto.label() == Label::Optional && proto.oneof_index.is_none() {
            match features.presence {
                Presence::Required => proto.set_label(Label::Required),
                Presence::Implicit if field.kind().as_message().is_none() => {
                    proto.proto3_optional = Some(false);
                }
                Presence::Implicit | Presence::Explicit => {}
            }
        }
    }
    for (proto, extension) in proto.extension.iter_mut().zip(message.child_extensions()) {
        apply_encoding(proto, &extension.kind(), inherited.with(&extension.options()));
    }
    for (proto, child) in proto.nested_type.iter_mut().zip(message.child_messages()) {
        apply_to_message(proto, &child, inherited);
    }
}

fn apply_encoding(field: &mut FieldDescriptorProto, kind: &Kind, features: Features) {
    match kind {
        Kind::Message(message) if features.is_delimited && !message.is_map_entry() => {
            field.set_type(Type::Group);
        }
        Kind::Message(_) | Kind::String | Kind::Bytes => {}
        _ if field.label() == Label::Repeated => {
            field.options.get_or_insert_default().packed.get_or_insert(features.is_packed);
        }
        _ => {}
    }
}

/// Whether a reader can tell an unset `field` from one that has its default.
pub(super) fn has_presence(field: &FieldDescriptor) -> bool {
    field.supports_presence() && field.field_descriptor_proto().proto3_optional != Some(false)
}

/// Clears the fields without presence that have their defaults. Other writers leave these out, and equal keys
/// must have equal bytes to reach the same partition.
pub(super) fn clear_implicit_defaults(message: &mut DynamicMessage) {
    fn within(value: &mut Value) {
        match value {
            Value::Message(message) => clear_implicit_defaults(message),
            Value::List(values) => values.iter_mut().for_each(within),
            Value::Map(values) => values.values_mut().for_each(within),
            _ => {}
        }
    }
    let mut defaults = Vec::new();
    for (field, value) in message.fields_mut() {
        within(value);
        if !has_presence(&field) && value.is_default_for_field(&field) {
            defaults.push(field);
        }
    }
    for field in &defaults {
        message.clear_field(field);
    }
}
