//! Parses the lines that `klamm topic produce` reads.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use klamm_registry::client::checksum_of_json;
use klamm_types::Timestamp;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use super::{Encoding, Field, LineArgs, WrittenRecord};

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
    #[error("is no JSON object: {0}")]
    Json(String),
    /// The object has no such field.
    #[error(
        "has the field {0:?}, which no record has; there are key, value, headers, timestamp_ms and partition"
    )]
    UnknownField(String),
    /// The object has no value, not even `null`.
    #[error("has no field \"value\"; null is a value, too")]
    NoValue,
    /// The object describes a key that it does not have.
    #[error("has the field {0:?}, but no field \"key\"")]
    NoKey(&'static str),
    /// Only the last of the two would be used.
    #[error("has a field twice")]
    Repeated,
    /// The input is UTF-16, in which a line end is not one byte.
    #[error("is UTF-16; convert the input with `iconv -f UTF-16 -t UTF-8`")]
    Utf16,
    /// A download lacks the bytes of a key or value that it has decoded.
    #[error(
        "has its {0} only as decoded JSON; download it again, or encode it with --schema or --key-schema"
    )]
    OnlyDecoded(&'static str),
    /// The JSON in a download is not that of the bytes beside it.
    #[error("has a {0} that differs from {0}_hex; remove {0}_hex to send the changed {0}")]
    Edited(&'static str),
    /// Decoded JSON has not the checksum that was written with it.
    #[error("has a decoded {0} that was changed; encode it with --schema or --key-schema")]
    DecodedEdited(&'static str),
    /// A record that was consumed or downloaded always names its partition.
    #[error(
        "has its own partition, so --partition has no effect; remove the field, as `jq -c 'del(.partition)'` does"
    )]
    OwnPartition,
    /// The last line of a download that lacks records.
    #[error("says that the download is incomplete: {0}")]
    Incomplete(String),
    /// No format is named, and the input is not made of values.
    #[error("is a whole record; --format json sends it as that record, and --format text as a value")]
    WholeRecord,
    #[error("begins a CSV download, which lacks the bytes of its records; download JSON lines instead")]
    Csv,
}

fn field_error(what: &'static str, text: impl AsRef<[u8]>) -> LineError {
    LineError::Field { what, text: String::from_utf8_lossy(text.as_ref()).chars().take(100).collect() }
}

