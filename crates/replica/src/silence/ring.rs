//! Chooses the few brokers that each one watches.

use std::collections::BTreeMap;

use klamm_types::BrokerId;

use super::detector::PeerId;

/// How many brokers each one watches, so that its cost does not grow with the cluster.
const WATCHED: usize = 4;

/// A registered broker.
#[derive(Clone, Copy, Debug)]
pub struct RingMember<'a> {
    pub id: PeerId,
    pub rack: Option<&'a str>,
    pub is_active: bool,
}

/// The active brokers that follow `me` in a ring in which the racks alternate, so that a failed rack is reported from
/// outside. If they are all in one rack, a broker of another is added: otherwise the loss of that rack would look like
/// an isolation of `me`.
///
/// `members` must be ordered by id. Fenced brokers keep their place, because a new watcher reports no broker that has
/// never responded to it: while a rack is being fenced, its remaining brokers must keep their watchers.
pub fn watched_by<'a>(me: BrokerId, members: impl Iterator<Item = RingMember<'a>>) -> Vec<PeerId> {
    let mut racks: BTreeMap<_, Vec<_>> = BTreeMap::new();
    members.for_each(|member| racks.entry(member.rack).or_default().push(member));
    let mut ring = Vec::new();
    for rack in racks.values() {
        let spacing = u64::MAX / rack.len() as u64;
        ring.extend(rack.iter().zip(0..).map(|(member, index)| (spacing / 2 + spacing * index, member)));
    }
    ring.sort_by_key(|(place, _)| *place);
    let Some(own) = ring.iter().position(|(_, member)| member.id.0 == me) else { return Vec::new() };
    ring.rotate_left(own);
    let mut following = ring.into_iter().skip(1).map(|(_, member)| member).filter(|member| member.is_active);
    let mut watched: Vec<_> = following.by_ref().take(WATCHED).collect();
    if let Some(rack) = watched.first().map(|first| first.rack)
        && watched.iter().all(|member| member.rack == rack)
    {
        watched.extend(following.find(|member| member.rack != rack));
    }
    watched.into_iter().map(|member| member.id).collect()
}

#[cfg(test)]
mod tests {
    use klamm_types::BrokerEpoch;

    use super::*;

    /// Broker `n` is in the rack that the `n`th letter names.
    fn watched(racks: &str, me: usize, fenced: &[usize]) -> Vec<usize> {
        let members = (0..racks.len()).map(|index| RingMember {
            id: (BrokerId(index as i32), BrokerEpoch(1)),
            rack: Some(&racks[index..=index]),
            is_active: !fenced.contains(&index),
        });
        watched_by(BrokerId(me as i32), members).into_iter().map(|(id, _)| id.0 as usize).collect()
    }

    #[test]
    fn in_one_rack_the_ids_give_the_order() {
        assert_eq!(watched("aaaaaaa", 4, &[6]), [5, 0, 1, 2]);
        assert_eq!(watched("aaa", 1, &[]), [2, 0]);
        assert_eq!(watched("aaa", 7, &[]), [], "it is not registered yet");
    }

    #[test]
    fn no_broker_watches_only_one_rack() {
        for racks in ["aaaabbbbcccc", "aaaaaabbbbbb", "aaaaaaaaaaaaaaaaaabc", "aaaaaaaaaabb"] {
            for me in 0..racks.len() {
                let seen: Vec<_> = watched(racks, me, &[]).iter().map(|id| racks.as_bytes()[*id]).collect();
                assert!(
                    seen.len() <= WATCHED + 1 && seen.iter().any(|rack| *rack != seen[0]),
                    "{racks} {me}"
                );
            }
        }
    }

    #[test]
    fn a_failed_rack_keeps_its_outside_watchers_while_it_is_fenced() {
        let racks = ["a".repeat(12), "b".repeat(11), "c".repeat(13)].concat();
        let watchers = |victim, fenced: &[usize]| -> Vec<_> {
            (12..36).filter(|me| watched(&racks, *me, fenced).contains(&victim)).collect()
        };
        for victim in 0..12 {
            let first = watchers(victim, &[]);
            let later = watchers(victim, &Vec::from_iter(0..victim));
            assert!(first.len() >= 2 && first.iter().all(|watcher| later.contains(watcher)), "{victim}");
        }
    }
}
