//! Parses a `.proto` text into a descriptor whose names are not resolved yet.
//!
//! The parser of `protox` knows less than `protoc`. So `scan` checks the limits, `statements` and `values`
//! rewrite what that parser would refuse, and `restore` corrects the descriptor that it returns.

mod restore;
mod scan;
mod statements;
mod tokens;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::prost_types::source_code_info::Location;
use protox::file::File;

pub(super) use self::scan::token_end;
use self::tokens::Rewritten;
pub(super) use self::values::EMPTY_LIST;
use super::built_in::CONFLUENT_META;
use super::dialect::Dialect;
use crate::error::{InvalidSchema, Position};

/// The longest error message. The libraries' errors quote tokens, which may be as long as the schema.
const MESSAGE_BYTES_MAX: usize = 400;

/// What a file declares that the libraries' descriptors have no field for.
#[derive(Clone, Debug, Default)]
pub(super) struct Declarations {
    pub(super) dialect: Dialect,
    /// The indexes of the imports that say `import option`.
    pub(super) option_imports: BTreeSet<usize>,
    /// The types that say `export` or `local`, by their names without the package.
    pub(super) visibility: BTreeMap<String, Visibility>,
    /// Whether an option needs the part of `descriptor.proto` that came with editions.
    pub(super) has_features: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Visibility {
    Local,
    Export,
}

/// Finds the elements of a descriptor in the text that it came from.
#[derive(Default)]
pub(super) struct Positions {
    original: String,
    rewritten: Rewritten,
    /// The place of each element in the rewritten text. The descriptor pool of `prost-reflect` does not get
    /// these, because it would search them once for each error, and there may be any number of errors.
    locations: Vec<Location>,
}

pub(super) fn parse(
    name: &str,
    text: &str,
) -> Result<(FileDescriptorProto, Declarations, Positions), InvalidSchema> {
    let blanked = scan::scan(text)?;
    let (rewritten, mut declarations) = statements::rewrite(&blanked).map_err(|refusal| {
        InvalidSchema::at(Position::at(text, refusal.offset), shortened(&refusal.message))
    })?;
    let mut positions = Positions { original: text.to_owned(), rewritten, locations: Vec::new() };
    let file = File::from_source(name, &positions.rewritten.text);
    let mut descriptor =
        FileDescriptorProto::from(file.map_err(|error| positions.syntax_error(name, &error))?);
    positions.locations = descriptor.source_code_info.take().unwrap_or_default().location;
    restore::restore(&mut descriptor);
    if descriptor.syntax() == "proto3" {
        declarations.dialect = Dialect::Proto3;
    }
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
    Ok((descriptor, declarations, positions))
}

impl Positions {
    /// Returns an error at the element with the descriptor path `path`, or at the nearest element around it.
    pub(super) fn error(&self, path: &[i32], message: &str) -> InvalidSchema {
        let around = self.locations.iter().filter(|location| path.starts_with(&location.path));
        let position = around.max_by_key(|location| location.path.len()).and_then(|location| {
            let number = |index: usize| usize::try_from(*location.span.get(index)?).ok();
            Some(Position::at(&self.original, self.rewritten.original_offset(number(0)?, number(1)?)))
        });
        InvalidSchema { position, ..InvalidSchema::new(shortened(message)) }
    }

    /// Converts an error of `protox`, which gives the position only in its `Debug` text, as
    /// `NAME:LINE:COLUMN: MESSAGE`, and gives none for the end of a file.
    fn syntax_error(&self, name: &str, error: &protox::Error) -> InvalidSchema {
        let debug = format!("{error:?}");
        let mut parts = debug.strip_prefix(name).unwrap_or_default().split(':').skip(1);
        let mut number = || parts.next()?.parse::<usize>().ok()?.checked_sub(1);
        let offset = match (number(), number()) {
            (Some(line), Some(byte)) => self.rewritten.original_offset(line, byte),
            _ => self.original.trim_end().len(),
        };
        let message = error.to_string();
        let message = match self.original.as_bytes().get(offset) {
            // `protox` has one message for these two errors.
            Some(b'"' | b'\'') if message == "invalid group name" => {
                "an import must be a plain relative path"
            }
            _ => &message,
        };
        InvalidSchema::at(Position::at(&self.original, offset), shortened(message))
    }
}

fn shortened(message: &str) -> String {
    let start = message.floor_char_boundary(MESSAGE_BYTES_MAX / 2);
    let end = message.floor_char_boundary(message.len().saturating_sub(MESSAGE_BYTES_MAX / 2));
    if start < end { format!("{} ... {}", &message[..start], &message[end..]) } else { message.to_owned() }
}
