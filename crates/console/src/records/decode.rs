//! Formats the bytes of a record for display.
//!
//! A truncated value shows its full size, and binary data is shown as hex. Numbers keep
//! their text from the record, since a browser would round them.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::ops::Range;
use std::sync::LazyLock;

use klamm_schema::SchemaId;
use regex::Regex;
use serde::de::IgnoredAny;

use crate::schemas::Decoding;

/// The bytes of a value that a page shows unless the user requests all of it.
pub(crate) const SHOWN_BYTES_MAX: usize = 20 << 10;
/// Characters of a value in a list.
const LINE_CHARS: usize = 240;
/// A line whose first hit is further to the right begins shortly before that hit.
const HIT_CHARS_MAX: usize = 70;
const CONTEXT_CHARS: usize = 20;
/// Deeper JSON stays on one line. Otherwise the indentation of a value would grow with the square of its size.
const INDENT_DEPTH_MAX: usize = 16;
/// JSON with more objects and arrays is shown without folds, whose markup would exceed the size of a page.
const FOLDS_MAX: usize = 300;

/// An escape in a JSON string: a surrogate pair, another code, or a single character.
static ESCAPE: LazyLock<Regex> = LazyLock::new(|| {
    fixed_pattern(r"\\u[dD][89abAB][[:xdigit:]]{2}\\u[[:xdigit:]]{4}|\\u[[:xdigit:]]{4}|\\[\\/]")
});
/// A control character that is unusual in a text.
static ODD: LazyLock<Regex> = LazyLock::new(|| fixed_pattern(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]"));
static LINE_END: LazyLock<Regex> = LazyLock::new(|| fixed_pattern(r"[ \t]*[\r\n][ \t\r\n]*"));

/// How to show bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Json,
    Text,
    Hex,
}

/// Bytes of a record as a page shows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shown {
    /// What was recognised: `json`, `text`, `hex`, `null`, `empty`, or the format of its schema.
    pub(crate) kind: &'static str,
    /// The schema that it names, or seems to name.
    pub(crate) schema: Option<SchemaId>,
    /// Why it could not be decoded by its schema.
    pub(crate) problem: Option<String>,
    /// Another way to read the bytes.
    pub(crate) warning: Option<String>,
    /// The text, perhaps cut.
    pub(crate) text: String,
    /// How many bytes there are.
    pub(crate) size: u64,
    /// Whether `text` lacks the end.
    pub(crate) is_cut: bool,
    /// Four or eight bytes that are not text, as the big-endian integer that Kafka's serialisers write.
    pub(crate) integer: Option<i64>,
    /// The hits of a search in `text`, in any order.
    highlights: Vec<Range<usize>>,
}

/// Lines of indented JSON. The lines of an object or array can be folded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TreeLines {
    pub(crate) text: String,
    pub(crate) opens: bool,
    pub(crate) closes: bool,
}

impl Shown {
    /// The bytes as text of at most about `max` bytes; `form` overrides what is recognised.
    pub(crate) fn of(
        bytes: Option<&[u8]>,
        decoding: Option<&Decoding>,
        form: Option<Form>,
        max: usize,
    ) -> Self {
        let mut shown = Self {
            kind: "null",
            schema: None,
            problem: None,
            warning: decoding.and_then(|decoding| decoding.warning.clone()),
            text: String::new(),
            size: 0,
            is_cut: false,
            integer: None,
            highlights: Vec::new(),
        };
        let Some(bytes) = bytes else { return shown };
        shown.size = bytes.len() as u64;
        shown.kind = "empty";
        if bytes.is_empty() {
            return shown;
        }
        let (schema, data) = if form.is_none() { without_schema_id(bytes) } else { (None, bytes) };
        shown.schema = schema;
        if let Some(decoding) = decoding.filter(|_| matches!(form, None | Some(Form::Json))) {
            shown.schema = Some(decoding.schema);
            match &decoding.json {
                Ok(json) => {
                    let (text, is_cut) = indented(json, max);
                    return Self { kind: decoding.format, text, is_cut, ..shown };
                }
                Err(reason) => shown.problem = Some(reason.clone()),
            }
        }
        let text = std::str::from_utf8(data).ok().filter(|_| form != Some(Form::Hex));
        let (kind, text, is_cut) = match text {
            Some(text) if form != Some(Form::Text) && is_json(text) => {
                let (text, is_cut) = indented(text, max);
                ("json", text, is_cut)
            }
            Some(text) if form.is_some() || !is_binary(text) => {
                let end = text.floor_char_boundary(max);
                ("text", text[..end].to_owned(), end < text.len())
            }
            _ => {
                shown.integer = integer(bytes);
                // A line of hex has four characters and more for each byte.
                let end = bytes.len().min((max / 4).next_multiple_of(16));
                ("hex", hex_lines(&bytes[..end]), end < bytes.len())
            }
        };
        Self { kind, text, is_cut, ..shown }
    }

