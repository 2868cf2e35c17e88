//! The order in which waiting connections get a resource.
//!
//! Listeners get equal shares. So do the users of a listener, the client ids of a user, and the connections of a
//! client id. A crowd therefore competes mostly with itself.
//!
//! The method is self-clocked fair queueing. Each entry has a virtual time at which it would be done if all were served
//! together at their shares, and the earliest goes first. A connection that has used less than its share keeps a
//! limited credit, which puts it at the front even if its names are those of the crowd.
//!
//! An equal share of a small node among hundreds is less than even a quiet client needs. So up to a quarter of the
//! resource goes to the connections with the cheapest requests, if these cost less than half of the mean.
//! A cost counts more if many connections of its client id wait, so others pass a crowd that has just woken up.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The flows with cheap requests can together save up this many times the credit of one flow.
const ALLOWANCE_CREDITS: i128 = 4;
/// The most entries at the front on credit. The virtual time stands still for them, so further flows lose their credit.
const ON_CREDIT_MAX: usize = 16;

/// Numbers for a connection's listener, for its user on that listener, and for its client id under that user.
pub type SharePath = [u64; 3];

/// What one connection has had from one queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct Flow {
    pub path: SharePath,
    /// The virtual time of its last entry. A new flow has no credit, or a stream of new ones could starve the others.
    finish: Option<i128>,
    /// What one of its requests usually costs. A request may need many entries.
    pub request_cost: Option<u64>,
}

impl Flow {
    pub fn new(path: SharePath) -> Self {
        Self { path, finish: None, request_cost: None }
    }

    /// The flow was served while no other one waited. It gets its full credit, and so stays ahead of a crowd that
    /// arrives later.
    pub fn on_served_at_once(&mut self) {
        self.finish = Some(i128::MIN);
    }
}

/// The fields are in the order in which they decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    finish: i128,
    weighted_cost: i128,
    arrival: u64,
}

#[derive(Debug)]
struct Queued<T> {
    path: SharePath,
    cost: u64,
    request_cost: Option<u64>,
    is_on_credit: bool,
    item: T,
}

#[derive(Debug)]
pub struct FairQueue<T> {
    /// The most that a flow can save up, in the unit of the costs.
    credit: u64,
    /// The virtual time of the entry that was served last.
    now: i128,
    arrivals: u64,
    /// How many entries their credit has put at the front.
    on_credit: usize,
    entries: BTreeMap<Rank, Queued<T>>,
    /// The entries by the cost of their flows' requests, and the sum of these costs.
    by_request_cost: BTreeSet<(u64, Rank)>,
    request_costs: u128,
    /// How much the flows with cheap requests may take out of order.
    allowance: i128,
    /// For each level of the paths: how many children of a node have an entry.
    children: [HashMap<u64, u32>; 3],
}

