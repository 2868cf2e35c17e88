//! The format of `.properties` files, as Java reads it.

/// One property and the line that it starts on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Property {
    /// The name, unescaped.
    pub name: String,
    /// The value, unescaped; may be empty.
    pub value: String,
    /// The line, from 1.
    pub line: usize,
}

/// A text that is not in the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PropertiesError {
    /// `\u` without four hexadecimal digits, or digits that are no character.
    #[error("line {line}: \\u must be followed by four hexadecimal digits that name a character")]
    BadEscape {
        /// The line, from 1.
        line: usize,
    },
    /// A line with a value and no name.
    #[error("line {line}: there is no name before the value")]
    NoName {
        /// The line, from 1.
        line: usize,
    },
}

/// Reads all properties in the order of the text. If a name occurs twice, the last value applies.
///
/// Lines that start with `#` or `!` are comments, a backslash at the end of a line continues it, `=`, `:` or blanks
/// end the name.
///
/// # Errors
/// The first malformed line.
pub fn read_properties(text: &str) -> Result<Vec<Property>, PropertiesError> {
    let mut properties = Vec::new();
    // A line ends as on Unix, Windows or old Macs; one file may have several kinds, after edits on several systems.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = text.lines().enumerate().map(|(at, line)| (at + 1, line.trim_start()));
    while let Some((line, start)) = lines.next() {
        if start.is_empty() || start.starts_with(['#', '!']) {
            continue;
        }
        let mut logical = start.to_owned();
        while ends_in_continuation(&logical) {
            logical.pop();
            let Some((_, next)) = lines.next() else { break };
            logical.push_str(next);
        }
        properties.push(read_line(&logical, line)?);
    }
    Ok(properties)
}

fn ends_in_continuation(line: &str) -> bool {
    line.bytes().rev().take_while(|b| *b == b'\\').count() % 2 == 1
}

fn read_line(text: &str, line: usize) -> Result<Property, PropertiesError> {
    let is_blank = char::is_whitespace;
    let mut escaped = false;
    let end = text.find(|c: char| {
        let ends = !escaped && (is_blank(c) || matches!(c, '=' | ':'));
        escaped = c == '\\' && !escaped;
        ends
    });
    let (name, rest) = text.split_at_checked(end.unwrap_or(text.len())).unwrap_or((text, ""));
    let rest = rest.trim_start_matches(is_blank);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(is_blank);
    if name.is_empty() {
        return Err(PropertiesError::NoName { line });
    }
    Ok(Property { name: unescape(name, line)?, value: unescape(value, line)?, line })
}

/// A value with its escapes resolved, as if it stood in a file. `None` if an escape is malformed.
pub fn unescape_value(text: &str) -> Option<String> {
    unescape(text, 1).ok()
}

fn unescape(text: &str, line: usize) -> Result<String, PropertiesError> {
    let bad_escape = PropertiesError::BadEscape { line };
    // Java's escapes are UTF-16, so some characters take two.
    let mut units = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(mut c) = chars.next() {
        if c == '\\' {
            c = match chars.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some('u') => {
                    let unit = hex::FromHex::from_hex(chars.by_ref().take(4).collect::<String>());
                    units.push(u16::from_be_bytes(unit.map_err(|_| bad_escape)?));
                    continue;
                }
                Some(other) => other,
                None => break,
            };
        }
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).map_err(|_| bad_escape)
}

/// Any text as the value of a property. It is ASCII, which Java reads in the same way.
pub fn escape_value(text: &str) -> String {
    let escape = |(at, unit): (usize, u16)| match u8::try_from(unit) {
        Ok(b'\\') => r"\\".to_owned(),
        Ok(byte @ b' '..=b'~') if byte != b' ' || at > 0 => char::from(byte).to_string(),
        _ => format!("\\u{unit:04X}"),
    };
    text.encode_utf16().enumerate().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<(String, String, usize)> {
        let properties = read_properties(text).unwrap();
        properties.into_iter().map(|p| (p.name, p.value, p.line)).collect()
    }

    fn one(name: &str, value: &str, line: usize) -> (String, String, usize) {
        (name.to_owned(), value.to_owned(), line)
    }

    #[test]
    fn names_end_at_the_first_separator() {
        assert_eq!(read("a=b"), [one("a", "b", 1)]);
        assert_eq!(read("a = b=c"), [one("a", "b=c", 1)]);
        assert_eq!(read("a: b"), [one("a", "b", 1)]);
        assert_eq!(read("a b c"), [one("a", "b c", 1)]);
        assert_eq!(read("a"), [one("a", "", 1)]);
        assert_eq!(read("a\\=b=c"), [one("a=b", "c", 1)]);
        assert_eq!(read("  a=b  "), [one("a", "b  ", 1)]);
    }

    #[test]
    fn comments_and_continuations() {
        let text = "# one\n! two\n\nlisteners=A://:1,\\\n    B://:2\r\nlast=1\\\\\nnext=2\nend=x\\";
        let expected = [
            one("listeners", "A://:1,B://:2", 4),
            one("last", "1\\", 6),
            one("next", "2", 7),
            one("end", "x", 8),
        ];
        assert_eq!(read(text), expected);
    }

    #[test]
    fn lines_end_as_on_any_system() {
        let expected = [one("a", "1", 1), one("b", "2", 3), one("c", "3", 4)];
        for end in ["\n", "\r\n", "\r"] {
            assert_eq!(read(&["a=1", " ", "b=2", "c=3", ""].join(end)), expected, "{end:?}");
        }
        assert_eq!(read("a=1\r\n\nb=2\rc=3"), expected);
        // Text copied from web pages may contain non-breaking spaces.
        assert_eq!(read("a\u{a0}=\u{a0}1"), [one("a", "1", 1)]);
    }

    #[test]
    fn escapes_are_undone_or_refused() {
        assert_eq!(read("a=\\u0041\\t\\n\\q"), [one("a", "A\t\nq", 1)]);
        for bad in ["a=\\u12", "a=\\uzzzz", "x=1\na=\\ud800", "a=\\u+041"] {
            assert!(matches!(read_properties(bad), Err(PropertiesError::BadEscape { .. })), "{bad}");
        }
        assert_eq!(read_properties("b=1\n=a"), Err(PropertiesError::NoName { line: 2 }));
    }

    #[test]
    fn what_is_escaped_is_read_as_the_same_text() {
        for text in ["", " a b ", "=a\\b:#c!", "a\nb=\\", "Größe 🦀", "\\u0041"] {
            assert_eq!(read(&format!("a={}", escape_value(text))), [one("a", text, 1)]);
        }
        assert_eq!(escape_value("ö=🦀"), "\\u00F6=\\uD83E\\uDD80");
    }
}
