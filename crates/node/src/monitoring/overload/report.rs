//! Says which clients and topics take most of a broker at its limit, and which quota would help.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use klamm_client::shell::word;
use klamm_kafka_api::{ClientName, Usage};
use klamm_types::TopicName;

use super::detector::{Reading, Resource};

/// How many clients and how many topics are named.
const NAMED_MAX: usize = 3;
/// A client or a topic with a smaller share is not named.
const SHARE_MIN: f64 = 0.1;
/// The suggested quota leaves a client this part of what it gets now.
const QUOTA_PART: f64 = 0.75;
/// A client that moves fewer bytes for each second of a thread costs by its requests, not by their size.
const BYTES_PER_THREAD_SECOND_MIN: f64 = 20e6;
/// A quota of time leaves each connection one request a second, so it does not help against very many.
const TIME_QUOTA_CONNECTIONS_MAX: f64 = 200.0;

#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) resource: Resource,
    period: Reading,
    cores: f64,
    /// The largest first.
    pub(crate) clients: Vec<TopClient>,
    /// With the bytes per second that clients write and read.
    topics: Vec<(TopicName, f64)>,
    /// The command that would limit the first client.
    pub(crate) quota: Option<String>,
}

/// One client id of a user, or all its client ids that are too small to be named.
#[derive(Clone, Debug, Default)]
pub(crate) struct TopClient {
    /// `None` for connections that are logging in.
    pub(crate) user: Option<Box<str>>,
    /// `None` for several.
    pub(crate) client_id: Option<Box<str>>,
    client_ids: u32,
    /// Its part of what all clients take of the scarce resource.
    pub(crate) share: f64,
    /// The sum of the squares of the shares of its client ids.
    squared_shares: f64,
    /// These are for each second.
    thread_time: f64,
    bytes_in: f64,
    bytes_out: f64,
}

impl Report {
    pub(super) fn new(
        period: &Reading,
        cores: f64,
        clients: Vec<(ClientName, Usage)>,
        mut topics: Vec<(TopicName, u64)>,
    ) -> Self {
        let resource = period.scarce_resource(cores);
        let mut clients = top_clients(period, resource, clients);
        // Replication and the broker's own work may be what takes the processors.
        if resource == Resource::Processors && !waits_for_writes(period) {
            clients.retain(|client| client.thread_time >= SHARE_MIN * period.cores_used());
        }
        // Slow clients hold memory the longest, so no quota frees it.
        let quota =
            clients.first().filter(|_| resource != Resource::Memory).and_then(|client| client.quota(period));
        topics.sort_by_key(|(_, bytes)| Reverse(*bytes));
        let least = topics.iter().map(|(_, bytes)| *bytes as f64).sum::<f64>() * SHARE_MIN / 10.0;
        let named = topics.into_iter().take(NAMED_MAX).filter(|(_, bytes)| *bytes as f64 > least);
        let topics = named.map(|(topic, bytes)| (topic, bytes as f64 / period.time.as_secs_f64())).collect();
        Self { resource, period: *period, cores, clients, topics, quota }
    }
}

/// Whether most connections wait for the write window, or for the memory of the requests in front of it.
fn waits_for_writes(period: &Reading) -> bool {
    let waits = period.waits;
    !waits.writes.is_zero() && waits.writes + waits.memory > waits.turns + waits.logins
}

