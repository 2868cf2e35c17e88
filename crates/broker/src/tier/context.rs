//! The state that the tiering tasks of a broker share: the task of each tiered replica, and the task that
//! deletes the objects of deleted topics.

use std::sync::Arc;

use klamm_rpc::LogLimiter;
use klamm_types::Timestamp;
use tokio::sync::Semaphore;

use super::Tier;
use super::bucket::Bucket;
use super::disk_work::DiskWork;
use super::host::TierHost;
use super::proposer::PointerProposer;
use super::receipts::Receipts;
use super::report::Reports;
use super::upload::Uploader;
use crate::clock::Clock;
use crate::metadata::{ImageStore, MetadataCache};

pub(super) struct TierContext {
    pub(super) tier: Arc<Tier>,
    pub(super) host: Arc<dyn TierHost>,
    pub(super) metadata: Arc<MetadataCache>,
    pub(super) image_store: Arc<ImageStore>,
    pub(super) clock: Clock,
    pub(super) bucket: Arc<Bucket>,
    pub(super) proposer: PointerProposer,
    pub(super) uploader: Uploader,
    pub(super) receipts: Receipts,
    pub(super) disk_work: DiskWork,
    /// Limits how many listings and reads of manifests (lists of remote segments) run at once.
    pub(super) housekeeping: Semaphore,
    pub(super) reports: Reports,
    pub(super) failure_log: LogLimiter,
}

impl TierContext {
    /// The time of most nodes' clocks, or this node's while that is unknown.
    pub(super) fn wall(&self) -> Timestamp {
        self.clock.agreed().unwrap_or_else(|| self.clock.wall())
    }
}
