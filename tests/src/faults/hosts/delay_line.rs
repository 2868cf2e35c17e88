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

/// A TUN device that returns each packet later, with its addresses swapped. So a connection to a port of [`Self::FAR`]
/// reaches that port of [`Self::NEAR`]. Its threads run until the process ends.
#[derive(Debug)]
pub struct DelayLine {
    round_trip: Arc<Mutex<Duration>>,
}

impl DelayLine {
    pub const NEAR: &str = "10.77.1.1";
    pub const FAR: &str = "10.77.1.2";

    pub fn new(_: &Namespace) -> io::Result<Self> {
        let mut input = router::open_tun("delay")?;
        let mut output = input.try_clone()?;
        let ip = tools::administration("ip").map_err(io::Error::other)?;
        for arguments in
            [&format!("address add {}/24 dev delay", Self::NEAR), "link set dev delay up qlen 10000"]
        {
            let result = Command::new(&ip).args(arguments.split(' ')).output()?;
            if !result.status.success() {
                return Err(io::Error::other(format!("ip {arguments}: {result:?}")));
            }
        }
        let line = Self { round_trip: Arc::default() };
        let round_trip = Arc::clone(&line.round_trip);
        let (delayed, due) = mpsc::channel();
        thread::spawn(move || {
            let mut packet = [0; 2_048];
            while let Ok(len) = input.read(&mut packet) {
                if packet[0] >> 4 == 4 {
                    // The checksums of IPv4 and TCP do not depend on the order of the two addresses.
                    packet[12..20].rotate_left(4);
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
