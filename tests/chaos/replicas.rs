//! Compares the replicas on the disks of all nodes.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use klamm_tests::cluster::wait_for;
use klamm_tests::node_process::binary;
use klamm_types::SplitMix64;
use tokio::process::Command;

use super::server::Server;
use super::{PARTITIONS, TOPIC, accounts, partitions};

/// Longer than it takes a node to note its high watermarks again.
const NOTE_TIME_MAX: Duration = Duration::from_secs(30);

/// Waits until all nodes have noted these ends as the high watermarks of all partitions.
pub(crate) async fn high_watermarks_are(server: &Server, ends: &[i64; PARTITIONS]) {
    wait_for("all high watermarks are the ends of the logs", NOTE_TIME_MAX, async || {
        for id in server.ids() {
            let noted = high_watermarks(&server.data(id))?;
            if noted != ends.map(Some) {
                return Err(format!("node {id}: {noted:?}, not {ends:?}"));
            }
        }
        Ok(())
    })
    .await
    .unwrap();
}

/// The high watermarks that a node has noted for itself; the file is Kafka's.
fn high_watermarks(data: &Path) -> Result<[Option<i64>; PARTITIONS], String> {
    let file = data.join("replication-offset-checkpoint");
    let text = fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
    let mut noted = [None; PARTITIONS];
    for line in text.lines() {
        if let [TOPIC, partition, offset] = line.split(' ').collect::<Vec<_>>()[..]
            && let Some(place) = partition.parse().ok().and_then(|partition: usize| noted.get_mut(partition))
        {
            *place = offset.parse().ok();
        }
    }
    Ok(noted)
}

/// Compares the replicas of each partition. Returns the number of compared bytes per replica, or the differences.
pub(crate) fn compare(server: &Server) -> Result<u64, String> {
    let replicas = |partition| {
        let directory = |id| server.data(id).join(format!("{TOPIC}-{partition}"));
        server.ids().into_iter().map(directory).collect::<Vec<_>>()
    };
    (0..PARTITIONS).map(|partition| klamm_tests::replicas::compare(&replicas(partition))).sum()
}

/// Empties `data`, which may be a mount point.
pub(crate) fn wipe(data: &Path) {
    for entry in fs::read_dir(data).unwrap() {
        let path = entry.unwrap().path();
        let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
        removed.unwrap();
    }
}

/// The oldest segment of each partition in `data`, and that of the accounts if there are any.
fn oldest_segments(data: &Path) -> Vec<PathBuf> {
    let oldest = |directory: PathBuf| {
        let files = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        files.filter(|path| path.extension().is_some_and(|ending| ending == "log")).min().unwrap()
    };
    let compacted = Some(data.join(accounts::partition().to_string())).filter(|path| path.exists());
    partitions().map(|at| data.join(at.to_string())).chain(compacted).map(oldest).collect()
}

/// Removes the oldest segment of every other partition in `data`, and halves that of the rest.
pub(crate) fn damage(data: &Path, chance: &mut SplitMix64) {
    for (number, segment) in (chance.index(2)..).zip(oldest_segments(data)) {
        let file = fs::OpenOptions::new().write(true).open(&segment).unwrap();
        match number % 2 {
            0 => fs::remove_file(segment).unwrap(),
            _ => file.set_len(file.metadata().unwrap().len() / 2).unwrap(),
        }
    }
}

/// Flips a bit in the first half of the oldest segment of each partition in `data`.
pub(crate) fn flip_bits(data: &Path, chance: &mut SplitMix64) {
    for segment in oldest_segments(data) {
        let file = fs::OpenOptions::new().read(true).write(true).open(&segment).unwrap();
        // A segment whose loss is not repaired yet is empty.
        let half = usize::try_from(file.metadata().unwrap().len() / 2).unwrap();
        if half > 0 {
            let position = chance.index(half) as u64;
            let mut byte = [0];
            file.read_exact_at(&mut byte, position).unwrap();
            file.write_all_at(&[byte[0] ^ (1 << chance.index(8))], position).unwrap();
        }
    }
}

/// Runs `klamm log verify` on the data of a stopped node.
pub(crate) async fn verify(data: &Path) {
    let mut command = Command::new(binary().unwrap());
    command.args(["log", "verify"]).arg(data).stdin(Stdio::null());
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{}: {}", data.display(), String::from_utf8_lossy(&output.stdout));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn high_watermarks_are_read_from_the_note() {
        let directory = tempfile::tempdir().unwrap();
        let note = format!("0\n3\n{TOPIC} 0 17\n{TOPIC} 2 5\nanother 1 9\n");
        fs::write(directory.path().join("replication-offset-checkpoint"), note).unwrap();
        assert_eq!(high_watermarks(directory.path()).unwrap(), [Some(17), None, Some(5)]);
    }
}
