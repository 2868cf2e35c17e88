//! Addresses that stay free while their node is down.
//!
//! While a node is down, the system may give its ephemeral port to another socket. These ports are below the
//! ephemeral range.

use std::net::TcpListener;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};

use klamm_rpc::NodeAddress;

const HOST: &str = "127.0.0.1";
const FIRST: u16 = 10_000;
const END: u16 = 12_000;
/// The ports of one test process.
const BLOCK: u16 = 250;

/// The first port of this process's block. While it is bound, other processes take another block.
static BLOCK_GUARD: LazyLock<TcpListener> = LazyLock::new(|| {
    let mut firsts = (FIRST..END).step_by(usize::from(BLOCK));
    firsts.find_map(|port| TcpListener::bind((HOST, port)).ok()).expect("a block of ports is free")
});
static USED: AtomicU16 = AtomicU16::new(1);

/// An address that no other node of these tests gets.
pub(crate) fn free_address() -> NodeAddress {
    loop {
        let used = USED.fetch_add(1, Ordering::Relaxed);
        assert!(used < BLOCK, "the tests need more than {BLOCK} ports");
        let port = BLOCK_GUARD.local_addr().unwrap().port() + used;
        if TcpListener::bind((HOST, port)).is_ok() {
            return NodeAddress::new(HOST, port);
        }
    }
}
