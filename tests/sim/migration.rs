//! On some seeds ZooKeeper's clients come from an ensemble: an operator has it followed from the
//! beginning, through the storm. At some time its clients are kept away, the copy has to come to
//! the same transaction, and is given up, or they go on here with their sessions. What `orch zk
//! migrate` does in `cli/zk/cutover` is done here in the same order, over REST.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use orch::jute::txn::epoch_start;
use orch::state::znodes::imported_password;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::chance::{below, between};
use super::cluster::{API, Cluster, server_addr};
use super::ensemble::{Ensemble, SERVERS, kept_session, server_ip};
use super::http::{self, Client};
use super::kernel::HostId;
use super::lesson::{CLIENTS, LEARNERS};

/// For one answer.
const LIMIT: Duration = Duration::from_secs(5);
/// Between two looks.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// What was sent and not answered in time has come by then, or never will.
const LATE: Duration = Duration::from_secs(10);
/// For a comparison.
const COMPARED: Duration = Duration::from_secs(20);
/// How long clients are kept away at a time.
const CLOSED: Duration = Duration::from_secs(8);
/// Signs of life at the copy's own transaction that say that nothing more is on its way.
const HEARD_AFTER: u64 = 2;
/// What the ensemble's clients have at least to find their way here.
const GRACE: Duration = Duration::from_secs(50);

/// What came of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    GivenUp,
    /// The ensemble's last transaction.
    CutOver(i64),
}

/// A session that began elsewhere.
#[derive(Debug, Clone)]
pub struct Past {
    /// Its id.
    pub id: i64,
    /// What proves it.
    pub password: Vec<u8>,
    /// The newest transaction that its client has seen.
    pub zxid: i64,
    /// What the client says that it has seen: the beginning of an epoch, perhaps, in which nothing
    /// was written.
    pub says: i64,
    /// It does not end before that much time has passed, beside its own time-out.
    pub grace: Duration,
}

/// A migration, if there is one on this seed.
pub struct Migration(Option<Going>);

struct Going {
    mover: Mover,
    hosts: [HostId; 2],
    is_calm: Arc<AtomicBool>,
    ending: Arc<OnceLock<Ending>>,
}

/// Where ZooKeeper's clients wait until they may come.
#[derive(Clone)]
pub struct Door(Option<Arc<OnceLock<Ending>>>);

impl Door {
    /// Waits for it to open; the session that a client brings along, if it has one.
    pub async fn opens(self, client: u64) -> Option<Past> {
        let ending = self.0?;
        let ending = loop {
            match ending.get() {
                Some(ending) => break *ending,
                None => sleep(LOOK_AGAIN).await,
            }
        };
        let Ending::CutOver(zxid) = ending else { return None };
        let id = kept_session(client);
        let says = zxid.max(epoch_start(zxid) + ((below(5) as i64) << 32));
        Some(Past { id, password: imported_password(id).to_vec(), zxid, says, grace: GRACE })
    }
}

impl Migration {
    /// Begins one, on some of the seeds.
    pub fn begin(cluster: &mut Cluster) -> Self {
        if below(3) > 0 {
            return Self(None);
        }
        let (ensemble, host) = Ensemble::start(cluster);
        cluster.invariants().follows(ensemble.clone());
        let operator = cluster.kernel.host("mover", [10, 0, 8, 1]);
        let api = cluster.client(operator);
        let (is_calm, ending) = (Arc::<AtomicBool>::default(), Arc::<OnceLock<Ending>>::default());
        let mover = Mover { api, servers: cluster.servers.len(), ensemble: ensemble.clone() };
        cluster.kernel.start(operator, mover.clone().migrate(is_calm.clone(), ending.clone()));
        Self(Some(Going { mover, hosts: [host, operator], is_calm, ending }))
    }

    /// For ZooKeeper's clients.
    pub fn door(&self) -> Door {
        Door(self.0.as_ref().map(|going| going.ending.clone()))
    }

