//! The audit log: one JSON object per line for each login, denial, administrative change and unclean
//! election.
//!
//! Recording an event only appends to a bounded buffer, which a thread writes out. A slow or full disk
//! therefore loses events instead of delaying requests, and the log then says how many.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, SyncSender};

use parking_lot::Mutex;
use serde::Serialize;

const BUFFER_BYTES_MAX: usize = 8 << 20;

/// One line of the log.
#[derive(Debug, Serialize)]
pub struct AuditEntry<'a> {
    pub time_ms: i64,
    #[serde(flatten)]
    pub event: AuditEvent<'a>,
    /// `None` before a login.
    pub principal: Option<String>,
    pub peer: SocketAddr,
    pub listener: &'a str,
}

#[derive(Debug, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum AuditEvent<'a> {
    Login {
        mechanism: &'a str,
    },
    LoginFailed {
        reason: &'a str,
    },
    AccessDenied {
        operation: &'a str,
        resource: &'a str,
        name: &'a str,
    },
    Change {
        api: &'a str,
        resources: &'a [String],
        /// The error codes in the response; `None` if the connection ended before it.
        errors: Option<&'a [i16]>,
    },
}

/// The line for an election of a leader that may lack committed records. It has no client.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename = "unclean_election")]
pub struct ElectionEntry<'a> {
    pub time_ms: i64,
    pub topic: &'a str,
    pub partition: i32,
    pub leader: i32,
}

/// Clones write to the same log. Its thread ends with the last of them.
#[derive(Clone, Debug)]
pub struct AuditLog {
    buffer: Arc<Mutex<Buffer>>,
    wake: SyncSender<()>,
}

#[derive(Debug, Default)]
struct Buffer {
    lines: Vec<u8>,
    events: u64,
    dropped: u64,
}

impl AuditLog {
    /// Appends to the file at `path`. It is opened for each write, so it can be rotated by renaming it.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        let append = move |lines: &[u8]| {
            OpenOptions::new().create(true).append(true).mode(0o600).open(&path)?.write_all(lines)
        };
        append(&[])?;
        Self::start(append)
    }

    fn start(append: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static) -> io::Result<Self> {
        let (wake, woken) = mpsc::sync_channel(1);
        let buffer = Arc::default();
        let log = Self { buffer: Arc::clone(&buffer), wake };
        std::thread::Builder::new()
            .name("klamm-audit".to_owned())
            .spawn(move || write_out(&buffer, &woken, append))?;
        Ok(log)
    }

    pub fn record(&self, entry: &AuditEntry<'_>) {
        self.push(serde_json::to_vec(entry));
    }

    pub fn record_election(&self, entry: &ElectionEntry<'_>) {
        self.push(serde_json::to_vec(entry));
    }

    fn push(&self, line: serde_json::Result<Vec<u8>>) {
        let mut buffer = self.buffer.lock();
        match line {
            Ok(line) if buffer.lines.len() + line.len() < BUFFER_BYTES_MAX => {
                buffer.lines.extend(line);
                buffer.lines.push(b'\n');
                buffer.events += 1;
            }
            _ => buffer.dropped += 1,
        }
        drop(buffer);
        // A full channel means that the thread will wake anyway.
        let _ = self.wake.try_send(());
    }
}

fn write_out(buffer: &Mutex<Buffer>, woken: &Receiver<()>, mut append: impl FnMut(&[u8]) -> io::Result<()>) {
    let mut is_failing = false;
    for () in woken {
        let Buffer { mut lines, events, dropped } = std::mem::take(&mut *buffer.lock());
        if dropped > 0 {
            lines.extend(format!("{{\"event\":\"dropped\",\"count\":{dropped}}}\n").bytes());
        }
        if is_failing {
            // The failed write may have ended within a line.
            lines.insert(0, b'\n');
        }
        let written = append(&lines);
        if let Err(error) = &written {
            buffer.lock().dropped += events + dropped;
            if !is_failing {
                tracing::error!(%error, "cannot write the audit log; events are dropped");
            }
        }
        is_failing = written.is_err();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_stalled_disk_blocks_no_caller_and_lost_events_are_counted() {
        let (disk, written) = mpsc::sync_channel(0);
        let log = AuditLog::start(move |lines| disk.send(lines.to_vec()).map_err(io::Error::other)).unwrap();
        let reason = "x".repeat(BUFFER_BYTES_MAX / 2) + "\n";
        for _ in 0..4 {
            let event = AuditEvent::LoginFailed { reason: &reason };
            log.record(&AuditEntry {
                time_ms: 1,
                event,
                principal: None,
                peer: ([127, 0, 0, 1], 1).into(),
                listener: "A",
            });
        }
        drop(log);
        let text = String::from_utf8(written.iter().collect::<Vec<_>>().concat()).unwrap();
        let (mut kept, mut dropped) = (0, 0);
        for line in text.lines() {
            match serde_json::from_str::<Value>(line).unwrap()["count"].as_u64() {
                Some(count) => dropped += count,
                None => kept += 1,
            }
        }
        assert!(kept + dropped == 4 && dropped >= 2, "{kept} kept, {dropped} dropped");
    }
}
