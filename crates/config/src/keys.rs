//! A key for each setting of a node, generated from the tables by `build.rs`: `log.cleaner.threads` is
//! [`LOG_CLEANER_THREADS`].

use crate::Key;

include!(concat!(env!("OUT_DIR"), "/keys.rs"));
