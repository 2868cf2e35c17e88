//! Reads and replaces the metadata log of a stopped controller.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use klamm_control::RestoreControl;
use klamm_log::LogDir;
use klamm_metadata::{MetadataDelta, MetadataImage, MetadataProvenance, decode_batch};
use klamm_rpc::NodeAddress;
use klamm_types::{BrokerId, QuorumId};
use openraft::RaftLogReader as _;
use openraft::storage::RaftLogStorage as _;
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf};

use crate::clock::SystemRandomness;
use crate::options::Voter;
use crate::raft::wire::new_vote;
use crate::raft::{
    CommittedLeaderId, ControllerNode, EntryPayload, LogId, LogStore, LogStoreOptions, Membership,
    SnapshotStore, TypeConfig, provenance_of,
};
use crate::store::open_store;

/// How far the offsets of a recovered quorum start after those of its image: beyond every broker epoch since.
const OFFSET_JUMP: i64 = 1_000_000_000;
/// The same for its terms, which tools show as the leader epoch.
const TERM_JUMP: u64 = 1_000;

/// The image after all entries of the log in `log_dir`, committed or not, and the voters in it.
///
/// # Errors
/// If the log is in use, damaged, or of a newer version.
pub async fn read(log_dir: Arc<LogDir>) -> io::Result<(MetadataImage, Vec<Voter>)> {
    let segment_bytes = LogStoreOptions::new(Arc::clone(&log_dir)).segment_bytes;
    let (store, snapshots) = open_store(log_dir, segment_bytes).map_err(io::Error::other)?;
    let (image, membership) = replay(&store, &snapshots).await?;
    Ok((image, membership.iter().flat_map(voters_of).collect()))
}

/// The image and the membership after all entries of an open log.
pub(crate) async fn replay(
    store: &LogStore,
    snapshots: &SnapshotStore,
) -> io::Result<(MetadataImage, Option<Membership>)> {
    let snapshot = snapshots.current();
    let mut membership = snapshot.as_ref().map(|snapshot| snapshot.meta.last_membership.membership().clone());
    let mut image = snapshot.map(|snapshot| snapshot.snapshot).unwrap_or_default();
    let mut reader = store.reader();
    let end = reader.last_log_id()?.map_or(0, |last| last.index + 1);
    loop {
        let next = image.provenance.last_offset.next().0.cast_unsigned();
        if next >= end {
            return Ok((image, membership));
        }
        for entry in reader.limited_get_log_entries(next, end).await? {
            let mut delta = MetadataDelta::new(image);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Membership(voters) => membership = Some(voters),
                EntryPayload::Normal(records) => {
                    let records = decode_batch(records.0).map_err(io::Error::other)?;
                    records.iter().try_for_each(|record| delta.replay(record)).map_err(io::Error::other)?;
                }
            }
            image = delta.apply(provenance_of(entry.log_id));
        }
    }
}

fn voters_of(membership: &Membership) -> impl Iterator<Item = Voter> {
    membership.voter_ids().filter_map(|id| {
        let node = membership.get_node(&id)?;
        Some(Voter {
            id: BrokerId(i32::try_from(id).ok()?),
            address: NodeAddress::new(node.host.clone(), node.port),
        })
    })
}

/// The first image of a quorum that replaces the one of `lost`.
pub fn recovered_image(lost: &MetadataImage) -> MetadataImage {
    let provenance = jumped(lost);
    let image = RestoreControl::new(lost, provenance.last_offset).recover(&mut SystemRandomness);
    MetadataImage { provenance, ..image }
}

/// The first image of `quorum`, for a cluster that is [rebuilt from
/// `backup`](RestoreControl::found_from_backup).
pub fn restored_image(
    backup: &MetadataImage,
    quorum: QuorumId,
    brokers: &BTreeSet<BrokerId>,
) -> MetadataImage {
    let provenance = jumped(backup);
    let control = RestoreControl::new(backup, provenance.last_offset);
    MetadataImage { provenance, ..control.found_from_backup(quorum, brokers, &mut SystemRandomness) }
}

fn jumped(lost: &MetadataImage) -> MetadataProvenance {
    let index = (lost.provenance.last_offset.0 + OFFSET_JUMP).cast_unsigned();
    let term = u64::try_from(lost.provenance.last_epoch).unwrap_or(0) + TERM_JUMP;
    provenance_of(LogId { leader_id: CommittedLeaderId::new(term), index })
}

/// Creates the log of the voter `this` in `log_dir`, which must have none. It starts with a snapshot of
/// `image`. The other `voters` start empty and get it from this one.
///
/// # Errors
/// If the disk fails.
pub async fn write(
    log_dir: Arc<LogDir>,
    this: BrokerId,
    voters: &[Voter],
    image: MetadataImage,
) -> io::Result<()> {
    let raft_id = |id: BrokerId| u64::from(id.0.unsigned_abs());
    let node = |Voter { id, address }: &Voter| {
        (
            raft_id(*id),
            ControllerNode { host: address.host.clone(), port: address.port, directory_id: [0; 16] },
        )
    };
    let nodes: BTreeMap<_, _> = voters.iter().map(node).collect();
    let ids: BTreeSet<_> = nodes.keys().copied().collect();
    let membership = Membership::new(vec![ids], nodes).map_err(io::Error::other)?;
    let term = image.provenance.last_epoch.cast_unsigned();
    let index = image.provenance.last_offset.0.cast_unsigned();
    let last = LogId { leader_id: CommittedLeaderId::new(term), index };
    let last_membership = StoredMembershipOf::<TypeConfig>::new(Some(last), membership);
    let meta = SnapshotMetaOf::<TypeConfig> { last_log_id: Some(last), last_membership };
    let segment_bytes = LogStoreOptions::new(Arc::clone(&log_dir)).segment_bytes;
    let (mut store, snapshots) = open_store(log_dir, segment_bytes).map_err(io::Error::other)?;
    snapshots.save(&SnapshotOf::<TypeConfig, MetadataImage> { meta, snapshot: image })?;
    store.purge(last).await?;
    store.save_vote(&new_vote(term, raft_id(this), false)).await
}
