//! Kills the coordinator of a group while offsets are committed: no acknowledged offset decreases, and another node
//! soon takes over.

use std::time::Duration;

use klamm_client::{ClientError, Cluster as Client, Connection};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::{
    FindCoordinatorRequest, OffsetCommitRequest, OffsetFetchRequest, offset_commit_request,
    offset_fetch_request,
};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::distribution::Distribution;
use klamm_types::BrokerId;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{create, three};

const TOPIC: &str = "orders";
const PATIENCE: Duration = Duration::from_secs(60);
/// OffsetCommit and OffsetFetch name topics by their ids in later versions.
const BY_NAME: i16 = 9;

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_offset_goes_back_when_the_coordinator_is_killed() {
    let gaps = run(3, 6).await;
    eprintln!(
        "longest time between two acknowledged commits of a group, over a kill of its coordinator: {gaps}"
    );
    assert!(gaps.max() < PATIENCE);
}

/// A measurement of `docs/internals/benchmarking.md`.
#[ignore = "takes minutes"]
#[tokio::test(flavor = "multi_thread")]
async fn fifty_coordinators_are_killed() {
    let gaps = run(50, 20).await;
    println!(
        "longest time between two acknowledged commits of a group, over a kill of its coordinator: {gaps}"
    );
}

async fn run(kills: usize, groups: usize) -> Distribution {
    let mut cluster = Cluster::start(&three()).await.unwrap();
    create(&cluster, TOPIC, 1, 3).await;
    let stop = CancellationToken::new();
    let committers: Vec<_> = (0..groups)
        .map(|number| {
            let committer =
                Committer { group: format!("group-{number}"), client: cluster.client(), stop: stop.clone() };
            tokio::spawn(committer.run())
        })
        .collect();
    let client = cluster.client();
    all_groups_commit(&cluster, groups).await;
    for _ in 0..kills {
        let id =
            wait_for("the coordinator", PATIENCE, async || find(&client, "group-0").await).await.unwrap();
        let victim = u16::try_from(id.0).unwrap();
        cluster.node(victim).kill().unwrap();
        let found = wait_for("another coordinator", PATIENCE, async || {
            find(&client, "group-0")
                .await
                .and_then(|now| if now == id { Err("the same".to_owned()) } else { Ok(now) })
        });
        found.await.unwrap();
        cluster.node(victim).restart().unwrap();
        cluster.wait_ready().await.unwrap();
        super::offsets::until_in_sync(&cluster.admin()).await;
        all_groups_commit(&cluster, groups).await;
    }
    stop.cancel();
    let mut gaps = Distribution::default();
    for committer in committers {
        gaps.add(committer.await.unwrap());
    }
    gaps
}

/// Waits until each group has committed some more offsets.
async fn all_groups_commit(cluster: &Cluster, groups: usize) {
    let admin = cluster.admin();
    for group in (0..groups).map(|number| format!("group-{number}")) {
        let mut first = None;
        let risen = wait_for(&group, PATIENCE, async || {
            let offsets = admin.committed_offsets(&group).await.map_err(|error| error.to_string())?;
            let now = offsets.values().next().ok_or("no commit")?.offset.0;
            if now > *first.get_or_insert(now) + 2 { Ok(()) } else { Err(format!("at {now}")) }
        });
        risen.await.unwrap();
    }
}

/// The coordinator of `group`.
pub(super) async fn find(client: &Client, group: &str) -> Result<BrokerId, String> {
    let keys = vec![group.to_owned()];
    let request = FindCoordinatorRequest { coordinator_keys: keys, ..FindCoordinatorRequest::default() };
    let answer =
        client.ask_any(&request, Duration::from_secs(10)).await.map_err(|error| error.to_string())?;
    match answer.coordinators.first() {
        Some(found) if found.error_code == 0 => Ok(BrokerId(found.node_id)),
        found => Err(format!("{found:?}")),
    }
}

/// A client that commits one offset after the other, without being a member.
struct Committer {
    group: String,
    client: Client,
    stop: CancellationToken,
}

impl Committer {
    /// Commits until stopped. Returns the longest time between two acknowledgements.
    async fn run(self) -> Duration {
        let (mut acknowledged, mut sent) = (0, 0);
        let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
        while !self.stop.is_cancelled() {
            let Ok(connection) = self.coordinator().await else { continue };
            loop {
                sent += 1;
                match self.commit(&connection, sent).await {
                    Ok(ErrorCode::None) => {
                        if acknowledged > 0 {
                            longest = longest.max(last.elapsed());
                        }
                        (acknowledged, last) = (sent, Instant::now());
                    }
                    Ok(_) | Err(_) => break,
                }
                if sent % 16 == 0 && !self.check(&connection, acknowledged, sent).await {
                    break;
                }
                if self.stop.is_cancelled() {
                    break;
                }
            }
        }
        let fetched = loop {
            let Ok(connection) = self.coordinator().await else { continue };
            match self.fetch(&connection).await {
                Ok(Some(fetched)) => break fetched,
                Ok(None) | Err(_) => assert!(last.elapsed() < PATIENCE, "{} has no coordinator", self.group),
            }
        };
        assert!(
            (acknowledged..=sent).contains(&fetched),
            "{}: {fetched}, {acknowledged}..={sent}",
            self.group
        );
        assert!(acknowledged > 0, "{} never committed", self.group);
        longest
    }

    async fn coordinator(&self) -> Result<Connection, String> {
        // Without a pause, the clients of a dead coordinator take the processor from the election.
        tokio::time::sleep(Duration::from_millis(2)).await;
        let id = find(&self.client, &self.group).await?;
        self.client.broker(id).await.map_err(|error| error.to_string())
    }

    /// Whether the coordinator answered; then with what was acknowledged or is newer.
    async fn check(&self, connection: &Connection, acknowledged: i64, sent: i64) -> bool {
        match self.fetch(connection).await {
            Ok(Some(fetched)) => {
                assert!(
                    (acknowledged..=sent).contains(&fetched),
                    "{}: {fetched}, {acknowledged}..={sent}",
                    self.group
                );
                true
            }
            Ok(None) | Err(_) => false,
        }
    }

    async fn commit(&self, connection: &Connection, offset: i64) -> Result<ErrorCode, ClientError> {
        let partition = offset_commit_request::OffsetCommitRequestPartition {
            committed_offset: offset,
            committed_metadata: Some(String::new()),
            ..Default::default()
        };
        let topic = offset_commit_request::OffsetCommitRequestTopic {
            name: TOPIC.to_owned(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id_or_member_epoch: -1,
            topics: vec![topic],
            ..OffsetCommitRequest::default()
        };
        let answer = connection.start(&request, BY_NAME, PATIENCE).await?.wait().await?;
        let code = answer.topics[0].partitions[0].error_code;
        Ok(ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError))
    }

    /// The committed offset, 0 if there is none; `None` if the coordinator returns an error.
    async fn fetch(&self, connection: &Connection) -> Result<Option<i64>, ClientError> {
        let topic = offset_fetch_request::OffsetFetchRequestTopics {
            name: TOPIC.to_owned(),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let group = offset_fetch_request::OffsetFetchRequestGroup {
            group_id: self.group.clone(),
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let request = OffsetFetchRequest { groups: vec![group], ..OffsetFetchRequest::default() };
        let answer = connection.start(&request, BY_NAME, PATIENCE).await?.wait().await?;
        let group = &answer.groups[0];
        let offset = || group.topics[0].partitions[0].committed_offset.max(0);
        Ok((group.error_code == 0).then(offset))
    }
}
