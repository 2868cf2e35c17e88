//! The parts of the cluster's page that show how evenly it is loaded, and what the planner does about it.

use klamm_client::{Plan, PlannedMove};

use crate::html::text::{bytes, count, span};

/// One broker in the picture. Its bars are in percent of the longest one of their kind.
pub(super) struct Spread {
    pub(super) id: i32,
    pub(super) data: String,
    pub(super) data_bar: u64,
    pub(super) leads: u64,
    pub(super) leads_bar: u64,
}

impl Spread {
    /// `brokers` has the id of each, the bytes of its logs, and how many partitions it leads.
    pub(super) fn of_all(brokers: &[(i32, u64, u64)]) -> Vec<Self> {
        let (data_max, leads_max) =
            brokers.iter().fold((0, 0), |(data, leads), one| (one.1.max(data), one.2.max(leads)));
        let row = |&(id, data, leads): &(i32, u64, u64)| Self {
            id,
            data: bytes(data),
            data_bar: percent(data, data_max),
            leads,
            leads_bar: percent(leads, leads_max),
        };
        brokers.iter().map(row).collect()
    }
}

pub(super) struct MoveRow {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) from: String,
    pub(super) to: String,
    pub(super) reason: String,
    pub(super) size: String,
    /// `None` while it is queued.
    pub(super) percent: Option<u64>,
}

pub(super) struct Moves {
    pub(super) summary: String,
    pub(super) rows: Vec<MoveRow>,
}

impl Moves {
    /// `None` if nothing is to be moved.
    pub(super) fn new(plan: &Plan) -> Option<Self> {
        let mut summary = format!(
            "{} under way and {} queued, with {} left to copy",
            count(plan.moves_under_way),
            count(plan.moves_queued),
            bytes(plan.bytes_left)
        );
        if let Some(seconds) = plan.bytes_left.checked_div(plan.bytes_per_second) {
            summary = format!(
                "{summary}; at {}/s that takes {}",
                bytes(plan.bytes_per_second),
                span(seconds.saturating_add(1).saturating_mul(1_000))
            );
        }
        if !plan.balancing_waits_for.is_empty() {
            summary = format!("{summary}. Balancing waits for {}", plan.balancing_waits_for);
        }
        let list = |ids: &[i32]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let row = |one: &PlannedMove| MoveRow {
            topic: one.topic.clone(),
            partition: one.partition_id,
            from: list(&one.from),
            to: list(&one.to),
            reason: one.reason.clone(),
            size: bytes(one.bytes),
            percent: one.is_under_way.then(|| percent(one.copied_bytes, one.bytes)),
        };
        (!plan.moves.is_empty()).then(|| Self { summary, rows: plan.moves.iter().map(row).collect() })
    }
}

fn percent(part: u64, whole: u64) -> u64 {
    let percent = (u128::from(part) * 100).checked_div(whole.into()).unwrap_or(0);
    u64::try_from(percent).unwrap_or(100)
}
