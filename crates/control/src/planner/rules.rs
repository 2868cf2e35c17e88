//! The order in which the planner applies its rules, in a step and in a forecast.

use super::layout::{Layout, Progress};
use super::{counts, disks, leaders, required};

/// Starts moves, the most urgent first. A rule is applied only when the rules before it have nothing left
/// to do, and it worsens nothing that they care about. That is why the moves come to an end.
pub(super) fn improve(layout: &mut Layout, may_balance: bool) -> Progress {
    let optional: [fn(&mut Layout) -> Progress; 7] = [
        required::spread_over_racks,
        disks::relieve,
        counts::level_topics,
        counts::level_totals,
        disks::level_bytes,
        leaders::level_topics,
        leaders::level_totals,
    ];
    let is_done = required::begin(layout) == Progress::Balanced
        && may_balance
        && optional.into_iter().all(|rule| rule(layout) == Progress::Balanced)
        && !layout.is_moving();
    if is_done { Progress::Balanced } else { Progress::Pending }
}
