//! `klamm mirror` between live clusters.

mod back;
mod faults;
mod kafka;
mod lived_in;
mod mistakes;
mod redpanda;
mod sites;
mod switch;
mod waves;