impl LineArgs {
    /// Reads line `number` (from 1) of an input that may be a file from an editor. `None` for a blank line that cannot
    /// be a record.
    pub(crate) fn read_input(&self, number: u64, line: &[u8]) -> Result<Option<WrittenRecord>, LineError> {
        let line = self.without_bom(number, line)?;
        if number == 1 && self.format.is_none() && !self.encodes_values {
            check_is_value(line)?;
        }
        match self.read(line) {
            Err(LineError::Json(_) | LineError::Fields { .. }) if line.trim_ascii().is_empty() => Ok(None),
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

/// Fails if the line is the start of a download, or of what `topic consume --format json` prints.
fn check_is_value(line: &[u8]) -> Result<(), LineError> {
    let is_record = |object: BTreeMap<String, IgnoredAny>| {
        ["topic", "partition", "offset", "timestamp_ms", "key", "value", "headers"]
            .iter()
            .all(|name| object.contains_key(*name))
    };
    if line == CSV_HEADING {
        Err(LineError::Csv)
    } else if serde_json::from_slice(line).is_ok_and(is_record) {
        Err(LineError::WholeRecord)
    } else {
        Ok(())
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
    let error = || field_error("hexadecimal digits, two for each byte", text);
    let (pairs, rest) = text.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(error());
    }
    let digit = |digit: u8| char::from(digit).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    let byte = |[high, low]: &[u8; 2]| Some(digit(*high)? << 4 | digit(*low)?);
    pairs.iter().map(byte).collect::<Option<Vec<u8>>>().map(Bytes::from).ok_or_else(error)
}

fn base64(text: &[u8]) -> Result<Bytes, LineError> {
    STANDARD.decode(text).map(Bytes::from).map_err(|_| field_error("base64", text))
}

/// An object as `topic consume` prints it or the console downloads it, or with less.
fn read_object(line: &[u8], args: &LineArgs) -> Result<WrittenRecord, LineError> {
    let object: serde_json::Map<String, Value> =
        serde_json::from_slice(line).map_err(|error| LineError::Json(error.to_string()))?;
    if members_as_written(line).is_some_and(|members| members.len() > object.len()) {
        return Err(LineError::Repeated);
    }
    if let Some(name) = [KEY.hex, KEY.decoded].into_iter().find(|name| object.contains_key(*name))
        && !object.contains_key(KEY.content)
    {
        return Err(LineError::NoKey(name));
    }
    let mut record = WrittenRecord::default();
    for (name, value) in &object {
        match name.as_str() {
            "topic" | "offset" | "key_encoding" | "value_encoding" => {}
            "key_schema_id" | "key_decoded" | "value_schema_id" | "value_decoded" => {}
            "key_hex" | "key_checksum" | "value_hex" | "value_checksum" => {}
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
            "key" => record.key = payload(line, &object, &KEY, args.encodes_keys)?,
            "value" => record.value = payload(line, &object, &VALUE, args.encodes_values)?,
            "headers" => record.headers = headers_of(value)?,
            other => return Err(LineError::UnknownField(other.to_owned())),
        }
    }
    if args.encodes_values && object.contains_key(VALUE.schema_id) {
        record.former_value = match object.get(VALUE.hex).and_then(Value::as_str) {
            Some(digits) => Some(hex(digits.as_bytes())?),
            None if object.contains_key(VALUE.decoded) => bytes_of(&object, VALUE.content, VALUE.encoding)?,
            None => None,
        };
    }
    let is_overruled = args.given_partition.zip(record.partition).is_some_and(|(given, own)| given != own);
    if is_overruled && object.contains_key("offset") {
        return Err(LineError::OwnPartition);
    }
    if object.contains_key("value") { Ok(record) } else { Err(LineError::NoValue) }
}

/// The names of the members that describe a key or a value.
struct Members {
    content: &'static str,
    encoding: &'static str,
    schema_id: &'static str,
    decoded: &'static str,
    hex: &'static str,
    checksum: &'static str,
}

const KEY: Members = Members {
    content: "key",
    encoding: "key_encoding",
    schema_id: "key_schema_id",
    decoded: "key_decoded",
    hex: "key_hex",
    checksum: "key_checksum",
};
const VALUE: Members = Members {
    content: "value",
    encoding: "value_encoding",
    schema_id: "value_schema_id",
    decoded: "value_decoded",
    hex: "value_hex",
    checksum: "value_checksum",
};

/// The key or the value of an object. One that is no string is taken as its JSON.
///
/// A download has the content as the console shows it, and the bytes beside it if they differ. The bytes are
/// sent, unless the content is to be encoded by a schema.
fn payload(
    line: &[u8],
    object: &serde_json::Map<String, Value>,
    names: &Members,
    is_encoded: bool,
) -> Result<Option<Bytes>, LineError> {
    let content = object.get(names.content);
    let is_decoded = object.contains_key(names.schema_id) && !object.contains_key(names.decoded);
    let as_written = |name| {
        let mut members = members_as_written(line).into_iter().flatten();
        let written = members.find_map(|(other, written)| (other == name).then_some(written));
        Ok(Some(Bytes::copy_from_slice(written.ok_or_else(|| field_error("JSON value", line))?)))
    };
    let decoded = object.get(names.decoded);
    if is_encoded && decoded.is_some() {
        return as_written(names.decoded);
    }
    if let Some((json, checksum)) = decoded.or(content).zip(object.get(names.checksum))
        && !is_encoded
        && *checksum != checksum_of_json(json)
    {
        return Err(LineError::DecodedEdited(names.content));
    }
    if let Some(digits) = object.get(names.hex).filter(|_| !is_encoded) {
        let bytes =
            hex(digits.as_str().ok_or_else(|| field_error("string", digits.to_string()))?.as_bytes())?;
        if is_decoded {
            let is_checked = object.contains_key(names.checksum);
            return if is_checked { Ok(Some(bytes)) } else { Err(LineError::DecodedEdited(names.content)) };
        }
        let is_same = serde_json::from_slice::<Value>(&bytes).ok().as_ref() == content
            && as_written(names.content)?
                .is_some_and(|written| long_numbers(&written) == long_numbers(&bytes));
        return if is_same { Ok(Some(bytes)) } else { Err(LineError::Edited(names.content)) };
    }
    if is_decoded && !is_encoded {
        return Err(LineError::OnlyDecoded(names.content));
    }
    let is_json = matches!(content, Some(Value::Object(_) | Value::Array(_) | Value::Number(_)));
    if (is_json || is_decoded) && !object.contains_key(names.encoding) {
        // Parsing and printing would sort the members of objects, and round numbers.
        return as_written(names.content);
    }
    bytes_of(object, names.content, names.encoding)
}

/// The runs of digits in JSON that parsing may round.
fn long_numbers(json: &[u8]) -> BTreeSet<&[u8]> {
    json.split(|byte| !byte.is_ascii_digit()).filter(|digits| digits.len() > 18).collect()
}

/// The text of each member's value in a valid JSON object with at least one member.
fn members_as_written(object: &[u8]) -> Option<Vec<(String, &[u8])>> {
    /// Skips a delimiter, and returns the value after it, its text, and the rest.
    fn next<T: DeserializeOwned>(text: &[u8]) -> Option<(T, &[u8], &[u8])> {
        let text = text.trim_ascii_start().get(1..)?.trim_ascii_start();
        let mut values = serde_json::Deserializer::from_slice(text).into_iter();
        let value = values.next()?.ok()?;
        let (written, rest) = text.split_at_checked(values.byte_offset())?;
        Some((value, written, rest))
    }
    let mut members = Vec::new();
    let mut rest = object;
    while rest.trim_ascii() != b"}" {
        let (name, _, after_name) = next::<String>(rest)?;
        let (IgnoredAny, written, after_value) = next(after_name)?;
        members.push((name, written));
        rest = after_value;
    }
    Some(members)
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
fn headers_of(value: &Value) -> Result<Vec<(Bytes, Option<Bytes>)>, LineError> {
    let error = || field_error("headers", value.to_string());
    match value {
        Value::Null => Ok(Vec::new()),
        Value::Array(items) => items
            .iter()
            .map(|item| {
                let known = [KEY.content, KEY.encoding, VALUE.content, VALUE.encoding];
                let header =
                    item.as_object().filter(|header| header.keys().all(|name| known.contains(&&**name)));
                let header = header.ok_or_else(error)?;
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
