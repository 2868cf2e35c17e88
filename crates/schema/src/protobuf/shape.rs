//! Checks a Protobuf descriptor before it enters a `DescriptorPool`.
//!
//! The pool assumes a descriptor that `protoc` has accepted. It panics on some others, and takes quadratic
//! time or memory for long names and for many ranges.

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, ReflectMessage, Value};

use super::qualified;
use crate::limits::{PROTOBUF_NAME_BYTES_MAX, PROTOBUF_NESTING_MAX, PROTOBUF_RANGES_MAX};

/// The field numbers in `descriptor.proto`. The path to an element consists of these and of indexes.
pub(super) mod tag {
    pub(in crate::protobuf) const FILE_PACKAGE: i32 = 2;
    pub(in crate::protobuf) const FILE_IMPORT: i32 = 3;
    pub(in crate::protobuf) const FILE_MESSAGE: i32 = 4;
    pub(in crate::protobuf) const FILE_ENUM: i32 = 5;
    pub(in crate::protobuf) const FILE_SERVICE: i32 = 6;
    pub(in crate::protobuf) const FILE_EXTENSION: i32 = 7;
    pub(in crate::protobuf) const MESSAGE_FIELD: i32 = 2;
    pub(in crate::protobuf) const MESSAGE_MESSAGE: i32 = 3;
    pub(in crate::protobuf) const MESSAGE_ENUM: i32 = 4;
    pub(in crate::protobuf) const MESSAGE_EXTENSION_RANGE: i32 = 5;
    pub(in crate::protobuf) const MESSAGE_EXTENSION: i32 = 6;
    pub(in crate::protobuf) const MESSAGE_ONEOF: i32 = 8;
    pub(in crate::protobuf) const ENUM_VALUE: i32 = 2;
    pub(in crate::protobuf) const SERVICE_METHOD: i32 = 2;
    pub(in crate::protobuf) const UNINTERPRETED_OPTION: i32 = 999;
    // These fields are newer than the libraries, and are only encoded.
    pub(in crate::protobuf) const FILE_EDITION: u32 = 14;
    pub(in crate::protobuf) const FILE_OPTION_IMPORT: u32 = 15;
    pub(in crate::protobuf) const MESSAGE_VISIBILITY: u32 = 11;
    pub(in crate::protobuf) const ENUM_VISIBILITY: u32 = 6;
}

/// What is wrong, and the path to the element in the file's descriptor.
pub(super) struct Flaw {
    pub(super) message: String,
    pub(super) path: Vec<i32>,
}

impl Flaw {
    fn inside(mut self, tag: i32, index: i32) -> Self {
        self.path.splice(..0, [tag, index]);
        self
    }
}

impl From<String> for Flaw {
    fn from(message: String) -> Self {
        Self { message, path: Vec::new() }
    }
}

pub(super) fn check_file(file: &FileDescriptorProto) -> Result<(), Flaw> {
    if !matches!(file.syntax.as_deref(), None | Some("proto2" | "proto3")) {
        return Err(format!(
            "the syntax '{}' is not supported; use proto2, proto3 or editions",
            file.syntax()
        )
        .into());
    }
    let package = file.package();
    full_name("", package).map_err(|message| Flaw { message, path: vec![tag::FILE_PACKAGE] })?;
    check_groups(package, &file.extension, &file.message_type)?;
    for (index, message) in (0..).zip(&file.message_type) {
        check_message(package, message, 1).map_err(|flaw| flaw.inside(tag::FILE_MESSAGE, index))?;
    }
    for (index, enumeration) in (0..).zip(&file.enum_type) {
        check_enum(package, enumeration).map_err(|flaw| flaw.inside(tag::FILE_ENUM, index))?;
    }
    for (index, service) in (0..).zip(&file.service) {
        full_name(package, service.name())
            .map_err(|message| Flaw { message, path: vec![tag::FILE_SERVICE, index] })?;
    }
    Ok(())
}

