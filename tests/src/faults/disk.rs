//! Disks whose power can be cut: file systems in files, mounted below the directory of a test.
//!
//! [`cut`] makes file systems lose all unflushed data at one instant, like the page cache of a machine in a power
//! failure. It needs root, ext4 and loop devices.

mod freeze;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::error::HarnessError;
use crate::tools::{self, ToolError, python3, run_to_end};

pub use super::stalls::Frozen;

/// How large a disk is, in bytes. Its file takes only as much as was written.
const SIZE: u64 = 1 << 30;
/// How long a step may take that makes, mounts or unmounts a file system.
const STEP_TIME_MAX: Duration = Duration::from_secs(60);
/// Nothing is flushed by chance: neither for a rename without a flush before it, nor, within ten minutes, for its age.
const OPTIONS: &str = "loop,noauto_da_alloc,commit=600";
/// Kills processes, and shuts file systems down without flushing their journals (`EXT4_IOC_SHUTDOWN`). Its arguments are the
/// directories, `--`, and the process ids.
///
/// The processes are killed first: shutting down a file system takes some milliseconds, and meanwhile it may report a
/// flush as completed that is not (6 of 300 times, Linux 6.18).
const CUT: &str = "
import array, fcntl, os, signal, sys
end = sys.argv.index('--')
disks = [os.open(path, os.O_RDONLY) for path in sys.argv[1:end]]
without_journal = array.array('I', [2])
for process in sys.argv[end + 1:]:
    os.kill(int(process), signal.SIGKILL)
for disk in disks:
    fcntl.ioctl(disk, 0x8004587D, without_journal)
";
/// Unmounts its first argument when its standard input is closed, also if the owner of the disk has died.
const KEEP: &str = "trap '' INT TERM HUP; read -r _; umount --lazy -- \"$1\"";
/// Ends when no loop device uses the image. Its arguments are the program `losetup` and the image.
const UNTIL_RELEASED: &str = r#"while [ -n "$("$1" --associated "$2")" ]; do sleep 0.01; done"#;

/// A separate file system, mounted as long as this value exists.
#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    at: PathBuf,
    options: &'static str,
    /// Unmounts when its standard input ends.
    keeper: Child,
}

impl Disk {
    /// Makes a file system in the file `image`, and mounts it on the directory `at`, which is made for it.
    pub fn make(image: PathBuf, at: PathBuf) -> Result<Self, HarnessError> {
        format(&image, SIZE)?;
        Self::of_image(image, at, OPTIONS)
    }

    /// Mounts the file system in `image` with these options of `mount`, on the directory `at`, which is made for it.
    pub fn of_image(image: PathBuf, at: PathBuf, options: &'static str) -> Result<Self, HarnessError> {
        fs::create_dir_all(&at).map_err(HarnessError::io("make a directory to mount on"))?;
        let mut keep = Command::new("sh");
        keep.args(["-c", KEEP, "sh"]).arg(&at).stdin(Stdio::piped());
        keep.stdout(Stdio::null()).stderr(Stdio::null());
        let keeper = keep.spawn().map_err(HarnessError::io("start a disk's keeper"))?;
        let disk = Self { image, at, options, keeper };
        disk.mount()?;
        Ok(disk)
    }

    fn mount(&self) -> Result<(), HarnessError> {
        run(administration("mount").args(["-t", "ext4", "-o", self.options]).arg(&self.image).arg(&self.at))
    }

    /// Unmounts the disk and mounts it again, after its power was cut and all processes that used it have ended.
    pub fn mount_again(&self) -> Result<(), HarnessError> {
        run(administration("umount").arg(&self.at))?;
        // Another test's mount namespace may have a copy of the mount, which keeps the failed file system alive.
        // Removing the directory detaches all copies.
        let renewed = fs::remove_dir(&self.at).and_then(|()| fs::create_dir(&self.at));
        renewed.map_err(HarnessError::io("renew a directory to mount on"))?;
        // A detached copy can still be in use for a moment, and `mount` would then return the failed file system.
        let losetup = administration("losetup");
        let mut wait = Command::new("sh");
        run(wait.args(["-c", UNTIL_RELEASED, "sh"]).arg(losetup.get_program()).arg(&self.image))?;
        self.mount()
    }

    /// Changes options of the mounted disk, such as `ro`.
    pub fn remount(&self, options: &str) -> Result<(), HarnessError> {
        run(administration("mount").args(["-o", &format!("remount,{options}")]).arg(&self.at))
    }

    pub fn at(&self) -> &Path {
        &self.at
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        drop(self.keeper.stdin.take());
        // The process ends by itself. If it cannot unmount, the directory remains.
        let _ = self.keeper.wait();
    }
}

/// Makes `data` a link to a new directory on the disk of node `id`, if `disks` has one. The first is that of node 1. The
/// directory stays until its disk is removed.
pub(crate) fn link_data(disks: &[PathBuf], id: u16, data: &Path) -> Result<(), HarnessError> {
    let Some(disk) = usize::from(id).checked_sub(1).and_then(|index| disks.get(index)) else { return Ok(()) };
    let linked = tempfile::tempdir_in(disk).and_then(|dir| std::os::unix::fs::symlink(dir.keep(), data));
    linked.map_err(HarnessError::io(format!("make a directory in {}", disk.display())))
}

/// Makes an ext4 file system of `size` bytes in the sparse file `image`.
pub fn format(image: &Path, size: u64) -> Result<(), HarnessError> {
    let file = File::create(image).and_then(|file| file.set_len(size));
    file.map_err(HarnessError::io(format!("make {}", image.display())))?;
    run(administration("mkfs.ext4").args(["-q", "-F"]).arg(image))
}

