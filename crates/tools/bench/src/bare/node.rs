//! The least work of a node that leads some partitions and follows the others, with many producers and two consumers.
//!
//! One thread takes all that is ready, passes it on with one write for each follower, and stores it with one sync.
//!
//! The first byte of a connection is its role: [`PRODUCER`], `LEADER`, or the number of a consumer. A request is its
//! length and its batches, each behind its own length and with its partition as the base offset. One byte acknowledges
//! a request, and one byte is a fetch.

use std::collections::{BTreeMap, VecDeque};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use anyhow::Context;
use rustix::event::{PollFd, PollFlags, poll};
use tokio::time::Instant;

use super::{BareLog, Inbox, connect, framed, frames};

pub(crate) const CONSUMERS: u8 = 2;
pub(crate) const PRODUCER: u8 = b'P';
const LEADER: u8 = b'L';
const FOLLOWER: u8 = b'F';
/// For a follower to listen, and for a write: two nodes that are overloaded could wait for each other.
const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) fn consumer_of(partition: i64) -> u8 {
    (partition % i64::from(CONSUMERS)) as u8
}

struct Peer {
    role: u8,
    socket: TcpStream,
    inbox: Inbox,
    /// A follower's acknowledgements, a consumer's fetches or a leader's requests that were not acted on yet.
    open: usize,
}

#[derive(Default)]
struct Node {
    peers: BTreeMap<usize, Peer>,
    next_peer: usize,
    /// The requests that wait for the followers, each with its producer.
    waiting: VecDeque<(usize, Vec<u8>)>,
    /// The acknowledged batches that each consumer has yet to fetch.
    unread: BTreeMap<u8, Vec<u8>>,
    to_forward: Vec<u8>,
    to_store: Vec<u8>,
}

/// Serves until the process is killed.
pub(super) fn serve(port: u16, followers: [u16; 2], mut log: BareLog) -> anyhow::Result<()> {
    let listener = TcpListener::bind(("127.0.0.1", port))?;
    let mut node = Node::default();
    let start = Instant::now();
    for port in followers {
        let mut socket = loop {
            match connect(port) {
                Err(_) if start.elapsed() < PATIENCE => std::thread::sleep(Duration::from_millis(10)),
                connected => break connected?,
            }
        };
        socket.write_all(&[LEADER])?;
        node.add(FOLLOWER, socket)?;
    }
    loop {
        let (ready, has_new_peer) = node.wait(&listener)?;
        for id in ready {
            node.read(id);
        }
        node.respond()?;
        node.replicate(&mut log)?;
        if has_new_peer {
            let (mut socket, _) = listener.accept()?;
            let mut role = [0];
            socket.read_exact(&mut role)?;
            node.add(role[0], socket)?;
        }
    }
}

impl Node {
    fn add(&mut self, role: u8, socket: TcpStream) -> anyhow::Result<()> {
        socket.set_nodelay(true)?;
        socket.set_write_timeout(Some(PATIENCE))?;
        self.peers.insert(self.next_peer, Peer { role, socket, inbox: Inbox::new(), open: 0 });
        self.next_peer += 1;
        Ok(())
    }

    /// Returns the peers that have sent something, and whether another one connects.
    fn wait(&self, listener: &TcpListener) -> anyhow::Result<(Vec<usize>, bool)> {
        let mut sockets: Vec<_> =
            self.peers.values().map(|peer| PollFd::new(&peer.socket, PollFlags::IN)).collect();
        sockets.push(PollFd::new(listener, PollFlags::IN));
        poll(&mut sockets, None)?;
        let ready = self.peers.keys().zip(&sockets).filter(|(_, socket)| !socket.revents().is_empty());
        Ok((ready.map(|(id, _)| *id).collect(), sockets.last().is_some_and(|it| !it.revents().is_empty())))
    }

    fn read(&mut self, id: usize) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if !peer.inbox.fill(&mut peer.socket).unwrap_or(false) {
            self.peers.remove(&id);
            return;
        }
        if !matches!(peer.role, PRODUCER | LEADER) {
            peer.open += std::mem::take(&mut peer.inbox.filled);
            return;
        }
        let whole = peer.inbox.whole();
        for request in frames(whole) {
            self.to_store.extend_from_slice(request);
            if peer.role == PRODUCER {
                self.waiting.push_back((id, request.to_vec()));
            } else {
                peer.open += 1;
            }
        }
        if peer.role == PRODUCER {
            self.to_forward.extend_from_slice(whole);
        }
        let len = whole.len();
        peer.inbox.drop_front(len);
    }

    /// Acknowledges and delivers what both followers have. This node has stored it in the round that forwarded it.
    fn respond(&mut self) -> anyhow::Result<()> {
        let followers = self.peers.values().filter(|peer| peer.role == FOLLOWER);
        let replicated = followers.map(|peer| peer.open).min().unwrap_or_default();
        for (producer, request) in self.waiting.drain(..replicated) {
            self.peers.get_mut(&producer).context("a producer has left")?.socket.write_all(&[1])?;
            for batch in frames(&request) {
                let partition = i64::from_be_bytes(*batch.first_chunk::<8>().context("a batch is short")?);
                self.unread.entry(consumer_of(partition)).or_default().extend_from_slice(batch);
            }
        }
        for peer in self.peers.values_mut().filter(|peer| peer.open > 0) {
            if peer.role == FOLLOWER {
                peer.open -= replicated;
            } else if let Some(batches) = self.unread.remove(&peer.role) {
                peer.socket.write_all(&framed(&batches)?)?;
                peer.open = 0;
            }
        }
        Ok(())
    }

    fn replicate(&mut self, log: &mut BareLog) -> anyhow::Result<()> {
        for follower in self.peers.values_mut().filter(|peer| peer.role == FOLLOWER) {
            follower.socket.write_all(&self.to_forward)?;
        }
        self.to_forward.clear();
        log.append(&self.to_store)?;
        self.to_store.clear();
        for leader in self.peers.values_mut().filter(|peer| peer.role == LEADER) {
            let stored = std::mem::take(&mut leader.open);
            leader.socket.write_all(&vec![1; stored])?;
        }
        Ok(())
    }
}
