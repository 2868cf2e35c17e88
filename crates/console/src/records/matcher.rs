//! Compares a key, a value or a header with the text that a user has typed.
//!
//! People type what they see, so a matcher tries each way in which a page displays the bytes: decoded by
//! their schema, with the escapes of JSON resolved, indented, as hex, or as an integer.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};
use serde_json::Value;

use crate::failure::Failure;
use crate::records::decode::{
    self, fixed_pattern, indented, is_json, one_line, unescaped, without_schema_id,
};
use crate::records::path::JsonPath;
use crate::schemas::Decoding;

/// The memory that a regular expression may take once compiled.
const REGEX_BYTES_MAX: usize = 1 << 20;
/// The most hits that are marked in one text. A list shows only its beginning.
const HIGHLIGHTS_MAX: usize = 1_000;

/// White space where a page adds it to JSON, in a text or in a regular expression.
static LAYOUT: LazyLock<regex::Regex> = LazyLock::new(|| fixed_pattern(r"[:,\[{](\s|\\[sn])|\s[\]}]"));
static HEX: LazyLock<regex::Regex> = LazyLock::new(|| fixed_pattern(r"^(?i)[0-9a-f]{2}( [0-9a-f]{2})+$"));
/// The code that a page draws for a character that cannot be seen.
static CODE: LazyLock<regex::Regex> = LazyLock::new(|| fixed_pattern(r"⟨U\+([0-9A-F]{4,5})⟩"));

#[derive(Clone, Debug)]
pub(crate) struct Matcher {
    test: Test,
    /// The same test for binary data, if the text spells bytes as a page does: `ff fe 00`.
    hex_test: Option<Test>,
    /// Whether the text may depend on the layout of JSON. Only then is it worth laying out every record.
    has_layout: bool,
}

#[derive(Clone, Debug)]
enum Test {
    Anything,
    Is(Vec<u8>),
    Matches(Regex),
    /// Holds if `accepted` is true for the result of comparing a text with `wanted`.
    Compares {
        wanted: String,
        accepted: fn(Ordering) -> bool,
    },
}

impl Matcher {
    pub(crate) fn anything() -> Self {
        Self { test: Test::Anything, hex_test: None, has_layout: false }
    }

    pub(crate) fn read(how: &str, text: &str) -> Result<Self, Failure> {
        let compares = |accepted| Test::Compares { wanted: text.trim().to_owned(), accepted };
        let hex = || HEX.is_match(text).then(|| text.split(' '));
        let (test, hex_test) = match how {
            "" | "contains" => {
                let pattern =
                    hex().map(|pairs| pairs.map(|pair| format!(r"(?-u:\x{pair})")).collect::<String>());
                (containing(text)?, pattern.as_deref().map(matching).transpose()?)
            }
            "is" => {
                let bytes = hex().and_then(|pairs| hex::decode(pairs.collect::<String>()).ok());
                (Test::Is(without_codes(text).into_bytes()), bytes.map(Test::Is))
            }
            "matches" => (matching(text)?, None),
            "below" => (compares(Ordering::is_lt), None),
            "at-most" => (compares(Ordering::is_le), None),
            "at-least" => (compares(Ordering::is_ge), None),
            "above" => (compares(Ordering::is_gt), None),
            _ => {
                let advice = "choose contains, lacks, is, is-not, matches, below, at-most, at-least, above, exists or missing";
                return Err(Failure::form("How", advice));
            }
        };
        Ok(Self { test, hex_test, has_layout: LAYOUT.is_match(text) })
    }

    /// The bytes, if only these match.
    pub(crate) fn whole(&self) -> Option<&[u8]> {
        if let Test::Is(whole) = &self.test { Some(whole) } else { None }
    }

    pub(crate) fn is_comparison(&self) -> bool {
        matches!(self.test, Test::Compares { .. })
    }

    pub(crate) fn takes_anything(&self) -> bool {
        matches!(self.test, Test::Anything)
    }

    /// The parts of a displayed text that are hits, given that [`Self::finds`] has found something in its bytes.
    pub(crate) fn highlights(&self, text: &str) -> Vec<Range<usize>> {
        let found = match &self.test {
            Test::Matches(regex) => {
                Vec::from_iter(regex.find_iter(text.as_bytes()).take(HIGHLIGHTS_MAX).map(|hit| hit.range()))
            }
            _ => Vec::new(),
        };
        // A pattern for bytes can match a part of a character.
        let is_text = |range: &Range<usize>| text.get(range.clone()).is_some_and(|hit| !hit.is_empty());
        let found = Vec::from_iter(found.into_iter().filter(is_text));
        if found.is_empty() { Vec::from_iter(Some(0..text.len())) } else { found }
    }

    /// Tests exactly these bytes.
    pub(crate) fn holds(&self, bytes: &[u8]) -> bool {
        self.test.holds(bytes)
    }

