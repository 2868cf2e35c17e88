//! Decodes the text of a file: UTF-8, or UTF-16 if a byte-order mark says so.

use encoding_rs::UTF_8;
use regex_lite::Regex;

/// A byte outside of comments that is not text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}: is not UTF-8 text; save the file as UTF-8")]
pub struct EncodingError {
    /// The line, from 1.
    pub line: usize,
}

/// The comments of a format. They have no effect, so their encoding does not matter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comments {
    None,
    /// Lines that start with `#` or `!`, as in properties.
    Hash,
    /// `//` and `/* */`, as in JAAS files and schemas.
    Slashes,
}

impl Comments {
    /// Matches the comments, and captures the other parts of a text.
    fn pattern(self) -> &'static str {
        match self {
            Self::None => "(.+)",
            Self::Hash => r"[ \t]*[#!][^\r\n]*|((?:\\\r\n|\\(?s:.)|[^\r\n])+)",
            Self::Slashes => r#"//[^\r\n]*|/\*(?s:.*?)\*/|("(?:\\.|[^"])*"|'(?:\\.|[^'])*'|[^\s=;,{}"]+|.)"#,
        }
    }
}

/// The text, without a byte-order mark.
pub fn decode_text(bytes: &[u8], comments: Comments) -> Result<String, EncodingError> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    // Zeros are valid UTF-8, but they mean a binary file, or UTF-16 without a byte-order mark.
    let mut fault = text.find('\0');
    if is_malformed && fault.is_none() {
        let parts = Regex::new(comments.pattern()).expect("the patterns are valid");
        let mut values = parts.captures_iter(&text).filter_map(|part| part.get(1));
        fault = values.find_map(|value| Some(value.start() + value.as_str().find('\u{fffd}')?));
    }
    match fault {
        Some(at) => Err(EncodingError { line: 1 + text[..at].matches('\n').count() }),
        None => Ok(text.into_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Größe – 1\nrack=\u{fffd}\n";

    fn utf_16(to_bytes: fn(u16) -> [u8; 2], text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn a_byte_order_mark_names_the_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        for (how, bytes) in [
            ("UTF-8", TEXT.as_bytes().to_vec()),
            ("UTF-8 with a mark", marked.clone().into_bytes()),
            ("UTF-16LE", utf_16(u16::to_le_bytes, &marked)),
            ("UTF-16BE", utf_16(u16::to_be_bytes, &marked)),
        ] {
            assert_eq!(decode_text(&bytes, Comments::None).unwrap(), TEXT, "{how}");
        }
        assert_eq!(decode_text(b"", Comments::None).unwrap(), "");
    }

    #[test]
    fn only_a_comment_may_have_another_encoding() {
        for (comments, bytes, line) in [
            (Comments::Hash, &b"# Z\xfcrich \\\na=1\r\n ! \xfc"[..], None),
            (Comments::Hash, b"# \xfc\na=1 # \xfc", Some(2)),
            (Comments::Hash, b"a=1\\\r\n#\xfc", Some(2)),
            (Comments::Hash, b"a=1\\\\\n#\xfc", None),
            (Comments::Slashes, b"a=\"\\\"\"; // \xfc\n/* it's\n\xfc */ b;", None),
            (Comments::Slashes, b"// \xfc\na=\"b //\xfc\"", Some(2)),
            (Comments::Slashes, b"a=b//\xfc", Some(1)),
            (Comments::None, b"a\n\n# \xfc", Some(3)),
            (Comments::Hash, b"PK\x03\x04\x00\x00\x08\x00\xff", Some(1)),
            (Comments::Hash, &utf_16(u16::to_le_bytes, TEXT), Some(1)),
        ] {
            assert_eq!(decode_text(bytes, comments).err().map(|error| error.line), line, "{bytes:?}");
        }
    }
}
