//! Decides which replicas move, and where to (`docs/internals/protocols/planner.md`).
//!
//! An operator states goals: drain a broker, change a replication factor, balance the cluster. The active
//! controller calls [`Planner::step`] regularly. Each step builds a `Layout` of the cluster, applies the
//! rules of `rules.rs` to it, and starts the resulting moves as ordinary reassignments. [`Planner::forecast`]
//! applies the same rules without limits, to show all moves that are still to come.
//!
//! The inputs are the metadata image (replicas and goals), `Loads` (sizes of logs and disks) and `Presence`
//! (how long each broker has been up or down). The metadata stores the goals and the moves under way, but
//! never a plan, so a new active controller needs no state from its predecessor.

mod counts;
mod disks;
mod forecast;
mod layout;
mod leaders;
mod loads;
mod required;
mod rules;
mod situation;
mod under_way;

use std::collections::BTreeMap;

use klamm_metadata::{Goal, MetadataRecord, MoveReason, NodeGoal, PlannerFlags};
use klamm_types::{BrokerId, PartitionId, Timestamp, TopicId};

use self::layout::{Layout, Progress, Slots};
use self::loads::Loads;
use self::situation::{Presence, Situation, move_rate};
use crate::decision::draft::Draft;
use crate::goals::{is_reached_factor, store, withdraw};
use crate::partitions::reassignment::cancelled;
use crate::{ControlResult, ENTRY_RECORDS_MAX, ReplicationControl, Voters};

pub use self::forecast::{Forecast, NodeForecast};
pub use self::loads::LoadReport;
pub use self::situation::Wait;
pub use self::under_way::{Blocked, Move, Obstacle};

/// How long a partition stays where it is after a move for its size, in milliseconds. Sizes change, so such
/// moves could otherwise go back and forth.
const COOL_DOWN_MS: i64 = 3_600_000;

type Key = (TopicId, PartitionId);

/// The state that the active controller keeps between steps. It is in memory only.
#[derive(Clone, Debug, Default)]
pub struct Planner {
    loads: Loads,
    presence: Presence,
    /// The time at which each partition was last moved because of its size, during its cool-down.
    cooling: BTreeMap<Key, Timestamp>,
}

/// What one step has decided.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Step {
    pub started: Vec<Move>,
    /// The number of the planner's own moves that were cancelled because they are no longer wanted or cannot
    /// end.
    pub cancelled: usize,
    pub fulfilled: Vec<Goal>,
    /// A voter that the caller must remove from the quorum.
    pub vote_to_remove: Option<BrokerId>,
    /// Whether the next step should follow soon.
    pub is_busy: bool,
}

impl Planner {
    /// Takes a broker's report. Returns how many bytes a second the broker may copy for moves; 0 for any number.
    pub fn on_load(&mut self, control: ReplicationControl<'_>, report: &LoadReport, now: Timestamp) -> u64 {
        self.loads.on_report(control.image, report, now);
        move_rate(control, report.broker)
    }

    /// Whether `broker` has reported the sizes of all partitions that it leads.
    pub fn knows_load_of(&self, broker: BrokerId) -> bool {
        self.loads.disk(broker).is_some()
    }

    /// Cancels unwanted moves. If there are none, starts the moves that fit within the limits on concurrent
    /// moves, and removes the goals that are reached. `now` is monotonic.
    pub fn step(
        &mut self,
        control: ReplicationControl<'_>,
        voters: &Voters,
        now: Timestamp,
    ) -> ControlResult<Step> {
        let mut draft = Draft::new(control.image);
        let mut step = Step::default();
        self.presence.observe(control.image, now);
        self.loads.forget_gone(control.image);
        self.cooling.retain(|_, at| now.millis_since(*at) < COOL_DOWN_MS);
        let situation = Situation::new(control, self, now);
        let mut layout = Layout::new(&situation, Slots::Limited);
        step.cancelled = cancel_unwanted(&mut draft, &situation, &layout);
        if situation.unpins {
            unpin(&mut draft, control);
        }
        if draft.records.is_empty() {
            let progress = rules::improve(&mut layout, situation.may_balance() && situation.wait.is_none());
            step.started = layout.take_moves();
            step.started.iter().for_each(|planned| start(&mut draft, control, planned));
            end_goals(&mut draft, &mut step, &situation, progress, voters);
        }
        step.is_busy = !draft.records.is_empty() || !layout.under_way.is_empty();
        self.cooling.extend(layout.moved_for_size.into_iter().map(|key| (key, now)));
        ControlResult::stepwise(draft.records, step)
    }

    /// Predicts all moves that the coming steps would start if no load changed.
    pub fn forecast(&self, control: ReplicationControl<'_>, now: Timestamp) -> Forecast {
        let situation = Situation::new(control, self, now);
        let mut draft = Draft::new(control.image);
        cancel_unwanted(&mut draft, &situation, &Layout::new(&situation, Slots::Unlimited));
        Forecast::new(&Situation::new(ReplicationControl::new(draft.image(), control.config), self, now))
    }
}

