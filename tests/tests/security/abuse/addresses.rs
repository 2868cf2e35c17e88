//! `max.connections.per.ip` and its overrides, at the start and changed while the node runs.

use klamm_client::{ConfigOperation, ConfigResource};
use klamm_protocol::messages::ApiVersionsRequest;
use klamm_tests::cluster::wait_for;
use klamm_types::BrokerId;

use crate::security::PATIENCE;
use crate::security::node::Node;
use crate::security::pki::Pki;
use crate::security::socket::Socket;

const LIMIT: &str = "max.connections.per.ip";
const OVERRIDES: &str = "max.connections.per.ip.overrides";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overrides_admit_and_limit_single_addresses() {
    // The administrator's address, 127.0.0.1, is admitted only by its name.
    let node =
        Node::start(Pki::new(), &[(LIMIT, "0"), (OVERRIDES, "localhost:1000, 127.0.0.2:2,::1:1")]).await;
    let mut first = served(&node, 2).await.unwrap();
    let _second = served(&node, 2).await.unwrap();
    assert!(served(&node, 2).await.is_none(), "a third connection");
    assert!(served(&node, 3).await.is_none(), "an address without an override");
    node.wait_for_line(&["127.0.0.3", LIMIT]).await;

    let admin = node.admin();
    let set = async |resource: ConfigResource, name: &str, value: &str| {
        admin.alter_configs(&resource, &[(name.to_owned(), ConfigOperation::Set(value.to_owned()))]).await
    };
    for (value, problem) in [("", "no client could connect"), ("127.0.0.3", "host:number")] {
        let error = set(ConfigResource::AllBrokers, OVERRIDES, value).await.unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }

    set(ConfigResource::AllBrokers, OVERRIDES, "localhost:1000,127.0.0.3:1,127.0.0.5:0").await.unwrap();
    let _third = wait_until_served(&node, 3).await;
    assert!(served(&node, 3).await.is_none());
    assert!(first.try_call(0, &ApiVersionsRequest::default()).await.is_some(), "an open connection stays");

    set(ConfigResource::Broker(BrokerId(1)), LIMIT, "3").await.unwrap();
    let _fourth = wait_until_served(&node, 2).await;
    assert!(served(&node, 2).await.is_none(), "the connections from before the changes count");
    assert!(served(&node, 5).await.is_none(), "an override of 0");
}

/// A connection from 127.0.0.`host`; `None` if the node closes it.
async fn served(node: &Node, host: u8) -> Option<Socket> {
    let mut socket = Socket::open_from(host, &node.endpoint("PLAINTEXT")).await;
    socket.try_call(0, &ApiVersionsRequest::default()).await.map(|_| socket)
}

async fn wait_until_served(node: &Node, host: u8) -> Socket {
    let socket = wait_for("the new limit", PATIENCE, async || {
        served(node, host).await.ok_or_else(|| format!("127.0.0.{host} is refused"))
    });
    socket.await.unwrap()
}
