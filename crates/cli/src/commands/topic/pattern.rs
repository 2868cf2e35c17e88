//! Selects topics by a pattern with wildcards.

use std::str::FromStr;

use regex_lite::Regex;

use crate::output::say;

/// Matches whole names: `*` stands for any text, and `?` for one character.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    text: String,
    regex: Regex,
}

impl FromStr for Pattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.is_empty()
            || !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-*?".contains(&byte))
        {
            return Err("write a topic name with * or ?, such as 'orders-*'; it is not a regular expression"
                .to_owned());
        }
        let regex = format!("^{}$", text.replace('.', "\\.").replace('?', ".").replace('*', ".*"));
        Ok(Self { text: text.to_owned(), regex: Regex::new(&regex).map_err(|error| error.to_string())? })
    }
}

impl Pattern {
    /// Keeps the topics that match, and says so if there is none.
    pub(super) fn retain<T>(&self, topics: &mut Vec<T>, name: impl Fn(&T) -> &str) {
        topics.retain(|topic| self.regex.is_match(name(topic)));
        if topics.is_empty() {
            say(&format!(
                "no topic matches {}; a pattern covers the whole name, and * stands for any text",
                self.text
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_whole_names() {
        let matching = |pattern: &str| {
            let mut names = vec!["orders", "orders.eu", "orders-us", "old-orders"];
            pattern.parse::<Pattern>().unwrap().retain(&mut names, |name| *name);
            names.join(" ")
        };
        assert_eq!(matching("orders"), "orders");
        assert_eq!(matching("orders.*"), "orders.eu");
        assert_eq!(matching("orders???"), "orders.eu orders-us");
        assert_eq!(matching("*orders"), "orders old-orders");
        for wrong in ["", "^orders", "a|b", "a,b"] {
            assert!(wrong.parse::<Pattern>().is_err(), "{wrong}");
        }
    }
}
