//! The decisions of tiered storage, case by case.

mod dropping;
mod garbage;
mod replica;
mod retention;
mod sweeper;
mod uploads;
