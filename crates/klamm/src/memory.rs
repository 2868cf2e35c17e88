//! The allocator, and the return of freed memory to the system.

use std::hint::black_box;
use std::thread;
use std::time::Duration;

/// mimalloc suits batches and network buffers, which are large and short-lived, and are freed on other
/// threads than those that allocated them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The longest time for which an idle process keeps memory that it has freed.
const RETURN_INTERVAL: Duration = Duration::from_secs(5);

/// Lets an idle process return what it has freed after a burst.
///
/// mimalloc has no timer: it returns memory only when a thread frees further pages, or ends
/// (`mi_theap_collect_ex` in its `theap.c`). So this regularly starts a thread that allocates one byte and
/// ends. Calling `mi_collect` instead would need `unsafe`.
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
