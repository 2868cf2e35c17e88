//! Prints the declaration of a Protobuf field or extension. Both have the same syntax.

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::Label;
use prost_reflect::{DynamicMessage, ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor, Value};

use super::names::{Names, entry_name};
use super::options::{literal, quoted};
use crate::protobuf::adapt::Original;
use crate::protobuf::dialect::Dialect;
use crate::protobuf::json_name;

pub(super) struct Field {
    proto: FieldDescriptorProto,
    kind: Kind,
    pub(super) options: DynamicMessage,
    /// The path in the file's descriptor.
    pub(super) path: Vec<i32>,
    default: Option<Value>,
    /// The type that the declaration itself defines.
    pub(super) implied: Option<Implied>,
}

pub(super) enum Implied {
    Group(MessageDescriptor),
    MapEntry(MessageDescriptor),
}

impl Implied {
    pub(super) fn message(&self) -> &MessageDescriptor {
        let (Self::Group(message) | Self::MapEntry(message)) = self;
        message
    }
}

impl Field {
    pub(super) fn new(field: &FieldDescriptor, original: &Original) -> Self {
        let mut proto = field.field_descriptor_proto().clone();
        if let Some(name) = original.json_names.get(field.path()) {
            proto.json_name = Some(name.clone());
        }
        let kind = field.kind();
        let implied = match kind.as_message() {
            Some(group) if field.is_group() => Some(Implied::Group(group.clone())),
            Some(entry) if field.is_map() && has_map_syntax(field, entry) => {
                Some(Implied::MapEntry(entry.clone()))
            }
            _ => None,
        };
        let default = proto.default_value.is_some().then(|| Value::default_value_for_field(field));
        Self { proto, kind, options: field.options(), path: field.path().to_vec(), default, implied }
    }

    pub(super) fn of_extension(extension: &ExtensionDescriptor) -> Self {
        let proto = FieldDescriptorProto { json_name: None, ..extension.field_descriptor_proto().clone() };
        let kind = extension.kind();
        let implied = kind.as_message().filter(|_| extension.is_group()).cloned().map(Implied::Group);
        let default = proto.default_value.is_some().then(|| Value::default_value_for_extension(extension));
        Self { proto, kind, options: extension.options(), path: extension.path().to_vec(), default, implied }
    }

    /// Returns the declaration up to its semicolon, or up to the body of a group.
    pub(super) fn declaration(
        &self,
        names: &Names,
        scope: &str,
        dialect: Dialect,
        assignments: Vec<String>,
    ) -> String {
        let proto = &self.proto;
        let label = match proto.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if proto.proto3_optional() => "optional ",
            Label::Optional if dialect == Dialect::Proto2 && proto.oneof_index.is_none() => "optional ",
            Label::Optional => "",
        };
        let start = match &self.implied {
            Some(Implied::Group(group)) => format!("{label}group {}", group.name()),
            Some(Implied::MapEntry(entry)) => {
                let key = names.of_kind(scope, &entry.map_entry_key_field().kind());
                let value = names.of_kind(scope, &entry.map_entry_value_field().kind());
                format!("map<{key}, {value}> {}", proto.name())
            }
            None => format!("{label}{} {}", names.of_kind(scope, &self.kind), proto.name()),
        };
        let mut options = Vec::new();
        options.extend(self.default_literal().map(|default| format!("default = {default}")));
        if proto.json_name.as_ref().is_some_and(|name| *name != json_name(proto.name())) {
            options.push(format!("json_name = {}", quoted(proto.json_name())));
        }
        options.extend(assignments);
        format!("{start} = {}{}", proto.number(), bracketed(&options))
    }

    fn default_literal(&self) -> Option<String> {
        let default = self.default.as_ref()?;
        Some(match self.kind {
            // Use the name as written, since an enum's number may have several names.
            Kind::Enum(_) => self.proto.default_value().to_owned(),
            Kind::Float | Kind::Double => literal(&self.kind, default).replace("1e999", "inf"),
            _ => literal(&self.kind, default),
        })
    }
}

/// Whether `map<K, V>` defines exactly `entry`. A text may also spell an entry out, under any name.
fn has_map_syntax(field: &FieldDescriptor, entry: &MessageDescriptor) -> bool {
    let proto = entry.descriptor_proto();
    let options = entry.options();
    let is_plain = |(member, name): (&FieldDescriptor, &str)| {
        let proto = member.field_descriptor_proto();
        // `protoc` copies the features of a map to its key and its value.
        let options = member.options();
        member.name() == name
            && options.fields().all(|(option, _)| option.name() == "features")
            && options.extensions().next().is_none()
            && proto.default_value.is_none()
            && proto.label() == Label::Optional
    };
    let members = [entry.map_entry_key_field(), entry.map_entry_value_field()];
    entry.parent_message().as_ref() == Some(field.parent_message())
        && entry.name() == entry_name(field.name())
        && members.iter().zip(["key", "value"]).all(is_plain)
        && options.fields().count() + options.extensions().count() == 1
        && proto.nested_type.is_empty()
        && proto.enum_type.is_empty()
        && proto.extension.is_empty()
        && proto.extension_range.is_empty()
}

pub(super) fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}
