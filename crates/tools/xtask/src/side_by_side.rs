//! Runs work items in parallel on a limited number of threads.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;

/// Runs `work` for every item on `threads` threads, and passes each result to `done` on this thread as soon as it is
/// available.
pub(crate) fn side_by_side<'a, T: Sync, R: Send>(
    threads: usize,
    items: &'a [T],
    work: impl Fn(&'a T) -> R + Sync,
    mut done: impl FnMut(&'a T, R),
) {
    let next = AtomicUsize::new(0);
    let (sender, results) = mpsc::channel();
    let (work, next) = (&work, &next);
    thread::scope(|scope| {
        for _ in 0..threads {
            let sender = sender.clone();
            scope.spawn(move || {
                while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
                    // The receiver is gone only if `done` has panicked.
                    let _ = sender.send((item, work(item)));
                }
            });
        }
        drop(sender);
        results.into_iter().for_each(|(item, result)| done(item, result));
    });
}

/// How many programs that compute run best at a time.
pub(crate) fn processors() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn every_item_is_done_once() {
        let items: Vec<_> = (0..100).collect();
        let mut results = Vec::new();
        side_by_side(3, &items, |item| item * 2, |item, result| results.push((*item, result)));
        results.sort_unstable();
        assert_eq!(results, items.iter().map(|item| (*item, item * 2)).collect::<Vec<_>>());
    }

    #[test]
    fn as_many_run_at_a_time_as_there_are_threads() {
        // Each waits until the others have started.
        let barrier = Barrier::new(3);
        let mut count = 0;
        side_by_side(3, &[(); 3], |()| barrier.wait().is_leader(), |(), _| count += 1);
        assert_eq!(count, 3);
    }
}
