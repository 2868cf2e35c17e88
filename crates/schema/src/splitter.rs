//! Cuts lines of JSON into the values of records. A value may span several lines, and an array may stand for
//! one record per item.
//!
//! Only the current line and value are kept, so the input may be endless. The splitter counts brackets and
//! leaves the syntax to `serde_json`.

use bytes::Bytes;
use serde::de::IgnoredAny;

use crate::json::error_without_position;

/// Where a record is in the input. Lines and items count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum RecordPlace {
    #[display("record {_0}")]
    Line(u64),
    /// The record has several lines, of which this is the first.
    #[display("the record at line {_0}")]
    FromLine(u64),
    /// The record is an item of an array, and begins in `line`.
    #[display("item {number} (line {line})")]
    Item { number: u64, line: u64 },
}

impl RecordPlace {
    pub fn first_line(self) -> u64 {
        let (Self::Line(line) | Self::FromLine(line) | Self::Item { line, .. }) = self;
        line
    }
}

/// A record that cannot be cut out of the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place} is not JSON: {reason}")]
pub struct NotJson {
    place: RecordPlace,
    reason: String,
}

/// Takes lines, and returns the JSON values in them. Outside an array, a value must end its line: `1,5` is an
/// error and not two records.
#[derive(Debug, Default)]
pub struct Splitter {
    splits_arrays: bool,
    /// The number of the current line.
    line: u64,
    /// The part of that line that has not been scanned.
    rest: Option<Bytes>,
    /// The number of the current item, if an array is being split.
    item: Option<u64>,
    /// The current value so far.
    text: Vec<u8>,
    first_line: u64,
    /// How many brackets are open in `text`.
    depth: usize,
    /// How long `text` was when its syntax was last checked.
    checked_bytes: usize,
}

/// Where a scan has stopped.
enum Stop {
    /// At the comma or bracket with this index, which ends an item.
    ItemEnd(usize),
    LineEnd,
    LineEndInString,
}

impl Splitter {
    /// With `splits_arrays`, each item of an outermost array is a value. Otherwise the array is one.
    pub fn new(splits_arrays: bool) -> Self {
        Self { splits_arrays, ..Self::default() }
    }

    /// Adds a line without its end. The values of the previous line must all have been taken.
    pub fn push_line(&mut self, number: u64, line: Bytes) {
        assert!(self.rest.is_none(), "the previous line has values left");
        self.line = number;
        self.rest = Some(line);
    }

    /// Whether [`Self::next_value`] must be called before the next line is added.
    pub fn has_rest(&self) -> bool {
        self.rest.is_some()
    }

    /// Whether a value or an array has begun and not ended.
    pub fn is_inside(&self) -> bool {
        self.item.is_some() || !self.text.is_empty()
    }

    /// Returns the next value that ends in the current line. The syntax of a value that is a line by itself is
    /// not checked, since the encoder does that.
    pub fn next_value(&mut self) -> Result<Option<(RecordPlace, Bytes)>, NotJson> {
        let Some(line) = self.rest.take() else { return Ok(None) };
        let mut rest = &line[..];
        if !self.is_inside() {
            // Joined files have a byte-order mark each.
            rest = rest.strip_prefix("\u{feff}".as_bytes()).unwrap_or(rest);
            if let Some(items) = rest.trim_ascii_start().strip_prefix(b"[").filter(|_| self.splits_arrays) {
                self.item = Some(1);
                rest = items;
            }
        }
        let stop = self.scan(rest);
        let (part, after) = rest.split_at(if let Stop::ItemEnd(at) = stop { at } else { rest.len() });
        if self.text.is_empty() {
            self.first_line = self.line;
            self.text.extend_from_slice(part.trim_ascii_start());
        } else {
            self.text.extend_from_slice(part);
        }
        match after {
            [b',', after @ ..] => {
                let value = self.end_item()?;
                self.rest = Some(line.slice_ref(after));
                Ok(Some(value))
            }
            [_, after @ ..] => self.end_array(after),
            [] => self.end_line(matches!(stop, Stop::LineEndInString)),
        }
    }

    /// Fails if the input has ended inside a value or an array.
    pub fn finish(&self) -> Result<(), NotJson> {
        if !self.is_inside() {
            return Ok(());
        }
        self.check(false)?;
        Err(self.not_json("the input ends before the closing bracket".to_owned()))
    }

