//! Disks and files that fail, fill up, hang, or end up in the wrong place.

pub(crate) mod damage;
pub(crate) mod directories;
pub(crate) mod full_disk;
pub(crate) mod hung_disks;
pub(crate) mod lost;
pub(crate) mod misplaced;
pub(crate) mod moves;
