//! Decides which flush of a volume begins next.
//!
//! The three [urgencies](Urgency) share the volume by fixed weights, since priorities would starve checkpoints. Within
//! each, the topics take turns. A flush writes at most one *step*, and begins only while less than two are in flight.

use std::hash::Hash;
use std::time::Duration;

use crate::chore_pace::ChorePace;
use crate::topic_turns::TopicTurns;

/// Each urgency has this many times the weight of the next one.
const WEIGHT_FACTOR: u64 = 4;
/// A smaller flush still takes some operations of the disk.
const COST_BYTES_MIN: u64 = 32 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// A producer waits for the flush.
    Awaited,
    /// Its records are acknowledged already, or a follower catches up.
    Unawaited,
    /// A checkpoint or another chore.
    Background,
}

/// A flush that has begun.
#[derive(Debug)]
#[must_use = "it counts as in flight until `FlushOrder::on_done`"]
pub struct Running {
    urgency: Urgency,
    bytes: u64,
}

/// The waiting flushes `T` of one volume, by their topics `K`.
#[derive(Debug)]
pub struct FlushOrder<K, T> {
    classes: [Class<K, T>; 3],
    /// What the class that went last had been served before. A class that was idle starts from here.
    served: u64,
    chore_pace: ChorePace,
}

#[derive(Debug)]
struct Class<K, T> {
    waiting: TopicTurns<K, T>,
    /// The sum of its flushes' bytes, each divided by its weight.
    served: u64,
    bytes_in_flight: u64,
}

impl<K, T> Default for FlushOrder<K, T> {
    fn default() -> Self {
        let class = |()| Class { waiting: TopicTurns::default(), served: 0, bytes_in_flight: 0 };
        Self { classes: [(); 3].map(class), served: 0, chore_pace: ChorePace::default() }
    }
}

impl<K: Clone + Eq + Hash, T> FlushOrder<K, T> {
    pub fn push(&mut self, urgency: Urgency, topic: K, item: T) {
        let class = &mut self.classes[urgency as usize];
        class.served = class.served.max(self.served);
        class.waiting.push(topic, item);
    }

    fn waiting(&self, urgency: Urgency) -> usize {
        self.class(urgency).waiting.len()
    }

    /// The waiting flushes, without the chores, in any order.
    pub fn flushes(&self) -> impl Iterator<Item = &T> {
        self.class(Urgency::Awaited).waiting.iter().chain(self.class(Urgency::Unawaited).waiting.iter())
    }

    pub fn has_flushes(&self) -> bool {
        self.waiting(Urgency::Awaited) + self.waiting(Urgency::Unawaited) > 0
    }

    pub fn drop_chores(&mut self) {
        self.classes[Urgency::Background as usize].waiting = TopicTurns::default();
    }

    /// Whether [`pop`](Self::pop) has a flush.
    pub fn is_ready(&self, now: Duration, step_bytes: u64) -> bool {
        self.next(now, step_bytes).is_some()
    }

    /// The flush that may begin now. `size_of` returns how many bytes its log has to write.
    pub fn pop(
        &mut self,
        now: Duration,
        step_bytes: u64,
        size_of: impl FnOnce(&T) -> u64,
    ) -> Option<(T, Running)> {
        let urgency = self.next(now, step_bytes)?;
        let class = &mut self.classes[urgency as usize];
        let item = class.waiting.pop()?;
        let bytes = size_of(&item).max(COST_BYTES_MIN).min(step_bytes);
        class.bytes_in_flight += bytes;
        let before = class.served;
        class.served += bytes * WEIGHT_FACTOR.pow(urgency as u32);
        match urgency {
            Urgency::Background => self.chore_pace.on_chore(now, class.waiting.len()),
            Urgency::Awaited | Urgency::Unawaited => self.chore_pace.on_flush(now),
        }
        self.served = self.served.max(before);
        Some((item, Running { urgency, bytes }))
    }

    /// The flushes that share the next sync of the journal, which has an order of its own: about one step, so that a
    /// quiet producer does not wait for a burst of small batches.
    pub fn pop_group(&mut self, step_bytes: u64, size_of: impl Fn(&T) -> u64) -> Vec<T> {
        let mut group = Vec::new();
        let mut bytes = 0;
        while bytes < step_bytes
            && let Some((item, running)) = self.pop(Duration::ZERO, u32::MAX.into(), &size_of)
        {
            self.on_done(running);
            bytes += size_of(&item);
            group.push(item);
        }
        group
    }

    pub fn on_done(&mut self, Running { urgency, bytes }: Running) {
        self.classes[urgency as usize].bytes_in_flight -= bytes;
    }

    /// A flush through the journal begins. Those are small, and do not wait here.
    pub fn on_journal_flush(&mut self, now: Duration) {
        self.chore_pace.on_flush(now);
    }

    /// When a chore that waits only for its time may begin.
    pub fn next_wakeup(&self, now: Duration) -> Option<Duration> {
        self.chore_pace.paused_until(now).filter(|_| self.waiting(Urgency::Background) > 0)
    }

