//! `klamm tier`: the commands about tiered storage, and their common selection of partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use clap::Subcommand;
use klamm_client::{Admin, ApiError, PartitionTiers, TierAdmin};
use klamm_protocol::ErrorCode;
use klamm_types::TopicPartition;

use super::say;
use crate::exit::{Exit, Failure};
use crate::session::{ConnectArgs, block_on};

mod claim;
mod recover;
mod status;
mod verify;

/// What can be done with tiered topics.
#[derive(Debug, Subcommand)]
pub enum TierCommand {
    /// Show which offsets of tiered partitions are on the disks, in the object store, and not uploaded yet.
    Status(status::StatusArgs),
    /// Read the objects of tiered partitions and compare them with their checksums. Exits with 1 if one is corrupt.
    Verify(verify::VerifyArgs),
    /// Recover records that retention or a trim deleted from a tiered topic, into a new topic.
    Recover(recover::RecoverArgs),
    /// Make this cluster the only owner of its object store. Shows what it would then delete, and asks.
    Claim(claim::ClaimArgs),
}

impl TierCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::Status(args) => block_on(status::run(&args, stdout)),
            Self::Verify(args) => block_on(verify::run(&args, stdout)),
            Self::Recover(args) => block_on(Box::pin(recover::run(&args, stdout))),
            Self::Claim(args) => claim::run(&args, stdout),
        }
    }
}

/// The partitions to look at.
#[derive(Debug, clap::Args)]
struct Selection {
    /// Only these topics. Default: all tiered topics.
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Only these partitions.
    #[arg(long, short, value_delimiter = ',', value_name = "N,...", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    #[command(flatten)]
    connect: ConnectArgs,
}

impl Selection {
    /// The selected tiered partitions. If some are left out because they have no leader or it does not
    /// respond, this says so and returns `Exit::Failed` with the rest.
    async fn find(&self, admin: &Admin) -> Result<(BTreeMap<TopicPartition, PartitionTiers>, Exit), Failure> {
        let unknown = |subject| {
            let error = ApiError { code: ErrorCode::UnknownTopicOrPartition, message: None };
            Err(Failure::Rejected { subject, error })
        };
        let topics = admin.list_topics().await?;
        let topics: Vec<_> = topics.into_iter().map(|topic| topic.view).collect();
        for name in &self.topics {
            let Some(topic) = topics.iter().find(|topic| topic.name == *name) else {
                return unknown(format!("topic {name}"));
            };
            if let Some(number) =
                self.partition.iter().find(|number| **number as usize >= topic.partitions.len())
            {
                return unknown(format!("partition {name}-{number}"));
            }
        }
        let is_wanted = |number: i32| self.partition.is_empty() || self.partition.contains(&number);
        let mut by_leader: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
        let mut leaderless = 0;
        for topic in topics.iter().filter(|topic| self.topics.is_empty() || self.topics.contains(&topic.name))
        {
            for view in topic.partitions.iter().filter(|view| is_wanted(view.partition.0)) {
                match view.leader {
                    Some(leader) => _ = by_leader.entry(leader).or_default().insert(topic.name.clone()),
                    None => leaderless += 1,
                }
            }
        }
        let mut status = TierAdmin::new(admin.clone()).status(&by_leader, self.connect.timeout()).await;
        status.partitions.retain(|at, _| is_wanted(at.partition.0));
        for (broker, error) in &status.failures {
            say(&format!("the partitions that broker {broker} leads are left out: {error}"));
        }
        if leaderless > 0 {
            say(&format!("partitions without a leader are left out ({leaderless}): see `klamm why`"));
        }
        if leaderless > 0 || !status.failures.is_empty() {
            return Ok((status.partitions, Exit::Failed));
        }
        for name in
            self.topics.iter().filter(|name| status.partitions.keys().all(|at| at.topic.as_str() != *name))
        {
            say(&format!(
                "topic {name} is not tiered: `klamm topic alter {name} --config remote.storage.enable=true` turns it on"
            ));
        }
        Ok((status.partitions, Exit::Done))
    }
}

/// The first and the last offset of a range; a hyphen for none.
fn offsets(start: i64, end: i64) -> String {
    if start < end { format!("{start}-{}", end - 1) } else { "-".to_owned() }
}