fn check_message(scope: &str, message: &DescriptorProto, depth: usize) -> Result<(), Flaw> {
    if depth > PROTOBUF_NESTING_MAX {
        return Err(format!("the schema is nested more than {PROTOBUF_NESTING_MAX} levels deep").into());
    }
    let name = full_name(scope, message.name())?;
    let reserved = message.reserved_range.iter().map(|range| (range.start(), range.end()));
    let ranges = reserved.chain(message.extension_range.iter().map(|range| (range.start(), range.end())));
    check_ranges(&name, ranges.map(|(start, end)| (start, end.saturating_sub(1))).collect())?;
    check_groups(&name, &message.field, &message.nested_type)?;
    check_groups(&name, &message.extension, &message.nested_type)?;
    if is_map_entry(message) && !has_key_and_value(message) {
        return Err(
            format!("the map entry {name} must have a key (1) and a value (2), and no other field").into()
        );
    }
    if !keeps_standard_options(&name, message) {
        return Err(format!("{name} differs from its definition in google/protobuf/descriptor.proto").into());
    }
    for (index, nested) in (0..).zip(&message.nested_type) {
        check_message(&name, nested, depth + 1).map_err(|flaw| flaw.inside(tag::MESSAGE_MESSAGE, index))?;
    }
    for (index, enumeration) in (0..).zip(&message.enum_type) {
        check_enum(&name, enumeration).map_err(|flaw| flaw.inside(tag::MESSAGE_ENUM, index))?;
    }
    Ok(())
}

fn check_enum(scope: &str, enumeration: &EnumDescriptorProto) -> Result<(), Flaw> {
    let name = full_name(scope, enumeration.name())?;
    let ranges = enumeration.reserved_range.iter().map(|range| (range.start(), range.end()));
    Ok(check_ranges(&name, ranges.collect())?)
}

fn full_name(scope: &str, name: &str) -> Result<String, String> {
    let name = qualified(scope, name);
    if name.len() > PROTOBUF_NAME_BYTES_MAX {
        return Err(format!("a full name has {} bytes; the limit is {PROTOBUF_NAME_BYTES_MAX}", name.len()));
    }
    Ok(name)
}

/// Checks that the ranges are few, not empty and disjoint. Each is given as its first and its last number.
fn check_ranges(name: &str, mut ranges: Vec<(i32, i32)>) -> Result<(), String> {
    if ranges.len() > PROTOBUF_RANGES_MAX {
        return Err(format!("{name} has {} ranges; the limit is {PROTOBUF_RANGES_MAX}", ranges.len()));
    }
    ranges.sort_unstable();
    if let Some((first, last)) = ranges.iter().find(|(first, last)| first > last) {
        return Err(format!("the range {first} to {last} of {name} ends before it starts"));
    }
    match ranges.windows(2).find(|pair| pair[0].1 >= pair[1].0) {
        Some(pair) => Err(format!("the number {} is in two ranges of {name}", pair[1].0)),
        None => Ok(()),
    }
}

/// Checks that each group has a type of its own. A text defines the type of a group at its field, so it could
/// not express a shared one.
fn check_groups(
    scope: &str,
    fields: &[FieldDescriptorProto],
    types: &[DescriptorProto],
) -> Result<(), String> {
    let mut names: Vec<_> = types.iter().map(DescriptorProto::name).collect();
    names.sort_unstable();
    let prefix = format!(".{}", qualified(scope, ""));
    for field in fields.iter().filter(|field| field.r#type() == Type::Group) {
        let name = field.type_name().strip_prefix(&prefix).unwrap_or(field.type_name());
        if name.to_ascii_lowercase() != field.name() || names.binary_search(&name).is_err() {
            return Err(format!("the group {} has no type of its own", qualified(scope, field.name())));
        }
    }
    Ok(())
}

/// Whether the message is the entry type of a map. Confluent's registry writes the option `map_entry` into
/// texts, so it may still be uninterpreted.
fn is_map_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(|options| {
        let mut written = options.uninterpreted_option.iter();
        options.map_entry()
            || written.any(|option| {
                option.identifier_value() == "true"
                    && option.name.iter().any(|part| part.name_part == "map_entry")
            })
    })
}

