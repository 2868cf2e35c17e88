//! Checks the syntax of a JSON text, and notes where its values are. A schema may look at a value many times, and in
//! any order. No value is built, and a string is unescaped only when a rule needs its characters.

use std::borrow::Cow;
use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;

use crate::budget::{Budget, Limit};
use crate::error::{Position, Problem};
use crate::json_schema::decimal::Decimal;
use crate::json_schema::graph::Types;
use crate::limits::VALUE_LEVELS_MAX;

/// The index of a value or of a member's name on the tape. The value of a member follows its name.
pub(super) type Place = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Null,
    False,
    True,
    /// A number that has only digits.
    Integer,
    Number,
    String,
    /// A string that has a backslash.
    Escaped,
    /// The name of a member that a later one with the same name replaces, as in Jackson and in Python.
    Replaced,
    Array,
    Object,
}

#[derive(Clone, Copy, Debug)]
struct Token {
    kind: Kind,
    /// Where the text of a number or a string begins. For a container it is the number of its members.
    start: u32,
    /// Where that text ends. For a container it is the place after its last member.
    end: u32,
}

/// The values of a text, in the order in which they begin.
pub(super) struct Tape<'a> {
    text: &'a str,
    tokens: Vec<Token>,
    /// How many names are [`Kind::Replaced`].
    replaced: usize,
}

impl<'a> Tape<'a> {
    pub(super) const ROOT: Place = 0;

    pub(super) fn new(text: &'a str, budget: &mut Budget) -> Result<Self, Problem> {
        budget.spend(if u32::try_from(text.len()).is_ok() { 1 + text.len() / 8 } else { usize::MAX })?;
        let tape = Self { text, tokens: Vec::with_capacity(8 + text.len() / 8), replaced: 0 };
        let mut scanner = Scanner { tape, bytes: text.as_bytes(), at: 0, open: Vec::with_capacity(8) };
        match scanner.all() {
            Some(()) => Ok(scanner.tape),
            None if scanner.open.len() > VALUE_LEVELS_MAX => Err(budget.exceed(Limit::Levels).into()),
            None => Err(Problem::Invalid(format!("{}: not JSON", Position::at(text, scanner.at)))),
        }
    }

    pub(super) fn token_count(&self) -> usize {
        self.tokens.len()
    }

    #[inline]
    pub(super) fn kind(&self, at: Place) -> Kind {
        self.tokens[at].kind
    }

    #[inline]
    pub(super) fn is_container(&self, at: Place) -> bool {
        matches!(self.kind(at), Kind::Array | Kind::Object)
    }

    /// Whether the value has one of `types`.
    #[inline]
    pub(super) fn has_type(&self, at: Place, types: Types) -> bool {
        types.includes(match self.kind(at) {
            Kind::Null => Types::NULL,
            Kind::False | Kind::True => Types::BOOLEAN,
            Kind::Integer => Types::INTEGER,
            Kind::Number if types.includes(Types::NUMBER) || !types.overlaps(Types::NUMBER) => Types::NUMBER,
            Kind::Number if self.number(at).is_integer() => Types::INTEGER,
            Kind::Number => Types::FRACTION,
            Kind::String | Kind::Escaped | Kind::Replaced => Types::STRING,
            Kind::Array => Types::ARRAY,
            Kind::Object => Types::OBJECT,
        })
    }

