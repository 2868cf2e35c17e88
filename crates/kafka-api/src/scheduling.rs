//! Decides which client goes on when the broker cannot serve all at once.
//!
//! | a connection waits for | before it | file |
//! | --- | --- | --- |
//! | its place among the logins | begins a TLS handshake or a SASL login | `logins.rs` |
//! | a turn on a thread | does anything | `turns.rs` |
//! | memory | reads or decodes a request, or makes a large response | `pool.rs` |
//! | a disk that is behind | appends records | `disk_turns.rs` |
//! | room in the write window | appends records | `write_window.rs` |
//! | a thread for codecs | appends large compressed batches | `codec_threads.rs` |
//!
//! Nothing waits while a resource is free. Otherwise [`klamm_schedule::FairQueue`] gives the order, except among logins. A
//! connection that waits reads no further request, so TCP slows its client down.

pub(crate) mod accounts;
pub(crate) mod client;
pub(crate) mod codec_threads;
pub(crate) mod disk_turns;
pub(crate) mod logins;
pub(crate) mod pool;
mod request_cost;
pub(crate) mod turns;
mod wait_time;
pub(crate) mod write_window;
