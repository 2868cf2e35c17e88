//! Elections after a broker fails.

use std::collections::BTreeMap;

use klamm_control::*;
use klamm_metadata::*;
use klamm_types::*;

use crate::context::*;

#[test]
fn the_first_live_member_of_the_isr_leads() {
    let mut cluster = Cluster::new(3);
    cluster.topic("t", 2, &[&[1, 2, 3]]);
    cluster.die(1);
    let partition = cluster.partition("t", 0);
    assert_eq!(state(&partition), (Some(2), vec![2, 3], vec![], vec![]));
    assert_eq!(partition.leader_epoch, LeaderEpoch(1));
    cluster.die(3);
    let partition = cluster.partition("t", 0);
    assert_eq!(state(&partition), (Some(2), vec![2], vec![3], vec![]));
    assert_eq!(partition.leader_epoch, LeaderEpoch(1), "a loss of a follower is no new epoch");
}

#[test]
fn an_eligible_replica_leads_only_when_the_isr_is_empty() {
    let mut cluster = Cluster::new(3);
    cluster.topic("t", 2, &[&[1, 2, 3]]);
    cluster.set_isr("t", &[1]);
    cluster.die(1);
    assert_eq!(state(&cluster.partition("t", 0)), (Some(2), vec![2], vec![1, 3], vec![]));
}

#[test]
fn a_partition_waits_for_its_eligible_replicas() {
    let mut cluster = Cluster::new(3);
    cluster.topic("t", 2, &[&[1, 2, 3]]);
    cluster.set_isr("t", &[1, 2]);
    cluster.die(2);
    cluster.die(1);
    assert_eq!(state(&cluster.partition("t", 0)), (None, vec![], vec![1, 2], vec![]));
    cluster.start(3);
    assert_eq!(cluster.partition("t", 0).leader, None, "3 was not complete");
    cluster.start(2);
    assert_eq!(state(&cluster.partition("t", 0)), (Some(2), vec![2], vec![1], vec![]));
}

/// With acknowledgements from the page cache, a crash may lose acknowledged records. So a crashed replica is
/// eligible only after it has caught up, unless no other replica is complete either.
#[test]
fn a_crash_ends_the_eligibility_for_topics_that_are_acknowledged_from_the_page_cache() {
    for (resource, key) in [
        (ConfigResource::Topic(name("t")), WRITE_CACHING),
        (ConfigResource::BrokerDefault, DEFAULT_WRITE_CACHING),
    ] {
        let mut cluster = Cluster::new(3);
        cluster.topic("t", 2, &[&[1, 2, 3]]);
        cluster.set_config(resource, key, "true").unwrap();
        cluster.set_isr("t", &[1, 2]);
        cluster.die(2);
        assert_eq!(state(&cluster.partition("t", 0)), (Some(1), vec![1], vec![2], vec![]));
        cluster.restart(2, RecoveryVerdict::CrashedDurable);
        assert_eq!(state(&cluster.partition("t", 0)), (Some(1), vec![1], vec![], vec![2]), "{key}");
        // The last complete replica stays eligible, and waits for the comparison of the logs.
        cluster.restart(1, RecoveryVerdict::CrashedDurable);
        assert_eq!(state(&cluster.partition("t", 0)), (None, vec![], vec![1], vec![2]), "{key}");
    }
    let mut cluster = Cluster::new(3);
    cluster.topic("t", 2, &[&[1, 2, 3]]);
    cluster.set_config(ConfigResource::Topic(name("t")), WRITE_CACHING, "true").unwrap();
    cluster.set_isr("t", &[1, 2]);
    cluster.restart(2, RecoveryVerdict::Clean);
    assert_eq!(
        state(&cluster.partition("t", 0)),
        (Some(1), vec![1], vec![2], vec![]),
        "an orderly end loses nothing"
    );
}

#[test]
fn a_crash_ends_the_eligibility_of_a_broker_that_alone_has_cached_its_writes() {
    for is_in_file in [true, false] {
        let mut cluster = Cluster::new(3);
        if is_in_file {
            cluster.config.features.push(write_caching_feature());
            cluster.start(2);
            // The file may change before the next start.
            cluster.config.features.pop();
        } else {
            cluster.set_config(ConfigResource::Broker(b(2)), DEFAULT_WRITE_CACHING, "true").unwrap();
        }
        cluster.topic("t", 3, &[&[1, 2, 3]]);
        cluster.restart(3, RecoveryVerdict::CrashedDurable);
        cluster.restart(2, RecoveryVerdict::CrashedDurable);
        assert_eq!(state(&cluster.partition("t", 0)), (Some(1), vec![1], vec![3], vec![2]), "{is_in_file}");
    }
}

