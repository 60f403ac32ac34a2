//! Connects to a server for single calls, beside the agent stream.

use std::time::Duration;

use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::ground::Ground;
use crate::net;

/// A channel to the server at a gRPC address.
pub(super) async fn connect(
    ground: &Ground,
    server: &str,
    timeout: Duration,
) -> Result<Channel, Status> {
    let text = if server.contains("://") { server.to_owned() } else { format!("http://{server}") };
    let unavailable = |error: &dyn std::fmt::Display| Status::unavailable(error.to_string());
    let endpoint = Endpoint::from_shared(text).map_err(|error| unavailable(&error))?;
    net::connected(&ground.members, &endpoint, timeout).await.map_err(|error| unavailable(&error))
}
