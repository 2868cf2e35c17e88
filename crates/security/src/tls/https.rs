//! HTTPS that verifies servers as all other connections do: for OAuth issuers and schema registries.

use std::io::{Read as _, Write as _};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::config::ConfigBuilder;
use ureq::tls::{RootCerts, TlsConfig};
use ureq::typestate::AgentScope;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout,
    TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Error};

use super::config::client_config;
use super::crypto::provider;
use super::settings::{Store, TlsError};

/// The servers that an HTTP client trusts. By default, those of public authorities.
#[derive(Clone, Debug, Default)]
pub struct HttpsTrust(Option<Arc<ClientConfig>>);

impl HttpsTrust {
    /// Trusts only what is in the store.
    pub fn from_store(store: &Store) -> Result<Self, TlsError> {
        Ok(Self(Some(client_config(store, None, None, true)?)))
    }

    /// Trusts what a Kafka client with this configuration trusts, and shows the same certificate.
    pub fn from_client_config(config: Arc<ClientConfig>) -> Self {
        Self(Some(config))
    }

    pub fn agent(&self, config: ConfigBuilder<AgentScope>) -> Agent {
        let Some(tls) = self.0.clone() else {
            let public = TlsConfig::builder()
                .root_certs(RootCerts::WebPki)
                .unversioned_rustls_crypto_provider(provider());
            return config.tls_config(public.build()).build().new_agent();
        };
        let connector =
            ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default()).chain(TlsLayer(tls));
        Agent::with_parts(config.build(), connector, DefaultResolver::default())
    }
}

/// In place of the HTTP library's own, which takes a list of roots and no verifier.
#[derive(Debug)]
struct TlsLayer(Arc<ClientConfig>);

impl<In: Transport> Connector<In> for TlsLayer {
    type Out = Either<In, TlsTransport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        inner: Option<In>,
    ) -> Result<Option<Self::Out>, Error> {
        let Some(inner) = inner else { return Ok(None) };
        if !details.needs_tls() {
            return Ok(Some(Either::A(inner)));
        }
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let host = ServerName::try_from(host.to_owned()).map_err(|_| Error::Tls("invalid host name"))?;
        let mut socket = TransportAdapter::new(inner.boxed(), details.current_time.clone());
        socket.set_timeout(details.timeout);
        let mut session = ClientConnection::new(self.0.clone(), host)?;
        session.complete_io(&mut socket)?;
        let buffers =
            LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Either::B(TlsTransport { stream: StreamOwned::new(session, socket), buffers })))
    }
}

#[derive(derive_more::Debug)]
#[debug("TlsTransport")]
struct TlsTransport {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        self.stream.write_all(self.buffers.output().get(..amount).unwrap_or_default())?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let count = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(count);
        Ok(count > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}
