//! The work of a volume without a broker or a network: one file for each partition, and threads that sync them.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use klamm_tests::paced::{Pace, Sent};
use tokio::time::Instant;

const SYNC_THREADS: usize = 16;

/// The files of the partitions.
pub(crate) struct Appends(Vec<File>);

/// A sync of a file by a thread. It covers the appends that were due at these times.
struct Job {
    thread: usize,
    file: usize,
    appends: Vec<Instant>,
}

/// Decides which thread syncs which file. A file has at most one sync at a time.
struct Syncs {
    threads: Vec<Sender<Job>>,
    idle_threads: Vec<usize>,
    /// For each file, the appends that no sync covers yet.
    waiting: Vec<Vec<Instant>>,
    is_syncing: Vec<bool>,
    /// The files that wait for a thread.
    queue: VecDeque<usize>,
    latencies: Vec<Duration>,
}

impl Appends {
    pub(crate) fn new(directory: &Path, partitions: usize) -> io::Result<Self> {
        // As on a broker, each has its own directory, which decides where the file system places it.
        let create = |index: usize| {
            let own = directory.join(index.to_string());
            fs::create_dir(&own).and_then(|()| File::create(own.join("log")))
        };
        (0..partitions).map(create).collect::<Result<_, _>>().map(Self)
    }

    /// Appends the batches to the files in turn. A batch counts as acknowledged when it is synced.
    pub(crate) fn send(&self, pace: &Pace) -> anyhow::Result<Sent> {
        thread::scope(|scope| {
            let (done, results) = mpsc::channel();
            let start_thread = |_| {
                let (sender, jobs) = mpsc::channel::<Job>();
                let done = done.clone();
                let sync = |job: Job| self.0[job.file].sync_data().map(|()| job);
                scope.spawn(move || jobs.into_iter().map(sync).try_for_each(|result| done.send(result)));
                sender
            };
            let syncs = Syncs::new((0..SYNC_THREADS).map(start_thread).collect(), self.0.len());
            self.append_all(pace, syncs, &results)
        })
    }

    fn append_all(
        &self,
        pace: &Pace,
        mut syncs: Syncs,
        results: &Receiver<io::Result<Job>>,
    ) -> anyhow::Result<Sent> {
        let batch = vec![b'.'; pace.record_bytes];
        let window = pace.window(self.0.len());
        let mut appended = 0;
        for due in pace.schedule(Instant::now()) {
            while let Ok(job) = results.recv_timeout(due.saturating_duration_since(Instant::now())) {
                syncs.on_synced(job?)?;
            }
            while appended - syncs.latencies.len() >= window {
                syncs.on_synced(results.recv()??)?;
            }
            let file = appended % self.0.len();
            (&self.0[file]).write_all(&batch)?;
            appended += 1;
            syncs.on_appended(file, due)?;
        }
        while syncs.latencies.len() < appended {
            syncs.on_synced(results.recv()??)?;
        }
        Ok(Sent { latencies: syncs.latencies, bytes: appended * batch.len(), errors: 0 })
    }
}

impl Syncs {
    fn new(threads: Vec<Sender<Job>>, files: usize) -> Self {
        Self {
            idle_threads: (0..threads.len()).collect(),
            threads,
            waiting: vec![Vec::new(); files],
            is_syncing: vec![false; files],
            queue: VecDeque::new(),
            latencies: Vec::new(),
        }
    }

    fn on_appended(&mut self, file: usize, due: Instant) -> anyhow::Result<()> {
        if self.waiting[file].is_empty() && !self.is_syncing[file] {
            self.queue.push_back(file);
        }
        self.waiting[file].push(due);
        self.maybe_start()
    }

    fn on_synced(&mut self, job: Job) -> anyhow::Result<()> {
        self.latencies.extend(job.appends.iter().map(Instant::elapsed));
        self.idle_threads.push(job.thread);
        self.is_syncing[job.file] = false;
        if !self.waiting[job.file].is_empty() {
            self.queue.push_back(job.file);
        }
        self.maybe_start()
    }

    fn maybe_start(&mut self) -> anyhow::Result<()> {
        if let (Some(&file), Some(&thread)) = (self.queue.front(), self.idle_threads.last()) {
            self.queue.pop_front();
            self.idle_threads.pop();
            self.is_syncing[file] = true;
            self.threads[thread].send(Job {
                thread,
                file,
                appends: std::mem::take(&mut self.waiting[file]),
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use klamm_client::Acks;

    use super::*;

    #[test]
    fn every_append_is_synced_and_timed() {
        let directory = tempfile::tempdir().unwrap();
        let appends = Appends::new(directory.path(), 40).unwrap();
        let pace = Pace {
            acks: Acks::All,
            record_bytes: 1_000,
            batch_bytes: 1_000,
            bytes_per_second: 1e7,
            duration: Duration::from_millis(200),
        };
        let sent = appends.send(&pace).unwrap();
        let stored: u64 = appends.0.iter().map(|file| file.metadata().unwrap().len()).sum();
        assert!((1..=2_000).contains(&sent.latencies.len()), "{}", sent.latencies.len());
        assert_eq!(sent.latencies.len() * 1_000, sent.bytes);
        assert_eq!(stored, sent.bytes as u64);
    }
}
