//! Prepares a text for the parser in one pass without recursion: blanks its comments and checks its nesting.

use crate::error::{InvalidSchema, Position};
use crate::limits::{PROTOBUF_NAME_BYTES_MAX, PROTOBUF_NESTING_MAX};

/// The parser copies the options of an `extensions` statement to each of its ranges.
const RANGES_WITH_OPTIONS_MAX: usize = 8;

/// Leaves room for a label before a full name, and for the name of an extension after one.
const NAME_BYTES_MAX: usize = 2 * PROTOBUF_NAME_BYTES_MAX;

/// Returns `text` with spaces in place of its comments. All other bytes keep their offsets and lines.
pub(super) fn scan(text: &str) -> Result<String, InvalidSchema> {
    let mut blanked = String::with_capacity(text.len());
    let mut nesting = Nesting::default();
    while blanked.len() < text.len() {
        let offset = blanked.len();
        let rest = &text[offset..];
        let refuse = |message: String| InvalidSchema::at(Position::at(text, offset), message);
        let comment_length = if let Some(body) = rest.strip_prefix("/*") {
            body.find("*/").ok_or_else(|| refuse("the comment has no end".to_owned()))? + 4
        } else if rest.starts_with("//") || rest.starts_with('#') {
            rest.find('\n').unwrap_or(rest.len())
        } else {
            let token = &rest[..token_length(rest)];
            nesting.advance(token).map_err(refuse)?;
            blanked.push_str(token);
            continue;
        };
        blanked.extend(rest.bytes().take(comment_length).map(|byte| if byte == b'\n' { '\n' } else { ' ' }));
    }
    Ok(blanked)
}

fn is_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

/// The length of the word, string or single character that `rest` begins with.
fn token_length(rest: &str) -> usize {
    match rest.chars().next() {
        Some(quote @ ('"' | '\'')) => {
            let mut is_escaped = false;
            for (offset, character) in rest.char_indices().skip(1) {
                if character == '\n' || (character == quote && !is_escaped) {
                    return offset + 1;
                }
                is_escaped = character == '\\' && !is_escaped;
            }
            rest.len()
        }
        Some(first) if is_word(first) => rest.find(|character| !is_word(character)).unwrap_or(rest.len()),
        first => first.map_or(0, char::len_utf8),
    }
}

#[derive(Default)]
struct Nesting<'a> {
    braces: usize,
    brackets: usize,
    /// The last token that is not white space.
    previous: &'a str,
    is_in_parentheses: bool,
    /// The dots of the current name. `(a).b.c = 1` nests as deeply as `(a) = { b: { c: 1 } }`.
    dots: usize,
    /// The letters of the current name. The parser copies the name after `extend` to each extension.
    name_bytes: usize,
    /// The dots of the option whose value is being read, and the braces around that option.
    option: Option<(usize, usize)>,
    /// The ranges so far, inside an `extensions` statement.
    ranges: Option<usize>,
}

impl<'a> Nesting<'a> {
    fn advance(&mut self, token: &'a str) -> Result<(), String> {
        if token.trim().is_empty() {
            return Ok(());
        }
        match token {
            "{" | "<" => self.braces += 1,
            "}" | ">" => self.braces = self.braces.saturating_sub(1),
            "[" => self.brackets += 1,
            "]" => self.brackets = self.brackets.saturating_sub(1),
            "(" | ")" => self.is_in_parentheses = token == "(",
            "." if !self.is_in_parentheses => self.dots += 1,
            "=" => self.option = Some((self.dots, self.braces)),
            ";" => self.option = self.option.filter(|(_, braces)| self.braces > *braces),
            _ if token.starts_with(is_word) && !matches!(self.previous, "." | "(") => self.dots = 0,
            _ => {}
        }
        if token == "(" && self.previous != "." {
            self.dots = 0;
        }
        if token.starts_with(is_word) {
            self.name_bytes = token.len() + if self.previous == "." { self.name_bytes } else { 0 };
            if self.name_bytes > NAME_BYTES_MAX {
                return Err(format!("a name has more than {PROTOBUF_NAME_BYTES_MAX} bytes"));
            }
        }
        self.previous = token;
        let depth = self.braces + self.option.map_or(0, |(dots, _)| dots);
        if depth.max(self.brackets) > PROTOBUF_NESTING_MAX {
            return Err(format!("the schema is nested more than {PROTOBUF_NESTING_MAX} levels deep"));
        }
        self.count_ranges(token)
    }

    fn count_ranges(&mut self, token: &str) -> Result<(), String> {
        self.ranges = match (token, self.ranges) {
            ("extensions", _) => Some(1),
            (",", Some(ranges)) => Some(ranges + 1),
            ("[", Some(ranges)) if ranges > RANGES_WITH_OPTIONS_MAX => {
                return Err(format!(
                    "more than {RANGES_WITH_OPTIONS_MAX} extension ranges share their options"
                ));
            }
            ("[" | ";" | "=" | ":" | "{", _) => None,
            (_, ranges) => ranges,
        };
        Ok(())
    }
}
