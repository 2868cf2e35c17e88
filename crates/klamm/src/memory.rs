//! The allocator, and the return of freed memory to the system.

use std::ffi::{c_int, c_long};
use std::hint::black_box;
use std::thread;
use std::time::Duration;

/// mimalloc suits batches and network buffers, which are large and short-lived, and are freed on other
/// threads than those that allocated them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The longest time for which an idle process keeps memory that it has freed.
const RETURN_INTERVAL: Duration = Duration::from_secs(5);

/// `mi_option_arena_max_object_size` in `mimalloc.h`, and its default in KiB. The crate has no name for it.
const ARENA_OBJECT_MAX: c_int = 45;
const ARENA_OBJECT_DEFAULT_KIB: c_long = 2 << 20;
/// mimalloc's own pages have up to this size, and must stay in its arenas.
const ARENA_OBJECT_MIN_KIB: c_long = 4 << 10;

// SAFETY: The signatures are those of `mimalloc.h`. The functions take no pointers, and check the option's range.
#[allow(unsafe_code, reason = "the mimalloc crate cannot set options")]
unsafe extern "C" {
    safe fn mi_option_get(option: c_int) -> c_long;
    safe fn mi_option_set(option: c_int, value: c_long);
}

/// Makes a buffer of more than 1/256 of the memory limit return to the system as soon as it is freed. Must be called
/// before other threads start.
///
/// mimalloc keeps freed memory for a second. Large messages of varying sizes rarely fit into each other's gaps, so the
/// process would hold much more than its memory budget counts.
pub(crate) fn return_large_buffers_at_once() {
    let limit = klamm_os::ResourceLimits::of_process().memory_bytes;
    let Some(kib) = limit.and_then(|bytes| c_long::try_from((bytes / 256) >> 10).ok()) else { return };
    // The environment may have set the option.
    if mi_option_get(ARENA_OBJECT_MAX) == ARENA_OBJECT_DEFAULT_KIB {
        mi_option_set(ARENA_OBJECT_MAX, kib.clamp(ARENA_OBJECT_MIN_KIB, ARENA_OBJECT_DEFAULT_KIB));
    }
}

/// Lets an idle process return what it has freed after a burst.
///
/// mimalloc has no timer: it returns memory only when a thread frees further pages, or ends
/// (`mi_theap_collect_ex` in its `theap.c`). So this regularly starts a thread that allocates one byte and
/// ends.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_version_of_mimalloc_has_the_option_under_that_number() {
        assert_eq!(mi_option_get(ARENA_OBJECT_MAX), ARENA_OBJECT_DEFAULT_KIB);
    }
}
