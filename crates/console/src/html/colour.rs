//! Colours JSON and Protobuf schemas.
//!
//! The templates put the result on a page as it is, so all text passes the escaper here. Each line is read by
//! itself: a page may show any part of a text, such as a fold or a line of a comparison.

use askama::filters::Escaper as _;

use crate::html::text::Visible;

/// Longer texts stay plain, because the markup would multiply their size.
const COLOURED_BYTES_MAX: usize = 64 << 10;

const JSON_WORDS: [&str; 3] = ["true", "false", "null"];
const PROTOBUF_WORDS: &str = "syntax edition package import option message enum service rpc returns stream oneof \
    map repeated optional required reserved extend extensions true false double float int32 int64 uint32 uint64 \
    sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string bytes";

/// The language of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Syntax {
    Json,
    Protobuf,
    Plain,
}

impl Syntax {
    /// For a key or a value that was recognised as `kind`. Those with a schema are shown as JSON.
    pub(crate) fn of_value(kind: &str, text: &str) -> Self {
        let is_json = matches!(kind, "json" | "avro" | "protobuf");
        if is_json && text.len() <= COLOURED_BYTES_MAX { Self::Json } else { Self::Plain }
    }

    /// For a schema whose type the registry calls `kind`.
    pub(crate) fn of_schema(kind: &str, text: &str) -> Self {
        match kind {
            _ if text.len() > COLOURED_BYTES_MAX => Self::Plain,
            "PROTOBUF" => Self::Protobuf,
            _ => Self::Json,
        }
    }

    /// The text as escaped HTML.
    pub(crate) fn html(self, text: &str) -> String {
        let mut html = String::with_capacity(text.len());
        for mut rest in text.split_inclusive('\n') {
            while !rest.is_empty() {
                let (length, class) = self.token(rest);
                let (token, after) = rest.split_at(length);
                if let Some(class) = class {
                    html.extend(["<i class=\"", class, "\">"]);
                }
                // Writing to a string does not fail.
                let _ = Visible.write_escaped_str(&mut html, token);
                html.push_str(class.map_or("", |_| "</i>"));
                rest = after;
            }
        }
        html
    }

    /// The length of the first token of the rest of a line, and its CSS class: `k` for a key, `s` for a string,
    /// `n` for a number, `w` for a reserved word and `c` for a comment.
    fn token(self, rest: &str) -> (usize, Option<&'static str>) {
        let Some(first) = rest.chars().next().filter(|_| self != Self::Plain) else {
            return (rest.len(), None);
        };
        let is_protobuf = self == Self::Protobuf;
        let is_in_word = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.' | '-' | '+');
        if first == '"' || (is_protobuf && first == '\'') {
            let length = string_length(rest);
            let is_key = !is_protobuf && rest[length..].trim_start().starts_with(':');
            (length, Some(if is_key { "k" } else { "s" }))
        } else if is_protobuf && rest.starts_with("/*") {
            (rest[2..].find("*/").map_or(rest.trim_end().len(), |end| end + 4), Some("c"))
        } else if is_protobuf && (rest.starts_with("//") || first == '*') {
            (rest.trim_end().len(), Some("c"))
        } else if is_in_word(first) {
            let word = rest.split(|c| !is_in_word(c)).next().unwrap_or(rest);
            let is_reserved = match is_protobuf {
                true => PROTOBUF_WORDS.split(' ').any(|reserved| reserved == word),
                false => JSON_WORDS.contains(&word),
            };
            let is_number = first.is_ascii_digit() || first == '-';
            (word.len(), if is_number { Some("n") } else { is_reserved.then_some("w") })
        } else {
            (first.len_utf8(), None)
        }
    }
}

/// The length of the quoted string at the start of `text`. A string that was cut ends with the text.
fn string_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    let mut at = 1;
    while let Some(byte) = bytes.get(at) {
        if *byte == bytes[0] {
            return at + 1;
        }
        at += if *byte == b'\\' { 2 } else { 1 };
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marked(syntax: Syntax, text: &str) -> String {
        let html = syntax.html(text).replace("<i class=\"", "[").replace("\">", " ").replace("</i>", "]");
        html.replace("&quot;", "\"")
    }

    #[test]
    fn the_parts_of_json_and_protobuf_are_told_apart() {
        assert_eq!(
            marked(Syntax::Json, r#"{"a\":": "b", "n": -1.5e+3, "t": null}"#),
            r#"{[k "a\":"]: [s "b"], [k "n"]: [n -1.5e+3], [k "t"]: [w null]}"#
        );
        assert_eq!(
            marked(Syntax::Protobuf, "repeated Item int32s = 2; // the \"rest\"\n/* a */ bool"),
            "[w repeated] Item int32s = [n 2]; [c // the \"rest\"]\n[c /* a */] [w bool]"
        );
    }

    #[test]
    fn any_part_of_any_text_stays_text() {
        let text = "{\"<script>\": 'é\\é', /*<b>*/ é\u{202e}<i> \"a\\\n\"</i>\\\"&\" //<p>\n/*/ * \n";
        let cuts: Vec<_> = text.char_indices().map(|(at, _)| at).collect();
        for syntax in [Syntax::Json, Syntax::Protobuf] {
            for part in cuts.iter().flat_map(|at| [&text[..*at], &text[*at..]]) {
                let mut html = syntax.html(part).replace("</i>", "");
                for class in ["k", "s", "n", "w", "c"] {
                    html = html.replace(&format!("<i class=\"{class}\">"), "");
                }
                let mut escaped = String::new();
                Visible.write_escaped_str(&mut escaped, part).unwrap();
                assert_eq!(html, escaped);
            }
        }
    }
}
