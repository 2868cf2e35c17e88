//! Replication over sockets: the real fetchers, the real service, and connections that break.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use klamm_broker::partition::Acks;
use klamm_broker::{Clock, FetcherConfig};
use klamm_log::{Cleaner, FlushListener};
use klamm_metadata::{ConfigResource, MetadataRecord, PartitionRegistration};
use klamm_pb::replication::v1 as pb;
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_rpc::RpcError;
use klamm_types::{BrokerEpoch, BrokerId, Offset, PartitionId, SplitMix64};

use crate::cluster::{self, Cluster, PATIENCE, TOPIC, batch, options, until};

const IDS: [i32; 3] = [1, 2, 3];

async fn three() -> Cluster {
    Cluster::wired(&IDS, FetcherConfig::default()).await
}

/// The committed bytes of a broker's log.
fn log_bytes(cluster: &Cluster, id: i32) -> Vec<u8> {
    let partition = cluster.partition(id);
    let mut bytes = Vec::new();
    let mut offset = partition.bounds().log_start_offset;
    while let Some(slice) = partition.read(&cluster::read_request(offset)).unwrap().outcome.slice {
        let read = slice.to_vec().unwrap();
        let mut batches = klamm_record::Batches::new(&read);
        while let Some(Ok(batch)) = batches.next() {
            offset = batch.header().next_offset();
        }
        bytes.extend_from_slice(&read[..batches.position()]);
    }
    bytes
}

