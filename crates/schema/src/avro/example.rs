//! Generates a value of an Avro schema, in the JSON that the encoder reads.

use super::logical::Logical;
use super::model::{Body, Model, Primitive, Type};
use super::time::Time;
use crate::example::{self, Budget, DEPTH_MAX, number, string};
use crate::json::{Json, Value};

pub(super) fn example(model: &Model) -> Option<Json> {
    Generator { model, budget: Budget::new(), open: Vec::new() }.any(&model.root)
}

struct Generator<'a> {
    model: &'a Model,
    budget: Budget,
    /// The records that are being generated. None is generated again inside itself, since that would never
    /// end.
    open: Vec<usize>,
}

impl Generator<'_> {
    fn any(&mut self, of: &Type) -> Option<Json> {
        self.budget.spend(0)?;
        if let Some(logical) = Logical::of(self.model, of) {
            return Some(logical_value(logical));
        }
        Some(match of {
            Type::Primitive(Primitive::Null, _) => Value::Null.into(),
            Type::Primitive(Primitive::Boolean, _) => Value::Bool(true).into(),
            Type::Primitive(Primitive::Int | Primitive::Long, _) => number("1"),
            Type::Primitive(Primitive::Float | Primitive::Double, _) => number("1.5"),
            Type::Primitive(Primitive::Bytes, _) => string("0x0102"),
            Type::Primitive(Primitive::String, _) => string(example::TEXT),
            Type::Array(items, _) => Value::Array(self.any(items).into_iter().collect()).into(),
            Type::Map(values, _) => {
                Value::Object(self.any(values).map(|value| ("key".to_owned(), value)).into_iter().collect())
                    .into()
            }
            Type::Union(branches) => {
                // Null is the last choice, since it would hide what the field can hold.
                let is_null = |of: &&Type| matches!(of, Type::Primitive(Primitive::Null, _));
                let filled = branches.iter().filter(|of| !is_null(of)).find_map(|of| self.any(of));
                filled.or_else(|| branches.iter().find(is_null).map(|_| Value::Null.into()))?
            }
            Type::Named(index) => self.named(*index)?,
        })
    }

    fn named(&mut self, index: usize) -> Option<Json> {
        match &self.model.definitions[index].body {
            Body::Enum(body) => {
                let symbol = body.symbols.first()?;
                self.budget.spend(symbol.len()).map(|()| string(symbol))
            }
            Body::Fixed(size) => {
                self.budget.spend(size.saturating_mul(2))?;
                Some(string(&format!("0x{}", "00".repeat(*size))))
            }
            Body::Record(_) if self.open.contains(&index) || self.open.len() >= DEPTH_MAX => None,
            Body::Record(record) => {
                self.open.push(index);
                let members = record.fields.iter().map(|field| {
                    self.budget.spend(field.name.len())?;
                    Some((field.name.clone(), self.any(&field.of)?))
                });
                let members: Option<Vec<_>> = members.collect();
                self.open.pop();
                Some(Value::Object(members?).into())
            }
        }
    }
}

fn logical_value(logical: Logical) -> Json {
    match logical {
        Logical::Decimal { scale: scale @ 1..=18, .. } => string(&format!("0.{}", "0".repeat(scale))),
        Logical::Decimal { .. } | Logical::BigDecimal => string("0"),
        Logical::Uuid => string(example::UUID),
        Logical::Duration => string(example::DURATION),
        Logical::Time(Time::Date) => string(example::DATE),
        Logical::Time(Time::OfDay(_)) => string(example::TIME_OF_DAY),
        Logical::Time(Time::Instant(_)) => string(example::INSTANT),
        Logical::Time(Time::Local(_)) => string(example::LOCAL_TIME),
    }
}
