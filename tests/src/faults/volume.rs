//! Volumes whose writes are capped in bytes and in operations per second, like those of a cloud.
//!
//! A volume is two stacked loop devices. The kernel throttles the lower one, so the cap also holds for writeback. The
//! upper one has the file system and a short queue, like a disk. Reads are not capped.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use super::disk::{administration, run};
use crate::error::HarnessError;
use crate::tools::ToolError;

const KEEPER: &str = include_str!("volume.sh");
const RULES: &str = "/sys/fs/cgroup/blkio";
/// The image is sparse.
const IMAGE_BYTES: u64 = 40 << 30;
const SECTOR_BYTES: u64 = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    Ext4,
    Xfs,
}

impl FileSystem {
    pub fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
        }
    }
}

/// The limits of a volume's writes. Zero means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cap {
    pub bytes_per_second: u64,
    pub iops: u32,
}

impl Cap {
    pub const NONE: Self = Self { bytes_per_second: 0, iops: 0 };
}

/// The writes that a volume has completed.
#[derive(Clone, Copy, Debug)]
pub struct Writes {
    pub bytes: u64,
    pub operations: u64,
}

/// A mounted volume. It is removed with this value, or when the process dies.
#[derive(Debug)]
pub struct Volume {
    keeper: Child,
    at: PathBuf,
    /// The directories of the two devices in `/sys/block`.
    upper: PathBuf,
    lower: PathBuf,
    _directory: TempDir,
}

impl Volume {
    /// Makes a volume without a cap. Its image is in the temporary directory.
    pub fn new(file_system: FileSystem) -> Result<Self, HarnessError> {
        let image = tempfile::NamedTempFile::with_prefix("klamm-image-")
            .and_then(|image| image.as_file().set_len(IMAGE_BYTES).map(|()| image))
            .map_err(HarnessError::io("make the image of a volume"))?;
        Self::from_image(image.path(), file_system)
    }

    /// Makes a volume without a cap in an existing file, which may then be unlinked.
    pub fn from_image(image: &Path, file_system: FileSystem) -> Result<Self, HarnessError> {
        check_throttle()
            .and_then(|()| Self::mount(image, file_system))
            .map_err(HarnessError::io("set up a capped volume"))
    }

    fn mount(image: &Path, file_system: FileSystem) -> io::Result<Self> {
        let directory = TempDir::with_prefix("klamm-volume-")?;
        let at = directory.path().to_owned();
        let mut command = Command::new("sh");
        command.args(["-c", KEEPER, "sh"]).args([image, &at]).args([file_system.name(), RULES]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // A signal to this process's group must not reach the keeper.
        let mut keeper = command.process_group(0).spawn()?;
        let mut line = String::new();
        if let Some(output) = keeper.stdout.take() {
            BufReader::new(output).read_line(&mut line)?;
        }
        let Some((upper, lower)) = line.trim().split_once(' ') else {
            let mut errors = String::new();
            keeper.stderr.take().map(|mut output| output.read_to_string(&mut errors)).transpose()?;
            keeper.wait()?;
            return Err(io::Error::other(errors.trim().to_owned()));
        };
        let [upper, lower] = [upper, lower].map(|name| Path::new("/sys/block").join(name));
        Ok(Self { keeper, at, upper, lower, _directory: directory })
    }

    pub fn at(&self) -> &Path {
        &self.at
    }

    pub fn set_cap(&self, cap: Cap) -> Result<(), HarnessError> {
        let set = |rule: &str, limit: u64| {
            let device = fs::read_to_string(self.lower.join("dev"))?;
            fs::write(
                format!("{RULES}/blkio.throttle.write_{rule}_device"),
                format!("{} {limit}", device.trim()),
            )
        };
        set("bps", cap.bytes_per_second)
            .and_then(|()| set("iops", cap.iops.into()))
            .map_err(HarnessError::io("cap a volume"))
    }

    pub fn writes(&self) -> Result<Writes, HarnessError> {
        let read = || {
            let text = fs::read_to_string(self.upper.join("stat"))?;
            let field = |index| {
                let number = text.split_whitespace().nth(index).and_then(|field| field.parse::<u64>().ok());
                number.ok_or_else(|| io::Error::other(format!("no field {index} in {text:?}")))
            };
            Ok(Writes { operations: field(4)?, bytes: field(6)? * SECTOR_BYTES })
        };
        read().map_err(HarnessError::io("read the counters of a volume"))
    }

    /// Waits until all dirty data of the volume is written.
    pub fn sync(&self) -> Result<(), HarnessError> {
        let synced = File::open(&self.at).and_then(|root| Ok(rustix::fs::syncfs(root)?));
        synced.map_err(HarnessError::io("sync a volume"))
    }

    /// Frees the space that deleted files take in the image. A cap would count that space as written, so lift it first.
    pub fn trim(&self) -> Result<(), HarnessError> {
        self.sync()?;
        run(administration("fstrim").arg(&self.at))
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Waiting closes the keeper's input. If it cannot unmount, the directory remains.
        let _ = self.keeper.wait();
    }
}

/// Checks whether this machine supports capped volumes with this file system.
pub fn available(file_system: FileSystem) -> Result<(), ToolError> {
    let tried = Volume::new(file_system).and_then(|volume| volume.set_cap(Cap::NONE));
    tried.map_err(|error| ToolError::Unavailable {
        what: format!("root, loop devices, mkfs.{} and cgroup v1, for capped volumes", file_system.name()),
        reason: error.to_string(),
    })
}

/// In version 1, a rule holds for one group only, and writeback belongs to the root group. So this process must be in
/// that group too. Only the real root has a `release_agent`; that of a container has none.
fn check_throttle() -> io::Result<()> {
    let is_in_root = fs::read_to_string("/proc/self/cgroup")?.lines().any(|line| line.ends_with(":blkio:/"));
    if !rustix::process::geteuid().is_root() {
        Err(io::Error::other("the user is not root"))
    } else if !is_in_root || !Path::new(RULES).join("release_agent").exists() {
        Err(io::Error::other(
            "the process is not in the root group of cgroup v1's blkio; v2 is not supported",
        ))
    } else {
        Ok(())
    }
}
