//! `klamm txn why`.
//!
//! The client id and the address of a producer come from tagged fields that only Klamm sends. Without them, the
//! transactional id alone names the client.

use std::io::{self, Write};

use klamm_client::mirror::{MirrorAdmin, MirrorState};
use klamm_client::shell::quoted;
use klamm_client::why::{Finding, Remedy};
use klamm_client::{Admin, ClientError, Isolation, OffsetSpec, PartitionProducer, TransactionDescription};
use klamm_types::{Offset, Timestamp, TopicPartition};
use serde::Serialize;

use crate::clock::{duration, now, shown};
use crate::commands::config::resource::rejected;
use crate::exit::{Exit, Failure};
use crate::input::places::{PartitionArg, partitions_of};
use crate::output::columns::printable;
use crate::output::{Format, json};
use crate::session::{ConnectArgs, FormatArgs};

/// If this many transactions in a row end during their lookup, none holds the partition back.
const ATTEMPTS: usize = 5;

/// A transaction holds readers back once it has been open for this long, in milliseconds.
const HOLDING_MS: i64 = 10_000;

/// Which partition to look at.
#[derive(Debug, clap::Args)]
pub struct WhyArgs {
    /// The partition, as TOPIC-N.
    #[arg(value_name = "PARTITION", value_parser = partition)]
    partition: TopicPartition,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) fn partition(text: &str) -> Result<TopicPartition, String> {
    text.parse().map(|PartitionArg(at)| at)
}

/// The state of a transaction that is open in a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Status {
    /// The coordinator waits for the producer.
    Ongoing,
    /// The outcome is decided, and the marker is on its way.
    Completing,
    /// No coordinator will send a marker to this partition.
    Hanging,
    /// It was copied from the source of a mirror, whose marker ends it.
    Mirrored,
    /// Its coordinator may be one that is offline, or does not respond.
    Unknown,
}

/// The oldest open transaction of a partition, in JSON.
#[derive(Serialize)]
struct OpenRow {
    status: Status,
    first_offset: i64,
    producer_id: i64,
    producer_epoch: i32,
    transactional_id: Option<String>,
    /// Unknown for a hanging transaction, whose transactional id may have another instance by now.
    client_id: Option<String>,
    client_address: Option<String>,
    /// Unknown for a hanging transaction.
    start_timestamp_ms: Option<i64>,
    last_timestamp_ms: i64,
    #[serde(skip)]
    producer: PartitionProducer,
}

/// A partition, in JSON.
#[derive(Serialize)]
struct WhyRow<'a> {
    topic: &'a str,
    partition: i32,
    high_watermark: Option<i64>,
    transaction: Option<OpenRow>,
}

impl OpenRow {
    /// Combines what the leader of `at` and the coordinator know about a producer.
    fn new(
        at: &TopicPartition,
        first: Offset,
        open: &PartitionProducer,
        known: Option<TransactionDescription>,
    ) -> Self {
        // The producer may have moved on to another transaction, whose markers go only to its own partitions.
        let same = known.as_ref().filter(|known| known.partitions.contains(at));
        let (status, started) = match same {
            Some(same) if same.state == "Ongoing" => (Status::Ongoing, same.started),
            Some(same) if same.state.starts_with("Prepare") => (Status::Completing, same.started),
            // The marker was postponed while the topic was deleted.
            Some(_) => (Status::Completing, None),
            None => (Status::Hanging, None),
        };
        let owner = same.filter(|_| status != Status::Hanging);
        Self {
            status,
            client_id: owner.and_then(|owner| owner.client_id.clone()),
            client_address: owner.and_then(|owner| owner.client_address.clone()),
            first_offset: first.0,
            producer_id: open.producer.0,
            producer_epoch: open.producer.1,
            transactional_id: known.map(|known| known.id),
            start_timestamp_ms: started.map(|started| started.0),
            last_timestamp_ms: open.last_write.0,
            producer: open.clone(),
        }
    }

    /// All that is known about the client; `None` if no coordinator knows the producer.
    fn client(&self) -> Option<String> {
        // A client chooses its ids, which must not control the terminal.
        let mut parts = vec![format!("transactional.id={}", self.transactional_id.as_ref()?.escape_debug())];
        parts.extend(self.client_id.iter().map(|id| format!("client.id={}", id.escape_debug())));
        parts.extend(self.client_address.iter().map(|address| format!("from {address}")));
        Some(parts.join(", "))
    }

