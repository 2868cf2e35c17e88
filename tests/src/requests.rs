//! Reads the metrics of nodes. From them it counts the requests that a cluster received, and compares those with a
//! record for each client.
//!
//! The record, `tests/requests.txt`, has a line for each client and API with the versions that the client used: `java
//! Produce 13`. A test that runs a client calls [`Record::check`]: all requests in the client's record must occur in
//! every run. `docs/reference/apis.md` is checked against it, so it only lists tested requests. With
//! `KLAMM_RECORD_REQUESTS=1`, a run writes the record instead. Requests that a client sends only sometimes must be
//! removed from it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::io::{Read as _, Seek as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use klamm_client::NodeAddress;

use crate::cluster::{Cluster, HarnessError, wait_for};
use crate::http::Http;
use crate::tools::workspace;

/// When set to `1`, what is seen is recorded and not compared.
pub const RECORD: &str = "KLAMM_RECORD_REQUESTS";

/// How long clients that have ended may stay connected.
const PARTING_TIME_MAX: Duration = Duration::from_secs(60);

/// APIs by Kafka's names, each with the used versions.
pub type Versions = BTreeMap<String, BTreeSet<i16>>;

/// How many requests of each API and version the nodes of a cluster have answered since they started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requests(BTreeMap<(String, i16), u64>);

impl Requests {
    /// The current counts of all nodes.
    pub async fn answered(cluster: &Cluster) -> Result<Self, HarnessError> {
        let mut sum = Self::default();
        for id in cluster.ids() {
            sum.add(&metrics(cluster, id).await?);
        }
        Ok(sum)
    }

    /// The counts of all nodes once no client is connected, so that no request is in flight.
    pub async fn settled(cluster: &Cluster) -> Result<Self, HarnessError> {
        wait_for("all clients part", PARTING_TIME_MAX, async || {
            for id in cluster.ids() {
                let page = metrics(cluster, id).await.map_err(|error| error.to_string())?;
                let count = |name: &str| counter(&page, &format!("klamm_front_connections_{name}_total"));
                let (opened, closed) = (count("opened"), count("closed"));
                if opened.is_none() || opened != closed {
                    return Err(format!("node {id} has opened {opened:?} and closed {closed:?}"));
                }
            }
            Ok(())
        })
        .await?;
        Self::answered(cluster).await
    }

    fn add(&mut self, page: &str) {
        for (labels, count) in page.lines().filter_map(|line| sample(line, "klamm_front_requests_total")) {
            let label = |name: &str| {
                let (_, rest) = labels.split_once(&format!("{name}=\""))?;
                rest.split_once('"').map(|(value, _)| value)
            };
            let version = label("version").and_then(|version| version.parse().ok());
            if let (Some(request), Some(version)) = (label("request"), version) {
                *self.0.entry((request.to_owned(), version)).or_default() += count;
            }
        }
    }

    /// The requests since `earlier`.
    pub fn since(&self, earlier: &Self) -> Versions {
        let mut versions = Versions::new();
        for ((request, version), count) in &self.0 {
            if earlier.0.get(&(request.clone(), *version)).is_none_or(|before| before < count) {
                versions.entry(request.clone()).or_default().insert(*version);
            }
        }
        versions
    }
}

async fn metrics(cluster: &Cluster, id: u16) -> Result<String, HarnessError> {
    let page = admin_page(&cluster.admin_endpoint(id), "/metrics").await;
    page.map_err(HarnessError::io(format!("read the metrics of node {id}")))
}

/// Returns the body with which a node's admin listener responds to `path`.
pub async fn admin_page(at: &NodeAddress, path: &str) -> std::io::Result<String> {
    Ok(Http::at(at).get(path).await?.body)
}

/// Returns the value of one sample at an admin listener. `name` includes the labels, if the metric has any.
pub async fn metric(at: &NodeAddress, name: &str) -> Result<u64, String> {
    let page = admin_page(at, "/metrics").await.map_err(|error| error.to_string())?;
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    value.ok_or_else(|| format!("{at} has no {name}"))
}

/// The labels and the value of a line, if it is a sample of `name`.
fn sample<'a>(line: &'a str, name: &str) -> Option<(&'a str, u64)> {
    let rest = line.strip_prefix(name)?;
    let (labels, value) = rest.rsplit_once(' ')?;
    Some((labels, value.parse().ok()?))
}

fn counter(page: &str, name: &str) -> Option<u64> {
    page.lines().find_map(|line| sample(line, name)).map(|(_, value)| value)
}

/// Adds the requests of another part of a run.
pub fn add(versions: &mut Versions, more: Versions) {
    for (request, more) in more {
        versions.entry(request).or_default().extend(more);
    }
}

/// Why the record is not what a run shows.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The record cannot be read or written.
    #[error("{}: {source}", .path.display())]
    Io {
        /// The record.
        path: PathBuf,
        source: std::io::Error,
    },
    /// A line is not `CLIENT API VERSION...`.
    #[error("line {number} of the record is not CLIENT API VERSION...: {line}")]
    Line {
        /// From 1.
        number: usize,
        line: String,
    },
    /// The record has no line for the client.
    #[error("the record has no requests of {client}; run the test with {RECORD}=1")]
    Unknown { client: String },
    /// The record has requests that did not occur in this run.
    #[error("{client} has not sent all requests of its record:{missing}")]
    NotSeen {
        client: String,
        /// APIs and versions.
        missing: String,
    },
}