/// Adds the records that cancel unwanted moves to the empty `draft`, and returns their number.
fn cancel_unwanted(draft: &mut Draft, situation: &Situation<'_>, layout: &Layout) -> usize {
    let control = situation.control;
    let unwanted = layout.under_way.iter().filter(|one| one.is_unwanted);
    for located in unwanted.filter_map(|one| control.locate_id(one.planned.topic, one.planned.partition)) {
        // A move cannot be cancelled if only its new replicas are in sync.
        let target = cancelled(located.registration).ok();
        let record =
            target.and_then(|target| control.change_to(located, target, located.registration.planner_flags));
        record.into_iter().for_each(|record| draft.push(record));
    }
    draft.records.len()
}

/// Removes as many pins as fit into one log entry. When none is left, the goal "unpin and balance" becomes
/// "balance".
fn unpin(draft: &mut Draft, control: ReplicationControl<'_>) {
    if !draft.records.is_empty() {
        return;
    }
    let pinned = control.partitions().filter(|located| located.registration.planner_flags.is_pinned);
    for located in pinned.take(ENTRY_RECORDS_MAX) {
        let planner_flags = PlannerFlags { is_pinned: false, ..located.registration.planner_flags };
        let record = control.change_to(located, located.registration.as_ref().clone(), planner_flags);
        record.into_iter().for_each(|record| draft.push(record));
    }
    if draft.records.is_empty() {
        draft.push(store(Goal::Balance { unpins: false }));
    }
}

fn start(draft: &mut Draft, control: ReplicationControl<'_>, planned: &Move) {
    let Some(located) = control.locate_id(planned.topic, planned.partition) else { return };
    let target = control.redirected(located.registration, &planned.to, true);
    let target = target.unwrap_or_else(|error| panic!("planned {planned:?}, which cannot be: {error}"));
    let planner_flags = PlannerFlags { planned_move: planned.reason, ..located.registration.planner_flags };
    control.change_to(located, target, planner_flags).into_iter().for_each(|record| draft.push(record));
}

/// Removes the goals that are reached. For a node that is being removed, also removes its vote and then its
/// registration.
fn end_goals(
    draft: &mut Draft,
    step: &mut Step,
    situation: &Situation<'_>,
    progress: Progress,
    voters: &Voters,
) {
    let image = situation.control.image;
    let is_empty = |id| image.topics.load(id).replicas == 0;
    for goal in image.goals() {
        let is_fulfilled = match goal {
            Goal::AutomaticByDefault => false,
            Goal::Balance { .. } => progress == Progress::Balanced,
            Goal::Replicas(..) => is_reached_factor(image, goal),
            Goal::Node(id, NodeGoal::Drain) => is_empty(id) && image.cluster.broker(id).is_none(),
            Goal::Node(id, _) if voters.all.contains(&id) => {
                // A dead voter weakens the quorum, so its removal does not wait until its replicas have
                // moved.
                let is_dead = !voters.up_to_date.contains(&id) && !image.cluster.is_active(id);
                if (is_empty(id) || is_dead) && voters.obstacle_to_removal(id).is_none() {
                    step.vote_to_remove.get_or_insert(id);
                }
                false
            }
            Goal::Node(id, _) => is_empty(id) && unregister_if_stopped(draft, situation, id),
        };
        if is_fulfilled {
            draft.push(withdraw(goal));
            step.fulfilled.push(goal);
        }
    }
}

/// Unregisters an empty broker that has stopped, and returns whether it is unregistered now. A broker that
/// still runs would only register again.
fn unregister_if_stopped(draft: &mut Draft, situation: &Situation<'_>, broker: BrokerId) -> bool {
    let Some(registration) = situation.control.image.cluster.broker(broker) else { return true };
    let has_stopped = registration.fenced && (registration.shutting_down || situation.is_long_down(broker));
    if has_stopped {
        crate::trash::distrust(draft, broker);
        draft.push(MetadataRecord::BrokerUnregistered { broker, epoch: registration.epoch });
    }
    has_stopped
}

/// Returns the name that the manual and the logs use for the reason of a move.
pub fn reason_name(planned: &Move) -> &'static str {
    match planned.reason {
        None => "operator",
        Some(MoveReason::Drain) => "drain",
        Some(MoveReason::Rebuild) => "rebuild",
        Some(MoveReason::Factor) => "factor",
        Some(MoveReason::Rack) => "rack",
        Some(MoveReason::Disk) => "disk",
        Some(MoveReason::Balance) if planned.only_reorders() => "leader",
        Some(MoveReason::Balance) => "balance",
    }
}