#[test]
fn a_crash_ends_the_eligibility_of_a_broker_that_reports_its_caching_only_afterwards() {
    let mut cluster = Cluster::new(3);
    cluster.topic("t", 3, &[&[1, 2, 3]]);
    cluster.restart(3, RecoveryVerdict::CrashedDurable);
    cluster.config.features.push(write_caching_feature());
    cluster.restart(2, RecoveryVerdict::CrashedDurable);
    assert_eq!(state(&cluster.partition("t", 0)), (Some(1), vec![1], vec![3], vec![2]));
}

#[test]
fn a_lossy_last_leader_is_not_elected_again() {
    let mut cluster = Cluster::new(2);
    cluster.topic("t", 1, &[&[1, 2]]);
    cluster.set_isr("t", &[1]);
    cluster.restart(1, RecoveryVerdict::Lossy);
    assert_eq!(state(&cluster.partition("t", 0)), (None, vec![], vec![], vec![1]));
}

fn lost() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.topic("t", 2, &[&[1, 2, 3]]);
    cluster.set_isr("t", &[1, 2]);
    cluster.restart(2, RecoveryVerdict::Lossy);
    cluster.restart(1, RecoveryVerdict::Lossy);
    assert_eq!(state(&cluster.partition("t", 0)), (None, vec![], vec![], vec![1, 2]), "last-known-elr-kept");
    cluster
}

fn report(cluster: &Cluster, id: i32, epoch: i32, end: i64) -> (BrokerId, LogReport) {
    let broker_epoch = cluster.epoch(id);
    let leader_epoch = cluster.partition("t", 0).leader_epoch;
    let (last_epoch, log_end_offset) = (LeaderEpoch(epoch), Offset(end));
    (b(id), LogReport { leader_epoch, broker_epoch, last_epoch, log_end_offset })
}

#[test]
fn the_longest_log_that_is_left_leads() {
    for (ends, leader) in [
        ([(1, 50), (1, 60), (1, 55)], 2),
        ([(2, 10), (1, 60), (1, 55)], 1),
        ([(1, 9), (1, 9), (1, 9)], 1),
        // Both complete replicas return empty, and the third one was behind.
        ([(-1, 0), (-1, 0), (1, 40)], 3),
    ] {
        let mut cluster = lost();
        let reports = (1..=3)
            .zip(ends)
            .map(|(id, (epoch, end))| report(&cluster, id, epoch, end))
            .collect::<BTreeMap<_, _>>();
        let result = cluster.replication().recover_partition(&topic_partition("t", 0), &reports, false);
        assert_eq!(cluster.commit(result.expect("all have reported")), b(leader));
        let partition = cluster.partition("t", 0);
        assert_eq!(state(&partition), (Some(leader), vec![leader], vec![], vec![]));
        assert_eq!(partition.recovery, LeaderRecovery::Recovering);
    }
}

#[test]
fn a_dead_last_known_replica_is_not_elected() {
    let mut cluster = lost();
    cluster.die(3);
    let reports: BTreeMap<_, _> = [report(&cluster, 1, 1, 50), report(&cluster, 2, 1, 60)].into();
    cluster.die(2);
    let recover = |cluster: &Cluster, reports| {
        cluster
            .replication()
            .recover_partition(&topic_partition("t", 0), reports, false)
            .expect_err("nothing to elect")
    };
    assert_eq!(recover(&cluster, &reports), ElectionError::EligibleNotAvailable);
    cluster.restart(2, RecoveryVerdict::Clean);
    assert_eq!(recover(&cluster, &reports), ElectionError::EligibleNotAvailable, "2 must be asked again");
    let only_one = [report(&cluster, 1, 1, 50)].into();
    assert_eq!(recover(&cluster, &only_one), ElectionError::EligibleNotAvailable);
    let both = [report(&cluster, 1, 1, 50), report(&cluster, 2, 1, 60)].into();
    cluster.die(1);
    cluster.die(2);
    assert_eq!(
        recover(&cluster, &both),
        ElectionError::EligibleNotAvailable,
        "both died since they reported"
    );
}

