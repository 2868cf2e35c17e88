use klamm_types::RebalanceCause::{self, Joined, Left, RebalanceTimeout, Rejoined, SessionTimeout};

use super::*;

/// The count, and the newest causes with their members.
fn noted(test: &TestShard, newest: usize) -> (u64, Vec<(RebalanceCause, String)>) {
    let rebalances = test.shard.summaries(&test.image).next().unwrap().rebalances.unwrap();
    let recent = rebalances.history.recent.iter().take(newest);
    (rebalances.count, recent.map(|one| (one.cause, one.member.clone().unwrap().id)).collect())
}

#[test]
fn each_rebalance_is_counted_once_and_has_the_member_that_caused_it() {
    let (mut test, mut clients) = stable_group(3);
    let ids = Vec::from_iter(clients.iter().map(|client| client.id.clone()));
    assert_eq!(noted(&test, 1), (1, vec![(Joined, ids[2].clone())]));
    test.call(clients.pop().unwrap().leave());
    test.join_all(&mut clients);
    test.sync_all(&clients);
    assert_eq!(noted(&test, 1), (2, vec![(Left, ids[2].clone())]));
    test.advance(i64::from(SESSION_MS) / 2);
    test.call(clients[0].heartbeat());
    test.advance(i64::from(SESSION_MS) / 2 + 1);
    assert_eq!(noted(&test, 1), (3, vec![(SessionTimeout, ids[1].clone())]));
}

#[test]
fn a_member_that_holds_up_another_ones_rebalance_is_named_too() {
    let (mut test, mut clients) = stable_group(2);
    test.begin_join(&mut clients[0]);
    while matches!(test.state(), State::PreparingRebalance { .. }) {
        test.call(clients[1].heartbeat());
        test.advance(1_000);
    }
    let expected = vec![(RebalanceTimeout, clients[1].id.clone()), (Rejoined, clients[0].id.clone())];
    assert_eq!(noted(&test, 2), (2, expected));
}
