//! Ports for nodes that are restarted on the same ports.
//!
//! They are below the range that the system uses for outgoing connections. Otherwise another node's connection could
//! take the port of a killed node.

use std::io;
use std::net::TcpListener;
use std::ops::Range;

use parking_lot::Mutex;

use crate::error::HarnessError;

const FIRST: u16 = 20_000;
const END: u16 = 32_000;

/// How many ports a process takes at a time. Others that run at the same time search elsewhere.
const BLOCK: u16 = 400;

/// For `klamm dev`. With the ports that it derives from them, they stay below [`FIRST`].
const DEV_PORTS: Range<u16> = 17_000..18_000;
const DEV_BLOCK: u16 = 20;

static TAKEN: Mutex<TakenPorts> = Mutex::new(TakenPorts { guards: Vec::new(), next: 0, end: 0 });

/// The ports that this process may give out.
struct TakenPorts {
    /// The first port of each taken block. As long as it is bound, no other process takes the block.
    guards: Vec<TcpListener>,
    /// The rest of the last block.
    next: u16,
    end: u16,
}

impl TakenPorts {
    fn next(&mut self) -> Result<u16, HarnessError> {
        loop {
            if self.next == self.end {
                let first = self.take_block(FIRST..END, BLOCK)?;
                self.next = first + 1;
                self.end = first + BLOCK;
            }
            self.next += 1;
            let port = self.next - 1;
            if is_free(port) {
                return Ok(port);
            }
        }
    }

    /// Takes a block of `size` ports in `range`, and returns its first port.
    fn take_block(&mut self, range: Range<u16>, size: u16) -> Result<u16, HarnessError> {
        for first in range.step_by(usize::from(size)) {
            if let Ok(guard) = TcpListener::bind(("127.0.0.1", first)) {
                self.guards.push(guard);
                return Ok(first);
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
    let mut taken = TAKEN.lock();
    (0..count).map(|_| taken.next()).collect()
}

/// As [`free`], for a pattern such as `let [client, admin] = ...`.
pub fn free_array<const N: usize>() -> Result<[u16; N], HarnessError> {
    let free = free(N)?;
    Ok(std::array::from_fn(|index| free[index]))
}

/// A `--port` for `klamm dev`, which takes several ports from there, and the same 1000 and 2000 higher, and 1011 lower.
pub fn for_dev() -> Result<u16, HarnessError> {
    Ok(TAKEN.lock().take_block(DEV_PORTS, DEV_BLOCK)? + 1)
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
