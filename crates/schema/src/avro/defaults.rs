//! Checks that the default of each field of an Avro schema is a value of the field's type.

use super::model::{Body, DEPTH_MAX, Definition, Field, Model, Primitive, Record, Type};
use crate::error::InvalidSchema;
use crate::json::{Json, Value};
use crate::limits::COMPARISONS_MAX;

pub(super) fn check(model: &Model, definitions: &[Definition]) -> Result<(), InvalidSchema> {
    let mut checker = Checker { model, steps: 0 };
    for definition in definitions {
        let Body::Record(record) = &definition.body else { continue };
        for field in &record.fields {
            let Some(default) = &field.default else { continue };
            if checker.has_valid_default(field, 0) {
                continue;
            }
            let fault = if checker.steps > COMPARISONS_MAX {
                "takes too many steps to check".to_owned()
            } else {
                format!("is not a value of its type, {}", model.describe(&field.of))
            };
            let message =
                format!("the default of the field {} of {} {fault}", field.name, definition.name.full);
            return Err(default.invalid(message));
        }
    }
    Ok(())
}

struct Checker<'a> {
    model: &'a Model,
    /// The work done so far. It is limited, because unions and the defaults of inner fields multiply it.
    steps: usize,
}

impl Checker<'_> {
    fn has_valid_default(&mut self, field: &Field, depth: usize) -> bool {
        let Some(default) = &field.default else { return false };
        let is_not_finite = matches!(default.as_str(), Some("NaN" | "Infinity" | "-Infinity"));
        (is_not_finite && field.of.is_floating_point()) || self.fits(&field.of, default, depth)
    }

    /// Whether `json` is a valid default for the type. As in Java, it may fit any branch of a union, and any
    /// string fits an enum or a fixed type.
    fn fits(&mut self, of: &Type, json: &Json, depth: usize) -> bool {
        self.steps += 1;
        if self.steps > COMPARISONS_MAX || depth > DEPTH_MAX {
            return false;
        }
        let depth = depth + 1;
        match (of, &json.value) {
            (Type::Primitive(primitive, _), value) => is_primitive(*primitive, value),
            (Type::Array(of, _), Value::Array(items)) => items.iter().all(|item| self.fits(of, item, depth)),
            (Type::Map(of, _), Value::Object(members)) => {
                members.iter().all(|(_, value)| self.fits(of, value, depth))
            }
            (Type::Union(branches), _) => branches.iter().any(|branch| self.fits(branch, json, depth)),
            (Type::Named(index), value) => match (&self.model.definitions[*index].body, value) {
                (Body::Record(record), Value::Object(members)) => self.fits_record(record, members, depth),
                (Body::Enum(_) | Body::Fixed(_), Value::String(_)) => true,
                _ => false,
            },
            _ => false,
        }
    }

    fn fits_record(&mut self, record: &Record, members: &[(String, Json)], depth: usize) -> bool {
        self.steps += members.len() + record.fields.len();
        let values = record.values(members);
        let mut fields = record.fields.iter().zip(values);
        fields.all(|(field, value)| match value {
            Some(value) => self.fits(&field.of, value, depth),
            None => self.has_valid_default(field, depth),
        })
    }
}

fn is_primitive(primitive: Primitive, value: &Value) -> bool {
    match (primitive, value) {
        (Primitive::Null, Value::Null)
        | (Primitive::Boolean, Value::Bool(_))
        | (Primitive::Float | Primitive::Double, Value::Number(_))
        | (Primitive::Bytes | Primitive::String, Value::String(_)) => true,
        (Primitive::Int, Value::Number(text)) => text.parse::<i32>().is_ok(),
        (Primitive::Long, Value::Number(text)) => text.parse::<i64>().is_ok(),
        _ => false,
    }
}