/// Brokers' reports about partition 0 of topic `t`.
struct Reports(LogReports);

impl Reports {
    fn report(&mut self, cluster: &mut Cluster, id: i32, end: i64) -> Result<Vec<Recovered>, LifecycleError> {
        let (epoch, leader_epoch) = (cluster.epoch(id), cluster.partition("t", 0).leader_epoch);
        self.report_in_epoch(cluster, id, (epoch, leader_epoch), end)
    }

    fn report_in_epoch(
        &mut self,
        cluster: &mut Cluster,
        id: i32,
        (epoch, leader_epoch): (BrokerEpoch, LeaderEpoch),
        end: i64,
    ) -> Result<Vec<Recovered>, LifecycleError> {
        let topic = cluster.image.topics.topic_by_name(&name("t")).expect("it exists").id;
        let (last_epoch, log_end_offset) = (LeaderEpoch(0), Offset(end));
        let recent_epochs = LeaderEpochCache::new();
        // Broker 3 is empty only if its directory went missing.
        let log = LostLog {
            topic,
            partition: PartitionId(0),
            leader_epoch,
            last_epoch,
            log_end_offset,
            recent_epochs,
            was_missing: end == 0 && id == 3,
        };
        let unknown = LostLog { partition: PartitionId(9), ..log.clone() };
        let lost_logs = LostLogs { broker: b(id), epoch, logs: vec![unknown, log] };
        let result = cluster.replication().logs_reported(&mut self.0, &lost_logs, cluster.now)?;
        Ok(cluster.commit(result))
    }
}

fn recovered(leader: i32, end: i64) -> Vec<Recovered> {
    vec![Recovered {
        partition: topic_partition("t", 0),
        leader: b(leader),
        log_end_offset: Offset(end),
        kind: RecoveryKind::Lost,
    }]
}

#[test]
fn an_empty_log_is_not_elected_in_place_of_a_missing_one() {
    let mut cluster = lost();
    let mut reports = Reports(LogReports::default());
    for broker in [3, 1, 2] {
        assert_eq!(reports.report(&mut cluster, broker, 0), Ok(vec![]));
    }
    assert_eq!(reports.report(&mut cluster, 2, 7), Ok(recovered(2, 7)));
}

#[test]
fn an_empty_log_is_not_elected_nor_a_shorter_one_while_the_complete_one_may_return() {
    for returns in [true, false] {
        let mut cluster = Cluster::new(3);
        cluster.topic("t", 1, &[&[3, 1, 2]]);
        cluster.set_isr("t", &[3]);
        cluster.restart(3, RecoveryVerdict::Lossy);
        let mut reports = Reports(LogReports::default());
        for (broker, end) in [(3, 0), (1, 5), (2, 7)] {
            assert_eq!(reports.report(&mut cluster, broker, end), Ok(vec![]));
        }
        if returns {
            cluster.restart(3, RecoveryVerdict::Lossy);
            let ends = [(1, 5), (2, 7), (3, 9)];
            let elected = ends.map(|(broker, end)| reports.report(&mut cluster, broker, end).unwrap());
            assert_eq!(elected.concat(), recovered(3, 9));
        } else {
            let wanted = [topic_partition("t", 0)];
            let result = cluster.replication().elect_leaders(ElectionKind::Unclean, &wanted, &reports.0);
            cluster.commit(result);
            assert_eq!(state(&cluster.partition("t", 0)), (Some(2), vec![2], vec![], vec![]));
        }
    }
}

