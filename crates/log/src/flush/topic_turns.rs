//! A queue in which topics take turns, so that a flush does not wait for all partitions of a topic with a burst.

use std::collections::{HashMap, VecDeque};

use klamm_types::TopicName;

/// The items of one topic leave in the order of their arrival.
pub(super) struct TopicTurns<T> {
    /// The topics that have items, each once.
    turns: VecDeque<TopicName>,
    items: HashMap<TopicName, VecDeque<T>, foldhash::fast::RandomState>,
}

impl<T> Default for TopicTurns<T> {
    fn default() -> Self {
        Self { turns: VecDeque::new(), items: HashMap::default() }
    }
}

impl<T> TopicTurns<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    pub(super) fn push(&mut self, topic: TopicName, item: T) {
        let items = self.items.entry(topic).or_insert_with_key(|topic| {
            self.turns.push_back(topic.clone());
            VecDeque::new()
        });
        items.push_back(item);
    }

    pub(super) fn pop(&mut self) -> Option<T> {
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

    #[test]
    fn a_topic_waits_for_one_item_of_each_other_topic() {
        let mut queue = TopicTurns::default();
        let topic = |name| TopicName::new(name).unwrap();
        (0..4).for_each(|item| queue.push(topic("burst"), item));
        assert_eq!(queue.pop(), Some(0));
        queue.push(topic("quiet"), 10);
        assert_eq!([queue.pop(), queue.pop()], [Some(1), Some(10)]);
        queue.push(topic("quiet"), 11);
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), [2, 11, 3]);
        assert!(queue.is_empty() && queue.items.is_empty());
    }
}
