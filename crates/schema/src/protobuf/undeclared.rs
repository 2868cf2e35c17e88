//! Handles the Protobuf options that neither `descriptor.proto` nor a visible `extend` declares.
//!
//! Confluent's registry does not look up options, so its schemas may have these. The pool refuses them. They
//! are taken out of the descriptor and kept for the printer.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

use super::shape::tag;
use super::{qualified, scopes};

/// The undeclared options of each element, by the element's path in the file's descriptor. Each option comes
/// with its index among all options of that element.
#[derive(Default)]
pub(super) struct Undeclared(BTreeMap<Vec<i32>, Vec<(i32, UninterpretedOption)>>);

impl Undeclared {
    /// Takes the undeclared options out of `file`. `pool` must hold the file's imports.
    pub(super) fn take(file: &mut FileDescriptorProto, pool: &DescriptorPool) -> Self {
        let imports = file.dependency.clone();
        let mut walk = Walk::default();
        walk.file(file);
        let mut undeclared = Self::default();
        if walk.elements.is_empty() {
            return undeclared;
        }
        let visible = visible_files(imports, pool);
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
                    match name.strip_prefix('.') {
                        Some(full_name) => is_extension(full_name),
                        None if first.is_extension => {
                            scopes(&element.scope).any(|scope| is_extension(&qualified(scope, name)))
                        }
                        None => {
                            standard.as_ref().is_some_and(|known| known.get_field_by_name(name).is_some())
                        }
                    }
                });
                if is_declared {
                    element.options.push(option);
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

/// The files `imports`, and those that they pass on with `import public`.
fn visible_files(mut imports: Vec<String>, pool: &DescriptorPool) -> BTreeSet<String> {
    let mut visible = BTreeSet::new();
    while let Some(name) = imports.pop() {
        if let Some(file) = pool.get_file_by_name(&name).filter(|_| visible.insert(name)) {
            imports.extend(file.public_dependencies().map(|public| public.name().to_owned()));
        }
    }
    visible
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
