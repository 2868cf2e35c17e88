//! The filter of a record search: conditions on the key, the value, the headers and the time of a record.
//!
//! A condition looks at a record as the pages display it. This crate is compiled without optimisation, so
//! loops over the bytes of records are left to libraries.

use std::ops::Range;
use std::sync::LazyLock;

use klamm_client::{ConsumedRecord, Isolation, time};
use klamm_schema::{Header, RecordPart};
use klamm_types::Timestamp;

use crate::failure::Failure;
use crate::html::text;
use crate::records::decode::fixed_pattern;
use crate::records::matcher::Matcher;
use crate::records::path::{JsonPath, PATH_ADVICE};
use crate::schemas::{Decoding, Decodings};

/// The most conditions of one search. Each may parse every record.
pub(crate) const CONDITIONS_MAX: usize = 10;

/// A condition as the form and the address have it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WrittenCondition {
    pub(crate) field: String,
    /// The place in JSON, or the name of a header, for the fields that need one.
    pub(crate) path: String,
    pub(crate) how: String,
    pub(crate) text: String,
}

/// The part of a record that is searched.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Field {
    /// The key, the value or a header.
    Any,
    Key,
    Value,
    /// The name or the value of any header.
    Headers,
    /// The value of the headers with this name.
    Header(String),
    /// The part of a JSON key at this path.
    KeyPath(JsonPath),
    ValuePath(JsonPath),
    Time,
}

#[derive(Clone, Debug)]
struct Condition {
    field: Field,
    matcher: Matcher,
    /// Whether the condition holds for the records in which the matcher finds nothing.
    is_negated: bool,
    /// A time before which the condition holds for no record.
    since: Option<Timestamp>,
}

/// The default takes every record.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    conditions: Vec<Condition>,
    /// Whether one condition is enough.
    takes_any: bool,
    /// Whether the records of aborted and open transactions are read.
    pub(crate) isolation: Isolation,
}

impl Filter {
    /// Reads the conditions of a form, and skips the blank ones.
    pub(crate) fn read(written: &[WrittenCondition], takes_any: bool) -> Result<Self, Failure> {
        if written.len() > CONDITIONS_MAX {
            return Err(Failure::form("Conditions", format!("use at most {CONDITIONS_MAX}")));
        }
        let conditions = written.iter().filter_map(|one| Condition::read(one).transpose());
        let conditions = conditions.collect::<Result<Vec<_>, _>>()?;
        Ok(Self { takes_any: takes_any && conditions.len() > 1, conditions, isolation: Isolation::default() })
    }

    /// Whether there is anything to search for.
    pub(crate) fn is_search(&self) -> bool {
        !self.conditions.is_empty()
    }

    /// The key, if the search is for an exact key. Its records are in one partition.
    pub(crate) fn whole_key(&self) -> Option<&[u8]> {
        self.required().filter(|one| one.field == Field::Key).find_map(|one| one.matcher.whole())
    }

    /// A time before which no record matches, so that older ones need not be read.
    pub(crate) fn since(&self) -> Option<Timestamp> {
        self.required().filter_map(|one| one.since).max()
    }

    /// The conditions whose matcher must find something in every hit.
    fn required(&self) -> impl Iterator<Item = &Condition> {
        self.conditions.iter().filter(|one| !self.takes_any && !one.is_negated)
    }

    pub(crate) fn takes(&self, record: &ConsumedRecord, decodings: &Decodings) -> bool {
        let holds = |one: &Condition| one.finds(record, decodings) != one.is_negated;
        if self.takes_any { self.conditions.iter().any(holds) } else { self.conditions.iter().all(holds) }
    }

    /// Whether a condition looks at the time as text, which is in UTC whatever the browser shows.
    pub(crate) fn reads_time_as_text(&self) -> bool {
        self.conditions.iter().any(|one| one.field == Field::Time && !one.matcher.is_comparison())
    }

    /// The hits in `text`, which displays the key or the value of a record. They may overlap.
    pub(crate) fn highlights(
        &self,
        part: RecordPart,
        bytes: Option<&[u8]>,
        decoding: Option<&Decoding>,
        text: &str,
    ) -> Vec<Range<usize>> {
        let mut highlights = Vec::new();
        for Condition { field, matcher, .. } in self.conditions.iter().filter(|one| !one.is_negated) {
            match (field, part) {
                (Field::Any, _) | (Field::Key, RecordPart::Key) | (Field::Value, RecordPart::Value)
                    if !matcher.takes_anything() && matcher.finds(bytes, decoding) =>
                {
                    highlights.extend(matcher.highlights(text));
                }
                (Field::KeyPath(path), RecordPart::Key) | (Field::ValuePath(path), RecordPart::Value) => {
                    let is_hit =
                        |at: &Range<usize>| matcher.finds_in_json(&text[at.clone()], &JsonPath::default());
                    for at in path.ranges(text).into_iter().filter(is_hit) {
                        let inside = matcher.highlights(&text[at.clone()]).into_iter();
                        highlights.extend(inside.map(|hit| at.start + hit.start..at.start + hit.end));
                    }
                }
                _ => {}
            }
        }
        highlights
    }

