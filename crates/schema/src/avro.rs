//! Avro schemas: parses, prints and compares them, and converts their values to and from JSON text.
//!
//! Schemas are read and printed by the rules of `org.apache.avro`, since producers register what that library
//! accepts. `apache-avro` parses their structure; see
//! `docs/internals/decisions/0023-avro-as-java-reads-it.md`.

mod comparer;
mod decoder;
mod defaults;
mod encoder;
mod example;
mod logical;
mod model;
mod parser;
mod printer;
mod reader;
mod time;

pub(crate) use decoder::AvroDecoder;
pub use decoder::decimal_warning;

use self::model::{Model, Type};
use self::parser::Checks;
use self::printer::Form;
use crate::compatibility::Incompatibility;
use crate::error::{EncodeError, InvalidSchema};
use crate::json::{self, Json};
use crate::limits::SCHEMA_BYTES_MAX;
use crate::references::References;

#[derive(Debug)]
pub(crate) struct AvroSchema {
    model: Model,
    text: String,
}

impl AvroSchema {
    pub(crate) fn parse(text: &str, references: &References) -> Result<Self, InvalidSchema> {
        let schema = Self::new(parser::parse(text, references, Checks::All)?)?;
        let size = schema.text.len();
        if size > SCHEMA_BYTES_MAX {
            let message = format!("the printed schema has {size} bytes; the limit is {SCHEMA_BYTES_MAX}");
            return Err(InvalidSchema::too_large(message));
        }
        Ok(schema)
    }

    pub(crate) fn parse_stored(text: &str, references: &References) -> Result<Self, InvalidSchema> {
        Self::new(parser::parse(text, references, Checks::Structure)?)
    }

    /// Prints the model and checks the depth of the result. A type is printed where it is first used, so the
    /// printed text can be nested more deeply than the parsed one.
    fn new(model: Model) -> Result<Self, InvalidSchema> {
        let text = printer::print(&model, Form::AsWritten).compact();
        json::check_nesting(&text).map_err(|error| {
            InvalidSchema::new(format!("with each type defined at its first use, {}", error.message))
        })?;
        Ok(Self { model, text })
    }

    pub(crate) fn text(&self) -> String {
        self.text.clone()
    }

    pub(crate) fn normalized(&self) -> String {
        printer::print(&self.model, Form::Normalized).compact()
    }

    pub(crate) fn self_contained(&self) -> String {
        printer::print_self_contained(&self.model).compact()
    }

    pub(crate) fn pretty(&self) -> String {
        printer::print(&self.model, Form::AsWritten).pretty()
    }

    pub(crate) fn problems_reading(&self, writer: &Self) -> Vec<Incompatibility> {
        comparer::problems(&self.model, &writer.model)
    }

    pub(crate) fn takes_arrays(&self) -> bool {
        self.model.root.branches().iter().any(|branch| matches!(branch, Type::Array(..)))
    }

    pub(crate) fn example(&self) -> Option<Json> {
        example::example(&self.model)
    }

    pub(crate) fn encode(&self, json: &str) -> Result<Vec<u8>, EncodeError> {
        encoder::encode(&self.model, json)
    }
}

#[cfg(test)]
mod schema_test;
#[cfg(test)]
mod value_test;