    /// The text of a number, or that between the quotes of a string.
    #[inline]
    pub(super) fn spelling(&self, at: Place) -> &'a [u8] {
        &self.text.as_bytes()[self.tokens[at].start as usize..self.tokens[at].end as usize]
    }

    #[inline]
    pub(super) fn number(&self, at: Place) -> Decimal {
        Decimal::from_json(&self.text[self.tokens[at].start as usize..self.tokens[at].end as usize])
    }

    /// The characters of a string in UTF-8. Half of a surrogate pair, which JavaScript and Python write, is encoded
    /// like a character.
    #[inline]
    pub(super) fn string(&self, at: Place) -> Cow<'a, [u8]> {
        let spelling = self.spelling(at);
        if self.kind(at) == Kind::Escaped { unescaped(spelling).into() } else { spelling.into() }
    }

    /// The number of items or members of a container.
    #[inline]
    pub(super) fn count(&self, at: Place) -> usize {
        self.tokens[at].start as usize
    }

    /// The place that follows a value and all its parts.
    #[inline]
    pub(super) fn after(&self, at: Place) -> Place {
        if self.is_container(at) { self.tokens[at].end as usize } else { at + 1 }
    }

    #[inline]
    pub(super) fn items(&self, array: Place) -> impl Iterator<Item = Place> {
        self.parts(array, 0)
    }

    /// The places of the names of an object's members.
    #[inline]
    pub(super) fn names(&self, object: Place) -> impl Iterator<Item = Place> {
        self.parts(object, 1).filter(|name| self.kind(*name) != Kind::Replaced)
    }

    /// The steps that going through [`Self::names`] costs.
    #[inline]
    pub(super) fn steps_of_names(&self, object: Place) -> usize {
        (self.count(object) + self.replaced.min(self.after(object) - object)) / 4
    }

    /// The places of a container's parts, each of which has `skipped` tokens before its value.
    #[inline]
    fn parts(&self, container: Place, skipped: usize) -> impl Iterator<Item = Place> {
        let end = self.after(container);
        let mut next = container + 1;
        std::iter::from_fn(move || {
            let part = Some(next).filter(|next| *next < end)?;
            next = self.after(part + skipped);
            Some(part)
        })
    }

    /// Whether two names of an object may be equal. It is quick, and seldom wrong for a small object.
    fn may_repeat_a_name(&self, object: Place) -> bool {
        let mut seen = [0_u64; 16];
        self.names(object).any(|name| {
            let spelling = self.spelling(name);
            let hash = FixedState::default().hash_one(spelling);
            let word = &mut seen[(hash >> 6) as usize % 16];
            let was_seen = *word & 1 << (hash % 64) != 0;
            *word |= 1 << (hash % 64);
            let mut earlier = self.names(object).take_while(|earlier| *earlier < name);
            self.kind(name) == Kind::Escaped
                || was_seen
                    && (self.count(object) > 100 || earlier.any(|other| self.spelling(other) == spelling))
        })
    }

    #[cold]
    fn mark_replaced(&mut self, object: Place) {
        let mut names: Vec<_> = self.names(object).map(|name| (self.string(name), name)).collect();
        names.sort_unstable();
        for pair in names.windows(2).filter(|pair| pair[0].0 == pair[1].0) {
            self.tokens[pair[0].1].kind = Kind::Replaced;
            self.tokens[object].start -= 1;
            self.replaced += 1;
        }
    }
}

/// Replaces the escapes of a string whose syntax is checked.
fn unescaped(mut spelling: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(spelling.len());
    while let Some(backslash) = spelling.iter().position(|byte| *byte == b'\\') {
        out.extend(&spelling[..backslash]);
        spelling = &spelling[backslash..];
        let Some(unit) = code_unit(spelling) else {
            out.push(short_escape(spelling[1]).unwrap_or_default());
            spelling = &spelling[2..];
            continue;
        };
        spelling = &spelling[6..];
        match char::decode_utf16([unit].into_iter().chain(code_unit(spelling))).next() {
            Some(Ok(character)) => {
                out.extend(character.encode_utf8(&mut [0; 4]).as_bytes());
                spelling = &spelling[6 * (character.len_utf16() - 1)..];
            }
            _ => out.extend([0xed, 0x80 | (unit >> 6) as u8 & 0x3f, 0x80 | unit as u8 & 0x3f]),
        }
    }
    out.extend(spelling);
    out
}

/// The number of the escape `\uXXXX` with which `bytes` begin.
fn code_unit(bytes: &[u8]) -> Option<u16> {
    let mut digits = bytes.strip_prefix(b"\\u")?.get(..4)?.iter();
    digits.try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
}

fn short_escape(letter: u8) -> Option<u8> {
    let index = br#""\/bfnrt"#.iter().position(|known| *known == letter)?;
    Some(b"\"\\/\x08\x0c\n\r\t"[index])
}

/// Its methods return `None` at a fault, with `at` near it.
struct Scanner<'a> {
    tape: Tape<'a>,
    bytes: &'a [u8],
    at: usize,
    /// The containers whose end has not been read.
    open: Vec<Place>,
}

