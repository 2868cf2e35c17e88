//! Turns JSON into Avro's binary encoding.
//!
//! The JSON is what the decoder prints, with dates as numbers or as ISO text. The value of a union may also be
//! in Avro's own form, `{"string": "a"}`, and a field with a default may be left out.

use num_bigint::Sign;

use super::logical::{Decimal, Logical, is_plain_bytes};
use super::model::{Body, DEPTH_MAX, Model, Primitive, Record, Type};
use super::time;
use crate::error::EncodeError;
use crate::iso::IsoError;
use crate::json::{Json, Value};

/// The largest encoded value. Defaults and fixed sizes can make a large value from a short text.
const ENCODED_BYTES_MAX: usize = 64 << 20;
/// The steps that any encoding may take; a longer text gets more. Without a limit, defaults and unions could
/// multiply the work.
const STEPS_MIN: usize = 200_000;
const STEPS_PER_BYTE: usize = 16;

pub(super) fn encode(model: &Model, text: &str) -> Result<Vec<u8>, EncodeError> {
    let json = Json::parse(text).map_err(|error| EncodeError(error.to_string()))?;
    let steps_left = STEPS_MIN + STEPS_PER_BYTE * text.len();
    let mut encoder =
        Encoder { model, bytes: Vec::new(), steps_left, depth: 0, is_default: false, reads_iso: true };
    match encoder.any(&model.root, &json) {
        Ok(()) => Ok(encoder.bytes),
        Err(_) if encoder.steps_left == 0 => {
            Err(EncodeError("the value is too large or too complex".to_owned()))
        }
        Err(fault) => Err(fault.into_error()),
    }
}

/// Why a value does not fit.
struct Fault {
    /// The path to the part that does not fit, from the innermost step outwards.
    path: Vec<String>,
    message: String,
    /// Whether the JSON type was right. In a union, this branch is then probably the intended one.
    is_close: bool,
}

impl Fault {
    fn new(message: String) -> Self {
        Self { path: Vec::new(), message, is_close: true }
    }

    fn from_iso(json: &Json, error: IsoError) -> Self {
        Self::new(format!("{} {error}", json.shown()))
    }

    fn inside(mut self, part: String) -> Self {
        self.path.push(part);
        Self { is_close: true, ..self }
    }

    fn into_error(self) -> EncodeError {
        let path: String = self.path.into_iter().rev().collect();
        let path = path.strip_prefix('.').unwrap_or(&path);
        EncodeError(if path.is_empty() { self.message } else { format!("{path}: {}", self.message) })
    }
}

struct Encoder<'a> {
    model: &'a Model,
    bytes: Vec<u8>,
    steps_left: usize,
    depth: usize,
    /// Whether the value being encoded is a default from the schema. A default writes bytes as code points,
    /// and logical types do not apply to it.
    is_default: bool,
    /// Whether a string may be a date, a time or a duration.
    reads_iso: bool,
}

