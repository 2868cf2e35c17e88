//! A connection without TLS that sends anything.

use std::net::{Ipv4Addr, SocketAddr};

use bytes::Bytes;
use klamm_client::NodeAddress;
use klamm_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use klamm_protocol::{
    ApiKey, ApiMessage, ApiRequest, Budget, Reader, RequestHead, Writer, decode_response_header,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::security::PATIENCE;

pub(crate) struct Socket(pub(crate) TcpStream);

fn frame(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

fn request_frame(key: ApiKey, version: i16, body: &[u8]) -> Vec<u8> {
    let mut head = Writer::new();
    RequestHead { key, version, correlation_id: 7, client_id: None }.encode(&mut head).unwrap();
    frame(&[&head.finish().unwrap().into_bytes().unwrap(), body].concat())
}

/// A request with its header and length.
pub(crate) fn encoded<R: ApiRequest>(version: i16, request: &R) -> Vec<u8> {
    let mut body = Writer::new();
    request.encode_into(version, &mut body).unwrap();
    request_frame(R::KEY, version, &body.finish().unwrap().into_bytes().unwrap())
}

impl Socket {
    pub(crate) async fn open(to: &NodeAddress) -> Self {
        Self(TcpStream::connect((to.host.as_str(), to.port)).await.unwrap())
    }

    /// Connects from the loopback address 127.0.0.`host`, which the node takes for another machine.
    pub(crate) async fn open_from(host: u8, to: &NodeAddress) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((Ipv4Addr::new(127, 0, 0, host), 0).into()).unwrap();
        Self(socket.connect(SocketAddr::new(to.host.parse().unwrap(), to.port)).await.unwrap())
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) {
        // The node may close the connection before it has read everything.
        drop(self.0.write_all(bytes).await);
    }

    pub(crate) async fn write_frame(&mut self, bytes: &[u8]) {
        self.write(&frame(bytes)).await;
    }

    pub(crate) async fn send(&mut self, key: ApiKey, version: i16, body: &[u8]) {
        self.write(&request_frame(key, version, body)).await;
    }

    /// The next frame; `None` if the node has closed the connection.
    pub(crate) async fn read_frame(&mut self) -> Option<Bytes> {
        let mut frame = vec![0; timeout(PATIENCE, self.0.read_u32()).await.unwrap().ok()? as usize];
        self.0.read_exact(&mut frame).await.unwrap();
        Some(frame.into())
    }

    /// The next response; `None` if the node has closed the connection.
    pub(crate) async fn response<R: ApiRequest>(&mut self, version: i16) -> Option<R::Response> {
        let frame = self.read_frame().await?;
        let mut reader = Reader::shared(&frame, Budget::for_response(frame.len()));
        decode_response_header(R::KEY, version, &mut reader).unwrap();
        Some(R::Response::decode_whole(version, reader).unwrap())
    }

    pub(crate) async fn try_call<R: ApiRequest>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        self.write(&encoded(version, request)).await;
        self.response::<R>(version).await
    }

    pub(crate) async fn call<R: ApiRequest>(&mut self, version: i16, request: &R) -> R::Response {
        self.try_call(version, request).await.unwrap()
    }

    pub(crate) async fn handshake(&mut self, version: i16, mechanism: &str) -> i16 {
        self.call(version, &SaslHandshakeRequest { mechanism: mechanism.to_owned() }).await.error_code
    }

    pub(crate) async fn authenticate(&mut self, message: &[u8]) -> SaslAuthenticateResponse {
        self.call(1, &SaslAuthenticateRequest { auth_bytes: Bytes::copy_from_slice(message) }).await
    }

    /// Logs in by PLAIN, and returns the error code; `None` if the node closes the connection instead.
    pub(crate) async fn try_plain(&mut self, user: &str, password: &str) -> Option<i16> {
        self.try_call(1, &SaslHandshakeRequest { mechanism: "PLAIN".to_owned() }).await?;
        let auth_bytes = format!("\0{user}\0{password}").into();
        Some(self.try_call(1, &SaslAuthenticateRequest { auth_bytes }).await?.error_code)
    }

    /// Waits until the node has closed the connection, and returns what it has sent before.
    pub(crate) async fn rest(mut self, case: &str) -> Vec<u8> {
        let mut rest = Vec::new();
        // A reset closes it as well.
        drop(
            timeout(PATIENCE, self.0.read_to_end(&mut rest))
                .await
                .unwrap_or_else(|_| panic!("{case}: still open")),
        );
        rest
    }

    pub(crate) async fn assert_closed(self, case: &str) {
        assert!(self.rest(case).await.is_empty(), "{case} is answered");
    }
}
