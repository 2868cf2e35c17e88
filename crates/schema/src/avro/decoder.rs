//! Decodes Avro's binary encoding with `apache-avro`, and prints the value as JSON text.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

use apache_avro::Schema as Avro;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{
    ArraySchema, EnumSchema, FixedSchema, MapSchema, Name, RecordField, RecordSchema, UnionSchema,
};
use apache_avro::types::Value;
use num_bigint::BigInt;

use super::logical::{Decimal, Logical, is_plain_bytes};
use super::model::{Body, Model, Primitive, Type};
use super::parser::{self, Checks};
use super::time;
use crate::error::{DecodeError, InvalidSchema, SchemaError};
use crate::iso::Dates;
use crate::limits::NESTING_MAX;
use crate::references::References;

/// The most memory that one decoded value may take. A few bytes can declare an array of millions of items.
const DECODED_BYTES_MAX: usize = 64 << 20;

/// Reads values of one schema.
#[derive(Debug)]
pub(crate) struct AvroDecoder {
    model: Model,
    structure: Avro,
    pub(crate) dates: Dates,
}

impl AvroDecoder {
    pub(crate) fn new(schema: &str, references: &References) -> Result<Self, SchemaError> {
        apache_avro::util::max_allocation_bytes(DECODED_BYTES_MAX);
        let model = parser::parse(schema, references, Checks::Structure)?;
        let structure = structure(&model, &model.root, &mut vec![false; model.definitions.len()], 0)?;
        Ok(Self { model, structure, dates: Dates::Plain })
    }

    /// The full name of the top-level type, or the name of a primitive type. A union has none.
    pub(crate) fn type_name(&self) -> Option<&str> {
        let root = &self.model.root;
        (!matches!(root, Type::Union(_))).then(|| self.model.name_of(root))
    }

    pub(crate) fn decode(&self, data: &[u8]) -> Result<String, DecodeError> {
        let root = &self.model.root;
        let value = if is_plain_bytes(&self.model) { Value::Bytes(data.to_vec()) } else { self.read(data)? };
        let mut text = JsonText { model: &self.model, dates: self.dates, text: String::new() };
        text.value(&value, root);
        Ok(text.text)
    }

    fn read(&self, mut data: &[u8]) -> Result<Value, DecodeError> {
        let value = GenericDatumReader::builder(&self.structure).build()?.read_value(&mut data)?;
        if data.is_empty() { Ok(value) } else { Err(DecodeError::TrailingBytes { count: data.len() }) }
    }
}

/// Builds an `apache-avro` schema with the same binary encoding as `of`. It has no properties, so the library
/// applies no logical types, and its types have numbers in place of names.
fn structure(model: &Model, of: &Type, is_defined: &mut [bool], depth: usize) -> Result<Avro, SchemaError> {
    if depth > NESTING_MAX {
        return Err(
            InvalidSchema::new(format!("the types are nested more than {NESTING_MAX} levels deep")).into()
        );
    }
    let mut inner = |of| structure(model, of, is_defined, depth + 1);
    Ok(match of {
        Type::Primitive(primitive, _) => Avro::parse(primitive.name().into())?,
        Type::Array(items, _) => {
            Avro::Array(ArraySchema { items: inner(items)?.into(), attributes: BTreeMap::new() })
        }
        Type::Map(values, _) => {
            Avro::Map(MapSchema { types: inner(values)?.into(), attributes: BTreeMap::new() })
        }
        Type::Union(branches) => {
            Avro::Union(UnionSchema::new(branches.iter().map(inner).collect::<Result<_, _>>()?)?)
        }
        Type::Named(index) => named_structure(model, *index, is_defined, depth)?,
    })
}

fn named_structure(
    model: &Model,
    index: usize,
    is_defined: &mut [bool],
    depth: usize,
) -> Result<Avro, SchemaError> {
    let name = Name::new(format!("t{index}"))?;
    if std::mem::replace(&mut is_defined[index], true) {
        return Ok(Avro::Ref { name });
    }
    Ok(match &model.definitions[index].body {
        Body::Record(record) => {
            let mut fields = Vec::new();
            for field in &record.fields {
                let schema = structure(model, &field.of, is_defined, depth + 1)?;
                fields.push(RecordField::builder().name(&field.name).schema(schema).build());
            }
            Avro::Record(RecordSchema::builder().name(name).fields(fields).build())
        }
        Body::Enum(body) => {
            Avro::Enum(EnumSchema::builder().name(name).symbols(body.symbols.clone()).build())
        }
        Body::Fixed(size) => Avro::Fixed(FixedSchema::builder().name(name).size(*size).build()),
    })
}

/// Writes JSON with the fields in the order of the schema, and whole numbers with all their digits.
struct JsonText<'a> {
    model: &'a Model,
    dates: Dates,
    text: String,
}