    /// It ends now, if it has not yet: clients are here, or stay there.
    pub fn end(&self, cluster: &mut Cluster, limit: Duration) {
        let Some(going) = &self.0 else { return };
        going.is_calm.store(true, Ordering::Relaxed);
        cluster.until("the migration to end", limit, |_| going.ending.get().is_some());
    }

    /// Clients that came here stay for good, or go back while they write. What happened in all.
    pub fn close(self, cluster: &mut Cluster, limit: Duration) -> BTreeMap<&'static str, u64> {
        let Some(Going { mover, hosts, ending, .. }) = self.0 else { return BTreeMap::new() };
        let ensemble = mover.ensemble.clone();
        if matches!(ending.get(), Some(Ending::CutOver(_))) {
            let (what, step, phase) = match below(2) {
                0 => ("migrations finished", "finish", "finished"),
                _ => ("migrations rolled back", "rolled_back", "rolled_back"),
            };
            let closed = Arc::<AtomicBool>::default();
            let is_closed = closed.clone();
            cluster.kernel.run_on(hosts[1], async move {
                while mover.import().await.is_none_or(|import| import["phase"] != phase) {
                    mover.step(&json!({ "step": step })).await;
                }
                closed.store(true, Ordering::Relaxed);
            });
            cluster.until("the migration to be over", limit, |_| is_closed.load(Ordering::Relaxed));
            ensemble.count(what);
        }
        hosts.into_iter().for_each(|host| cluster.kernel.end(host, false));
        ensemble.counts()
    }
}

/// Who begins and ends it.
#[derive(Clone)]
struct Mover {
    api: Client,
    servers: usize,
    ensemble: Ensemble,
}

fn source() -> String {
    let addrs = |port: u16| {
        let addrs = (0..SERVERS).map(|number| {
            let [a, b, c, d] = server_ip(number);
            format!("{a}.{b}.{c}.{d}:{port}")
        });
        addrs.collect::<Vec<String>>().join(",")
    };
    match below(2) {
        0 => format!("observer://{}", addrs(LEARNERS)),
        _ => format!("zk://{}", addrs(CLIENTS)),
    }
}

fn is_over(import: &Value) -> bool {
    matches!(import["phase"].as_str(), Some("cut_over" | "aborted"))
}

impl Mover {
    async fn migrate(self, is_calm: Arc<AtomicBool>, ending: Arc<OnceLock<Ending>>) {
        let start = json!({ "step": "start", "source": source(), "live": true });
        self.insist(&start).await;
        let stays = below(4) > 0;
        let until = Instant::now() + between(10_000, 120_000);
        while !is_calm.load(Ordering::Relaxed) && Instant::now() < until {
            self.look_after(&start).await;
            sleep(LOOK_AGAIN).await;
        }
        while !self.moves(stays).await {
            sleep(between(100, 3000)).await;
            self.look_after(&start).await;
        }
        let last = self.ensemble.with(|book| book.last());
        let came = if stays { Ending::CutOver(last) } else { Ending::GivenUp };
        // Nobody else says it.
        let _ = ending.set(came);
    }

    async fn insist(&self, step: &Value) {
        while !matches!(self.step(step).await, Some((200, _))) {
            sleep(LOOK_AGAIN).await;
        }
    }

    /// What stopped because the source has lost something is begun anew, on what the source has.
    async fn look_after(&self, start: &Value) {
        let mut stopped = false;
        loop {
            let Some(import) = self.import().await else {
                sleep(LOOK_AGAIN).await;
                continue;
            };
            let phase = import["phase"].as_str().unwrap_or_default();
            let mut step = start.clone();
            match phase {
                "stopped" if below(2) == 0 => step["again"] = true.into(),
                "stopped" => step = json!({ "step": "abort", "reason": "data lost" }),
                "aborted" => {}
                _ => break,
            }
            stopped = true;
            self.step(&step).await;
            sleep(LOOK_AGAIN).await;
        }
        if stopped {
            // No step of these is still on its way when the next one is taken.
            sleep(LATE).await;
        }
    }

