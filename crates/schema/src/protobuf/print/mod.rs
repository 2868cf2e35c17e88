//! Prints a descriptor as a `.proto` file.
//!
//! Records name their type by its index among the messages of its parent, so every style keeps these indexes.
//! The types that maps and groups define have indexes too, so messages are printed between the fields.

mod field;
mod names;
mod options;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_reflect::prost::Message;
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FileDescriptor, MessageDescriptor, OneofDescriptor,
    ReflectMessage, ServiceDescriptor,
};

use self::field::{Field, Implied, bracketed};
use self::names::Names;
use self::options::{as_written, assignments, quoted};
use super::adapt::{Original, element_at};
use super::shape::tag;
use super::text::Visibility;
use super::undeclared::Undeclared;
use super::{Loaded, declared_oneof, relative};

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// Keeps the order of the descriptor, and uses short names of types.
    Plain,
    /// Uses full names of types, and sorts imports, fields, constants and reserved entries.
    Normalized,
}

pub(super) fn print(Loaded { file, original, undeclared }: &Loaded, style: Style) -> String {
    let names = Names::new(file, style);
    let mut printer =
        Printer { file, original, undeclared, names, style, text: String::new(), depth: 0, whole_file: None };
    printer.file();
    printer.text
}

struct Printer<'a> {
    file: &'a FileDescriptor,
    original: &'a Original,
    undeclared: &'a Undeclared,
    names: Names,
    style: Style,
    text: String,
    depth: usize,
    /// The file's descriptor with all options. It is decoded when an extension range first needs it.
    whole_file: Option<DynamicMessage>,
}

/// The messages and extensions of a file or message that are not printed yet.
struct Pending {
    scope: String,
    types: VecDeque<Slot>,
    extensions: VecDeque<ExtensionDescriptor>,
}

/// The declaration that defines the nested type at one index.
enum Slot {
    Message(MessageDescriptor),
    /// The next map or group among the fields.
    Field,
    /// The next group among the extensions.
    Extension,
}

impl Pending {
    fn new(
        scope: &str,
        messages: Vec<MessageDescriptor>,
        extensions: VecDeque<ExtensionDescriptor>,
        fields: &[&Field],
    ) -> Self {
        let of_fields: BTreeSet<_> =
            fields.iter().filter_map(|field| Some(field.implied.as_ref()?.message().name())).collect();
        let groups = extensions.iter().filter(|extension| extension.is_group());
        let of_extensions: BTreeSet<_> =
            groups.filter_map(|group| Some(group.kind().as_message()?.name().to_owned())).collect();
        let types = messages.into_iter().map(|message| match message.name() {
            name if of_fields.contains(name) => Slot::Field,
            name if of_extensions.contains(name) => Slot::Extension,
            _ => Slot::Message(message),
        });
        Self { scope: scope.to_owned(), types: types.collect(), extensions }
    }
}