impl Scanner<'_> {
    fn all(&mut self) -> Option<()> {
        loop {
            if self.value()? {
                continue;
            }
            // A value is complete. So are the containers that end after it.
            loop {
                let Some(&container) = self.open.last() else { return self.peek().is_none().then_some(()) };
                let token = &mut self.tape.tokens[container];
                token.start += 1;
                let is_object = token.kind == Kind::Object;
                if self.takes(b',') {
                    if is_object {
                        self.name()?;
                    }
                    break;
                }
                self.takes(if is_object { b'}' } else { b']' }).then_some(())?;
                self.close(container);
            }
        }
    }

    /// Reads a value up to its first part, and returns whether it has one.
    #[inline]
    fn value(&mut self) -> Option<bool> {
        match self.peek()? {
            b'"' => self.string()?,
            b'{' => return self.open(Kind::Object, b'}'),
            b'[' => return self.open(Kind::Array, b']'),
            b'n' => self.word(Kind::Null, b"null")?,
            b't' => self.word(Kind::True, b"true")?,
            b'f' => self.word(Kind::False, b"false")?,
            _ => self.number()?,
        }
        Some(false)
    }

    fn open(&mut self, kind: Kind, closer: u8) -> Option<bool> {
        let container = self.tape.tokens.len();
        self.at += 1;
        self.push(kind, 0, 0);
        self.open.push(container);
        (self.open.len() <= VALUE_LEVELS_MAX).then_some(())?;
        if self.takes(closer) {
            self.close(container);
            return Some(false);
        }
        if kind == Kind::Object {
            self.name()?;
        }
        Some(true)
    }

    fn close(&mut self, container: Place) {
        self.open.pop();
        let tape = &mut self.tape;
        tape.tokens[container].end = tape.tokens.len() as u32;
        if tape.kind(container) == Kind::Object
            && tape.count(container) > 1
            && tape.may_repeat_a_name(container)
        {
            tape.mark_replaced(container);
        }
    }

    #[inline]
    fn name(&mut self) -> Option<()> {
        (self.peek()? == b'"').then_some(())?;
        self.string()?;
        self.takes(b':').then_some(())
    }

    #[inline]
    fn string(&mut self) -> Option<()> {
        self.at += 1;
        let start = self.at;
        let mut kind = Kind::String;
        loop {
            self.at += plain_length(&self.bytes[self.at..]);
            let rest = &self.bytes[self.at..];
            match rest {
                [b'"', ..] => break,
                [b'\\', b'u', ..] => self.at += code_unit(rest).map(|_| 6)?,
                [b'\\', letter, ..] => self.at += short_escape(*letter).map(|_| 2)?,
                _ => return None,
            }
            kind = Kind::Escaped;
        }
        self.push(kind, start, self.at);
        self.at += 1;
        Some(())
    }

    #[inline]
    fn number(&mut self) -> Option<()> {
        let start = self.at;
        self.skips(b"-");
        if !self.skips(b"0") {
            self.digits()?;
        }
        let integer_end = self.at;
        if self.skips(b".") {
            self.digits()?;
        }
        if self.skips(b"eE") {
            self.skips(b"+-");
            self.digits()?;
        }
        self.push(if self.at == integer_end { Kind::Integer } else { Kind::Number }, start, self.at);
        Some(())
    }

    #[inline]
    fn digits(&mut self) -> Option<()> {
        let count = self.bytes[self.at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count;
        (count > 0).then_some(())
    }

    fn word(&mut self, kind: Kind, word: &[u8]) -> Option<()> {
        self.bytes[self.at..].starts_with(word).then_some(())?;
        self.at += word.len();
        self.push(kind, 0, 0);
        Some(())
    }

    #[inline]
    fn push(&mut self, kind: Kind, start: usize, end: usize) {
        self.tape.tokens.push(Token { kind, start: start as u32, end: end as u32 });
    }

    /// Skips white space, and returns the byte after it.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.bytes.get(self.at)? {
                b' ' | b'\t' | b'\n' | b'\r' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }

    /// Skips white space, and then `byte` if that follows.
    #[inline]
    fn takes(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    /// Skips the next byte if it is one of `any`.
    #[inline]
    fn skips<const N: usize>(&mut self, any: &[u8; N]) -> bool {
        let is_next = self.bytes.get(self.at).is_some_and(|byte| any.map(|one| one == *byte) != [false; N]);
        self.at += usize::from(is_next);
        is_next
    }
}

/// The number of bytes before the first quote, backslash or control character. It looks at eight bytes at a time.
#[inline]
fn plain_length(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // The lowest bit that this sets is in the first byte of `word` that is less than `limit`.
    let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word & ONES << 7;
    let (words, tail) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let found = below(word, 0x20) | below(word ^ (ONES * 0x22), 1) | below(word ^ (ONES * 0x5c), 1);
        if found != 0 {
            return 8 * index + found.trailing_zeros() as usize / 8;
        }
    }
    8 * words.len() + tail.iter().take_while(|byte| !matches!(byte, ..0x20 | b'"' | b'\\')).count()
}
