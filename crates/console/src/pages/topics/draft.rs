//! A record as the form for producing holds it: texts in place of bytes, and JSON in place of data with a schema.
//!
//! A form that begins with an existing record has no field for a part that a browser would alter. Such a part,
//! and JSON that was not edited, is copied from that record byte for byte.

use bytes::Bytes;
use klamm_client::{ConsumedRecord, OwnedRecord};
use klamm_registry::client::{Decoders, Encoder};
use klamm_schema::{Framed, Header, NotJson, RecordPart, RecordPlace, SchemaId, Splitter};

use crate::app::App;
use crate::change::Fields;
use crate::failure::Failure;
use crate::html::text::now;
use crate::pages::subjects::registry;
use crate::pages::topics::record;
use crate::records::decode::{indented, one_line, unescaped};
use crate::schemas::{Decoding, Decodings};

/// A longer key, value or list of headers does not pass through the form.
const EDITABLE_BYTES_MAX: usize = 64 << 10;
/// The most records that one form sends. They are all encoded before the first is sent.
const RECORDS_MAX: usize = 1_000;

const PARTS: [RecordPart; 2] = [RecordPart::Key, RecordPart::Value];

#[derive(Clone, Debug, Default)]
pub(crate) struct Draft {
    /// Empty to choose it by the key.
    pub(crate) partition: String,
    /// This and the next two are `None` for a part that is copied from the source.
    pub(crate) key: Option<String>,
    pub(crate) value: Option<String>,
    /// `name: value`, one a line.
    pub(crate) headers: Option<String>,
    /// `on` for a null value (a tombstone).
    pub(crate) tombstone: String,
    /// The record that is sent again, as `partition:offset`. Empty if the fields hold all of it.
    pub(crate) source: String,
    /// The subjects whose latest schemas encode the key and the value, which are then JSON. Empty for none.
    pub(crate) key_subject: String,
    pub(crate) value_subject: String,
    /// The ids of the source's schemas. Without a subject, these encode the key and the value.
    pub(crate) key_schema: String,
    pub(crate) value_schema: String,
    /// The Protobuf message of the value. If empty, it is that of the source, or the first of the subject.
    pub(crate) message: String,
}

/// The schema that encodes the key or the value of a draft.
pub(crate) struct PartSchema {
    pub(crate) encoder: Encoder,
    /// How a sentence names it.
    pub(crate) name: String,
    pub(crate) message: Option<String>,
    /// Whether this is the schema and the message of the source.
    is_of_source: bool,
}

impl PartSchema {
    /// Whether the JSON of a part of the source, encoded again, would give other Avro bytes than the source has.
    pub(crate) fn alters(&self, source: &ConsumedRecord, part: RecordPart, decodings: &Decodings) -> bool {
        let decoding = if part == RecordPart::Key { &decodings.key } else { &decodings.value };
        let avro = decoding.as_ref().filter(|decoding| self.is_of_source && decoding.format == "avro");
        let Some((json, bytes)) = Decoding::text(avro).zip(bytes_of(source, part)) else { return false };
        // The source may have its schema id in a header.
        self.encoder.encode(json, None).is_ok_and(|encoded| !encoded.ends_with(bytes))
    }
}

impl Draft {
    pub(crate) fn blank() -> Self {
        let empty = || Some(String::new());
        Self { key: empty(), value: empty(), headers: empty(), ..Self::default() }
    }

    pub(crate) fn of_fields(fields: &Fields) -> Self {
        let part = |name| fields.sent(name).map(str::to_owned);
        let text = |name| part(name).unwrap_or_default();
        Self {
            partition: text("partition"),
            key: part("key"),
            value: part("value"),
            headers: part("headers"),
            tombstone: text("tombstone"),
            source: text("source"),
            key_subject: text("key_subject"),
            value_subject: text("value_subject"),
            key_schema: text("key_schema"),
            value_schema: text("value_schema"),
            message: text("message"),
        }
    }

    pub(crate) fn of(record: &ConsumedRecord, decodings: &Decodings) -> Self {
        let schema = |decoding: &Option<Decoding>| {
            let decoded = decoding.as_ref().filter(|decoding| decoding.json.is_ok());
            decoded.map(|decoding| decoding.schema.to_string()).unwrap_or_default()
        };
        let mut draft = Self {
            // Its producer may hash keys in another way, and both compaction and order hold within a partition.
            partition: record.partition.partition.to_string(),
            key: editable(record, RecordPart::Key, decodings.key.as_ref()),
            value: editable(record, RecordPart::Value, decodings.value.as_ref()),
            headers: editable_headers(&record.headers),
            tombstone: if record.value.is_none() { "on" } else { "" }.to_owned(),
            key_schema: schema(&decodings.key),
            value_schema: schema(&decodings.value),
            ..Self::default()
        };
        let has_schema = !draft.key_schema.is_empty() || !draft.value_schema.is_empty();
        if has_schema || [&draft.key, &draft.value, &draft.headers].contains(&&None) {
            draft.source = format!("{}:{}", record.partition.partition, record.offset);
        }
        draft
    }

