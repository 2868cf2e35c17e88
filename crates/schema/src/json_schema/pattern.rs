//! Translates the regular expressions of JSON Schema, which follow ECMA-262, into the syntax of the crate
//! `regex`.

/// A pattern in the syntax of `regex`. It may still use what that crate lacks, such as look-around.
pub(super) struct Pattern(pub(super) String);

impl Pattern {
    /// Translates a pattern. The only errors that it finds are unbalanced brackets and a final backslash,
    /// since compiling every pattern would make parsing a schema slow.
    pub(super) fn parse(pattern: &str) -> Result<Self, &'static str> {
        let mut out = String::new();
        let mut groups = 0_usize;
        let mut is_in_class = false;
        let mut characters = pattern.chars();
        while let Some(character) = characters.next() {
            match (character, is_in_class) {
                ('\\', _) => {
                    push_escape(&mut out, characters.next().ok_or("it ends with a backslash")?, is_in_class);
                    continue;
                }
                // In `regex` these characters nest and combine classes, so they must be escaped.
                ('[' | '&' | '~', true) => out.push('\\'),
                ('[', false) => is_in_class = true,
                (']', true) => is_in_class = false,
                ('(', false) => groups += 1,
                (')', false) => groups = groups.checked_sub(1).ok_or("a ) has no (")?,
                _ => {}
            }
            out.push(character);
        }
        if is_in_class {
            return Err("a [ is not closed");
        }
        if groups > 0 {
            return Err("a ( is not closed");
        }
        Ok(Self(out))
    }
}

/// Translates one escape. In ECMA-262, `\d` and `\w` match only ASCII.
fn push_escape(out: &mut String, escaped: char, is_in_class: bool) {
    match escaped {
        'd' => out.push_str("[0-9]"),
        'D' => out.push_str("[^0-9]"),
        'w' => out.push_str("[0-9A-Za-z_]"),
        'W' => out.push_str("[^0-9A-Za-z_]"),
        's' => out.push_str(r"[\s\x{feff}]"),
        'S' => out.push_str(r"[^\s\x{feff}]"),
        'b' if is_in_class => out.push_str(r"\x08"),
        'b' => out.push_str(r"(?-u:\b)"),
        '<' | '>' => out.push(escaped),
        _ => out.extend(['\\', escaped]),
    }
}
