//! The loop of the campaigns: faults come in an order that a seed decides, and a node fails and returns in each round.
//!
//! A campaign brings its own load, its own kinds of faults and its own checks.

use std::fmt::Debug;
use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use klamm_types::SplitMix64;
use tokio::time::Instant;

use crate::cluster::{Cluster, HarnessError};

const STOP_TIME_MAX: Duration = Duration::from_secs(90);

/// The ways in which a node's process goes away.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Outage {
    /// `kill -9`.
    Kill,
    /// An orderly stop.
    Stop,
    /// SIGSTOP, and later SIGCONT.
    Pause,
    /// `kill -9`, after which the node returns with an empty disk.
    Wipe,
}

impl Outage {
    /// Takes a node away until `meanwhile` has ended. Returns its result once all nodes serve again.
    pub async fn during<T>(
        self,
        cluster: &mut Cluster,
        victim: u16,
        meanwhile: impl Future<Output = T>,
    ) -> Result<T, HarnessError> {
        let node = cluster.node(victim);
        match self {
            Self::Kill | Self::Wipe => node.kill()?,
            Self::Stop => node.terminate(STOP_TIME_MAX).await?,
            Self::Pause => node.pause()?,
        }
        if self == Self::Wipe {
            let data = node.home().join("data");
            let emptied = fs::remove_dir_all(&data).and_then(|()| fs::create_dir(&data));
            emptied.map_err(HarnessError::io("empty a node's disk"))?;
        }
        let result = meanwhile.await;
        if self == Self::Pause {
            node.resume()?;
        } else {
            node.restart()?;
        }
        cluster.wait_ready().await?;
        Ok(result)
    }
}

/// Returns `KLAMM_CHAOS_SEED`, which repeats a run, or else a new seed.
pub fn seed() -> u64 {
    let new = || UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64;
    let seed = number_in("KLAMM_CHAOS_SEED").unwrap_or_else(new);
    eprintln!("KLAMM_CHAOS_SEED={seed}");
    seed
}

/// Returns each fault as often as its count says, in random order.
pub fn shuffled<F: Copy>(counts: impl IntoIterator<Item = (F, usize)>, chance: &mut SplitMix64) -> Vec<F> {
    let faults = counts.into_iter().flat_map(|(fault, count)| std::iter::repeat_n(fault, count));
    chance.shuffled(faults.collect())
}

/// Calls `round` with the number and the kind of each fault, and prints them, so that a failure shows its round. No
/// round begins after `KLAMM_CHAOS_SECONDS`, if that is set.
pub async fn run<F: Copy + Debug>(faults: &[F], mut round: impl AsyncFnMut(usize, F)) {
    let start = Instant::now();
    let time_max = number_in("KLAMM_CHAOS_SECONDS").map_or(Duration::MAX, Duration::from_secs);
    for (number, fault) in faults.iter().enumerate() {
        if start.elapsed() >= time_max {
            return eprintln!("ended after {number} rounds");
        }
        eprintln!("round {number} of {} at {:.1?}: {fault:?}", faults.len(), start.elapsed());
        round(number, *fault).await;
    }
}

/// Returns the number in an environment variable, if it is set.
#[expect(clippy::disallowed_methods, reason = "a campaign that is started by hand has parameters")]
pub fn number_in(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is not a number")))
}
