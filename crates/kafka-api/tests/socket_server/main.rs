//! Tests the server behind a live listener, with clients on raw sockets. The tests with malformed input also check,
//! before and after it, that a valid request on another connection is answered.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]
#![allow(clippy::disallowed_methods, reason = "a test waits for the real clock, with a deadline")]

mod answers;
mod handlers;
mod harness;
mod lifecycle;
mod limits;
mod malformed;
mod overload;
mod sharing;
