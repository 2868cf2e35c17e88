//! The filter of a record search.
//!
//! This crate is compiled without optimisation, so loops over the bytes of records are left to libraries.

use klamm_client::ConsumedRecord;
use regex::bytes::Regex;

use crate::failure::Failure;
use crate::records::decode::without_schema_id;
use crate::schemas::{Decoding, Decodings};

/// The memory that a regular expression may take once compiled.
const REGEX_BYTES_MAX: usize = 1 << 20;

/// The part of a record that is searched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    Any,
    Key,
    Value,
    Header,
    /// The part of a JSON value at this JSON pointer.
    Path(String),
}

/// What the part must be like.
#[derive(Clone, Debug)]
pub(crate) enum Condition {
    /// It exists.
    Any,
    Is(Vec<u8>),
    Matches(Regex),
}

/// A part and its condition.
#[derive(Clone, Debug)]
pub(crate) struct Filter {
    field: Field,
    condition: Condition,
}

impl Filter {
    /// From the fields of a form.
    pub(crate) fn read(field: &str, path: &str, how: &str, text: &str) -> Result<Self, Failure> {
        let field = match field {
            "" | "any" => Field::Any,
            "key" => Field::Key,
            "value" => Field::Value,
            "header" => Field::Header,
            "path" => Field::Path(pointer(path).ok_or_else(|| {
                Failure::form("JSON path", "write it as customer.id, items[0].price or /customer/id")
            })?),
            _ => return Err(Failure::form("Search in", "choose any, key, value, header or path")),
        };
        let condition = match how {
            _ if text.is_empty() => Condition::Any,
            "" | "contains" => Condition::Matches(containing(text)?),
            "is" => Condition::Is(text.as_bytes().to_vec()),
            "matches" => Condition::Matches(regex(text)?),
            _ => return Err(Failure::form("How", "choose contains, is or matches")),
        };
        Ok(Self { field, condition })
    }

    /// Whether there is anything to search for.
    pub(crate) fn is_search(&self) -> bool {
        !matches!(self.condition, Condition::Any) || matches!(self.field, Field::Path(_))
    }

    /// The key, if the search is for an exact key. Its records are in one partition.
    pub(crate) fn whole_key(&self) -> Option<&[u8]> {
        match (&self.field, &self.condition) {
            (Field::Key, Condition::Is(key)) => Some(key),
            _ => None,
        }
    }

    pub(crate) fn takes(&self, record: &ConsumedRecord, decodings: &Decodings) -> bool {
        if !self.is_search() {
            return true;
        }
        let key = || self.takes_part(record.key.as_deref(), decodings.key.as_ref());
        let value = || self.takes_part(record.value.as_deref(), decodings.value.as_ref());
        let header = || {
            let mut headers = record.headers.iter();
            headers.any(|(name, value)| {
                self.condition.holds(name)
                    || value.as_deref().is_some_and(|value| self.condition.holds(value))
            })
        };
        match &self.field {
            Field::Any => key() || value() || header(),
            Field::Key => key(),
            Field::Value => value(),
            Field::Header => header(),
            Field::Path(pointer) => {
                let json = json(decodings.value.as_ref());
                let text = json.or_else(|| record.value.as_deref().map(|value| without_schema_id(value).1));
                text.is_some_and(|text| self.takes_json(text, pointer))
            }
        }
    }

    /// Either the bytes as they are, or the text that their schema gives.
    fn takes_part(&self, bytes: Option<&[u8]>, decoding: Option<&Decoding>) -> bool {
        bytes.is_some_and(|bytes| self.condition.holds(bytes))
            || json(decoding).is_some_and(|text| self.condition.holds(text))
    }

    fn takes_json(&self, text: &[u8], pointer: &str) -> bool {
        // Unlike `from_slice`, this parser is not generic, so it is compiled with the library.
        let Ok(Ok(value)) = str::from_utf8(text).map(str::parse::<serde_json::Value>) else { return false };
        value.pointer(pointer).is_some_and(|found| match found {
            serde_json::Value::String(text) => self.condition.holds(text.as_bytes()),
            // Parsing has changed the spelling of numbers such as 2.50.
            serde_json::Value::Number(number) if self.condition.is_number(number) => true,
            other => self.condition.holds(other.to_string().as_bytes()),
        })
    }
}

