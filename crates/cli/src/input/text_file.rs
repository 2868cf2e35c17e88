//! Reads files that people write, in the encoding that their editor used.

use std::path::Path;
use std::{fs, io};

use klamm_config::decode_text;

/// The text of a file, without a byte-order mark and with the line ends of Unix.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    decode(&fs::read(path)?)
}

/// The same for the bytes of a file.
pub(crate) fn decode(bytes: &[u8]) -> io::Result<String> {
    let text = decode_text(bytes).map_err(io::Error::other)?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_editors_save_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let windows = "\u{feff}Z\u{fc}rich\r\nBern\r\n";
        let utf_16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [windows.as_bytes(), &utf_16, b"Z\xfcrich\rBern\r"] {
            fs::write(&file, bytes).unwrap();
            assert_eq!(read(file.path()).unwrap(), "Z\u{fc}rich\nBern\n");
        }
    }
}
