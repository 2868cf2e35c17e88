//! Sets up a slow disk for the data of the benchmarks, and measures the speed of a disk without a broker.
//!
//! A capped volume limits the rate. The kernel's throttle cannot delay a sync, so for that the disk's image is served
//! through FUSE by a process that does ([`device`]).

pub(crate) mod device;

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use klamm_tests::disk::{self, Disk};
use klamm_tests::volume::{Cap, FileSystem, Volume};
use tempfile::TempDir;
use tokio::time::Instant;

use self::device::{Limits, Speed};
use crate::load::paced::bare_sync;
use crate::report::Report;

/// Enough for every benchmark. The image file is sparse.
const SIZE: u64 = 16 << 30;
/// Half of it takes a pass at 250 MB/s. The images fill up over a run, and must leave room for the other contenders.
const CONTENDER_SIZE: u64 = 6 << 30;
/// The defaults of ext4, as users have them: an `fdatasync` flushes the device twice if the file has grown, and otherwise
/// once. Only the background writes to a new file system are turned off.
const EXT4_OPTIONS: &str = "loop,noinit_itable";
/// The root of the FUSE mount is a regular file, and the connection is the standard input of `mount`.
const FUSE_OPTIONS: &str = "fd=0,rootmode=100000,user_id=0,group_id=0";
/// Tells the server of a disk how long a flush takes.
const SYNC_FILE: &str = "sync-ms";
const REMOVAL_TIME_MAX: Duration = Duration::from_secs(60);
const WRITE_TIME: Duration = Duration::from_secs(1);
const MIB_PER_SYNC: usize = 16;
/// What `replicated-small` has in flight, and so the most that one of its syncs can cover.
const KIB_PER_SMALL_SYNC: usize = 80;
const SYNCS: u64 = 200;

/// The slow disks of a run.
pub(crate) struct SlowDisks(Vec<SlowDisk>);

impl SlowDisks {
    fn new(limits: &Limits, count: u16, size: u64) -> anyhow::Result<Self> {
        let disks = (0..count).map(|_| SlowDisk::set_up(limits, size)).collect::<anyhow::Result<_>>();
        disks.map(Self).map_err(|error| {
            let reason = error.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
            anyhow!("cannot set up a slow disk, which needs root, loop devices, mkfs.ext4, FUSE for syncs and cgroup v1 for a rate: {reason}")
        })
    }

    /// Sets up `count` disks for the contenders of `--slow-disks`.
    pub(crate) fn for_contenders(count: u16) -> anyhow::Result<Self> {
        Self::new(&Limits::from_cloud_volume(), count, CONTENDER_SIZE)
    }

    pub(crate) fn set_sync(&self, ms: u32) -> std::io::Result<()> {
        self.0.iter().try_for_each(|disk| disk.set_sync(ms))
    }

    /// Sets up `count` disks for all data, or none if there are no limits. The first also holds all temporary
    /// directories of this process.
    pub(crate) fn set_up(limits: &Limits, count: u16) -> anyhow::Result<Self> {
        let disks = Self::new(limits, if limits.is_slow() { count } else { 0 }, SIZE)?;
        if let Some(first) = disks.directories().first() {
            tempfile::env::override_temp_dir(first).map_err(|_| anyhow!("there is a slow disk already"))?;
        }
        Ok(disks)
    }

    /// Makes the disks flush with `speed`, and reports how fast the first one is now.
    pub(crate) fn set_speed(&self, speed: Speed, report: &mut Report) -> anyhow::Result<()> {
        self.set_sync(speed.sync_ms.unwrap_or(0))?;
        report.disk = speed.to_string();
        measure(report)
    }

    /// Where the disks are mounted.
    pub(crate) fn directories(&self) -> Vec<PathBuf> {
        self.0.iter().flat_map(|disk| &disk.mounted).map(|mounted| mounted.at().to_owned()).collect()
    }
}

/// The file system of a slow disk.
enum Mounted {
    Plain(Disk),
    Capped(Volume),
}

impl Mounted {
    /// Without a cap, `image` must have a file system.
    fn new(image: &Path, at: PathBuf, cap: Option<Cap>) -> anyhow::Result<Self> {
        let Some(cap) = cap else {
            return Ok(Self::Plain(Disk::of_image(image.to_owned(), at, EXT4_OPTIONS)?));
        };
        let volume = Volume::from_image(image, FileSystem::Ext4)?;
        volume.set_cap(cap)?;
        Ok(Self::Capped(volume))
    }

    fn at(&self) -> &Path {
        match self {
            Self::Plain(disk) => disk.at(),
            Self::Capped(volume) => volume.at(),
        }
    }
}