fn has_key_and_value(entry: &DescriptorProto) -> bool {
    let field = |number| {
        entry.field.iter().find(|field| field.number() == number && field.label() != Label::Repeated)
    };
    let is_key = |key: &FieldDescriptorProto| {
        key.type_name().is_empty() && !matches!(key.r#type(), Type::Double | Type::Float | Type::Bytes)
    };
    entry.field.len() == 2 && field(1).is_some_and(is_key) && field(2).is_some()
}

/// Whether a redefinition of one of the `...Options` messages agrees with the standard one wherever both
/// define a number. Clients may register their own `descriptor.proto`, and the pool writes options by that
/// definition but reads them by the standard one.
fn keeps_standard_options(name: &str, message: &DescriptorProto) -> bool {
    let standard = name.ends_with("Options").then(|| DescriptorPool::global().get_message_by_name(name));
    let Some(standard) = standard.flatten() else { return true };
    let agrees = |field: &FieldDescriptorProto| {
        let Some(known) = standard.get_field(field.number().cast_unsigned()) else { return true };
        let proto = known.field_descriptor_proto();
        let has_type = match known.kind() {
            Kind::Message(_) => true,
            Kind::Enum(known) => {
                message.enum_type.iter().any(|own| own.name() == known.name())
                    && [known.name(), proto.type_name()].contains(&field.type_name())
            }
            _ => field.type_name().is_empty() && field.r#type() == proto.r#type(),
        };
        has_type && field.label() == proto.label() && field.name() == proto.name()
    };
    message.field.iter().all(agrees)
        && message.extension_range.iter().all(|range| {
            let numbers = range.start()..range.end();
            let mut known = standard.fields().map(|field| field.number().cast_signed());
            !numbers.contains(&tag::UNINTERPRETED_OPTION) && !known.any(|number| numbers.contains(&number))
        })
}

/// Returns the messages of a file at all levels, each with its path and its full name.
pub(super) fn all_messages(file: &FileDescriptorProto) -> Vec<(Vec<i32>, String, &DescriptorProto)> {
    let mut all = Vec::new();
    let mut lists = vec![(vec![tag::FILE_MESSAGE], file.package().to_owned(), &file.message_type)];
    while let Some((list, scope, messages)) = lists.pop() {
        for (index, message) in (0..).zip(messages) {
            let path = [&list[..], &[index]].concat();
            let name = qualified(&scope, message.name());
            if !message.nested_type.is_empty() {
                lists.push((
                    [&path[..], &[tag::MESSAGE_MESSAGE]].concat(),
                    name.clone(),
                    &message.nested_type,
                ));
            }
            all.push((path, name, message));
        }
    }
    all
}

/// Checks in an element of a serialized descriptor what the parser ensures for a text: that names are
/// identifiers, that bytes are escaped, and that no option holds text that has not been scanned.
pub(super) fn check_serialized(element: &DynamicMessage) -> Result<(), String> {
    let descriptor = element.descriptor();
    if descriptor.name().ends_with("Options") {
        if element.has_field_by_name("uninterpreted_option") {
            return Err("the descriptor has options that are not interpreted".to_owned());
        }
        return Ok(());
    }
    let is_file = descriptor.name() == "FileDescriptorProto";
    let name = element.get_field_by_name(if is_file { "package" } else { "name" });
    if let Some(name) = name.as_deref().and_then(Value::as_str) {
        let is_valid =
            if is_file { name.is_empty() || name.split('.').all(is_identifier) } else { is_identifier(name) };
        if !is_valid {
            return Err(format!("{name:?} is not a valid name"));
        }
    }
    let kind = element.get_field_by_name("type").and_then(|kind| kind.as_enum_number());
    let default = element.get_field_by_name("default_value");
    if let Some(default) = default.as_deref().and_then(Value::as_str)
        && kind == Some(Type::Bytes.into())
        && !is_escaped_bytes(default)
    {
        return Err(format!("{default:?} is not a valid default of bytes"));
    }
    for (_, value) in element.fields() {
        let values = value.as_list().unwrap_or(std::slice::from_ref(value));
        values.iter().filter_map(Value::as_message).try_for_each(check_serialized)?;
    }
    Ok(())
}

fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// The pool panics on an octal escape above 255, and on a character in a hex escape that is not ASCII.
fn is_escaped_bytes(text: &str) -> bool {
    let escapes = text.replace("\\\\", "");
    text.is_ascii() && !escapes.split('\\').skip(1).any(|rest| rest.starts_with(['4', '5', '6', '7']))
}
