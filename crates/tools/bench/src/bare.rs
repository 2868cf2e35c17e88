//! Measures the same work without a broker: only sockets, files and checksums.
//!
//! Each part that has a subcommand is a separate process with one blocking thread, like a broker and its client.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Subcommand;
use klamm_perf::Chance;
use klamm_record::{BatchBuilder, Codec, NewRecord};
use klamm_types::Timestamp;
use serde::Serialize;
use tokio::time::Instant;

use self::log::{BareLog, LogOptions};

pub(crate) mod appends;
mod log;
pub(crate) mod node;
mod paced;
mod relay;

/// The bytes that one read takes from a socket, or one write gives it.
const CHUNK: usize = 1 << 20;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Bare {
    /// Takes batches, checks their CRC-32C, stores them, acknowledges them; until the sender closes
    Sink {
        /// The port to listen on
        port: u16,
        #[command(flatten)]
        log: LogOptions,
    },
    /// Sends a batch again and again
    Send {
        /// The port of the sink
        port: u16,
        /// Bytes of each record's value
        record_size: usize,
        /// Bytes of each batch
        batch_size: usize,
        /// How many batches may be unacknowledged
        in_flight: usize,
        /// How many records to send
        records: u64,
        /// The compression of each batch
        codec: Codec,
    },
    /// Like the sink, but also decompresses batches, and sends everything to two other sinks: a batch is acknowledged when both have
    /// acknowledged it
    Relay {
        /// The port to listen on
        port: u16,
        /// The port of the first sink
        first: u16,
        /// The port of the second sink
        second: u16,
        #[command(flatten)]
        log: LogOptions,
    },
    /// Leads and follows at once, for the producers and consumers of the light client; until it is killed
    Node {
        /// The port to listen on
        port: u16,
        /// The port of the first other node
        first: u16,
        /// The port of the second other node
        second: u16,
        #[command(flatten)]
        log: LogOptions,
    },
    /// Appends 4 KiB and waits until they are on the disk, by the clock
    Sync {
        /// How often
        count: u64,
        /// How often in a second
        rate: f64,
        /// The file to create
        file: PathBuf,
    },
    /// Sends single records by the clock, each after the acknowledgement of the last
    Pace {
        /// The port of the sink
        port: u16,
        /// Bytes of each record's value
        record_size: usize,
        /// How many records to send
        records: u64,
        /// How many in a second
        rate: f64,
    },
    /// Send a file to the first client, with pread and write
    Serve {
        /// The port to listen on
        port: u16,
        /// The file to send
        file: PathBuf,
    },
    /// Receive everything
    Take {
        /// The port of the server
        port: u16,
    },
}

/// The result of a client, as a line of JSON.
#[derive(Serialize)]
struct Run {
    seconds: f64,
    records: u64,
    bytes: u64,
}

impl Bare {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        match self {
            Self::Sink { port, log } => {
                let log = BareLog::create(log)?;
                sink(listen(*port)?, log)
            }
            Self::Relay { port, first, second, log } => {
                let log = BareLog::create(log)?;
                let followers = [connect(*first)?, connect(*second)?];
                relay::relay(listen(*port)?, followers, log)
            }
            Self::Node { port, first, second, log } => {
                node::serve(*port, [*first, *second], BareLog::create(log)?)
            }
            Self::Sync { count, rate, file } => {
                println!("{}", serde_json::to_string(&paced::append_and_sync(*count, *rate, file)?)?);
                Ok(())
            }
            Self::Pace { port, record_size, records, rate } => {
                let record = framed(&batch(*record_size, 1)?.0)?;
                println!(
                    "{}",
                    serde_json::to_string(&paced::send(connect(*port)?, &record, *records, *rate)?)?
                );
                Ok(())
            }
            Self::Send { port, record_size, batch_size, in_flight, records, codec } => {
                let run =
                    send(*port, &compressed_batch(*record_size, *batch_size, *codec)?, *in_flight, *records)?;
                println!("{}", serde_json::to_string(&run)?);
                Ok(())
            }
            Self::Serve { port, file } => serve(listen(*port)?, file),
            Self::Take { port } => {
                println!("{}", serde_json::to_string(&take(*port)?)?);
                Ok(())
            }
        }
    }
}

