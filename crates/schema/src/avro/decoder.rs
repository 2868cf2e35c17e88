//! Checks values of Avro's binary encoding, and prints them as JSON text.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

use num_bigint::BigInt;

use super::logical::{Decimal, Logical, is_plain_bytes};
use super::model::{Model, Primitive, Type};
use super::parser::{self, Checks};
use super::reader::{self, Container, Event, Flaw, Input, Scalar};
use super::time;
use crate::budget::Budget;
use crate::error::{DecodeError, Problem, SchemaError};
use crate::framing::Framed;
use crate::iso::Dates;
use crate::references::References;

/// The most bytes of text for a value, and for each of its bytes. A few bytes can declare millions of nulls.
const TEXT_BYTES_MAX: usize = 4 << 20;
const TEXT_BYTES_PER_BYTE: usize = 256;
/// A longer decimal is shown in hex, since the time for its digits grows with the square of its length.
const DECIMAL_BYTES_MAX: usize = 8 << 10;

/// Reads values of one schema.
#[derive(Debug)]
pub(crate) struct AvroDecoder {
    model: Model,
    pub(crate) dates: Dates,
}

impl AvroDecoder {
    pub(crate) fn new(schema: &str, references: &References) -> Result<Self, SchemaError> {
        Ok(Self { model: parser::parse(schema, references, Checks::Structure)?, dates: Dates::Plain })
    }

    /// The full name of the top-level type, or the name of a primitive type. A union has none.
    pub(crate) fn type_name(&self) -> Option<&str> {
        let root = &self.model.root;
        (!matches!(root, Type::Union(_))).then(|| self.model.name_of(root))
    }

    pub(crate) fn check(&self, data: &[u8], budget: &mut Budget) -> Result<(), Problem> {
        if is_plain_bytes(&self.model) { Ok(()) } else { reader::check(&self.model, data, budget) }
    }

    pub(crate) fn decode(&self, data: &[u8]) -> Result<String, DecodeError> {
        let model = &self.model;
        let mut text = JsonText { model, dates: self.dates, text: String::new(), maps: Vec::new() };
        if is_plain_bytes(model) {
            text.bare_bytes(data);
            return Ok(text.text);
        }
        let mut budget = Budget::new(TEXT_BYTES_MAX + data.len() * TEXT_BYTES_PER_BYTE, 0);
        reader::read(model, data, &mut budget, |event, budget| text.on_event(event, budget))?;
        Ok(text.text)
    }
}

/// A warning if `json` is a top-level Avro decimal whose bytes could also begin with their length.
pub fn decimal_warning(framed: &Framed<'_>, json: &str) -> Option<String> {
    let shown = json.strip_prefix('"')?.strip_suffix('"')?;
    let data = framed.data.unwrap_or(framed.indexes);
    let mut input = Input(data);
    let after_length = input.bytes().ok().filter(|_| input.0.is_empty())?;
    // An Avro string is its length and its text, and needs no conversion to digits.
    if after_length == shown.as_bytes() {
        return None;
    }
    let scale = shown.split_once('.').map_or(0, |(_, fraction)| fraction.len()).try_into().ok()?;
    let read = |bytes| decimal(bytes, scale).map(|decimal| decimal.text());
    let other = read(after_length).filter(|_| read(data).as_deref() == Some(shown))?;
    Some(format!("the decimal {shown} is {other} if its writer put a length in front, as Klamm 0.4.0 did"))
}

/// Writes JSON with the fields in the order of the schema, and whole numbers with all their digits.
struct JsonText<'a> {
    model: &'a Model,
    dates: Dates,
    /// The text so far. Inside a map it is that of the current entry's value.
    text: String,
    maps: Vec<OpenMap>,
}

/// A map is written when it is complete, sorted by its keys. Of a repeated key the last value counts.
#[derive(Default)]
struct OpenMap {
    text_before: String,
    entries: BTreeMap<String, String>,
    key: Option<String>,
}

