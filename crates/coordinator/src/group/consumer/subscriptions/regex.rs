//! Subscriptions by regular expression, in Kafka's RE2 syntax. An expression must match the whole topic name.

use klamm_metadata::MetadataImage;
use regex::bytes::{Regex, RegexBuilder};

/// The maximum size of a compiled expression in bytes. This also limits the time for a match: at worst, each
/// byte of the name visits each state of the expression.
const COMPILED_LEN_MAX: usize = 256 << 10;

#[derive(Clone, Debug)]
pub struct TopicRegex(Regex);

impl TopicRegex {
    /// Compiles an expression in RE2 syntax.
    ///
    /// # Errors
    /// A description of the syntax error.
    pub fn new(re2: &str) -> Result<Self, String> {
        let translated = Translator { rest: re2, out: String::new() }.run()?;
        RegexBuilder::new(&format!(r"\A(?:{translated})\z"))
            .size_limit(COMPILED_LEN_MAX)
            .dfa_size_limit(COMPILED_LEN_MAX * 4)
            .build()
            .map(Self)
            .map_err(|error| match error {
                regex::Error::CompiledTooBig(_) => "the expression is too large".to_owned(),
                // The first lines show the translated expression, which the client does not know.
                error => error
                    .to_string()
                    .lines()
                    .last()
                    .unwrap_or_default()
                    .trim_start_matches("error: ")
                    .to_owned(),
            })
    }

    pub fn is_match(&self, name: &str) -> bool {
        self.0.is_match(name.as_bytes())
    }

    /// The names of all matching topics, sorted. This includes internal topics.
    pub(in crate::group::consumer) fn topics(&self, image: &MetadataImage) -> Vec<String> {
        let names = image.topics.topics().map(|topic| topic.name.as_str());
        let mut names: Vec<String> = names.filter(|name| self.is_match(name)).map(str::to_owned).collect();
        names.sort_unstable();
        names
    }
}

/// Translates an RE2 expression to the syntax of the `regex` crate. The two differ in `\Q..\E`, in the
/// allowed escapes, in the literals inside brackets, and in whether classes such as `\d` are limited to
/// ASCII.
struct Translator<'a> {
    rest: &'a str,
    out: String,
}

