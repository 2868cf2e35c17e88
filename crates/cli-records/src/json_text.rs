//! Compares JSON as text, because parsing rounds long numbers.

use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

/// Deeper values are compared byte by byte.
const DEPTH_MAX: usize = 128;

/// Skips a delimiter, and returns the value after it, its text, and the rest.
fn next<T: DeserializeOwned>(text: &[u8]) -> Option<(T, &[u8], &[u8])> {
    let text = text.trim_ascii_start().get(1..)?.trim_ascii_start();
    let mut values = serde_json::Deserializer::from_slice(text).into_iter();
    let value = values.next()?.ok()?;
    let (written, rest) = text.split_at_checked(values.byte_offset())?;
    Some((value, written, rest))
}

/// The name and the text of each member, if `json` is a non-empty object.
pub(crate) fn members(json: &[u8]) -> Option<Vec<(String, &[u8])>> {
    let mut rest = Some(json.trim_ascii()).filter(|json| json.starts_with(b"{"))?;
    let mut members = Vec::new();
    while rest.trim_ascii() != b"}" {
        let (name, _, after_name) = next::<String>(rest)?;
        let (IgnoredAny, written, after_value) = next(after_name)?;
        members.push((name, written));
        rest = after_value;
    }
    Some(members)
}

/// The text of each item, if `json` is a non-empty array.
fn items(json: &[u8]) -> Option<Vec<&[u8]>> {
    let mut rest = Some(json.trim_ascii()).filter(|json| json.starts_with(b"["))?;
    let mut items = Vec::new();
    while rest.trim_ascii() != b"]" {
        let (IgnoredAny, written, after) = next(rest)?;
        items.push(written);
        rest = after;
    }
    Some(items)
}

/// The nearest double of a number, and its significant digits.
fn number(json: &[u8]) -> Option<(f64, String)> {
    let text = str::from_utf8(json).ok()?.trim();
    Some((text.parse().ok()?, digits(text)))
}

fn digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
}

/// Returns `edited` with the text of `original` wherever a tool such as `jq` has only reformatted or rounded
/// it. Without a real edit, the result is exactly `original`. Sets `rounded` if a number may have been rounded.
pub(crate) fn merge(edited: &[u8], original: &[u8], rounded: &mut bool) -> Vec<u8> {
    merge_at(0, edited, original, rounded)
}

fn merge_at(depth: usize, edited: &[u8], original: &[u8], rounded: &mut bool) -> Vec<u8> {
    if edited == original || depth > DEPTH_MAX {
        return edited.to_vec();
    }
    let mut are_children_same = true;
    let mut child = |new: &[u8], old: Option<&&[u8]>| {
        let old = old.copied().unwrap_or_default();
        let merged = merge_at(depth + 1, new, old, rounded);
        are_children_same &= merged == old;
        merged
    };
    let (is_same, merged) = if let Some((new, old)) = members(edited).zip(members(original)) {
        let old = BTreeMap::from_iter(old);
        let parts = Vec::from_iter(new.iter().map(|(name, text)| {
            [format!("{}:", Value::from(name.as_str())).into_bytes(), child(text, old.get(name))].concat()
        }));
        (are_children_same && new.len() == old.len(), [b"{", &parts.join(&b',')[..], b"}"].concat())
    } else if let Some((new, old)) = items(edited).zip(items(original)) {
        // After an insertion or a removal, an index means another item.
        let old_at = |at| old.get(at).filter(|_| new.len() == old.len());
        let parts = Vec::from_iter(new.iter().enumerate().map(|(at, text)| child(text, old_at(at))));
        let has_long_number = || original.split(|byte| !byte.is_ascii_digit()).any(|run| run.len() > 15);
        *rounded |= new.len() != old.len() && has_long_number();
        (are_children_same && new.len() == old.len(), [b"[", &parts.join(&b',')[..], b"]"].concat())
    } else {
        (is_same_scalar(edited, original, rounded), edited.to_vec())
    };
    if is_same { original.to_vec() } else { merged }
}

fn is_same_scalar(edited: &[u8], original: &[u8], rounded: &mut bool) -> bool {
    let Some(((new, new_digits), (old, old_digits))) = number(edited).zip(number(original)) else {
        let parse = |json| serde_json::from_slice::<Value>(json).ok();
        return parse(edited).is_some_and(|new| Some(new) == parse(original));
    };
    if new.to_bits() != old.to_bits() {
        return false;
    }
    let is_rounded = new_digits != old_digits && new_digits == digits(&format!("{old:e}"));
    *rounded |= is_rounded;
    is_rounded || new_digits == old_digits
}
