//! Parses the lines that `klamm topic produce` reads.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use klamm_schema::RecordPart;
use klamm_types::Timestamp;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::{DecodedField, Encoding, Field, LineArgs, WrittenRecord};
use crate::json_text;
use crate::schema_ids::{SchemaProblem, SourceSchema};

/// The first line of a CSV file that the console has written.
const CSV_HEADING: &[u8] = b"time,partition,offset,key,value,headers";

/// Why a line cannot be parsed as a record.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LineError {
    /// Fewer separators than there are between the fields.
    #[error("has {found} of {wanted} fields")]
    Fields {
        /// How many there are.
        found: usize,
        /// How many there must be.
        wanted: usize,
    },
    /// A field is not in its form.
    #[error("has no {what}: {text:?}")]
    Field {
        /// The expected content.
        what: &'static str,
        /// The actual content, shortened.
        text: String,
    },
    /// The line is no JSON object.
    #[error("is not a JSON object: {0}")]
    Json(String),
    /// The object has no such field.
    #[error(
        "has the field {0:?}, which no record has; there are key, value, headers, timestamp_ms and partition"
    )]
    UnknownField(String),
    /// The object has no value, not even `null`.
    #[error("has no field \"value\"; use null for a tombstone")]
    NoValue,
    /// The object describes a key that it does not have.
    #[error("has the field {0:?}, but no field \"key\"")]
    NoKey(&'static str),
    /// The input is UTF-16, in which a line end is not one byte.
    #[error("is UTF-16; convert the input with `iconv -f UTF-16 -t UTF-8`")]
    Utf16,
    /// The bytes and the decoded JSON were both edited, and disagree.
    #[error("has conflicting edits of its {0} and its decoded {0}; remove {0}_decoded, or edit only that")]
    ConflictingEdits(&'static str),
    /// The registry lacks the schema by which the edit could be encoded.
    #[error("has a decoded {0} that was changed; encode it with --schema or --key-schema")]
    DecodedEdited(&'static str),
    /// The edited JSON does not fit the schema of its record.
    #[error("has an edited {0} that does not fit its schema: {1}")]
    Mismatch(&'static str, String),
    /// The bytes would be read with another schema than the one that they were written with, or with none.
    #[error("has a {name} with the schema id {id} of its source, but {problem}")]
    Schema { name: &'static str, id: u32, problem: SchemaProblem },
    /// The last line of a download that lacks records.
    #[error("says that the download is incomplete: {0}")]
    Incomplete(String),
}

fn field_error(what: &'static str, text: impl AsRef<[u8]>) -> LineError {
    LineError::Field { what, text: String::from_utf8_lossy(text.as_ref()).chars().take(100).collect() }
}

impl LineArgs {
    /// Reads line `number` (from 1) of an input that may be a file from an editor. `None` for a blank line that cannot
    /// be a record.
    pub(crate) fn read_input(&self, number: u64, line: &[u8]) -> Result<Option<WrittenRecord>, LineError> {
        let line = self.without_bom(number, line)?;
        let may_be_export = number == 1 && self.format.is_none() && !self.encodes_values;
        match self.read(line) {
            Err(LineError::Json(_) | LineError::Fields { .. }) if line.trim_ascii().is_empty() => Ok(None),
            Ok(mut record) if may_be_export => {
                record.warnings.extend(export_warning(line).map(str::to_owned));
                Ok(Some(record))
            }
            read => read.map(Some),
        }
    }

    /// Removes the byte-order mark from the first line. With another record separator than the line end, the
    /// input is not taken for text.
    pub(crate) fn without_bom<'a>(&self, number: u64, line: &'a [u8]) -> Result<&'a [u8], LineError> {
        match line {
            _ if number > 1 || self.end() != b"\n" => Ok(line),
            [0xef, 0xbb, 0xbf, rest @ ..] => Ok(rest),
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(LineError::Utf16),
            _ => Ok(line),
        }
    }

    /// Reads a record from a line without its end.
    pub(crate) fn read(&self, line: &[u8]) -> Result<WrittenRecord, LineError> {
        if self.is_json() {
            return read_object(line, self);
        }
        let mut record = WrittenRecord::default();
        let mut rest = Some(line);
        for (at, field) in self.fields.iter().enumerate() {
            let text = rest.ok_or(LineError::Fields { found: at, wanted: self.fields.len() })?;
            // The last field may have separators in it.
            let end = if at + 1 == self.fields.len() { None } else { find(text, &self.separator) };
            let (text, after) = match end {
                Some(end) => (text.get(..end), text.get(end + self.separator.len()..)),
                None => (Some(text), None),
            };
            self.read_field(*field, text.unwrap_or_default(), &mut record)?;
            rest = after;
        }
        Ok(record)
    }

    fn read_field(&self, field: Field, text: &[u8], record: &mut WrittenRecord) -> Result<(), LineError> {
        let number = |what| {
            let number = std::str::from_utf8(text).ok().and_then(|text| text.trim().parse::<i64>().ok());
            number
                .filter(|number| *number >= 0 || matches!(field, Field::Timestamp))
                .ok_or_else(|| field_error(what, text))
        };
        match field {
            Field::Topic | Field::Offset => {}
            Field::Partition => {
                let partition = i32::try_from(number("partition")?);
                record.partition = Some(partition.map_err(|_| field_error("partition", text))?);
            }
            Field::Timestamp => record.timestamp = Some(Timestamp(number("timestamp in milliseconds")?)),
            Field::Headers => record.headers = read_headers(text)?,
            Field::Key => record.key = self.read_bytes(self.key_encoding, text)?,
            Field::Value => record.value = self.read_bytes(self.value_encoding, text)?,
        }
        Ok(())
    }

    fn read_bytes(&self, encoding: Encoding, text: &[u8]) -> Result<Option<Bytes>, LineError> {
        if self.null.as_ref().is_some_and(|null| null.as_bytes() == text) {
            return Ok(None);
        }
        encoding.decode(text).map(Some)
    }

    /// The bytes of a key that is given as an argument; `None` for the text of `--null`.
    pub fn decode_key(&self, text: &[u8]) -> Result<Option<Bytes>, LineError> {
        self.read_bytes(self.key_encoding, text)
    }

    /// The bytes of a value that is given as an argument; `None` for the text of `--null`.
    pub fn decode_value(&self, text: &[u8]) -> Result<Option<Bytes>, LineError> {
        self.read_bytes(self.value_encoding, text)
    }
}

impl Encoding {
    fn decode(self, text: &[u8]) -> Result<Bytes, LineError> {
        match self {
            Self::Text => Ok(Bytes::copy_from_slice(text)),
            Self::Hex => hex(text),
            Self::Base64 => base64(text),
        }
    }
}

/// A warning if the line is the start of a download, or of what `topic consume --format json` prints.
fn export_warning(line: &[u8]) -> Option<&'static str> {
    let is_record = |object: BTreeMap<String, IgnoredAny>| {
        ["topic", "partition", "offset", "timestamp_ms", "key", "value", "headers"]
            .iter()
            .all(|name| object.contains_key(*name))
    };
    if line == CSV_HEADING {
        Some("begins a CSV download, whose rows are sent as values; download JSON lines to copy records")
    } else if serde_json::from_slice(line).is_ok_and(is_record) {
        Some("is a whole record, and is sent as a value; --format json sends it as that record")
    } else {
        None
    }
}

fn find(text: &[u8], separator: &[u8]) -> Option<usize> {
    text.windows(separator.len()).position(|window| window == separator)
}

fn read_headers(text: &[u8]) -> Result<Vec<(Bytes, Option<Bytes>)>, LineError> {
    let items = text.split(|byte| *byte == b',').filter(|item| !item.is_empty());
    let header = |item: &[u8]| {
        let at = find(item, b"=").ok_or_else(|| field_error("headers, as NAME=VALUE,...", text))?;
        let (name, value) = item.split_at(at);
        Ok((Bytes::copy_from_slice(name), Some(Bytes::copy_from_slice(value.get(1..).unwrap_or_default()))))
    };
    items.map(header).collect()
}

fn hex(text: &[u8]) -> Result<Bytes, LineError> {
    hex::decode(text).map(Bytes::from).map_err(|_| field_error("hexadecimal digits, two for each byte", text))
}

fn base64(text: &[u8]) -> Result<Bytes, LineError> {
    STANDARD.decode(text).map(Bytes::from).map_err(|_| field_error("base64", text))
}

/// An object as `topic consume` prints it or the console downloads it, or with less.
fn read_object(line: &[u8], args: &LineArgs) -> Result<WrittenRecord, LineError> {
    let object: serde_json::Map<String, Value> =
        serde_json::from_slice(line).map_err(|error| LineError::Json(error.to_string()))?;
    if object.contains_key(KEY.hex) && !object.contains_key(KEY.content) {
        return Err(LineError::NoKey(KEY.hex));
    }
    let mut record = WrittenRecord::default();
    let members = json_text::members(line).unwrap_or_default();
    if members.len() > object.len() {
        record.warnings.push("has a field twice; the last one is used".to_owned());
    }
    if object.contains_key(KEY.decoded) && !object.contains_key(KEY.content) {
        record.warnings.push("has no field \"key\", so key_decoded is ignored".to_owned());
    }
    let fields = Object { parsed: &object, written: members.into_iter().collect() };
    for (name, value) in &object {
        match name.as_str() {
            "topic" | "offset" | "key_encoding" | "value_encoding" => {}
            "key_schema_id" | "key_decoded" | "value_schema_id" | "value_decoded" => {}
            "key_schema_guid" | "value_schema_guid" | "key_unknown_schema_id" | "value_unknown_schema_id" => {
            }
            "key_hex" | "key_checksum" | "value_hex" | "value_checksum" => {}
            "key_rounded_checksum" | "key_warning" | "value_rounded_checksum" | "value_warning" => {}
            "incomplete" => return Err(LineError::Incomplete(value.to_string())),
            "partition" => {
                let partition = value.as_i64().and_then(|number| i32::try_from(number).ok());
                let partition = partition.filter(|number| *number >= 0);
                record.partition =
                    Some(partition.ok_or_else(|| field_error("partition", value.to_string()))?);
            }
            "timestamp_ms" => {
                let error = || field_error("timestamp in milliseconds", value.to_string());
                record.timestamp = Some(Timestamp(value.as_i64().ok_or_else(error)?));
            }
            "key" => record.key = fields.payload(&KEY, args.encodes_keys, &mut record)?,
            "value" => record.value = fields.payload(&VALUE, args.encodes_values, &mut record)?,
            "headers" => record.headers = headers_of(value, &mut record.warnings)?,
            other => return Err(LineError::UnknownField(other.to_owned())),
        }
    }
    let is_overruled = args.given_partition.zip(record.partition).is_some_and(|(given, own)| given != own);
    if is_overruled && object.contains_key("offset") {
        let warning =
            "has its own partition, so --partition has no effect; `jq -c 'del(.partition)'` removes it";
        record.warnings.push(warning.to_owned());
    }
    if object.contains_key("value") { Ok(record) } else { Err(LineError::NoValue) }
}

/// The names of the members that describe a key or a value.
struct Members {
    part: RecordPart,
    content: &'static str,
    encoding: &'static str,
    schema_id: &'static str,
    schema_guid: &'static str,
    unknown_schema_id: &'static str,
    decoded: &'static str,
    hex: &'static str,
    checksum: &'static str,
    rounded_checksum: &'static str,
}

const KEY: Members = Members {
    part: RecordPart::Key,
    content: "key",
    encoding: "key_encoding",
    schema_id: "key_schema_id",
    schema_guid: "key_schema_guid",
    unknown_schema_id: "key_unknown_schema_id",
    decoded: "key_decoded",
    hex: "key_hex",
    checksum: "key_checksum",
    rounded_checksum: "key_rounded_checksum",
};
const VALUE: Members = Members {
    part: RecordPart::Value,
    content: "value",
    encoding: "value_encoding",
    schema_id: "value_schema_id",
    schema_guid: "value_schema_guid",
    unknown_schema_id: "value_unknown_schema_id",
    decoded: "value_decoded",
    hex: "value_hex",
    checksum: "value_checksum",
    rounded_checksum: "value_rounded_checksum",
};

/// The members of a line. Their text is kept, since parsing and printing would sort objects and round numbers.
struct Object<'a> {
    parsed: &'a serde_json::Map<String, Value>,
    written: BTreeMap<String, &'a [u8]>,
}

