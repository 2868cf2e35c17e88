//! Why a group has rebalanced, and whether one client keeps causing that.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use crate::Timestamp;

/// A client is named once it has disturbed its group this often within [`STORM_WINDOW_MS`].
const STORM_COUNT_MIN: usize = 3;
/// Long enough for three cycles of the default `max.poll.interval.ms`.
const STORM_WINDOW_MS: i64 = 30 * 60_000;
/// A storm is over after twice its longest pause, and not before this time.
const STORM_CALM_MS_MIN: i64 = 60_000;

macro_rules! causes {
    ($($cause:ident = $name:literal, $text:literal;)+) => {
        /// What has started or prolonged a rebalance.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum RebalanceCause {
            $($cause,)+
        }

        impl RebalanceCause {
            /// The stable name, for logs and tools.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$cause => $name,)+ }
            }

            /// A name that this release does not know is [`Self::Other`].
            pub fn from_name(name: &str) -> Self {
                match name {
                    $($name => Self::$cause,)+
                    _ => Self::Other,
                }
            }

            /// A clause that follows the member, if there is one.
            const fn text(self) -> &'static str {
                match self { $(Self::$cause => $text,)+ }
            }
        }
    };
}

causes! {
    Joined = "joined", "joined";
    Left = "left", "left: it was closed, or has exceeded its max.poll.interval.ms";
    SessionTimeout = "session-timeout", "sent no heartbeat within its session timeout";
    RebalanceTimeout = "rebalance-timeout", "did not finish a rebalance within its max.poll.interval.ms";
    Rejoined = "rejoined", "asked for a new assignment, or changed its subscription";
    TopicsChanged = "topics-changed", "the subscribed topics or the group's settings changed";
    Undelete = "undelete", "a topic was undeleted";
    GroupFull = "group-full", "was removed because the group is over its size limit";
    NewCoordinator = "new-coordinator", "a new coordinator found the group too large, or without a leader";
    Other = "other", "caused a rebalance";
}

impl RebalanceCause {
    fn is_dropout(self) -> bool {
        matches!(self, Self::Left | Self::SessionTimeout | Self::RebalanceTimeout)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RebalanceMember {
    pub id: String,
    pub client_id: String,
    pub host: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rebalance {
    pub at: Timestamp,
    pub cause: RebalanceCause,
    pub member: Option<RebalanceMember>,
    /// The client's own explanation (KIP-800).
    pub reason: Option<String>,
}

impl fmt::Display for Rebalance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(RebalanceMember { id, client_id, host }) = &self.member {
            write!(f, "member {id} (client.id={client_id}, from {host}) ")?;
        }
        match (self.cause, &self.reason) {
            (RebalanceCause::Left, Some(reason)) => write!(f, "left: {reason}"),
            (cause, Some(reason)) => write!(f, "{}: {reason}", cause.text()),
            (cause, None) => f.write_str(cause.text()),
        }
    }
}

/// The last rebalances of a group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RebalanceHistory {
    /// The newest first.
    pub recent: Vec<Arc<Rebalance>>,
}

/// A client that keeps disturbing its group: a client id on one host, since member ids change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RebalanceStorm<'a> {
    pub member: &'a RebalanceMember,
    pub count: usize,
    pub since: Timestamp,
}

impl RebalanceHistory {
    const LEN_MAX: usize = 100;

    pub fn push(&mut self, rebalance: Arc<Rebalance>) {
        self.recent.truncate(Self::LEN_MAX - 1);
        self.recent.reserve_exact(1);
        self.recent.insert(0, rebalance);
    }

