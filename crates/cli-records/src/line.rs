//! Records as lines: the one format that `topic produce` reads and `topic consume` prints.

use std::io::{self, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use klamm_client::ConsumedRecord;
use klamm_registry::client::checksum_of_json;
use klamm_schema::{RecordPart, SchemaId};
use klamm_types::Timestamp;
use serde::Serialize;

use crate::decoding::{Decoded, DecodedRecord};
use crate::schema_ids::SourceSchema;
use crate::shown::{Bytes as Shown, HeaderRow, json_line};

mod edit;
mod loss;
mod parse;
mod unused;

use edit::rounded;
pub(crate) use edit::{Choice, DecodedField};
pub use parse::LineError;
pub use unused::LineUse;

/// How a record is written.
#[derive(Clone, Debug, clap::Args)]
pub struct LineArgs {
    /// The format of a line: fields of a record, or a JSON object with the whole record. Default: text.
    #[arg(long, value_enum, value_name = "FORMAT")]
    format: Option<LineFormat>,
    /// The fields of a line, in this order.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "value", value_name = "FIELD,...")]
    fields: Vec<Field>,
    /// The separator of fields; \t, \n, \0 and \xNN are escapes.
    #[arg(long, default_value = r"\t", value_name = "TEXT", value_parser = unescape)]
    separator: Bytes,
    /// The text after each record.
    #[arg(long, default_value = r"\n", value_name = "TEXT", value_parser = unescape)]
    record_separator: Bytes,
    /// How keys are written.
    #[arg(long, value_enum, default_value_t, value_name = "ENCODING")]
    key_encoding: Encoding,
    /// How values are written.
    #[arg(long, value_enum, default_value_t, value_name = "ENCODING")]
    value_encoding: Encoding,
    /// The text for a missing key and for a missing value (a tombstone).
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// Whether the keys that are read will be encoded by a schema.
    #[arg(skip)]
    pub(crate) encodes_keys: bool,
    #[arg(skip)]
    pub(crate) encodes_values: bool,
    /// The partition that an option names for the records that are read.
    #[arg(skip)]
    pub(crate) given_partition: Option<i32>,
}

/// The format of a line.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
enum LineFormat {
    /// Fields with a separator between them.
    Text,
    /// A JSON object with the same field names as `klamm log dump`.
    Json,
}

/// A field of a line.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
enum Field {
    /// The topic; ignored when records are read.
    Topic,
    /// The number of the partition.
    Partition,
    /// The offset; ignored when records are read.
    Offset,
    /// Milliseconds since 1970.
    Timestamp,
    /// NAME=VALUE,...
    Headers,
    /// The key.
    Key,
    /// The value.
    Value,
}

/// How bytes are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, clap::ValueEnum)]
enum Encoding {
    /// Unchanged, or JSON where a schema is used.
    #[default]
    Text,
    /// Two hexadecimal digits each.
    Hex,
    /// Base64 with padding.
    Base64,
}

/// A record as it was read from a line; what the line does not say is missing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct WrittenRecord {
    pub(crate) partition: Option<i32>,
    pub(crate) timestamp: Option<Timestamp>,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<(Bytes, Option<Bytes>)>,
    /// The bytes from which the value was decoded, if it is to be encoded again.
    pub(crate) former_value: Option<Bytes>,
    /// The decoded JSON that the line has beside the bytes of its key and value.
    pub(crate) decoded: Vec<DecodedField>,
    /// The schemas of the key and the value that are sent as bytes.
    pub(crate) schemas: Vec<SourceSchema>,
    pub(crate) warnings: Vec<String>,
}

/// A record, in JSON.
#[derive(Serialize)]
struct RecordRow<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
    #[serde(flatten, serialize_with = "Shown::as_key")]
    key: Shown<'a>,
    #[serde(flatten, serialize_with = "Shown::as_value")]
    value: Shown<'a>,
    headers: Vec<HeaderRow<'a>>,
}

impl LineArgs {
    /// Switches the format to JSON if `is_json`.
    pub fn or_json(mut self, is_json: bool) -> Self {
        if is_json {
            self.format = Some(LineFormat::Json);
        }
        self
    }

    /// The text after a record.
    pub fn end(&self) -> &[u8] {
        if self.is_json() { b"\n" } else { &self.record_separator }
    }

    /// Whether `--format text` was given.
    pub fn names_text(&self) -> bool {
        self.format == Some(LineFormat::Text)
    }

    pub fn is_json(&self) -> bool {
        self.format == Some(LineFormat::Json)
    }

    /// Whether the lines end with JSON that may go on in the next line.
    pub(crate) fn continues_json(&self) -> bool {
        let ends_with_value =
            self.fields.last() == Some(&Field::Value) && self.value_encoding == Encoding::Text;
        self.is_json() || (ends_with_value && self.end() == b"\n")
    }

    /// Whether a line shows this part of a record decoded, if it has a schema. Hex and base64 show the bytes.
    pub fn shows_decoded(&self, part: RecordPart) -> bool {
        let (field, encoding) = match part {
            RecordPart::Key => (Field::Key, self.key_encoding),
            RecordPart::Value => (Field::Value, self.value_encoding),
        };
        self.is_json() || (encoding == Encoding::Text && self.fields.contains(&field))
    }

