//! Handles the Protobuf options that neither `descriptor.proto` nor a visible `extend` declares.
//!
//! Confluent's registry does not look up options, so its schemas may have these. The descriptor pool of
//! `prost-reflect` refuses them, so they are taken out of the descriptor and kept for the printer.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

use super::adapt::resolve;
use super::qualified;
use super::shape::tag;
use super::text::{EMPTY_LIST, token_end};

/// The undeclared options of each element, by the element's path in the file's descriptor. Each option comes
/// with its index among all options of that element.
#[derive(Debug, Default)]
pub(super) struct Undeclared(BTreeMap<Vec<i32>, Vec<(i32, UninterpretedOption)>>);

impl Undeclared {
    /// Takes the undeclared options out of `file`, and spells out the others for the pool. `pool` must hold
    /// the file's imports, and `visible` names those that the file may use.
    pub(super) fn take(
        file: &mut FileDescriptorProto,
        pool: &DescriptorPool,
        visible: &BTreeSet<&str>,
    ) -> Self {
        let mut walk = Walk::default();
        walk.file(file);
        let mut undeclared = Self::default();
        let is_extension = |name: &str| {
            let imported = pool.get_extension_by_name(name);
            walk.extensions.contains(name)
                || imported.is_some_and(|extension| visible.contains(extension.parent_file().name()))
        };
        for element in walk.elements {
            let name = format!("google.protobuf.{}Options", element.kind);
            let standard = pool
                .get_message_by_name(&name)
                .or_else(|| DescriptorPool::global().get_message_by_name(&name));
            for (index, option) in (0..).zip(std::mem::take(element.options)) {
                let is_declared = option.name.first().is_none_or(|first| {
                    let name = first.name_part.as_str();
                    if first.is_extension {
                        resolve(&element.scope, name, is_extension).is_some()
                    } else {
                        standard.as_ref().is_some_and(|known| known.get_field_by_name(name).is_some())
                    }
                });
                // An empty list sets nothing, so only the text can keep it.
                if is_declared && option.aggregate_value() != EMPTY_LIST {
                    element.options.push(spelled_out(option, &element.scope, is_extension));
                } else {
                    undeclared.0.entry(element.path.clone()).or_default().push((index, option));
                }
            }
        }
        undeclared
    }

    pub(super) fn of(&self, path: &[i32]) -> impl Iterator<Item = &UninterpretedOption> {
        self.0.get(path).into_iter().flatten().map(|(_, option)| option)
    }

    /// Translates a path in the descriptor to the one that it had before the options were taken out, for the
    /// position of an error.
    pub(super) fn original_path(&self, path: &[i32]) -> Vec<i32> {
        let mut path = path.to_vec();
        if let [element @ .., _, tag::UNINTERPRETED_OPTION, index] = path.as_mut_slice() {
            for (taken, _) in self.0.get(&*element).into_iter().flatten() {
                *index += i32::from(*taken <= *index);
            }
        }
        path
    }
}

/// Gives the extensions in a declared option their full names, and gives `inf` and `nan` their values.
fn spelled_out(
    mut option: UninterpretedOption,
    scope: &str,
    is_extension: impl Fn(&str) -> bool + Copy,
) -> UninterpretedOption {
    let full_name = |name: &str| resolve(scope, name, is_extension);
    for part in option.name.iter_mut().filter(|part| part.is_extension) {
        if let Some(full_name) = full_name(&part.name_part) {
            part.name_part = format!(".{full_name}");
        }
    }
    // The identifier is kept beside the number, since an enum may have a constant called `inf` or `nan`.
    match option.identifier_value() {
        "inf" => option.double_value = Some(f64::INFINITY),
        "nan" => option.double_value = Some(f64::NAN),
        _ => {}
    }
    if let Some(tokens) = &mut option.aggregate_value {
        // `protoc` searches from the type of the value, which is usually declared beside its option.
        let beside = option.name.first().map_or("", |first| first.name_part.trim_start_matches('.'));
        *tokens =
            with_full_names(tokens, |name| resolve(beside, name, is_extension).or_else(|| full_name(name)));
    }
    option
}

