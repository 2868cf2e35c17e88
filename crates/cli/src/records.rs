//! What the commands that produce and consume records share.

pub(crate) mod decoding;
pub(crate) mod encoding;
pub(crate) mod line;
pub(crate) mod new_partitions;
pub(crate) mod signals;
pub(crate) mod stalls;
