//! The allocator, and the return of freed memory to the system.

use std::hint::black_box;
use std::thread;
use std::time::Duration;

/// Batches and network buffers are large and short-lived, and are freed on other threads than they were made on.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The longest time for which an idle process keeps memory that it has freed.
const RETURN_INTERVAL: Duration = Duration::from_secs(5);

/// Lets an idle process return what it has freed after a burst.
///
/// mimalloc has no timer: it returns memory only when a thread frees further pages, or ends (`mi_theap_collect_ex` in
/// its `theap.c`). So a thread that has used it ends regularly. Calling `mi_collect` instead would need `unsafe`.
pub(crate) fn return_regularly() {
    let returning = || {
        loop {
            thread::sleep(RETURN_INTERVAL);
            // At the limit of threads, the memory waits for the next round.
            drop(thread::Builder::new().spawn(|| drop(black_box(Box::new(0_u8)))));
        }
    };
    drop(thread::Builder::new().name("klamm-memory".to_owned()).spawn(returning));
}