    fn scan(&mut self, bytes: &[u8]) -> Stop {
        let mut is_in_string = false;
        let mut at = 0;
        while at < bytes.len() {
            match bytes[at] {
                b'"' => is_in_string = !is_in_string,
                b'\\' if is_in_string => at += 1,
                _ if is_in_string => {}
                b',' | b']' if self.depth == 0 && self.item.is_some() => return Stop::ItemEnd(at),
                b'[' | b'{' => self.depth += 1,
                b']' | b'}' => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
            at += 1;
        }
        if is_in_string { Stop::LineEndInString } else { Stop::LineEnd }
    }

    fn end_item(&mut self) -> Result<(RecordPlace, Bytes), NotJson> {
        if self.text.is_empty() {
            return Err(self.not_json("it is empty; remove the comma".to_owned()));
        }
        self.check(true)?;
        let value = self.take();
        self.item = self.item.map(|number| number + 1);
        Ok(value)
    }

    fn end_array(&mut self, after: &[u8]) -> Result<Option<(RecordPlace, Bytes)>, NotJson> {
        if !after.trim_ascii().is_empty() {
            return Err(self.not_json(format!("text follows the array in line {}", self.line)));
        }
        let is_empty = self.item == Some(1) && self.text.is_empty();
        let value = if is_empty { None } else { Some(self.end_item()?) };
        self.item = None;
        Ok(value)
    }

    fn end_line(&mut self, is_in_string: bool) -> Result<Option<(RecordPlace, Bytes)>, NotJson> {
        if self.text.is_empty() {
            return Ok(None);
        }
        // A string cannot go on in the next line, so such a value has ended, and is invalid.
        if self.item.is_none() && (self.depth == 0 || is_in_string) {
            if self.first_line != self.line {
                self.check(true)?;
            }
            return Ok(Some(self.take()));
        }
        self.text.push(b'\n');
        // A missing bracket must not swallow the rest of the input. Checking each time that the text has
        // doubled finds it soon, and takes linear time.
        if is_in_string || self.text.len() >= 2 * self.checked_bytes {
            self.check(false)?;
            self.checked_bytes = self.text.len();
        }
        Ok(None)
    }

    /// Checks the syntax of the current value, or of its beginning.
    fn check(&self, is_complete: bool) -> Result<(), NotJson> {
        let Err(error) = serde_json::from_slice::<IgnoredAny>(&self.text) else { return Ok(()) };
        if error.is_eof() && !is_complete {
            return Ok(());
        }
        let line = (self.first_line + error.line().saturating_sub(1) as u64).min(self.line);
        let reason = match error_without_position(&error) {
            reason if self.item.is_some() && reason == "trailing characters" => "expected `,` or `]`".into(),
            reason => reason,
        };
        Err(self.not_json(format!("{reason} in line {line}")))
    }

    fn take(&mut self) -> (RecordPlace, Bytes) {
        self.depth = 0;
        self.checked_bytes = 0;
        (self.place(), std::mem::take(&mut self.text).into())
    }

    fn place(&self) -> RecordPlace {
        match self.item {
            Some(number) => RecordPlace::Item { number, line: self.first_line },
            None if self.first_line == self.line => RecordPlace::Line(self.line),
            None => RecordPlace::FromLine(self.first_line),
        }
    }

    fn not_json(&self, reason: String) -> NotJson {
        NotJson { place: self.place(), reason }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns each value after its place, and at last the error, if there is one.
    fn split(splits_arrays: bool, lines: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
        let mut splitter = Splitter::new(splits_arrays);
        let mut found = Vec::new();
        let result = (1..).zip(lines).try_for_each(|(number, line)| {
            splitter.push_line(number, line.to_string().into());
            while let Some((place, text)) = splitter.next_value()? {
                found.push(format!("{place}: {}", String::from_utf8_lossy(text.trim_ascii())));
            }
            Ok(())
        });
        found.extend(result.and_then(|()| splitter.finish()).err().map(|error| error.to_string()));
        found
    }

    #[test]
    fn values_are_found_however_they_are_laid_out() {
        let values = [json!({"a": [1, {"b": "],\"[{\\"}], "c": {}}), json!("\\"), json!(null), json!(-1.5)];
        let pretty = |value: &Value| format!("{value:#}\n");
        let all = json!(values);
        for text in [
            values.iter().map(|value| format!("{value}\n\n")).collect(),
            values.iter().map(pretty).collect(),
            all.to_string(),
            format!("\u{feff} {}", pretty(&all)).replace('\n', "\r\n"),
            pretty(&all).replace(",\n", "\n\n,"),
            format!("[]\n{}\n[\n]\n{}", json!(values[..1]), json!(values[1..])),
        ] {
            let found = split(true, text.split('\n'));
            let parse = |line: &String| serde_json::from_str(line.split_once(": ").unwrap().1).expect(line);
            assert_eq!(found.iter().map(parse).collect::<Vec<Value>>(), values, "{text}");
        }
    }

    #[test]
    fn an_array_can_be_one_value() {
        let lines = ["[1, 2]", "", "[", "3]"];
        assert_eq!(split(false, lines), ["record 1: [1, 2]", "the record at line 3: [\n3]"]);
        assert_eq!(split(true, lines), ["item 1 (line 1): 1", "item 2 (line 1): 2", "item 1 (line 4): 3"]);
    }

    #[test]
    fn a_bad_line_by_itself_is_passed_on_whole() {
        for line in ["1,5", "1 2", "{}{}", "{\"a", "}"] {
            assert_eq!(split(true, [line, "7"]), [format!("record 1: {line}"), "record 2: 7".to_owned()]);
        }
    }

    #[test]
    fn errors_have_the_line_of_the_input_and_follow_the_values_before_them() {
        for (text, expected) in [
            ("1\n{\n\"a\": x\n}", "the record at line 2 is not JSON: expected value in line 3"),
            ("1\n{\n\"a\": 1", "the record at line 2 is not JSON: the input ends before the closing bracket"),
            ("[1,\n2", "item 2 (line 2) is not JSON: the input ends before the closing bracket"),
            ("[1,\n]", "item 2 (line 2) is not JSON: it is empty; remove the comma"),
            ("[1,\n{}\n{}]", "item 2 (line 2) is not JSON: expected `,` or `]` in line 3"),
            ("[1, 2] 3", "item 2 (line 1) is not JSON: text follows the array in line 1"),
            ("[1, \"a,\n\"b\"]", "item 2 (line 1) is not JSON: control character"),
        ] {
            let found = split(true, text.lines());
            assert!(found.len() == 2 && found[1].starts_with(expected), "{found:?}");
        }
    }

    #[test]
    fn a_missing_bracket_does_not_swallow_an_endless_input() {
        let lines = std::iter::once(r#"{"a": 1"#).chain(std::iter::repeat(r#"{"a": 2}"#));
        assert_eq!(split(true, lines), ["the record at line 1 is not JSON: expected `,` or `}` in line 2"]);
    }
}
