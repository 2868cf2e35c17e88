//! A long link between programs that share one network namespace.

use std::io::{self, Read as _, Write as _};
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Namespace, router};
use crate::tools;

/// A TUN device that delays each packet to the local address [`Self::FAR`]. It changes no address, since nodes would
/// detect that as NAT. Its threads run until the process ends.
#[derive(Debug)]
pub struct DelayLine {
    round_trip: Arc<Mutex<Duration>>,
}

impl DelayLine {
    pub const FAR: &str = "10.77.1.2";

    pub fn new(_: &Namespace) -> io::Result<Self> {
        let mut input = router::open_tun("delay")?;
        let mut output = input.try_clone()?;
        let ip = tools::administration("ip").map_err(io::Error::other)?;
        for arguments in [
            &format!("address add {}/32 dev delay", Self::FAR),
            "link set dev delay up qlen 10000",
            &format!("route add {} dev delay table 100", Self::FAR),
            // Packets that programs send take that route before the kernel finds the address to be local.
            &format!("rule add pref 10 iif lo to {} lookup 100", Self::FAR),
            "rule add pref 20 lookup local",
            "rule del pref 0",
        ] {
            let result = Command::new(&ip).args(arguments.split(' ')).output()?;
            if !result.status.success() {
                return Err(io::Error::other(format!("ip {arguments}: {result:?}")));
            }
        }
        std::fs::write("/proc/sys/net/ipv4/conf/delay/accept_local", "1")?;
        let line = Self { round_trip: Arc::default() };
        let round_trip = Arc::clone(&line.round_trip);
        let (delayed, due) = mpsc::channel();
        thread::spawn(move || {
            let mut packet = [0; 2_048];
            while let Ok(len) = input.read(&mut packet) {
                if packet[0] >> 4 == 4 {
                    drop(delayed.send((packet[..len].to_vec(), Instant::now() + *round_trip.lock() / 2)));
                }
            }
        });
        thread::spawn(move || {
            for (packet, at) in due {
                thread::sleep(at - Instant::now());
                // TCP sends a lost packet again.
                drop(output.write(&packet));
            }
        });
        Ok(line)
    }

    pub fn set_round_trip(&self, time: Duration) {
        *self.round_trip.lock() = time;
    }
}
