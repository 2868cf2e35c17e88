//! Nodes that fail, disks that lose power or have a cap, and networks that are cut or slow.

pub mod disk;
pub mod hosts;
pub mod network;
pub mod rounds;
pub mod stalls;
pub mod volume;