    /// One attempt, which is either carried out or has no consequences.
    async fn moves(&self, stays: bool) -> bool {
        let Some(generation) = self.compares().await else { return false };
        self.ensemble.with(|book| book.close(true));
        let deadline = Instant::now() + CLOSED;
        let mut rest: Option<(Value, u64)> = None;
        while Instant::now() < deadline {
            sleep(LOOK_AGAIN).await;
            let Some(import) = self.import().await else { continue };
            if is_over(&import) {
                return true;
            }
            if import["phase"] != "following" || import["generation"] != generation {
                break;
            }
            let heard = import["heard"].as_u64().unwrap_or_default();
            let same = rest.take_if(|(zxid, _)| *zxid == import["zxid"]);
            let (_, base) = same.unwrap_or((import["zxid"].clone(), heard));
            rest = Some((import["zxid"].clone(), base));
            if heard < base + HEARD_AFTER || import["lag_transactions"] != 0 {
                continue;
            }
            if !import["unverified_since"].is_null() {
                // Nothing comes any more that could prove it.
                self.step(&json!({ "step": "compare" })).await;
                continue;
            }
            let step = match stays {
                true => {
                    let (at, attempt) = (&import["zxid"], &import["attempt"]);
                    json!({ "step": "cut_over", "at": at, "attempt": attempt })
                }
                false => json!({ "step": "abort", "reason": "it was a try", "open": true }),
            };
            match self.step(&step).await {
                Some((200, _)) => return true,
                Some(_) => {}
                None => break,
            }
        }
        self.is_done_after_all().await
    }

    /// The copy is compared with a fresh one while clients are still there. Which copy it was.
    async fn compares(&self) -> Option<Value> {
        let (200, asked) = self.step(&json!({ "step": "compare" })).await? else { return None };
        let since = zxid(&asked["compare_since"]).or(zxid(&asked["zxid"]))?;
        let deadline = Instant::now() + COMPARED;
        while Instant::now() < deadline {
            sleep(LOOK_AGAIN).await;
            let Some(import) = self.import().await else { continue };
            if zxid(&import["compared_at"]).is_some_and(|at| at >= since) {
                return Some(import["generation"].clone());
            }
        }
        None
    }

    /// Calls off what may still be on its way. If that is too late the attempt was carried out.
    async fn is_done_after_all(&self) -> bool {
        loop {
            match self.step(&json!({ "step": "call_off" })).await {
                Some((200, _)) => break,
                Some(_) if self.import().await.is_some_and(|import| is_over(&import)) => {
                    return true;
                }
                _ => sleep(LOOK_AGAIN).await,
            }
        }
        self.ensemble.count("cut-overs called off");
        self.ensemble.with(|book| book.close(false));
        false
    }

    async fn import(&self) -> Option<Value> {
        let (status, import) = self.ask("GET", "/v1/zk/imports/all", None).await?;
        (status == 200).then_some(import)
    }

    async fn step(&self, step: &Value) -> Option<(u16, Value)> {
        self.ask("POST", "/v1/zk/imports/all/steps", Some(step)).await
    }

    /// None: nobody knows what came of it.
    async fn ask(&self, method: &str, path: &str, body: Option<&Value>) -> Option<(u16, Value)> {
        let body = body.map_or_else(Vec::new, |body| serde_json::to_vec(body).unwrap());
        let addr = server_addr(below(self.servers as u64) as usize, API);
        let answer = http::ask(&self.api, addr, (method, path), &body, LIMIT).await.ok()?;
        let is_known = answer.status < 500 && answer.status != 429;
        let value = serde_json::from_slice(&answer.body).unwrap_or_default();
        is_known.then_some((answer.status, value))
    }
}

fn zxid(text: &Value) -> Option<i64> {
    i64::from_str_radix(text.as_str()?.strip_prefix("0x")?, 16).ok()
}
