//! `name=value`, in arguments.

use std::path::Path;

use crate::exit::Failure;
use crate::session::properties::read_file;

/// The properties of a file, followed by those of the arguments, which take precedence.
pub(super) fn with_file(
    file: Option<&Path>,
    arguments: &[(String, String)],
) -> Result<Vec<(String, String)>, Failure> {
    let mut properties = file.map(read_file).transpose()?.unwrap_or_default();
    properties.extend_from_slice(arguments);
    Ok(properties)
}

/// Reads one argument.
pub(super) fn property(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    if name.trim().is_empty() {
        Err("must be name=value".to_owned())
    } else {
        Ok((name.trim().to_owned(), value.to_owned()))
    }
}

/// The last value that was given for a name.
pub(super) fn value<'a>(properties: &'a [(String, String)], name: &str) -> Option<&'a str> {
    properties.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.as_str())
}

/// Warns of the properties of a formatter or a reader that are not `known` to it.
pub(super) fn warn_of_unknown(properties: &[(String, String)], known: &[&str]) {
    let names = properties.iter().map(|(name, _)| name.as_str());
    let unknown: Vec<_> = names.filter(|name| !known.contains(name)).collect();
    if !unknown.is_empty() {
        super::warn(&format!(
            "WARN these input or output properties have no effect here: {}",
            unknown.join(", ")
        ));
    }
}

/// Reads `a=b,c=[d,e]`: brackets hold a list together.
pub(super) fn settings(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut items = vec![String::new()];
    let mut depth = 0_usize;
    for c in text.chars() {
        match c {
            '[' => depth += 1,
            ']' => depth = depth.saturating_sub(1),
            ',' if depth == 0 => items.push(String::new()),
            c => items.last_mut().into_iter().for_each(|item| item.push(c)),
        }
    }
    let pair = |item: &String| {
        let (name, value) = item.split_once('=').ok_or_else(|| format!("{item:?} is not name=value"))?;
        Ok((name.trim().to_owned(), value.trim().to_owned()))
    };
    items.iter().filter(|item| !item.trim().is_empty()).map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_stand_in_brackets() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let read = settings("retention.ms=1, cleanup.policy=[compact,delete],x=").unwrap();
        assert_eq!(
            read,
            [pair("retention.ms", "1"), pair("cleanup.policy", "compact,delete"), pair("x", "")]
        );
        assert!(settings("retention.ms").is_err());
    }
}