impl JsonText<'_> {
    fn on_event(&mut self, event: Event<'_>, budget: &mut Budget) -> Result<(), Flaw> {
        let mut length_before = self.text.len();
        match event {
            Event::Scalar { value, of, declared } => self.scalar(value, of, declared.branches()),
            Event::Open(Container::Record) => self.text.push('{'),
            Event::Close(Container::Record) => self.text.push('}'),
            Event::Open(Container::Array) => self.text.push('['),
            Event::Close(Container::Array) => self.text.push(']'),
            Event::Field(name) => self.key(name),
            Event::Item => self.separate(),
            Event::Open(Container::Map) => {
                self.maps.push(OpenMap { text_before: std::mem::take(&mut self.text), ..OpenMap::default() });
            }
            Event::Key(key) => self.begin_entry(Some(String::from_utf8_lossy(key).into_owned())),
            Event::Close(Container::Map) => {
                self.begin_entry(None);
                let map = self.maps.pop().unwrap_or_default();
                self.text = map.text_before;
                length_before = self.text.len();
                self.object(map.entries);
            }
        }
        Ok(budget.spend(self.text.len().saturating_sub(length_before))?)
    }

    /// Completes the current entry of the innermost map, and begins the one with `key`.
    fn begin_entry(&mut self, key: Option<String>) {
        if let Some(map) = self.maps.last_mut()
            && let Some(previous) = std::mem::replace(&mut map.key, key)
        {
            map.entries.insert(previous, std::mem::take(&mut self.text));
        }
    }

    fn scalar(&mut self, value: Scalar<'_>, of: &Type, branches: &[Type]) {
        if let Some(text) = self.iso_text(value, of) {
            // In a union that also has `string` or `bytes`, the encoder would read a bare date back as a string.
            let is_text = |of: &Type| matches!(of, Type::Primitive(Primitive::String | Primitive::Bytes, _));
            let text = serde_json::Value::from(text);
            return match branches.iter().any(is_text) {
                true => self.object([(self.model.name_of(of), text)]),
                false => self.plain(text),
            };
        }
        match value {
            Scalar::Null => self.plain("null"),
            Scalar::Boolean(value) => self.plain(value),
            Scalar::Integer(number) => self.plain(number),
            // Without an exponent, such a number would be filled up with zeros, and look like an exact integer.
            Scalar::Float(number) if number.is_finite() && number.abs() > 2_f32.powi(24) => {
                self.plain(format_args!("{number:e}"));
            }
            Scalar::Double(number) if number.is_finite() && number.abs() > 2_f64.powi(53) => {
                self.plain(format_args!("{number:e}"));
            }
            // JSON has no infinity and no NaN, so they are written as strings.
            Scalar::Float(number) if number.is_finite() => self.plain(number),
            Scalar::Float(number) => self.string(&number.to_string()),
            Scalar::Double(number) if number.is_finite() => self.plain(number),
            Scalar::Double(number) => self.string(&number.to_string()),
            Scalar::String(text) => self.string(&String::from_utf8_lossy(text)),
            Scalar::Symbol(text) => self.string(text),
            Scalar::Bytes(bytes) => self.binary(bytes, of),
        }
    }

    /// Returns the text of a date, a time or a duration, if that form is wanted and exists.
    fn iso_text(&self, value: Scalar<'_>, of: &Type) -> Option<String> {
        if self.dates == Dates::Plain {
            return None;
        }
        match (Logical::of(self.model, of)?, value) {
            (Logical::Time(time), Scalar::Integer(number)) => time.text(number),
            (Logical::Duration, Scalar::Bytes(bytes)) => time::duration_text(bytes),
            _ => None,
        }
    }

    /// Writes the value of a schema that is only `bytes`. Confluent's serializers write no length before it, but other
    /// writers do. If its logical type allows both readings, Confluent's wins; see [`decimal_warning`].
    fn bare_bytes(&mut self, data: &[u8]) {
        let of = &self.model.root;
        let logical = Logical::of(self.model, of);
        let read = |bytes| {
            let is_too_long =
                |precision| decimal(bytes, 0).is_none_or(|decimal| decimal.digits() > precision);
            let fits = !matches!(logical, Some(Logical::Decimal { precision, .. }) if is_too_long(precision));
            logical_text(logical, bytes).filter(|_| fits)
        };
        let mut input = Input(data);
        let after_length = input.bytes().ok().filter(|_| input.0.is_empty());
        match (read(data), after_length.and_then(read)) {
            (None, Some(other)) => self.string(&other),
            _ => self.binary(data, of),
        }
    }

    fn binary(&mut self, bytes: &[u8], of: &Type) {
        let logical = Logical::of(self.model, of);
        if logical == Some(Logical::Duration) {
            let parts = bytes.as_chunks::<4>().0.iter().map(|part| u32::from_le_bytes(*part));
            return self.object(["months", "days", "millis"].into_iter().zip(parts));
        }
        self.string(&logical_text(logical, bytes).unwrap_or_else(|| text_or_hex(bytes)));
    }

    /// Writes an object whose values are JSON already.
    fn object(&mut self, members: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>) {
        self.text.push('{');
        for (key, value) in members {
            self.key(key.as_ref());
            self.plain(value);
        }
        self.text.push('}');
    }

    fn key(&mut self, name: &str) {
        self.separate();
        self.string(name);
        self.text.push(':');
    }

    /// Writes the comma before a member or an item, unless it is the first.
    fn separate(&mut self) {
        if !self.text.ends_with(['{', '[']) {
            self.text.push(',');
        }
    }

    fn plain(&mut self, value: impl Display) {
        // Writing to a string does not fail.
        let _ = write!(self.text, "{value}");
    }

    fn string(&mut self, text: &str) {
        self.plain(serde_json::Value::from(text));
    }
}

/// The text of a decimal or a UUID, if the bytes are one.
fn logical_text(logical: Option<Logical>, bytes: &[u8]) -> Option<String> {
    match logical? {
        Logical::Decimal { scale, .. } => {
            decimal(bytes, scale.try_into().ok()?).map(|decimal| decimal.text())
        }
        Logical::BigDecimal => big_decimal(bytes).map(|decimal| decimal.text()),
        Logical::Uuid => uuid::Uuid::from_slice(bytes).ok().map(|uuid| uuid.to_string()),
        Logical::Duration | Logical::Time(_) => None,
    }
}

/// Returns the bytes as text if possible, and otherwise as hex. Text that begins with `0x` becomes hex too,
/// since the encoder would misread it.
fn text_or_hex(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.chars().any(char::is_control) && !text.starts_with("0x") => text.to_owned(),
        _ => format!("0x{}", hex::encode(bytes)),
    }
}

/// No bytes are no number, as in Java.
fn decimal(digits: &[u8], scale: i64) -> Option<Decimal> {
    let is_number = (1..=DECIMAL_BYTES_MAX).contains(&digits.len());
    is_number.then(|| Decimal { unscaled: BigInt::from_signed_bytes_be(digits), scale })
}

/// Decodes a `big-decimal`, which holds the unscaled number as `bytes` and then the scale as a `long`.
fn big_decimal(bytes: &[u8]) -> Option<Decimal> {
    let mut input = Input(bytes);
    decimal(input.bytes().ok()?, input.long().ok()?).filter(|_| input.0.is_empty())
}
