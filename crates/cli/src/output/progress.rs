//! Shows the progress of long work: on a terminal as one line that changes, and elsewhere as a line every ten
//! seconds.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use tokio::time::Instant;

/// The interval between two progress lines if the output is not a terminal.
const INTERVAL: Duration = Duration::from_secs(10);

/// Shows the progress of an operation on standard error.
#[derive(Debug)]
pub(crate) struct Progress {
    is_live: bool,
    last: String,
    next_line: Instant,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { is_live: io::stderr().is_terminal(), last: String::new(), next_line: Instant::now() }
    }

    /// Replaces the shown text by `text`. Ignores errors, since stderr may be closed.
    pub(crate) fn show(&mut self, text: &str) {
        if text == self.last {
            return;
        }
        if self.is_live {
            let _ = write!(io::stderr(), "\r\x1b[K{text}");
            let _ = io::stderr().flush();
        } else if Instant::now() >= self.next_line {
            let _ = writeln!(io::stderr(), "klamm: {text}");
            self.next_line = Instant::now() + INTERVAL;
        }
        text.clone_into(&mut self.last);
    }

    /// Prints a line that stays. The next text is shown below it.
    pub(crate) fn say(&mut self, text: &str) {
        self.clear();
        klamm_cli_records::say(text);
    }

    fn clear(&mut self) {
        if self.is_live && !self.last.is_empty() {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
        self.last.clear();
    }
}

/// Ends the line, so that later output starts on a new one.
impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}
