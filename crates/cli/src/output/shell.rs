//! Quotes names for the commands that a message suggests.

/// Returns `text` as one word of a shell command, and not an option.
pub(crate) fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-:/@".contains(c);
    let word = if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    };
    if text.starts_with('-') { format!("-- {word}") } else { word }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_word_in_a_command() {
        let quoted = ["billing-1", "a b", "it's; $(x)", "--all"].map(quoted);
        assert_eq!(quoted, ["billing-1", "'a b'", r"'it'\''s; $(x)'", "-- --all"]);
    }
}
