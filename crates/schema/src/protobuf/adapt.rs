//! Changes a Protobuf descriptor so that the `DescriptorPool` of `prost-reflect` accepts what `protoc`
//! accepts, and remembers the original for the printer and for the registry's `format=serialized`.
//!
//! The pool knows no editions, compares the names of proto3's fields more strictly than `protoc`, requires
//! unique JSON names in proto2 too, and follows only one `import public`.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost::{Message, encoding};
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, ReflectMessage, Value};

use super::dialect::Dialect;
use super::shape::{Flaw, all_messages, tag};
use super::text::{Declarations, Visibility};
use super::{json_name, qualified, scopes};
use crate::limits::PROTOBUF_PASSED_ON_IMPORTS_MAX;

/// The parts of a file's descriptor that were changed or left out for the pool, as the file declares them.
#[derive(Debug)]
pub(super) struct Original {
    pub(super) declarations: Declarations,
    /// The number of the file's own imports. In the pool, further ones may follow.
    pub(super) import_count: usize,
    /// The JSON names that the pool does not have, by the paths of their fields.
    pub(super) json_names: BTreeMap<Vec<i32>, String>,
}

/// The extension numbers that the files of a schema use, with the full names of the extended messages.
/// Duplicates must be refused here: the pool accepts them, and then panics when it confuses the two
/// extensions.
pub(super) type ExtensionNumbers = BTreeSet<(String, i32)>;

/// New values for a descriptor, each with the path of its element and the name of its field.
#[derive(Default)]
pub(super) struct Edits(Vec<(Vec<i32>, &'static str, Value)>);

impl Edits {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn set_text(&mut self, path: &[i32], field: &'static str, text: &str) {
        self.0.push((path.to_vec(), field, Value::String(text.to_owned())));
    }

    fn set_imports<'a>(&mut self, names: impl Iterator<Item = &'a String>) {
        self.0.push((Vec::new(), "dependency", Value::List(names.cloned().map(Value::String).collect())));
    }

    /// Edits an encoded descriptor. Unlike the types of `prost`, this keeps custom options.
    pub(super) fn apply(self, encoded: &[u8]) -> Result<DynamicMessage, String> {
        let descriptor = FileDescriptorProto::default().descriptor();
        let mut file = DynamicMessage::decode(descriptor, encoded).map_err(|error| error.to_string())?;
        for (path, field, value) in self.0 {
            if let Some(element) = element_at(&mut file, &path) {
                element.set_field_by_name(field, value);
            }
        }
        Ok(file)
    }

    /// Makes the file one of proto2 if two of its fields differ only in case and underscores.
    pub(super) fn allow_similar_names(&mut self, file: &FileDescriptorProto) {
        let has_similar_names = |message: &DescriptorProto| {
            let mut seen = BTreeSet::new();
            !message.field.iter().all(|field| seen.insert(field.name().replace('_', "").to_ascii_lowercase()))
        };
        if file.syntax() == "proto3" && all_messages(file).iter().any(|(.., one)| has_similar_names(one)) {
            self.set_text(&[], "syntax", "proto2");
        }
    }

    /// Gives a field its own name as its JSON name if that would otherwise stand for two fields. Returns the
    /// replaced names by the paths of their fields.
    pub(super) fn separate_json_names(&mut self, file: &FileDescriptorProto) -> BTreeMap<Vec<i32>, String> {
        let mut replaced = BTreeMap::new();
        for (path, _, message) in all_messages(file) {
            let json_names: Vec<_> = message.field.iter().map(effective_json_name).collect();
            let mut counts = BTreeMap::<&str, usize>::new();
            let names = message.field.iter().map(FieldDescriptorProto::name);
            for name in names.chain(json_names.iter().map(String::as_str)) {
                *counts.entry(name).or_default() += 1;
            }
            for ((index, field), json_name) in (0..).zip(&message.field).zip(&json_names) {
                if json_name != field.name() && counts[json_name.as_str()] > 1 {
                    let path = [&path[..], &[tag::MESSAGE_FIELD, index]].concat();
                    self.set_text(&path, "json_name", field.name());
                    replaced.insert(path, json_name.clone());
                }
            }
        }
        replaced
    }

    /// Imports those of the `visible` files that the pool would not find by itself.
    pub(super) fn import_passed_on(
        &mut self,
        file: &FileDescriptorProto,
        visible: &[String],
        pool: &DescriptorPool,
    ) {
        let mut found: BTreeSet<_> = file.dependency.iter().cloned().collect();
        for import in file.dependency.iter().filter_map(|name| pool.get_file_by_name(name)) {
            found.extend(import.public_dependencies().map(|public| public.name().to_owned()));
        }
        let mut missing = visible.iter().filter(|name| !found.contains(*name)).peekable();
        if missing.peek().is_some() {
            self.set_imports(file.dependency.iter().chain(missing.take(PROTOBUF_PASSED_ON_IMPORTS_MAX)));
        }
    }

    /// Spells out the names of the messages that the file extends, and claims the numbers of its extensions.
    pub(super) fn resolve_extendees(
        &mut self,
        file: &FileDescriptorProto,
        is_imported_message: impl Fn(&str) -> bool,
        numbers: &mut ExtensionNumbers,
    ) -> Result<(), Flaw> {
        let messages = all_messages(file);
        let own: BTreeSet<_> = messages.iter().map(|(_, name, _)| name.as_str()).collect();
        let nested = messages.iter().map(|(path, name, message)| {
            ([&path[..], &[tag::MESSAGE_EXTENSION]].concat(), name.as_str(), &message.extension)
        });
        let top = (vec![tag::FILE_EXTENSION], file.package(), &file.extension);
        for (list, scope, extensions) in std::iter::once(top).chain(nested) {
            for (index, extension) in (0..).zip(extensions) {
                let path = [&list[..], &[index]].concat();
                let is_message = |name: &str| own.contains(name) || is_imported_message(name);
                let Some(extendee) = resolve(scope, extension.extendee(), is_message) else { continue };
                if !extension.extendee().starts_with('.') {
                    self.set_text(&path, "extendee", &format!(".{extendee}"));
                }
                let number = extension.number();
                if !numbers.insert((extendee.clone(), number)) {
                    let message = format!("two extensions of {extendee} have the number {number}");
                    return Err(Flaw { message, path });
                }
            }
        }
        Ok(())
    }
}

/// Returns the full name that `name` stands for in `scope`, searching outwards. `protoc` stops at the first
/// scope that has the first part of the name, but this search goes on. So `confluent.field_meta` is found
/// from the package `io.confluent`, where `protoc` would try only `io.confluent.field_meta`.
pub(super) fn resolve(scope: &str, name: &str, exists: impl Fn(&str) -> bool) -> Option<String> {
    match name.strip_prefix('.') {
        Some(full_name) => exists(full_name).then(|| full_name.to_owned()),
        None => scopes(scope).map(|scope| qualified(scope, name)).find(|full_name| exists(full_name)),
    }
}

/// The imports of `file`, and those that they pass on with `import public`, the nearest first.
pub(super) fn visible_files(file: &FileDescriptorProto, pool: &DescriptorPool) -> Vec<String> {
    let mut visible = file.dependency.clone();
    let mut seen: BTreeSet<_> = visible.iter().cloned().collect();
    let mut next = 0;
    while let Some(import) = visible.get(next).and_then(|name| pool.get_file_by_name(name)) {
        let passed_on = import.public_dependencies().map(|public| public.name().to_owned());
        visible.extend(passed_on.filter(|name| seen.insert(name.clone())));
        next += 1;
    }
    visible
}

pub(super) fn element_at<'a>(file: &'a mut DynamicMessage, path: &[i32]) -> Option<&'a mut DynamicMessage> {
    path.chunks(2).try_fold(file, |element, step| {
        let list = element.get_field_by_number_mut(step[0].cast_unsigned())?.as_list_mut()?;
        list.get_mut(usize::try_from(step[1]).ok()?)?.as_message_mut()
    })
}