#[test]
fn a_lost_partition_is_recovered_once_all_replicas_have_reported_their_logs() {
    let (mut cluster, mut reports) = (lost(), Reports(LogReports::default()));
    assert_eq!(reports.report(&mut cluster, 1, 50), Ok(vec![]));
    let stale = (BrokerEpoch(cluster.epoch(2).0 - 1), cluster.partition("t", 0).leader_epoch);
    let rejected = reports.report_in_epoch(&mut cluster, 2, stale, 60);
    assert!(matches!(rejected, Err(LifecycleError::StaleEpoch { .. })), "{rejected:?}");
    assert_eq!(reports.report(&mut cluster, 2, 60), Ok(vec![]), "3 is there, too");
    // The report that broker 1 sent before it registered again is void.
    cluster.restart(1, RecoveryVerdict::Clean);
    assert_eq!(reports.report(&mut cluster, 3, 55), Ok(vec![]));
    assert_eq!(reports.report(&mut cluster, 1, 50), Ok(recovered(2, 60)));
    let after = cluster.partition("t", 0);
    assert_eq!(state(&after), (Some(2), vec![2], vec![], vec![]));
    assert_eq!(reports.report(&mut cluster, 3, 99), Ok(vec![]), "it has a leader again");
    assert_eq!(cluster.partition("t", 0), after);
    // The partition is lost again. Earlier reports no longer count, since the logs have grown since.
    let before = after.leader_epoch;
    cluster.restart(2, RecoveryVerdict::Lossy);
    assert_eq!(state(&cluster.partition("t", 0)), (None, vec![], vec![], vec![2]));
    let epoch = cluster.epoch(1);
    assert_eq!(reports.report_in_epoch(&mut cluster, 1, (epoch, before), 999), Ok(vec![]));
    assert_eq!(reports.report(&mut cluster, 2, 0), Ok(vec![]));
    assert_eq!(reports.report(&mut cluster, 3, 70), Ok(vec![]));
    assert_eq!(reports.report(&mut cluster, 1, 60), Ok(recovered(3, 70)));
}

#[test]
fn a_replica_that_may_be_starting_is_waited_for_but_not_for_ever() {
    for comes_back in [true, false] {
        let (mut cluster, mut reports) = (lost(), Reports(LogReports::default()));
        cluster.die(3);
        assert_eq!(reports.report(&mut cluster, 1, 0), Ok(vec![]));
        assert_eq!(reports.report(&mut cluster, 2, 0), Ok(vec![]), "3 may have more");
        if comes_back {
            cluster.restart(3, RecoveryVerdict::CrashedDurable);
            assert_eq!(reports.report(&mut cluster, 3, 40), Ok(recovered(3, 40)));
        } else {
            cluster.now = cluster.now.plus_millis(30_000);
            assert_eq!(reports.report(&mut cluster, 2, 0), Ok(recovered(1, 0)));
        }
    }
}

#[test]
fn a_partition_with_complete_replicas_is_not_recovered() {
    let mut cluster = Cluster::new(2);
    cluster.topic("t", 1, &[&[1, 2]]);
    let recover = |cluster: &Cluster| {
        cluster
            .replication()
            .recover_partition(&topic_partition("t", 0), &BTreeMap::new(), false)
            .expect_err("not lost")
    };
    assert_eq!(recover(&cluster), ElectionError::NotLost);
    cluster.set_isr("t", &[1]);
    cluster.die(1);
    assert_eq!(recover(&cluster).error_code(), ErrorCode::ElectionNotNeeded);
}

#[test]
fn an_unclean_election_happens_only_where_it_is_allowed() {
    let mut cluster = Cluster::new(2);
    cluster.topic("t", 1, &[&[1, 2]]);
    cluster.set_isr("t", &[1]);
    cluster.die(1);
    assert_eq!(state(&cluster.partition("t", 0)), (None, vec![], vec![1], vec![]));
    let none = cluster.replication().elect_leaderless();
    assert_eq!((none.records.len(), none.response), (0, 0));
    cluster.set_config(ConfigResource::BrokerDefault, UNCLEAN_LEADER_ELECTION_ENABLE, "true").expect("known");
    let result = cluster.replication().elect_leaderless();
    assert_eq!(cluster.commit(result), 1);
    let partition = cluster.partition("t", 0);
    assert_eq!(state(&partition), (Some(2), vec![2], vec![], vec![]));
    assert_eq!(partition.recovery, LeaderRecovery::Recovering);
}

/// A replica that was down during an unclean election learns from this that it may have to truncate committed
/// records.
#[test]
fn the_last_unclean_election_is_remembered() {
    let mut cluster = Cluster::new(2);
    cluster.topic("t", 1, &[&[1, 2]]);
    cluster.set_isr("t", &[1]);
    cluster.die(1);
    assert_eq!(cluster.partition("t", 0).last_unclean_epoch, None);
    assert_eq!(cluster.elect(ElectionKind::Unclean, "t"), Ok(()));
    let elected = cluster.partition("t", 0);
    assert_eq!((elected.leader, elected.last_unclean_epoch), (Some(b(2)), Some(elected.leader_epoch)));
    cluster.start(1);
    cluster.set_isr("t", &[2, 1]);
    cluster.die(2);
    let later = cluster.partition("t", 0);
    assert_eq!((later.leader, later.recovery), (Some(b(1)), LeaderRecovery::Recovered));
    assert!(later.leader_epoch > elected.leader_epoch);
    assert_eq!(later.last_unclean_epoch, elected.last_unclean_epoch, "a clean election forgets nothing");
}

