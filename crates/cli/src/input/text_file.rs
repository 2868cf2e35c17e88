//! Reads files that people write.

use std::io::Read;
use std::path::Path;
use std::{fs, io};

use klamm_config::{Comments, decode_text};

/// The text of a file, without a byte-order mark and with the line ends of Unix.
pub(crate) fn read(path: &Path, comments: Comments) -> io::Result<String> {
    decode(&fs::read(path)?, comments)
}

/// Reads a schema in the same way, or returns `None` if it has more than `bytes_max` bytes. It never reads much
/// more than that.
pub(crate) fn read_schema(input: impl Read, bytes_max: usize) -> io::Result<Option<String>> {
    // One byte of the text takes at most four in the file, as CRLF in UTF-16. The byte-order mark adds to that.
    let file_bytes_max = 4 * (bytes_max + 1);
    let mut bytes = Vec::new();
    input.take(file_bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > file_bytes_max {
        return Ok(None);
    }
    Ok(Some(decode(&bytes, Comments::Slashes)?).filter(|text| text.len() <= bytes_max))
}

fn decode(bytes: &[u8], comments: Comments) -> io::Result<String> {
    let text = decode_text(bytes, comments).map_err(io::Error::other)?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// The first line of a file, or else of standard input.
pub fn first_line(file: Option<&Path>) -> io::Result<String> {
    let mut text = String::new();
    match file {
        Some(path) => text = read(path, Comments::None)?,
        None => _ = io::stdin().read_line(&mut text)?,
    }
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_editors_save_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let windows = "\u{feff}Z\u{fc}rich\r\nBern\r\n";
        let utf_16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [windows.as_bytes(), &utf_16, b"Z\xc3\xbcrich\rBern\r"] {
            fs::write(&file, bytes).unwrap();
            assert_eq!(read(file.path(), Comments::None).unwrap(), "Z\u{fc}rich\nBern\n");
        }
    }

    #[test]
    fn a_limit_applies_to_the_text_and_ends_the_reading() {
        let utf_16: Vec<u8> = "\u{feff}\r\n\r\n\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read_schema(&utf_16[..], 3).unwrap().as_deref(), Some("\n\n\n"));
        assert_eq!(read_schema(&b"abcd"[..], 3).unwrap(), None);
        assert_eq!(read_schema(io::repeat(b' '), 3).unwrap(), None);
    }
}