impl Translator<'_> {
    fn run(mut self) -> Result<String, String> {
        // Whether the previous token was a repetition (`*`, `+`, `?` or `{..}`). RE2 does not allow two in a
        // row.
        let mut repeated = false;
        while let Some(c) = self.next() {
            let repeats = matches!(c, '*' | '+' | '?') || c == '{' && self.counted_repetition().is_some();
            if repeats {
                if repeated {
                    return Err(format!("invalid nested repetition operator: {c}"));
                }
                self.out.push(c);
                if c == '{' {
                    let len = self.counted_repetition().unwrap_or_default();
                    self.copy(len);
                }
                if self.rest.starts_with('?') {
                    self.copy(1);
                }
            } else {
                self.atom(c)?;
            }
            repeated = repeats;
        }
        Ok(self.out)
    }

    fn atom(&mut self, c: char) -> Result<(), String> {
        match c {
            '\\' if self.rest.starts_with('Q') => {
                let quoted = &self.rest[1..];
                let (quoted, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
                self.rest = rest;
                // Do not put the text into a group: in RE2, a repetition after `\E` applies only to the last
                // character.
                quoted.chars().for_each(|c| self.literal(c));
            }
            '\\' => self.escape()?,
            '[' => self.class()?,
            '(' if self.rest.starts_with('?') => self.group()?,
            // Match any byte. Topic names are ASCII, and matching all of Unicode would need ten times the
            // space.
            '.' => self.out.push_str("(?-u:.)"),
            '(' | ')' | '|' | '^' | '$' => self.out.push(c),
            c => self.literal(c),
        }
        Ok(())
    }

    fn next(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    fn copy(&mut self, len: usize) {
        let (copied, rest) = self.rest.split_at(len);
        self.out.push_str(copied);
        self.rest = rest;
    }

    fn literal(&mut self, c: char) {
        if c.is_ascii_alphanumeric() || !c.is_ascii() {
            self.out.push(c);
        } else {
            self.out.push_str(&format!(r"\x{:02X}", u32::from(c)));
        }
    }

    /// The length of `n}`, `n,}` or `n,m}` at the current position. Any other `{` is a literal.
    fn counted_repetition(&self) -> Option<usize> {
        let end = self.rest.find('}')?;
        let (least, most) = self.rest[..end].split_once(',').unwrap_or((&self.rest[..end], ""));
        let digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
        (!least.is_empty() && digits(least) && digits(most)).then_some(end + 1)
    }

    /// Translates `(?flags)`, `(?flags:..)`, `(?P<name>..)` or `(?<name>..)`.
    fn group(&mut self) -> Result<(), String> {
        let head = self.rest.find([':', ')', '>']).map(|end| &self.rest[1..=end]).unwrap_or_default();
        let name =
            head.strip_prefix('P').unwrap_or(head).strip_prefix('<').and_then(|name| name.strip_suffix('>'));
        let word =
            |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
        let flags = |flags: &str| flags.bytes().all(|b| b"imsU-".contains(&b));
        let good = match name {
            Some(name) => word(name),
            None => head.strip_suffix([':', ')']).is_some_and(flags),
        };
        if !good {
            return Err("invalid or unsupported Perl syntax: (?".to_owned());
        }
        self.out.push('(');
        self.copy(1 + head.len());
        Ok(())
    }

    /// Translates the rest of an escape outside brackets, after the `\`.
    fn escape(&mut self) -> Result<(), String> {
        if self.perl_or_unicode_class()? {
            return Ok(());
        }
        match self.rest.chars().next() {
            Some('A' | 'z') => {
                self.out.push('\\');
                self.copy(1);
            }
            Some(c @ ('b' | 'B')) => {
                self.next();
                self.out.push_str(&format!(r"(?-u:\{c})"));
            }
            _ => {
                let c = self.escaped_char()?;
                self.literal(c);
            }
        }
        Ok(())
    }

    /// Translates `\d`, `\pN`, `\p{Greek}` and similar classes, which are the same inside and outside
    /// brackets.
    fn perl_or_unicode_class(&mut self) -> Result<bool, String> {
        let Some(c) = self.rest.chars().next() else { return Ok(false) };
        let class = match c {
            'd' => "[0-9]",
            'D' => "[^0-9]",
            's' => r"[\t\n\f\r\x20]",
            'S' => r"[^\t\n\f\r\x20]",
            'w' => "[0-9A-Za-z_]",
            'W' => "[^0-9A-Za-z_]",
            'p' | 'P' => {
                self.next();
                let Some(name) = self.next() else { return Err("invalid character class range".to_owned()) };
                let mut name = name.to_string();
                if name == "{" {
                    let end = self.rest.find('}').ok_or("invalid character class range")?;
                    name = self.rest[..end].to_owned();
                    self.rest = &self.rest[end + 1..];
                }
                let negative = (c == 'P') != name.starts_with('^');
                let name = name.trim_start_matches('^');
                self.out.push_str(&format!(r"\{}{{{name}}}", if negative { 'P' } else { 'p' }));
                return Ok(true);
            }
            _ => return Ok(false),
        };
        self.next();
        self.out.push_str(class);
        Ok(true)
    }

    /// Reads the character that an escape represents.
    fn escaped_char(&mut self) -> Result<char, String> {
        let c = self.next().ok_or("trailing backslash at end of expression")?;
        let invalid = || format!(r"invalid escape sequence: \{c}");
        let octal = |rest: &str| rest.starts_with(|c| matches!(c, '0'..='7'));
        let code = match c {
            'a' => 7,
            'f' => 12,
            'n' => 10,
            'r' => 13,
            't' => 9,
            'v' => 11,
            '0'..='7' if c == '0' || octal(self.rest) => {
                let more = self.rest.bytes().take(2).take_while(|b| (b'0'..=b'7').contains(b)).count();
                let (digits, rest) = self.rest.split_at(more);
                self.rest = rest;
                u32::from_str_radix(&format!("{c}{digits}"), 8).map_err(|_| invalid())?
            }
            'x' => {
                let braced = self.rest.strip_prefix('{').and_then(|rest| rest.split_once('}'));
                let (digits, rest) = braced.or_else(|| self.rest.split_at_checked(2)).ok_or_else(invalid)?;
                self.rest = rest;
                u32::from_str_radix(digits, 16).map_err(|_| invalid())?
            }
            c if c.is_ascii() && !c.is_ascii_alphanumeric() => u32::from(c),
            _ => return Err(invalid()),
        };
        char::from_u32(code).ok_or_else(invalid)
    }

    /// Translates a bracket expression, after the `[`.
    fn class(&mut self) -> Result<(), String> {
        let unclosed = || "missing closing ]".to_owned();
        self.out.push('[');
        if self.rest.starts_with('^') {
            self.copy(1);
        }
        let mut first = true;
        loop {
            let c = self.next().ok_or_else(unclosed)?;
            if c == ']' && !first {
                self.out.push(']');
                return Ok(());
            }
            first = false;
            let posix = self.rest.strip_prefix(':').and_then(|rest| rest.find(":]")).filter(|_| c == '[');
            if let Some(len) = posix {
                self.posix_class(len)?;
                continue;
            }
            if c == '\\' && self.perl_or_unicode_class()? {
                continue;
            }
            let low = if c == '\\' { self.escaped_char()? } else { c };
            self.literal(low);
            let range = self.rest.strip_prefix('-').filter(|rest| !rest.is_empty() && !rest.starts_with(']'));
            if let Some(rest) = range {
                self.rest = rest;
                let c = self.next().ok_or_else(unclosed)?;
                let high = if c == '\\' { self.escaped_char()? } else { c };
                if high < low {
                    return Err(format!("invalid character class range: {low}-{high}"));
                }
                self.out.push('-');
                self.literal(high);
            }
        }
    }

    /// Translates `[:name:]` inside brackets, after the `[`. The name has `len` bytes.
    fn posix_class(&mut self, len: usize) -> Result<(), String> {
        const NAMES: [&str; 14] = [
            "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
            "space", "upper", "word", "xdigit",
        ];
        let name = &self.rest[1..=len];
        if !NAMES.contains(&name.trim_start_matches('^')) {
            return Err(format!("invalid character class range: [:{name}:]"));
        }
        self.out.push('[');
        self.copy(len + 3);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_mean_what_they_mean_in_re2() {
        let cases: [(&str, &[&str], &[&str]); 20] = [
            ("orders", &["orders"], &["orders2", "my-orders"]),
            ("orders.*", &["orders", "orders-eu"], &["x-orders"]),
            ("a|b", &["a", "b"], &["ab"]),
            (r"\Qa.b\E\.c", &["a.b.c"], &["aXb.c"]),
            (r"\Qa.b", &["a.b"], &["aXb"]),
            (r"\Qab\E+", &["ab", "abbb"], &["abab"]),
            (r"a\-b\_c\.d", &["a-b_c.d"], &["a-b_cXd"]),
            (r"a\:?\<?b", &["ab"], &["a:"]),
            ("[[a]+", &["aa"], &["b"]),
            ("[a&&b]+", &["ab", "ba"], &["c"]),
            ("[+--]b", &["-b"], &["ab"]),
            ("[^a-c.-]+", &["xyz"], &["a", ".", "-"]),
            ("[]a]+", &["a"], &["b"]),
            (r"[\w-]+", &["a_b-c9"], &["a.b"]),
            (r"\d{2,3}", &["12", "123"], &["1", "1234"]),
            ("[[:alpha:]]+", &["abc"], &["a1"]),
            ("(?i)ORDERS", &["orders"], &["order"]),
            ("(?i:O)rders", &["orders"], &["ORDERS"]),
            (r"\x61\141(?P<rest>.)", &["aab"], &["aa"]),
            ("", &[""], &["a"]),
        ];
        for (re2, matches, others) in cases {
            let regex = TopicRegex::new(re2).unwrap_or_else(|error| panic!("{re2}: {error}"));
            for name in matches {
                assert!(regex.is_match(name), "{re2} matches {name}: {:?}", regex.0);
            }
            for name in others {
                assert!(!regex.is_match(name), "{re2} does not match {name}: {:?}", regex.0);
            }
        }
    }

    #[test]
    fn what_re2_refuses_is_refused() {
        for re2 in [
            "*",
            "a**",
            "a+*",
            "(a",
            "a)",
            "[a",
            "[b-a]",
            r"a\",
            r"\1",
            r"\q",
            r"\8",
            r"\E",
            "(?=a)",
            "(?<=a)b",
            "(?x)a b",
            "[[:nothing:]]",
            r"\p{Nothing}",
            r"\xZZ",
            "[a&&[b]",
        ] {
            let refused = re2 != "[a&&[b]";
            assert_eq!(TopicRegex::new(re2).is_err(), refused, "{re2}");
        }
        assert_eq!(
            TopicRegex::new("a{999}{999}").map(drop),
            Err("invalid nested repetition operator: {".to_owned())
        );
        let too_large = TopicRegex::new("((a{100}){100}){100}").map(drop);
        assert_eq!(too_large, Err("the expression is too large".to_owned()));
    }

    #[test]
    fn a_long_list_of_names_fits() {
        let names: Vec<String> = (0..300).map(|number| format!("department-{number}-orders")).collect();
        let regex = TopicRegex::new(&names.join("|")).expect("300 names are no unusual list");
        assert!(regex.is_match("department-299-orders") && !regex.is_match("department-300-orders"));
    }
}
