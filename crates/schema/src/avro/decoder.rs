//! Avro values as JSON text.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

use apache_avro::Schema as Avro;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value;
use num_bigint::BigInt;

use crate::decoder::References;
use crate::error::{DecodeError, SchemaError};

/// The memory for one decoded value. A few bytes can declare an array of millions of items.
const DECODED_BYTES_MAX: usize = 64 << 20;
/// Decimals with a larger scale are written with an exponent.
const PLAIN_SCALE_MAX: usize = 100;

/// Reads values of one schema.
#[derive(Debug)]
pub(crate) struct AvroDecoder {
    schema: Avro,
    references: Vec<Avro>,
}

impl AvroDecoder {
    pub(crate) fn new(schema: &str, references: &References) -> Result<Self, SchemaError> {
        apache_avro::util::max_allocation_bytes(DECODED_BYTES_MAX);
        let others = references.values().map(String::as_str);
        let (schema, references) = Avro::parse_str_with_list(schema, others)?;
        Ok(Self { schema, references })
    }

    pub(crate) fn decode(&self, mut data: &[u8]) -> Result<String, DecodeError> {
        let schemata = self.references.iter().chain([&self.schema]).collect();
        let reader = GenericDatumReader::builder(&self.schema).writer_schemata(schemata)?.build()?;
        let value = reader.read_value(&mut data)?;
        if !data.is_empty() {
            return Err(DecodeError::TrailingBytes { count: data.len() });
        }
        let mut text =
            JsonText { names: Names::new(self.references.iter().chain([&self.schema])), text: String::new() };
        text.value(&value, &self.schema);
        Ok(text.text)
    }
}

/// The named types of a schema: where one is used again, the schema only has its name.
struct Names<'a>(BTreeMap<String, &'a Avro>);

impl<'a> Names<'a> {
    fn new(schemas: impl Iterator<Item = &'a Avro>) -> Self {
        let mut names = Self(BTreeMap::new());
        schemas.for_each(|schema| names.add(schema));
        names
    }

    fn add(&mut self, schema: &'a Avro) {
        match schema {
            Avro::Record(record) => {
                self.0.insert(record.name.to_string(), schema);
                record.fields.iter().for_each(|field| self.add(&field.schema));
            }
            Avro::Array(array) => self.add(&array.items),
            Avro::Map(map) => self.add(&map.types),
            Avro::Union(union) => union.variants().iter().for_each(|variant| self.add(variant)),
            _ => {}
        }
    }
}

/// Writes JSON with the fields in the order of the schema, and whole numbers with all their digits.
struct JsonText<'a> {
    names: Names<'a>,
    text: String,
}

impl JsonText<'_> {
    /// Only the schema knows where a decimal has its point.
    fn value(&mut self, value: &Value, schema: &Avro) {
        let named =
            if let Avro::Ref { name } = schema { self.names.0.get(&name.to_string()).copied() } else { None };
        let schema = named.unwrap_or(schema);
        match value {
            Value::Null => self.plain("null"),
            Value::Boolean(value) => self.plain(value),
            Value::Int(number) | Value::Date(number) | Value::TimeMillis(number) => self.plain(number),
            Value::Long(number)
            | Value::TimeMicros(number)
            | Value::TimestampMillis(number)
            | Value::TimestampMicros(number)
            | Value::TimestampNanos(number)
            | Value::LocalTimestampMillis(number)
            | Value::LocalTimestampMicros(number)
            | Value::LocalTimestampNanos(number) => self.plain(number),
            // JSON has no infinity and no NaN, so they are written as strings.
            Value::Float(number) if number.is_finite() => self.plain(number),
            Value::Float(number) => self.string(&number.to_string()),
            Value::Double(number) if number.is_finite() => self.plain(number),
            Value::Double(number) => self.string(&number.to_string()),
            Value::String(text) | Value::Enum(_, text) => self.string(text),
            Value::Bytes(bytes) | Value::Fixed(_, bytes) => self.bytes(bytes),
            Value::Union(index, value) => {
                let variants = if let Avro::Union(union) = schema { union.variants() } else { &[] };
                let variant = usize::try_from(*index).ok().and_then(|index| variants.get(index));
                self.value(value, variant.unwrap_or(schema));
            }
            Value::Array(values) => {
                let items = if let Avro::Array(array) = schema { &*array.items } else { schema };
                self.list(('[', ']'), values, |text, value| text.value(value, items));
            }
            Value::Map(values) => {
                let types = if let Avro::Map(map) = schema { &*map.types } else { schema };
                let sorted: BTreeMap<_, _> = values.iter().collect();
                self.list(('{', '}'), sorted, |text, (key, value)| text.field(key, value, types));
            }
            Value::Record(fields) => {
                let known = if let Avro::Record(record) = schema { record.fields.as_slice() } else { &[] };
                self.list(('{', '}'), fields.iter().enumerate(), |text, (at, (name, value))| {
                    text.field(name, value, known.get(at).map_or(schema, |field| &field.schema));
                });
            }
            Value::Decimal(decimal) => {
                let scale = if let Avro::Decimal(decimal) = schema { decimal.scale } else { 0 };
                self.string(&decimal_text(&BigInt::from(decimal.clone()), scale));
            }
            Value::BigDecimal(decimal) => self.string(&decimal.to_string()),
            Value::Uuid(uuid) => self.string(&uuid.to_string()),
            Value::Duration(duration) => self.string(&format!("{duration:?}")),
        }
    }

    fn field(&mut self, name: &str, value: &Value, schema: &Avro) {
        self.string(name);
        self.text.push(':');
        self.value(value, schema);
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

    /// The bytes as text if possible, otherwise as hex.
    fn bytes(&mut self, bytes: &[u8]) {
        match std::str::from_utf8(bytes) {
            Ok(text) if !text.chars().any(char::is_control) => self.string(text),
            _ => {
                let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
                self.string(&format!("0x{hex}"));
            }
        }
    }
}

fn decimal_text(unscaled: &BigInt, scale: usize) -> String {
    let number = unscaled.to_string();
    if scale > PLAIN_SCALE_MAX {
        return format!("{number}e-{scale}");
    }
    let (sign, digits) = number.strip_prefix('-').map_or(("", number.as_str()), |digits| ("-", digits));
    let digits = format!("{digits:0>width$}", width = scale + 1);
    let (whole, part) = digits.split_at(digits.len() - scale);
    if part.is_empty() { format!("{sign}{whole}") } else { format!("{sign}{whole}.{part}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_have_their_point_where_the_schema_says() {
        let text = |number: i64, scale| decimal_text(&BigInt::from(number), scale);
        assert_eq!(text(1234, 2), "12.34");
        assert_eq!(text(-1234, 2), "-12.34");
        assert_eq!(text(5, 3), "0.005");
        assert_eq!(text(0, 0), "0");
        assert_eq!(text(-70, 2), "-0.70");
        assert_eq!(text(7, 1_000_000), "7e-1000000");
    }
}