    /// Tests a key, a value or a header in each of its displayed forms. Null matches nothing.
    pub(crate) fn finds(&self, bytes: Option<&[u8]>, decoding: Option<&Decoding>) -> bool {
        let Some(bytes) = bytes else { return false };
        // The view "text" shows the raw bytes, so they are tested too. Comparisons skip this test, since raw
        // bytes have no meaningful order.
        if !self.is_comparison() && self.holds(bytes) {
            return true;
        }
        let decoded = Decoding::text(decoding);
        let Some(text) = decoded.or_else(|| decode::as_text(without_schema_id(bytes).1)) else {
            return self.hex_test.as_ref().is_some_and(|test| test.holds(bytes))
                || decode::integer(bytes).is_some_and(|number| self.holds(number.to_string().as_bytes()));
        };
        let is_string = decoded.is_some() && text.starts_with('"');
        if self.is_comparison() {
            return if is_string {
                self.finds_in_json(text, &JsonPath::default())
            } else {
                self.holds(text.as_bytes())
            };
        }
        (text.as_ptr() != bytes.as_ptr() && self.holds(text.as_bytes()))
            || (is_string && self.finds_in_json(text, &JsonPath::default()))
            || (self.finds_rewritten(text) && (decoded.is_some() || is_json(text)))
    }

    /// Tests the part of a JSON key or value at a path.
    pub(crate) fn finds_at(
        &self,
        bytes: Option<&[u8]>,
        decoding: Option<&Decoding>,
        path: &JsonPath,
    ) -> bool {
        let text = Decoding::text(decoding).or_else(|| str::from_utf8(without_schema_id(bytes?).1).ok());
        text.is_some_and(|text| self.finds_in_json(text, path))
    }

    /// Tests the forms that a page gives to `text` if it is JSON.
    fn finds_rewritten(&self, text: &str) -> bool {
        let resolved = unescaped(text);
        (resolved.len() != text.len() && self.holds(resolved.as_bytes()))
            || (self.has_layout
                && (self.holds(one_line(&resolved).as_bytes())
                    || self.holds(indented(text, usize::MAX).0.as_bytes())))
    }

    pub(crate) fn finds_in_json(&self, text: &str, path: &JsonPath) -> bool {
        // Unlike `from_slice`, this parser is not generic, so it is compiled with the library.
        let Ok(value) = text.parse::<Value>() else { return false };
        // Parsing rounds the numbers beyond 64 bits.
        let is_long = |number: f64| number.abs() >= 2_f64.powi(63);
        let is_hit = |found: &Value| match found {
            Value::String(text) => self.holds(text.as_bytes()),
            Value::Number(number) => {
                !number.as_f64().is_some_and(is_long) && self.holds_for_number(&number.to_string())
            }
            // Only texts and numbers have an order.
            other => !self.is_comparison() && self.holds(other.to_string().as_bytes()),
        };
        let is_long_hit =
            |written: &str| written.parse().is_ok_and(is_long) && self.holds_for_number(written);
        path.any(&value, &is_hit)
            || (path.any(&value, &|found| found.as_f64().is_some_and(is_long))
                && path.ranges(text).into_iter().any(|at| is_long_hit(&text[at])))
    }

    fn holds_for_number(&self, number: &str) -> bool {
        match &self.test {
            // Parsing has changed the spelling of numbers such as 2.50.
            Test::Is(wanted) => str::from_utf8(wanted)
                .is_ok_and(|wanted| order(number, wanted.trim()) == Some(Ordering::Equal)),
            Test::Compares { wanted, .. } => {
                wanted.parse::<f64>().is_ok_and(f64::is_finite) && self.holds(number.as_bytes())
            }
            _ => self.holds(number.as_bytes()),
        }
    }
}

impl Test {
    fn holds(&self, bytes: &[u8]) -> bool {
        match self {
            Self::Anything => true,
            Self::Is(whole) => bytes == whole,
            Self::Matches(regex) => regex.is_match(bytes),
            Self::Compares { wanted, accepted } => {
                str::from_utf8(bytes).ok().and_then(|text| order(text, wanted)).is_some_and(accepted)
            }
        }
    }
}

/// Compares as numbers if `wanted` is one, and otherwise as texts, which puts ISO dates in order too.
fn order(text: &str, wanted: &str) -> Option<Ordering> {
    let Some(number) = wanted.parse::<f64>().ok().filter(|number| number.is_finite()) else {
        return Some(text.cmp(wanted));
    };
    match (text.parse::<i128>(), wanted.parse::<i128>()) {
        // A float would round large ids.
        (Ok(whole), Ok(wanted)) => Some(whole.cmp(&wanted)),
        _ => text.parse::<f64>().ok()?.partial_cmp(&number),
    }
}

fn matching(pattern: &str) -> Result<Test, Failure> {
    RegexBuilder::new(pattern).size_limit(REGEX_BYTES_MAX).build().map(Test::Matches).map_err(|error| {
        // Only the last line has the reason. The others point at the place, which needs a fixed-width font.
        let message = error.to_string();
        let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
        Failure::form("Pattern", format!("it is no regular expression: {reason}"))
    })
}

/// Finds `text` in any case. The list of messages draws line ends and tabs as arrows.
fn containing(text: &str) -> Result<Test, Failure> {
    let pattern = regex::escape(&without_codes(text)).replace('↵', r"[↵\n]").replace('⇥', r"[⇥\t]");
    Regex::new(&format!("(?i){pattern}"))
        .map(Test::Matches)
        .map_err(|_| Failure::form("Pattern", "it is too long"))
}

fn without_codes(text: &str) -> String {
    let character = |found: &regex::Captures<'_>| {
        let character = u32::from_str_radix(&found[1], 16).ok().and_then(char::from_u32);
        character.map_or_else(|| found[0].to_owned(), String::from)
    };
    CODE.replace_all(text, character).into_owned()
}
