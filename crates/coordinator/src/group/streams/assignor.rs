//! The sticky assignor, which computes the target assignment of a Streams group. It balances the tasks, and
//! prefers members that already have a task's state.
//!
//! 1. An active task stays with its member, as long as the member is below its quota.
//! 2. Otherwise it goes to the least loaded member that has its state and is below its quota.
//! 3. Otherwise it goes to the least loaded member of the least loaded process.
//! 4. The standbys of tasks with state follow in the same way, each in a process that does not have the task
//!    yet.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::record::{Role, Task, Tasks};
use crate::collect::CollectSmall as _;

/// A member as the assignor sees it.
pub(super) struct Candidate<'a> {
    pub(super) process: &'a str,
    pub(super) current: &'a Tasks,
    /// The offsets that the member has reported for the state of tasks in its directory.
    pub(super) offsets: &'a BTreeMap<Task, i64>,
}

/// Returns the tasks of each member, in the order of `members`. `tasks` must be sorted, and has for each task
/// whether it has state.
pub(super) fn assign(tasks: &[(Task, bool)], members: &[Candidate<'_>], standbys: usize) -> Vec<Tasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut placement = Placement::new(tasks, members);
    let standbys = standbys.min(placement.processes.len() - 1);
    let history = history(tasks, members);
    // The first partitions of all subtopologies go first. A member above its quota then gives up a part of
    // each subtopology, and not a whole one.
    let mut order: Vec<usize> = (0..tasks.len()).collect();
    order.sort_by_key(|task| tasks[*task].0.partition);
    let stateful = order.iter().filter(|task| tasks[**task].1);
    let copies = stateful.flat_map(|task| std::iter::repeat_n(*task, standbys)).collect();
    placement.place_all(order, Role::Active, &history);
    placement.place_all(copies, Role::Standby, &history);
    placement.assigned
}

/// The members that have the state of a task.
#[derive(Clone, Default)]
struct History {
    owner: Option<usize>,
    /// The members other than the owner. Each comes with whether it is assigned a copy now, and with the
    /// offset of its state.
    others: Vec<(usize, (bool, i64))>,
}

fn history(tasks: &[(Task, bool)], members: &[Candidate<'_>]) -> Vec<History> {
    let mut history = vec![History::default(); tasks.len()];
    let position = |task: &Task| tasks.binary_search_by(|(known, _)| known.cmp(task)).ok();
    for (member, candidate) in members.iter().enumerate() {
        let on_disk = candidate.offsets.keys().filter(|task| !candidate.current.contains_key(task));
        for task in candidate.current.keys().chain(on_disk) {
            let Some(position) = position(task) else { continue };
            let offset = candidate.offsets.get(task).copied().unwrap_or(0);
            match candidate.current.get(task) {
                Some(Role::Active) => history[position].owner = Some(member),
                role => history[position].others.push((member, (role.is_some(), offset))),
            }
        }
    }
    history
}

/// The tasks that are left for the members below their quota, and the number of these members. The quota is
/// the quotient, rounded up.
struct Quota {
    tasks: usize,
    members: usize,
}

impl Quota {
    fn limit(&self) -> usize {
        self.tasks.div_ceil(self.members.max(1))
    }

    /// Notes that a member now has `count` tasks. A member that has reached the quota leaves the calculation,
    /// with its tasks.
    fn count(&mut self, count: usize) {
        if count == self.limit() {
            self.tasks -= count;
            self.members = self.members.saturating_sub(1);
        }
    }
}

#[derive(Default)]
struct Process {
    tasks: usize,
    /// The members of the process, as pairs of their number of tasks and their position. The least loaded one
    /// comes first.
    members: BTreeSet<(usize, usize)>,
}

/// A load to sort by: first the tasks per member of a process, as a fixed-point number, and then the tasks of
/// one member.
type Load = (usize, usize);

impl Process {
    fn load(&self) -> Load {
        ((self.tasks << 20) / self.members.len(), self.members.first().map_or(0, |(count, _)| *count))
    }
}

/// An assignment in progress. Tasks, members and processes are identified by their positions in lists.
struct Placement<'a> {
    tasks: &'a [(Task, bool)],
    assigned: Vec<Tasks>,
    process_of: Vec<usize>,
    processes: Vec<Process>,
    by_load: BTreeSet<(Load, usize)>,
    /// The processes that have each task.
    hosts: Vec<Vec<usize>>,
}

impl<'a> Placement<'a> {
    fn new(tasks: &'a [(Task, bool)], members: &[Candidate<'_>]) -> Self {
        let mut positions = BTreeMap::new();
        let mut processes: Vec<Process> = Vec::new();
        let mut process_of = Vec::new();
        for (member, candidate) in members.iter().enumerate() {
            let process = *positions.entry(candidate.process).or_insert(processes.len());
            processes.resize_with(positions.len(), Process::default);
            processes[process].members.insert((0, member));
            process_of.push(process);
        }
        Self {
            tasks,
            assigned: vec![Tasks::new(); members.len()],
            process_of,
            by_load: processes.iter().map(Process::load).zip(0..).collect_small(),
            processes,
            hosts: vec![Vec::new(); tasks.len()],
        }
    }

    /// Gives each entry of `unplaced` to a member. The quota also counts the tasks that were placed before.
    fn place_all(&mut self, mut unplaced: Vec<usize>, role: Role, history: &[History]) {
        let placed: usize = self.assigned.iter().map(Tasks::len).sum();
        let mut quota = Quota { tasks: placed + unplaced.len(), members: self.assigned.len() };
        let mut counts: Vec<usize> = self.assigned.iter().map(Tasks::len).collect();
        counts.sort_unstable_by_key(|count| Reverse(*count));
        counts.into_iter().for_each(|count| quota.count(count));
        for among_others in [false, true] {
            unplaced.retain(|task| {
                let has_room = |member: &usize| {
                    self.assigned[*member].len() < quota.limit()
                        && !self.hosts[*task].contains(&self.process_of[*member])
                };
                let chosen = if among_others {
                    let others = history[*task].others.iter().filter(|(member, _)| has_room(member));
                    let best = others.min_by_key(|(member, state)| (self.load(*member), Reverse(*state)));
                    best.map(|(member, _)| *member)
                } else {
                    history[*task].owner.filter(has_room)
                };
                chosen.inspect(|member| quota.count(self.give(*task, *member, role))).is_none()
            });
        }
        // Neighbouring partitions of a subtopology go to different processes.
        unplaced.sort_unstable();
        for task in unplaced {
            let free = self.by_load.iter().find(|(_, process)| !self.hosts[task].contains(process));
            if let Some(&(_, member)) = free.and_then(|(_, process)| self.processes[*process].members.first())
            {
                self.give(task, member, role);
            }
        }
    }

    /// The load of the member's process, with the member's own number of tasks to break ties.
    fn load(&self, member: usize) -> Load {
        (self.processes[self.process_of[member]].load().0, self.assigned[member].len())
    }

    /// Assigns a task to a member, and returns the member's new number of tasks.
    fn give(&mut self, task: usize, member: usize, role: Role) -> usize {
        let position = self.process_of[member];
        let process = &mut self.processes[position];
        let count = self.assigned[member].len();
        self.by_load.remove(&(process.load(), position));
        process.members.remove(&(count, member));
        process.members.insert((count + 1, member));
        process.tasks += 1;
        self.by_load.insert((process.load(), position));
        self.hosts[task].push(position);
        self.assigned[member].insert(self.tasks[task].0.clone(), role);
        count + 1
    }
}