/// A slow disk. It is removed with this value, or when the process dies.
struct SlowDisk {
    mounted: Option<Mounted>,
    /// Ends when the loop device releases its file, which is when the file system is unmounted.
    server: Option<Child>,
    directory: TempDir,
}

impl SlowDisk {
    fn set_up(limits: &Limits, size: u64) -> anyhow::Result<Self> {
        let mut slow =
            Self { mounted: None, server: None, directory: TempDir::with_prefix("klamm-bench-disk-")? };
        let [image, device, at] = ["image", "device", "disk"].map(|name| slow.directory.path().join(name));
        if limits.cap().is_some() {
            File::create(&image)?.set_len(size)?;
        } else {
            disk::format(&image, size)?;
        }
        if !limits.delays_syncs() {
            slow.mounted = Some(Mounted::new(&image, at, limits.cap())?);
            fs::remove_file(&image)?;
            return Ok(slow);
        }
        let fuse = File::options().read(true).write(true).open("/dev/fuse");
        let fuse = fuse.map_err(|error| anyhow!("/dev/fuse: {error}"))?;
        let stored = File::options().read(true).write(true).open(&image)?;
        fs::remove_file(&image)?;
        File::create(&device)?;
        let mut mount = Command::new("mount");
        mount.args(["--internal-only", "--no-canonicalize", "-t", "fuse", "-o", FUSE_OPTIONS, "klamm-bench"]);
        run(mount.arg(&device).stdin(fuse.try_clone()?))?;
        let mounted = slow.serve(fuse, stored).and_then(|()| Mounted::new(&device, at, limits.cap()));
        // From here on, only the loop device keeps the FUSE mount alive.
        run(Command::new("umount").args(["--lazy", "--no-canonicalize"]).arg(&device))?;
        slow.mounted = Some(mounted?);
        Ok(slow)
    }

    /// Starts the FUSE server in its own process group, so that Ctrl-C does not stop it: a process that is killed
    /// during a write cannot exit until the server has responded.
    fn serve(&mut self, fuse: File, stored: File) -> anyhow::Result<()> {
        self.set_sync(0)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("device").arg(self.directory.path().join(SYNC_FILE));
        command.process_group(0);
        self.server = Some(command.stdin(fuse).stdout(stored).spawn()?);
        Ok(())
    }

    /// Replaces the file as a whole, since the server reads it at each flush.
    fn set_sync(&self, ms: u32) -> std::io::Result<()> {
        let new = self.directory.path().join("new");
        fs::write(&new, ms.to_string())?;
        fs::rename(new, self.directory.path().join(SYNC_FILE))
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        self.mounted = None;
        let start = Instant::now();
        while self.server.as_mut().is_some_and(|server| matches!(server.try_wait(), Ok(None))) {
            if start.elapsed() > REMOVAL_TIME_MAX {
                eprintln!("the slow disk is still in use; it is removed when its last file is closed");
                return;
            }
            sleep(Duration::from_millis(10));
        }
    }
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let name = command.get_program().display().to_string();
    let output = command.stdout(Stdio::null()).output().map_err(|error| anyhow!("{name}: {error}"))?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Reports the write rate and the sync times of the disk that has the temporary directories.
fn measure(report: &mut Report) -> anyhow::Result<()> {
    let directory = TempDir::new()?;
    let file = directory.path().join("bare");
    let sync = bare_sync(&file, SYNCS, 1_000.0)?;
    let small_rate = write_rate(&file, KIB_PER_SMALL_SYNC << 10, 1).context("write to the disk")?;
    let rate = write_rate(&file, 1 << 20, MIB_PER_SYNC).context("write to the disk")?;
    for (what, value) in [
        (format!("MB/s of appends, with an fdatasync every {MIB_PER_SYNC} MiB"), Some(rate)),
        (format!("MB/s of appends, with an fdatasync every {KIB_PER_SMALL_SYNC} KiB"), Some(small_rate)),
        ("p50 ms of an append of 4 KiB with its fdatasync".to_owned(), sync.p50_ms),
        ("p99 ms of an append of 4 KiB with its fdatasync".to_owned(), sync.p99_ms),
    ] {
        report.figure("disk", &format!("{}: {what}", report.disk), &[("bare", Vec::from_iter(value))])?;
    }
    Ok(())
}

/// In MB/s.
fn write_rate(path: &Path, block_bytes: usize, blocks_per_sync: usize) -> std::io::Result<f64> {
    let (mut file, block) = (File::create(path)?, vec![b'.'; block_bytes]);
    let start = Instant::now();
    while start.elapsed() < WRITE_TIME {
        (0..blocks_per_sync).try_for_each(|_| file.write_all(&block))?;
        file.sync_data()?;
    }
    Ok(file.metadata()?.len() as f64 / 1e6 / start.elapsed().as_secs_f64())
}