    pub(crate) fn size_text(&self) -> String {
        crate::html::text::bytes(self.size)
    }

    /// The text with its folds; empty if it is not JSON, or too large for them.
    pub(crate) fn tree(&self) -> Vec<TreeLines> {
        let opens = |line: &str| line.ends_with(['{', '[']);
        let is_json = matches!(self.kind, "json" | "avro" | "protobuf");
        if !is_json || self.text.lines().filter(|line| opens(line)).count() > FOLDS_MAX {
            return Vec::new();
        }
        let (mut tree, mut depth) = (Vec::<TreeLines>::new(), 0_usize);
        for line in self.text.lines() {
            let (opens, closes) = (opens(line), depth > 0 && line.trim_start().starts_with(['}', ']']));
            depth = depth + usize::from(opens) - usize::from(closes);
            match tree.last_mut().filter(|last| !last.opens && !last.closes && !opens) {
                Some(last) => {
                    last.text.push('\n');
                    last.text.push_str(line);
                    last.closes = closes;
                }
                None => tree.push(TreeLines { text: line.to_owned(), opens, closes }),
            }
        }
        // A truncated value leaves folds open.
        tree.extend((0..depth).map(|_| TreeLines { text: String::new(), opens: false, closes: true }));
        tree
    }

    /// The bytes in one short line.
    pub(crate) fn line(bytes: Option<&[u8]>, decoding: Option<&Decoding>) -> Self {
        Self::long_line(bytes, decoding, 4 * LINE_CHARS).shortened()
    }

    /// The first `max` bytes in one line, in which [`Self::shortened`] has not replaced anything yet.
    pub(crate) fn long_line(bytes: Option<&[u8]>, decoding: Option<&Decoding>, max: usize) -> Self {
        let mut shown = Self::of(bytes, decoding, None, 4 * LINE_CHARS);
        if shown.kind == "hex" {
            let start = bytes.unwrap_or_default();
            let start = &start[..start.len().min(LINE_CHARS / 6)];
            shown.text = start.iter().map(|byte| format!("{byte:02x} ")).collect();
            shown.is_cut = (start.len() as u64) < shown.size;
            return shown;
        }
        let json = Decoding::text(decoding);
        let data = json.map_or_else(|| without_schema_id(bytes.unwrap_or_default()).1, str::as_bytes);
        let start = String::from_utf8_lossy(&data[..data.len().min(max)]);
        shown.text =
            if shown.kind == "text" { start.into_owned() } else { unescaped(&one_line(&start)).into_owned() };
        shown.is_cut = data.len() > max;
        shown
    }

    pub(crate) fn highlighted(self, highlights: Vec<Range<usize>>) -> Self {
        Self { highlights, ..self }
    }

    /// These parts of a long line of JSON, with their highlights and without the quotes of strings.
    pub(crate) fn parts(&self, ranges: &[Range<usize>]) -> Self {
        let mut parts = Self { kind: "text", ..Self::of(None, None, None, 0) };
        for (index, range) in ranges.iter().enumerate() {
            let quotes = usize::from(self.text[range.clone()].starts_with('"') && range.len() > 2);
            parts.text.push_str(if index == 0 { "" } else { ", " });
            parts.append(self, range.start + quotes..range.end - quotes);
        }
        Self { size: parts.text.len() as u64, ..parts }
    }

