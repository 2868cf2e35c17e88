//! Ports for nodes that are restarted on the same ports.
//!
//! They are below the range that the system uses for outgoing connections. Otherwise another node's connection could
//! take the port of a killed node.

use std::io;
use std::net::TcpListener;

use parking_lot::Mutex;

use crate::cluster::HarnessError;

const FIRST: u16 = 20_000;
const END: u16 = 32_000;

/// How many ports a process claims at a time. Others that run at the same time search elsewhere.
const BLOCK: u16 = 400;

static CLAIMED: Mutex<Claimed> = Mutex::new(Claimed { claims: Vec::new(), next: 0, end: 0 });

/// The ports that this process may give out.
struct Claimed {
    /// The first port of each claimed block. As long as it is bound, no other process claims the block.
    claims: Vec<TcpListener>,
    /// The rest of the last block.
    next: u16,
    end: u16,
}

impl Claimed {
    fn next(&mut self) -> Result<u16, HarnessError> {
        loop {
            if self.next == self.end {
                self.claim()?;
            }
            self.next += 1;
            let port = self.next - 1;
            if is_free(port) {
                return Ok(port);
            }
        }
    }

    fn claim(&mut self) -> Result<(), HarnessError> {
        for first in (FIRST..END).step_by(usize::from(BLOCK)) {
            if let Ok(claim) = TcpListener::bind(("127.0.0.1", first)) {
                self.claims.push(claim);
                (self.next, self.end) = (first + 1, first + BLOCK);
                return Ok(());
            }
        }
        Err(HarnessError::io("find free ports")(io::ErrorKind::AddrInUse.into()))
    }
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}

/// Finds this many free ports on loopback that no other caller gets, in this process or in one that runs beside it.
pub fn free(count: usize) -> Result<Vec<u16>, HarnessError> {
    let mut claimed = CLAIMED.lock();
    (0..count).map(|_| claimed.next()).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ports_are_free_and_distinct() {
        let ports: BTreeSet<u16> = (0..3).flat_map(|_| free(3).unwrap()).collect();
        assert_eq!(ports.len(), 9);
        assert!(ports.iter().all(|port| (FIRST..END).contains(port)));
    }
}
