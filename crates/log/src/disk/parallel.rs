//! Runs work that waits for the disk on several threads.

use parking_lot::Mutex;

/// Calls `work` for each of `items` on up to `threads` threads, including the caller's. The results have any
/// order.
pub(crate) fn in_parallel<T: Send, R: Send>(
    items: Vec<T>,
    threads: usize,
    work: impl Fn(&T) -> R + Sync,
) -> Vec<(T, R)> {
    let threads = threads.min(items.len());
    let queue = Mutex::new(items);
    let results = Mutex::new(Vec::new());
    let run = || {
        loop {
            let item = queue.lock().pop();
            let Some(item) = item else { break };
            let result = work(&item);
            results.lock().push((item, result));
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads {
            // If a thread cannot be started, the others do its share.
            let _ = std::thread::Builder::new().spawn_scoped(scope, run);
        }
        run();
    });
    results.into_inner()
}
