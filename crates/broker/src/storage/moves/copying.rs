//! Runs the moves: one at a time for each target directory, all within one limit of bytes per second.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_log::{LogError, LogMove};
use tokio::time::Instant;

use super::{DirMoves, Move, MoveHost};
use crate::blocking::run_blocking;
use crate::replication::fetcher::throttle::Throttle;
use crate::storage::disks::Disk;

/// The most bytes of a step. Each step ends with a sync, and a cancellation waits for it.
const STEP_BYTES_MAX: u64 = 8 << 20;
/// Under a rate limit, one step copies the bytes of a second divided by this number.
const STEPS_PER_SECOND: u64 = 10;
const PAUSE: Duration = Duration::from_millis(1000 / STEPS_PER_SECOND);

/// What follows a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Next {
    Step,
    /// The move cannot end now, and the others get their turn.
    OtherMoves,
    Ended,
}

impl DirMoves {
    /// Runs the moves as long as it is polled.
    pub(crate) async fn run(self: &Arc<Self>, host: Arc<dyn MoveHost>) {
        let throttle = Throttle::new();
        join_all(self.dirs.disks().iter().map(|target| self.fill(&host, target, &throttle))).await;
    }

    async fn fill(self: &Arc<Self>, host: &Arc<dyn MoveHost>, target: &Arc<Disk>, throttle: &Throttle) {
        let mut added = self.added.subscribe();
        loop {
            let moves = self.moves_to(target);
            if moves.is_empty() && added.changed().await.is_err() {
                return;
            }
            for moving in moves {
                if self.take_turn(host, &moving, throttle).await == Next::OtherMoves {
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    fn moves_to(&self, target: &Arc<Disk>) -> Vec<Arc<Move>> {
        let moves = self.moves.lock();
        moves.values().filter(|moving| Arc::ptr_eq(&moving.target, target)).cloned().collect()
    }

    async fn take_turn(
        self: &Arc<Self>,
        host: &Arc<dyn MoveHost>,
        moving: &Arc<Move>,
        throttle: &Throttle,
    ) -> Next {
        loop {
            if moving.is_hung() {
                return Next::OtherMoves;
            }
            let rate = host.move_bytes_per_second();
            let is_exhausted = rate.is_some_and(|rate| throttle.is_exhausted(rate, Instant::now()));
            // A step runs even if it may copy nothing, so that it notices a replica that is gone.
            let bytes_max = match rate {
                _ if is_exhausted => 0,
                Some(rate) => (rate / STEPS_PER_SECOND).clamp(1, STEP_BYTES_MAX),
                None => STEP_BYTES_MAX,
            };
            let moves = Arc::clone(self);
            let host = Arc::clone(host);
            let moving = Arc::clone(moving);
            let stepped = run_blocking(move || moves.step(host.as_ref(), &moving, bytes_max)).await;
            let (bytes, next) = match stepped.map_err(tokio::task::JoinError::try_into_panic) {
                Ok(stepped) => stepped,
                // The panic is passed on, because it is unknown afterwards which directory has the log.
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                Err(Err(_)) => return Next::OtherMoves,
            };
            if rate.is_some() {
                throttle.take(usize::try_from(bytes).unwrap_or(usize::MAX));
            }
            if next != Next::Step {
                return next;
            }
            if is_exhausted {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Copies up to `bytes_max`, and ends the move if it is complete or has failed. Returns the copied bytes.
    fn step(&self, host: &dyn MoveHost, moving: &Arc<Move>, bytes_max: u64) -> (u64, Next) {
        let mut locked = moving.files.lock();
        let Some(files) = locked.as_mut() else { return (0, Next::Ended) };
        let partition = moving.partition.partition();
        let to = moving.target.path().display();
        let mut bytes = 0;
        match host.hosts(&moving.partition).then(|| self.advance(moving, files, bytes_max)) {
            Some(Ok((last_bytes, Next::Ended))) => {
                bytes = last_bytes;
                let deleted_bytes = moving.partition.log().size_bytes();
                tracing::info!(%partition, %to, deleted_bytes, "replica moved to another log directory; its old copy is deleted");
            }
            Some(Ok(stepped)) => return stepped,
            None | Some(Err(LogError::Deleted(_))) => {
                tracing::info!(%partition, %to, "move cancelled: the replica was removed");
            }
            Some(Err(error)) => {
                let dir = moving.partition.log().log_dir().path().display();
                tracing::error!(%partition, %to, %error, replica_in = %dir, "the move of a replica has failed");
                self.metrics.failed_dir_moves.add(1);
            }
        }
        self.end(moving, &mut locked);
        (bytes, Next::Ended)
    }

    fn advance(&self, moving: &Move, files: &mut LogMove, bytes_max: u64) -> Result<(u64, Next), LogError> {
        if bytes_max == 0 {
            return Ok((0, Next::Step));
        }
        let copied = files.copy(bytes_max)?;
        *moving.progress.lock() = files.progress();
        if !copied.ends_pass {
            return Ok((copied.bytes, Next::Step));
        }
        Ok(match moving.partition.switch_log(&self.dirs.manager, files, &moving.target)? {
            Some(bytes) => (copied.bytes + bytes, Next::Ended),
            None => (copied.bytes, Next::OtherMoves),
        })
    }
}