fn listen(port: u16) -> anyhow::Result<TcpStream> {
    let (socket, _) = TcpListener::bind(("127.0.0.1", port))?.accept()?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

fn connect(port: u16) -> anyhow::Result<TcpStream> {
    let socket = TcpStream::connect(("127.0.0.1", port))?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// A batch, and how many records it has.
fn batch(record_size: usize, batch_size: usize) -> anyhow::Result<(Vec<u8>, u64)> {
    compressed_batch(record_size, batch_size, Codec::None)
}

/// The records have the same text as those of `klamm perf`.
fn compressed_batch(record_size: usize, batch_size: usize, codec: Codec) -> anyhow::Result<(Vec<u8>, u64)> {
    let mut builder = BatchBuilder::new(codec.into());
    let mut chance = Chance::default();
    loop {
        let value = chance.text(record_size);
        let record = NewRecord::new(Timestamp(0), None, Some(&value));
        if builder.record_count() > 0 && builder.size_with(&record) > batch_size {
            break;
        }
        builder.append(&record)?;
    }
    let records = u64::from(builder.record_count().unsigned_abs());
    Ok((builder.build()?, records))
}

/// Each batch is prefixed with its length, in four bytes.
pub(crate) fn framed(batch: &[u8]) -> anyhow::Result<Vec<u8>> {
    Ok([&u32::try_from(batch.len())?.to_be_bytes(), batch].concat())
}

fn send(port: u16, batch: &(Vec<u8>, u64), in_flight: usize, records: u64) -> anyhow::Result<Run> {
    let (bytes, batch_records) = batch;
    let framed = framed(bytes)?;
    let mut socket = connect(port)?;
    let start = Instant::now();
    let (mut sent, mut acknowledged) = (0_u64, 0_u64);
    let count = records.div_ceil(*batch_records);
    let mut answers = vec![0; in_flight.max(1)];
    while acknowledged < count {
        while sent < count && sent - acknowledged < in_flight as u64 {
            socket.write_all(&framed)?;
            sent += 1;
        }
        let arrived = socket.read(&mut answers)?;
        ensure!(arrived > 0, "the sink closed the connection");
        acknowledged += arrived as u64;
    }
    let seconds = start.elapsed().as_secs_f64();
    Ok(Run { seconds, records: count * batch_records, bytes: count * bytes.len() as u64 })
}

/// One byte acknowledges one batch.
fn sink(mut socket: TcpStream, mut log: BareLog) -> anyhow::Result<()> {
    let mut inbox = Inbox::new();
    while inbox.fill(&mut socket)? {
        let whole = inbox.whole();
        let (len, batches) = (whole.len(), log.append(whole)?);
        inbox.drop_front(len);
        socket.write_all(&vec![1; batches])?;
    }
    Ok(())
}

/// Received bytes that were not used yet.
struct Inbox {
    buffer: Vec<u8>,
    filled: usize,
}

impl Inbox {
    fn new() -> Self {
        Self { buffer: vec![0; 4 * CHUNK], filled: 0 }
    }

    /// Reads once; `false` if the sender has closed.
    fn fill(&mut self, socket: &mut TcpStream) -> io::Result<bool> {
        if self.filled == self.buffer.len() {
            self.buffer.resize(self.buffer.len() * 2, 0);
        }
        let arrived = socket.read(self.buffer.get_mut(self.filled..).unwrap_or_default())?;
        self.filled += arrived;
        Ok(arrived > 0)
    }

    /// All batches that are there from end to end, each behind its length.
    fn whole(&self) -> &[u8] {
        let filled = self.buffer.get(..self.filled).unwrap_or_default();
        let mut end = 0;
        while let Some(batch) = next_batch(filled.get(end..).unwrap_or_default()) {
            end += 4 + batch.len();
        }
        filled.get(..end).unwrap_or_default()
    }

    fn drop_front(&mut self, len: usize) {
        self.buffer.copy_within(len..self.filled, 0);
        self.filled -= len;
    }
}

fn next_batch(bytes: &[u8]) -> Option<&[u8]> {
    let len = u32::from_be_bytes(*bytes.first_chunk::<4>()?);
    bytes.get(4..)?.get(..usize::try_from(len).ok()?)
}

fn frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let frame = next_batch(bytes)?;
        bytes = bytes.get(4 + frame.len()..)?;
        Some(frame)
    })
}

fn serve(mut socket: TcpStream, path: &PathBuf) -> anyhow::Result<()> {
    let file = File::open(path).with_context(|| path.display().to_string())?;
    let mut buffer = vec![0; CHUNK / 4];
    let mut at = 0;
    loop {
        let read = file.read_at(&mut buffer, at)?;
        if read == 0 {
            return Ok(());
        }
        socket.write_all(buffer.get(..read).unwrap_or_default())?;
        at += read as u64;
    }
}

fn take(port: u16) -> anyhow::Result<Run> {
    let mut socket = connect(port)?;
    let start = Instant::now();
    let mut buffer = vec![0; CHUNK];
    let mut bytes = 0;
    loop {
        match socket.read(&mut buffer) {
            Ok(0) => break,
            Ok(arrived) => bytes += arrived as u64,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Run { seconds: start.elapsed().as_secs_f64(), records: 0, bytes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sink_takes_what_is_whole_and_refuses_what_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        for damaged in [false, true] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let port = listener.local_addr().unwrap().port();
            let log = BareLog::create(&LogOptions::cached(dir.path().to_owned())).unwrap();
            let server = std::thread::spawn(move || sink(listener.accept().unwrap().0, log));
            let mut batch = batch(100, 1000).unwrap();
            batch.0[200] ^= u8::from(damaged);
            let sent = send(port, &batch, 5, 100);
            assert_eq!(server.join().unwrap().is_err(), damaged);
            assert_eq!(sent.is_err(), damaged);
            if !damaged {
                let stored = std::fs::metadata(dir.path().join("0")).unwrap().len();
                assert_eq!(stored, sent.unwrap().bytes);
            }
        }
    }
}