impl Object<'_> {
    fn as_written(&self, name: &str) -> Option<Bytes> {
        self.written.get(name).map(|text| Bytes::copy_from_slice(text))
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.parsed.get(name)?.as_str()
    }

    /// Returns the bytes of the key or the value, and adds the decoded JSON beside them to `record`.
    ///
    /// `topic consume` writes these as `value` and `value_decoded`, and the console as `value_hex` and `value`.
    fn payload(
        &self,
        names: &Members,
        is_encoded: bool,
        record: &mut WrittenRecord,
    ) -> Result<Option<Bytes>, LineError> {
        let has = |name| self.parsed.contains_key(name);
        let content = self.parsed.get(names.content).filter(|content| !content.is_null());
        let name = names.content;
        if !is_encoded {
            record.schemas.extend(self.schema(names));
        }
        if is_encoded && content.is_some() && content == self.parsed.get(names.decoded) {
            return Ok(self.as_written(name));
        }
        // A script has built this line from the decoded JSON, so the bytes are only a placeholder.
        if is_encoded && has(names.decoded) && !has(names.schema_id) && !has(names.checksum) {
            record
                .warnings
                .push(format!("has {name}_decoded without {name}_schema_id, so {name} is ignored"));
            return Ok(self.as_written(names.decoded));
        }
        let (bytes, json) = match self.parsed.get(names.hex) {
            Some(Value::String(digits)) => (Some(hex(digits.as_bytes())?), self.as_written(names.content)),
            Some(other) => return Err(field_error("string", other.to_string())),
            None => (self.content(names)?, self.as_written(names.decoded)),
        };
        let Some(json) = json else {
            // Downloads of release 0.4.0 have only the decoded JSON.
            let is_decoded = has(names.schema_id) && !has(names.encoding) && bytes.is_some();
            if is_decoded && !is_encoded {
                record
                    .warnings
                    .push(format!("has its {name} only as JSON, which is sent without its schema"));
            }
            let is_string = self.is_plain_string(names);
            return Ok(if is_decoded && is_encoded && is_string { self.as_written(name) } else { bytes });
        };
        if has(names.hex) && !has(names.schema_id) && !has(names.checksum) {
            // The bytes are this JSON in its original layout.
            let original = bytes.unwrap_or_default();
            let mut rounded = false;
            let merged = json_text::merge(&json, &original, &mut rounded);
            if rounded {
                record.warnings.push(format!("has a {name} with a long number that jq may have rounded"));
            }
            if merged != original {
                record
                    .warnings
                    .push(format!("has a {name} that differs from {name}_hex; the {name} is sent"));
            }
            return if matches!(json.first(), Some(b'"' | b'n')) {
                self.content(names)
            } else {
                Ok(Some(merged.into()))
            };
        }
        record.decoded.push(DecodedField {
            part: names.part,
            json,
            checksum: self.text(names.checksum).map(str::to_owned),
            rounded_checksum: self.text(names.rounded_checksum).map(str::to_owned),
            is_content: has(names.hex),
            is_encoded,
        });
        if is_encoded && names.part == RecordPart::Value && has(names.schema_id) {
            record.former_value.clone_from(&bytes);
        }
        Ok(bytes)
    }

    /// The schema of a key or value, if its id is a number. A GUID means the same in every registry.
    fn schema(&self, names: &Members) -> Option<SourceSchema> {
        let id = self.parsed.get(names.schema_id).or_else(|| self.parsed.get(names.unknown_schema_id))?;
        let id = id.as_u64()?.try_into().ok()?;
        let guid = self.text(names.schema_guid).map(str::to_owned);
        Some(SourceSchema { part: names.part, id, guid })
    }

    /// Whether the key or value is a string, and not JSON text that a script has put there.
    fn is_plain_string(&self, names: &Members) -> bool {
        self.text(names.content).is_some_and(|text| match self.parsed.contains_key(names.checksum) {
            true => serde_json::from_str::<IgnoredAny>(text).is_err(),
            false => json_text::members(text.as_bytes()).is_none(),
        })
    }

    /// A key or value that is not a string is taken as its JSON. An edit may have left the old encoding beside it.
    fn content(&self, names: &Members) -> Result<Option<Bytes>, LineError> {
        let is_binary = matches!(self.text(names.encoding), Some("base64" | "hex"));
        let has_encoding = self.parsed.contains_key(names.encoding);
        match self.parsed.get(names.content) {
            Some(Value::Object(_) | Value::Array(_)) if is_binary || !has_encoding => {
                Ok(self.as_written(names.content))
            }
            Some(Value::Number(_)) if !has_encoding => Ok(self.as_written(names.content)),
            _ => bytes_of(self.parsed, names.content, names.encoding),
        }
    }
}