    /// Writes a record, with its end.
    pub(crate) fn write(
        &self,
        out: &mut impl Write,
        record: &ConsumedRecord,
        decoded: &DecodedRecord,
    ) -> io::Result<()> {
        if self.is_json() {
            return write_object(out, record, decoded);
        }
        for (at, field) in self.fields.iter().enumerate() {
            if at > 0 {
                out.write_all(&self.separator)?;
            }
            match (field, decoded) {
                (Field::Key, DecodedRecord { key: Some(part), .. })
                | (Field::Value, DecodedRecord { value: Some(part), .. }) => {
                    out.write_all(part.json.as_bytes())?;
                }
                _ => self.write_field(out, *field, record)?,
            }
        }
        out.write_all(&self.record_separator)
    }

    fn write_field(&self, out: &mut impl Write, field: Field, record: &ConsumedRecord) -> io::Result<()> {
        match field {
            Field::Topic => write!(out, "{}", record.partition.topic),
            Field::Partition => write!(out, "{}", record.partition.partition),
            Field::Offset => write!(out, "{}", record.offset),
            Field::Timestamp => write!(out, "{}", record.timestamp.0),
            Field::Headers => {
                for (at, (name, value)) in record.headers.iter().enumerate() {
                    if at > 0 {
                        out.write_all(b",")?;
                    }
                    out.write_all(name)?;
                    out.write_all(b"=")?;
                    out.write_all(value.as_deref().unwrap_or_default())?;
                }
                Ok(())
            }
            Field::Key => self.write_bytes(out, self.key_encoding, record.key.as_deref()),
            Field::Value => self.write_bytes(out, self.value_encoding, record.value.as_deref()),
        }
    }

    fn write_bytes(&self, out: &mut impl Write, encoding: Encoding, bytes: Option<&[u8]>) -> io::Result<()> {
        match (bytes, encoding) {
            (None, _) => out.write_all(self.null.as_deref().unwrap_or_default().as_bytes()),
            (Some(bytes), Encoding::Text) => out.write_all(bytes),
            (Some(bytes), Encoding::Hex) => out.write_all(hex::encode(bytes).as_bytes()),
            (Some(bytes), Encoding::Base64) => out.write_all(STANDARD.encode(bytes).as_bytes()),
        }
    }
}

/// Writes a record as JSON. A decoded key or value gets additional fields, so that `topic produce` still
/// finds the original bytes.
fn write_object(out: &mut impl Write, record: &ConsumedRecord, decoded: &DecodedRecord) -> io::Result<()> {
    if decoded.key.is_none() && decoded.value.is_none() && decoded.unknown_ids.is_empty() {
        return json_line(out, &row(record));
    }
    // The decoded JSON is appended as text, since parsing it would sort its members and round its numbers.
    let object = serde_json::to_vec(&row(record))?;
    out.write_all(object.strip_suffix(b"}").unwrap_or(&object))?;
    for (name, part) in [("key", &decoded.key), ("value", &decoded.value)] {
        let Some(Decoded { schema, guid, json, warning }) = part else { continue };
        let quote = if matches!(schema, SchemaId::Guid(_)) { "\"" } else { "" };
        write!(out, r#","{name}_schema_id":{quote}{schema}{quote},"{name}_decoded":{json}"#)?;
        if let Some(guid) = guid {
            write!(out, r#","{name}_schema_guid":{}"#, serde_json::Value::from(&**guid))?;
        }
        if let Ok(parsed) = json.parse() {
            let checksum = checksum_of_json(&parsed);
            write!(out, r#","{name}_checksum":"{checksum}""#)?;
            let if_rounded = checksum_of_json(&rounded(parsed));
            if if_rounded != checksum {
                write!(out, r#","{name}_rounded_checksum":"{if_rounded}""#)?;
            }
        }
        if let Some(warning) = warning {
            write!(out, r#","{name}_warning":{}"#, serde_json::Value::from(warning.as_str()))?;
        }
    }
    for (part, id) in &decoded.unknown_ids {
        let name = if *part == RecordPart::Key { "key" } else { "value" };
        write!(out, r#","{name}_unknown_schema_id":{id}"#)?;
    }
    out.write_all(b"}\n")
}

fn row(record: &ConsumedRecord) -> RecordRow<'_> {
    let headers = record
        .headers
        .iter()
        .map(|(name, value)| HeaderRow { key: Shown(Some(name)), value: Shown(value.as_deref()) });
    RecordRow {
        topic: record.partition.topic.as_str(),
        partition: record.partition.partition.0,
        offset: record.offset.0,
        timestamp_ms: record.timestamp.0,
        key: Shown(record.key.as_deref()),
        value: Shown(record.value.as_deref()),
        headers: headers.collect(),
    }
}

/// A separator with escapes such as `\t`.
fn unescape(text: &str) -> Result<Bytes, &'static str> {
    const BAD: &str =
        "after a backslash must follow t, n, r, 0, a backslash, or x and two hexadecimal digits";
    let mut bytes = Vec::new();
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        if c != '\\' {
            bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            continue;
        }
        bytes.push(match rest.next() {
            Some('t') => b'\t',
            Some('n') => b'\n',
            Some('r') => b'\r',
            Some('0') => 0,
            Some('\\') => b'\\',
            Some('x') => {
                let digits: String = rest.by_ref().take(2).collect();
                u8::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 2).ok_or(BAD)?
            }
            _ => return Err(BAD),
        });
    }
    if bytes.is_empty() { Err("must not be empty") } else { Ok(bytes.into()) }
}

#[cfg(test)]
#[path = "line_test.rs"]
mod tests;
