//! Regression tests of races between two threads, of full disks, and of single failed calls. Each one stops at the
//! critical moment.

mod backlog;
mod bed;
mod capped;
mod flushing;
mod full_disk;
mod hooked_fs;
mod reading;
mod transactions;
mod truncation;
