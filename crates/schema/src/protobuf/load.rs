//! Loads a Protobuf schema and its imports into a pool of descriptors. Each file may be a `.proto` text or a
//! descriptor in base64, and is checked by `scan` and `shape` before the libraries see it.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::prost_types::source_code_info::Location;
use prost_reflect::{DescriptorPool, DynamicMessage, ReflectMessage, Value};
use protox::file::File;

use super::Loaded;
use super::built_in::{self, CONFLUENT_META};
use super::print::{Style, print};
use super::scan::scan;
use super::shape::{ExtensionNumbers, check_file, check_serialized, tag};
use super::undeclared::Undeclared;
use crate::error::{InvalidSchema, Position};
use crate::limits::REFERENCES_MAX;
use crate::references::References;

/// The name of the schema among its files, as in Confluent's registry.
const ROOT: &str = "default";

/// The longest error message. The libraries' errors quote tokens, which may be as long as the schema.
const MESSAGE_BYTES_MAX: usize = 400;

pub(super) fn load(text: &str, references: &References) -> Result<Loaded, InvalidSchema> {
    if text.trim().is_empty() {
        return Err(InvalidSchema::at(Position::START, "the schema is empty"));
    }
    let root = Source::read(ROOT, text)?;
    let mut pool = load_imports(&root, references)?;
    if root.serialized.is_none() {
        return root.add_to(&mut pool);
    }
    // A registry stores the printed text. Parsing that text again refuses a descriptor that no text can
    // express.
    let text = print(&root.add_to(&mut pool.clone())?, Style::Plain);
    Source::parse(ROOT, &text)
        .and_then(|root| root.add_to(&mut pool))
        .map_err(|error| InvalidSchema::new(format!("the descriptor is not valid: {}", error.message)))
}

/// Returns a pool of all that `root` imports, directly or indirectly.
fn load_imports(root: &Source, references: &References) -> Result<DescriptorPool, InvalidSchema> {
    let mut pool = DescriptorPool::new();
    let mut public_paths = BTreeMap::new();
    let mut numbers = ExtensionNumbers::default();
    // The stack holds the files that wait for their own imports, each with the number of imports handled so
    // far.
    let mut stack: Vec<(Source, usize)> = Vec::new();
    let mut loaded_by_root = 0;
    loop {
        let (source, loaded) = match stack.last_mut() {
            Some((source, loaded)) => (&*source, loaded),
            None => (root, &mut loaded_by_root),
        };
        let index = *loaded;
        *loaded += 1;
        let Some(name) = source.descriptor.dependency.get(index).cloned() else {
            let Some((source, _)) = stack.pop() else {
                return root.claim_numbers(&mut numbers).map(|()| pool);
            };
            count_public_paths(&source, &mut public_paths)?;
            source.claim_numbers(&mut numbers)?;
            source.add_to(&mut pool)?;
            continue;
        };
        let refuse = |source: &Source, problem: &str| {
            let path = [tag::FILE_IMPORT, i32::try_from(index).unwrap_or(i32::MAX)];
            source.error(&path, &format!("the import {name:?} {problem}"))
        };
        if source.descriptor.dependency[..index].contains(&name) {
            return Err(refuse(source, "is listed twice"));
        }
        if pool.get_file_by_name(&name).is_some() {
            continue;
        }
        let source = stack.last().map_or(root, |(source, _)| source);
        if name == ROOT || stack.iter().any(|(waiting, _)| waiting.descriptor.name() == name) {
            return Err(refuse(source, "is part of a cycle"));
        }
        let import = Source::find(&name, references).map_err(|error| error.in_reference(&name))?;
        stack.push((import.ok_or_else(|| refuse(source, "is neither a reference nor built in"))?, 0));
    }
}

/// Refuses a file with too many paths of public imports. The pool follows every path, and their number can
/// double with each file.
fn count_public_paths(source: &Source, counts: &mut BTreeMap<String, usize>) -> Result<(), InvalidSchema> {
    let file = &source.descriptor;
    let names =
        file.public_dependency.iter().filter_map(|index| file.dependency.get(usize::try_from(*index).ok()?));
    let count = 1 + names.filter_map(|name| counts.get(name)).sum::<usize>();
    if count > REFERENCES_MAX {
        return Err(source.error(&[], &format!("more than {REFERENCES_MAX} public imports are passed on")));
    }
    counts.insert(file.name().to_owned(), count);
    Ok(())
}

/// A file whose names are not resolved yet.
#[derive(Default)]
struct Source {
    descriptor: FileDescriptorProto,
    /// The descriptor with its custom options, if the file came serialized.
    serialized: Option<Vec<u8>>,
    text: String,
    /// The positions of the file's elements. The pool does not get them, because it would search them once
    /// for each error, and there may be any number of errors.
    locations: Vec<Location>,
}

impl Source {
    fn find(name: &str, references: &References) -> Result<Option<Self>, InvalidSchema> {
        if let Some(text) = references.get(name) {
            return Self::read(name, text).map(Some);
        }
        if let Some(text) = built_in::text(name) {
            return Self::parse(name, &text).map(Some);
        }
        Ok(built_in::well_known(name).map(|descriptor| Self { descriptor, ..Self::default() }))
    }