    /// Whether a condition has found something in this header.
    pub(crate) fn highlights_header(&self, header: &Header) -> bool {
        self.conditions.iter().any(|one| !one.is_negated && one.finds_in_header(header))
    }
}

impl Field {
    fn read(field: &str, path: &str) -> Result<Self, Failure> {
        let json_path = || JsonPath::read(path).ok_or_else(|| Failure::form("Field name", PATH_ADVICE));
        Ok(match field {
            "" | "any" => Self::Any,
            "key" => Self::Key,
            "value" => Self::Value,
            "header" => Self::Headers,
            "named-header" if path.is_empty() => return Err(Failure::form("Header name", "write one")),
            "named-header" => Self::Header(path.to_owned()),
            "key-path" => Self::KeyPath(json_path()?),
            "path" => Self::ValuePath(json_path()?),
            "time" => Self::Time,
            _ => {
                let advice = "choose any, key, value, header, named-header, key-path, path or time";
                return Err(Failure::form("Search in", advice));
            }
        })
    }
}

impl Condition {
    /// Returns `None` for a row of the form that was left blank.
    fn read(written: &WrittenCondition) -> Result<Option<Self>, Failure> {
        let field = Field::read(&written.field, &written.path)?;
        let (how, is_negated) = match written.how.as_str() {
            "lacks" => ("contains", true),
            "is-not" => ("is", true),
            "missing" => ("exists", true),
            how => (how, false),
        };
        let mut since = None;
        let mut matcher = match (&field, how) {
            (_, "exists") => Matcher::anything(),
            _ if !written.text.is_empty() => Matcher::read(how, &written.text)?,
            // Any part but the time can be empty.
            (_, "is") if field != Field::Time => Matcher::read(how, "")?,
            // A name alone finds the records that have this field or header.
            (Field::Header(_) | Field::KeyPath(_) | Field::ValuePath(_), _) => Matcher::anything(),
            _ => return Ok(None),
        };
        if field != Field::Time && matcher.is_comparison() && is_misspelt_number(written.text.trim()) {
            return Err(Failure::form(
                "Text",
                "write a number as 1299.50, without spaces or units, and a date as 2026-06-01",
            ));
        }
        if field == Field::Time && matcher.is_comparison() {
            let time = time::read(&written.text, text::now());
            let time = time.ok_or_else(|| Failure::form("Time", time::ADVICE))?;
            since = matches!(how, "at-least" | "above").then_some(time);
            matcher = Matcher::read(how, &time.0.to_string())?;
        }
        Ok(Some(Self { field, matcher, is_negated, since }))
    }

    fn finds(&self, record: &ConsumedRecord, decodings: &Decodings) -> bool {
        let matcher = &self.matcher;
        let key = || matcher.finds(record.key.as_deref(), decodings.key.as_ref());
        let value = || matcher.finds(record.value.as_deref(), decodings.value.as_ref());
        let header = || record.headers.iter().any(|header| self.finds_in_header(header));
        match &self.field {
            Field::Any => key() || value() || header(),
            Field::Key => key(),
            Field::Value => value(),
            Field::Headers | Field::Header(_) => header(),
            Field::KeyPath(path) => matcher.finds_at(record.key.as_deref(), decodings.key.as_ref(), path),
            Field::ValuePath(path) => {
                matcher.finds_at(record.value.as_deref(), decodings.value.as_ref(), path)
            }
            Field::Time if matcher.is_comparison() => {
                matcher.holds(record.timestamp.0.to_string().as_bytes())
            }
            Field::Time => matcher.holds(text::time(record.timestamp).as_bytes()),
        }
    }

    fn finds_in_header(&self, (name, value): &Header) -> bool {
        let in_value = || self.matcher.finds(value.as_deref(), None);
        match &self.field {
            Field::Any | Field::Headers => self.matcher.finds(Some(name), None) || in_value(),
            Field::Header(wanted) => {
                name == wanted.as_bytes() && (self.matcher.takes_anything() || in_value())
            }
            _ => false,
        }
    }
}

/// Whether a text such as `299,50`, `70 EUR` or `01.06.2026` is meant as a number or a date. It would be compared as a
/// text, which is right only for words, hexadecimal ids, and dates and times as ISO 8601 writes them.
fn is_misspelt_number(text: &str) -> bool {
    static AS_TEXT: LazyLock<regex::Regex> =
        LazyLock::new(|| fixed_pattern(r"^(\pL|\D*$|\d{4}-\d\d|\d\d:\d\d|\d[\d-]*[a-fA-F][[:xdigit:]-]*$)"));
    text.parse::<f64>().is_err() && !AS_TEXT.is_match(text)
}

#[cfg(test)]
#[path = "filter_test.rs"]
mod tests;
