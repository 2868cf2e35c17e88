//! A JSON tree that keeps the order of keys, the spelling of numbers and the position of every value. Avro
//! and JSON Schema need these to print a schema as Confluent's registry does, and to locate errors.
//!
//! `serde_json` checks the syntax and decodes the strings, but its `Value` keeps none of the three.

use std::fmt::Write as _;

use serde::de::IgnoredAny;

use crate::error::{InvalidSchema, Position};
use crate::limits::NESTING_MAX;

/// A value, and where it begins. Equality ignores positions, but not the order of keys or the spelling of
/// numbers.
#[derive(Clone, Debug)]
pub(crate) struct Json {
    pub(crate) value: Value,
    pub(crate) position: Position,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    /// A number, as it was spelled.
    Number(String),
    String(String),
    Array(Vec<Json>),
    /// The members, with unique keys. A repeated key keeps its first place and its last value, as in Java's
    /// Jackson.
    Object(Vec<(String, Json)>),
}

impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl Eq for Json {}

/// Wraps a value that was built and not parsed, and so has no real position.
impl From<Value> for Json {
    fn from(value: Value) -> Self {
        Self { value, position: Position::START }
    }
}

impl Json {
    /// Parses a text. It skips a byte-order mark, and refuses more than [`NESTING_MAX`] levels.
    pub(crate) fn parse(text: &str) -> Result<Self, InvalidSchema> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        check_nesting(text)?;
        serde_json::from_str::<IgnoredAny>(text)
            .map_err(|error| syntax_error(&error, text, Position::START))?;
        Reader { rest: text, position: Position::START }.value()
    }

    /// Returns the value under `key` if this is an object. The search is linear in the number of keys.
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.as_object()?.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    pub(crate) fn as_bool(&self) -> Option<bool> {
        if let Value::Bool(value) = self.value { Some(value) } else { None }
    }

    /// The spelling of a number.
    pub(crate) fn as_number(&self) -> Option<&str> {
        if let Value::Number(number) = &self.value { Some(number) } else { None }
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Value::String(text) = &self.value { Some(text) } else { None }
    }

    pub(crate) fn as_array(&self) -> Option<&[Self]> {
        if let Value::Array(items) = &self.value { Some(items) } else { None }
    }

    pub(crate) fn as_object(&self) -> Option<&[(String, Self)]> {
        if let Value::Object(members) = &self.value { Some(members) } else { None }
    }

    /// Returns an error with the position of this value.
    pub(crate) fn invalid(&self, message: impl Into<String>) -> InvalidSchema {
        InvalidSchema::at(self.position, message)
    }

    /// Returns a copy with the keys of all objects sorted.
    pub(crate) fn sorted(&self) -> Self {
        let value = match &self.value {
            Value::Array(items) => Value::Array(items.iter().map(Self::sorted).collect()),
            Value::Object(members) => {
                let mut members: Vec<_> =
                    members.iter().map(|(key, value)| (key.clone(), value.sorted())).collect();
                members.sort_by(|a, b| a.0.cmp(&b.0));
                Value::Object(members)
            }
            other => other.clone(),
        };
        Self { value, position: self.position }
    }

    /// A short form for error messages.
    pub(crate) fn shown(&self) -> String {
        const CHARACTERS_MAX: usize = 40;
        let cut = |text: &str| match text.char_indices().nth(CHARACTERS_MAX) {
            Some((end, _)) => format!("{}...", &text[..end]),
            None => text.to_owned(),
        };
        match &self.value {
            Value::Array(_) => "an array".to_owned(),
            Value::Object(_) => "an object".to_owned(),
            Value::String(text) => format!("{:?}", cut(text)),
            Value::Number(text) => cut(text),
            Value::Null | Value::Bool(_) => self.compact(),
        }
    }

    /// The text without white space.
    pub(crate) fn compact(&self) -> String {
        let mut text = String::new();
        self.write(&mut text, None);
        text
    }

    /// The text with one value a line, indented by two spaces.
    pub(crate) fn pretty(&self) -> String {
        let mut text = String::new();
        self.write(&mut text, Some(0));
        text
    }

    fn write(&self, text: &mut String, level: Option<usize>) {
        let inner = level.map(|level| level + 1);
        match &self.value {
            Value::Null => text.push_str("null"),
            Value::Bool(value) => text.push_str(if *value { "true" } else { "false" }),
            Value::Number(number) => text.push_str(number),
            Value::String(string) => write_string(text, string),
            Value::Array(items) if items.is_empty() => text.push_str("[]"),
            Value::Object(members) if members.is_empty() => text.push_str("{}"),
            Value::Array(items) => {
                for (at, item) in items.iter().enumerate() {
                    text.push(if at == 0 { '[' } else { ',' });
                    start_line(text, inner);
                    item.write(text, inner);
                }
                start_line(text, level);
                text.push(']');
            }
            Value::Object(members) => {
                for (at, (key, value)) in members.iter().enumerate() {
                    text.push(if at == 0 { '{' } else { ',' });
                    start_line(text, inner);
                    write_string(text, key);
                    text.push_str(if level.is_some() { ": " } else { ":" });
                    value.write(text, inner);
                }
                start_line(text, level);
                text.push('}');
            }
        }
    }
}