fn assert_identical(cluster: &Cluster) {
    let first = log_bytes(cluster, 1);
    for id in &IDS[1..] {
        assert!(log_bytes(cluster, *id) == first, "the logs of brokers 1 and {id} differ");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_copy_the_log_byte_for_byte() {
    let cluster = three().await;
    cluster.create_topic(&IDS, &[("min.insync.replicas", "3")]).await;
    for i in 0..50 {
        let appended = cluster.append(1, Acks::All, &[&format!("a{i}"), &format!("b{i}")]).await.unwrap();
        assert_eq!(appended.base_offset, Offset(2 * i));
    }
    cluster.until_committed(&IDS, 100).await;
    assert_identical(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_has_all_that_was_acknowledged_and_the_old_one_falls_into_line() {
    let mut cluster = three().await;
    cluster.create_topic(&IDS, &[("min.insync.replicas", "2")]).await;
    cluster.append(1, Acks::All, &["a"]).await.unwrap();
    let relay = cluster.wire.as_ref().unwrap().relay(1);
    relay.cut();
    cluster.partition(1).append(batch(&["lost"]), &options(Acks::Leader)).done().await.unwrap();
    cluster.elect(2, &[2, 3]).await;
    cluster.append(2, Acks::All, &["b"]).await.unwrap();
    relay.heal();
    cluster.until_isr(&IDS).await;
    cluster.append(2, Acks::All, &["c"]).await.unwrap();
    cluster.until_committed(&IDS, 3).await;
    for id in IDS {
        assert_eq!(cluster.read_all(id), ["a", "b", "c"], "broker {id}");
    }
    cluster.crash(2).await;
    cluster.elect(1, &[1, 3]).await;
    cluster.append(1, Acks::All, &["d"]).await.unwrap();
    cluster.start(2).await;
    cluster.until_isr(&IDS).await;
    cluster.until_committed(&IDS, 4).await;
    assert_identical(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_larger_than_every_limit_still_moves() {
    let config =
        FetcherConfig { partition_bytes_max: 1000, batch_memory_bytes: 1000, ..FetcherConfig::default() };
    let cluster = Cluster::wired(&IDS, config).await;
    let settings = [("min.insync.replicas", "3"), ("max.message.bytes", "20000000")];
    cluster.create_topic(&IDS, &settings).await;
    let large = "x".repeat(5 << 20);
    cluster.append(1, Acks::All, &["a"]).await.unwrap();
    cluster.append(1, Acks::All, &[&large]).await.unwrap();
    cluster.append(1, Acks::All, &["b"]).await.unwrap();
    cluster.until_committed(&IDS, 3).await;
    assert_identical(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_learn_whether_a_producer_waits_for_their_flush() {
    let cluster = three().await;
    cluster.create_topic(&IDS, &[("max.message.bytes", "20000000")]).await;
    let large = "x".repeat(5 << 20);
    let appends = [(Acks::Leader, "a"), (Acks::All, "b"), (Acks::Leader, &large), (Acks::All, &large)];
    for (end, (acks, value)) in (1..).zip(appends) {
        cluster.append(1, acks, &[value]).await.unwrap();
        cluster.until_committed(&IDS, end).await;
        assert_eq!(
            IDS.map(|id| cluster.partition(id).log().is_awaited()),
            [acks == Acks::All; 3],
            "record {end}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_keeps_up_with_acknowledged_records_while_its_flush_does_not_end() {
    let cluster = Cluster::wired(&[1, 2], FetcherConfig::default()).await;
    cluster.create_topic(&[1, 2], &[]).await;
    cluster.append(1, Acks::All, &["a"]).await.unwrap();
    let log = Arc::clone(cluster.partition(2).log());
    let (_end_of_test, ended) = std::sync::mpsc::channel::<()>();
    let ended = Mutex::new(ended);
    log.set_flush_listener(FlushListener(Arc::new(move |_| _ = ended.lock().unwrap().recv())));
    for end in 2..30 {
        cluster.append(1, Acks::Leader, &["b"]).await.unwrap();
        until("the follower has the record", || (log.log_end_offset() == Offset(end)).then_some(())).await;
    }
    assert!(log.flushed_end_offset() < log.log_end_offset());
    assert_eq!(cluster.registration().isr.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_that_are_behind_take_turns_on_their_disk() {
    catch_up_behind_blocked_flushes("false").await;
    catch_up_behind_blocked_flushes("true").await;
}

async fn catch_up_behind_blocked_flushes(write_caching: &str) {
    let cluster = Cluster::wired(&[1, 2], FetcherConfig::default()).await;
    cluster.create_topic(&[1, 2], &[("min.insync.replicas", "1")]).await;
    let on = |id, number| cluster.nodes[&id].manager.partition(TOPIC, PartitionId(number)).unwrap();
    let created = |number, isr: &[i32]| MetadataRecord::PartitionCreated {
        topic: TOPIC,
        partition: PartitionId(number),
        registration: PartitionRegistration::new(
            vec![BrokerId(1), BrokerId(2)],
            isr.iter().copied().map(BrokerId).collect(),
        ),
    };
    // Two partitions in the ISR block both flush threads of the follower.
    cluster.publish(vec![created(1, &[1, 2])]).await;
    let (unblock, unblocked) = std::sync::mpsc::channel::<()>();
    let unblocked = Arc::new(Mutex::new(unblocked));
    let value = "x".repeat(1_000_000);
    for number in 0..2 {
        let log = Arc::clone(on(2, number).log());
        let unblocked = Arc::clone(&unblocked);
        log.set_flush_listener(FlushListener(Arc::new(move |_| _ = unblocked.lock().unwrap().recv())));
        on(1, number).append(batch(&[&value]), &options(Acks::Leader)).done().await.unwrap();
        until("a flush thread blocks", || (log.flushed_end_offset() == Offset(1)).then_some(())).await;
    }

    cluster.set("write.caching", write_caching).await;
    let behind = 2..42;
    let relay = cluster.wire.as_ref().unwrap().relay(1);
    relay.cut();
    cluster.publish(behind.clone().map(|number| created(number, &[1])).collect()).await;
    for number in behind.clone() {
        on(1, number).append(batch(&[&value]), &options(Acks::All)).done().await.unwrap();
    }
    relay.heal();
    let sent = &cluster.nodes[&1].manager.metrics().replication_bytes_out;
    until("each has got a response", || (sent.get() >= 42_000_000).then_some(())).await;
    cluster.append(1, Acks::Leader, &["after the responses"]).await.unwrap();
    until("the ISR is served", || (on(2, 0).log().log_end_offset() == Offset(2)).then_some(())).await;
    let appended = behind.clone().filter(|number| on(2, *number).log().log_end_offset() == Offset(1)).count();
    assert_eq!(appended, 11, "with the two that block the threads, they exceed the bound of 12 MiB");

    drop(unblock);
    for number in behind {
        until("it joins the ISR", || (on(1, number).role().in_sync_replicas.len() == 2).then_some(())).await;
        until("it is flushed", || (on(2, number).log().flushed_end_offset() == Offset(1)).then_some(()))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_raised_fetch_size_brings_more_than_a_mebibyte_per_round_trip() {
    let config = FetcherConfig { partition_bytes_max: 8 << 20, ..FetcherConfig::default() };
    let cluster = Cluster::wired(&[1, 2], config).await;
    cluster.create_topic(&[1, 2], &[]).await;
    let relay = cluster.wire.as_ref().unwrap().relay(1);
    relay.cut();
    let value = "x".repeat(500_000);
    for _ in 0..8 {
        cluster.append(1, Acks::Leader, &[&value]).await.unwrap();
    }
    relay.heal();
    cluster.until_committed(&[1, 2], 8).await;
    let log = log_bytes(&cluster, 1);
    assert!(log_bytes(&cluster, 2) == log);

    let records = HandFollower::open(&cluster, 8 << 20, 0).await.next_records().await;
    assert_eq!((records.batches.len(), records.continues), (log.len(), false));
    assert_eq!(records.continuation, None, "this follower gives no credits");
}

/// Broker 2 as a follower of broker 1, with a test in place of its replica.
struct HandFollower {
    fetch: pb::PartitionFetch,
    requests: tokio::sync::mpsc::Sender<pb::FetchRequest>,
    responses: tonic::Streaming<pb::FetchResponse>,
}

impl HandFollower {
    /// Opens a stream, and fetches from offset 0.
    async fn open(cluster: &Cluster, partition_bytes_max: u32, credits: u32) -> Self {
        let opening = pb::FetchSessionOpening {
            cluster_id: "test-cluster".to_owned(),
            from_broker: 2,
            to_broker: 1,
            partition_bytes_max,
            credits,
        };
        let fetch = pb::PartitionFetch {
            fetch_id: 1,
            topic_id: TOPIC.0.to_vec().into(),
            broker_epoch: cluster.nodes[&2].manager.broker_epoch().0,
            leader_epoch: cluster.partition(1).role().leader_epoch.0,
            last_epoch: -1,
            ..pb::PartitionFetch::default()
        };
        let (requests, sent) = tokio::sync::mpsc::channel(4);
        let fetches = vec![fetch.clone()];
        requests
            .send(pb::FetchRequest { opening: Some(opening), fetches, ..Default::default() })
            .await
            .unwrap();
        let mut client = cluster.wire.as_ref().unwrap().client(1).await;
        let sent = tokio_stream::wrappers::ReceiverStream::new(sent);
        let mut responses = client.fetch(sent).await.unwrap().into_inner();
        assert!(responses.message().await.unwrap().unwrap().accepted.is_some());
        Self { fetch, requests, responses }
    }

    async fn next_records(&mut self) -> pb::FetchedRecords {
        let outcome = self.responses.message().await.unwrap().unwrap().answers.remove(0).outcome;
        let Some(pb::partition_response::Outcome::Records(records)) = outcome else { panic!("{outcome:?}") };
        records
    }

    /// Acknowledges the records before `at`, and renews the credits.
    async fn acknowledge(&self, at: pb::Continuation) {
        let flushed =
            vec![pb::PartitionFetch { offset: at.offset, last_epoch: at.last_epoch, ..self.fetch.clone() }];
        self.requests.send(pb::FetchRequest { flushed, ..Default::default() }).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_without_a_pending_fetch_or_without_credits_does_not_keep_a_deleted_log() {
    let cluster = Cluster::wired(&[1, 2], FetcherConfig::default()).await;
    cluster.create_topic(&[1, 2], &[]).await;
    cluster.append(1, Acks::All, &["a"]).await.unwrap();
    let mut without_fetch = HandFollower::open(&cluster, 1 << 20, 0).await;
    without_fetch.next_records().await;
    let mut without_credits = HandFollower::open(&cluster, 1 << 20, 2).await;
    without_credits.next_records().await;
    cluster.append(1, Acks::Leader, &["b"]).await.unwrap();
    without_credits.next_records().await;
    let log = Arc::downgrade(cluster.partition(1).log());
    cluster.publish(vec![MetadataRecord::TopicTrashed { id: TOPIC, sequence: 0, deleted_at: None }]).await;
    until("the log is freed", || (log.strong_count() == 0).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_sends_ahead_as_far_as_its_credits_go_and_repeats_nothing() {
    let cluster = Cluster::wired(&[1, 2], FetcherConfig::default()).await;
    cluster.create_topic(&[1, 2], &[]).await;
    let append = async |value| cluster.append(1, Acks::Leader, &[value]).await.unwrap();
    let mut follower = HandFollower::open(&cluster, 1 << 20, 2).await;
    append("a").await;
    let first = follower.next_records().await;
    append("b").await;
    let second = follower.next_records().await;
    append("c").await;
    append("d").await;
    follower.acknowledge(first.continuation.unwrap()).await;
    let third = follower.next_records().await;
    let responses = [first, second, third];
    assert_eq!(responses.each_ref().map(|records| records.continuation.unwrap().offset), [1, 2, 4]);
    let batches = responses.each_ref().map(|records| klamm_record::Batches::new(&records.batches).count());
    assert_eq!(batches, [1, 1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_that_break_anywhere_lose_and_repeat_nothing() {
    let cluster = three().await;
    cluster.create_topic(&IDS, &[("min.insync.replicas", "3")]).await;
    let relay = cluster.wire.as_ref().unwrap().relay(1);
    let filler = "y".repeat(20_000);
    let mut random = SplitMix64::new(42);
    let mut acknowledged = Vec::new();
    for round in 0..40 {
        relay.cut_after(i64::try_from(random.below(120_000)).unwrap());
        let values: Vec<_> = (0..4).map(|i| format!("{round}-{i}-{filler}")).collect();
        let partition = cluster.partition(1);
        let append = |value: &String| partition.append(batch(&[value]), &options(Acks::All));
        let pending: Vec<_> = values.iter().map(append).collect();
        for (appended, value) in pending.into_iter().zip(values) {
            appended.done().await.unwrap();
            acknowledged.push(value);
        }
    }
    assert!(relay.cuts() >= 20, "only {} connections broke", relay.cuts());
    relay.cut_after(i64::MAX);
    cluster.until_committed(&IDS, 160).await;
    for id in IDS {
        assert!(cluster.read_all(id) == acknowledged, "broker {id} has other records than were acknowledged");
    }
    assert_identical(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_partition_costs_nothing_on_the_wire() {
    let cluster = three().await;
    cluster.create_topic(&IDS, &[]).await;
    cluster.append(1, Acks::All, &["a"]).await.unwrap();
    cluster.until_committed(&IDS, 1).await;
    let relay = cluster.wire.as_ref().unwrap().relay(1);
    let mut quiet = (relay.bytes(), tokio::time::Instant::now());
    // The fetches of a follower that polls would come more often than this.
    until("a silent wire", || {
        if relay.bytes() != quiet.0 {
            quiet = (relay.bytes(), tokio::time::Instant::now());
        }
        (quiet.1.elapsed() > Duration::from_millis(700)).then_some(())
    })
    .await;
    cluster.append(1, Acks::All, &["b"]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_death_of_a_leader_is_noticed_and_its_orderly_end_is_no_death() {
    let mut cluster = three().await;
    cluster.create_topic(&IDS, &[("min.insync.replicas", "2")]).await;
    cluster.append(1, Acks::All, &["a"]).await.unwrap();
    let wire = Arc::clone(cluster.wire.as_ref().unwrap());
    wire.stop_serving(cluster.nodes[&1].attached.as_ref().unwrap()).await;
    cluster.elect(2, &[2, 3]).await;
    cluster.append(2, Acks::All, &["b"]).await.unwrap();
    assert_eq!(wire.broken(), [], "the end of a stream in good order");
    let epoch = cluster.image().cluster.broker(BrokerId(2)).unwrap().epoch;
    cluster.crash(2).await;
    until("the report", || wire.broken().contains(&(BrokerId(2), epoch)).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_followers_delay_no_acknowledgement_of_others_and_catch_up() {
    let cluster = three().await;
    cluster.create_topic(&IDS, &[("min.insync.replicas", "1")]).await;
    cluster.append(1, Acks::All, &["a"]).await.unwrap();
    cluster.until_committed(&IDS, 1).await;
    cluster.fence(3, true).await;
    cluster.until_isr(&[1, 2]).await;
    cluster.fence(2, true).await;
    cluster.until_isr(&[1]).await;
    let relay = cluster.wire.as_ref().unwrap().relay(1);
    relay.set_rate(1 << 20);
    let value = "z".repeat(100_000);
    let before = relay.bytes();
    for _ in 0..20 {
        cluster.append(1, Acks::All, &[&value]).await.unwrap();
    }
    assert!(relay.bytes() - before < 3_500_000, "the followers keep up");
    relay.set_rate(0);
    cluster.fence(2, false).await;
    cluster.fence(3, false).await;
    cluster.until_isr(&IDS).await;
    cluster.until_committed(&IDS, 21).await;
    assert_identical(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_records_go_on_every_replica() {
    let cluster = three().await;
    cluster.create_topic(&IDS, &[]).await;
    for _ in 0..5 {
        cluster.append(1, Acks::All, &["a", "b"]).await.unwrap();
    }
    cluster.until_committed(&IDS, 10).await;
    let deleted = cluster.partition(1).delete_records(Some(Offset(5)), PATIENCE);
    assert_eq!(deleted.done().await.unwrap(), Offset(5));
    let starts: BTreeSet<_> = IDS.map(|id| cluster.partition(id).bounds().log_start_offset).into();
    assert_eq!(starts, BTreeSet::from([Offset(5)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_lost_its_disk_refills_from_the_middle_of_a_batch() {
    let mut cluster = three().await;
    cluster.create_topic(&IDS, &[("min.insync.replicas", "2")]).await;
    for _ in 0..5 {
        cluster.append(1, Acks::All, &["a", "b", "c"]).await.unwrap();
    }
    cluster.until_committed(&IDS, 15).await;
    cluster.partition(1).delete_records(Some(Offset(7)), PATIENCE).done().await.unwrap();
    cluster.fence(3, true).await;
    cluster.until_isr(&[1, 2]).await;
    cluster.crash(3).await;
    cluster.disks.insert(3, klamm_log::fs::MemoryFs::new());
    cluster.start(3).await;
    cluster.until_isr(&IDS).await;
    cluster.append(1, Acks::All, &["d"]).await.unwrap();
    cluster.until_committed(&IDS, 16).await;
    assert_eq!(cluster.partition(3).bounds().log_start_offset, Offset(7));
    assert_eq!(cluster.read_all(3), cluster.read_all(1));
}

async fn put(cluster: &Cluster, key: &str, value: Option<&str>) {
    let mut builder = BatchBuilder::new(Compression::NONE);
    let record = NewRecord::new(Clock::start().wall(), Some(key.as_bytes()), value.map(str::as_bytes));
    builder.append(&record).unwrap();
    let bytes = bytes::Bytes::from(builder.build().unwrap());
    cluster.partition(1).append(bytes, &options(Acks::All)).done().await.unwrap();
}

/// Makes broker 1 the leader and only in-sync replica of `replicas`.
async fn assign(cluster: &Cluster, replicas: &[i32]) {
    let change = |partition: &mut PartitionRegistration| {
        partition.replicas = replicas.iter().copied().map(BrokerId).collect();
        partition.isr = vec![BrokerId(1)];
        partition.leader = None;
        partition.leader_epoch = partition.leader_epoch.next().unwrap();
    };
    cluster.change(change).await;
    cluster.elect(1, &[1]).await;
}

/// Compaction waits only for assigned replicas, so the old log has a key that was deleted meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_replica_that_has_missed_its_removal_is_copied_again() {
    for is_down in [true, false] {
        let mut cluster = Cluster::wired(&[1, 2], FetcherConfig::default()).await;
        let settings =
            [("cleanup.policy", "compact"), ("delete.retention.ms", "0"), ("min.insync.replicas", "1")];
        cluster.create_topic(&[1, 2], &settings).await;
        put(&cluster, "a", Some("deleted")).await;
        match is_down {
            true => cluster.shut_down(2).await,
            // It applies no metadata from before its registration.
            false => cluster.nodes[&2].manager.begin_incarnation(BrokerEpoch(i64::MAX)).await,
        }
        assign(&cluster, &[1]).await;
        put(&cluster, "a", None).await;
        put(&cluster, "b", Some("kept")).await;
        let log = Arc::clone(cluster.partition(1).log());
        let next_month = Clock::start().wall().plus_millis(30 * 86_400_000);
        log.seal_expired_segment(next_month).unwrap();
        log.set_cleaned_by_others(Offset(i64::MAX));
        for pass in 0..2 {
            Cleaner::new(1 << 16, 0.9).clean(&log, next_month.plus_millis(pass), &mut ()).unwrap();
        }
        assign(&cluster, &[1, 2]).await;
        match is_down {
            true => cluster.start(2).await,
            false => cluster.register_again(2).await,
        };
        cluster.until_committed(&[2], 3).await;
        assert_eq!(cluster.read_all(2), ["kept"], "down: {is_down}");
        let removed_end = cluster.partition(2).log().removed_end();
        assert_eq!(removed_end, Offset(2), "as a leader it must find old copies too");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttle_delays_only_replicas_that_are_not_in_sync() {
    let cluster = three().await;
    let settings = [("min.insync.replicas", "2"), ("leader.replication.throttled.replicas", "*")];
    cluster.create_topic(&IDS, &settings).await;
    let rate = |bytes: &str| MetadataRecord::ConfigChanged {
        resource: ConfigResource::Broker(BrokerId(1)),
        key: "leader.replication.throttled.rate".to_owned(),
        value: Some(bytes.to_owned()),
    };
    cluster.append(1, Acks::All, &["a"]).await.unwrap();
    cluster.fence(3, true).await;
    cluster.until_isr(&[1, 2]).await;
    cluster.publish(vec![rate("1")]).await;
    let value = "z".repeat(100_000);
    for _ in 0..10 {
        cluster.append(1, Acks::All, &[&value]).await.unwrap();
    }
    let behind = cluster.partition(3).bounds().log_end_offset;
    assert!(behind < Offset(8), "broker 3 is at {behind}, at one byte a second");
    cluster.publish(vec![rate("100000000")]).await;
    cluster.fence(3, false).await;
    cluster.until_isr(&IDS).await;
    cluster.until_committed(&IDS, 11).await;
    assert_identical(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_holds_its_throttled_fetches_and_sends_them_later() {
    let config = FetcherConfig { partition_bytes_max: 1000, ..FetcherConfig::default() };
    let cluster = Cluster::wired(&IDS, config).await;
    let settings = [("min.insync.replicas", "2"), ("follower.replication.throttled.replicas", "0:3")];
    cluster.create_topic(&IDS, &settings).await;
    cluster.append(1, Acks::All, &["a"]).await.unwrap();
    cluster.until_committed(&IDS, 1).await;
    cluster.fence(3, true).await;
    cluster.until_isr(&[1, 2]).await;
    cluster.wire.as_ref().unwrap().set_follower_rate(Some(1));
    let value = "z".repeat(10_000);
    for _ in 0..10 {
        cluster.append(1, Acks::All, &[&value]).await.unwrap();
    }
    let behind = cluster.partition(3).bounds().log_end_offset;
    assert!(behind < Offset(8), "broker 3 is at {behind}, at one byte a second");
    cluster.wire.as_ref().unwrap().set_follower_rate(None);
    cluster.fence(3, false).await;
    cluster.until_isr(&IDS).await;
    cluster.until_committed(&IDS, 11).await;
    assert_identical(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_are_refused() {
    let cluster = three().await;
    let wire = cluster.wire.as_ref().unwrap();
    let mut client = wire.client(1).await;
    let mut rejection = async |cluster_id: &str, to_broker: i32, from_broker: i32| {
        let opening = pb::FetchSessionOpening {
            cluster_id: cluster_id.to_owned(),
            from_broker,
            to_broker,
            partition_bytes_max: 1,
            credits: 0,
        };
        let request = pb::FetchRequest { opening: Some(opening), ..pb::FetchRequest::default() };
        client.fetch(tokio_stream::once(request)).await.err().map(RpcError::from)
    };
    assert!(matches!(rejection("another", 1, 2).await, Some(RpcError::ForeignCluster { .. })));
    assert!(matches!(rejection("test-cluster", 3, 2).await, Some(RpcError::WrongNode { .. })));
    assert!(matches!(rejection("test-cluster", -1, 2).await, Some(RpcError::Invalid { .. })));
    assert!(matches!(rejection("test-cluster", 1, -2).await, Some(RpcError::Invalid { .. })));
    assert_eq!(rejection("test-cluster", 1, 2).await, None);
    let unopened = client.fetch(tokio_stream::once(pb::FetchRequest::default())).await.err();
    assert!(matches!(unopened.map(RpcError::from), Some(RpcError::Invalid { .. })));
    let ping = pb::PingRequest { cluster_id: "test-cluster".to_owned(), from_broker: 2, to_broker: Some(3) };
    assert!(matches!(client.ping(ping).await.map_err(RpcError::from), Err(RpcError::WrongNode { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn many_partitions_share_the_streams_and_none_starves() {
    let config = FetcherConfig { streams_per_leader: 2, ..FetcherConfig::default() };
    let cluster = Cluster::wired(&IDS, config).await;
    cluster.create_topic(&IDS, &[("min.insync.replicas", "3")]).await;
    let replicas: Vec<_> = IDS.map(BrokerId).into();
    let created = |number| MetadataRecord::PartitionCreated {
        topic: TOPIC,
        partition: PartitionId(number),
        registration: PartitionRegistration::new(replicas.clone(), replicas.clone()),
    };
    cluster.publish((1..100).map(created).collect()).await;
    let leader = |number| cluster.nodes[&1].manager.partition(TOPIC, PartitionId(number)).unwrap();
    // One partition has far more to send than all others together.
    let hot = leader(0);
    let value = "h".repeat(500_000);
    let flood: Vec<_> = (0..20).map(|_| hot.append(batch(&[&value]), &options(Acks::All))).collect();
    let others: Vec<_> =
        (1..100).map(|number| leader(number).append(batch(&["a"]), &options(Acks::All))).collect();
    for appended in others.into_iter().chain(flood) {
        appended.done().await.unwrap();
    }
    for number in 1..100 {
        for id in IDS {
            let partition = cluster.nodes[&id].manager.partition(TOPIC, PartitionId(number)).unwrap();
            until("a high watermark", || (partition.bounds().high_watermark == Offset(1)).then_some(()))
                .await;
        }
    }
    cluster.until_committed(&IDS, 20).await;
    assert_identical(&cluster);
}
