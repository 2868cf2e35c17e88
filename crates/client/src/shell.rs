//! Quotes names for the commands that the command line suggests and the console shows.

/// Returns `text` as one word of a shell command. Characters that cannot be seen are written as codes, in the
/// form `$'\x0a'` of Bash and Zsh, so that the word can be copied from a screen.
pub fn word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-:/@,=".contains(c);
    let is_visible = |c: char| c == ' ' || c.is_ascii_graphic() || c.is_alphanumeric();
    // Zsh expands a word that begins with an equals sign.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        return text.to_owned();
    }
    if text.chars().all(is_visible) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    let byte = |byte: u8| match byte {
        b' '..=b'~' if !b"\\'!".contains(&byte) => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    format!("$'{}'", text.bytes().map(byte).collect::<String>())
}

/// Like [`word`], for the last argument of a command, which must not be taken for an option.
pub fn quoted(text: &str) -> String {
    if text.starts_with('-') { format!("-- {}", word(text)) } else { word(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_word_in_a_command() {
        let quoted = ["billing-1", "a b", "it's; $(x)", "--all", "=ls", "", "a\n'\u{202e}"].map(quoted);
        let hidden = r"$'a\x0a\x27\xe2\x80\xae'";
        assert_eq!(quoted, ["billing-1", "'a b'", r"'it'\''s; $(x)'", "-- --all", "'=ls'", "''", hidden]);
    }
}
