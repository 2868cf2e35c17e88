//! Replicas that have crashed lead only after a comparison of the logs.

use klamm_control::*;
use klamm_metadata::*;
use klamm_types::*;

use crate::context::{Cluster, b, ids, name, state};

/// Brokers 1 to 3 with the topic `t`, after they have crashed and were fenced in this order.
fn crashed(min_isr: u16, replicas: &[i32]) -> Reports {
    let mut cluster = Cluster::new(3);
    cluster.topic("t", min_isr, &[replicas]);
    (1..=3).for_each(|id| cluster.die(id));
    Reports { cluster, received: LogReports::default() }
}

struct Reports {
    cluster: Cluster,
    received: LogReports,
}

impl Reports {
    fn restart(&mut self, id: i32) {
        self.cluster.restart(id, RecoveryVerdict::CrashedDurable);
    }

    /// Reports a log with these epochs and their first offsets. Returns the leader that this elects. The
    /// election is not committed: the context does not know that the log of another replica can be complete.
    fn report(&mut self, id: i32, epochs: &[(i32, i64)], end: i64) -> Option<(i32, RecoveryKind)> {
        self.decide(id, epochs, end).response.pop().map(|recovered| (recovered.leader.0, recovered.kind))
    }

    fn decide(&mut self, id: i32, epochs: &[(i32, i64)], end: i64) -> ControlResult<Vec<Recovered>> {
        let entry = |&(epoch, start): &(i32, i64)| EpochEntry {
            epoch: LeaderEpoch(epoch),
            start_offset: Offset(start),
        };
        let recent_epochs =
            LeaderEpochCache::from_entries(epochs.iter().map(entry).collect()).expect("they are in order");
        let log = LostLog {
            topic: self.cluster.image.topics.topic_by_name(&name("t")).expect("it exists").id,
            partition: PartitionId(0),
            leader_epoch: self.cluster.partition("t", 0).leader_epoch,
            last_epoch: recent_epochs.latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch),
            log_end_offset: Offset(end),
            recent_epochs,
            was_missing: false,
        };
        let logs = LostLogs { broker: b(id), epoch: self.cluster.epoch(id), logs: vec![log] };
        let result = self.cluster.replication().logs_reported(&mut self.received, &logs, self.cluster.now);
        result.expect("the broker is registered")
    }

    fn pass(&mut self, millis: i64) {
        self.cluster.now = self.cluster.now.plus_millis(millis);
    }
}

#[test]
fn the_longer_log_of_a_majority_leads_and_the_shorter_one_stays_unverified() {
    let mut reports = crashed(2, &[1, 2, 3]);
    reports.restart(2);
    assert_eq!(reports.cluster.replication().elect_leaderless().response, 0);
    assert_eq!(reports.report(2, &[(0, 0)], 8), None);
    reports.restart(3);
    let elected = reports.decide(3, &[(0, 0)], 10);
    reports.cluster.commit(elected);
    let partition = reports.cluster.partition("t", 0);
    assert_eq!(state(&partition), (Some(3), vec![3], vec![2], vec![]));
    assert_eq!((partition.last_unclean_epoch, partition.recovery), (None, LeaderRecovery::Recovered));
    reports.cluster.fence(3);
    assert_eq!(reports.cluster.partition("t", 0).leader, None, "2 has not caught up");
    reports.cluster.heartbeat(3);
    reports.cluster.set_isr("t", &[2, 3]);
    assert_eq!(reports.cluster.partition("t", 0).unverified_elr, ids(&[]));
}

#[test]
fn a_replica_that_is_not_eligible_leads_only_if_it_continues_the_eligible_log() {
    let cases = [
        (&[(0, 0), (1, 5)][..], 10, 1),
        (&[(0, 0), (1, 5), (2, 8)], 10, 1),
        (&[(0, 0), (1, 5)], 8, 3),
        (&[(0, 0)], 10, 3),
        (&[(0, 0), (2, 5)], 10, 3),
    ];
    for (epochs, end, leader) in cases {
        let mut reports = crashed(1, &[1, 2, 3]);
        (1..=3).for_each(|id| reports.restart(id));
        assert_eq!(reports.report(3, &[(0, 0), (1, 5)], 8), None);
        assert_eq!(reports.report(2, &[(0, 0)], 2), None);
        assert_eq!(
            reports.report(1, epochs, end),
            Some((leader, RecoveryKind::Compared)),
            "{epochs:?} {end}"
        );
    }
}

#[test]
fn the_wait_begins_with_the_report_of_an_eligible_replica_and_ends() {
    let mut reports = crashed(2, &[1, 2, 3]);
    reports.restart(1);
    assert_eq!(reports.report(1, &[(0, 0)], 5), None);
    reports.pass(60_000);
    assert_eq!(reports.report(1, &[(0, 0)], 5), None);
    reports.restart(2);
    assert_eq!(reports.report(2, &[(0, 0)], 8), None);
    assert_eq!(reports.report(1, &[(0, 0)], 5), None);
    reports.pass(14_999);
    assert_eq!(reports.report(2, &[(0, 0)], 8), None);
    reports.pass(1);
    assert_eq!(reports.report(2, &[(0, 0)], 8), Some((2, RecoveryKind::TimedOut)));
}

#[test]
fn a_replica_that_could_acknowledge_nothing_alone_waits_for_another() {
    let mut reports = crashed(2, &[1, 2, 3]);
    reports.restart(2);
    assert_eq!(reports.report(2, &[(0, 0)], 8), None);
    reports.pass(600_000);
    assert_eq!(reports.report(2, &[(0, 0)], 8), None);
    reports.restart(1);
    assert_eq!(reports.report(1, &[(0, 0)], 10), None, "3 may have been started with it");
    reports.pass(15_000);
    assert_eq!(reports.report(1, &[(0, 0)], 10), Some((1, RecoveryKind::TimedOut)));
}

#[test]
fn an_orderly_restart_does_not_verify_a_log() {
    let mut reports = crashed(2, &[1, 2, 3]);
    reports.restart(2);
    reports.cluster.start(2);
    assert_eq!(reports.cluster.partition("t", 0).leader, None);
    reports.cluster.start(3);
    assert_eq!(reports.cluster.partition("t", 0).leader, Some(b(3)), "it has not crashed");
}

#[test]
fn a_single_replica_and_an_unclean_election_do_not_wait() {
    let mut single = crashed(1, &[1]);
    single.restart(1);
    assert_eq!(single.cluster.partition("t", 0).leader, Some(b(1)));

    let mut reports = crashed(2, &[1, 2, 3]);
    (1..=2).for_each(|id| reports.restart(id));
    reports.cluster.elect(ElectionKind::Unclean, "t").unwrap();
    let partition = reports.cluster.partition("t", 0);
    assert_eq!((partition.leader, partition.last_unclean_epoch), (Some(b(2)), None));
}

#[test]
fn a_replica_that_was_stopped_in_order_is_not_awaited() {
    let mut cluster = Cluster::new(2);
    cluster.topic("t", 1, &[&[1, 2]]);
    cluster.heartbeat_as(2, cluster.epoch(2), false, true).unwrap();
    let mut reports = Reports { cluster, received: LogReports::default() };
    reports.restart(1);
    assert_eq!(reports.report(1, &[(0, 0)], 8), Some((1, RecoveryKind::Compared)));
}