/// The requests of each client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record(BTreeMap<String, Versions>);

impl Record {
    pub fn path() -> PathBuf {
        workspace().join("tests/requests.txt")
    }

    /// Compares the requests of `client` with the record, or writes the record.
    pub fn check(client: &str, seen: &Versions) -> Result<(), RecordError> {
        let path = Self::path();
        let io = |source| RecordError::Io { path: path.clone(), source };
        #[expect(clippy::disallowed_methods, reason = "a developer requests a new record")]
        let records = std::env::var(RECORD).is_ok_and(|value| value == "1");
        let mut file = File::options().read(true).write(records).open(&path).map_err(io)?;
        if records {
            file.lock().map_err(io)?;
        }
        let mut text = String::new();
        file.read_to_string(&mut text).map_err(io)?;
        let mut record = Self::parse(&text)?;
        if !records {
            return record.compare(client, seen);
        }
        record.0.insert(client.to_owned(), seen.clone());
        file.rewind().and_then(|()| file.set_len(0)).map_err(io)?;
        file.write_all(record.to_string().as_bytes()).map_err(io)
    }

    fn compare(&self, client: &str, seen: &Versions) -> Result<(), RecordError> {
        let unknown = || RecordError::Unknown { client: client.to_owned() };
        let recorded = self.0.get(client).filter(|recorded| !recorded.is_empty()).ok_or_else(unknown)?;
        let mut missing = String::new();
        for (request, versions) in recorded {
            let seen = seen.get(request).cloned().unwrap_or_default();
            for version in versions.difference(&seen) {
                missing += &format!(" {request} {version}");
            }
        }
        let not_seen = |missing| RecordError::NotSeen { client: client.to_owned(), missing };
        if missing.is_empty() { Ok(()) } else { Err(not_seen(missing)) }
    }

    fn parse(text: &str) -> Result<Self, RecordError> {
        let mut record = Self::default();
        for (line, number) in text.lines().zip(1..) {
            let parsed = parse_line(line).filter(|(_, _, versions)| !versions.is_empty());
            let (client, request, versions) =
                parsed.ok_or_else(|| RecordError::Line { number, line: line.to_owned() })?;
            record.0.entry(client.to_owned()).or_default().insert(request.to_owned(), versions);
        }
        Ok(record)
    }
}

fn parse_line(line: &str) -> Option<(&str, &str, BTreeSet<i16>)> {
    let mut words = line.split(' ');
    let (client, request) = (words.next()?, words.next()?);
    if client.is_empty() || request.is_empty() {
        return None;
    }
    Some((client, request, words.map(str::parse).collect::<Result<_, _>>().ok()?))
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (client, recorded) in &self.0 {
            for (request, versions) in recorded {
                write!(f, "{client} {request}")?;
                versions.iter().try_for_each(|version| write!(f, " {version}"))?;
                writeln!(f)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "# TYPE klamm_front_requests counter\n\
         klamm_front_requests_total{request=\"Fetch\",version=\"4\"} 2\n\
         klamm_front_requests_total{request=\"Fetch\",version=\"18\"} 1\n\
         klamm_front_requests_received_total 3\n";

    fn versions(of: &[(&str, &[i16])]) -> Versions {
        of.iter().map(|(name, versions)| ((*name).to_owned(), versions.iter().copied().collect())).collect()
    }

    #[test]
    fn the_counts_of_all_nodes_are_added() {
        let mut before = Requests::default();
        before.add(PAGE);
        let mut after = before.clone();
        assert_eq!(after.since(&before), Versions::new());
        after.add("klamm_front_requests_total{request=\"Fetch\",version=\"4\"} 1\n");
        assert_eq!(after.since(&before), versions(&[("Fetch", &[4])]));
        assert_eq!(after.since(&Requests::default()), versions(&[("Fetch", &[4, 18])]));
        assert_eq!(counter(PAGE, "klamm_front_requests_received_total"), Some(3));
        assert_eq!(counter(PAGE, "klamm_front_responses_sent_total"), None);
    }

    #[test]
    fn what_a_run_did_not_show_is_found() {
        let record = Record::parse("java Fetch 4 18\njava Produce 13\nkcat Fetch 16\n").unwrap();
        let missing = |client: &str, seen: &[(&str, &[i16])]| {
            record.compare(client, &versions(seen)).map_err(|error| error.to_string())
        };
        missing("java", &[("Fetch", &[4, 5, 18]), ("Produce", &[13]), ("Metadata", &[1])]).unwrap();
        let fault = missing("java", &[("Fetch", &[4, 17])]).unwrap_err();
        assert!(fault.ends_with(": Fetch 18 Produce 13"), "{fault}");
        missing("franz-go", &[("Fetch", &[18])]).unwrap_err();
    }

    #[test]
    fn a_record_is_read_as_it_is_written() {
        let text = "java Fetch 4 18\njava Produce 13\nkcat Fetch 16\n";
        assert_eq!(Record::parse(text).unwrap().to_string(), text);
        for wrong in ["java\n", "java Fetch\n", "java Fetch 1 x\n", "\n", "java  1\n"] {
            assert!(matches!(Record::parse(wrong), Err(RecordError::Line { number: 1, .. })), "{wrong}");
        }
    }
}