    fn append(&mut self, other: &Self, range: Range<usize>) {
        let moved = |at: usize| self.text.len() + at.clamp(range.start, range.end) - range.start;
        let highlights =
            other.highlights.iter().map(|highlight| moved(highlight.start)..moved(highlight.end));
        self.highlights.extend(Vec::from_iter(highlights.filter(|highlight| !highlight.is_empty())));
        self.text.push_str(&other.text[range]);
    }

    /// The part of a long line that a list has room for, which includes the first hit.
    pub(crate) fn shortened(mut self) -> Self {
        let first = self.highlights.iter().map(|highlight| highlight.start).min().unwrap_or(0);
        let back = |chars: usize| self.text[..first].char_indices().nth_back(chars).map(|(at, _)| at);
        let start = back(HIT_CHARS_MAX).and(back(CONTEXT_CHARS)).unwrap_or(0);
        let end =
            self.text[start..].char_indices().nth(LINE_CHARS).map_or(self.text.len(), |(at, _)| start + at);
        let text = std::mem::take(&mut self.text);
        let long = Self { text, highlights: std::mem::take(&mut self.highlights), ..self.clone() };
        self.text.push_str(if start == 0 { "" } else { "…" });
        self.append(&long, start..end);
        Self { is_cut: self.is_cut || end < long.text.len(), ..self }
    }

    /// The pieces of a line, each with whether it is a hit. Line ends and tabs are drawn as arrows.
    pub(crate) fn pieces(&self) -> Vec<(String, bool)> {
        let drawn = |range: Range<usize>| self.text[range].replace('\n', "↵").replace('\t', "⇥");
        let mut highlights = self.highlights.clone();
        highlights.sort_by_key(|highlight| highlight.start);
        let mut pieces = Vec::new();
        let mut end = 0;
        for highlight in highlights {
            if highlight.end > end {
                let start = highlight.start.max(end);
                pieces.extend([(drawn(end..start), false), (drawn(start..highlight.end), true)]);
                end = highlight.end;
            }
        }
        pieces.push((drawn(end..self.text.len()), false));
        pieces
    }
}

/// Splits off the number of a schema. Without a registry a GUID cannot be distinguished from other bytes.
pub(crate) fn without_schema_id(bytes: &[u8]) -> (Option<SchemaId>, &[u8]) {
    match SchemaId::split(bytes) {
        Some((id @ SchemaId::Number(_), data)) if !data.is_empty() => (Some(id), data),
        _ => (None, bytes),
    }
}

/// Whether control characters are more than a tenth of it, which indicates binary data.
fn is_binary(text: &str) -> bool {
    ODD.is_match(text) && ODD.find_iter(text).count() * 10 > text.chars().count()
}

/// The text of bytes that a page does not show as hex.
pub(crate) fn as_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !is_binary(text))
}

/// Reads four or eight bytes as the big-endian integer that Kafka's serialisers write.
pub(crate) fn integer(bytes: &[u8]) -> Option<i64> {
    match *bytes {
        [a, b, c, d] => Some(i32::from_be_bytes([a, b, c, d]).into()),
        _ => bytes.try_into().ok().map(i64::from_be_bytes),
    }
}

pub(crate) fn fixed_pattern(pattern: &'static str) -> Regex {
    Regex::new(pattern).expect("the patterns in the code are valid")
}

/// Resolves the escapes of JSON that stand for visible characters, such as `\u00fc`. The meaning stays the same.
pub(crate) fn unescaped(json: &str) -> Cow<'_, str> {
    ESCAPE.replace_all(json, |found: &regex::Captures<'_>| {
        let resolved = format!("\"{}\"", &found[0]).parse();
        let needs_escape =
            |c: char| matches!(c, '"' | '\\') || c.is_control() || crate::html::text::is_hidden(c);
        match resolved {
            Ok(serde_json::Value::String(text)) if !text.contains(needs_escape) => text,
            _ => found[0].to_owned(),
        }
    })
}

/// Joins the lines of JSON, which has no line ends within its strings.
pub(crate) fn one_line(json: &str) -> String {
    LINE_END.replace_all(json.trim_ascii(), " ").into_owned()
}

