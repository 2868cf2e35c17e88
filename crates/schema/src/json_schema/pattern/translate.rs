//! Translates a pattern of ECMA-262 into the syntax of `regex-automata`. Characters are code points, as with the flag
//! `u`. What only Annex B allows, such as a lone `{` or `[\w-.]`, has the meaning that it has there. A
//! pattern that Java or Python would read in another way is not run, since serializers validate with their engines.

use std::fmt::Write as _;

const DIGIT: &str = "0-9";
const WORD: &str = "0-9A-Za-z_";
const SPACE: &str = r"\t-\r\p{Zs}\x{2028}\x{2029}\x{feff}";
/// A look-ahead, with which a pattern cannot be run.
const DISPUTED: &str = "(?=)";
const ANY: &str = r"\x00-\x{10ffff}";

/// A character or a set of them.
enum Atom {
    Character(u32),
    /// The text in the other syntax, which may not have it. The pattern then cannot be run.
    Other(String),
}

impl Atom {
    fn push_to(&self, out: &mut String) {
        match self {
            // Writing to a string does not fail.
            Self::Character(code) => _ = write!(out, r"\x{{{code:x}}}"),
            Self::Other(text) => out.push_str(text),
        }
    }
}

/// The only errors that this finds are unbalanced brackets and a final backslash, since compiling every pattern would
/// make parsing a schema slow.
pub(in crate::json_schema) fn translate(pattern: &str) -> Result<String, &'static str> {
    let mut rest = Rest(pattern);
    let mut out = String::new();
    let mut groups = 0_usize;
    // Java and Python know the flag `s`, which ECMA-262 has only outside the pattern.
    let mut dot = r"[^\n\r\x{2028}\x{2029}]";
    let mut has_inner_class = false;
    while let Some(character) = rest.next() {
        match character {
            '\\' if rest.takes("b") => out.push_str(r"(?-u:\b)"),
            '\\' if rest.takes("B") => out.push_str(r"(?-u:\B)"),
            '\\' => rest.escape()?.push_to(&mut out),
            '[' => has_inner_class |= rest.class(&mut out)?,
            // For Java this bracket ends a class that has another one in it.
            ']' if has_inner_class => out.push_str(DISPUTED),
            '.' => out.push_str(dot),
            '{' => match rest.repetition() {
                Some(counts) => out.extend(["{", counts]),
                None => out.push_str(if rest.0.starts_with(',') { DISPUTED } else { r"\{" }),
            },
            '(' => {
                let flags =
                    rest.0.strip_prefix('?').unwrap_or_default().bytes().take_while(u8::is_ascii_lowercase);
                for flag in flags {
                    dot = if flag == b's' { "." } else { dot };
                    out.push_str(if flag == b'x' { DISPUTED } else { "" });
                }
                groups += 1;
                out.push('(');
            }
            ')' => {
                groups = groups.checked_sub(1).ok_or("a ) has no (")?;
                out.push(')');
            }
            _ => out.push(character),
        }
    }
    if groups > 0 { Err("a ( is not closed") } else { Ok(out) }
}

/// The part of a pattern that is not read yet.
struct Rest<'a>(&'a str);

impl<'a> Rest<'a> {
    fn next(&mut self) -> Option<char> {
        let character = self.0.chars().next()?;
        self.0 = &self.0[character.len_utf8()..];
        Some(character)
    }

    fn takes(&mut self, text: &str) -> bool {
        self.0.strip_prefix(text).map(|rest| self.0 = rest).is_some()
    }

