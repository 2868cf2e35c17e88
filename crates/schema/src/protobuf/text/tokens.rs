//! Reads a `.proto` text token by token, and writes a copy in which some tokens are replaced. The copy keeps
//! a map of its offsets, so that errors point into the text that the user wrote.

use std::ops::Range;

use super::scan::token_end;

/// Why a text is refused, and where.
pub(super) struct Refusal {
    pub(super) offset: usize,
    pub(super) message: String,
}

#[derive(Default)]
pub(super) struct Rewritten {
    pub(super) text: String,
    /// Each replacement as its place in `text` and its place in the original, in ascending order.
    replacements: Vec<(Range<usize>, Range<usize>)>,
}

impl Rewritten {
    /// Returns the offset in the original of a byte of a line of the copy. Both count from 0.
    pub(super) fn original_offset(&self, line: usize, byte: usize) -> usize {
        let offset = self.text.split_inclusive('\n').take(line).map(str::len).sum::<usize>() + byte;
        match self.replacements.iter().rfind(|(new, _)| new.start <= offset) {
            Some((new, old)) if offset < new.end => old.start,
            Some((new, old)) => old.end + offset - new.end,
            None => offset,
        }
    }
}

pub(super) struct Tokens<'a> {
    /// The text, with spaces in place of its comments.
    text: &'a str,
    current: Range<usize>,
    /// The offset up to which `text` is in the copy.
    copied: usize,
    copy: Rewritten,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, current: token_after(text, 0), copied: 0, copy: Rewritten::default() }
    }

    /// The current token, which is empty at the end of the text.
    pub(super) fn current(&self) -> &'a str {
        &self.text[self.current.clone()]
    }

    /// The token that comes `count` tokens after the current one.
    pub(super) fn ahead(&self, count: usize) -> &'a str {
        &self.text[(0..count).fold(self.current.clone(), |token, _| token_after(self.text, token.end))]
    }

    pub(super) fn is_at_word(&self) -> bool {
        self.current().starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
    }

    pub(super) fn is_at_string(&self) -> bool {
        self.current().starts_with(['"', '\''])
    }

    /// Keeps the current token, and returns it.
    pub(super) fn advance(&mut self) -> &'a str {
        let token = self.current();
        self.current = token_after(self.text, self.current.end);
        token
    }

    /// Keeps the current token if it is `token`.
    pub(super) fn accept(&mut self, token: &str) -> bool {
        self.current() == token && !self.advance().is_empty()
    }

    /// Writes `new` in place of the current token, and advances.
    pub(super) fn replace(&mut self, new: &str) {
        self.splice(self.current.clone(), new);
        self.advance();
    }

    /// Writes `new` before the current token.
    pub(super) fn insert(&mut self, new: &str) {
        self.splice(self.current.start..self.current.start, new);
    }

    fn splice(&mut self, old: Range<usize>, new: &str) {
        self.copy.text.push_str(&self.text[self.copied..old.start]);
        let start = self.copy.text.len();
        self.copy.text.push_str(new);
        self.copied = old.end;
        self.copy.replacements.push((start..self.copy.text.len(), old));
    }

    pub(super) fn written_bytes(&self) -> usize {
        self.copy.text.len()
    }

    pub(super) fn refuse<T>(&self, message: impl Into<String>) -> Result<T, Refusal> {
        Err(Refusal { offset: self.current.start, message: message.into() })
    }

    pub(super) fn finish(mut self) -> Rewritten {
        self.copy.text.push_str(&self.text[self.copied..]);
        self.copy
    }
}

/// The first token at or after `offset`. A number is one token, with its fraction and its exponent.
fn token_after(text: &str, offset: usize) -> Range<usize> {
    let bytes = text.as_bytes();
    let start =
        offset + bytes[offset..].iter().take_while(|byte| matches!(byte, b' ' | b'\t'..=b'\r')).count();
    let length = match &bytes[start..] {
        [] => 0,
        number @ ([b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..]) => {
            let continues = |pair: &&[u8]| {
                matches!(pair, [b'e' | b'E', b'+' | b'-'] | [_, b'.']) || pair[1].is_ascii_alphanumeric()
            };
            1 + number.windows(2).take_while(continues).count()
        }
        _ => text.ceil_char_boundary(token_end(bytes, start)) - start,
    };
    start..start + length
}

/// Returns the bytes that a string token stands for in `protoc`, or `None` if the token is not valid.
pub(super) fn unquoted(token: &str) -> Option<Vec<u8>> {
    let quote = token.chars().next()?;
    let mut rest = token.strip_prefix(quote)?.strip_suffix(quote)?;
    let mut bytes = Vec::new();
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend(plain.as_bytes());
        rest = unescape(escape, &mut bytes)?;
    }
    bytes.extend(rest.as_bytes());
    Some(bytes)
}

/// Appends the value of the escape with which `text` begins after its backslash, and returns the rest.
fn unescape<'a>(text: &'a str, bytes: &mut Vec<u8>) -> Option<&'a str> {
    let number = |text: &'a str, radix: u32, least: usize, most: usize| {
        let count = text.chars().take(most).take_while(|digit| digit.is_digit(radix)).count();
        let value = u32::from_str_radix(&text[..count], radix).ok().filter(|_| count >= least)?;
        Some((value, &text[count..]))
    };
    let first = text.chars().next()?;
    let after = &text[first.len_utf8()..];
    let (byte, rest) = match first {
        '0'..='7' => number(text, 8, 1, 3)?,
        'x' | 'X' => number(after, 16, 1, 2)?,
        'u' | 'U' => {
            let digits = if first == 'u' { 4 } else { 8 };
            let (mut code, mut rest) = number(after, 16, digits, digits)?;
            if (0xd800..0xdc00).contains(&code) {
                let (low, after_pair) = number(rest.strip_prefix("\\u")?, 16, 4, 4)?;
                code =
                    0x10000 + ((code - 0xd800) << 10) + low.checked_sub(0xdc00).filter(|low| *low < 0x400)?;
                rest = after_pair;
            }
            bytes.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
            return Some(rest);
        }
        _ => (b"\x07\x08\x0c\n\r\t\x0b\\?'\""["abfnrtv\\?'\"".find(first)?].into(), after),
    };
    // An octal escape above 255 keeps its lowest byte.
    bytes.push(byte.to_le_bytes()[0]);
    Some(rest)
}