    fn read(name: &str, text: &str) -> Result<Self, InvalidSchema> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        // A descriptor begins with its name, its package, an import, a message or an enum.
        match BASE64_STANDARD.decode(text.trim()) {
            Ok(bytes) if matches!(bytes.first(), Some(0x0a | 0x12 | 0x1a | 0x22 | 0x2a)) => {
                Self::decode(name, &bytes).map_err(|message| InvalidSchema::new(shortened(&message)))
            }
            _ => Self::parse(name, text),
        }
    }

    fn decode(name: &str, bytes: &[u8]) -> Result<Self, String> {
        let damaged = |error| format!("the base64 text is not a FileDescriptorProto: {error}");
        let mut descriptor = FileDescriptorProto::decode(bytes).map_err(damaged)?;
        // As in Confluent's registry, a file of an edition becomes one of proto2, with its features as
        // options.
        let is_edition = descriptor.syntax.take_if(|syntax| syntax == "editions").is_some();
        check_file(&descriptor).map_err(|flaw| flaw.message)?;
        descriptor.name = Some(name.to_owned());
        let mut whole = DynamicMessage::decode(descriptor.descriptor(), bytes).map_err(damaged)?;
        whole.set_field_by_name("name", Value::String(name.to_owned()));
        whole.clear_field_by_name("source_code_info");
        if is_edition {
            whole.clear_field_by_name("syntax");
            whole.clear_field_by_name("edition");
        }
        check_serialized(&whole)?;
        Ok(Self { descriptor, serialized: Some(whole.encode_to_vec()), ..Self::default() })
    }

    fn parse(name: &str, text: &str) -> Result<Self, InvalidSchema> {
        let blanked = scan(text)?;
        let file = File::from_source(name, &blanked).map_err(|error| syntax_error(name, text, &error))?;
        let mut descriptor = FileDescriptorProto::from(file);
        // Confluent's registry knows its own options without the import.
        if blanked.contains("(confluent.")
            && ["file", "message", "field", "enum", "enum_value"]
                .iter()
                .any(|element| blanked.contains(&format!("(confluent.{element}_meta)")))
            && descriptor.package() != "confluent"
            && !descriptor.dependency.iter().any(|import| import.ends_with(CONFLUENT_META))
        {
            descriptor.dependency.push(CONFLUENT_META.to_owned());
        }
        let locations = descriptor.source_code_info.take().unwrap_or_default().location;
        let source = Self { descriptor, serialized: None, text: text.to_owned(), locations };
        check_file(&source.descriptor).map_err(|flaw| source.own_error(&flaw.path, &flaw.message))?;
        Ok(source)
    }

    fn add_to(&self, pool: &mut DescriptorPool) -> Result<Loaded, InvalidSchema> {
        let mut undeclared = Undeclared::default();
        let added = if let Some(bytes) = &self.serialized {
            pool.decode_file_descriptor_proto(bytes.as_slice())
        } else {
            let mut descriptor = self.descriptor.clone();
            undeclared = Undeclared::take(&mut descriptor, pool);
            pool.add_file_descriptor_proto(descriptor)
        };
        added.map_err(|error| {
            self.error(&undeclared.original_path(error.path().unwrap_or_default()), &error.to_string())
        })?;
        let file = pool.get_file_by_name(self.descriptor.name()).expect("the file has just been added");
        Ok(Loaded { file, undeclared })
    }

    fn claim_numbers(&self, numbers: &mut ExtensionNumbers) -> Result<(), InvalidSchema> {
        numbers.claim(&self.descriptor).map_err(|flaw| self.error(&flaw.path, &flaw.message))
    }

    /// Like `own_error`, but names the reference if this file is one, since the caller has only the text of
    /// the root schema.
    fn error(&self, path: &[i32], message: &str) -> InvalidSchema {
        let error = self.own_error(path, message);
        let name = self.descriptor.name();
        if name == ROOT { error } else { error.in_reference(name) }
    }

    /// Returns an error at the element with the descriptor path `path`, or at the nearest element around it.
    fn own_error(&self, path: &[i32], message: &str) -> InvalidSchema {
        let around = self.locations.iter().filter(|location| path.starts_with(&location.path));
        let position = around.max_by_key(|location| location.path.len()).and_then(|location| {
            let number = |index: usize| usize::try_from(*location.span.get(index)?).ok();
            Some(Position::at(&self.text, offset(&self.text, number(0)?, number(1)?)))
        });
        InvalidSchema { position, ..InvalidSchema::new(shortened(message)) }
    }
}

/// Converts an error of `protox`, which gives the position only in its `Debug` text, as
/// `NAME:LINE:COLUMN: MESSAGE`, and gives none for the end of a file.
fn syntax_error(name: &str, text: &str, error: &protox::Error) -> InvalidSchema {
    let debug = format!("{error:?}");
    let mut parts = debug.strip_prefix(name).unwrap_or_default().split(':').skip(1);
    let mut number = || parts.next()?.parse::<usize>().ok()?.checked_sub(1);
    let offset = match (number(), number()) {
        (Some(line), Some(byte)) => offset(text, line, byte),
        _ => text.trim_end().len(),
    };
    let message = error.to_string();
    let message = match text.as_bytes().get(offset) {
        _ if message.ends_with("found 'edition'") => {
            "editions are not supported in a text; use proto2 or proto3"
        }
        // `protox` has one message for these two errors.
        Some(b'"' | b'\'') if message == "invalid group name" => "an import must be a plain relative path",
        _ => &message,
    };
    InvalidSchema::at(Position::at(text, offset), shortened(message))
}

/// Returns the offset in `text` of a byte of a line. Both count from 0.
fn offset(text: &str, line: usize, byte: usize) -> usize {
    text.split_inclusive('\n').take(line).map(str::len).sum::<usize>() + byte
}

fn shortened(message: &str) -> String {
    let start = message.floor_char_boundary(MESSAGE_BYTES_MAX / 2);
    let end = message.floor_char_boundary(message.len().saturating_sub(MESSAGE_BYTES_MAX / 2));
    if start < end { format!("{} ... {}", &message[..start], &message[end..]) } else { message.to_owned() }
}