impl Encoder<'_> {
    fn any(&mut self, of: &Type, json: &Json) -> Result<(), Fault> {
        self.steps_left = self.steps_left.saturating_sub(1);
        if self.steps_left == 0 || self.depth > DEPTH_MAX || self.bytes.len() > ENCODED_BYTES_MAX {
            self.steps_left = 0;
            return Err(Fault::new(String::new()));
        }
        self.depth += 1;
        let result = match (of, &json.value) {
            (Type::Union(branches), _) => self.union(of, branches, json),
            (Type::Primitive(Primitive::Bytes, _), _) => self.binary(of, None, json),
            (Type::Primitive(primitive, _), _) => self.primitive(of, *primitive, json),
            (Type::Array(of, _), Value::Array(items)) => self.array(of, items),
            (Type::Map(of, _), Value::Object(members)) => self.map(of, members),
            (Type::Named(index), value) => match (&self.model.definitions[*index].body, value) {
                (Body::Record(record), Value::Object(members)) => self.record(of, record, members),
                (Body::Enum(body), Value::String(symbol)) => self.symbol(of, body.indexes.get(symbol), json),
                (Body::Fixed(size), _) => self.binary(of, Some(*size), json),
                _ => Err(self.mismatch(of, json)),
            },
            _ => Err(self.mismatch(of, json)),
        };
        self.depth -= 1;
        result
    }

    fn primitive(&mut self, of: &Type, primitive: Primitive, json: &Json) -> Result<(), Fault> {
        let out_of_range = || Fault::new(format!("{} does not fit into {}", json.shown(), primitive.name()));
        let is_number = json.as_number().is_some();
        match (primitive, &json.value) {
            (Primitive::Null, Value::Null) => {}
            (Primitive::Boolean, Value::Bool(value)) => self.bytes.push(u8::from(*value)),
            (Primitive::Int, Value::Number(text)) => {
                write_long(&mut self.bytes, text.parse::<i32>().map_err(|_| out_of_range())?.into());
            }
            (Primitive::Long, Value::Number(text)) => {
                write_long(&mut self.bytes, text.parse().map_err(|_| out_of_range())?);
            }
            (Primitive::Int | Primitive::Long, Value::String(text)) if self.reads_iso => {
                let Some(Logical::Time(time)) = self.logical(of) else { return Err(self.mismatch(of, json)) };
                write_long(&mut self.bytes, time.number(text).map_err(|error| Fault::from_iso(json, error))?);
            }
            // JSON has no infinity and no NaN, so these and only these are strings.
            (Primitive::Float | Primitive::Double, Value::Number(text) | Value::String(text))
                if is_number || matches!(text.trim_start_matches('-'), "NaN" | "inf" | "Infinity") =>
            {
                let bytes = if primitive == Primitive::Float {
                    let number = text.parse::<f32>().ok().filter(|number| number.is_finite() == is_number);
                    number.map(|number| number.to_le_bytes().to_vec())
                } else {
                    let number = text.parse::<f64>().ok().filter(|number| number.is_finite() == is_number);
                    number.map(|number| number.to_le_bytes().to_vec())
                };
                self.bytes.extend(bytes.ok_or_else(out_of_range)?);
            }
            (Primitive::String, Value::String(text)) => {
                if self.logical(of) == Some(Logical::Uuid) {
                    uuid(json)?;
                }
                write_bytes(&mut self.bytes, text.as_bytes());
            }
            _ => return Err(self.mismatch(of, json)),
        }
        Ok(())
    }

    fn symbol(&mut self, of: &Type, index: Option<&usize>, json: &Json) -> Result<(), Fault> {
        let unknown =
            || Fault::new(format!("{} is not a symbol of {}", json.shown(), self.model.describe(of)));
        let index = *index.ok_or_else(unknown)?;
        write_count(&mut self.bytes, index);
        Ok(())
    }

    /// Encodes a value of the type `bytes`, or of a fixed type if `size` is given.
    fn binary(&mut self, of: &Type, size: Option<usize>, json: &Json) -> Result<(), Fault> {
        let bytes = match (self.logical(of), &json.value) {
            (Some(Logical::Decimal { precision, scale }), Value::Number(text) | Value::String(text)) => {
                let decimal =
                    Decimal::parse(text, Some(scale)).filter(|decimal| decimal.digits() <= precision);
                let decimal = decimal.ok_or_else(|| {
                    Fault::new(format!(
                        "{} is not a decimal of precision {precision} and scale {scale}",
                        json.shown()
                    ))
                })?;
                let digits = decimal.unscaled.to_signed_bytes_be();
                let padding = size.unwrap_or(0).min(ENCODED_BYTES_MAX).saturating_sub(digits.len());
                [vec![if decimal.unscaled.sign() == Sign::Minus { 0xff } else { 0 }; padding], digits]
                    .concat()
            }
            (Some(Logical::BigDecimal), Value::Number(text) | Value::String(text)) => {
                let decimal = Decimal::parse(text, None);
                let decimal =
                    decimal.ok_or_else(|| Fault::new(format!("{} is not a decimal", json.shown())))?;
                let mut bytes = Vec::new();
                write_bytes(&mut bytes, &decimal.unscaled.to_signed_bytes_be());
                write_long(&mut bytes, decimal.scale);
                bytes
            }
            (Some(Logical::Uuid), Value::String(_)) => uuid(json)?.as_bytes().to_vec(),
            (Some(Logical::Duration), Value::Object(_)) => duration(json)?,
            // A duration can also be written as its bytes, like any fixed type.
            (Some(Logical::Duration), Value::String(text))
                if text.starts_with(['P', '-']) || Some(raw_bytes(text).len()) != size =>
            {
                if !self.reads_iso {
                    return Err(self.mismatch(of, json));
                }
                time::duration_bytes(text).map_err(|error| Fault::from_iso(json, error))?
            }
            (_, Value::String(text)) if self.is_default => {
                let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
                bytes.map_err(|_| Fault::new("the default has a character above U+00FF".to_owned()))?
            }
            (_, Value::String(text)) => raw_bytes(text),
            _ => return Err(self.mismatch(of, json)),
        };
        match size {
            None if is_plain_bytes(self.model) => self.bytes.extend(bytes),
            None => write_bytes(&mut self.bytes, &bytes),
            Some(size) if size == bytes.len() => self.bytes.extend(bytes),
            Some(size) => {
                let name = self.model.name_of(of);
                return Err(Fault::new(format!(
                    "{name} has {size} bytes, but the value has {}",
                    bytes.len()
                )));
            }
        }
        Ok(())
    }

    fn array(&mut self, of: &Type, items: &[Json]) -> Result<(), Fault> {
        if !items.is_empty() {
            write_count(&mut self.bytes, items.len());
        }
        for (at, item) in items.iter().enumerate() {
            self.any(of, item).map_err(|fault| fault.inside(format!("[{at}]")))?;
        }
        self.bytes.push(0);
        Ok(())
    }

    fn map(&mut self, of: &Type, members: &[(String, Json)]) -> Result<(), Fault> {
        if !members.is_empty() {
            write_count(&mut self.bytes, members.len());
        }
        for (key, value) in members {
            write_bytes(&mut self.bytes, key.as_bytes());
            self.any(of, value).map_err(|fault| fault.inside(format!("[{key:?}]")))?;
        }
        self.bytes.push(0);
        Ok(())
    }

    fn record(&mut self, of: &Type, record: &Record, members: &[(String, Json)]) -> Result<(), Fault> {
        let unknown = members.iter().find(|(key, _)| !record.indexes.contains_key(key));
        if let Some((key, _)) = unknown.filter(|_| !self.is_default) {
            return Err(Fault::new(format!("{} has no field {key}", self.model.describe(of))));
        }
        for (field, value) in record.fields.iter().zip(record.values(members)) {
            let was_default = self.is_default;
            self.is_default |= value.is_none();
            let result = match value.or(field.default.as_ref()) {
                Some(value) => self.any(&field.of, value),
                None => Err(Fault::new("the field is missing, and has no default".to_owned())),
            };
            self.is_default = was_default;
            result.map_err(|fault| fault.inside(format!(".{}", field.name)))?;
        }
        Ok(())
    }

    /// Encodes the value of a union. A string is read as an ISO date only if no branch accepts the value
    /// otherwise. So `"2026-01-31"` is a string wherever the union allows one, in whichever order its
    /// branches are.
    fn union(&mut self, of: &Type, branches: &[Type], json: &Json) -> Result<(), Fault> {
        let reads_iso = std::mem::replace(&mut self.reads_iso, false);
        let result = self.first_branch(of, branches, json);
        self.reads_iso = reads_iso;
        if result.is_err() && reads_iso { self.first_branch(of, branches, json) } else { result }
    }

    /// Encodes the value as the first branch that it fits. Avro's own form, `{"type": value}`, is tried last,
    /// since such an object could also be a map or a record.
    fn first_branch(&mut self, of: &Type, branches: &[Type], json: &Json) -> Result<(), Fault> {
        let mut attempts: Vec<_> =
            branches.iter().enumerate().map(|(at, branch)| (at, branch, json)).collect();
        if !self.is_default {
            attempts.sort_by_key(|(_, branch, _)| self.rank(branch));
        }
        if let Some([(key, inner)]) = json.as_object() {
            let named = branches.iter().enumerate().filter(|(_, branch)| {
                let name = self.model.name_of(branch);
                name == key || name.rsplit('.').next() == Some(key)
            });
            attempts.extend(named.map(|(at, branch)| (at, branch, inner)));
        }
        let start = self.bytes.len();
        let mut best: Option<Fault> = None;
        for (number, (at, branch, json)) in attempts.into_iter().enumerate() {
            write_count(&mut self.bytes, at);
            let Err(fault) = self.any(branch, json) else { return Ok(()) };
            self.bytes.truncate(start);
            let is_named = number >= branches.len();
            if is_named
                || (fault.is_close && best.as_ref().is_none_or(|best| fault.path.len() > best.path.len()))
            {
                best = Some(fault);
            }
        }
        Err(best.unwrap_or_else(|| self.mismatch(of, json)))
    }

    /// Orders the branches of a union that accept the same JSON. Exact and specific types come first: `long`
    /// before `double`, an enum before `string`.
    fn rank(&self, branch: &Type) -> u8 {
        match branch {
            Type::Primitive(Primitive::Int | Primitive::Long, _) => 0,
            Type::Named(index) if !matches!(self.model.definitions[*index].body, Body::Fixed(_)) => 0,
            Type::Primitive(Primitive::Double | Primitive::String, _) => 1,
            _ => 2,
        }
    }

    fn logical(&self, of: &Type) -> Option<Logical> {
        if self.is_default { None } else { Logical::of(self.model, of) }
    }

    fn mismatch(&self, of: &Type, json: &Json) -> Fault {
        let message = format!("expected {}, found {}", self.model.describe(of), json.shown());
        Fault { is_close: false, ..Fault::new(message) }
    }
}

