//! What the commands that produce and consume records share. Their work on each record is in `klamm-cli-records`.

pub(crate) mod encoding;
pub(crate) mod new_partitions;
pub(crate) mod signals;
pub(crate) mod stalls;