impl<T> FairQueue<T> {
    pub fn new(credit: u64) -> Self {
        Self {
            credit,
            now: 0,
            arrivals: 0,
            on_credit: 0,
            entries: BTreeMap::new(),
            by_request_cost: BTreeSet::new(),
            request_costs: 0,
            allowance: credit.into(),
            children: Default::default(),
        }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds an entry. A flow has at most one at a time.
    pub fn push(&mut self, flow: &mut Flow, cost: u64, item: T) {
        let divisor = self.join(flow.path);
        let credit = if self.on_credit < ON_CREDIT_MAX { self.credit } else { 0 };
        let earliest = self.now.saturating_sub(divisor.saturating_mul(credit.into()));
        // An entry that was served out of order leaves no debt.
        let start = flow.finish.map_or(self.now, |finish| finish.clamp(earliest, self.now));
        let weighted_cost = divisor.saturating_mul(cost.max(1).into());
        let finish = start.saturating_add(weighted_cost);
        flow.finish = Some(finish);
        self.arrivals += 1;
        let is_on_credit = finish <= self.now;
        self.on_credit += usize::from(is_on_credit);
        let rank = Rank { finish: finish.max(self.now), weighted_cost, arrival: self.arrivals };
        let namesakes = self.children[2].get(&flow.path[2]).copied().unwrap_or(1);
        // With the root, the few connections of one small client do not count as a crowd.
        let request_cost = flow.request_cost.map(|cost| cost.saturating_mul(namesakes.isqrt().into()));
        self.by_request_cost.extend(request_cost.map(|cost| (cost, rank)));
        self.request_costs += request_cost.map_or(0, u128::from);
        self.allowance =
            (self.allowance + i128::from(cost / 4)).min(ALLOWANCE_CREDITS * i128::from(self.credit));
        self.entries.insert(rank, Queued { path: flow.path, cost, request_cost, is_on_credit, item });
    }

    pub fn first(&self) -> Option<&T> {
        self.entries.get(&self.next_rank()?).map(|entry| &entry.item)
    }

    pub fn pop(&mut self) -> Option<T> {
        let rank = self.next_rank()?;
        let is_in_order = self.entries.keys().next() == Some(&rank);
        let Queued { path, cost, request_cost, is_on_credit, item } = self.entries.remove(&rank)?;
        self.on_credit -= usize::from(is_on_credit);
        if is_in_order {
            self.now = rank.finish;
        } else {
            self.allowance -= i128::from(cost);
        }
        if let Some(cost) = request_cost {
            self.by_request_cost.remove(&(cost, rank));
            self.request_costs -= u128::from(cost);
        }
        self.leave(path);
        Some(item)
    }

    fn next_rank(&self) -> Option<Rank> {
        let count = self.by_request_cost.len() as u128;
        let may_pass = |cost: u64| self.allowance > 0 && u128::from(cost) * count < self.request_costs / 2;
        let cheapest = self.by_request_cost.first().filter(|(cost, _)| may_pass(*cost));
        cheapest.map(|(_, rank)| rank).or(self.entries.keys().next()).copied()
    }

    /// Counts a connection as waiting. Its share is that of its listener, divided by the result.
    fn join(&mut self, path: SharePath) -> i128 {
        let mut divisor = 1;
        let mut is_new_child = true;
        for (level, node) in self.children.iter_mut().zip(path).rev() {
            let count = level.entry(node).or_default();
            *count += u32::from(is_new_child);
            is_new_child &= *count == 1;
            divisor *= i128::from(*count);
        }
        divisor
    }

    fn leave(&mut self, path: SharePath) {
        for (level, node) in self.children.iter_mut().zip(path).rev() {
            let Entry::Occupied(mut count) = level.entry(node) else { return };
            if *count.get() > 1 {
                *count.get_mut() -= 1;
                return;
            }
            count.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREDIT: u64 = 64;

    /// Connections that ask again as soon as they are served.
    struct Crowd {
        queue: FairQueue<usize>,
        flows: Vec<(Flow, u64)>,
        served: Vec<u64>,
    }

    impl Crowd {
        fn new(members: impl IntoIterator<Item = (SharePath, u64)>) -> Self {
            let mut flows: Vec<_> = members.into_iter().map(|(path, cost)| (Flow::new(path), cost)).collect();
            let mut queue = FairQueue::new(CREDIT);
            for (index, (flow, cost)) in flows.iter_mut().enumerate() {
                queue.push(flow, *cost, index);
            }
            Self { queue, served: vec![0; flows.len()], flows }
        }

        /// Serves one entry, and returns whether it was a member's.
        fn step(&mut self) -> bool {
            let index = self.queue.pop().unwrap();
            let Some((flow, cost)) = self.flows.get_mut(index) else { return false };
            self.served[index] += *cost;
            self.queue.push(flow, *cost, index);
            true
        }

        fn run(&mut self, steps: usize) {
            assert!((0..steps).all(|_| self.step()));
        }

        /// How many members are served before an entry of another flow.
        fn ahead_of(&mut self, flow: &mut Flow, cost: u64) -> usize {
            self.queue.push(flow, cost, usize::MAX);
            (0..).take_while(|_| self.step()).count()
        }

        fn percent(&self, member: usize) -> f64 {
            (100.0 * self.served[member] as f64 / self.served.iter().sum::<u64>() as f64).round()
        }
    }

    #[test]
    fn each_level_is_shared_equally_whatever_the_sizes_and_numbers() {
        let others = [([2, 20, 200], 30), ([1, 11, 110], 500), ([1, 10, 101], 70), ([1, 10, 102], 900)];
        let mut crowd = Crowd::new(others.into_iter().chain([([1, 10, 100], 100); 50]));
        crowd.run(100_000);
        assert_eq!([0, 1, 2, 3].map(|member| crowd.percent(member)), [50.0, 25.0, 8.0, 8.0]);
    }

    #[test]
    fn a_quiet_connection_goes_first_whatever_the_names_of_the_crowd() {
        let paths: [fn(u64) -> SharePath; 3] = [|_| [1, 1, 1], |n| [1, 1, 2 + n], |n| [1, 2 + n, 2 + n]];
        for path in paths {
            let mut crowd = Crowd::new((0..400).map(|member| (path(member), 900)));
            let mut quiet = Flow::new([1, 1, 1]);
            assert!(crowd.ahead_of(&mut quiet, 1) <= 1);
            for _ in 0..20 {
                crowd.run(50);
                assert_eq!([16, 1, 16].map(|cost| crowd.ahead_of(&mut quiet, cost)), [0; 3]);
            }
        }
    }

    #[test]
    fn a_connection_from_calm_times_goes_before_new_ones_whose_cost_is_not_known_yet() {
        let mut quiet = Flow::new([1, 1, 1]);
        quiet.on_served_at_once();
        assert_eq!(Crowd::new([([1, 1, 1], 1); 400]).ahead_of(&mut quiet, 10), 0);
    }

    #[test]
    fn cheap_requests_get_a_quarter_even_beside_a_crowd_with_shorter_entries() {
        let mut crowd = Crowd::new([([1, 1, 1], 4); 400]);
        crowd.flows.iter_mut().for_each(|(flow, _)| flow.request_cost = Some(100));
        crowd.run(2_000);
        let mut quiet = Flow { request_cost: Some(20), ..Flow::new([1, 1, 1]) };
        let others: usize = (0..1_000).map(|_| crowd.ahead_of(&mut quiet, 8)).sum();
        assert!((5_500..=6_000).contains(&others), "{others}");
    }

    #[test]
    fn a_new_client_passes_a_crowd_that_wakes_up_with_its_credit() {
        let mut crowd = Crowd::new([([1, 1, 1], 8); 600]);
        while crowd.queue.pop().is_some() {}
        for (index, (flow, _)) in crowd.flows.iter_mut().enumerate() {
            flow.on_served_at_once();
            flow.request_cost = Some(8);
            crowd.queue.push(flow, 1, index);
        }
        let mut new = Flow { request_cost: Some(8), ..Flow::new([1, 1, 2]) };
        assert!((0..100).all(|_| crowd.ahead_of(&mut new, 8) <= 10));
    }

    #[test]
    fn only_a_few_of_a_crowd_that_wakes_up_keep_their_credit() {
        let mut crowd = Crowd::new([([1, 1, 1], CREDIT / 4); 600]);
        while crowd.queue.pop().is_some() {}
        for (index, (flow, _)) in crowd.flows.iter_mut().enumerate() {
            flow.on_served_at_once();
            crowd.queue.push(flow, 1, index);
        }
        assert!(crowd.ahead_of(&mut Flow::new([1, 2, 2]), 1) <= 5 * ON_CREDIT_MAX);
    }

    #[test]
    fn a_long_rest_saves_only_the_credit() {
        let mut crowd = Crowd::new([([1, 1, 1], 1)]);
        let mut rested = Flow::new([2, 2, 2]);
        crowd.ahead_of(&mut rested, 1);
        crowd.run(10_000);
        assert_eq!((0..).take_while(|_| crowd.ahead_of(&mut rested, 1) == 0).count() as u64, CREDIT);
    }

    #[test]
    fn a_stream_of_new_connections_starves_no_old_one() {
        let mut crowd = Crowd::new([([1, 1, 1], 100)]);
        let served: usize = (0..1_050).map(|_| crowd.ahead_of(&mut Flow::new([2, 2, 2]), 1)).sum();
        assert_eq!(served, 10);
    }

    #[test]
    fn an_empty_queue_remembers_no_client() {
        let mut crowd = Crowd::new((0..60).map(|n| ([n % 2, n % 6, n % 12], n)));
        crowd.run(500);
        while crowd.queue.pop().is_some() {}
        assert!(crowd.queue.children.iter().all(HashMap::is_empty));
    }
}
