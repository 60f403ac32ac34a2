//! The credentials of hosts in a cluster with certificates: the authority, an API token, and join
//! tokens.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use orch::auth::client::{self, Authorities};
use orch::auth::secret::JoinSecret;
use orch::auth::shared_secret::SecretFile;
use orch::auth::store;
use orch::model::access::MemberRole;
use rustls::ClientConfig;
use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;

use super::kernel::{EPOCH, with_context};

/// See the module; clones share the join tokens.
#[derive(Debug, Clone)]
pub struct ClusterCredentials {
    /// Trusts only the first authority, like a client whose `ca.pem` is never replaced.
    pub tls: Arc<ClientConfig>,
    /// The secret of an API token.
    pub token: String,
    /// In a declared cluster, agents use this instead of a join token.
    pub agent_secret: Option<SecretFile>,
    joins: Arc<Mutex<BTreeMap<MemberRole, JoinSecret>>>,
}

/// The clock of clients, which has no skew.
#[derive(Debug)]
struct VirtualTime;

impl TimeProvider for VirtualTime {
    fn current_time(&self) -> Option<UnixTime> {
        let now = Duration::from_millis(EPOCH) + with_context(|scene| scene.now);
        Some(UnixTime::since_unix_epoch(now))
    }
}

impl ClusterCredentials {
    /// The administrator's credentials on a server with this data directory.
    pub fn on_server(dir: &Path) -> Self {
        let local = store::local(dir).unwrap();
        let authorities = Authorities::parse(&std::fs::read(local.authorities).unwrap()).unwrap();
        let mut tls = client::api_config(Some(&authorities)).unwrap();
        tls.time_provider = Arc::new(VirtualTime);
        tls.resumption = rustls::client::Resumption::disabled();
        Self { tls: Arc::new(tls), token: local.secret, agent_secret: None, joins: Arc::default() }
    }

    /// The same with another API token.
    pub fn with(&self, token: &str) -> Self {
        Self { token: token.to_owned(), ..self.clone() }
    }

    /// The newest join token of a role.
    pub fn join_token(&self, role: MemberRole) -> JoinSecret {
        self.joins.lock().unwrap()[&role].clone()
    }

    /// Replaces the join token of a role.
    pub fn set_join_token(&self, role: MemberRole, token: JoinSecret) {
        self.joins.lock().unwrap().insert(role, token);
    }
}
