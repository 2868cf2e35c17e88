//! A small map from brokers to values.

use std::collections::BTreeMap;

use klamm_types::BrokerId;

/// A value for each of a partition's few brokers, ordered by id. A `BTreeMap` would allocate room for eleven,
/// in each of a hundred thousand replicas.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct BrokerMap<V>(Vec<(BrokerId, V)>);

impl<V> BrokerMap<V> {
    pub(crate) const fn new() -> Self {
        Self(Vec::new())
    }

    pub(crate) fn get(&self, broker: BrokerId) -> Option<&V> {
        self.0.iter().find(|(known, _)| *known == broker).map(|(_, value)| value)
    }

    pub(crate) fn contains(&self, broker: BrokerId) -> bool {
        self.get(broker).is_some()
    }

    pub(crate) fn get_or_insert_with(&mut self, broker: BrokerId, new: impl FnOnce() -> V) -> &mut V {
        let index = self.0.binary_search_by_key(&broker, |(known, _)| *known).unwrap_or_else(|gap| {
            self.0.reserve_exact(1);
            self.0.insert(gap, (broker, new()));
            gap
        });
        &mut self.0[index].1
    }

    pub(crate) fn retain(&mut self, mut keeps: impl FnMut(&BrokerId) -> bool) {
        self.0.retain(|(broker, _)| keeps(broker));
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &BrokerId> {
        self.0.iter().map(|(broker, _)| broker)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&BrokerId, &V)> {
        self.0.iter().map(|(broker, value)| (broker, value))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&BrokerId, &mut V)> {
        self.0.iter_mut().map(|(broker, value)| (&*broker, value))
    }
}

impl<V> From<BTreeMap<BrokerId, V>> for BrokerMap<V> {
    fn from(map: BTreeMap<BrokerId, V>) -> Self {
        let mut entries = Vec::with_capacity(map.len());
        entries.extend(map);
        Self(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_stay_in_order_and_take_no_spare_room() {
        let mut map = BrokerMap::from(BTreeMap::from([(BrokerId(5), 'a')]));
        for (id, value) in [(9, 'b'), (2, 'c'), (5, 'd')] {
            map.get_or_insert_with(BrokerId(id), || value);
        }
        assert_eq!(map.0, [(BrokerId(2), 'c'), (BrokerId(5), 'a'), (BrokerId(9), 'b')]);
        assert_eq!(map.0.capacity(), 3);
        map.retain(|broker| broker.0 != 5);
        assert_eq!((map.get(BrokerId(5)), map.get(BrokerId(9))), (None, Some(&'b')));
    }
}