    /// Reads the characters that `is_part` allows together with the `}` after them, if there is one.
    fn up_to_brace(&mut self, is_part: fn(char) -> bool) -> Option<&'a str> {
        let end =
            self.0.find(|character| !is_part(character)).filter(|end| self.0[*end..].starts_with('}'))?;
        let (taken, rest) = self.0.split_at(end + 1);
        self.0 = rest;
        Some(taken)
    }

    /// Reads the rest of `{2}` or `{2,5}`.
    fn repetition(&mut self) -> Option<&'a str> {
        self.0.starts_with(|first: char| first.is_ascii_digit()).then_some(())?;
        self.up_to_brace(|character| character.is_ascii_digit() || character == ',')
    }

    /// Reads `prefix` and so many hexadecimal digits, if their number is `wanted`.
    fn hex(&mut self, prefix: &str, count: usize, wanted: fn(u32) -> bool) -> Option<u32> {
        let (digits, rest) = self.0.strip_prefix(prefix)?.split_at_checked(count)?;
        let code = digits.chars().try_fold(0, |code, digit| Some(code << 4 | digit.to_digit(16)?));
        code.filter(|code| wanted(*code)).inspect(|_| self.0 = rest)
    }

    /// Reads what follows a backslash.
    fn escape(&mut self) -> Result<Atom, &'static str> {
        if let Some(unit) = self.hex("u", 4, |_| true).or_else(|| self.hex("x", 2, |_| true)) {
            let is_high = (0xd800..0xdc00).contains(&unit);
            let low = is_high.then(|| self.hex(r"\u", 4, |low| (0xdc00..0xe000).contains(&low))).flatten();
            return Ok(Atom::Character(
                low.map_or(unit, |low| 0x10000 + ((unit & 0x3ff) << 10 | low & 0x3ff)),
            ));
        }
        let letter = self.next().ok_or("it ends with a backslash")?;
        let set =
            |members| Atom::Other(format!("[{}{members}]", if letter.is_lowercase() { "" } else { "^" }));
        let next = self.0.chars().next().unwrap_or_default();
        Ok(match letter {
            'd' | 'D' => set(DIGIT),
            'w' | 'W' => set(WORD),
            's' | 'S' => set(SPACE),
            'b' => Atom::Character(8),
            't' => Atom::Character(9),
            'n' => Atom::Character(10),
            'v' => Atom::Character(11),
            'f' => Atom::Character(12),
            'r' => Atom::Character(13),
            '0' if !next.is_ascii_digit() => Atom::Character(0),
            'c' if next.is_ascii_alphabetic() => Atom::Character(self.next().map_or(0, u32::from) % 32),
            'p' | 'P' | 'u' | 'x' if self.takes("{") => {
                let name = self.up_to_brace(|part| part.is_ascii_alphanumeric() || "_=- ".contains(part));
                // Java's `Punct` has other members than Unicode's. Without a name, the pattern cannot be run.
                let name = name.filter(|name| *name != "Punct}").unwrap_or("}");
                let code = u32::from_str_radix(name.trim_end_matches('}'), 16).ok();
                let other = || Atom::Other(format!(r"\{letter}{{{name}"));
                code.filter(|_| matches!(letter, 'u' | 'x')).map_or_else(other, Atom::Character)
            }
            'p' | 'P' if next.is_ascii_alphabetic() => {
                Atom::Other(String::from_iter(['\\', letter].into_iter().chain(self.next())))
            }
            // This is how Java and Python read it. With the flag `u`, ECMA-262 has no such escape.
            'a' => Atom::Character(7),
            _ if letter.is_ascii_alphanumeric() => Atom::Other(format!(r"\{letter}")),
            _ => Atom::Character(letter.into()),
        })
    }

    /// Reads what follows a `[`, and returns whether the class has another `[`.
    fn class(&mut self, out: &mut String) -> Result<bool, &'static str> {
        let text = self.0;
        let is_negated = self.takes("^");
        let is_empty = self.0.starts_with(']');
        // Other engines take a `]` at the start of a class for a member.
        out.push_str(if is_empty && self.0[1..].contains(']') { DISPUTED } else { "" });
        out.push_str(if is_negated == is_empty { "[" } else { "[^" });
        out.push_str(if is_empty { ANY } else { "" });
        while !self.takes("]") {
            let first = self.class_atom()?;
            first.push_to(out);
            if !self.0.starts_with("-]") && self.takes("-") {
                let last = self.class_atom()?;
                let is_range = matches!((&first, &last), (Atom::Character(_), Atom::Character(_)));
                out.push_str(if is_range { "-" } else { r"\-" });
                last.push_to(out);
            }
        }
        out.push(']');
        let members = &text[..text.len() - self.0.len()];
        Ok(members.matches('[').count() > members.matches(r"\[").count())
    }

    fn class_atom(&mut self) -> Result<Atom, &'static str> {
        match self.next().ok_or("a [ is not closed")? {
            '\\' => self.escape(),
            character => Ok(Atom::Character(character.into())),
        }
    }
}
