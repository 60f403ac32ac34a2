//! Keeps the local copy of all services up to date: streams from one server, and from another when
//! that stream ends.

use std::path::PathBuf;
use std::time::Duration;

use futures::future::BoxFuture;
use orch_env::retry::Backoff;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::error::ServerLinkError;
use super::lookup::{look_up_and_apply, refresh_addresses};
use super::services::Services;
use crate::clock::SharedClock;
use crate::limits::{RPC_MESSAGE_BYTES_MAX, SERVICES_BYTES};
use crate::net::{KeepAlive, MemberClient, SharedNet};
use crate::rpc::v1::FollowRequest;
use crate::rpc::v1::endpoints_client::EndpointsClient;

/// Timeout for connecting to a server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest and longest delay between two attempts.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
/// Internal.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3);
/// Interval of checks whether the connection is still alive.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Time between the last change and the next write of the copy.
const SAVE_DELAY: Duration = Duration::from_secs(10);

/// The servers to follow, and the file that caches their data.
#[derive(Debug, Clone)]
pub struct ServiceSource {
    /// Connections to members of the cluster.
    pub net: SharedNet,
    /// For choosing a server.
    pub clock: SharedClock,
    /// gRPC addresses of servers.
    pub servers: watch::Receiver<Vec<String>>,
    /// Where the copy is saved for the next process.
    pub file: PathBuf,
}

/// Follows the servers until `stop`.
pub fn follow(
    source: ServiceSource,
    services: Services,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    services.set_lost_servers(true);
    Box::pin(async move {
        tokio::select! {
            biased;
            () = follow_servers(&source, &services, &stop) => {}
            () = refresh_addresses(&services) => {}
        }
        save(&source, &services).await;
    })
}

/// One stream after the other, until `stop`.
async fn follow_servers(source: &ServiceSource, services: &Services, stop: &CancellationToken) {
    let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
    let mut save_at: Option<Instant> = None;
    loop {
        let mut servers = source.servers.borrow().clone();
        let known = services.read().servers.clone();
        servers.extend(
            known.into_iter().filter(|server| !servers.contains(server)).collect::<Vec<_>>(),
        );
        let turn = source.clock.random() as usize % servers.len().max(1);
        if let Some(server) = servers.get(turn) {
            let began = Instant::now();
            let ended = tokio::select! {
                ended = follow_server(source, services, server, &mut save_at) => ended,
                () = stop.cancelled() => break,
            };
            services.set_lost_servers(true);
            let why = match ended {
                Ok(()) => "the server ended the stream".to_owned(),
                Err(error) => error.to_string(),
            };
            tracing::debug!(server, why, "services are not followed");
            // There may be no server when this process starts again.
            if save_at.take().is_some() {
                save(source, services).await;
            }
            backoff.reset_after(began.elapsed());
        }
        tokio::select! {
            () = backoff.wait() => {}
            () = stop.cancelled() => break,
        }
    }
}

/// One stream, from connecting to its end. `save_at` is when the copy is written next, if it has changed.
async fn follow_server(
    source: &ServiceSource,
    services: &Services,
    server: &str,
    save_at: &mut Option<Instant>,
) -> Result<(), ServerLinkError> {
    let members = MemberClient::new(&source.net, CONNECT_TIMEOUT)
        .keep_alive(KeepAlive::every(KEEP_ALIVE_INTERVAL));
    let channel = members.connect(server).await?;
    let mut client = EndpointsClient::new(channel)
        .max_decoding_message_size(RPC_MESSAGE_BYTES_MAX.max(4 * SERVICES_BYTES));
    let request = {
        let known = services.read();
        FollowRequest { position: known.position, cluster_id: known.cluster_id }
    };
    let stream = client.follow(request).await?;
    let mut stream = stream.into_inner();
    services.discard_partial();
    loop {
        let due = save_at.unwrap_or_else(|| Instant::now() + SAVE_DELAY);
        tokio::select! {
            message = stream.message() => match message {
                Ok(Some(message)) => {
                    let known = recovery_of(services, message.cluster_id);
                    if message.recovery < known {
                        return Err(ServerLinkError::OldServer);
                    }
                    let is_recovered = message.recovery > known;
                    let changed =
                        !message.services.is_empty() || !message.hosts.is_empty() || message.all;
                    let is_last = !message.more;
                    look_up_and_apply(services, message).await;
                    if is_last {
                        services.set_lost_servers(false);
                    }
                    if is_recovered && is_last {
                        // The next process must not follow an old server either.
                        *save_at = Some(Instant::now());
                    } else if changed && save_at.is_none() {
                        *save_at = Some(Instant::now() + SAVE_DELAY);
                    }
                }
                Ok(None) => return Ok(()),
                Err(status) => return Err(ServerLinkError::Call(status)),
            },
            () = tokio::time::sleep_until(due), if save_at.is_some() => {
                *save_at = None;
                save(source, services).await;
            }
        }
    }
}

/// The number of the last recovery that is known of a cluster; 0: none.
fn recovery_of(services: &Services, cluster_id: u64) -> u64 {
    let known = services.read();
    if known.cluster_id == cluster_id { known.recovery } else { 0 }
}

async fn save(source: &ServiceSource, services: &Services) {
    let services = services.clone();
    let file = source.file.clone();
    let saved = tokio::task::spawn_blocking(move || services.save(&file)).await;
    if let Ok(Err(error)) = saved {
        tracing::warn!(%error, "can't save the copy of all services; a restart may begin without one");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::Env;
    use crate::rpc::v1;

    #[tokio::test]
    async fn names_of_a_saved_copy_are_looked_up_without_a_server() {
        let env = Env::machine();
        let dir = tempfile::tempdir().unwrap();
        let services = Services::default();
        services.apply(v1::Services { leader: "localhost".into(), ..Default::default() });
        let changes = services.subscribe();
        let (_sender, servers) = watch::channel(Vec::new());
        let file = dir.path().join("services");
        let source = ServiceSource { net: env.members, clock: env.clock, servers, file };
        tokio::spawn(follow(source, services.clone(), CancellationToken::new()));
        tokio::time::timeout(Duration::from_secs(60), changes.next()).await.expect("no lookup");
        assert!(!services.read().addresses("localhost").is_empty());
    }
}
