//! How keys, values and headers are shown in JSON and in tables.

use std::fmt::{self, Write as _};
use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

/// A key or a value. In JSON, UTF-8 is written as text and anything else as base64 (RFC 4648, padded); a second field
/// has the encoding.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bytes<'a>(pub(crate) Option<&'a [u8]>);

impl Bytes<'_> {
    /// The most bytes that a table shows.
    const SHOWN_MAX: usize = 200;

    /// Writes the fields `key` and `key_encoding`.
    pub(crate) fn as_key<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.serialize(serializer, "key", "key_encoding")
    }

    /// Writes the fields `value` and `value_encoding`.
    pub(crate) fn as_value<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.serialize(serializer, "value", "value_encoding")
    }

    fn serialize<S: Serializer>(
        &self,
        serializer: S,
        field: &'static str,
        encoding: &'static str,
    ) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        match self.0.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
            None => {
                map.serialize_entry(field, &None::<&str>)?;
                map.serialize_entry(encoding, &None::<&str>)?;
            }
            Some((_, Ok(text))) => {
                map.serialize_entry(field, text)?;
                map.serialize_entry(encoding, "utf8")?;
            }
            Some((bytes, Err(_))) => {
                map.serialize_entry(field, &STANDARD.encode(bytes))?;
                map.serialize_entry(encoding, "base64")?;
            }
        }
        map.end()
    }
}

/// For tables: quoted and escaped text, or hexadecimal digits; shortened if long.
impl fmt::Display for Bytes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(bytes) = self.0 else { return f.write_str("null") };
        let shown = bytes.get(..Self::SHOWN_MAX).unwrap_or(bytes);
        match std::str::from_utf8(bytes) {
            Ok(text) => {
                f.write_char('"')?;
                for c in text.char_indices().take_while(|(at, _)| *at < shown.len()).map(|(_, c)| c) {
                    write!(f, "{}", c.escape_debug())?;
                }
                f.write_char('"')?;
            }
            Err(_) => write!(f, "0x{}", hex::encode(shown))?,
        }
        if shown.len() < bytes.len() {
            write!(f, "... ({} bytes)", bytes.len())?;
        }
        Ok(())
    }
}

/// A header of a record.
#[derive(Debug, Serialize)]
pub(crate) struct HeaderRow<'a> {
    #[serde(flatten, serialize_with = "Bytes::as_key")]
    pub(crate) key: Bytes<'a>,
    #[serde(flatten, serialize_with = "Bytes::as_value")]
    pub(crate) value: Bytes<'a>,
}

/// Writes one JSON object and a line end.
pub(crate) fn json_line(out: &mut impl io::Write, object: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, object)?;
    out.write_all(b"\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_shows_the_front_of_what_is_long() {
        assert_eq!(Bytes(None).to_string(), "null");
        assert_eq!(Bytes(Some(b"a\n\"")).to_string(), r#""a\n\"""#);
        assert_eq!(Bytes(Some(&[0xff, 1])).to_string(), "0xff01");
        let long = "x".repeat(300);
        assert_eq!(Bytes(Some(long.as_bytes())).to_string(), format!("\"{}\"... (300 bytes)", &long[..200]));
    }
}