/// Allocates the file `path` until its disk has only `left` bytes free. Writing it would stall the node's syncs, and a
/// disk that is demoted for that stays out for a minute.
pub fn fill_but(path: &Path, left: u64) -> io::Result<()> {
    let file = File::create(path)?;
    let mut len = 0;
    while rustix::fs::statvfs(path).map(|space| space.f_bavail * space.f_frsize)? > left {
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), len, 1 << 20)?;
        len += 1 << 20;
    }
    Ok(())
}

/// Simulates a power cut: kills the processes with these ids, and loses all unflushed data on the disks. The disks
/// reject all writes until they are mounted again.
pub fn cut<'a>(
    disks: impl IntoIterator<Item = &'a Disk>,
    processes: impl IntoIterator<Item = u32>,
) -> Result<(), HarnessError> {
    let python = python3().map_err(|missing| HarnessError::io("cut the power")(io::Error::other(missing)))?;
    let mut command = Command::new(python);
    command.args(["-c", CUT]).args(disks.into_iter().map(Disk::at)).arg("--");
    run(command.args(processes.into_iter().map(|process| process.to_string())))
}

/// Checks whether this machine supports such disks.
pub fn available() -> Result<(), ToolError> {
    python3()?;
    let unavailable = |reason: String| ToolError::Unavailable {
        what: "root, ext4 and loop devices, for disks from which the power can be cut".to_owned(),
        reason,
    };
    let dir = tempfile::tempdir().map_err(|error| unavailable(error.to_string()))?;
    let tried = Disk::make(dir.path().join("image"), dir.path().join("disk"))
        .and_then(|disk| cut([&disk], []).and_then(|()| disk.mount_again()));
    tried.map_err(|error| unavailable(error.to_string()))
}

/// An administration program. If it does not exist, running it fails.
pub(super) fn administration(name: &str) -> Command {
    Command::new(tools::administration(name).unwrap_or_else(|_| name.into()))
}

pub(super) fn run(command: &mut Command) -> Result<(), HarnessError> {
    let outcome = run_to_end(command, STEP_TIME_MAX).map_err(io::Error::other);
    outcome.map(|_| ()).map_err(HarnessError::io("set up a disk"))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;
    use crate::skip;

    /// All tests of power cuts depend on this.
    #[test]
    fn a_cut_takes_what_was_not_flushed_and_nothing_else() {
        let test = "a_cut_takes_what_was_not_flushed_and_nothing_else";
        let Some(()) = skip::unless(test, available()) else { return };
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::make(dir.path().join("image"), dir.path().join("disk")).unwrap();
        let file = |name: &str| disk.at().join(name);
        let mut grown = File::create(file("grown")).unwrap();
        grown.write_all(b"flushed").unwrap();
        grown.sync_all().unwrap();
        File::open(disk.at()).unwrap().sync_all().unwrap();
        grown.write_all(b", not flushed").unwrap();
        fs::write(file("new"), "not flushed").unwrap();
        fs::write(file("renamed"), "not flushed").unwrap();
        fs::rename(file("renamed"), file("in place")).unwrap();
        assert_eq!(fs::read_to_string(file("grown")).unwrap(), "flushed, not flushed");

        cut([&disk], []).unwrap();
        grown.write_all(b"after the cut").unwrap_err();
        grown.sync_all().unwrap_err();
        drop(grown);
        disk.mount_again().unwrap();
        assert_eq!(fs::read_to_string(file("grown")).unwrap(), "flushed");
        for lost in ["new", "renamed", "in place"] {
            assert!(!file(lost).exists(), "{lost}");
        }
    }

    #[test]
    fn a_disk_works_again_although_another_mount_namespace_has_a_copy_of_its_mount() {
        let test = "a_disk_works_again_although_another_mount_namespace_has_a_copy_of_its_mount";
        let Some(()) = skip::unless(test, available()) else { return };
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::make(dir.path().join("image"), dir.path().join("disk")).unwrap();
        let mut unshare = administration("unshare");
        // The first namespace has an ordinary copy. The second belongs to another user namespace, so its copy is locked.
        // A process in it uses that copy for another second.
        let script =
            "unshare --map-root-user --mount sh -c 'cd \"$DISK\"; echo; sleep 1; cd /; read -r _'; exit";
        unshare.args(["--mount", "sh", "-c", script]).env("DISK", disk.at());
        unshare.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut namespace = unshare.spawn().unwrap();
        namespace.stdout.take().unwrap().read_exact(&mut [0]).unwrap();

        cut([&disk], []).unwrap();
        disk.mount_again().unwrap();
        fs::write(disk.at().join("file"), "after the cut").unwrap();
        namespace.wait().unwrap();
    }

    #[test]
    fn a_disk_is_unmounted_when_it_is_dropped() {
        let test = "a_disk_is_unmounted_when_it_is_dropped";
        let Some(()) = skip::unless(test, available()) else { return };
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::make(dir.path().join("image"), dir.path().join("disk")).unwrap();
        let at = disk.at().to_owned();
        // A file may still be open.
        let open = File::create(at.join("file")).unwrap();
        drop(disk);
        assert_eq!(fs::read_dir(at).unwrap().count(), 0);
        drop(open);
    }

    #[test]
    fn a_machine_without_them_says_what_it_lacks() {
        let dir = tempfile::tempdir().unwrap();
        let missing = Disk::make(dir.path().join("no directory").join("image"), dir.path().join("disk"));
        assert!(missing.unwrap_err().to_string().contains("no directory"));
    }
}
