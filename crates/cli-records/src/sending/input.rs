//! The lines that a producer sends: those of standard input, or values from the arguments.

use std::io::{self, BufRead};

use tokio::sync::mpsc;

/// The most lines that are read and not sent yet.
const LINES_MAX: usize = 1_024;

/// A source of lines, without their ends.
#[derive(Debug)]
pub struct Input {
    pub(super) lines: mpsc::Receiver<io::Result<Vec<u8>>>,
}

impl Input {
    /// Reads standard input on its own thread, since a read may block for hours while acknowledgements arrive.
    pub fn stdin(line_end: Vec<u8>) -> Self {
        let (sender, lines) = mpsc::channel(LINES_MAX);
        std::thread::spawn(move || {
            let mut stdin = io::stdin().lock();
            while let Some(line) = next_line(&mut stdin, &line_end).transpose() {
                let is_error = line.is_err();
                if sender.blocking_send(line).is_err() || is_error {
                    return;
                }
            }
        });
        Self { lines }
    }

    /// Takes each of the values for a line.
    pub fn values(values: Vec<Vec<u8>>) -> Self {
        let (sender, lines) = mpsc::channel(values.len().max(1));
        for value in values {
            // The channel has room for all values.
            let _ = sender.try_send(Ok(value));
        }
        Self { lines }
    }
}

/// Returns the bytes up to the next `end`, without it. The last line may lack its end.
pub(crate) fn next_line(input: &mut impl BufRead, end: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let last = end.last().copied().unwrap_or(b'\n');
    loop {
        if input.read_until(last, &mut line)? == 0 {
            if end == b"\n" && has_cr_line_ends(&line) {
                let message = "its lines end with CR alone; convert them with `tr '\\r' '\\n'`";
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            return Ok((!line.is_empty()).then_some(line));
        }
        if line.ends_with(end) {
            line.truncate(line.len() - end.len());
            // On Windows, lines end in two characters.
            if end == b"\n" && line.ends_with(b"\r") {
                line.pop();
            }
            return Ok(Some(line));
        }
    }
}

/// Whether input without a line feed is text of several lines, which would become one record.
fn has_cr_line_ends(rest: &[u8]) -> bool {
    let is_text = |text: &str| !text.contains(|c: char| c.is_control() && !c.is_whitespace());
    str::from_utf8(rest).is_ok_and(|text| text.trim_end().contains('\r') && is_text(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &[u8], end: &[u8]) -> Vec<Vec<u8>> {
        let mut input = text;
        std::iter::from_fn(|| next_line(&mut input, end).unwrap()).collect()
    }

    #[test]
    fn input_is_cut_where_records_end() {
        assert_eq!(lines(b"a\r\n\nb", b"\n"), [b"a".to_vec(), Vec::new(), b"b".to_vec()]);
        assert_eq!(lines(b"a\nb\0c\0", b"\0"), [b"a\nb".to_vec(), b"c".to_vec()]);
        assert_eq!(lines(b"a;b;;c", b";;"), [b"a;b".to_vec(), b"c".to_vec()]);
        assert!(lines(b"", b"\n").is_empty());
    }

    #[test]
    fn text_whose_lines_end_with_cr_is_refused() {
        for mut text in [&b"a\rb"[..], b"a\rb\r"] {
            assert!(next_line(&mut text, b"\n").unwrap_err().to_string().contains("CR alone"));
        }
        for one in [&b"a\r"[..], b"\0\rb", b"\xff\rb"] {
            assert_eq!(lines(one, b"\n"), [one]);
        }
        assert_eq!(lines(b"a\rb\n", b"\n"), [b"a\rb"]);
        assert_eq!(lines(b"a\rb", b"\r"), [b"a", b"b"]);
    }
}