fn effective_json_name(field: &FieldDescriptorProto) -> String {
    field.json_name.clone().unwrap_or_else(|| json_name(field.name()))
}

impl Original {
    /// Encodes the descriptor that `file` had before it was adapted to the pool.
    pub(super) fn encode(&self, file: &FileDescriptor) -> Vec<u8> {
        let Declarations { dialect, option_imports, visibility, .. } = &self.declarations;
        let proto = file.file_descriptor_proto();
        let mut edits = Edits::default();
        for (path, name) in &self.json_names {
            edits.set_text(path, "json_name", name);
        }
        if proto.dependency.len() > self.import_count || !option_imports.is_empty() {
            let own = proto.dependency.iter().take(self.import_count).enumerate();
            edits.set_imports(own.filter(|(index, _)| !option_imports.contains(index)).map(|(_, name)| name));
        }
        match dialect {
            Dialect::Edition2023 | Dialect::Edition2024 => edits.set_text(&[], "syntax", "editions"),
            Dialect::Proto3 if proto.syntax() != "proto3" => edits.set_text(&[], "syntax", "proto3"),
            Dialect::Proto2 | Dialect::Proto3 => {}
        }
        let encoded = file.encode_to_vec();
        if edits.is_empty() {
            return encoded;
        }
        let Ok(mut whole) = edits.apply(&encoded) else { return encoded };
        // The library's `descriptor.proto` lacks the fields that follow, so they are added in encoded form.
        for (name, visibility) in visibility {
            mark_visibility(&mut whole, file, &qualified(file.package_name(), name), *visibility);
        }
        let mut encoded = whole.encode_to_vec();
        match dialect {
            // 1000 and 1001 are `EDITION_2023` and `EDITION_2024` of the enum `Edition`.
            Dialect::Edition2023 => encoding::int32::encode(tag::FILE_EDITION, &1000, &mut encoded),
            Dialect::Edition2024 => encoding::int32::encode(tag::FILE_EDITION, &1001, &mut encoded),
            Dialect::Proto2 | Dialect::Proto3 => {}
        }
        for name in option_imports.iter().filter_map(|index| proto.dependency.get(*index)) {
            encoding::string::encode(tag::FILE_OPTION_IMPORT, name, &mut encoded);
        }
        encoded
    }
}

fn mark_visibility(whole: &mut DynamicMessage, file: &FileDescriptor, name: &str, visibility: Visibility) {
    let pool = file.parent_pool();
    let message =
        pool.get_message_by_name(name).map(|found| (found.path().to_vec(), tag::MESSAGE_VISIBILITY));
    let enumeration =
        || pool.get_enum_by_name(name).map(|found| (found.path().to_vec(), tag::ENUM_VISIBILITY));
    let Some((path, number)) = message.or_else(enumeration) else { return };
    let value = match visibility {
        Visibility::Local => 1,
        Visibility::Export => 2,
    };
    let mut field = Vec::new();
    encoding::int32::encode(number, &value, &mut field);
    if let Some(element) = element_at(whole, &path) {
        element.merge(field.as_slice()).expect("the field has just been encoded");
    }
}
