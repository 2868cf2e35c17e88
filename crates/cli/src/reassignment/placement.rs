//! Chooses a broker for a replica that must leave another one.

use std::collections::BTreeMap;

use klamm_types::BrokerId;

/// A broker that can take replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Candidate {
    pub(crate) id: BrokerId,
    pub(crate) rack: Option<String>,
}

/// The brokers, with how many replicas each has, counting those that were given to it here.
#[derive(Debug)]
pub(crate) struct Placement {
    candidates: Vec<(Candidate, usize)>,
}

impl Placement {
    pub(crate) fn new<'a>(
        candidates: impl Iterator<Item = Candidate>,
        replicas: impl Iterator<Item = &'a BrokerId>,
    ) -> Self {
        let mut loads: BTreeMap<BrokerId, usize> = BTreeMap::new();
        for id in replicas {
            *loads.entry(*id).or_default() += 1;
        }
        let with_load = |candidate: Candidate| {
            let load = loads.get(&candidate.id).copied().unwrap_or(0);
            (candidate, load)
        };
        Self { candidates: candidates.map(with_load).collect() }
    }

    /// The replicas with another broker instead of `gone`: if possible one on a rack without another replica, and
    /// among those the one with the fewest replicas. `None` if every broker already has a replica.
    pub(crate) fn replace(&mut self, replicas: &[BrokerId], gone: BrokerId) -> Option<Vec<BrokerId>> {
        let rack_of = |id: &BrokerId| {
            let found = self.candidates.iter().find(|(candidate, _)| candidate.id == *id);
            found.and_then(|(candidate, _)| candidate.rack.clone())
        };
        let racks: Vec<String> = replicas.iter().filter(|id| **id != gone).filter_map(rack_of).collect();
        let free = self.candidates.iter_mut().filter(|(candidate, _)| !replicas.contains(&candidate.id));
        let (candidate, load) = free.min_by_key(|(candidate, load)| {
            let shares_rack = candidate.rack.as_ref().is_some_and(|rack| racks.contains(rack));
            (shares_rack, *load, candidate.id)
        })?;
        *load += 1;
        Some(replicas.iter().map(|id| if *id == gone { candidate.id } else { *id }).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placement(brokers: &[(i32, &str)], replicas: &[i32]) -> Placement {
        let candidate = |(id, rack): &(i32, &str)| Candidate {
            id: BrokerId(*id),
            rack: (!rack.is_empty()).then(|| (*rack).to_owned()),
        };
        let replicas: Vec<BrokerId> = replicas.iter().copied().map(BrokerId).collect();
        Placement::new(brokers.iter().map(candidate), replicas.iter())
    }

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    #[test]
    fn replicas_spread_over_the_brokers_that_are_left() {
        let mut placement = placement(&[(2, ""), (3, ""), (4, "")], &[2, 2, 3]);
        assert_eq!(placement.replace(&ids(&[1]), BrokerId(1)), Some(ids(&[4])));
        assert_eq!(placement.replace(&ids(&[1]), BrokerId(1)), Some(ids(&[3])));
        // The place in the list stays: the first is the preferred leader.
        assert_eq!(placement.replace(&ids(&[1, 4]), BrokerId(1)), Some(ids(&[2, 4])));
    }

    #[test]
    fn racks_come_before_loads() {
        let mut placement = placement(&[(2, "a"), (3, "a"), (4, "b")], &[4, 4, 4]);
        assert_eq!(placement.replace(&ids(&[1, 2]), BrokerId(1)), Some(ids(&[4, 2])));
    }

    #[test]
    fn a_broker_keeps_one_replica_at_most() {
        let mut placement = placement(&[(2, "")], &[]);
        assert_eq!(placement.replace(&ids(&[1, 2]), BrokerId(1)), None);
    }
}
