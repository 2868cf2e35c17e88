//! The capped volumes of a contender: one for each of its nodes.

use std::path::PathBuf;
use std::thread;

use klamm_tests::volume::{Cap, FileSystem, Volume, Writes};

pub(crate) struct Volumes(Vec<Volume>);

impl Volumes {
    /// Makes volumes that have no cap yet.
    pub(crate) fn new(count: u16, file_system: FileSystem) -> anyhow::Result<Self> {
        Ok(Self((0..count).map(|_| Volume::new(file_system)).collect::<Result<_, _>>()?))
    }

    pub(crate) fn directories(&self) -> Vec<PathBuf> {
        self.0.iter().map(|volume| volume.at().to_owned()).collect()
    }

    pub(crate) fn set_cap(&self, cap: Cap) -> anyhow::Result<()> {
        Ok(self.0.iter().try_for_each(|volume| volume.set_cap(cap))?)
    }

    /// The mean of the volumes' counters.
    pub(crate) fn writes(&self) -> anyhow::Result<Writes> {
        let all = self.0.iter().map(Volume::writes).collect::<Result<Vec<_>, _>>()?;
        let mean = |count: fn(&Writes) -> u64| all.iter().map(count).sum::<u64>() / all.len() as u64;
        Ok(Writes { bytes: mean(|writes| writes.bytes), operations: mean(|writes| writes.operations) })
    }

    /// Writes the dirty data of all volumes at the same time.
    pub(crate) fn sync(&self) -> anyhow::Result<()> {
        thread::scope(|scope| {
            let syncs: Vec<_> = self.0.iter().map(|volume| scope.spawn(|| volume.sync())).collect();
            syncs.into_iter().try_for_each(|sync| Ok(sync.join().expect("a sync does not panic")?))
        })
    }

    pub(crate) fn trim(&self) -> anyhow::Result<()> {
        Ok(self.0.iter().try_for_each(Volume::trim)?)
    }
}