fn top_clients(period: &Reading, resource: Resource, clients: Vec<(ClientName, Usage)>) -> Vec<TopClient> {
    let weight = |usage: &Usage| match waits_for_writes(period) {
        _ if resource == Resource::Memory => usage.waited.as_secs_f64(),
        true => usage.bytes_in as f64,
        false => usage.thread_time.as_secs_f64(),
    };
    let total = clients.iter().map(|(_, usage)| weight(usage)).sum::<f64>().max(f64::MIN_POSITIVE);
    let seconds = period.time.as_secs_f64();
    let mut grouped = BTreeMap::<_, TopClient>::new();
    for (ClientName { user, client_id, .. }, usage) in clients {
        let share = weight(&usage) / total;
        let client_id = (share >= SHARE_MIN).then_some(client_id);
        let group = grouped.entry((user, client_id)).or_default();
        group.client_ids += 1;
        group.share += share;
        group.squared_shares += share * share;
        group.thread_time += usage.thread_time.as_secs_f64() / seconds;
        group.bytes_in += usage.bytes_in as f64 / seconds;
        group.bytes_out += usage.bytes_out as f64 / seconds;
    }
    let named = grouped.into_iter().map(|((user, client_id), group)| TopClient { user, client_id, ..group });
    let mut named: Vec<_> = named.collect();
    named.sort_by(|one, other| other.share.total_cmp(&one.share));
    named.into_iter().take(NAMED_MAX).filter(|client| client.share >= SHARE_MIN).collect()
}

impl TopClient {
    /// Many client ids get a quota each. One for their user would also throttle its small clients.
    fn quota(&self, period: &Reading) -> Option<String> {
        let user = self.user.as_deref()?;
        let (client_id, parts) = match self.client_id.as_deref() {
            // This counts the large client ids, and nearly ignores those that only send heartbeats.
            None => ("*", (self.share * self.share / self.squared_shares).round()),
            // No quota can name these two.
            Some("" | "*") => ("*", 1.0),
            Some(client_id) => (client_id, 1.0),
        };
        let bytes = self.bytes_in.max(self.bytes_out);
        let part = QUOTA_PART / parts;
        let quota = if !waits_for_writes(period) && bytes < BYTES_PER_THREAD_SECOND_MIN * self.thread_time {
            if period.waiting() > TIME_QUOTA_CONNECTIONS_MAX {
                return None;
            }
            // The quota counts only the time of handlers, which is at most about half of that of the turns.
            format!("request_percentage={:.2}", (50.0 * self.thread_time * part).max(0.01))
        } else {
            let side = if self.bytes_in >= self.bytes_out { "producer" } else { "consumer" };
            format!("{side}_byte_rate={:.0}000", (bytes * part / 1e3).round().max(1.0))
        };
        Some(format!("klamm quota set {quota} --user={} --client={}", word(user), word(client_id)))
    }
}

impl fmt::Display for TopClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = 100.0 * self.share;
        let Some(user) = &self.user else {
            return write!(f, "new connections and their logins ({percent:.0} %)");
        };
        match &self.client_id {
            Some(client_id) => write!(f, "client id {}", word(client_id))?,
            None => write!(f, "{} client ids", self.client_ids)?,
        }
        write!(
            f,
            " of user {} ({percent:.0} %, {} in, {} out)",
            word(user),
            rate(self.bytes_in),
            rate(self.bytes_out)
        )
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("is at the limit of ")?;
        match self.resource {
            Resource::Processors => {
                write!(
                    f,
                    "its processors (it gets {:.2} of {:.2} cores)",
                    self.period.cores_used(),
                    self.cores
                )?;
            }
            Resource::Replication => f.write_str("what its disks and its followers can store")?,
            Resource::Memory => f.write_str("its memory for requests and responses")?,
        }
        if self.period.has_queue() {
            write!(f, ", and {:.0} connections wait", self.period.waiting())?;
        }
        if self.clients.is_empty() && self.resource == Resource::Processors {
            f.write_str(". No client stands out beside replication and its own work")?;
        }
        for (index, client) in self.clients.iter().enumerate() {
            write!(f, "{} {client}", if index == 0 { ". Most goes to" } else { ", then to" })?;
        }
        for (index, (topic, bytes)) in self.topics.iter().enumerate() {
            write!(
                f,
                "{} {topic} ({})",
                if index == 0 { ". Its busiest topics:" } else { "," },
                rate(*bytes)
            )?;
        }
        Ok(())
    }
}

