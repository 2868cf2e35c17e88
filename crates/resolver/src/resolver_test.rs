use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::name::{FRESH, PATIENCE};

const SECOND: Duration = Duration::from_secs(1);
const QUICK: Duration = Duration::from_millis(2);
const SLOW: Duration = Duration::from_secs(5);
const UNKNOWN: &str = "failed to lookup address information: Name or service not known";
const DOWN: &str = "failed to lookup address information: Temporary failure in name resolution";

/// The last bytes of the addresses, or an error.
type Response = Result<&'static [u8], &'static str>;

struct Dns {
    resolver: Resolver,
    response: Arc<Mutex<(Duration, Response)>>,
    lookups: Arc<Mutex<usize>>,
}

fn address(last: u8, port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, last], port))
}

impl Dns {
    fn new(delay: Duration, response: Response) -> Self {
        let response = Arc::new(Mutex::new((delay, response)));
        let lookups = Arc::new(Mutex::new(0));
        let next = Arc::clone(&response);
        let count = Arc::clone(&lookups);
        let resolver = Resolver::new(move |lookup| {
            *count.lock() += 1;
            let (delay, response) = *next.lock();
            let found = response.map(|found| found.iter().map(|last| address(*last, 0)).collect());
            tokio::spawn(async move {
                sleep(delay).await;
                lookup.finish(found.map_err(io::Error::other));
            });
        });
        Self { resolver, response, lookups }
    }

    /// The name was at address 1, and now DNS responds like this.
    async fn changed_to(delay: Duration, response: Response) -> Self {
        let dns = Self::new(QUICK, Ok(&[1]));
        dns.resolve().await.unwrap();
        dns.change(delay, response).await;
        dns
    }

    async fn change(&self, delay: Duration, response: Response) {
        *self.response.lock() = (delay, response);
        sleep(FRESH).await;
    }

    async fn resolve(&self) -> io::Result<Addresses> {
        self.resolver.resolve("node", 9092).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_outlives_the_callers_that_share_it() {
    let dns = Dns::new(SLOW, Ok(&[2, 1]));
    for _ in 0..4 {
        timeout(SECOND, dns.resolve()).await.unwrap_err();
    }
    assert_eq!(*dns.lookups.lock(), 1);
    sleep(SLOW).await;
    let found = timeout(SECOND, dns.resolve()).await.unwrap().unwrap();
    assert_eq!(found.sockets, [address(2, 9092), address(1, 9092)]);
}

#[tokio::test(start_paused = true)]
async fn with_quick_dns_an_old_address_is_not_used() {
    let dns = Dns::changed_to(QUICK, Ok(&[2])).await;
    let found = dns.resolve().await.unwrap();
    assert_eq!((found.are_current(), found.sockets), (true, vec![address(2, 9092)]));
    dns.change(QUICK, Err(UNKNOWN)).await;
    assert_eq!(dns.resolve().await.unwrap_err().to_string(), UNKNOWN);
    dns.change(QUICK, Ok(&[3])).await;
    assert_eq!(dns.resolve().await.unwrap().sockets, [address(3, 9092)]);
}

#[tokio::test(start_paused = true)]
async fn with_slow_or_failing_dns_the_last_addresses_are_used() {
    for (delay, response) in [(SLOW, Ok(&[1][..])), (SLOW, Err(DOWN)), (QUICK, Err(DOWN))] {
        let dns = Dns::changed_to(delay, response).await;
        assert!(!dns.resolve().await.unwrap().are_current());
        for _ in 0..100 {
            let begin = Instant::now();
            assert_eq!(dns.resolve().await.unwrap().sockets, [address(1, 9092)]);
            assert!(begin.elapsed() <= PATIENCE);
            sleep(SECOND / 10).await;
        }
        assert!(*dns.lookups.lock() <= if delay == SLOW { 3 } else { 41 });
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_answer_decides_whether_an_old_address_was_right() {
    for (response, is_outdated) in [(Ok(&[2, 1][..]), false), (Ok(&[2]), true), (Err(UNKNOWN), true)] {
        let dns = Dns::changed_to(QUICK, Err(DOWN)).await;
        let connection = dns.resolve().await.unwrap().unconfirmed(address(1, 9092)).unwrap();
        dns.change(SLOW, response).await;
        assert!(!connection.is_outdated());
        sleep(SLOW + SECOND).await;
        assert_eq!(connection.is_outdated(), is_outdated);
        dns.change(QUICK, Ok(&[3])).await;
        dns.resolve().await.unwrap();
        assert_eq!(connection.is_outdated(), is_outdated);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refresh_reports_trouble_only_for_a_name_with_addresses() {
    for (delay, response, trouble) in [
        (SECOND / 2, Ok(&[1][..]), None),
        (SLOW, Ok(&[1]), Some(Trouble::Slow(SLOW))),
        (QUICK, Err(DOWN), Some(Trouble::Failing(DOWN.to_owned()))),
        (SLOW, Err(UNKNOWN), None),
    ] {
        assert_eq!(Dns::changed_to(delay, response).await.resolver.refresh("node").await, trouble);
    }
    assert_eq!(Dns::new(SLOW, Err(DOWN)).resolver.refresh("node").await, None);
}

#[tokio::test(start_paused = true)]
async fn the_oldest_name_is_dropped_but_no_running_lookup() {
    let dns = Dns::new(QUICK, Ok(&[1]));
    for number in 0..=NAMES_MAX {
        dns.resolver.refresh(&format!("old{number}")).await;
    }
    assert_eq!(dns.resolver.names.lock().len(), NAMES_MAX);
    assert!(!dns.resolver.names.lock().contains_key("old0"));
    dns.change(SLOW, Ok(&[1])).await;
    for number in 0..NAMES_MAX {
        timeout(QUICK, dns.resolver.resolve(&format!("new{number}"), 1)).await.unwrap_err();
    }
    assert_eq!(dns.resolve().await.unwrap_err().to_string(), "too many DNS lookups are running");
}

#[tokio::test]
async fn a_lookup_that_cannot_start_fails_and_an_ip_address_needs_none() {
    let resolver = Resolver::new(drop);
    assert_eq!(resolver.resolve("node", 1).await.unwrap_err().to_string(), "cannot start a DNS lookup");
    assert_eq!(resolver.resolve("10.0.0.1", 1).await.unwrap().sockets, [address(1, 1)]);
}

#[tokio::test]
async fn the_system_resolves_localhost() {
    let found = Resolver::system().resolve("localhost", 7).await.unwrap();
    assert!(found.sockets.iter().all(|socket| socket.ip().is_loopback() && socket.port() == 7));
}
