//! The administrator of a cluster with certificates: creates and revokes API tokens, and rotates
//! join tokens and the authority, during the storm.
//!
//! What must hold: a server that has applied the revocation of a token refuses it, also after a
//! restart or a snapshot; a rotated join token admits no member; and no server answers a request
//! without a token.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use orch::auth::authority::MemberKey;
use orch::auth::join;
use orch::auth::secret::JoinSecret;
use orch::env::Env;
use orch::model::access::{MemberId, MemberRole};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::access::ClusterCredentials;
use super::cluster::{API, Cluster, RPC, StartCounts, server_addr};
use super::http::{self, Client};
use super::kernel::HostId;
use super::random::{below, between};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a task of the administrator, without faults.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(90);
/// Clients know the first authority, and verify no chain that is much longer.
const ROTATIONS: u64 = 3;
/// A request that the role `viewer` may make. It needs no leader.
const PROBE: (&str, &str) = ("GET", "/v1/nodes?consistency=stale");

/// What must have happened at least once in any larger number of seeds.
pub const EXPECTED: [&str; 7] = [
    "authorities rotated",
    "clusters with certificates",
    "join tokens rotated",
    "revoked tokens refused",
    "rotated join tokens refused",
    "tokens accepted",
    "tokens revoked",
];

/// See the module.
pub struct Administrator {
    host: HostId,
    calm: Arc<AtomicBool>,
    counts: Arc<Mutex<Option<BTreeMap<&'static str, u64>>>>,
}

/// Creates the join tokens, and returns the credentials of all clients: those of the first server
/// become invalid when it is replaced.
pub fn first_tokens(
    cluster: &mut Cluster,
    host: HostId,
    own: ClusterCredentials,
) -> ClusterCredentials {
    let client = Client::new(cluster.kernel.env(host).net, Some(own.clone()));
    let made = Arc::new(Mutex::new(None));
    let result = made.clone();
    cluster.kernel.start(host, async move {
        for role in [MemberRole::Server, MemberRole::Agent] {
            own.set_join_token(role, join_token(&client, 1, role).await);
        }
        let (_, secret) = api_token(&client, 1, "admin").await;
        *result.lock().unwrap() = Some(own.with(&secret));
    });
    cluster.until("the first tokens", COMPLETION_TIMEOUT, |_| made.lock().unwrap().is_some());
    cluster.kernel.end(host, false);
    made.lock().unwrap().take().unwrap()
}

impl Administrator {
    /// Starts the administrator, if the cluster has certificates.
    pub fn begin(cluster: &mut Cluster) -> Option<Self> {
        let access = cluster.access.clone()?;
        let host = cluster.kernel.host("admin", [10, 0, 9, 2]);
        let this = Self { host, calm: Arc::default(), counts: Arc::default() };
        let work = AdminTask {
            client: cluster.client(host),
            env: cluster.kernel.env(host),
            access,
            lives: cluster.start_counts.clone(),
            revoked: Vec::new(),
            counts: BTreeMap::from([("clusters with certificates", 1)]),
        };
        let calm = this.calm.clone();
        let counts = this.counts.clone();
        cluster.kernel.start(host, async move {
            let done = work.run(&calm).await;
            *counts.lock().unwrap() = Some(done);
        });
        Some(this)
    }

    /// Waits until every server has refused every revoked token; returns the event counts.
    pub fn end(self, cluster: &mut Cluster) -> BTreeMap<&'static str, u64> {
        self.calm.store(true, Ordering::Relaxed);
        cluster.until("the administrator", COMPLETION_TIMEOUT, |_| {
            self.counts.lock().unwrap().is_some()
        });
        cluster.kernel.end(self.host, false);
        self.counts.lock().unwrap().take().unwrap()
    }
}

struct AdminTask {
    client: Client,
    env: Env,
    access: ClusterCredentials,
    lives: StartCounts,
    /// Names and secrets.
    revoked: Vec<(String, String)>,
    counts: BTreeMap<&'static str, u64>,
}

