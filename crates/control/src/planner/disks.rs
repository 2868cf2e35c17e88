//! The planner's rules about sizes: they relieve disks that are too full, and even out brokers that have
//! equal numbers of replicas but unequal numbers of bytes. The other rules ask here whether a node has room.

use std::cmp::Reverse;

use klamm_metadata::MoveReason;

use super::layout::{Condition, Layout, Node, Progress};

/// Replicas move off a disk that is fuller than this, in thousandths of its capacity.
const FULL_PER_MILLE: u64 = 800;
/// A disk takes replicas from full disks until it is this full. The gap to [`FULL_PER_MILLE`] keeps a disk
/// from being emptied and filled in turn.
const ROOMY_PER_MILLE: u64 = 750;
/// Two brokers count as balanced while the shares of their disks that logs take differ by at most this much.
const TOLERANCE_PER_MILLE: u64 = 100;
/// A move must leave this many bytes free on its target, or a twentieth of the disk if that is less.
const RESERVE_BYTES: u64 = 2 << 30;

/// Returns `bytes` in thousandths of the node's capacity, or 0 if the capacity is unknown.
fn per_mille(node: &Node, bytes: u64) -> u64 {
    let share = (u128::from(bytes) * 1_000).checked_div(node.capacity.into()).unwrap_or(0);
    u64::try_from(share).unwrap_or(u64::MAX)
}

/// Returns how many of `used` bytes would be above [`FULL_PER_MILLE`].
fn overflow(node: &Node, used: u64) -> u64 {
    if node.capacity == 0 { 0 } else { used.saturating_sub(node.capacity / 1_000 * FULL_PER_MILLE) }
}

pub(super) fn added_overflow(node: &Node, bytes: u64) -> u64 {
    overflow(node, node.used.saturating_add(bytes)) - overflow(node, node.used)
}

pub(super) fn has_room(node: &Node, bytes: u64) -> bool {
    let reserve = RESERVE_BYTES.min(node.capacity / 20);
    node.capacity == 0
        || bytes == 0
        || node.used.saturating_add(bytes).saturating_add(reserve) <= node.capacity
}

/// Whether an optional move may bring `bytes` from one node to another. A target without much room is allowed
/// if it is no fuller than the source, since both nodes may share one disk.
pub(super) fn may_balance_onto(from: &Node, to: &Node, bytes: u64) -> bool {
    let relief = overflow(from, from.used) - overflow(from, from.used.saturating_sub(bytes));
    let is_roomy = per_mille(to, to.used.saturating_add(bytes)) <= ROOMY_PER_MILLE;
    let is_no_fuller = per_mille(to, to.used) <= per_mille(from, from.used).saturating_add(10);
    has_room(to, bytes) && added_overflow(to, bytes) <= relief && (bytes == 0 || is_roomy || is_no_fuller)
}

/// Returns the partitions on `node` that may move because of their size, the largest first.
fn by_size(layout: &Layout, node: usize) -> Vec<usize> {
    let may_move = |index: &usize| {
        let partition = &layout.partitions[*index];
        !partition.is_fixed
            && !partition.is_cooling
            && partition.condition == Condition::InSync
            && partition.replicas.contains(&node)
    };
    let mut found: Vec<_> = (0..layout.partitions.len()).filter(may_move).collect();
    found.sort_by_key(|index| Reverse(layout.partitions[*index].bytes()));
    found
}

/// Moves the largest partitions from disks that are too full to disks with room.
pub(super) fn relieve(layout: &mut Layout) -> Progress {
    let mut progress = Progress::Balanced;
    let is_too_full = |node: &Node| overflow(node, node.used) > 0;
    let is_roomy = |node: &Node, bytes: u64| {
        node.capacity > 0 && per_mille(node, node.used.saturating_add(bytes)) <= ROOMY_PER_MILLE
    };
    for from in layout.targets.clone() {
        if !is_too_full(&layout.nodes[from])
            || !layout.targets.iter().any(|node| is_roomy(&layout.nodes[*node], 0))
        {
            continue;
        }
        for index in by_size(layout, from) {
            let partition = &layout.partitions[index];
            if partition.bytes() == 0 || !is_too_full(&layout.nodes[from]) {
                break;
            }
            let may_take = |to: &usize| {
                let node = &layout.nodes[*to];
                is_roomy(node, partition.bytes())
                    && !partition.replicas.contains(to)
                    && layout.keeps_racks(index, from, node.rack)
            };
            let fill = |to: &usize| per_mille(&layout.nodes[*to], layout.nodes[*to].used);
            let Some(to) = layout.targets.iter().copied().filter(may_take).min_by_key(fill) else { continue };
            progress = Progress::Pending;
            if !layout.try_start(index, layout.replaced(index, from, to), MoveReason::Disk) {
                break;
            }
            layout.start_cool_down(index);
        }
    }
    progress
}

/// Exchanges a large partition of the fullest broker for a small one of the emptiest. Both belong to the same
/// topic, so no replica count changes.
pub(super) fn level_bytes(layout: &mut Layout) -> Progress {
    let fill = |node: &usize| per_mille(&layout.nodes[*node], layout.nodes[*node].log_bytes);
    let known = || layout.targets.iter().copied().filter(|node| layout.nodes[*node].capacity > 0);
    let Some((full, empty)) = known().max_by_key(fill).zip(known().min_by_key(fill)) else {
        return Progress::Balanced;
    };
    if fill(&full) <= fill(&empty).saturating_add(TOLERANCE_PER_MILLE) {
        return Progress::Balanced;
    }
    if layout.is_moving() {
        return Progress::Pending;
    }
    let Some((large, small)) = best_exchange(layout, full, empty) else { return Progress::Balanced };
    for (index, from, to) in [(large, full, empty), (small, empty, full)] {
        layout.try_start(index, layout.replaced(index, from, to), MoveReason::Balance);
        layout.start_cool_down(index);
    }
    Progress::Pending
}

/// Returns the large and the small partition whose exchange shifts the most bytes without making `empty`
/// fuller than `full`.
fn best_exchange(layout: &Layout, full: usize, empty: usize) -> Option<(usize, usize)> {
    let movable = |from: usize, to: usize| {
        let mut found = by_size(layout, from);
        found.retain(|index| {
            !layout.partitions[*index].replicas.contains(&to)
                && layout.keeps_racks(*index, from, layout.nodes[to].rack)
                && layout.has_slot(*index, &layout.replaced(*index, from, to))
        });
        found
    };
    let mut smallest = vec![None; layout.topics.len()];
    movable(empty, full).into_iter().for_each(|index| smallest[layout.partitions[index].topic] = Some(index));
    let from = &layout.nodes[full];
    let to = &layout.nodes[empty];
    let exchanges = movable(full, empty).into_iter().filter_map(|large| {
        let small = smallest[layout.partitions[large].topic]?;
        let large_bytes = layout.partitions[large].bytes();
        let small_bytes = layout.partitions[small].bytes();
        // The large partition must be more than twice the small one, or the gain is not worth the copying.
        let shifted = large_bytes.checked_sub(small_bytes).filter(|shifted| *shifted > small_bytes)?;
        let keeps_order = per_mille(to, to.log_bytes.saturating_add(shifted))
            <= per_mille(from, from.log_bytes.saturating_sub(shifted));
        let fits =
            may_balance_onto(from, to, shifted) && has_room(to, large_bytes) && has_room(from, small_bytes);
        (keeps_order && fits).then_some((shifted, large, small))
    });
    exchanges.max().map(|(_, large, small)| (large, small))
}
