//! Checks a `.proto` text for the parser, in one pass without recursion. It blanks the comments, and
//! refuses texts whose nesting or names would make the parser overflow its stack or use too much memory.

use crate::error::{InvalidSchema, Position};
use crate::limits::{PROTOBUF_MESSAGE_NESTING_MAX, PROTOBUF_NAME_BYTES_MAX, PROTOBUF_NESTING_MAX};

/// The most ranges in an `extensions` statement with options. The parser copies the options to each range.
const RANGES_WITH_OPTIONS_MAX: usize = 8;

/// The longest name in a text. It leaves room for a label before a full name, and for the name of an
/// extension after one.
const NAME_BYTES_MAX: usize = 2 * PROTOBUF_NAME_BYTES_MAX;

/// Returns `text` with spaces in place of its comments. All other bytes keep their offsets and lines.
pub(super) fn scan(text: &str) -> Result<String, InvalidSchema> {
    let bytes = text.as_bytes();
    let mut blanked = bytes.to_vec();
    let mut nesting = Nesting::default();
    let mut start = 0;
    while start < bytes.len() {
        let refuse = |message: String| InvalidSchema::at(Position::at(text, start), message);
        start = match bytes[start] {
            b' ' | b'\t'..=b'\r' => start + 1,
            b'/' if bytes[start..].starts_with(b"/*") => {
                let body = text[start + 2..].find("*/");
                let length = body.ok_or_else(|| refuse("the comment has no end".to_owned()))? + 4;
                blank(&mut blanked, start, length)
            }
            first if first == b'#' || (first == b'/' && bytes[start..].starts_with(b"//")) => {
                blank(&mut blanked, start, text[start..].find('\n').unwrap_or(bytes.len() - start))
            }
            _ => {
                let end = token_end(bytes, start);
                nesting.advance(&bytes[start..end]).map_err(refuse)?;
                end
            }
        };
    }
    Ok(String::from_utf8(blanked).expect("comments consist of whole characters"))
}

/// Replaces a comment by spaces, except for its line ends, and returns its end.
fn blank(bytes: &mut [u8], start: usize, length: usize) -> usize {
    for line in bytes[start..start + length].split_mut(|byte| *byte == b'\n') {
        line.fill(b' ');
    }
    start + length
}

fn is_word(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_')
}

/// The end of the word, string or single byte at `start`.
pub(in crate::protobuf) fn token_end(bytes: &[u8], start: usize) -> usize {
    let first = bytes[start];
    let mut end = start + 1;
    if matches!(first, b'"' | b'\'') {
        let mut is_escaped = false;
        while end < bytes.len() {
            let byte = bytes[end];
            end += 1;
            if byte == b'\n' || (byte == first && !is_escaped) {
                break;
            }
            is_escaped = byte == b'\\' && !is_escaped;
        }
    } else if is_word(first) {
        while end < bytes.len() && is_word(bytes[end]) {
            end += 1;
        }
    }
    end
}

/// How much of `message NAME` or `group NAME` has been read.
#[derive(Clone, Copy, Default)]
enum Header {
    #[default]
    Nothing,
    Keyword,
    Name,
}

#[derive(Default)]
struct Nesting {
    braces: usize,
    brackets: usize,
    /// The first byte of the last token.
    previous: u8,
    is_in_parentheses: bool,
    /// The number of dots in the current name. They count as levels, since `(a).b.c = 1` nests as deeply as
    /// `(a) = { b: { c: 1 } }`.
    dots: usize,
    /// The length of the current name. It is limited because the parser copies the name after `extend` to
    /// each extension.
    name_bytes: usize,
    /// The number of dots in the name of the option whose value is being read.
    option_dots: usize,
    /// The value of `braces` where that option began.
    option_braces: usize,
    /// The number of ranges so far, while an `extensions` statement is being read.
    ranges: Option<usize>,
    /// The value of `braces` inside each open message or group.
    messages: Vec<usize>,
    header: Header,
}

impl Nesting {
    fn advance(&mut self, token: &[u8]) -> Result<(), String> {
        let first = token[0];
        match first {
            b'{' | b'<' => self.braces += 1,
            b'}' | b'>' => self.braces = self.braces.saturating_sub(1),
            b'[' => self.brackets += 1,
            b']' => self.brackets = self.brackets.saturating_sub(1),
            b'(' => {
                self.is_in_parentheses = true;
                self.dots = if self.previous == b'.' { self.dots } else { 0 };
            }
            b')' => self.is_in_parentheses = false,
            b'.' if !self.is_in_parentheses => self.dots += 1,
            b'=' => (self.option_dots, self.option_braces) = (self.dots, self.braces),
            b';' if self.braces <= self.option_braces => self.option_dots = 0,
            _ if !is_word(first) => {}
            _ if self.previous == b'.' => self.name_bytes += token.len(),
            _ => {
                self.name_bytes = token.len();
                self.dots = if self.previous == b'(' { self.dots } else { 0 };
            }
        }
        self.previous = first;
        if self.name_bytes > NAME_BYTES_MAX {
            return Err(format!("a name has more than {PROTOBUF_NAME_BYTES_MAX} bytes"));
        }
        if self.braces + self.option_dots > PROTOBUF_NESTING_MAX || self.brackets > PROTOBUF_NESTING_MAX {
            return Err(format!("the schema is nested more than {PROTOBUF_NESTING_MAX} levels deep"));
        }
        self.count_messages(token)?;
        self.count_ranges(token)
    }

    /// Limits the nesting of messages. The parser has the same limit, but takes much longer to report it for
    /// a large text.
    fn count_messages(&mut self, token: &[u8]) -> Result<(), String> {
        self.messages.pop_if(|inside| *inside > self.braces);
        self.header = match (token, self.header) {
            (b"{", Header::Name) => {
                self.messages.push(self.braces);
                Header::Nothing
            }
            (b";" | b"{" | b"}" | b"[" | b":", _) => Header::Nothing,
            (_, Header::Keyword) if is_word(token[0]) => Header::Name,
            (_, Header::Name) => Header::Name,
            (b"message" | b"group", _) => Header::Keyword,
            _ => Header::Nothing,
        };
        if self.messages.len() > PROTOBUF_MESSAGE_NESTING_MAX {
            return Err(format!("messages are nested more than {PROTOBUF_MESSAGE_NESTING_MAX} levels deep"));
        }
        Ok(())
    }

    fn count_ranges(&mut self, token: &[u8]) -> Result<(), String> {
        self.ranges = match (token, self.ranges) {
            (b"extensions", _) => Some(1),
            (b",", Some(ranges)) => Some(ranges + 1),
            (b"[", Some(ranges)) if ranges > RANGES_WITH_OPTIONS_MAX => {
                return Err(format!(
                    "more than {RANGES_WITH_OPTIONS_MAX} extension ranges share their options"
                ));
            }
            (b"[" | b";" | b"=" | b":" | b"{", _) => None,
            (_, ranges) => ranges,
        };
        Ok(())
    }
}
