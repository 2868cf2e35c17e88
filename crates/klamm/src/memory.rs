//! The allocator, and the return of freed memory to the system.

use std::ffi::c_long;
use std::thread;
use std::time::Duration;

use mimalloc::sys::{
    mi_option_arena_max_object_size, mi_option_arena_purge_mult, mi_option_set_default, mi_option_t,
};

/// mimalloc suits batches and network buffers, which are large and short-lived, and are freed on other
/// threads than those that allocated them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The longest time for which an idle process keeps memory that it has freed.
const RETURN_INTERVAL: Duration = Duration::from_secs(5);

/// mimalloc's own pages have up to this size, and must stay in its arenas.
const ARENA_OBJECT_MIN_KIB: c_long = 4 << 10;
/// mimalloc's default for the largest object in an arena.
const ARENA_OBJECT_MAX_KIB: c_long = 2 << 20;

/// Makes freed memory return to the system after a second, and a buffer of more than 1/256 of the memory limit at once.
/// Must be called before other threads start.
///
/// mimalloc's own delay is four seconds. Even within one, large messages of varying sizes rarely fit into each other's
/// gaps, so the process would hold much more than its memory budget counts.
pub(crate) fn return_early() {
    set_default(mi_option_arena_purge_mult, 1);
    let limit = klamm_os::ResourceLimits::of_process().memory_bytes;
    let Some(kib) = limit.and_then(|bytes| c_long::try_from((bytes / 256) >> 10).ok()) else { return };
    set_default(mi_option_arena_max_object_size, kib.clamp(ARENA_OBJECT_MIN_KIB, ARENA_OBJECT_MAX_KIB));
}

/// Sets an option of mimalloc, unless the environment has set it.
#[allow(unsafe_code, reason = "the mimalloc crate has no safe form of this function")]
fn set_default(option: mi_option_t, value: c_long) {
    // SAFETY: The function takes no pointers, checks the option's range, and stores the value atomically.
    unsafe { mi_option_set_default(option, value) };
}

/// Lets an idle process return what it has freed after a burst.
///
/// mimalloc has no timer: by itself, it returns memory only when a thread allocates or frees further pages.
pub(crate) fn return_regularly() {
    let returning = || {
        // mimalloc collects only on a thread that has a heap, which its first allocation creates.
        drop(std::hint::black_box(Box::new(0_u8)));
        loop {
            thread::sleep(RETURN_INTERVAL);
            mimalloc::collect(true);
        }
    };
    drop(thread::Builder::new().name("klamm-memory".to_owned()).spawn(returning));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freed_memory_is_kept_for_a_second() {
        assert_eq!(mimalloc::option_get(mi_option_arena_max_object_size), ARENA_OBJECT_MAX_KIB);
        return_early();
        let delay_ms = mimalloc::option_get(mimalloc::sys::mi_option_purge_delay);
        assert_eq!(delay_ms * mimalloc::option_get(mi_option_arena_purge_mult), 1000);
    }
}