/// Replaces each `[ NAME ]` that names an extension in the tokens of a message, which spaces separate.
fn with_full_names(tokens: &str, full_name: impl Fn(&str) -> Option<String>) -> String {
    let mut text = String::new();
    let mut rest = tokens;
    while !rest.is_empty() {
        let is_in_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_. ".contains(byte);
        let inside = rest.strip_prefix('[').filter(|_| !text.ends_with(": ")).unwrap_or_default();
        let (name, after) = inside.split_at(inside.bytes().take_while(is_in_name).count());
        if after.starts_with(']')
            && let Some(full_name) = full_name(&name.replace(' ', ""))
        {
            text.extend(["[", &full_name]);
            rest = after;
        } else {
            let (token, after) = rest.split_at(rest.ceil_char_boundary(token_end(rest.as_bytes(), 0)));
            text.push_str(token);
            rest = after;
        }
    }
    text
}

/// A part of a file that has options.
struct Element<'a> {
    /// The kind of element as it appears in the type of its options, such as `Field` in `FieldOptions`.
    kind: &'static str,
    path: Vec<i32>,
    scope: String,
    options: &'a mut Vec<UninterpretedOption>,
}

#[derive(Default)]
struct Walk<'a> {
    elements: Vec<Element<'a>>,
    /// The full names of the file's own extensions.
    extensions: BTreeSet<String>,
}

/// Records an element and its options. This is a macro because the types of options share no trait.
macro_rules! note {
    ($walk:expr, $kind:literal, $element:expr, $path:expr, $scope:expr) => {
        if let Some(options) = &mut $element.options {
            let options = &mut options.uninterpreted_option;
            $walk.elements.push(Element { kind: $kind, path: $path, scope: $scope.to_owned(), options });
        }
    };
}

impl<'a> Walk<'a> {
    fn file(&mut self, file: &'a mut FileDescriptorProto) {
        let package = file.package().to_owned();
        note!(self, "File", file, Vec::new(), package);
        self.messages(&mut file.message_type, &[tag::FILE_MESSAGE], &package);
        self.enums(&mut file.enum_type, &[tag::FILE_ENUM], &package);
        self.fields(&mut file.extension, &[tag::FILE_EXTENSION], &package);
        for (index, service) in (0..).zip(&mut file.service) {
            let path = [tag::FILE_SERVICE, index];
            note!(self, "Service", service, path.to_vec(), package);
            for (index, method) in (0..).zip(&mut service.method) {
                note!(self, "Method", method, joined(&path, &[tag::SERVICE_METHOD, index]), package);
            }
        }
    }

    fn messages(&mut self, messages: &'a mut [DescriptorProto], list: &[i32], scope: &str) {
        for (index, message) in (0..).zip(messages) {
            let path = joined(list, &[index]);
            let scope = qualified(scope, message.name());
            note!(self, "Message", message, path.clone(), scope);
            for (index, oneof) in (0..).zip(&mut message.oneof_decl) {
                note!(self, "Oneof", oneof, joined(&path, &[tag::MESSAGE_ONEOF, index]), scope);
            }
            for (index, range) in (0..).zip(&mut message.extension_range) {
                note!(
                    self,
                    "ExtensionRange",
                    range,
                    joined(&path, &[tag::MESSAGE_EXTENSION_RANGE, index]),
                    scope
                );
            }
            self.fields(&mut message.field, &joined(&path, &[tag::MESSAGE_FIELD]), &scope);
            self.fields(&mut message.extension, &joined(&path, &[tag::MESSAGE_EXTENSION]), &scope);
            self.enums(&mut message.enum_type, &joined(&path, &[tag::MESSAGE_ENUM]), &scope);
            self.messages(&mut message.nested_type, &joined(&path, &[tag::MESSAGE_MESSAGE]), &scope);
        }
    }

    fn fields(&mut self, fields: &'a mut [FieldDescriptorProto], list: &[i32], scope: &str) {
        for (index, field) in (0..).zip(fields) {
            if field.extendee.is_some() {
                self.extensions.insert(qualified(scope, field.name()));
            }
            note!(self, "Field", field, joined(list, &[index]), scope);
        }
    }

    fn enums(&mut self, enums: &'a mut [EnumDescriptorProto], list: &[i32], scope: &str) {
        for (index, enumeration) in (0..).zip(enums) {
            let path = joined(list, &[index]);
            note!(self, "Enum", enumeration, path.clone(), scope);
            for (index, constant) in (0..).zip(&mut enumeration.value) {
                note!(self, "EnumValue", constant, joined(&path, &[tag::ENUM_VALUE, index]), scope);
            }
        }
    }
}

fn joined(path: &[i32], steps: &[i32]) -> Vec<i32> {
    [path, steps].concat()
}
