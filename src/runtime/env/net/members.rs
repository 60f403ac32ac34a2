//! gRPC connections to other members of the cluster.

use std::error::Error as _;
use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tonic::Status;
use tonic::codegen::http::Uri;
use tonic::transport::{self, Channel, Endpoint};

use super::{Connection, SharedNet};
use crate::root_cause;

/// Opens gRPC channels to members, at addresses given as `host:port`. TLS is part of the network:
/// see [`Env::members`](crate::Env::members).
#[derive(Debug, Clone)]
pub struct MemberClient {
    net: SharedNet,
    connect_timeout: Duration,
    request_timeout: Option<Duration>,
    keep_alive: Option<KeepAlive>,
    window_bytes: Option<u32>,
}

/// HTTP/2 pings, which find a member that is gone while a stream is open.
#[derive(Debug, Clone, Copy)]
pub struct KeepAlive {
    pub interval: Duration,
    /// The connection is closed if a ping is not answered within this time.
    pub timeout: Duration,
    /// Whether pings are also sent without an open call.
    pub while_idle: bool,
}

impl KeepAlive {
    /// Pings during calls; each has to be answered before the next is due.
    pub const fn every(interval: Duration) -> Self {
        Self { interval, timeout: interval, while_idle: false }
    }
}

/// Why there is no channel to a member.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("{address:?} is not a valid address: {error}")]
    Address { address: String, error: transport::Error },
    /// Its certificate or ours is not accepted; another attempt would not help.
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Unreachable(String),
}

impl From<DialError> for Status {
    fn from(error: DialError) -> Self {
        Self::unavailable(error.to_string())
    }
}

impl MemberClient {
    pub fn new(net: &SharedNet, connect_timeout: Duration) -> Self {
        let net = net.clone();
        Self { net, connect_timeout, request_timeout: None, keep_alive: None, window_bytes: None }
    }

    /// Limits the time until the response to a call begins.
    #[must_use]
    pub fn request_timeout(self, timeout: Duration) -> Self {
        Self { request_timeout: Some(timeout), ..self }
    }

    #[must_use]
    pub fn keep_alive(self, keep_alive: KeepAlive) -> Self {
        Self { keep_alive: Some(keep_alive), ..self }
    }

    /// Sets the HTTP/2 flow control windows of the connection and of each stream.
    #[must_use]
    pub fn window_bytes(self, bytes: u32) -> Self {
        Self { window_bytes: Some(bytes), ..self }
    }

    /// A channel that connects on first use, and again when needed.
    ///
    /// # Errors
    /// The address is not valid.
    pub fn lazy(&self, address: &str) -> Result<Channel, DialError> {
        Ok(self.endpoint(address)?.connect_with_connector_lazy(self.connector()))
    }

    /// A channel that is connected already.
    ///
    /// # Errors
    /// See [`DialError`].
    pub async fn connect(&self, address: &str) -> Result<Channel, DialError> {
        let connected = self.endpoint(address)?.connect_with_connector(self.connector()).await;
        connected.map_err(|error| {
            let denied = std::iter::successors(error.source(), |&cause| cause.source())
                .filter_map(|cause| cause.downcast_ref::<io::Error>())
                .find(|cause| cause.kind() == io::ErrorKind::PermissionDenied);
            match denied {
                Some(cause) => DialError::Denied(cause.to_string()),
                None => DialError::Unreachable(root_cause(&error)),
            }
        })
    }

    fn endpoint(&self, address: &str) -> Result<Endpoint, DialError> {
        let scheme = if address.contains("://") { "" } else { "http://" };
        let mut endpoint = Endpoint::from_shared(format!("{scheme}{address}"))
            .map_err(|error| DialError::Address { address: address.to_owned(), error })?
            .initial_stream_window_size(self.window_bytes)
            .initial_connection_window_size(self.window_bytes);
        if let Some(timeout) = self.request_timeout {
            endpoint = endpoint.timeout(timeout);
        }
        if let Some(KeepAlive { interval, timeout, while_idle }) = self.keep_alive {
            endpoint = endpoint
                .http2_keep_alive_interval(interval)
                .keep_alive_timeout(timeout)
                .keep_alive_while_idle(while_idle);
        }
        Ok(endpoint)
    }

    fn connector(
        &self,
    ) -> impl tower::Service<
        Uri,
        Response = TokioIo<Connection>,
        Error = io::Error,
        Future = Connecting,
    > + Send
    + Clone
    + use<> {
        let net = self.net.clone();
        let timeout = self.connect_timeout;
        tower::service_fn(move |uri: Uri| -> Connecting {
            let address = uri.authority().map(ToString::to_string).unwrap_or_default();
            let connecting = net.connect(address, timeout);
            Box::pin(async move { connecting.await.map(TokioIo::new) })
        })
    }
}

type Connecting = BoxFuture<'static, io::Result<TokioIo<Connection>>>;
