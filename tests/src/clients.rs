//! Producers and members of groups that a test drives.

pub mod bursts;
pub mod crowd;
pub mod elections;
pub mod group_load;
pub mod http;
pub mod light_group;
pub mod paced;
pub mod quiet;
pub mod setup;
pub mod share_member;
pub mod streams_requests;
pub mod transactional;
pub mod workload;
