//! Calls to a host name whose lookups end only when the test says so.

use std::net::SocketAddr;

use klamm_resolver::{Lookup, Resolver};
use klamm_rpc::ChannelConfig;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::*;

struct Caller {
    pool: ChannelPool,
    address: NodeAddress,
    lookups: UnboundedReceiver<Lookup>,
}

impl Caller {
    fn new(node: &Node) -> Self {
        let (started, lookups) = unbounded_channel();
        let resolver = Resolver::new(move |lookup| drop(started.send(lookup)));
        let pool = ChannelPool::new(ChannelConfig { resolver, ..ChannelConfig::default() });
        Self { pool, address: NodeAddress::new("node.invalid", node.address.port), lookups }
    }

    async fn call(&self) -> Result<(), RpcError> {
        let channel = self.pool.channel(&self.address, TrafficClass::Control).unwrap();
        let caller = Some(NodeIdentity::new("ours", BrokerId(2)).caller());
        let request = pb::AlterPartitionRequest { caller, ..Default::default() };
        Deadline::after(PATIENCE).run(PartitionControlClient::new(channel).alter_partition(request)).await?;
        Ok(())
    }

    /// Opens new connections until one of them starts a lookup. That connection stays in the pool.
    async fn reconnect_during_lookup(&mut self) -> Lookup {
        loop {
            self.pool.forget(&self.address, TrafficClass::Control);
            self.call().await.unwrap();
            if let Ok(lookup) = self.lookups.try_recv() {
                return lookup;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

fn answer(lookup: Lookup, last_bytes: &[u8]) {
    lookup.finish(Ok(last_bytes.iter().map(|last| SocketAddr::from(([127, 0, 0, *last], 0))).collect()));
}

#[tokio::test]
async fn a_slow_lookup_delays_only_the_first_connection_and_a_wrong_address_is_left() {
    let node = Node::start().await;
    let mut caller = Caller::new(&node);
    let reason = "the DNS lookup has not finished".to_owned();
    assert_eq!(caller.call().await, Err(RpcError::Unreachable { reason }));
    // Nothing listens at the first address.
    answer(caller.lookups.try_recv().unwrap(), &[2, 1]);
    caller.call().await.unwrap();

    let lookup = caller.reconnect_during_lookup().await;
    let connections = node.connections.load(Ordering::Relaxed);
    answer(lookup, &[1]);
    caller.call().await.unwrap();
    assert_eq!(node.connections.load(Ordering::Relaxed), connections);

    answer(caller.reconnect_during_lookup().await, &[2]);
    assert!(matches!(caller.call().await, Err(RpcError::Unreachable { .. })));
}
