//! The lines that a producer sends: those of standard input, or values from the arguments.

use std::io::{self, BufRead};

use tokio::sync::mpsc;

use crate::process::say;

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
            let mut is_first = line_end == b"\n";
            while let Some(line) = next_line(&mut stdin, &line_end).transpose() {
                // Records such as HL7 messages contain CR, so it is no error.
                if std::mem::take(&mut is_first) && line.as_ref().is_ok_and(|line| line.contains(&b'\r')) {
                    say(
                        "line 1 contains CR, which ends no record; if it should, convert the input with tr '\\r' '\\n'",
                    );
                }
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
}
