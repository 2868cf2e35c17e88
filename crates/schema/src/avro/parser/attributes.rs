//! Reads the JSON text of an Avro schema, and extracts attributes such as aliases and defaults in the form
//! that Java keeps.

use std::collections::BTreeSet;

use crate::avro::model::{Name, Properties, Type, java_double};
use crate::error::InvalidSchema;
use crate::json::{Json, Value};
use crate::limits::NAME_BYTES_MAX;

pub(super) fn full_name(name: &str, namespace: &str, at: &Json) -> Result<Name, InvalidSchema> {
    let name = Name::new(name, namespace);
    if name.full.len() > NAME_BYTES_MAX {
        return Err(at.invalid(format!("the name has more than {NAME_BYTES_MAX} bytes with its namespace")));
    }
    Ok(name)
}

pub(super) fn required<'a>(json: &'a Json, key: &str, owner: &str) -> Result<&'a Json, InvalidSchema> {
    json.get(key).ok_or_else(|| json.invalid(format!("{owner} has no \"{key}\"")))
}

pub(super) fn required_text<'a>(
    json: &'a Json,
    key: &str,
    owner: &str,
) -> Result<(&'a str, &'a Json), InvalidSchema> {
    let at = required(json, key, owner)?;
    let text = at.as_str().ok_or_else(|| at.invalid(format!("\"{key}\" of {owner} must be a string")))?;
    Ok((text, at))
}

pub(super) fn required_array<'a>(
    json: &'a Json,
    key: &str,
    owner: &str,
) -> Result<&'a [Json], InvalidSchema> {
    let at = required(json, key, owner)?;
    at.as_array().ok_or_else(|| at.invalid(format!("\"{key}\" of {owner} must be an array")))
}

/// Returns the string under `key`. A value that is not a string counts as absent.
pub(super) fn optional_text<'a>(json: &'a Json, key: &str) -> Option<&'a str> {
    json.get(key)?.as_str()
}

pub(super) fn doc(json: &Json) -> Option<String> {
    optional_text(json, "doc").map(str::to_owned)
}

pub(super) fn order(json: &Json) -> Result<Option<String>, InvalidSchema> {
    let Some(at) = json.get("order") else { return Ok(None) };
    let order = at.as_str().unwrap_or_default().to_ascii_lowercase();
    match order.as_str() {
        "ascending" => Ok(None),
        "descending" | "ignore" => Ok(Some(order)),
        _ => Err(at.invalid("\"order\" must be \"ascending\", \"descending\" or \"ignore\"")),
    }
}

/// Returns the aliases without duplicates, each with its JSON value for the position of errors.
pub(super) fn aliases(json: &Json) -> Result<Vec<(&str, &Json)>, InvalidSchema> {
    let Some(list) = json.get("aliases") else { return Ok(Vec::new()) };
    let mut aliases = Vec::new();
    let mut seen = BTreeSet::new();
    for at in list.as_array().ok_or_else(|| list.invalid("\"aliases\" must be an array"))? {
        let alias = at.as_str().ok_or_else(|| at.invalid("an alias must be a string"))?;
        if seen.insert(alias) {
            aliases.push((alias, at));
        }
    }
    Ok(aliases)
}

pub(super) fn properties(json: &Json, reserved: &[&str]) -> Properties {
    let members = json.as_object().unwrap_or_default().iter();
    let others = members.filter(|(key, _)| !reserved.contains(&key.as_str()));
    Properties(others.map(|(key, value)| (key.clone(), with_java_numbers(value))).collect())
}

/// Returns a field's default as Java keeps it. The default of a `float` or `double` may be written as a
/// string, such as `"NaN"`.
pub(super) fn default_of(of: &Type, json: &Json) -> Json {
    let text = json.as_str().filter(|_| of.is_floating_point()).map(str::trim);
    let number = text.and_then(|text| text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text).parse().ok());
    match number {
        Some(number) => Json { value: java_double(number), position: json.position },
        None => with_java_numbers(json),
    }
}

/// Respells all numbers as Java prints them, since Java keeps a number's value and not its spelling.
fn with_java_numbers(json: &Json) -> Json {
    let value = match &json.value {
        Value::Number(text) if text == "-0" => Value::Number("0".to_owned()),
        Value::Number(text) if text.contains(['.', 'e', 'E']) => {
            text.parse().map_or_else(|_| json.value.clone(), java_double)
        }
        Value::Array(items) => Value::Array(items.iter().map(with_java_numbers).collect()),
        Value::Object(members) => Value::Object(
            members.iter().map(|(key, value)| (key.clone(), with_java_numbers(value))).collect(),
        ),
        other => other.clone(),
    };
    Json { value, position: json.position }
}

/// Parses JSON that may have comments. Comments become spaces first, so that positions in errors stay right.
pub(super) fn read(text: &str) -> Result<Json, InvalidSchema> {
    let bytes = text.as_bytes();
    let mut plain = String::new();
    let mut copied = 0;
    let mut is_in_string = false;
    let mut at = 0;
    while at < bytes.len() {
        match bytes[at] {
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => at += 1,
            b'/' if !is_in_string => {
                let Some(comment) = leading_comment(&text[at..]) else { break };
                plain.push_str(&text[copied..at]);
                plain.extend(comment.chars().map(|character| if character == '\n' { '\n' } else { ' ' }));
                copied = at + comment.len();
                at = copied - 1;
            }
            _ => {}
        }
        at += 1;
    }
    plain.push_str(&text[copied..]);
    Json::parse(&plain)
}

fn leading_comment(text: &str) -> Option<&str> {
    if text.starts_with("//") {
        return text.split(['\n', '\r']).next();
    }
    let inside = text.strip_prefix("/*")?.find("*/")?;
    Some(&text[..inside + "/**/".len()])
}