fn start_line(text: &mut String, level: Option<usize>) {
    if let Some(level) = level {
        text.push('\n');
        text.push_str(&"  ".repeat(level));
    }
}

/// Writes a string with Jackson's escapes, so that a schema's text and its GUID are the same as in
/// Confluent's registry.
fn write_string(text: &mut String, string: &str) {
    text.push('"');
    for character in string.chars() {
        match character {
            '"' => text.push_str("\\\""),
            '\\' => text.push_str("\\\\"),
            '\n' => text.push_str("\\n"),
            '\r' => text.push_str("\\r"),
            '\t' => text.push_str("\\t"),
            '\u{8}' => text.push_str("\\b"),
            '\u{c}' => text.push_str("\\f"),
            // Writing to a string does not fail.
            '\0'..' ' => _ = write!(text, "\\u{:04X}", u32::from(character)),
            _ => text.push(character),
        }
    }
    text.push('"');
}

pub(crate) fn check_nesting(text: &str) -> Result<(), InvalidSchema> {
    let bytes = text.as_bytes();
    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut at = 0;
    while at < bytes.len() {
        match bytes[at] {
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => at += 1,
            b'[' | b'{' if !is_in_string => depth += 1,
            b']' | b'}' if !is_in_string => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > NESTING_MAX {
            let message = format!("the text is nested more than {NESTING_MAX} levels deep");
            return Err(InvalidSchema::at(Position::at(text, at), message));
        }
        at += 1;
    }
    Ok(())
}

/// Converts an error of `serde_json` in `text`, which begins at `start`. That library counts columns in bytes
/// and appends the position to its message; both are corrected here.
fn syntax_error(error: &serde_json::Error, text: &str, start: Position) -> InvalidSchema {
    let line_start: usize =
        text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let offset = if error.is_eof() { text.len() } else { (line_start + error.column()).saturating_sub(1) };
    let message = error_without_position(error);
    InvalidSchema::at(start.after(&text.as_bytes()[..offset.min(text.len())]), format!("not JSON: {message}"))
}

pub(crate) fn error_without_position(error: &serde_json::Error) -> String {
    let message = error.to_string();
    message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message).to_owned()
}

/// A repeated key keeps its first place and its last value.
fn merge_repeated_keys(members: &mut Vec<(String, Json)>) {
    if members.len() < 2 {
        return;
    }
    let mut places: Vec<_> = (0..members.len()).collect();
    places.sort_by(|a, b| members[*a].0.cmp(&members[*b].0));
    let mut is_repeated = vec![false; members.len()];
    for pair in places.windows(2).rev() {
        if members[pair[0]].0 == members[pair[1]].0 {
            members.swap(pair[0], pair[1]);
            is_repeated[pair[1]] = true;
        }
    }
    let mut is_repeated = is_repeated.into_iter();
    members.retain(|_| is_repeated.next() == Some(false));
}

/// Builds the tree from a text whose syntax `serde_json` has already checked.
struct Reader<'a> {
    rest: &'a str,
    position: Position,
}