    fn remedies(&self, at: &TopicPartition) -> Vec<Remedy> {
        match (self.status, &self.transactional_id) {
            (Status::Ongoing, Some(id)) => vec![
                Remedy::when("its producer is still at work").act("let the producer commit before its transaction.timeout.ms"),
                Remedy::when("its producer hangs or is gone")
                    .run(format!("klamm txn abort {}  # discards its records", quoted(id)))
                    .costing("it loses the uncommitted records of the transaction, and the producer must start again"),
            ],
            (Status::Hanging, _) => vec![
                Remedy::new()
                    .act("make sure that you may describe all transactional ids; otherwise a healthy transaction looks the same")
                    .run(format!("klamm txn abort --hanging {at}  # discards its records"))
                    .costing("it loses the uncommitted records of the transaction in this partition"),
            ],
            _ => vec![Remedy::new().act("it waits for its coordinator, so follow `klamm why` without a subject")],
        }
    }

    fn advice(&self, at: &TopicPartition) -> String {
        match (self.status, &self.transactional_id) {
            (Status::Ongoing, Some(id)) => {
                let id = printable(&quoted(id)).to_string();
                format!(
                    "its producer or its time-out ends the transaction; `klamm txn abort {id}` does so now, and discards its records"
                )
            }
            (Status::Completing, _) => {
                "its marker is being written; if this lasts, see `klamm cluster health`".to_owned()
            }
            (Status::Mirrored, _) => {
                "the transaction was copied from the source of this mirror, and ends when its marker is copied too".to_owned()
            }
            (Status::Unknown, _) => {
                "a transaction coordinator is offline; see `klamm cluster health`".to_owned()
            }
            _ => format!(
                "the transaction hangs, unless you may not describe its transactional id; \
                 `klamm txn abort --hanging {at}` ends it, and discards its records"
            ),
        }
    }
}

pub(super) async fn run(args: &WhyArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let at = &args.partition;
    let admin = args.connect.admin().await?;
    partitions_of(admin.cluster(), &at.topic, &[at.partition.0]).await?;
    let queries = [(at.clone(), OffsetSpec::Latest)];
    let mut high_watermark = None;
    for (_, found) in admin.cluster().offsets(&queries, Isolation::ReadUncommitted).await {
        let found = found.map_err(|error| rejected(&format!("partition {at}"), error))?;
        high_watermark = found.offset.map(|offset| offset.0);
    }
    let transaction = oldest_transaction(&admin, at).await?;
    let row = WhyRow { topic: at.topic.as_str(), partition: at.partition.0, high_watermark, transaction };
    match args.format.format() {
        Format::Json => json::line(stdout, &row)?,
        Format::Table => print(at, &row, stdout)?,
    }
    Ok(if row.transaction.is_some() { Exit::Failed } else { Exit::Done })
}

/// The producer of the partition's oldest open transaction, if no coordinator will end it.
pub(super) async fn hanging_producer(
    admin: &Admin,
    at: &TopicPartition,
) -> Result<Option<PartitionProducer>, ClientError> {
    let oldest = oldest_transaction(admin, at).await?;
    Ok(oldest.filter(|open| open.status == Status::Hanging).map(|open| open.producer))
}

/// The partition's oldest open transaction as a finding of `klamm why`, if it hangs or has been open for long.
pub(in crate::commands) async fn holding_transaction(
    admin: &Admin,
    at: &TopicPartition,
) -> Result<Option<Finding>, ClientError> {
    let Some(open) = oldest_transaction(admin, at).await? else { return Ok(None) };
    let since = Timestamp(open.start_timestamp_ms.unwrap_or(open.last_timestamp_ms));
    let code = match open.status {
        Status::Hanging => "transaction-hanging",
        // Its timestamps are those of the source. A mirror that does not bring the marker has its own findings.
        Status::Mirrored => return Ok(None),
        _ if now().millis_since(since) < HOLDING_MS => return Ok(None),
        _ => "transaction-open",
    };
    let what = format!(
        "an open transaction keeps readers of committed records in {at} at offset {}",
        open.first_offset
    );
    let evidence = [format!("its producer is {}, epoch {}", open.producer_id, open.producer_epoch)]
        .into_iter()
        .chain(open.client())
        .chain([format!("its last record here is from {}", shown(Some(Timestamp(open.last_timestamp_ms))))]);
    Ok(Some(Finding {
        since: Some(since),
        evidence: evidence.collect(),
        remedies: open.remedies(at),
        ..Finding::new(code, what, format!("klamm txn why {at}"))
    }))
}

