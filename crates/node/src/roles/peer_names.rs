//! Looks up the names of the other nodes in the background, so that a failover finds their addresses although DNS is
//! slow. It also raises the alarm about that.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_resolver::{Resolver, Trouble};
use klamm_types::{Alarm, AlarmCode, NodeAddress};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::tasks;
use crate::watchdog::Watched;

const ROUND_PAUSE: Duration = Duration::from_secs(5);
/// The names take turns, so that a node of a large cluster sends no more queries than one of a small cluster.
const NAMES_PER_ROUND: usize = 4;

/// Clones share the alarm.
#[derive(Clone, Default, Debug)]
pub(crate) struct PeerNames {
    alarm: Arc<Mutex<Option<Alarm>>>,
}

impl PeerNames {
    /// Refreshes the names of the configured `controllers`, and of the nodes that the running roles know.
    pub(crate) fn start(controllers: Vec<NodeAddress>, roles: watch::Receiver<Watched>) -> Self {
        let peers = move || {
            let roles = roles.borrow().clone();
            let voters = roles.controller.iter().flat_map(|controller| controller.other_voters());
            let brokers = roles.broker.iter().flat_map(|broker| broker.other_brokers());
            controllers.iter().cloned().chain(voters).chain(brokers).collect()
        };
        let names = Self::default();
        tasks::spawn(Box::pin(names.clone().refresh(Resolver::system().clone(), peers)));
        names
    }

    pub(crate) fn alarm(&self) -> Option<Alarm> {
        self.alarm.lock().clone()
    }

    /// Never completes.
    async fn refresh(self, resolver: Resolver, peers: impl Fn() -> Vec<NodeAddress>) {
        let mut turn = 0;
        let mut had_trouble = false;
        loop {
            let hosts: BTreeSet<_> = peers().into_iter().map(|peer| peer.host).collect();
            let count = NAMES_PER_ROUND.min(hosts.len());
            let due: Vec<_> = hosts.iter().cycle().skip(turn).take(count).collect();
            turn = (turn + count) % hosts.len().max(1);
            let lookups: Vec<_> = due.iter().map(|host| resolver.refresh(host)).collect();
            let troubles = join_all(lookups).await;
            let found = due.iter().zip(troubles).find_map(|(host, trouble)| Some(alarm(host, &trouble?)));
            let has_trouble = found.is_some();
            // One lost packet makes one lookup slow.
            self.set(found.filter(|_| had_trouble));
            had_trouble = has_trouble;
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    fn set(&self, alarm: Option<Alarm>) {
        let before = std::mem::replace(&mut *self.alarm.lock(), alarm.clone());
        match (before, alarm) {
            (None, Some(alarm)) => tracing::warn!("{}", alarm.message),
            (Some(_), None) => tracing::info!("DNS lookups are quick again"),
            _ => {}
        }
    }
}

fn alarm(host: &str, trouble: &Trouble) -> Alarm {
    let what = match trouble {
        Trouble::Slow(took) => format!("takes {:.1} s", took.as_secs_f64()),
        Trouble::Failing(error) => format!("fails ({error})"),
    };
    let message = format!("the DNS lookup of {host} {what}; connections use its last IP address");
    Alarm::new(AlarmCode::DnsSlow, message)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_names_take_turns_and_two_slow_rounds_raise_the_alarm() {
        let delay = Arc::new(Mutex::new(Duration::from_secs(3)));
        let asked = Arc::new(Mutex::new(String::new()));
        let next = Arc::clone(&delay);
        let hosts = Arc::clone(&asked);
        let resolver = Resolver::new(move |lookup| {
            hosts.lock().push_str(lookup.host());
            let delay = *next.lock();
            tokio::spawn(async move {
                sleep(delay).await;
                lookup.finish(Ok(vec![SocketAddr::from(([10, 0, 0, 1], 0))]));
            });
        });
        let names = PeerNames::default();
        let peers = || NodeAddress::parse_list("a:1,a:2,b:1,c:1,d:1,e:1,f:1").unwrap();
        tokio::spawn(names.clone().refresh(resolver, peers));
        sleep(Duration::from_secs(4)).await;
        assert_eq!(names.alarm(), None);
        sleep(Duration::from_secs(8)).await;
        assert_eq!(*asked.lock(), "abcdefab");
        assert!(names.alarm().unwrap().message.starts_with("the DNS lookup of e takes 3.0 s"));
        *delay.lock() = Duration::ZERO;
        sleep(ROUND_PAUSE).await;
        assert_eq!(names.alarm(), None);
    }
}