impl<'a> Reader<'a> {
    fn value(&mut self) -> Result<Json, InvalidSchema> {
        let first = self.next_token();
        let position = self.position;
        let value = match first {
            Some(b'"') => Value::String(self.string()?),
            Some(b'[') => Value::Array(self.items()?),
            Some(b'{') => Value::Object(self.members()?),
            _ => match self.take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte)) {
                "null" => Value::Null,
                "true" => Value::Bool(true),
                "false" => Value::Bool(false),
                number => Value::Number(number.to_owned()),
            },
        };
        Ok(Json { value, position })
    }

    fn items(&mut self) -> Result<Vec<Json>, InvalidSchema> {
        let mut items = Vec::new();
        self.take(1);
        while self.next_token() != Some(b']') {
            items.push(self.value()?);
        }
        self.take(1);
        Ok(items)
    }

    fn members(&mut self) -> Result<Vec<(String, Json)>, InvalidSchema> {
        let mut members = Vec::new();
        self.take(1);
        while self.next_token() != Some(b'}') {
            let key = self.string()?;
            members.push((key, self.value()?));
        }
        self.take(1);
        merge_repeated_keys(&mut members);
        Ok(members)
    }

    /// Reads a string. It fails on half of a surrogate pair, which the check of the syntax lets pass.
    fn string(&mut self) -> Result<String, InvalidSchema> {
        let length = self.rest.bytes().skip(1).position(|byte| matches!(byte, b'"' | b'\\'));
        // Most strings have no escapes.
        if let Some(length) = length.filter(|length| self.rest.as_bytes()[length + 1] == b'"') {
            return Ok(self.take(length + 2)[1..=length].to_owned());
        }
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let string =
            strings.next().transpose().map_err(|error| syntax_error(&error, self.rest, self.position))?;
        self.take(strings.byte_offset());
        Ok(string.unwrap_or_default())
    }

    /// Skips white space and separators, and returns the byte after them.
    fn next_token(&mut self) -> Option<u8> {
        self.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n' | b',' | b':'));
        self.rest.as_bytes().first().copied()
    }

    fn take_while(&mut self, is_wanted: impl Fn(u8) -> bool) -> &'a str {
        self.take(self.rest.bytes().position(|byte| !is_wanted(byte)).unwrap_or(self.rest.len()))
    }

    fn take(&mut self, count: usize) -> &'a str {
        if count == 0 {
            return "";
        }
        let (taken, rest) = self.rest.split_at(count);
        self.rest = rest;
        self.position = self.position.after(taken.as_bytes());
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_spelling_and_positions_are_kept() {
        let text = "\u{feff}{\"z\": 1.50,\r\n \"é\": [1E400, -0, \"a\\u001f\\/\"], \"a\": {}, \"z\": 2.0}";
        let json = Json::parse(text).unwrap();
        assert_eq!(json.compact(), r#"{"z":2.0,"é":[1E400,-0,"a\u001F/"],"a":{}}"#);
        assert_eq!(json.sorted().compact(), r#"{"a":{},"z":2.0,"é":[1E400,-0,"a\u001F/"]}"#);
        assert_eq!(json.get("é").unwrap().position, Position { line: 2, column: 7 });
        assert_eq!(Json::parse(r#"{"a":1,"":"","a":2,"a":3}"#).unwrap().compact(), r#"{"a":3,"":""}"#);
        assert_eq!(Json::parse(&json.pretty()).unwrap(), json);
        assert_eq!(Json::parse("[{\"a\":null}]").unwrap().pretty(), "[\n  {\n    \"a\": null\n  }\n]");
    }

    #[test]
    fn errors_have_line_and_column() {
        let error = |text: &str| Json::parse(text).unwrap_err().to_string();
        assert_eq!(error("{\r\n\"é\": 1 2}"), "line 2, column 8: not JSON: expected `,` or `}`");
        assert_eq!(error(""), "line 1, column 1: not JSON: EOF while parsing a value");
        assert_eq!(error("1\n2"), "line 2, column 1: not JSON: trailing characters");
        assert!(error("[\n\"\\ud800\"]").starts_with("line 2, column 8: not JSON"));
    }

    #[test]
    fn nesting_is_limited() {
        let nested = |levels| format!("{}\"[\\\"[\"{}", "[".repeat(levels), "]".repeat(levels));
        assert!(Json::parse(&nested(NESTING_MAX)).is_ok());
        let error = Json::parse(&nested(500_000)).unwrap_err();
        assert_eq!(error.position, Some(Position { line: 1, column: NESTING_MAX + 1 }));
    }
}