impl Condition {
    fn is_number(&self, number: &serde_json::Number) -> bool {
        let Self::Is(text) = self else { return false };
        serde_json::from_slice::<serde_json::Number>(text).is_ok_and(|wanted| wanted == *number)
    }

    fn holds(&self, bytes: &[u8]) -> bool {
        match self {
            Self::Any => true,
            Self::Is(whole) => bytes == whole,
            Self::Matches(regex) => regex.is_match(bytes),
        }
    }
}

fn json(decoding: Option<&Decoding>) -> Option<&[u8]> {
    decoding.and_then(|decoding| decoding.json.as_deref().ok()).map(str::as_bytes)
}

fn regex(text: &str) -> Result<Regex, Failure> {
    let built = regex::bytes::RegexBuilder::new(text).size_limit(REGEX_BYTES_MAX).build();
    built.map_err(|error| {
        // The other lines show the place in a text of fixed width.
        let message = error.to_string();
        let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
        Failure::form("Pattern", format!("it is no regular expression: {reason}"))
    })
}

/// An expression that finds `text`, in any case of ASCII letters.
fn containing(text: &str) -> Result<Regex, Failure> {
    let escaped: String = text.bytes().map(|byte| format!(r"\x{byte:02x}")).collect();
    Regex::new(&format!("(?i-u){escaped}")).map_err(|_| Failure::form("Pattern", "it is too long"))
}

/// `$.items[0].price`, `items[0].price` and `/items/0/price` as a JSON pointer.
fn pointer(path: &str) -> Option<String> {
    let path = path.trim();
    if path.starts_with('/') {
        return Some(path.to_owned());
    }
    let path = path.strip_prefix('$').unwrap_or(path);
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
mod tests {
    use super::*;

    fn takes(how: &str, text: &str, bytes: &[u8]) -> bool {
        Filter::read("any", "", how, text).unwrap().condition.holds(bytes)
    }

    #[test]
    fn a_part_is_found_whatever_its_case() {
        let contains = |bytes: &[u8], text| takes("contains", text, bytes);
        assert!(contains(b"The Order", "order") && contains(b"x", "") && contains(b"\xffab", "AB"));
        assert!(!contains(b"or", "order") && !contains(b"", "o") && !contains(b"ordeR", "orders"));
        assert!(contains(b"a.(b", ".(") && !contains(b"ab", "."));
        assert!(contains("KÄSE".as_bytes(), "kÄse") && !contains("KÄSE".as_bytes(), "käse"));
    }

    #[test]
    fn texts_are_compared_as_the_form_says() {
        assert!(takes("contains", "rde", b"ORDER") && !takes("is", "rde", b"order"));
        assert!(takes("is", "order", b"order") && takes("matches", r"^o\w+r$", b"order"));
        let error = Filter::read("any", "", "matches", "(").unwrap_err().to_string();
        assert!(error.starts_with("Pattern: it is no regular expression"), "{error}");
        assert!(Filter::read("any", "", "matches", r"(\w{1000}){1000}").is_err(), "too large");
    }

    #[test]
    fn paths_are_written_in_three_ways() {
        for path in ["$.items[0].price", "items[0].price", "/items/0/price", "$['items'][0].price"] {
            assert_eq!(pointer(path).as_deref(), Some("/items/0/price"), "{path}");
        }
        assert_eq!((pointer("$"), pointer(""), pointer("a[0")), (None, None, None));
        let filter = Filter::read("path", "items[0].id", "is", "9007199254740993").unwrap();
        assert!(filter.takes_json(br#"{"items":[{"id":9007199254740993}]}"#, "/items/0/id"));
        assert!(!filter.takes_json(br#"{"items":[]}"#, "/items/0/id") && !filter.takes_json(b"{", "/items"));
        let filter = Filter::read("path", "price", "is", "2.50").unwrap();
        assert!(filter.takes_json(br#"{"price":2.50}"#, "/price"));
        assert!(!filter.takes_json(br#"{"price":2.51}"#, "/price"));
    }
}
