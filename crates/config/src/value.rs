//! Typed values.

use crate::Kind;

/// A value of a setting, of the setting's type.
#[derive(Clone, PartialEq, Debug)]
pub enum Value {
    /// `true` or `false`.
    Boolean(bool),
    /// An integer of 16, 32 or 64 bits, depending on the setting's type.
    Integer(i64),
    /// A floating-point number; never NaN.
    Double(f64),
    /// A text, a class name or a secret.
    Text(String),
    /// Items without the commas and the blanks around them; none is empty.
    List(Vec<String>),
}

/// A value that a setting cannot have.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{name} cannot be {value:?}: it must be {allowed}")]
pub struct ValueError {
    pub name: &'static str,
    /// The value, cut to [`Self::TEXT_LEN_MAX`] characters; of a secret, no part of it.
    pub value: String,
    /// The valid values, as the end of a sentence "it must be ...".
    pub allowed: String,
}

impl ValueError {
    /// The most characters of user input that an error message includes.
    pub const TEXT_LEN_MAX: usize = 256;

    pub(crate) fn cut(text: &str) -> String {
        text.chars().take(Self::TEXT_LEN_MAX).collect()
    }
}

impl Value {
    /// Parses a text like Kafka, ignoring surrounding spaces. `None` if it does not have this type.
    pub(crate) fn read(kind: Kind, text: &str) -> Option<Self> {
        let text = text.trim();
        Some(match kind {
            Kind::Boolean if text.eq_ignore_ascii_case("true") => Self::Boolean(true),
            Kind::Boolean if text.eq_ignore_ascii_case("false") => Self::Boolean(false),
            Kind::Boolean => return None,
            Kind::Short => Self::Integer(text.parse::<i16>().ok()?.into()),
            Kind::Int => Self::Integer(text.parse::<i32>().ok()?.into()),
            Kind::Long => Self::Integer(text.parse().ok()?),
            Kind::Double => Self::Double(text.parse().ok().filter(|n: &f64| !n.is_nan())?),
            Kind::String | Kind::Class | Kind::Password => Self::Text(text.to_owned()),
            Kind::List => Self::List(items(text).map(str::to_owned).collect()),
        })
    }

    /// The value as Kafka writes it: `true`, `60000`, `0.5`, `delete,compact`.
    pub fn text(&self) -> String {
        match self {
            Self::Boolean(value) => value.to_string(),
            Self::Integer(value) => value.to_string(),
            Self::Double(value) => java_double(*value),
            Self::Text(text) => text.clone(),
            Self::List(items) => items.join(","),
        }
    }

    /// The number, if it is an integer.
    pub fn as_i64(&self) -> Option<i64> {
        if let Self::Integer(number) = self { Some(*number) } else { None }
    }

    /// The number, if it is one. Integers above 2^53 are rounded.
    pub fn as_f64(&self) -> Option<f64> {
        match self {
            Self::Double(number) => Some(*number),
            #[expect(
                clippy::cast_precision_loss,
                reason = "a range check of settings, none of which is that large"
            )]
            Self::Integer(number) => Some(*number as f64),
            Self::Boolean(_) | Self::Text(_) | Self::List(_) => None,
        }
    }

    /// The text, or the items of the list; empty for numbers.
    pub fn texts(&self) -> Vec<&str> {
        match self {
            Self::Text(text) => vec![text],
            Self::List(items) => items.iter().map(String::as_str).collect(),
            Self::Boolean(_) | Self::Integer(_) | Self::Double(_) => Vec::new(),
        }
    }
}

/// A number as Java writes it: always with a point, and with an exponent below 0.001 and from 10 million on.
pub fn java_double(value: f64) -> String {
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return format!("{value:?}");
    }
    let text = format!("{value:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

/// The items of a list, without blanks; empty ones are left out.
pub(crate) fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_written_as_kafka_writes_them() {
        for (kind, given, written) in [
            (Kind::Boolean, " TRUE ", "true"),
            (Kind::Long, " 60000 ", "60000"),
            (Kind::List, "delete, compact,", "delete,compact"),
            (Kind::Double, ".5", "0.5"),
            (Kind::Double, "1", "1.0"),
            (Kind::Double, "0.0001", "1.0E-4"),
            (Kind::Double, "1.7976931348623157E308", "1.7976931348623157E308"),
        ] {
            assert_eq!(Value::read(kind, given).unwrap().text(), written);
        }
    }
}