    /// The client that has disturbed the group most often, if it keeps doing so.
    ///
    /// A dropout counts if the member has joined since the client's last one, so stopping or replacing all its members
    /// counts once. A rejoin counts from the third in a row, since a cooperative rebalance ends with one.
    pub fn worst_client(&self, now: Timestamp) -> Option<RebalanceStorm<'_>> {
        let mut clients = BTreeMap::<_, (BTreeSet<&str>, Vec<Timestamp>, &RebalanceMember)>::new();
        let mut rejoins = 0;
        for one in self.recent.iter().rev().filter(|one| now.millis_since(one.at) < STORM_WINDOW_MS) {
            rejoins = if one.cause == RebalanceCause::Rejoined { rejoins + 1 } else { 0 };
            let Some(member) = &one.member else { continue };
            let (joined, times, last) = clients.entry((&member.client_id, &member.host)).or_insert((
                BTreeSet::new(),
                Vec::new(),
                member,
            ));
            if one.cause == RebalanceCause::Joined {
                joined.insert(&member.id);
            } else if rejoins > 2
                || (one.cause.is_dropout() && (times.is_empty() || joined.contains(&*member.id)))
            {
                joined.clear();
                times.push(one.at);
                *last = member;
            }
        }
        let storms = clients.into_values().filter_map(|(_, times, member)| {
            let pause_ms = times.windows(2).map(|pair| pair[1].millis_since(pair[0])).max()?;
            let lasts = now.millis_since(*times.last()?) < STORM_CALM_MS_MIN.max(2 * pause_ms);
            let storm = RebalanceStorm { member, count: times.len(), since: *times.first()? };
            (lasts && storm.count >= STORM_COUNT_MIN).then_some(storm)
        });
        storms.max_by_key(|storm| storm.count)
    }

    /// A sentence about [the worst client](Self::worst_client).
    pub fn storm(&self, now: Timestamp) -> Option<String> {
        let RebalanceStorm { member, count, .. } = self.worst_client(now)?;
        Some(format!(
            "client.id={} from {} keeps causing rebalances: at least {count} recently, last as member {}",
            member.client_id, member.host, member.id
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An event every `pause_s` seconds: `+a1` is the join of member `a1` on host `a`, `-a1` its dropout and `=a1` its
    /// rejoin. Returns the worst host `later_s` seconds after the last event.
    fn worst(events: &str, pause_s: i64, later_s: i64) -> Option<(String, usize)> {
        let mut history = RebalanceHistory::default();
        let mut at = Timestamp(0);
        for event in events.split_whitespace() {
            at = at.plus_millis(pause_s * 1_000);
            let cause = match &event[..1] {
                "+" => RebalanceCause::Joined,
                "-" => RebalanceCause::SessionTimeout,
                _ => RebalanceCause::Rejoined,
            };
            let member =
                RebalanceMember { id: event[1..].into(), client_id: "app".into(), host: event[1..2].into() };
            history.push(Arc::new(Rebalance { at, cause, member: Some(member), reason: None }));
        }
        let storm = history.worst_client(at.plus_millis(later_s * 1_000))?;
        Some((storm.member.host.clone(), storm.count))
    }

    #[test]
    fn a_client_that_keeps_disturbing_its_group_is_named_until_it_calms_down() {
        for events in
            ["+b1 -b1 -a1 +a2 -a2 +a3 -a3", "+a2 -a1 +a3 -a2 +a4 -a3 +a5 -a4 +a6 -a5", "=a1 =a1 =a1 =a1 =a1"]
        {
            assert_eq!(worst(events, 5, 59), Some(("a".into(), 3)), "{events}");
            assert_eq!(worst(events, 5, 60), None);
        }
        assert_eq!(worst("-a1 +a2 -a2 +a3 -a3", 150, 599), Some(("a".into(), 3)));
    }

    #[test]
    fn a_deployment_is_no_storm() {
        for events in [
            "+a1 +a2 +a3 -a1 +a4 -a2 +a5 -a3 +a6",
            "-a1 -a2 -a3 +a4 +a5 +a6 -a4 -a5 -a6",
            "+b1 =a1 +c1 =a1 +d1 =a1 +e1 =a1 +f1 =a1",
        ] {
            assert_eq!(worst(events, 5, 0), None, "{events}");
        }
    }

    #[test]
    fn only_the_newest_are_kept() {
        assert_eq!(worst(&"+a1 -a1 ".repeat(500), 1, 0), Some(("a".into(), 50)));
    }
}
