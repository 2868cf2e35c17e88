use std::sync::Arc;

use klamm_pb::controller::v1 as pb;
use klamm_rpc::stubs::controller::v1::admin_client::AdminClient;
use klamm_rpc::stubs::controller::v1::admin_server::{Admin, AdminServer};
use klamm_rpc::{
    Deadline, LinkPeer, NodeAddress, NodeIdentity, RpcError, ServerConfig, TrafficClass, first_bytes, serve,
};
use tokio::net::TcpListener;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::*;
use crate::Sources;

const PATIENCE: Duration = Duration::from_secs(120);
const MODES: [Mode; 4] = [Mode::Off, Mode::Accepted, Mode::Preferred, Mode::Enforced];
const CALLER: BrokerId = BrokerId(2);

struct Service;

#[tonic::async_trait]
impl Admin for Service {
    async fn submit(
        &self,
        request: Request<pb::SubmitRequest>,
    ) -> Result<Response<pb::SubmitResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        NodeIdentity::new("c", BrokerId(1)).admit(peer, message.caller.as_ref())?;
        Ok(Response::new(pb::SubmitResponse::default()))
    }
}

fn links(mode: Mode, secret: &str, node: BrokerId) -> NodeLinks {
    let tls = (mode != Mode::Off).then(|| link_tls(&Secret::new(secret.repeat(32)), node).unwrap());
    NodeLinks { mode, tls, rejections: LogLimiter::new(LOG_INTERVAL) }
}

/// Calls, as [`CALLER`], a node that has the secret `a`.
async fn call(caller: NodeLinks, server: Mode, is_plain_listener: bool) -> Result<(), RpcError> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = NodeAddress::new("127.0.0.1", listener.local_addr().unwrap().port());
    let server = Arc::new(links(server, "a", BrokerId(1)));
    let incoming = TcpListenerStream::new(listener).then(move |socket| {
        let (server, socket) = (server.clone(), socket.unwrap());
        Box::pin(async move {
            let protocol = first_bytes(&socket, PATIENCE).await.ok()?;
            server.accept(socket, protocol, is_plain_listener).await
        })
    });
    let (routes, incoming) =
        (Routes::new(AdminServer::new(Service)), incoming.filter_map(|link| link.map(Ok)));
    tokio::spawn(serve(routes, incoming, std::future::pending(), ServerConfig::default()));
    let mut client = AdminClient::new(caller.channels().channel(&address, TrafficClass::Bulk).unwrap());
    let request =
        pb::SubmitRequest { caller: Some(NodeIdentity::new("c", CALLER).caller()), ..Default::default() };
    Deadline::after(PATIENCE).run(client.submit(request)).await.map(drop)
}

#[tokio::test]
async fn neighbouring_modes_connect_in_both_directions() {
    for pair in MODES.windows(2) {
        for (caller, server) in [(pair[0], pair[1]), (pair[1], pair[0])] {
            assert_eq!(
                call(links(caller, "a", CALLER), server, true).await,
                Ok(()),
                "{caller:?} to {server:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_secured_listener_serves_no_plain_text_in_any_mode() {
    for server in MODES {
        assert!(call(links(Mode::Off, "", CALLER), server, false).await.is_err(), "{server:?}");
    }
    assert_eq!(call(links(Mode::Enforced, "a", CALLER), Mode::Enforced, false).await, Ok(()));
}

#[tokio::test]
async fn a_caller_needs_the_secret_and_its_own_id() {
    assert!(call(links(Mode::Off, "", CALLER), Mode::Enforced, true).await.is_err());
    let stranger = call(links(Mode::Enforced, "b", CALLER), Mode::Enforced, true).await;
    assert!(matches!(stranger, Err(RpcError::Unreachable { .. })), "{stranger:?}");
    let error = call(links(Mode::Enforced, "a", BrokerId(3)), Mode::Enforced, true).await.unwrap_err();
    assert!(error.to_string().contains("node 3 cannot call as node 2"), "{error}");
}

#[test]
fn settings_with_which_nodes_could_not_connect_are_rejected() {
    let read = |more: &str| {
        let node = "process.roles=broker,controller node.id=1 controller.quorum.voters=1@h:2 listeners=B://:1,C://:2 \
                    controller.listener.names=C listener.security.protocol.map=B:SASL_SSL,C:PLAINTEXT";
        let overrides = node.split(' ').chain(more.split_whitespace()).map(str::to_owned).collect();
        let loaded = Sources { overrides, ..Sources::default() }.load().unwrap();
        NodeLinks::read(&loaded, &NodeConfig::new(&loaded).unwrap())
    };
    assert_eq!(read("").unwrap().mode, Mode::Off);
    for (more, problem) in [
        ("controller.quorum.voters=1@h:2,2@i:2", "listener B, which demands TLS or a login"),
        ("listener.security.protocol.map=B:SSL,C:SSL", "listener C, which demands TLS or a login"),
        ("klamm.node.tls=enforced", "klamm.node.tls needs it"),
        ("klamm.node.secret.file=/dev/null", "32 or more random characters"),
    ] {
        let error = read(more).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}
