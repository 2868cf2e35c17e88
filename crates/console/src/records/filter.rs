//! The filter of a record search: conditions on the key, the value, the headers and the time of a record.
//!
//! A condition looks at a record as the pages display it. This crate is compiled without optimisation, so
//! loops over the bytes of records are left to libraries.

use klamm_client::{ConsumedRecord, Isolation};
use klamm_types::Timestamp;

use crate::failure::Failure;
use crate::html::text;
use crate::records::matcher::Matcher;
use crate::schemas::Decodings;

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
    /// The part of a JSON key at this JSON pointer.
    KeyPath(String),
    ValuePath(String),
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
}

impl Field {
    fn read(field: &str, path: &str) -> Result<Self, Failure> {
        let pointer = || {
            let advice = "write it as customer.id, items[0].price or /customer/id, without wildcards";
            pointer(path).ok_or_else(|| Failure::form("Field name", advice))
        };
        Ok(match field {
            "" | "any" => Self::Any,
            "key" => Self::Key,
            "value" => Self::Value,
            "header" => Self::Headers,
            "named-header" if path.is_empty() => return Err(Failure::form("Header name", "write one")),
            "named-header" => Self::Header(path.to_owned()),
            "key-path" => Self::KeyPath(pointer()?),
            "path" => Self::ValuePath(pointer()?),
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
            // A name alone finds the records that have this field or header.
            (Field::Header(_) | Field::KeyPath(_) | Field::ValuePath(_), "" | "contains") => {
                Matcher::anything()
            }
            (_, "" | "contains") if !is_negated => return Ok(None),
            // Any part but the time can be empty.
            (_, "is") if field != Field::Time => Matcher::read(how, "")?,
            _ => return Err(Failure::form("Text", "write what to compare with, or remove the condition")),
        };
        if field != Field::Time && matcher.is_comparison() && is_misspelt_number(written.text.trim()) {
            return Err(Failure::form("Text", "write a number with a point and without spaces, as 1299.50"));
        }
        if field == Field::Time && matcher.is_comparison() {
            let time = text::read_time(&written.text, text::now());
            let time = time.ok_or_else(|| Failure::form("Time", text::TIME_ADVICE))?;
            since = matches!(how, "at-least" | "above").then_some(time);
            matcher = Matcher::read(how, &time.0.to_string())?;
        }
        Ok(Some(Self { field, matcher, is_negated, since }))
    }

    fn finds(&self, record: &ConsumedRecord, decodings: &Decodings) -> bool {
        let matcher = &self.matcher;
        let key = || matcher.finds(record.key.as_deref(), decodings.key.as_ref());
        let value = || matcher.finds(record.value.as_deref(), decodings.value.as_ref());
        let mut headers = record.headers.iter();
        let mut header = || {
            headers
                .any(|(name, value)| matcher.finds(Some(name), None) || matcher.finds(value.as_deref(), None))
        };
        match &self.field {
            Field::Any => key() || value() || header(),
            Field::Key => key(),
            Field::Value => value(),
            Field::Headers => header(),
            Field::Header(wanted) => record.headers.iter().any(|(name, value)| {
                name == wanted.as_bytes() && matcher.finds(Some(value.as_deref().unwrap_or_default()), None)
            }),
            Field::KeyPath(pointer) => {
                matcher.finds_at(record.key.as_deref(), decodings.key.as_ref(), pointer)
            }
            Field::ValuePath(pointer) => {
                matcher.finds_at(record.value.as_deref(), decodings.value.as_ref(), pointer)
            }
            Field::Time if matcher.is_comparison() => {
                matcher.holds(record.timestamp.0.to_string().as_bytes())
            }
            Field::Time => matcher.holds(text::time(record.timestamp).as_bytes()),
        }
    }
}

/// Whether a text such as `299,50` or `1 200` is meant as a number. It would be compared as a text.
fn is_misspelt_number(text: &str) -> bool {
    let digits = text.trim_start_matches(['-', '+']);
    digits.contains([',', ' ', '\''])
        && digits.starts_with(|c: char| c.is_ascii_digit())
        && digits.chars().all(|c| c.is_ascii_digit() || matches!(c, ',' | '.' | ' ' | '\''))
}

/// `$.items[0].price`, `items[0].price` and `/items/0/price` as a JSON pointer.
fn pointer(path: &str) -> Option<String> {
    let path = path.trim();
    if path.starts_with('/') {
        return Some(path.to_owned());
    }
    let path = path.strip_prefix('$').unwrap_or(path);
    // The wildcards, filters and slices of JSONPath would be taken for names that no record has.
    let is_index = |rest: &str| {
        let index = rest.split(']').next().unwrap_or_default();
        index.starts_with(['\'', '"']) || index.parse::<usize>().is_ok()
    };
    if path.contains("..")
        || path.split('.').any(|step| step == "*")
        || !path.split('[').skip(1).all(is_index)
    {
        return None;
    }
    let mut pointer = String::new();
    for step in path.split('.').filter(|step| !step.is_empty()) {
        let (name, indexes) = step.split_once('[').map_or((step, None), |(name, rest)| (name, Some(rest)));
        let names = Some(name).filter(|name| !name.is_empty());
        let indexes = indexes.map(|rest| rest.strip_suffix(']')).into_iter().flatten();
        let indexes = indexes.flat_map(|rest| rest.split("][")).map(|index| index.trim_matches(['\'', '"']));
        for part in names.into_iter().chain(indexes) {
            pointer.push('/');
            pointer.push_str(&part.replace('~', "~0").replace('/', "~1"));
        }
    }
    (!pointer.is_empty() && path.matches('[').count() == path.matches(']').count()).then_some(pointer)
}

#[cfg(test)]
#[path = "filter_test.rs"]
mod tests;