async fn oldest_transaction(admin: &Admin, at: &TopicPartition) -> Result<Option<OpenRow>, ClientError> {
    let mut suspect = None;
    for _ in 0..ATTEMPTS {
        let producers = admin.describe_producers(at).await?;
        let open = producers.iter().filter_map(|producer| Some((producer.open_since?, producer)));
        let Some((first, oldest)) = open.min_by_key(|(first, _)| *first) else { return Ok(None) };
        if let Some(row) = suspect.filter(|row: &OpenRow| row.first_offset == first.0) {
            return Ok(Some(row));
        }
        if is_mirrored(admin, at).await? {
            return Ok(Some(OpenRow { status: Status::Mirrored, ..OpenRow::new(at, first, oldest, None) }));
        }
        let found = admin.find_transaction(oldest.producer.0).await;
        let known = match &found {
            Ok(Some(one)) => Some(admin.describe_transaction(&one.id).await?),
            Ok(None) | Err(_) => None,
        };
        let mut row = OpenRow::new(at, first, oldest, known);
        if found.is_err() || (row.transactional_id.is_none() && lacks_coordinator(admin).await?) {
            row.status = Status::Unknown;
        }
        if row.status != Status::Hanging {
            return Ok(Some(row));
        }
        // It may have ended between the requests. It hangs only if the leader still reports it.
        suspect = Some(row);
    }
    Ok(None)
}

async fn is_mirrored(admin: &Admin, at: &TopicPartition) -> Result<bool, ClientError> {
    let mirrors = MirrorAdmin::new(admin.clone()).topics().await?;
    Ok(mirrors.iter().any(|mirror| mirror.name == at.topic && mirror.state != MirrorState::Stopped))
}

/// Whether a partition of `__transaction_state` has no leader, so that its transactional ids are in no list.
async fn lacks_coordinator(admin: &Admin) -> Result<bool, ClientError> {
    let answer = admin.cluster().metadata(Some(&["__transaction_state".to_owned()])).await?;
    Ok(answer.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.leader_id < 0))
}

fn print(at: &TopicPartition, row: &WhyRow<'_>, out: &mut impl Write) -> io::Result<()> {
    let Some(open) = &row.transaction else {
        return writeln!(out, "{at}: no transaction is open; readers of committed records see everything");
    };
    let time = |millis| {
        let ago = u64::try_from(now().millis_since(Timestamp(millis))).unwrap_or(0);
        format!("{} ({} ago)", shown(Some(Timestamp(millis))), duration(ago))
    };
    let stable = open.first_offset;
    let hidden = row.high_watermark.map_or(0, |end| end.saturating_sub(stable).max(0));
    writeln!(out, "{at}: committed records are read up to offset {stable}, {hidden} before the end")?;
    writeln!(out, "  producer    {}, epoch {}", open.producer_id, open.producer_epoch)?;
    if let Some(client) = open.client() {
        writeln!(out, "  client      {client}")?;
    }
    if let Some(started) = open.start_timestamp_ms {
        writeln!(out, "  open since  {}", time(started))?;
    }
    writeln!(out, "  last write  {}", time(open.last_timestamp_ms))?;
    writeln!(out, "  {}", open.advice(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(known: Option<TransactionDescription>) -> OpenRow {
        let open = PartitionProducer {
            producer: (7, 0),
            open_since: Some(Offset(5)),
            last_write: Timestamp(20),
            coordinator_epoch: 0,
        };
        OpenRow::new(&partition("orders-0").unwrap(), Offset(5), &open, known)
    }

    fn known(state: &str, place: &str) -> TransactionDescription {
        TransactionDescription {
            id: "billing".to_owned(),
            state: state.to_owned(),
            producer: (7, 0),
            timeout_ms: 60_000,
            started: Some(Timestamp(10)),
            partitions: [partition(place).unwrap()].into(),
            client_id: Some("app\n1".to_owned()),
            client_address: Some("192.0.2.1:40000".to_owned()),
        }
    }

    #[test]
    fn the_client_is_named_as_far_as_it_is_known() {
        let client = |known| row(known).client();
        let open = known("Ongoing", "orders-0");
        let all = r"transactional.id=billing, client.id=app\n1, from 192.0.2.1:40000";
        assert_eq!(client(Some(open.clone())).unwrap(), all);
        let of_kafka = TransactionDescription { client_id: None, client_address: None, ..open };
        assert_eq!(client(Some(of_kafka)).unwrap(), "transactional.id=billing");
        assert_eq!(client(Some(known("Empty", "orders-1"))).unwrap(), "transactional.id=billing");
        assert_eq!(client(None), None);
    }

    #[test]
    fn abort_is_advised_only_if_its_marker_reaches_the_partition() {
        let at = partition("orders-0").unwrap();
        let hanging = "klamm txn abort --hanging orders-0";
        for (known, started, advice) in [
            (Some(known("Ongoing", "orders-0")), Some(10), "klamm txn abort billing"),
            (Some(known("PrepareCommit", "orders-0")), Some(10), "marker is being written"),
            (Some(known("Ongoing", "orders-1")), None, hanging),
            (Some(known("CompleteCommit", "orders-0")), None, "marker is being written"),
            (None, None, hanging),
        ] {
            let row = row(known);
            assert_eq!(row.start_timestamp_ms, started);
            assert!(row.advice(&at).contains(advice), "{}", row.advice(&at));
        }
    }
}