    fn next(&self, now: Duration, step_bytes: u64) -> Option<Urgency> {
        let has_step = |urgency| self.class(urgency).bytes_in_flight >= step_bytes;
        // A checkpoint keeps its place for all the steps of its log, so chores get only one of the two.
        let holds_chores = has_step(Urgency::Background) || self.chore_pace.paused_until(now).is_some();
        let may_go = |urgency: &Urgency| {
            self.waiting(*urgency) > 0 && !(*urgency == Urgency::Background && holds_chores)
        };
        let [awaited, unawaited, chores] = self.classes.each_ref().map(|class| class.bytes_in_flight);
        // The step may have shrunk since a checkpoint began.
        if awaited + unawaited + chores.min(step_bytes) >= 2 * step_bytes {
            // A quiet producer does not wait for the end of a step.
            return Some(Urgency::Awaited).filter(|awaited| may_go(awaited) && !has_step(*awaited));
        }
        let urgencies = [Urgency::Awaited, Urgency::Unawaited, Urgency::Background];
        urgencies.into_iter().filter(may_go).min_by_key(|urgency| self.class(*urgency).served)
    }

    fn class(&self, urgency: Urgency) -> &Class<K, T> {
        &self.classes[urgency as usize]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const STEP: u64 = 1 << 20;
    const ALL: [Urgency; 3] = [Urgency::Awaited, Urgency::Unawaited, Urgency::Background];

    fn begin_all(order: &mut FlushOrder<u32, Urgency>, now: Duration, bytes: u64) -> Vec<(Urgency, Running)> {
        std::iter::from_fn(|| order.pop(now, STEP, |_| bytes)).collect()
    }

    #[test]
    fn busy_urgencies_share_the_volume_by_their_weights_with_little_in_flight() {
        let mut order = FlushOrder::default();
        ALL.iter().flat_map(|urgency| [*urgency; 10]).for_each(|urgency| order.push(urgency, 0, urgency));
        let mut running = VecDeque::new();
        let mut counts = [0_u32; 3];
        for now in (0..2_100).map(|turn| turn * Duration::from_millis(60)) {
            running.extend(begin_all(&mut order, now, 50 * STEP));
            assert!((2..=3).contains(&running.len()), "{running:?}");
            let (urgency, done) = running.pop_front().unwrap();
            order.on_done(done);
            order.push(urgency, 0, urgency);
            counts[urgency as usize] += 1;
        }
        assert!(
            counts.iter().zip([1_600, 400, 100]).all(|(count, share)| count.abs_diff(share) < 10),
            "{counts:?}"
        );
    }

    #[test]
    fn a_small_awaited_flush_passes_the_steps_of_a_burst() {
        let mut order = FlushOrder::default();
        (0..100).for_each(|topic| order.push(Urgency::Unawaited, topic, Urgency::Unawaited));
        assert_eq!(begin_all(&mut order, Duration::ZERO, STEP).len(), 2);
        (0..10).for_each(|topic| order.push(Urgency::Awaited, topic, Urgency::Awaited));
        assert_eq!(begin_all(&mut order, Duration::ZERO, 100).len(), 10);
        assert_eq!(order.waiting(Urgency::Unawaited), 98);
    }

    #[test]
    fn a_quiet_producer_is_in_the_journals_next_group() {
        let mut order = FlushOrder::default();
        (0..2_000).for_each(|_| order.push(Urgency::Unawaited, 0, 128 << 10));
        (0..2_000).for_each(|_| order.push(Urgency::Awaited, 1, 16 << 10));
        assert!((STEP..STEP + (128 << 10)).contains(&order.pop_group(STEP, |bytes| *bytes).iter().sum()));
        order.push(Urgency::Awaited, 2, 100);
        assert!(order.pop_group(STEP, |bytes| *bytes).contains(&100));
        order.pop_group(u64::MAX, |bytes| *bytes);
        assert!(!order.has_flushes());
    }

    #[test]
    fn long_checkpoints_leave_a_step_to_the_flushes() {
        let mut order = FlushOrder::default();
        (0..10).for_each(|topic| order.push(Urgency::Background, topic, Urgency::Background));
        assert_eq!(begin_all(&mut order, Duration::ZERO, 50 * STEP).len(), 1);
        order.push(Urgency::Unawaited, 0, Urgency::Unawaited);
        assert_eq!(begin_all(&mut order, Duration::from_secs(1), STEP)[0].0, Urgency::Unawaited);
    }

    #[test]
    fn a_checkpoint_that_began_with_a_larger_step_leaves_one_too() {
        let mut order = FlushOrder::default();
        order.push(Urgency::Background, 0, Urgency::Background);
        assert!(order.pop(Duration::ZERO, 10 * STEP, |_| 50 * STEP).is_some());
        (0..10).for_each(|topic| order.push(Urgency::Unawaited, topic, Urgency::Unawaited));
        assert_eq!(begin_all(&mut order, Duration::ZERO, STEP).len(), 1);
    }

    #[test]
    fn an_urgency_saves_nothing_up_while_it_is_idle() {
        let mut order = FlushOrder::default();
        let mut run = |urgencies: &[Urgency]| {
            urgencies.iter().for_each(|urgency| order.push(*urgency, 0, *urgency));
            let turn = || {
                order
                    .pop(Duration::ZERO, STEP, |_| STEP)
                    .map(|(urgency, done)| (order.on_done(done), urgency).1)
            };
            std::iter::from_fn(turn).collect::<Vec<_>>()
        };
        run(&[Urgency::Awaited; 1_000]);
        let turns = run(&[Urgency::Unawaited, Urgency::Unawaited, Urgency::Awaited]);
        assert_eq!(turns.last(), Some(&Urgency::Unawaited));
    }
}
