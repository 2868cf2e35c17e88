//! Decodes the text of a file in the encoding that the editor used.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// Bytes that are no text, or not in one encoding.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EncodingError {
    /// The file mixes UTF-8 and another encoding, so every choice would make some letters wrong.
    #[error("line {line}: mixes UTF-8 with another encoding; save the file as UTF-8")]
    Mixed {
        /// The line of the first letter that is not in UTF-8, from 1.
        line: usize,
    },
    /// The file is not text, but for example an archive.
    #[error("is not a text file")]
    NoText,
}

/// The text, without a byte-order mark: UTF-8, UTF-16 or, for bytes that are neither, the Latin letters of Windows
/// (code page 1252, which has those of ISO 8859-1).
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    let marked = Encoding::for_bom(bytes);
    let text = match marked {
        Some((encoding, mark)) => bytes.get(mark..).and_then(|rest| strict(encoding, rest)),
        None => match unmarked_utf_16(bytes) {
            Some(encoding) => strict(encoding, bytes),
            None => std::str::from_utf8(bytes).ok().map(Cow::Borrowed),
        },
    };
    match text {
        Some(text) if text.contains('\0') => Err(EncodingError::NoText),
        Some(text) => Ok(text),
        None if bytes.contains(&0) => Err(EncodingError::NoText),
        None => {
            let is_utf_8 = |chunk: std::str::Utf8Chunk<'_>| !chunk.valid().is_ascii();
            if marked.is_some() || bytes.utf8_chunks().any(is_utf_8) {
                return Err(EncodingError::Mixed { line: line_of_first_fault(bytes) });
            }
            strict(WINDOWS_1252, bytes).ok_or(EncodingError::NoText)
        }
    }
}

fn strict<'a>(encoding: &'static Encoding, bytes: &'a [u8]) -> Option<Cow<'a, str>> {
    encoding.decode_without_bom_handling_and_without_replacement(bytes)
}

/// For ASCII letters in UTF-16, every second byte is zero.
fn unmarked_utf_16(bytes: &[u8]) -> Option<&'static Encoding> {
    let zeros = |at: usize| bytes.iter().skip(at).step_by(2).filter(|byte| **byte == 0).count();
    match (zeros(0), zeros(1)) {
        (0, second) if 4 * second >= bytes.len() && second > 0 => Some(UTF_16LE),
        (first, 0) if 4 * first >= bytes.len() && first > 0 => Some(UTF_16BE),
        _ => None,
    }
}

fn line_of_first_fault(bytes: &[u8]) -> usize {
    let sound = std::str::from_utf8(bytes).map_or_else(|error| error.valid_up_to(), str::len);
    1 + bytes.iter().take(sound).filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Größe – 1\nnode.id=1\n";

    fn utf_16(to_bytes: fn(u16) -> [u8; 2], text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn a_file_is_read_as_it_was_saved() {
        let marked = format!("\u{feff}{TEXT}");
        let (latin, _, _) = WINDOWS_1252.encode(TEXT);
        for (how, bytes) in [
            ("UTF-8", TEXT.as_bytes().to_vec()),
            ("UTF-8 with a mark", marked.clone().into_bytes()),
            ("UTF-16LE with a mark", utf_16(u16::to_le_bytes, &marked)),
            ("UTF-16BE with a mark", utf_16(u16::to_be_bytes, &marked)),
            ("UTF-16LE", utf_16(u16::to_le_bytes, TEXT)),
            ("UTF-16BE", utf_16(u16::to_be_bytes, TEXT)),
            ("Windows-1252", latin.into_owned()),
        ] {
            assert_eq!(decode_text(&bytes).unwrap(), TEXT, "{how}");
        }
        assert_eq!(decode_text(b"").unwrap(), "");
    }

    #[test]
    fn what_is_ambiguous_or_no_text_is_refused() {
        let mixed = [b"# Gr\xc3\xb6\xc3\x9fe\nbroker.rack=".as_slice(), b"Z\xfcrich\n"].concat();
        assert_eq!(decode_text(&mixed), Err(EncodingError::Mixed { line: 2 }));
        assert_eq!(decode_text(b"PK\x03\x04\x00\x00\x08\x00\xff"), Err(EncodingError::NoText));
        assert_eq!(decode_text(b"a=1\0\n"), Err(EncodingError::NoText));
    }
}
