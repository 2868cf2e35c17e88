//! The integration tests of the replica's state machines, in one program so that they are linked once.
//!
//! The tables give one replica events by hand, through `solo`. The `world` and the `search` run several
//! replicas in the `model`. The decisions of tiered storage are tested in `tier`.

mod follower_table;
mod isr_table;
mod leader_table;
mod model;
mod search;
mod solo;
mod tier;
mod tiered_table;
mod transfer_table;
mod world;
