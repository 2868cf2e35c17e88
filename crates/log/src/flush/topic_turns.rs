//! The order in which logs are flushed, so that a producer does not wait for all partitions of a burst.

use std::collections::{HashMap, VecDeque};

use klamm_types::TopicName;

/// Items that a producer waits for alternate with the others, so neither kind starves. Within each kind, topics take turns.
pub(super) struct TopicTurns<T> {
    /// The kind that goes next is first.
    kinds: [(bool, Topics<T>); 2],
}

/// The items of one topic leave in the order of their arrival.
struct Topics<T> {
    /// The topics that have items, each once.
    turns: VecDeque<TopicName>,
    items: HashMap<TopicName, VecDeque<T>, foldhash::fast::RandomState>,
}

impl<T> Default for TopicTurns<T> {
    fn default() -> Self {
        let kind = |is_awaited| (is_awaited, Topics { turns: VecDeque::new(), items: HashMap::default() });
        Self { kinds: [true, false].map(kind) }
    }
}

impl<T> TopicTurns<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.kinds.iter().all(|(_, topics)| topics.turns.is_empty())
    }

    pub(super) fn push(&mut self, topic: TopicName, is_awaited: bool, item: T) {
        let place = usize::from(self.kinds[0].0 != is_awaited);
        self.kinds[place].1.push(topic, item);
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let Some(item) = self.kinds[0].1.pop() else { return self.kinds[1].1.pop() };
        self.kinds.swap(0, 1);
        Some(item)
    }
}

impl<T> Topics<T> {
    fn push(&mut self, topic: TopicName, item: T) {
        let items = self.items.entry(topic).or_insert_with_key(|topic| {
            self.turns.push_back(topic.clone());
            VecDeque::new()
        });
        items.push_back(item);
    }

    fn pop(&mut self) -> Option<T> {
        let topic = self.turns.pop_front()?;
        let items = self.items.get_mut(&topic)?;
        let item = items.pop_front();
        if items.is_empty() {
            self.items.remove(&topic);
        } else {
            self.turns.push_back(topic);
        }
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(name: &str) -> TopicName {
        TopicName::new(name).unwrap()
    }

    #[test]
    fn a_topic_waits_for_one_item_of_each_other_topic() {
        let mut queue = TopicTurns::default();
        (0..4).for_each(|item| queue.push(topic("burst"), true, item));
        assert_eq!(queue.pop(), Some(0));
        queue.push(topic("quiet"), true, 10);
        assert_eq!([queue.pop(), queue.pop()], [Some(1), Some(10)]);
        queue.push(topic("quiet"), true, 11);
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), [2, 11, 3]);
        assert!(queue.is_empty() && queue.kinds.iter().all(|(_, topics)| topics.items.is_empty()));
    }

    #[test]
    fn awaited_items_get_every_other_turn_however_many_topics_have_a_burst() {
        let mut queue = TopicTurns::default();
        (0..100).for_each(|item| queue.push(topic(&format!("burst-{item}")), false, item));
        assert_eq!([queue.pop(), queue.pop()], [Some(0), Some(1)]);
        (200..203).for_each(|item| queue.push(topic("quiet"), true, item));
        assert_eq!([(); 7].map(|()| queue.pop().unwrap()), [200, 2, 201, 3, 202, 4, 5]);
    }
}
