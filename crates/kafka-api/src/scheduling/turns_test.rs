//! These tests count turns under a paused clock, which only the work of clients advances.

use std::pin::pin;
use std::sync::atomic::AtomicUsize;

use futures_util::FutureExt as _;
use tokio::sync::mpsc;
use tokio::task::{JoinSet, yield_now};

use super::*;
use crate::scheduling::accounts::{Accounts, ClientName};
use crate::scheduling::codec_threads::CodecThreads;
use crate::scheduling::logins::Logins;

const CROWD: usize = 300;

#[derive(Clone)]
struct Bed {
    turns: Arc<Turns>,
    accounts: Arc<Accounts>,
    /// The number of long turns so far.
    worked: Arc<AtomicUsize>,
}

impl Bed {
    fn new() -> Self {
        Self { turns: Turns::new(1), accounts: Arc::default(), worked: Arc::default() }
    }

    async fn serve(&self, login: Option<Login>, work: impl Future<Output = ()> + Send) {
        let client = Client::new(&self.accounts, "CLIENTS".into(), CodecThreads::new(1));
        self.turns.run(&client, login, pin!(work)).await;
    }

    /// Occupies the thread for half a time slice, and ends the turn.
    async fn work(&self) {
        self.worked.fetch_add(1, Ordering::Relaxed);
        let _ = tokio::time::advance(SLICE / 2).now_or_never();
        yield_now().await;
    }

    fn worked(&self) -> usize {
        self.worked.load(Ordering::Relaxed)
    }

    async fn pass(&self, turns: usize) {
        let end = self.worked() + turns;
        while self.worked() < end {
            yield_now().await;
        }
    }

    /// Starts connections that always have work, and waits until all of them are in the queue.
    async fn crowd(&self) -> JoinSet<()> {
        let mut crowd = JoinSet::new();
        for bed in vec![self.clone(); CROWD] {
            crowd.spawn(async move {
                let work = async {
                    loop {
                        bed.work().await;
                    }
                };
                bed.serve(None, work).await;
            });
        }
        self.pass(3 * CROWD).await;
        crowd
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_of_the_broker_waits_for_few_turns_of_a_crowd() {
    let bed = Bed::new();
    let _crowd = bed.crowd().await;
    for _ in 0..20 {
        let before = bed.worked();
        let own = bed.clone();
        let waited = tokio::spawn(async move { own.worked() }).await.unwrap() - before;
        assert!(waited <= 4, "{waited}");
        bed.pass(7).await;
    }
    assert!(bed.turns.wait_time() > SLICE * 1_000);
}

#[tokio::test(start_paused = true)]
async fn a_quiet_client_waits_for_few_turns_of_a_crowd_with_its_names() {
    let bed = Bed::new();
    let _crowd = bed.crowd().await;
    let (requests, mut incoming) = mpsc::channel::<oneshot::Sender<usize>>(1);
    let quiet = bed.clone();
    tokio::spawn(async move {
        let work = async {
            while let Some(response) = incoming.recv().await {
                response.send(quiet.worked()).unwrap();
            }
        };
        quiet.serve(None, work).await;
    });
    for _ in 0..10 {
        bed.pass(CROWD).await;
        let before = bed.worked();
        let (response, responded) = oneshot::channel();
        requests.try_send(response).unwrap();
        let waited = responded.await.unwrap() - before;
        assert!(waited <= 6, "{waited}");
    }
}

#[tokio::test(start_paused = true)]
async fn logins_that_begin_finish_before_many_others_begin() {
    let bed = Bed::new();
    let logins = Arc::new(Logins::new(1));
    let mut storm = JoinSet::new();
    for (bed, logins) in vec![(bed, logins); CROWD] {
        storm.spawn(async move {
            let login = logins.begin(&"CLIENTS".into()).await;
            let before = bed.worked();
            let steps = async {
                for _ in 0..5 {
                    bed.work().await;
                }
            };
            bed.serve(Some(login), steps).await;
            bed.worked() - before
        });
    }
    let longest = storm.join_all().await.into_iter().max().unwrap();
    assert!(longest <= 60, "a login lasted for {longest} of {} turns", 5 * CROWD);
}

#[tokio::test(start_paused = true)]
async fn a_storm_of_new_connections_does_not_starve_an_established_one() {
    let bed = Bed::new();
    let connect = |bed: Bed, client_id: &'static str, turns: usize| async move {
        let client = Client::new(&bed.accounts, "CLIENTS".into(), CodecThreads::new(1));
        let name =
            ClientName { listener: "CLIENTS".into(), user: Some("u".into()), client_id: client_id.into() };
        let work = async {
            client.set_name(&bed.accounts, name);
            for _ in 0..turns {
                bed.work().await;
            }
        };
        bed.turns.run(&client, None, pin!(work)).await;
        bed.worked()
    };
    let established = tokio::spawn(connect(bed.clone(), "steady", 20));
    bed.pass(2).await;
    let storm: JoinSet<_> = (0..CROWD).map(|_| connect(bed.clone(), "impatient", 1)).collect();
    let all_turns = established.await.unwrap();
    assert!(all_turns < CROWD / 2, "its 20 turns ended after {all_turns}");
    storm.join_all().await;
}

#[tokio::test(start_paused = true)]
async fn tasks_that_are_aborted_leave_no_turn_taken() {
    let bed = Bed::new();
    bed.crowd().await.shutdown().await;
    let state = bed.turns.state.lock();
    assert_eq!((state.waiting.len(), state.granted, state.yielding), (0, 0, 0));
}
