//! Finds out where a broker runs, so that a copy of its disks [deletes nothing](klamm_tier::ownership::Place)
//! in the original's object store.
//!
//! Each log directory has an empty file that is never written again. The file system knows when it was
//! created, and a copy of the file does not keep that time. The directory's own time would not do: machines
//! that are made from one image share it.

use std::io;
use std::path::Path;
use std::time::SystemTime;

use klamm_log::fs::{RealFs, replace_file};
use klamm_tier::ownership::Place;

use crate::settings::node_config::NodeConfig;

const FILE: &str = "birthmark";

/// A directory that has failed, or whose file system keeps no such times, is left out.
pub(crate) fn place(config: &NodeConfig) -> Place {
    Place::new(config.log_dirs.iter().filter_map(|dir| created(dir).ok()), &config.quorum.addresses)
}

fn created(dir: &Path) -> io::Result<SystemTime> {
    let path = dir.join(FILE);
    if !path.try_exists()? {
        replace_file(&RealFs, &path, &[])?;
    }
    path.metadata()?.created()
}
