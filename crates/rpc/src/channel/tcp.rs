//! Opens TCP connections to other nodes.

use std::io;
use std::os::fd::AsFd as _;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tower_service::Service;

/// How long sent bytes may go without an acknowledgement on a short link (`TCP_USER_TIMEOUT`, see `tcp(7)`). The other
/// host's kernel acknowledges them even if the process is paused or the link is slow, so this only ends connections whose
/// packets vanish, for example in a firewall that has forgotten them. It allows for two retransmissions.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_millis(800);
/// The most time that is added for a long link.
const LONG_LINK_EXTRA_MAX: Duration = Duration::from_secs(2);

/// Opens the connections of one channel.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TcpConnector {
    pub(crate) connect_timeout: Duration,
}

impl TcpConnector {
    pub(crate) async fn connect(self, target: Uri) -> io::Result<TcpStream> {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(self.connect_timeout));
        let begin = Instant::now();
        let connected = tokio::time::timeout(self.connect_timeout, connector.call(target)).await?;
        let socket = connected.map_err(io::Error::other)?.into_inner();
        let timeout = UNACKNOWLEDGED_TIMEOUT + (begin.elapsed() * 3).min(LONG_LINK_EXTRA_MAX);
        klamm_os::set_unacknowledged_timeout(socket.as_fd(), timeout)?;
        Ok(socket)
    }
}

impl Service<Uri> for TcpConnector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        let connector = *self;
        Box::pin(async move { connector.connect(target).await.map(TokioIo::new) })
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_ends_soon_if_nothing_is_acknowledged() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
        let socket = TcpConnector { connect_timeout: Duration::from_secs(30) }.connect(target).await.unwrap();
        assert!((800..=2_800).contains(&rustix::net::sockopt::tcp_user_timeout(&socket).unwrap()));
    }
}