fn rate(bytes: f64) -> String {
    match bytes / 1_024.0 {
        kibibytes if kibibytes < 1_000.0 => format!("{kibibytes:.0} KiB/s"),
        kibibytes => format!("{:.1} MiB/s", kibibytes / 1_024.0),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use klamm_kafka_api::WaitTimes;

    use super::*;

    fn client(
        user: Option<&str>,
        client_id: &str,
        [millis, bytes_in, bytes_out]: [u64; 3],
    ) -> (ClientName, Usage) {
        let name =
            ClientName { listener: "A".into(), user: user.map(Into::into), client_id: client_id.into() };
        (name, Usage { thread_time: Duration::from_millis(millis), bytes_in, bytes_out, ..Usage::default() })
    }

    fn report(clients: impl IntoIterator<Item = (ClientName, Usage)>) -> Report {
        let time = Duration::from_secs(1);
        let waits = WaitTimes { turns: 40 * time, ..WaitTimes::default() };
        let topics = [("quiet", 100), ("clicks", 20 << 20)]
            .map(|(name, bytes)| (TopicName::new(name).unwrap(), bytes));
        let clients = clients.into_iter().chain([client(Some("shop"), "quiet", [1, 100, 0])]).collect();
        Report::new(&Reading { time, processor_time: time / 5, waits }, 0.2, clients, topics.into())
    }

    #[test]
    fn the_largest_client_gets_a_quota_and_its_name_stays_text() {
        let report = report([client(Some("etl"), "a; $(b)\n", [99, 20 << 20, 2_048])]);
        assert_eq!(
            report.to_string(),
            "is at the limit of its processors (it gets 0.20 of 0.20 cores), and 40 connections wait. Most goes to \
             client id $'a; $(b)\\x0a' of user etl (99 %, 20.0 MiB/s in, 2 KiB/s out). Its busiest topics: clicks (20.0 MiB/s)"
        );
        let quota = r"klamm quota set producer_byte_rate=15729000 --user=etl --client=$'a; $(b)\x0a'";
        assert_eq!(report.quota.unwrap(), quota);
    }

    #[test]
    fn a_quiet_client_is_not_blamed_for_the_work_of_the_broker_or_for_the_memory_of_others() {
        let own = report([]);
        assert!(own.clients.is_empty() && own.quota.is_none(), "{own}");
        let time = Duration::from_secs(1);
        let period = Reading {
            time,
            waits: WaitTimes { memory: 9 * time, ..WaitTimes::default() },
            ..Reading::default()
        };
        let mut slow = client(Some("etl"), "slow", [1, 0, 0]);
        slow.1.waited = 9 * time;
        let memory =
            Report::new(&period, 0.2, vec![slow, client(Some("shop"), "quiet", [9, 0, 0])], Vec::new());
        assert!(
            memory.to_string().contains("client id slow of user etl (100 %") && memory.quota.is_none(),
            "{memory}"
        );
    }

    #[test]
    fn a_crowd_of_client_ids_is_named_as_one() {
        let report = report((0..100).map(|number| client(Some("etl"), &number.to_string(), [1, 9, 400_000])));
        assert!(report.to_string().contains("100 client ids of user etl (99 %"), "{report}");
        assert_eq!(
            report.quota.unwrap(),
            "klamm quota set consumer_byte_rate=300000 --user=etl --client='*'"
        );
    }

    #[test]
    fn small_requests_get_a_quota_of_time_and_logins_get_none() {
        let quota = report([client(Some("ops"), "poll", [160, 50_000, 90_000])]).quota.unwrap();
        assert!(quota.contains(" request_percentage=6.00 "), "{quota}");
        let logins = report([client(None, "", [199, 0, 0])]);
        assert!(logins.quota.is_none() && logins.to_string().contains("their logins"), "{logins}");
    }
}
