//! A FUSE file system of one file, which delays each sync.
//!
//! It serves one request at a time. The data is kept in another file that is never synced, so the real disk adds nothing
//! to the delays. The messages are those of `linux/fuse.h`, version 7.31.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use anyhow::Context;
use klamm_tests::volume::Cap;
use rustix::io::Errno;

const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;
/// The lengths of `fuse_in_header`, `fuse_write_in` and `fuse_out_header`.
const IN_HEADER: usize = 40;
const WRITE_HEADER: usize = 40;
const OUT_HEADER: usize = 16;
const BIG_WRITES: u32 = 1 << 5;
const MAX_PAGES: u32 = 1 << 22;
/// The file has no page cache, so that every write of the loop device arrives at once.
const DIRECT_IO: u32 = 1;
const PAGE: u32 = 4096;
const WRITE_LEN_MAX: u32 = 1 << 20;

/// What makes a disk slow.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct Limits {
    /// Keep all data on a volume that writes this many MB per second
    #[arg(long, value_name = "MB_PER_S", value_parser = clap::value_parser!(u32).range(1..))]
    disk_rate: Option<u32>,
    /// Keep all data on a disk that takes this many milliseconds to flush its cache. With several values, the rows are
    /// repeated for each on the same clusters
    #[arg(long, value_name = "MS", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=1000))]
    disk_sync: Vec<u32>,
}

/// The command line of the server.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// A file with the milliseconds of a flush, which may change at any time
    sync_file: PathBuf,
}

/// The speed of a disk for some rows.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Speed {
    pub(super) rate: Option<u32>,
    pub(super) sync_ms: Option<u32>,
}

impl Limits {
    /// The disks of `--slow-disks`.
    pub(super) fn from_cloud_volume() -> Self {
        Self { disk_rate: Some(250), disk_sync: vec![1, 3] }
    }

    pub(crate) fn is_slow(&self) -> bool {
        *self != Self::default()
    }

    pub(super) fn cap(&self) -> Option<Cap> {
        self.disk_rate.map(|rate| Cap { bytes_per_second: u64::from(rate) * 1_000_000, ..Cap::NONE })
    }

    pub(super) fn delays_syncs(&self) -> bool {
        !self.disk_sync.is_empty()
    }

    /// The speeds with which the rows run; at least one.
    pub(crate) fn speeds(&self) -> Vec<Speed> {
        let speed = |index| Speed { rate: self.disk_rate, sync_ms: self.disk_sync.get(index).copied() };
        (0..self.disk_sync.len().max(1)).map(speed).collect()
    }
}

impl std::fmt::Display for Speed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.rate, self.sync_ms) {
            (None, None) => write!(f, "the disk as it is"),
            (Some(rate), None) => write!(f, "a disk of {rate} MB/s"),
            (None, Some(ms)) => write!(f, "a disk that syncs in {ms} ms"),
            (Some(rate), Some(ms)) => write!(f, "a disk of {rate} MB/s that syncs in {ms} ms"),
        }
    }
}

/// Serves the FUSE connection on the standard input with the file on the standard output, until it is unmounted.
pub(crate) fn serve(options: Options) -> anyhow::Result<()> {
    let mut fuse = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let stored = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    // A disk waits neither for a processor nor for the writeback of others. Without the rights, it is only less exact.
    let _ = rustix::process::setpriority_process(None, -20);
    let _ = rustix::process::configure_io_flusher_behavior(true);
    let mut device = Device { stored, options };
    let (mut request, mut response) = (vec![0; (WRITE_LEN_MAX + PAGE) as usize], Vec::new());
    loop {
        let served = fuse.read(&mut request).and_then(|len| {
            device.respond(request.get(..len).unwrap_or_default(), &mut response)?;
            fuse.write_all(&response)
        });
        let Err(error) = served else { continue };
        match Errno::from_io_error(&error) {
            Some(Errno::NODEV | Errno::CONNABORTED) => return Ok(()),
            // The request was cancelled.
            Some(Errno::NOENT | Errno::INTR) => {}
            _ => return Err(error).context("serve the slow disk"),
        }
    }
}

struct Device {
    stored: File,
    options: Options,
}

impl Device {
    /// Leaves `response` empty if the request has none.
    fn respond(&mut self, request: &[u8], response: &mut Vec<u8>) -> io::Result<()> {
        response.clear();
        let opcode = u32::from_ne_bytes(field(request, 4)?);
        if matches!(opcode, FORGET | BATCH_FORGET | INTERRUPT) {
            return Ok(());
        }
        response.resize(OUT_HEADER, 0);
        let mut code = 0;
        if let Err(error) = self.execute(opcode, request.get(IN_HEADER..).unwrap_or_default(), response) {
            response.truncate(OUT_HEADER);
            code = -Errno::from_io_error(&error).unwrap_or(Errno::IO).raw_os_error();
        }
        let (len, id) = (response.len() as u32, field::<8>(request, 8)?);
        response.splice(..OUT_HEADER, [&len.to_ne_bytes()[..], &code.to_ne_bytes(), &id].concat());
        Ok(())
    }

    /// Appends the result to `out`.
    fn execute(&mut self, opcode: u32, body: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        let put =
            |out: &mut Vec<u8>, words: &[u32]| out.extend(words.iter().flat_map(|word| word.to_ne_bytes()));
        match opcode {
            // `fuse_init_out`: version, read-ahead, flags, background limits, largest write, time granularity, pages.
            INIT => {
                put(out, &[7, 31, 0, BIG_WRITES | MAX_PAGES, 0, WRITE_LEN_MAX, 0]);
                out.extend(((WRITE_LEN_MAX / PAGE) as u16).to_ne_bytes());
                out.resize(OUT_HEADER + 64, 0);
            }
            // `fuse_attr_out`: validity, inode, size, blocks, times; then nanoseconds, mode, links, and the rest.
            GETATTR => {
                let wide = [0, 0, 1, self.stored.metadata()?.len(), 0, 0, 0, 0];
                out.extend(wide.into_iter().flat_map(u64::to_ne_bytes));
                put(out, &[0, 0, 0, 0o100_600, 1, 0, 0, 0, PAGE, 0]);
            }
            OPEN => put(out, &[0, 0, DIRECT_IO, 0]),
            READ | WRITE => {
                let (offset, len) =
                    (u64::from_ne_bytes(field(body, 8)?), u32::from_ne_bytes(field(body, 16)?));
                if opcode == READ {
                    out.resize(OUT_HEADER + len as usize, 0);
                    self.stored.read_exact_at(out.split_at_mut(OUT_HEADER).1, offset)?;
                } else {
                    self.stored.write_all_at(body.get(WRITE_HEADER..).unwrap_or_default(), offset)?;
                    put(out, &[len, 0]);
                }
            }
            FSYNC => {
                let ms = fs::read_to_string(&self.options.sync_file)?.parse().map_err(io::Error::other)?;
                sleep(Duration::from_millis(ms));
            }
            _ => return Err(Errno::NOSYS.into()),
        }
        Ok(())
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> io::Result<[u8; N]> {
    let field = bytes.get(at..).and_then(<[u8]>::first_chunk).copied();
    field.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