impl Printer<'_> {
    fn file(&mut self) {
        let file = self.file;
        let package = file.package_name();
        self.line(self.original.declarations.dialect.statement());
        if !package.is_empty() {
            self.line(&format!("package {package};"));
        }
        self.paragraph(&self.imports());
        let options = self.assignments(&file.options(), &[], package);
        self.paragraph(&options.iter().map(|option| format!("option {option};")).collect::<Vec<_>>());
        let pending = Pending::new(package, file.messages().collect(), file.extensions().collect(), &[]);
        self.rest(pending, &file.enums().collect::<Vec<_>>());
        for service in file.services() {
            self.service(&service);
        }
    }

    fn imports(&self) -> Vec<String> {
        let proto = self.file.file_descriptor_proto();
        let own = proto.dependency.iter().take(self.original.import_count).zip(0..).enumerate();
        // Imports of options must follow all others.
        let for_options = &self.original.declarations.option_imports;
        let mut imports: Vec<_> = own.map(|(place, import)| (for_options.contains(&place), import)).collect();
        self.sort(&mut imports);
        let lines = imports.into_iter().map(|(is_for_options, (name, index))| {
            let kind = match index {
                _ if is_for_options => "option ",
                _ if proto.public_dependency.contains(&index) => "public ",
                _ if proto.weak_dependency.contains(&index) => "weak ",
                _ => "",
            };
            format!("import {kind}{};", quoted(name))
        });
        lines.collect()
    }

    /// Prints a message or group that begins with `header`.
    fn message(&mut self, header: &str, message: &MessageDescriptor) {
        let scope = message.full_name();
        let proto = message.descriptor_proto();
        self.open(header);
        self.options(&message.options(), message.path(), scope);
        let ranges = proto.reserved_range.iter().map(|range| (range.start(), range.end() - 1));
        self.reserved(ranges.collect(), last_number(message), &proto.reserved_name);
        self.extension_ranges(message);
        let blocks = self.blocks(message);
        let fields: Vec<_> = blocks.iter().flat_map(|(_, fields)| fields).collect();
        let messages = message.child_messages().collect();
        let mut pending = Pending::new(scope, messages, message.child_extensions().collect(), &fields);
        for (oneof, fields) in &blocks {
            for _ in fields.iter().filter(|field| field.implied.is_some()) {
                self.types_before_field(&mut pending);
            }
            if let Some(oneof) = oneof {
                self.open(&format!("oneof {}", oneof.name()));
                self.options(&oneof.options(), oneof.path(), scope);
            }
            for field in fields {
                self.field(field, scope);
            }
            if oneof.is_some() {
                self.close();
            }
        }
        self.rest(pending, &message.child_enums().collect::<Vec<_>>());
        self.close();
    }

    /// Groups the fields of a message into single fields and oneofs. A oneof stands in the place of its first
    /// field.
    fn blocks(&self, message: &MessageDescriptor) -> Vec<(Option<OneofDescriptor>, Vec<Field>)> {
        let mut fields: Vec<_> = message.fields().collect();
        fields.sort_by_key(|field| match self.style {
            Style::Plain => field.path().last().copied(),
            Style::Normalized => Some(field.number().cast_signed()),
        });
        let mut blocks = Vec::new();
        let mut block_of_oneof = BTreeMap::new();
        for field in &fields {
            let oneof = declared_oneof(field);
            let name = oneof.as_ref().map(|oneof| oneof.name().to_owned());
            let index = name.map_or(blocks.len(), |name| *block_of_oneof.entry(name).or_insert(blocks.len()));
            if index == blocks.len() {
                blocks.push((oneof, Vec::new()));
            }
            blocks[index].1.push(Field::new(field, self.original));
        }
        blocks
    }

    /// Prints the types whose indexes come before that of the next map or group among the fields.
    fn types_before_field(&mut self, pending: &mut Pending) {
        loop {
            match pending.types.pop_front() {
                Some(Slot::Message(message)) => {
                    let visibility = self.visibility(message.full_name());
                    self.message(&format!("{visibility}message {}", message.name()), &message);
                }
                Some(Slot::Extension) => {
                    let group = pending.extensions.iter().position(ExtensionDescriptor::is_group);
                    let count = group.map_or(0, |index| index + 1);
                    self.extensions(&pending.extensions.drain(..count).collect::<Vec<_>>(), &pending.scope);
                }
                Some(Slot::Field) | None => return,
            }
        }
    }

    /// Prints what follows the fields.
    fn rest(&mut self, mut pending: Pending, enums: &[EnumDescriptor]) {
        self.types_before_field(&mut pending);
        for enumeration in enums {
            self.enumeration(enumeration, &pending.scope);
        }
        self.extensions(pending.extensions.make_contiguous(), &pending.scope);
    }

    fn field(&mut self, field: &Field, scope: &str) {
        let options = self.assignments(&field.options, &field.path, scope);
        let declaration = field.declaration(&self.names, scope, self.original.declarations.dialect, options);
        match &field.implied {
            Some(Implied::Group(group)) => self.message(&declaration, group),
            _ => self.line(&format!("{declaration};")),
        }
    }

    fn extensions(&mut self, extensions: &[ExtensionDescriptor], scope: &str) {
        for block in extensions.chunk_by(|one, next| one.containing_message() == next.containing_message()) {
            self.open(&format!(
                "extend {}",
                self.names.of_type(scope, block[0].containing_message().full_name())
            ));
            for extension in block {
                self.field(&Field::of_extension(extension), scope);
            }
            self.close();
        }
    }

    fn extension_ranges(&mut self, message: &MessageDescriptor) {
        let mut ranges = Vec::new();
        for (index, range) in (0..).zip(&message.descriptor_proto().extension_range) {
            let options = range.options.as_ref().and_then(|_| self.range_options(message, index));
            let path = [message.path(), &[tag::MESSAGE_EXTENSION_RANGE, index]].concat();
            let options = options.map(|options| self.assignments(&options, &path, message.full_name()));
            ranges.push(((range.start(), range.end() - 1), bracketed(&options.unwrap_or_default())));
        }
        self.sort(&mut ranges);
        for (range, options) in ranges {
            // Not every parser takes options after a single number.
            let range = match range {
                (first, last) if first == last && !options.is_empty() => format!("{first} to {last}"),
                _ => range_text(range, last_number(message)),
            };
            self.line(&format!("extensions {range}{options};"));
        }
    }

    /// Returns the options of an extension range. `prost-reflect` has no accessor for them, so they are read
    /// from the encoded file.
    fn range_options(&mut self, message: &MessageDescriptor, index: i32) -> Option<DynamicMessage> {
        if self.whole_file.is_none() {
            let descriptor = self.file.file_descriptor_proto().descriptor();
            self.whole_file = DynamicMessage::decode(descriptor, self.file.encode_to_vec().as_slice()).ok();
        }
        let path = [message.path(), &[tag::MESSAGE_EXTENSION_RANGE, index]].concat();
        let element = element_at(self.whole_file.as_mut()?, &path)?;
        let options = element.get_field_by_name_mut("options")?.as_message()?;
        let standard = options.descriptor();
        let descriptor =
            self.file.parent_pool().get_message_by_name(standard.full_name()).unwrap_or(standard);
        DynamicMessage::decode(descriptor, options.encode_to_vec().as_slice()).ok()
    }

    fn enumeration(&mut self, enumeration: &EnumDescriptor, scope: &str) {
        let proto = enumeration.enum_descriptor_proto();
        self.open(&format!("{}enum {}", self.visibility(enumeration.full_name()), enumeration.name()));
        self.options(&enumeration.options(), enumeration.path(), scope);
        let ranges = proto.reserved_range.iter().map(|range| (range.start(), range.end()));
        self.reserved(ranges.collect(), i32::MAX, &proto.reserved_name);
        let mut constants: Vec<_> = enumeration.values().collect();
        constants.sort_by_key(|constant| constant.path().last().copied());
        // The first constant is the default, so it keeps its place.
        if let (Style::Normalized, [_, others @ ..]) = (self.style, constants.as_mut_slice()) {
            others.sort_by_key(prost_reflect::EnumValueDescriptor::number);
        }
        for constant in constants {
            let options = bracketed(&self.assignments(&constant.options(), constant.path(), scope));
            self.line(&format!("{} = {}{options};", constant.name(), constant.number()));
        }
        self.close();
    }

    fn service(&mut self, service: &ServiceDescriptor) {
        let scope = service.full_name();
        self.open(&format!("service {}", service.name()));
        self.options(&service.options(), service.path(), scope);
        let methods: BTreeSet<_> = service.methods().map(|method| method.name().to_owned()).collect();
        for method in service.methods() {
            let side = |is_stream: bool, message: MessageDescriptor| {
                let name = self.names.of_type(scope, message.full_name());
                // For `protoc`, a method hides a type of the same name.
                let name = if methods.contains(&name) { format!(".{}", message.full_name()) } else { name };
                if is_stream { format!("stream {name}") } else { name }
            };
            let input = side(method.is_client_streaming(), method.input());
            let output = side(method.is_server_streaming(), method.output());
            let header = format!("rpc {}({input}) returns ({output})", method.name());
            let options = method.options();
            if self.assignments(&options, method.path(), scope).is_empty() {
                self.line(&format!("{header};"));
            } else {
                self.open(&header);
                self.options(&options, method.path(), scope);
                self.close();
            }
        }
        self.close();
    }

    /// The word that stands before the declaration of a type, with its space.
    fn visibility(&self, full_name: &str) -> &'static str {
        let name = relative(self.file.package_name(), full_name);
        match name.and_then(|name| self.original.declarations.visibility.get(name)) {
            Some(Visibility::Export) => "export ",
            Some(Visibility::Local) => "local ",
            None => "",
        }
    }

    /// Prints the `reserved` statements. Each range is its first and its last number, and `max` is the number
    /// that the word `max` stands for.
    fn reserved(&mut self, mut ranges: Vec<(i32, i32)>, max: i32, names: &[String]) {
        let is_edition = self.original.declarations.dialect.is_edition();
        let mut names: Vec<_> =
            names.iter().map(|name| if is_edition { name.clone() } else { quoted(name) }).collect();
        self.sort(&mut ranges);
        self.sort(&mut names);
        let ranges = ranges.into_iter().map(|range| range_text(range, max)).collect();
        for entries in [ranges, names] {
            if !entries.is_empty() {
                self.line(&format!("reserved {};", entries.join(", ")));
            }
        }
    }

    /// Returns the options of the element at `path` as `NAME = VALUE`, with the undeclared ones last.
    fn assignments(&self, options: &DynamicMessage, path: &[i32], scope: &str) -> Vec<String> {
        let mut undeclared: Vec<_> = self.undeclared.of(path).map(as_written).collect();
        if self.style == Style::Normalized {
            // The values of a repeated option keep their order.
            undeclared.sort_by(|a, b| a.0.cmp(&b.0));
        }
        let mut all = assignments(options, &self.names, scope);
        all.extend(undeclared.into_iter().map(|(name, value)| format!("{name} = {value}")));
        all
    }

    fn options(&mut self, options: &DynamicMessage, path: &[i32], scope: &str) {
        for option in self.assignments(options, path, scope) {
            self.line(&format!("option {option};"));
        }
    }

    fn sort<T: Ord>(&self, entries: &mut [T]) {
        if self.style == Style::Normalized {
            entries.sort();
        }
    }

    fn paragraph(&mut self, lines: &[String]) {
        if !lines.is_empty() {
            self.text.push('\n');
        }
        for line in lines {
            self.line(line);
        }
    }

    fn open(&mut self, header: &str) {
        if self.depth == 0 {
            self.text.push('\n');
        }
        self.line(&format!("{header} {{"));
        self.depth += 1;
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.line("}");
    }

    fn line(&mut self, line: &str) {
        self.text.extend(std::iter::repeat_n("  ", self.depth));
        self.text.push_str(line);
        self.text.push('\n');
    }
}

fn last_number(message: &MessageDescriptor) -> i32 {
    let options = message.descriptor_proto().options.as_ref();
    if options.is_some_and(|options| options.message_set_wire_format()) {
        i32::MAX - 1
    } else {
        FIELD_NUMBER_MAX
    }
}

fn range_text((first, last): (i32, i32), max: i32) -> String {
    match last {
        _ if last == first => first.to_string(),
        _ if last == max => format!("{first} to max"),
        _ => format!("{first} to {last}"),
    }
}
