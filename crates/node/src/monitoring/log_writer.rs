//! Writes the log to standard error on a thread of its own, so that a reader that has stopped blocks no other thread.

use std::io::{self, Write};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

/// Lines are dropped while this many bytes wait.
const QUEUED_BYTES_MAX: usize = 4 << 20;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// A process has one standard error.
static QUEUE: Queue = Queue::new();

/// Starts the thread. Without it, as in tools, each line is written at once.
pub(crate) fn start() -> io::Result<()> {
    std::thread::Builder::new().name("klamm-log".to_owned()).spawn(|| {
        klamm_os::raise_thread_priority();
        loop {
            let lines = QUEUE.write_next(&mut io::stderr());
            if lines > 0 {
                tracing::warn!(lines, "dropped log lines because standard error was blocked");
            }
        }
    })?;
    QUEUE.state.lock().has_thread = true;
    Ok(())
}

/// Waits briefly until all lines are written, and returns whether they are.
pub(crate) fn flush() -> bool {
    let is_behind = |state: &mut State| state.is_writing || !state.bytes.is_empty();
    !QUEUE.changed.wait_while_for(&mut QUEUE.state.lock(), is_behind, FLUSH_TIMEOUT).timed_out()
}

/// Takes one whole line in each call.
pub(crate) struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let has_thread = QUEUE.state.lock().has_thread;
        if has_thread {
            QUEUE.push(line);
        } else {
            io::stderr().write_all(line)?;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    has_thread: bool,
    is_writing: bool,
    bytes: Vec<u8>,
    dropped_lines: u64,
}

impl Queue {
    const fn new() -> Self {
        let state = State { has_thread: false, is_writing: false, bytes: Vec::new(), dropped_lines: 0 };
        Self { state: Mutex::new(state), changed: Condvar::new() }
    }

    fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        if state.bytes.len() < QUEUED_BYTES_MAX {
            state.bytes.extend_from_slice(line);
        } else {
            state.dropped_lines += 1;
        }
        self.changed.notify_all();
    }

    /// Waits for lines and writes them. Returns how many were dropped after these.
    fn write_next(&self, sink: &mut impl Write) -> u64 {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| state.bytes.is_empty());
        let bytes = std::mem::take(&mut state.bytes);
        let dropped_lines = std::mem::take(&mut state.dropped_lines);
        state.is_writing = true;
        // Processes may share a pipe, where only short writes are atomic. An error cannot be reported anywhere.
        let write = || bytes.split_inclusive(|byte| *byte == b'\n').try_for_each(|line| sink.write_all(line));
        drop(MutexGuard::unlocked(&mut state, write));
        state.is_writing = false;
        self.changed.notify_all();
        dropped_lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_lines_are_dropped_and_counted_while_nothing_is_written() {
        let queue = Queue::new();
        let line = [vec![b'x'; QUEUED_BYTES_MAX / 3], vec![b'\n']].concat();
        (0..5).for_each(|_| queue.push(&line));
        let mut written = Vec::new();
        assert_eq!((queue.write_next(&mut written), written.len()), (2, 3 * line.len()));
        queue.push(b"next\n");
        assert_eq!(queue.write_next(&mut written), 0);
        assert!(written.ends_with(b"x\nnext\n"));
    }
}