impl AdminTask {
    async fn run(mut self, calm: &AtomicBool) -> BTreeMap<&'static str, u64> {
        let servers = self.lives.servers();
        let mut rotations = 0;
        while !calm.load(Ordering::Relaxed) {
            sleep(between(100, 2000)).await;
            match below(10) {
                0 if rotations < ROTATIONS => {
                    rotations += 1;
                    let rotate = ("POST", "/v1/authorities/rotate");
                    request_once(&self.client, servers, rotate, &json!({})).await;
                    self.count("authorities rotated");
                }
                1 => self.rotate_join_token().await,
                2..5 => self.create_and_revoke().await,
                _ if self.revoked.is_empty() => {}
                _ => {
                    let token = below(self.revoked.len() as u64) as usize;
                    self.check_refused(token, below(servers as u64) as usize).await;
                }
            }
        }
        for token in 0..self.revoked.len() {
            for server in 0..servers {
                while !self.check_refused(token, server).await {
                    sleep(between(50, 250)).await;
                }
            }
        }
        self.counts
    }

    fn count(&mut self, what: &'static str) {
        tracing::info!("-- {what}");
        *self.counts.entry(what).or_default() += 1;
    }

    /// The status with which a server answers this secret, on the connection of all other requests.
    async fn probe(&self, secret: &str, server: usize) -> Option<u16> {
        let addr = server_addr(server, API);
        let asked =
            http::exchange(Some(secret), "", &self.client, addr, PROBE, &[], REQUEST_TIMEOUT).await;
        asked.ok().map(|answer| answer.status)
    }

    async fn create_and_revoke(&mut self) {
        let servers = self.lives.servers();
        let (name, secret) = api_token(&self.client, servers, "viewer").await;
        let server = below(servers as u64) as usize;
        let anonymous = self.probe("", server).await;
        assert!(anonymous.is_none_or(|status| status >= 400), "s{} needs no token", server + 1);
        if self.probe(&secret, server).await == Some(200) {
            self.count("tokens accepted");
        }
        request_once(
            &self.client,
            servers,
            ("DELETE", &format!("/v1/tokens/{name}")),
            &Value::Null,
        )
        .await;
        self.count("tokens revoked");
        self.revoked.push((name, secret));
        self.check_refused(self.revoked.len() - 1, server).await;
    }

    /// Whether the server's answer was conclusive.
    async fn check_refused(&mut self, token: usize, server: usize) -> bool {
        let life = self.lives.of(server);
        let addr = server_addr(server, API);
        // After a linearizable read it has applied the revocation.
        let read = http::send(&self.client, addr, ("GET", "/v1/nodes"), &[], REQUEST_TIMEOUT).await;
        if !read.is_ok_and(|answer| answer.status == 200) {
            return false;
        }
        let (name, secret) = &self.revoked[token];
        let status = self.probe(secret, server).await;
        // After a restart it may be further back in the log.
        let Some(status) = status.filter(|_| self.lives.of(server) == life) else { return false };
        // Without a leader, it can't tell a revoked token from a new one.
        if status == 503 {
            return false;
        }
        assert_eq!(status, 401, "s{} does not refuse the revoked token {name}", server + 1);
        self.count("revoked tokens refused");
        true
    }

    async fn rotate_join_token(&mut self) {
        let role = if below(2) == 0 { MemberRole::Server } else { MemberRole::Agent };
        let servers = self.lives.servers();
        let old = self.access.join_token(role);
        self.access.set_join_token(role, join_token(&self.client, servers, role).await);
        self.count("join tokens rotated");
        let member = MemberId { role, name: "late".to_owned() };
        let key = MemberKey::generate();
        let addrs = [server_addr(below(servers as u64) as usize, RPC).to_string()];
        let Env { net, clock, .. } = &self.env;
        let key = key.unwrap();
        if let Ok(joined) =
            timeout(REQUEST_TIMEOUT, join::admit(net, &addrs, &old, &member, &key, clock)).await
        {
            assert!(joined.is_err(), "a join token admits {member} after its rotation");
            self.count("rotated join tokens refused");
        }
    }
}

/// Executes a request exactly once, however late a duplicate arrives. Returns the answer; none if
/// it had a secret and was lost.
pub async fn request_once(
    client: &Client,
    servers: usize,
    request: (&str, &str),
    body: &Value,
) -> Option<Value> {
    let key = format!("admin-{:016x}", orch::clock::random());
    let body = if body.is_null() { Vec::new() } else { serde_json::to_vec(body).unwrap() };
    loop {
        let addr = server_addr(below(servers as u64) as usize, API);
        match http::send_with_key(Some(&key), client, addr, request, &body, REQUEST_TIMEOUT).await {
            Ok(answer) if answer.status < 300 => {
                return Some(serde_json::from_slice(&answer.body).unwrap_or_default());
            }
            Ok(answer) if answer.status < 500 && answer.status != 429 => {
                tracing::info!(?request, text = %String::from_utf8_lossy(&answer.body), "refused");
                assert!([404, 409, 422].contains(&answer.status), "{request:?}: {answer:?}");
                return None;
            }
            _ => sleep(between(50, 250)).await,
        }
    }
}

/// A new API token: its name and its secret.
async fn api_token(client: &Client, servers: usize, role: &str) -> (String, String) {
    loop {
        let name = format!("{role}-{:016x}", orch::clock::random());
        let body = json!({ "name": name, "role": role });
        if let Some(made) = request_once(client, servers, ("POST", "/v1/tokens"), &body).await {
            return (name, made["secret"].as_str().unwrap().to_owned());
        }
    }
}

/// A new join token, which invalidates the others of its role.
async fn join_token(client: &Client, servers: usize, role: MemberRole) -> JoinSecret {
    // Cluster time may follow a clock that is hours ahead.
    let body = json!({ "role": role.to_string(), "ttl": "7d", "rotate": true });
    loop {
        if let Some(made) = request_once(client, servers, ("POST", "/v1/join-tokens"), &body).await
        {
            return made["token"].as_str().unwrap().parse().unwrap();
        }
    }
}