#[test]
fn asked_for_elections_answer_each_partition() {
    use ElectionKind::{Preferred, Unclean};
    let mut cluster = Cluster::new(3);
    cluster.topic("t", 1, &[&[1, 2, 3]]);
    assert_eq!(cluster.elect(Preferred, "u"), Err(ElectionError::UnknownPartition));
    assert_eq!(cluster.elect(Preferred, "t"), Err(ElectionError::NotNeeded { leader: b(1) }));
    assert_eq!(cluster.elect(Unclean, "t"), Err(ElectionError::NotNeeded { leader: b(1) }));
    cluster.die(1);
    assert_eq!(cluster.elect(Preferred, "t"), Err(ElectionError::PreferredNotAvailable));
    cluster.start(1);
    assert_eq!(cluster.elect(Preferred, "t"), Err(ElectionError::PreferredNotAvailable), "it is not in sync");
    cluster.set_isr("t", &[2, 3, 1]);
    assert_eq!(cluster.elect(Preferred, "t"), Ok(()));
    assert_eq!(cluster.partition("t", 0).leader, Some(b(1)));
    (1..=3).for_each(|id| cluster.die(id));
    assert_eq!(cluster.elect(Unclean, "t"), Err(ElectionError::EligibleNotAvailable));
    let all = cluster.replication().elect_all_leaders(Unclean, &LogReports::default());
    assert_eq!(all.response, [(topic_partition("t", 0), Err(ElectionError::EligibleNotAvailable))]);
}

#[test]
fn the_balancer_waits_until_a_broker_has_settled_and_then_goes_slowly() {
    let mut cluster = Cluster::new(2);
    cluster.config.rebalance_moves_per_second = 2;
    cluster.topic("t", 1, &[&[1, 2][..]; 5]);
    cluster.die(1);
    cluster.start(1);
    let mut balancer = LeaderBalancer::new();
    let mut tick = |cluster: &mut Cluster, millis| {
        cluster.now = cluster.now.plus_millis(millis);
        let result = balancer.tick(&cluster.replication(), &cluster.config, cluster.now);
        cluster.commit(result)
    };
    assert_eq!(tick(&mut cluster, 0), 0);
    assert_eq!(tick(&mut cluster, 60_000), 0, "1 is not in sync");
    let mut request = cluster.proposal("t", &[2, 1]);
    for partition in 0..5 {
        request.proposals[0].partition = PartitionId(partition);
        cluster.alter(&request);
    }
    assert_eq!(tick(&mut cluster, 1_000), 0, "it has just become whole");
    assert_eq!(tick(&mut cluster, 29_999), 0);
    assert_eq!(tick(&mut cluster, 1), 0, "no time for a single move has passed");
    assert_eq!(tick(&mut cluster, 999), 2);
    assert_eq!(tick(&mut cluster, 1_000), 2);
    assert_eq!(tick(&mut cluster, 500), 1);
    assert_eq!(tick(&mut cluster, 1_000), 0);
    assert!((0..5).all(|partition| cluster.partition("t", partition).leader == Some(b(1))));
}

#[test]
fn a_broker_that_lags_in_one_partition_gets_the_others_back() {
    let mut cluster = Cluster::new(2);
    cluster.topic("t", 1, &[&[1, 2]]);
    cluster.topic("lagging", 1, &[&[1, 2]]);
    cluster.die(1);
    cluster.start(1);
    cluster.set_isr("t", &[2, 1]);
    let mut balancer = LeaderBalancer::new();
    for _ in 0..2 {
        let result = balancer.tick(&cluster.replication(), &cluster.config, cluster.now);
        cluster.commit(result);
        cluster.now = cluster.now.plus_millis(cluster.config.rebalance_settle_ms.into());
    }
    assert_eq!(["t", "lagging"].map(|topic| cluster.partition(topic, 0).leader), [Some(b(1)), Some(b(2))]);
}
