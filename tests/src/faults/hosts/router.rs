//! Carries IP packets between the TUN devices of hosts, and drops or delays those between nodes.
//!
//! The kernel's `netem` and firewall could do the same, but not every kernel has them. The hosts' TCP is the real one.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::c_int;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use klamm_types::SplitMix64;
use parking_lot::Mutex;
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use tokio::time::Instant;

use super::CLIENTS;

pub(super) const TUN_DEVICE: &str = "/dev/net/tun";

/// The two ends of a TCP connection as (host, port), in order.
type Flow = [(u16, u16); 2];
/// A packet, when it is due, and the link that it goes to.
type Delayed = (Vec<u8>, Instant, Arc<File>);

/// Its threads run until the process ends.
#[derive(Clone, Debug)]
pub struct Router {
    state: Arc<Mutex<State>>,
    delayed: mpsc::Sender<Delayed>,
}

#[derive(Debug)]
struct State {
    links: BTreeMap<u16, Arc<File>>,
    /// Pairs of hosts, in order.
    cuts: BTreeSet<[u16; 2]>,
    /// The connections that the firewall has seen opened.
    flows: BTreeSet<Flow>,
    delay: Duration,
    loss_percent: usize,
    chance: SplitMix64,
}

impl Router {
    pub(super) fn new() -> Self {
        let (delayed, due) = mpsc::channel::<Delayed>();
        thread::spawn(move || {
            for (packet, at, link) in due {
                thread::sleep(at.saturating_duration_since(Instant::now()));
                // A link that is not up yet loses the packet.
                drop((&*link).write(&packet));
            }
        });
        let state = State {
            links: BTreeMap::new(),
            cuts: BTreeSet::new(),
            flows: BTreeSet::new(),
            delay: Duration::ZERO,
            loss_percent: 0,
            chance: SplitMix64::new(1),
        };
        Self { state: Arc::new(Mutex::new(state)), delayed }
    }

    /// Makes the device of a host in this namespace, and returns its name.
    pub(super) fn add_link(&self, host: u16) -> io::Result<String> {
        let name = format!("host{host}");
        let link = Arc::new(open_tun(&name)?);
        self.state.lock().links.insert(host, Arc::clone(&link));
        let router = self.clone();
        thread::spawn(move || {
            let mut buffer = [0; 2_048];
            while let Ok(len) = (&*link).read(&mut buffer) {
                router.forward(&buffer[..len]);
            }
        });
        Ok(name)
    }

    /// From now on no packet passes between the two hosts.
    pub fn cut(&self, one: u16, other: u16) {
        self.state.lock().cuts.insert([one.min(other), one.max(other)]);
    }

    /// Ends all cuts.
    pub fn heal(&self) {
        self.state.lock().cuts.clear();
    }

    /// Drops all further packets of the open connections between nodes, as a firewall that has lost its state does.
    pub fn forget_connections(&self) {
        self.state.lock().flows.clear();
    }

    /// Sets the round trip between nodes, and how many packets in each direction are lost.
    pub fn degrade(&self, round_trip: Duration, loss_percent: usize) {
        let mut state = self.state.lock();
        (state.delay, state.loss_percent) = (round_trip / 2, loss_percent);
    }

    fn forward(&self, packet: &[u8]) -> Option<()> {
        let (link, delay) = self.state.lock().route(packet)?;
        match delay.is_zero() {
            true => (&*link).write(packet).ok().map(drop),
            false => self.delayed.send((packet.to_vec(), Instant::now() + delay, link)).ok(),
        }
    }
}

impl State {
    /// Where the packet goes, and after how long; `None` if it is dropped. See RFC 791 and RFC 9293 for the headers.
    fn route(&mut self, packet: &[u8]) -> Option<(Arc<File>, Duration)> {
        const IPV4_WITHOUT_OPTIONS: u8 = 0x45;
        const TCP: u8 = 6;
        const SYN: u8 = 0x02;
        let headers =
            packet.first_chunk::<34>().filter(|it| (it[0], it[9]) == (IPV4_WITHOUT_OPTIONS, TCP))?;
        let end = |host: usize, port: usize| {
            (u16::from(headers[host]), u16::from_be_bytes([headers[port], headers[port + 1]]))
        };
        let from = end(15, 20);
        let to = end(19, 22);
        let link = Arc::clone(self.links.get(&to.0)?);
        if from.0 == CLIENTS || to.0 == CLIENTS {
            return Some((link, Duration::ZERO));
        }
        let flow = [from.min(to), from.max(to)];
        if headers[33] & SYN != 0 {
            self.flows.insert(flow);
        }
        let passes = self.flows.contains(&flow) && !self.cuts.contains(&flow.map(|(host, _)| host));
        (passes && self.chance.index(100) >= self.loss_percent).then_some((link, self.delay))
    }
}

/// See Linux's `Documentation/networking/tuntap.rst` and `linux/if_tun.h`.
#[expect(unsafe_code, reason = "only an ioctl attaches a file to a TUN device")]
pub(super) fn open_tun(name: &str) -> io::Result<File> {
    const TUNSETIFF: Opcode = opcode::write::<c_int>(b'T', 202);
    const IFF_TUN: u16 = 0x0001;
    const IFF_NO_PI: u16 = 0x1000;
    let file = OpenOptions::new().read(true).write(true).open(TUN_DEVICE)?;
    let mut request = [0_u8; 40];
    request[..name.len()].copy_from_slice(name.as_bytes());
    request[16..18].copy_from_slice(&(IFF_TUN | IFF_NO_PI).to_ne_bytes());
    // SAFETY: the call reads and writes one `struct ifreq`, which has at most 40 bytes.
    unsafe { ioctl(&file, Updater::<TUNSETIFF, _>::new(&mut request)) }?;
    Ok(file)
}