    pub(crate) async fn read_source(
        &self,
        app: &App,
        topic: &str,
    ) -> Result<Option<ConsumedRecord>, Failure> {
        if self.source.is_empty() {
            return Ok(None);
        }
        let place = self.source.split_once(':');
        let place =
            place.and_then(|(partition, offset)| Some((partition.parse().ok()?, offset.parse().ok()?)));
        let (partition, offset) = place.ok_or_else(damaged)?;
        Ok(Some(record::read(app, topic, partition, offset).await?))
    }

    /// Loads the schema of a part, if the form has its text and that is JSON.
    pub(crate) async fn schema(
        &self,
        app: &App,
        part: RecordPart,
        source: Option<&ConsumedRecord>,
    ) -> Result<Option<PartSchema>, Failure> {
        let (text, subject, id, message) = match part {
            RecordPart::Key => (&self.key, self.key_subject.trim(), &self.key_schema, ""),
            RecordPart::Value => {
                (&self.value, self.value_subject.trim(), &self.value_schema, self.message.trim())
            }
        };
        let message = (!message.is_empty()).then(|| message.to_owned());
        if (text.is_none() && source.is_some()) || (subject.is_empty() && id.is_empty()) {
            return Ok(None);
        }
        let registry = registry(app).await?;
        if !subject.is_empty() {
            let encoder = Encoder::load(&registry, subject, None).await?;
            let name = format!("the schema of {subject}");
            return Ok(Some(PartSchema { encoder, name, message, is_of_source: false }));
        }
        let framed = source.and_then(|source| Framed::find(part, bytes_of(source, part)?, &source.headers));
        let framed = framed.ok_or_else(damaged)?;
        let encoder = Encoder::of_id(&registry, framed.schema).await?;
        let own = encoder.schema().message_of(&framed);
        let is_of_source = message.is_none() || message == own;
        Ok(Some(PartSchema {
            encoder,
            name: format!("schema {}", framed.schema),
            message: message.or(own),
            is_of_source,
        }))
    }

    /// Returns the records to send, with their keys and values encoded. One bad value fails them all.
    pub(crate) async fn records(
        &self,
        app: &App,
        topic: &str,
    ) -> Result<Vec<(RecordPlace, OwnedRecord)>, Failure> {
        let source = self.read_source(app, topic).await?;
        let source = source.as_ref();
        let shown = match source {
            Some(source) => Self::of(source, &app.schemas().of(source).await),
            None => Self::default(),
        };
        let is_copied =
            |text: &Option<String>, shown: &Option<String>, schema: &Option<PartSchema>| match text {
                Some(text) => {
                    schema.as_ref().is_some_and(|schema| schema.is_of_source)
                        && shown.as_ref().is_some_and(|shown| typed(text) == shown.as_bytes())
                }
                None => true,
            };
        let mut copied = Vec::new();
        let has_key = self.key.as_ref().is_none_or(|key| !key.is_empty());
        let schema = if has_key { self.schema(app, RecordPart::Key, source).await? } else { None };
        let key = if is_copied(&self.key, &shown.key, &schema) {
            copied.push(RecordPart::Key);
            source.and_then(|source| source.key.clone())
        } else {
            self.key.as_deref().filter(|_| has_key).map(|key| encode_key(key, schema.as_ref())).transpose()?
        };
        let has_value = self.tombstone.is_empty();
        if !has_value && self.value.as_ref().is_some_and(|text| !text.trim().is_empty()) {
            return Err(Failure::form(
                "Value",
                "empty this field to send null, or untick “Null instead of a value”",
            ));
        }
        let schema = if has_value { self.schema(app, RecordPart::Value, source).await? } else { None };
        if has_value && schema.is_none() && !self.message.trim().is_empty() {
            return Err(Failure::form(
                "Protobuf message",
                "name the subject that has it, or empty this field",
            ));
        }
        let values = match source {
            _ if !has_value => vec![(RecordPlace::Line(1), None)],
            Some(source) if is_copied(&self.value, &shown.value, &schema) => {
                copied.push(RecordPart::Value);
                vec![(RecordPlace::Line(1), source.value.clone())]
            }
            _ => encode_values(typed(self.value.as_deref().unwrap_or_default()), schema.as_ref())?,
        };
        let record =
            OwnedRecord { timestamp: now(), key, value: None, headers: self.header_list(source, &copied)? };
        Ok(values
            .into_iter()
            .map(|(place, value)| (place, OwnedRecord { value, ..record.clone() }))
            .collect())
    }

    /// A header with a schema id stays only for a copied part. An encoded part has the id in front of its data.
    fn header_list(
        &self,
        source: Option<&ConsumedRecord>,
        copied: &[RecordPart],
    ) -> Result<Vec<Header>, Failure> {
        let header = |line: &str| {
            let (name, value) = line.split_once(':')?;
            Some((Bytes::from(name.trim().to_owned()), Some(Bytes::from(value.trim().to_owned()))))
        };
        let lines = self.headers.iter().flat_map(|text| text.lines()).filter(|line| !line.trim().is_empty());
        let headers: Option<Vec<_>> = lines.map(header).collect();
        let mut headers = headers.ok_or_else(|| Failure::form("Headers", "write name: value, one a line"))?;
        let is_kept = |header: &&Header| {
            part_named_by(header).map_or(self.headers.is_none(), |part| copied.contains(&part))
        };
        headers.extend(source.iter().flat_map(|source| &source.headers).filter(is_kept).cloned());
        Ok(headers)
    }
}

