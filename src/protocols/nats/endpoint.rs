//! What the connections of one server share.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

use crate::access;
use crate::control::ConsensusReader;
use crate::link::Link;
use crate::model::name::ProjectName;
use crate::push_index::{PushConsumers, PushIndex};
use crate::router::{RouteOutcome, Router};
use crate::rpc::v1::NatsMessage;
use crate::rpc::v1::nats_update::Change;
use crate::state::State;

/// The NATS endpoint of one server.
#[derive(Debug)]
pub(crate) struct NatsEndpoint {
    pub(crate) consensus: ConsensusReader,
    pub(crate) addr: SocketAddr,
    /// `host:port` at which clients reach this server.
    pub(crate) client_addr: String,
    pub(crate) stop: CancellationToken,
    router: Mutex<Router>,
    push_index: Mutex<PushIndex>,
}

impl NatsEndpoint {
    pub(crate) fn new(
        consensus: &ConsensusReader,
        addr: SocketAddr,
        stop: &CancellationToken,
    ) -> Self {
        let api_addr = consensus.me().api_addr;
        let client_addr = match api_addr.rsplit_once(':') {
            Some((host, _)) if addr.ip().is_unspecified() => format!("{host}:{}", addr.port()),
            _ => addr.to_string(),
        };
        Self {
            consensus: consensus.clone(),
            addr,
            client_addr,
            stop: stop.clone(),
            router: Mutex::default(),
            push_index: Mutex::default(),
        }
    }

    pub(crate) fn router(&self) -> MutexGuard<'_, Router> {
        self.router.lock()
    }

    pub(crate) fn state(&self) -> Arc<State> {
        self.consensus.views().borrow().state.clone()
    }

    pub(crate) fn push_consumers(&self, project: &ProjectName) -> Arc<PushConsumers> {
        self.push_index.lock().of(self.state().topics(), project)
    }

    /// Routes a message of a client, except to the connection `skip`.
    pub(crate) fn publish(&self, message: &NatsMessage, skip: Option<u64>) -> RouteOutcome {
        self.router().route(message, skip, &|project, subject| self.is_granted(project, subject))
    }

    pub(crate) fn receive(&self, link: &Arc<Link>, change: Change) {
        self.router().receive(link, change, &|project, subject| self.is_granted(project, subject));
    }

    fn is_granted(&self, project: &ProjectName, qualified: &str) -> bool {
        access::may_receive(&self.state(), project, qualified)
    }
}
