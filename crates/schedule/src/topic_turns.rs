//! Lets topics take turns, so that a producer does not wait for all partitions of a burst.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

/// The items of one topic `K` leave in the order of their arrival.
#[derive(Debug)]
pub(crate) struct TopicTurns<K, T> {
    /// The topics that have items, each once.
    turns: VecDeque<K>,
    items: HashMap<K, VecDeque<T>, foldhash::fast::FixedState>,
    len: usize,
}

impl<K, T> Default for TopicTurns<K, T> {
    fn default() -> Self {
        Self { turns: VecDeque::new(), items: HashMap::default(), len: 0 }
    }
}

impl<K: Clone + Eq + Hash, T> TopicTurns<K, T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.items.values().flatten()
    }

    pub(crate) fn push(&mut self, topic: K, item: T) {
        let items = self.items.entry(topic).or_insert_with_key(|topic| {
            self.turns.push_back(topic.clone());
            VecDeque::new()
        });
        items.push_back(item);
        self.len += 1;
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        let topic = self.turns.pop_front()?;
        let items = self.items.get_mut(&topic)?;
        let item = items.pop_front();
        if items.is_empty() {
            self.items.remove(&topic);
        } else {
            self.turns.push_back(topic);
        }
        self.len -= 1;
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_waits_for_one_item_of_each_other_topic() {
        let mut queue = TopicTurns::default();
        (0..4).for_each(|item| queue.push("burst", item));
        assert_eq!(queue.pop(), Some(0));
        queue.push("quiet", 10);
        assert_eq!([queue.pop(), queue.pop()], [Some(1), Some(10)]);
        queue.push("quiet", 11);
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), [2, 11, 3]);
        assert!(queue.len() == 0 && queue.items.is_empty());
    }
}