fn bytes_of(
    object: &serde_json::Map<String, Value>,
    field: &str,
    encoding: &str,
) -> Result<Option<Bytes>, LineError> {
    let text = match object.get(field) {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    };
    match object.get(encoding) {
        None | Some(Value::Null) => Ok(Some(text.into())),
        Some(Value::String(name)) if name == "utf8" => Ok(Some(text.into())),
        Some(Value::String(name)) if name == "base64" => base64(text.as_bytes()).map(Some),
        Some(Value::String(name)) if name == "hex" => hex(text.as_bytes()).map(Some),
        Some(other) => Err(field_error("encoding (utf8, base64 or hex)", other.to_string())),
    }
}

/// A list as `topic consume` prints it, or an object with names and texts.
fn headers_of(value: &Value, warnings: &mut Vec<String>) -> Result<Vec<(Bytes, Option<Bytes>)>, LineError> {
    let error = || field_error("headers", value.to_string());
    match value {
        Value::Null => Ok(Vec::new()),
        Value::Array(items) => items
            .iter()
            .map(|item| {
                let known = [KEY.content, KEY.encoding, VALUE.content, VALUE.encoding];
                let header = item.as_object().ok_or_else(error)?;
                let unknown = header.keys().filter(|name| !known.contains(&name.as_str()));
                warnings.extend(
                    unknown.map(|name| format!("has a header with the field {name:?}, which is ignored")),
                );
                let name = bytes_of(header, "key", "key_encoding")?.ok_or_else(error)?;
                Ok((name, bytes_of(header, "value", "value_encoding")?))
            })
            .collect(),
        Value::Object(pairs) => {
            let header = |(name, value): (&String, &Value)| {
                let value = match value {
                    Value::Null => None,
                    Value::String(text) => Some(Bytes::from(text.clone())),
                    other => Some(Bytes::from(other.to_string())),
                };
                (Bytes::from(name.clone()), value)
            };
            Ok(pairs.iter().map(header).collect())
        }
        _ => Err(error()),
    }
}
