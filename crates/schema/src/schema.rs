//! A parsed schema of any format. This is the registry's entry to parsing, printing, comparing and encoding.

use crate::avro::AvroSchema;
use crate::compatibility::{Incompatibility, Policy};
use crate::error::{EncodeError, InvalidSchema};
use crate::format::SchemaFormat;
use crate::framing::Framed;
use crate::json_schema::JsonSchema;
use crate::limits::{REFERENCED_BYTES_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX};
use crate::protobuf::ProtobufSchema;
use crate::references::References;

/// A valid schema, with all that it uses from its references.
#[derive(Debug)]
pub struct Schema(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    Json(JsonSchema),
}

impl Schema {
    /// Parses and checks a schema. The text may have a byte-order mark and CRLF line ends, and for Protobuf
    /// it may be a `FileDescriptorProto` in base64.
    pub fn parse(format: SchemaFormat, text: &str, references: &References) -> Result<Self, InvalidSchema> {
        check_sizes(text, references)?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        Ok(Self(match format {
            SchemaFormat::Avro => Parsed::Avro(AvroSchema::parse(text, references)?),
            SchemaFormat::Protobuf => Parsed::Protobuf(ProtobufSchema::parse(text, references)?),
            SchemaFormat::Json => Parsed::Json(JsonSchema::parse(text, references)?),
        }))
    }

    /// Parses a schema that a registry already holds. Registries have accepted Avro schemas with invalid
    /// names and defaults, and the subjects of such schemas must still get new versions.
    pub fn parse_stored(
        format: SchemaFormat,
        text: &str,
        references: &References,
    ) -> Result<Self, InvalidSchema> {
        if format != SchemaFormat::Avro {
            return Self::parse(format, text, references);
        }
        check_sizes(text, references)?;
        Ok(Self(Parsed::Avro(AvroSchema::parse_stored(text, references)?)))
    }

    pub fn format(&self) -> SchemaFormat {
        match &self.0 {
            Parsed::Avro(_) => SchemaFormat::Avro,
            Parsed::Protobuf(_) => SchemaFormat::Protobuf,
            Parsed::Json(_) => SchemaFormat::Json,
        }
    }

    /// Returns the text that a registry stores. It is equal for schemas that differ only in insignificant
    /// ways, such as white space.
    pub fn text(&self) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.text(),
            Parsed::Protobuf(schema) => schema.text(),
            Parsed::Json(schema) => schema.text(),
        }
    }

    /// The text that a registry stores with `normalize`.
    pub fn normalized(&self) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.normalized(),
            Parsed::Protobuf(schema) => schema.normalized(),
            Parsed::Json(schema) => schema.normalized(),
        }
    }

    /// Indented text, for people and for diffs.
    pub fn pretty(&self) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.pretty(),
            Parsed::Protobuf(schema) => schema.text(),
            Parsed::Json(schema) => schema.pretty(),
        }
    }

    /// The text for `format=serialized`, which only Protobuf has.
    pub fn serialized(&self) -> Option<String> {
        match &self.0 {
            Parsed::Avro(_) | Parsed::Json(_) => None,
            Parsed::Protobuf(schema) => Some(schema.serialized()),
        }
    }

    /// Returns the text with the types of its references written out, as Java's serializers send it. Only
    /// Avro has such a text.
    pub fn self_contained(&self) -> Option<String> {
        if let Parsed::Avro(schema) = &self.0 { Some(schema.self_contained()) } else { None }
    }

    /// Returns the reasons why this schema cannot read all data of `writer`, or nothing if it can.
    pub fn problems_reading(&self, writer: &Self, policy: Policy) -> Vec<Incompatibility> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.problems_reading(writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.problems_reading(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.problems_reading(writer, policy),
            _ => vec![Incompatibility {
                kind: "SCHEMA_TYPE_CHANGED",
                path: String::new(),
                description: format!(
                    "the reader's schema has the type {}, the writer's has {}",
                    self.format().schema_type(),
                    writer.format().schema_type()
                ),
            }],
        }
    }

    /// Whether a JSON array may be one value of the schema. If not, an array can only mean several values.
    pub fn takes_arrays(&self, message: Option<&str>) -> bool {
        match &self.0 {
            Parsed::Avro(schema) => schema.takes_arrays(),
            // Only `ListValue` and `Value` of `google.protobuf` do, and they take any array.
            Parsed::Protobuf(schema) => schema.encode("[]", message).is_ok(),
            Parsed::Json(schema) => schema.takes_arrays(),
        }
    }

    /// Generates indented JSON with a value for every field, as a start for [`Self::encode`]. Returns `None` if
    /// the schema lacks `message`, or has no value of a readable size. A JSON schema may refuse its example,
    /// for instance by a `pattern`.
    pub fn example(&self, message: Option<&str>) -> Option<String> {
        let example = match &self.0 {
            Parsed::Avro(schema) => schema.example(),
            Parsed::Protobuf(schema) => schema.example(message),
            Parsed::Json(schema) => schema.example(),
        };
        Some(example?.pretty())
    }

    /// The full name of the Protobuf message that `framed` holds. Other formats have none.
    pub fn message_of(&self, framed: &Framed<'_>) -> Option<String> {
        if let Parsed::Protobuf(schema) = &self.0 { schema.message_of(framed) } else { None }
    }

    /// Turns JSON, as [`crate::Decoder`] prints it, into the bytes that follow the schema id. For Protobuf
    /// these are the indexes and the data of the message with the name `message`, or of the first message.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, EncodeError> {
        match &self.0 {
            Parsed::Avro(schema) => schema.encode(json),
            Parsed::Protobuf(schema) => schema.encode(json, message),
            Parsed::Json(schema) => schema.encode(json),
        }
    }
}

fn check_sizes(text: &str, references: &References) -> Result<(), InvalidSchema> {
    let size = text.len();
    if size > SCHEMA_BYTES_MAX {
        let message = format!("the schema has {size} bytes; the limit is {SCHEMA_BYTES_MAX}");
        return Err(InvalidSchema::too_large(message));
    }
    let count = references.len();
    if count > REFERENCES_MAX {
        let message = format!("the schema uses {count} references; the limit is {REFERENCES_MAX}");
        return Err(InvalidSchema::new(message));
    }
    let size: usize = references.values().map(String::len).sum();
    if size > REFERENCED_BYTES_MAX {
        let message = format!("the references have {size} bytes; the limit is {REFERENCED_BYTES_MAX}");
        return Err(InvalidSchema::too_large(message));
    }
    Ok(())
}