pub(crate) fn is_json(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Indents valid JSON, one field per line, up to about `max` bytes. Of its tokens, only escapes change.
pub(crate) fn indented(json: &str, max: usize) -> (String, bool) {
    let mut text = String::with_capacity(json.len().min(max) + 64);
    let (mut depth, mut in_string, mut is_escaped) = (0_usize, false, false);
    let mut chars = json.trim().chars().peekable();
    while let Some(c) = chars.next() {
        if text.len() >= max {
            return (unescaped(&text).into_owned(), true);
        }
        if in_string {
            text.push(c);
            in_string = is_escaped || c != '"';
            is_escaped = c == '\\' && !is_escaped;
            continue;
        }
        match c {
            '{' | '[' => {
                while chars.next_if(|next| next.is_whitespace()).is_some() {}
                text.push(c);
                if let Some(end) = chars.next_if(|next| matches!(next, '}' | ']')) {
                    text.push(end);
                } else {
                    depth += 1;
                    new_line(&mut text, depth);
                }
            }
            '}' | ']' => {
                let was_indented = depth <= INDENT_DEPTH_MAX;
                depth = depth.saturating_sub(1);
                if was_indented {
                    new_line(&mut text, depth);
                }
                text.push(c);
            }
            ',' => {
                text.push(c);
                new_line(&mut text, depth);
            }
            ':' => text.push_str(": "),
            c if c.is_whitespace() => {}
            c => {
                in_string = c == '"';
                text.push(c);
            }
        }
    }
    (unescaped(&text).into_owned(), false)
}

fn new_line(text: &mut String, depth: usize) {
    if depth <= INDENT_DEPTH_MAX {
        text.push('\n');
        text.extend(std::iter::repeat_n("  ", depth));
    }
}

/// Sixteen bytes a line: offset, hex, and what is ASCII.
pub(crate) fn hex_lines(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (line, chunk) in bytes.chunks(16).enumerate() {
        // Writing to a string does not fail.
        let _ = write!(text, "{:08x} ", line * 16);
        for at in 0..16 {
            let _ = match chunk.get(at) {
                Some(byte) => write!(text, " {byte:02x}"),
                None => write!(text, "   "),
            };
        }
        text.push_str("  ");
        text.extend(
            chunk.iter().map(|byte| if matches!(byte, b' '..=b'~') { char::from(*byte) } else { '.' }),
        );
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(bytes: &[u8]) -> Shown {
        Shown::of(Some(bytes), None, None, SHOWN_BYTES_MAX)
    }

    #[test]
    fn json_keeps_its_numbers_and_strings() {
        let found = shown(br#" {"id":9007199254740993, "t":"a, \"b\": {c}\\", "e":{ }, "l":[1,2.50]}"#);
        let expected = "{\n  \"id\": 9007199254740993,\n  \"t\": \"a, \\\"b\\\": {c}\\\\\",\n  \"e\": {},\n  \"l\": [\n    1,\n    2.50\n  ]\n}";
        assert_eq!((found.kind, found.text.as_str()), ("json", expected));
    }

    #[test]
    fn json_keeps_control_characters_in_strings() {
        assert_eq!(shown("[\r\n\"a\u{7f}\u{85}\"]".as_bytes()).text, "[\n  \"a\u{7f}\u{85}\"\n]");
    }

    #[test]
    fn escapes_of_visible_characters_are_resolved() {
        let json = br#"["M\u00fcller\/\ud83d\ude00","\u0022\u000a\u202e\ud83d\\u00fc"]"#;
        let kept = r#""\u0022\u000a\u202e\ud83d\\u00fc""#;
        assert_eq!(shown(json).text, format!("[\n  \"Müller/😀\",\n  {kept}\n]"));
        assert_eq!(Shown::line(Some(json), None).text, format!("[\"Müller/😀\",{kept}]"));
    }

    #[test]
    fn what_is_no_text_is_hex() {
        let found = shown(&[0xff, b'A', 0]);
        assert_eq!(found.kind, "hex");
        assert!(
            found.text.starts_with("00000000  ff 41 00 ") && found.text.ends_with("  .A.\n"),
            "{}",
            found.text
        );
        assert_eq!(shown(&7_i64.to_be_bytes()).kind, "hex");
    }

    #[test]
    fn null_is_distinguished_from_empty() {
        assert_eq!(Shown::of(None, None, None, 10).kind, "null");
        assert_eq!(shown(b"").kind, "empty");
    }

    #[test]
    fn a_schema_id_is_recognised_and_json_after_it_is_read() {
        let found = shown(b"\0\0\0\0\x0c{\"a\":1}");
        assert_eq!((found.kind, found.schema), ("json", Some(SchemaId::Number(12))));
        let binary = shown(b"\0\0\0\0\x0c\x02\x04");
        assert_eq!((binary.kind, binary.schema), ("hex", Some(SchemaId::Number(12))));
    }

    #[test]
    fn a_schema_gives_the_text_or_the_reason() {
        let decoding =
            |json| Decoding { schema: SchemaId::Number(7), guid: None, format: "avro", json, warning: None };
        let read = decoding(Ok("{\"a\":1}".to_owned()));
        let found = Shown::of(Some(b"\0\0\0\0\x07\x02"), Some(&read), None, SHOWN_BYTES_MAX);
        assert_eq!((found.kind, found.text.as_str()), ("avro", "{\n  \"a\": 1\n}"));
        assert_eq!(Shown::line(Some(b"\0\0\0\0\x07\x02"), Some(&read)).text, "{\"a\":1}");
        let broken = decoding(Err("too short".to_owned()));
        let found = Shown::of(Some(b"\0\0\0\0\x07\x02"), Some(&broken), None, SHOWN_BYTES_MAX);
        assert_eq!((found.kind, found.problem.as_deref()), ("hex", Some("too short")));
    }

    #[test]
    fn what_is_cut_says_so() {
        let long = "é".repeat(SHOWN_BYTES_MAX);
        let found = shown(long.as_bytes());
        assert!(found.is_cut && found.text.len() <= SHOWN_BYTES_MAX && found.size == long.len() as u64);
        let line = Shown::line(Some(long.as_bytes()), None);
        assert!(line.is_cut && line.text.chars().count() <= LINE_CHARS);
    }

    #[test]
    fn a_line_keeps_the_white_space_of_a_text() {
        let line = |text: &str| Shown::line(Some(text.as_bytes()), None).pieces().remove(0).0;
        assert_eq!(line(" first  line\r\n\tsecond"), " first  line\r↵⇥second");
        assert_eq!(line("{\r\n  \"a\": \"b  c\"\r\n}"), "{ \"a\": \"b  c\" }");
    }

    #[test]
    fn deep_json_does_not_grow_with_the_square_of_its_size() {
        let json = format!("{}1{}", "[".repeat(100_000), "]".repeat(100_000));
        let found = Shown::of(Some(json.as_bytes()), None, None, usize::MAX);
        assert!(found.kind == "json" && found.text.len() < json.len() + 1_000);
        assert_eq!(found.text.replace([' ', '\n'], ""), json);
    }

    #[test]
    fn folds_are_balanced_and_keep_the_text() {
        let json = br#"{"a":[1,{"b":"["}],"c":{},"d":2}"#;
        for max in 1..80 {
            let found = Shown::of(Some(json), None, None, max);
            let tree = found.tree();
            let count = |has: fn(&&TreeLines) -> bool| tree.iter().filter(has).count();
            assert_eq!(count(|lines| lines.opens), count(|lines| lines.closes), "{max}");
            let texts: Vec<_> = tree.iter().map(|lines| lines.text.as_str()).collect();
            assert_eq!(texts.join("\n").trim_end(), found.text.trim_end());
        }
    }

    #[test]
    fn a_small_long_is_a_number_and_names_no_schema() {
        let found = shown(&7_i64.to_be_bytes());
        assert_eq!((found.integer, found.schema), (Some(7), None));
        assert_eq!(shown(&i64::MIN.to_be_bytes()).integer, Some(i64::MIN));
        assert_eq!((shown(&(-2_i32).to_be_bytes()).integer, shown(b"text").integer), (Some(-2), None));
    }
}