fn uuid(json: &Json) -> Result<uuid::Uuid, Fault> {
    let uuid = json.as_str().and_then(|text| uuid::Uuid::try_parse(text).ok());
    uuid.ok_or_else(|| Fault::new(format!("{} is not a UUID", json.shown())))
}

fn duration(json: &Json) -> Result<Vec<u8>, Fault> {
    let part = |key| json.get(key)?.as_number()?.parse().ok().map(u32::to_le_bytes);
    match [part("months"), part("days"), part("millis")] {
        [Some(months), Some(days), Some(millis)] => Ok([months, days, millis].concat()),
        _ => Err(Fault::new("a duration has the whole numbers months, days and millis".to_owned())),
    }
}

fn raw_bytes(text: &str) -> Vec<u8> {
    from_hex(text).unwrap_or_else(|| text.as_bytes().to_vec())
}

/// Reads `0x` and pairs of hex digits.
fn from_hex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text.strip_prefix("0x")?).ok()
}

fn write_long(bytes: &mut Vec<u8>, number: i64) {
    let mut zigzag = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while zigzag >= 0x80 {
        bytes.push(zigzag.to_le_bytes()[0] | 0x80);
        zigzag >>= 7;
    }
    bytes.push(zigzag.to_le_bytes()[0]);
}

fn write_count(bytes: &mut Vec<u8>, count: usize) {
    write_long(bytes, i64::try_from(count).expect("a length in memory fits into 63 bits"));
}

fn write_bytes(bytes: &mut Vec<u8>, content: &[u8]) {
    write_count(bytes, content.len());
    bytes.extend_from_slice(content);
}