fn damaged() -> Failure {
    Failure::form("Source", "the form data is invalid: open it again")
}

/// Browsers send every line end as two characters.
fn typed(text: &str) -> Bytes {
    text.replace("\r\n", "\n").into()
}

fn bytes_of(record: &ConsumedRecord, part: RecordPart) -> Option<&[u8]> {
    if part == RecordPart::Key { record.key.as_deref() } else { record.value.as_deref() }
}

/// The part whose schema id this header holds.
fn part_named_by((name, value): &Header) -> Option<RecordPart> {
    SchemaId::split(value.as_ref()?)?;
    PARTS.into_iter().find(|part| name == part.header_name())
}

/// The text of a part, if a form gives it back unchanged.
fn editable(record: &ConsumedRecord, part: RecordPart, decoding: Option<&Decoding>) -> Option<String> {
    let Some(bytes) = bytes_of(record, part) else { return Some(String::new()) };
    let text = match Decoding::text(decoding) {
        Some(json) if part == RecordPart::Key => one_line(&unescaped(json)),
        Some(json) => Some(indented(json, EDITABLE_BYTES_MAX)).filter(|(_, is_cut)| !is_cut)?.0,
        None if Decoders::looks_framed(record, part) => return None,
        None => str::from_utf8(bytes).ok()?.to_owned(),
    };
    // The field for the key has one line, and an empty one means null.
    let fits_field = part == RecordPart::Value || (!text.is_empty() && !text.contains('\n'));
    // A browser changes line ends, and drops the first.
    let is_plain =
        text.len() <= EDITABLE_BYTES_MAX && !text.contains(['\r', '\0']) && !text.starts_with('\n');
    (fits_field && is_plain).then_some(text)
}

fn editable_headers(headers: &[Header]) -> Option<String> {
    let line = |(name, value): &Header| {
        let name = str::from_utf8(name).ok().filter(|name| !name.contains([':', '\n', '\r', '\0']))?;
        let value = str::from_utf8(value.as_ref()?).ok()?;
        let is_plain = value.trim() == value && name.trim() == name && !value.contains(['\n', '\r', '\0']);
        is_plain.then(|| format!("{name}: {value}\n"))
    };
    let text: Option<String> =
        headers.iter().filter(|header| part_named_by(header).is_none()).map(line).collect();
    text.filter(|text| text.len() <= EDITABLE_BYTES_MAX)
}

fn encode_key(text: &str, schema: Option<&PartSchema>) -> Result<Bytes, Failure> {
    let Some(PartSchema { encoder, name, message, .. }) = schema else { return Ok(typed(text)) };
    let encoded = encoder.encode(text, message.as_deref());
    Ok(encoded.map_err(|error| Failure::form("Key", format!("it does not fit {name}: {error}")))?.into())
}

fn encode_values(
    text: Bytes,
    schema: Option<&PartSchema>,
) -> Result<Vec<(RecordPlace, Option<Bytes>)>, Failure> {
    let Some(PartSchema { encoder, name, message, .. }) = schema else {
        return Ok(vec![(RecordPlace::Line(1), Some(text))]);
    };
    let values = split(&text, !encoder.takes_arrays(message.as_deref()))?;
    let is_alone = values.len() == 1;
    let encode = |(place, json): (RecordPlace, Bytes)| {
        let value = encoder.encode(&String::from_utf8_lossy(&json), message.as_deref()).map_err(|error| {
            let what = if is_alone { "it".to_owned() } else { place.to_string() };
            Failure::form("Value", format!("{what} does not fit {name}: {error}"))
        })?;
        Ok((place, Some(value.into())))
    };
    values.into_iter().map(encode).collect()
}

/// Finds the JSON values in the field for the value. There is at least one.
fn split(text: &Bytes, splits_arrays: bool) -> Result<Vec<(RecordPlace, Bytes)>, Failure> {
    let not_json = |error: NotJson| Failure::form("Value", error.to_string());
    let mut splitter = Splitter::new(splits_arrays);
    let mut values = Vec::new();
    for (number, line) in (1..).zip(text.split(|byte| *byte == b'\n')) {
        splitter.push_line(number, text.slice_ref(line));
        while let Some(value) = splitter.next_value().map_err(not_json)? {
            if values.len() == RECORDS_MAX {
                let problem =
                    format!("it has over {RECORDS_MAX} records; send them with klamm topic produce");
                return Err(Failure::form("Value", problem));
            }
            values.push(value);
        }
    }
    splitter.finish().map_err(not_json)?;
    if values.is_empty() {
        return Err(Failure::form("Value", "it has no record; write JSON that fits the schema"));
    }
    Ok(values)
}
