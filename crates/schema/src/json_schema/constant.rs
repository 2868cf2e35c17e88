//! JSON values with the equality of JSON Schema: `1.0` is `1`, and the order of keys does not count.

use std::collections::BTreeMap;

use super::decimal::Decimal;
use super::graph::Types;
use super::shorten;
use crate::json::{Json, Value};

/// It is displayed in a short form, for messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub(super) enum Constant {
    #[display("null")]
    Null,
    Bool(bool),
    Number(Decimal),
    #[display("{:?}", shorten(_0))]
    String(String),
    #[display("[...]")]
    Array(Vec<Constant>),
    #[display("{{...}}")]
    Object(BTreeMap<String, Constant>),
}

impl Constant {
    pub(super) fn type_of(&self) -> Types {
        match self {
            Self::Null => Types::NULL,
            Self::Bool(_) => Types::BOOLEAN,
            Self::Number(number) if number.is_integer() => Types::INTEGER,
            Self::Number(_) => Types::FRACTION,
            Self::String(_) => Types::STRING,
            Self::Array(_) => Types::ARRAY,
            Self::Object(_) => Types::OBJECT,
        }
    }

    /// Estimates the number of steps that reading the whole value takes.
    pub(super) fn weight(&self) -> usize {
        match self {
            Self::String(text) => 1 + text.len() / 256,
            Self::Array(items) => 1 + items.iter().map(Self::weight).sum::<usize>(),
            Self::Object(members) => 1 + members.values().map(Self::weight).sum::<usize>(),
            _ => 1,
        }
    }

    pub(super) fn to_json(&self) -> Json {
        Json::from(match self {
            Self::Null => Value::Null,
            Self::Bool(value) => Value::Bool(*value),
            Self::Number(number) => Value::Number(number.to_string()),
            Self::String(text) => Value::String(text.clone()),
            Self::Array(items) => Value::Array(items.iter().map(Self::to_json).collect()),
            Self::Object(members) => {
                Value::Object(members.iter().map(|(name, value)| (name.clone(), value.to_json())).collect())
            }
        })
    }
}

impl From<&Json> for Constant {
    fn from(json: &Json) -> Self {
        match &json.value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(*value),
            Value::Number(text) => Self::Number(Decimal::from_json(text)),
            Value::String(text) => Self::String(text.clone()),
            Value::Array(items) => Self::Array(items.iter().map(Self::from).collect()),
            Value::Object(members) => {
                let mut map = BTreeMap::new();
                for (name, value) in members {
                    map.insert(name.clone(), Self::from(value));
                }
                Self::Object(map)
            }
        }
    }
}
