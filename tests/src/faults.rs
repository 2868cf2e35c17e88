//! Nodes that fail, disks that lose power, and networks that are cut or slow.

pub mod disk;
pub mod hosts;
pub mod network;
pub mod rounds;
pub mod stalls;