impl JsonText<'_> {
    fn value(&mut self, value: &Value, of: &Type) {
        if let Some(text) = self.iso_text(value, of) {
            return self.string(&text);
        }
        let body =
            if let Type::Named(index) = of { Some(&self.model.definitions[*index].body) } else { None };
        match (value, of, body) {
            (Value::Null, ..) => self.plain("null"),
            (Value::Boolean(value), ..) => self.plain(value),
            (Value::Int(number), ..) => self.plain(number),
            (Value::Long(number), ..) => self.plain(number),
            // JSON has no infinity and no NaN, so they are written as strings.
            (Value::Float(number), ..) if number.is_finite() => self.plain(number),
            (Value::Float(number), ..) => self.string(&number.to_string()),
            (Value::Double(number), ..) if number.is_finite() => self.plain(number),
            (Value::Double(number), ..) => self.string(&number.to_string()),
            (Value::String(text) | Value::Enum(_, text), ..) => self.string(text),
            (Value::Bytes(bytes) | Value::Fixed(_, bytes), ..) => self.binary(bytes, of),
            (Value::Union(index, value), Type::Union(branches), _) => {
                self.branch(value, &branches[*index as usize], branches);
            }
            (Value::Array(values), Type::Array(items, _), _) => {
                self.list(('[', ']'), values, |text, value| text.value(value, items));
            }
            (Value::Map(values), Type::Map(of, _), _) => {
                let sorted: BTreeMap<_, _> = values.iter().collect();
                self.list(('{', '}'), sorted, |text, (key, value)| text.field(key, value, of));
            }
            (Value::Record(values), _, Some(Body::Record(record))) => {
                self.list(('{', '}'), record.fields.iter().zip(values), |text, (field, (_, value))| {
                    text.field(&field.name, value, &field.of);
                });
            }
            _ => unreachable!("the value was read with the structure of this type"),
        }
    }

    /// Returns the text of a date, a time or a duration, if that form is wanted and exists.
    fn iso_text(&self, value: &Value, of: &Type) -> Option<String> {
        if self.dates == Dates::Plain {
            return None;
        }
        match (Logical::of(self.model, of)?, value) {
            (Logical::Time(time), Value::Int(number)) => time.text((*number).into()),
            (Logical::Time(time), Value::Long(number)) => time.text(*number),
            (Logical::Duration, Value::Fixed(_, bytes)) => time::duration_text(bytes),
            _ => None,
        }
    }

    /// Writes the value of a union. A date in a union that also has `string` or `bytes` is written as
    /// `{"type": value}`, since the encoder would otherwise read it back as a string.
    fn branch(&mut self, value: &Value, of: &Type, branches: &[Type]) {
        let is_text = |of: &Type| matches!(of, Type::Primitive(Primitive::String | Primitive::Bytes, _));
        if branches.iter().any(is_text) && self.iso_text(value, of).is_some() {
            let name = self.model.name_of(of);
            self.list(('{', '}'), [value], |text, value| text.field(name, value, of));
        } else {
            self.value(value, of);
        }
    }

    fn binary(&mut self, bytes: &[u8], of: &Type) {
        let text = match Logical::of(self.model, of) {
            Some(Logical::Decimal { scale, .. }) => i64::try_from(scale)
                .ok()
                .map(|scale| Decimal { unscaled: BigInt::from_signed_bytes_be(bytes), scale }.text()),
            Some(Logical::BigDecimal) => big_decimal(bytes).map(|decimal| decimal.text()),
            Some(Logical::Uuid) => uuid::Uuid::from_slice(bytes).ok().map(|uuid| uuid.to_string()),
            Some(Logical::Duration) => {
                let parts = ["months", "days", "millis"].into_iter().zip(bytes.as_chunks::<4>().0);
                return self.list(('{', '}'), parts, |text, (key, part)| {
                    text.plain(format_args!("\"{key}\":{}", u32::from_le_bytes(*part)));
                });
            }
            Some(Logical::Time(_)) | None => None,
        };
        self.string(&text.unwrap_or_else(|| text_or_hex(bytes)));
    }

    fn field(&mut self, name: &str, value: &Value, of: &Type) {
        self.string(name);
        self.text.push(':');
        self.value(value, of);
    }

    fn list<T>(
        &mut self,
        (start, end): (char, char),
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T),
    ) {
        self.text.push(start);
        for (at, item) in items.into_iter().enumerate() {
            if at > 0 {
                self.text.push(',');
            }
            write(self, item);
        }
        self.text.push(end);
    }

    fn plain(&mut self, value: impl Display) {
        // Writing to a string does not fail.
        let _ = write!(self.text, "{value}");
    }

    fn string(&mut self, text: &str) {
        self.plain(serde_json::Value::from(text));
    }
}

/// Returns the bytes as text if possible, and otherwise as hex. Text that begins with `0x` becomes hex too,
/// since the encoder would misread it.
fn text_or_hex(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.chars().any(char::is_control) && !text.starts_with("0x") => text.to_owned(),
        _ => {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("0x{hex}")
        }
    }
}

/// Decodes a `big-decimal`, which holds the unscaled number as `bytes` and then the scale as a `long`.
fn big_decimal(mut bytes: &[u8]) -> Option<Decimal> {
    let mut read = |of| GenericDatumReader::builder(&of).build().ok()?.read_value(&mut bytes).ok();
    match (read(Avro::Bytes)?, read(Avro::Long)?) {
        (Value::Bytes(digits), Value::Long(scale)) => {
            Some(Decimal { unscaled: BigInt::from_signed_bytes_be(&digits), scale })
        }
        _ => None,
    }
}
