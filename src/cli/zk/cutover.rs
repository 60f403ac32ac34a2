//! `orch zk migrate cutover`: switches clients from the ensemble to orch, with their sessions.
//!
//! An attempt that breaks off is cancelled in the replicated state. The answer to that says whether
//! it was cancelled or had taken effect before.

use std::cell::Cell;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, timeout, timeout_at};

use super::endpoints::Endpoints;
use super::feed::Feed;
use super::login;
use super::migrate::read;
use super::ports::{Ports, to_watch, unwatched};
use crate::cli::context::Context;
use crate::cli::failure::{Exit, Failure, Outcome};
use crate::cli::output::note;
use crate::config::host_name;
use crate::limits::ZK_CUTOVER_LAG_MAX;
use crate::model::time::Millis;
use crate::view::migration::{SILENCE_MAX, digests_are_useless};
use crate::view::zk::{ZkImportRow, ZkStep};
use crate::zookeeper::client::Ensemble;
use orch_migrate::zookeeper::link::LiveSource;

/// Time between two checks of the client ports. Each check connects to every port still open.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Heartbeats that must arrive from the source after its ports are closed, all at the copy's zxid.
/// One heartbeat is not enough: it may have been sent before the ports closed.
const HEARD_AFTER: u64 = 2;
/// How long to wait for the last transactions if the source has no sessions.
const REST_WAIT: Duration = Duration::from_secs(30);
/// How long to wait until an endpoint here accepts clients.
const OPEN_WAIT: Duration = Duration::from_secs(30);
/// Request timeout per server while clients have no ZooKeeper; the next server is tried after it.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// How long to ask for the outcome of an interrupted attempt.
const SETTLE_WAIT: Duration = Duration::from_secs(60);

/// Flags of `orch zk migrate cutover`.
#[derive(Debug, Args)]
pub(super) struct CutOverArgs {
    /// Name of the migration
    #[arg(value_name = "NAME")]
    name: String,
    /// Client ports to watch, for example zk1:2181,zk2:2181 [default: those given to start]
    #[arg(long, value_name = "HOST:PORT,…")]
    client_ports: Option<Ensemble>,
    /// How long to wait for the ports to close
    #[arg(long, value_name = "TIME", default_value = "10m")]
    timeout: Millis,
    /// Continue even if a client port was never seen open from this machine
    #[arg(long)]
    force: bool,
}

/// The result in JSON output.
#[derive(Debug, Serialize)]
struct Report {
    name: String,
    /// Last transaction of the source.
    zxid: String,
    digest: String,
    /// Transactions whose digest matched.
    proven: u64,
    sessions: u64,
    ephemerals: u64,
    /// How long clients had no server, in milliseconds: from the closing of the last client port
    /// until an endpoint here accepted a session. None if no endpoint accepted one from this
    /// machine.
    without_server_ms: Option<u64>,
}

/// How far the attempt has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Only checks were made.
    Looking,
    /// The operator was asked to close the client ports; the cut-over may have been proposed.
    Closing,
}

/// The outcome of an interrupted attempt.
enum Settled {
    /// Cancelled; the migration is in this phase.
    Off(String),
    /// The cut-over took place.
    CutOver(Box<ZkImportRow>),
    /// Unknown: no server answered.
    Unknown(Failure),
}

/// State of one attempt, needed to run it and to clean up after it.
struct Attempt<'a> {
    feed: Feed<'a>,
    name: &'a str,
    stage: Cell<Stage>,
    /// When the last client port closed.
    closed: Cell<Option<Instant>>,
    /// When the first session expires if its client finds no server.
    first_end: Cell<Option<Instant>>,
}

pub(super) async fn run(args: CutOverArgs, context: &Context) -> Outcome {
    let feed = Feed::new(&args.name, context);
    let (stage, closed, first_end) = (Cell::new(Stage::Looking), Cell::default(), Cell::default());
    let attempt = Attempt { feed, name: &args.name, stage, closed, first_end };
    let endpoints = Endpoints::find(context).await?;
    let broken = tokio::select! {
        outcome = attempt.cut_over(&args) => match outcome {
            Ok(row) => return attempt.report(row, &endpoints, context).await,
            Err(failure) => failure,
        },
        _ = tokio::signal::ctrl_c() => Failure::new(Exit::INTERRUPTED, "interrupted"),
    };
    if attempt.stage.get() == Stage::Looking {
        return Err(match broken.exit {
            Exit::INTERRUPTED => broken.hint("the same command again; nothing was changed"),
            _ => broken,
        });
    }
    let settled = tokio::select! {
        settled = attempt.settle() => settled,
        _ = tokio::signal::ctrl_c() => Settled::Unknown(Failure::failed("interrupted again")),
    };
    let (name, why) = (attempt.name, broken.what.clone());
    match settled {
        Settled::CutOver(row) => {
            note(&format!("{why}; but {name} is cut over: clients use orch now"));
            let exit = broken.exit;
            let reported = attempt.report(*row, &endpoints, context).await?;
            Ok(if exit == Exit::INTERRUPTED { exit } else { reported })
        }
        Settled::Off(phase) => Err(Failure {
            what: format!(
                "{why}. The cutover was cancelled and can't take effect later; {name} is {phase}"
            ),
            hint: format!(
                "open the client ports of the ensemble again ({}), then: \
                 orch zk migrate status {name}",
                attempt.fate_of_sessions()
            ),
            ..broken
        }),
        Settled::Unknown(unknown) => Err(Failure {
            what: format!("{why}. It is unknown whether {name} was cut over: {unknown}"),
            hint: format!(
                "orch zk migrate status {name}; open the ensemble's client ports only if the phase \
                 is not: cut over"
            ),
            ..broken
        }),
    }
}

impl Attempt<'_> {
    /// The migration's status after the next heartbeat of the source. Compares heartbeat numbers,
    /// not times, because the servers' clocks may differ from this machine's.
    async fn heard(&self) -> Result<ZkImportRow, Failure> {
        let deadline = Instant::now() + SILENCE_MAX.as_duration();
        let first = going(read(&self.feed).await?)?;
        loop {
            let row = going(read(&self.feed).await?)?;
            if row.heard > first.heard {
                return Ok(row);
            }
            if Instant::now() >= deadline {
                let why = format!("no contact with the ensemble for {} s", SILENCE_MAX.0 / 1000);
                let hint = format!("orch zk migrate status {}", row.name);
                return Err(Failure::new(Exit::REFUSED, why).hint(hint));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn cut_over(&self, args: &CutOverArgs) -> Result<ZkImportRow, Failure> {
        let row = fit(self.heard().await?)?;
        let source: LiveSource =
            row.source.parse().map_err(|error| Failure::failed(format!("{error}")))?;
        let given = args.client_ports.clone().or(source.clients);
        let watched = to_watch(given.map(|ensemble| ensemble.servers), &row.members)?;
        if let Some(remedy) = login::remedy(&watched).await {
            note(&format!("note: {remedy}"));
        }
        let mut ports = self.see_open(&watched, &row, args.force).await?;
        note("comparing the copy with the ensemble: znodes, ACLs, sessions");
        let deadline = Instant::now() + args.timeout.as_duration();
        let asked = self.feed.step(&ZkStep::Compare).await?;
        let since = super::number(asked.compare_since.as_deref().unwrap_or(&asked.zxid))?;
        let compared_copy = loop {
            let row = going(read(&self.feed).await?)?;
            let compared = row.compared_at.as_deref().map(super::number).transpose()?;
            if compared.is_some_and(|zxid| zxid >= since) {
                break row;
            }
            pause(deadline, || "the comparison".to_owned()).await?;
        };
        let shortest = shortest_timeout(&compared_copy);
        self.stage.set(Stage::Closing);
        ask_to_close(&ports, &compared_copy, shortest);
        let closed = loop {
            for remark in ports.look().await {
                note(&remark);
            }
            if let Some(closed) = ports.closed_since(Instant::now()) {
                break closed;
            }
            let still = || ports.not_closed(Instant::now()).join(", ");
            pause(deadline, || format!("the client ports to close ({})", still())).await?;
        };
        self.closed.set(Some(closed));
        note("all client ports are closed; waiting for the last transactions");
        let feed = self.feed.within(ANSWER_WITHIN);
        let too_late = |shortest: Option<Duration>| {
            self.first_end.set(shortest.map(|shortest| closed + shortest));
            closed + shortest.map_or(REST_WAIT, |shortest| shortest * 2 / 3)
        };
        // New sessions may have been opened since the comparison.
        let now = in_time(too_late(shortest), read(&feed)).await?;
        let too_late = too_late(shortest.into_iter().chain(shortest_timeout(&going(now)?)).min());
        // Heartbeats count only while the copy's zxid stays the same: transactions may still follow
        // an earlier heartbeat.
        let mut rest: Option<(String, u64)> = None;
        let mut compared_again = false;
        let mut refused: Option<(String, Failure)> = None;
        loop {
            let (row, _) = tokio::join!(in_time(too_late, read(&feed)), ports.look());
            let row = going(row?)?;
            if ports.closed_since(Instant::now()).is_none() {
                let open = ports.not_closed(Instant::now()).join(", ");
                return Err(Failure::failed(format!("a client port is open again: {open}")));
            }
            if row.generation != compared_copy.generation {
                return Err(Failure::failed(
                    "the ensemble was copied again after the comparison, perhaps because its \
                     leader changed; the new copy is not compared yet",
                ));
            }
            let (_, base) = rest
                .take_if(|(zxid, _)| *zxid == row.zxid)
                .unwrap_or_else(|| (row.zxid.clone(), row.heard));
            rest = Some((row.zxid.clone(), base));
            let heard = row.heard >= base + HEARD_AFTER;
            if heard && row.unverified_since.is_some() && !compared_again {
                // No more transactions will arrive whose digest could prove the copy.
                compared_again = true;
                in_time(too_late, feed.step(&ZkStep::Compare)).await?;
            }
            let at_rest = row.lag_transactions == Some(0) && row.unverified_since.is_none();
            if let Some((_, why)) = refused.take_if(|(zxid, _)| *zxid == row.zxid) {
                return Err(why);
            }
            if heard && at_rest {
                let (at, attempt) = (row.zxid.clone(), Some(row.attempt));
                let step = ZkStep::CutOver { at, attempt };
                match in_time(too_late, feed.step(&step)).await {
                    Ok(row) => return Ok(row),
                    // A further transaction may have arrived.
                    Err(why) if why.exit == Exit::REFUSED => refused = Some((row.zxid, why)),
                    Err(why) => return Err(why),
                }
            }
            pause(too_late, || "the ensemble's last transactions".to_owned()).await?;
        }
    }

    /// Checks that the client ports are open, and records the open ones in the migration.
    async fn see_open(
        &self,
        watched: &[String],
        row: &ZkImportRow,
        force: bool,
    ) -> Result<Ports, Failure> {
        if let Some(warning) = unwatched(watched, &row.members) {
            note(&warning);
        }
        let ports = Ports::new(watched).await;
        let (open, from) = (ports.open(), host_name());
        if !open.is_empty() {
            self.feed.step(&ZkStep::PortsOpen { ports: open, from: from.clone() }).await?;
        }
        match ports.must_have_been_open(&row.ports_seen, &from) {
            Err(failure) if force => {
                note(&format!("note: {failure}; continuing (--force):\n{}", failure.details));
            }
            Err(failure) => return Err(failure),
            Ok(()) => {}
        }
        Ok(ports)
    }

    /// Cancels the attempt and determines its outcome.
    async fn settle(&self) -> Settled {
        let feed = self.feed.within(ANSWER_WITHIN);
        match timeout(SETTLE_WAIT, feed.step(&ZkStep::CallOff)).await {
            Ok(Ok(row)) => return Settled::Off(row.phase.replace('_', " ")),
            Ok(Err(failure)) if failure.exit == Exit::REFUSED => {}
            Ok(Err(failure)) => return Settled::Unknown(failure),
            Err(_) => return Settled::Unknown(Failure::failed("no server answers")),
        }
        match timeout(SETTLE_WAIT, read(&feed)).await {
            Ok(Ok(row)) if matches!(row.phase.as_str(), "cut_over" | "finished") => {
                Settled::CutOver(Box::new(row))
            }
            Ok(Ok(row)) => Settled::Off(row.phase.replace('_', " ")),
            Ok(Err(failure)) => Settled::Unknown(failure),
            Err(_) => Settled::Unknown(Failure::failed("no server answers")),
        }
    }

    /// What a failed attempt means for the ensemble's sessions.
    fn fate_of_sessions(&self) -> &'static str {
        match self.first_end.get() {
            None => "its sessions are intact",
            Some(end) if Instant::now() < end => "now, before its sessions expire",
            Some(_) => "sessions that timed out meanwhile are gone, with their ephemeral znodes",
        }
    }

    /// Waits until an endpoint accepts clients, and prints the result.
    async fn report(&self, row: ZkImportRow, endpoints: &Endpoints, context: &Context) -> Outcome {
        let accepted = tokio::select! {
            accepted = endpoints.accept(Instant::now() + OPEN_WAIT) => accepted,
            _ = tokio::signal::ctrl_c() => Err("interrupted".to_owned()),
        };
        let outage = |accepted: &Instant| {
            let closed = self.closed.get()?;
            u64::try_from(accepted.saturating_duration_since(closed).as_millis()).ok()
        };
        let without_server_ms = accepted.as_ref().ok().and_then(outage);
        let name = self.name;
        let report = Report {
            name: name.to_owned(),
            zxid: row.cut_over_zxid.unwrap_or_default(),
            digest: row.digest,
            proven: row.proven,
            sessions: row.sessions,
            ephemerals: row.ephemerals,
            without_server_ms,
        };
        context.output.value(&report, || {
            let outage = without_server_ms.map_or_else(String::new, |ms| {
                format!("clients had no server for {:.1} s\n", ms as f64 / 1000.0)
            });
            format!(
                "clients use orch now: {} sessions, {} ephemeral znodes, zxid {}, digest {}\n\
                 {outage}next: keep the ensemble's client ports closed and stop its servers; keep \
                 their data until: orch zk migrate finish {name}",
                report.sessions, report.ephemerals, report.zxid, report.digest,
            )
        })?;
        match accepted {
            Ok(_) => Ok(Exit::DONE),
            Err(why) => Err(Failure::failed(format!(
                "{name} is cut over, but no ZooKeeper endpoint has accepted a session yet ({}): \
                 {why}",
                endpoints.names()
            ))
            .hint(format!(
                "check whether clients can reach them, and look for --zk-addr in the servers' \
                 logs; to return the clients to the ensemble: orch zk migrate rollback {name} \
                 --to DIR"
            ))),
        }
    }
}

/// Waits for an answer, at most until the deadline set by the session timeouts.
async fn in_time<T>(
    too_late: Instant,
    asked: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    timeout_at(too_late, asked).await.unwrap_or_else(|_| {
        let what = "orch's servers did not answer before the clients' sessions would expire";
        Err(Failure::failed(what))
    })
}

/// Waits until the next check, or fails at the deadline.
async fn pause(deadline: Instant, what: impl FnOnce() -> String) -> Result<(), Failure> {
    if Instant::now() >= deadline {
        return Err(Failure::failed(format!("timed out waiting for {}", what())));
    }
    tokio::time::sleep(LOOK_EVERY).await;
    Ok(())
}

fn shortest_timeout(row: &ZkImportRow) -> Option<Duration> {
    let ms = row.shortest_timeout_ms.and_then(|ms| u64::try_from(ms).ok());
    ms.filter(|ms| *ms > 0).map(Duration::from_millis)
}

fn ask_to_close(ports: &Ports, row: &ZkImportRow, shortest: Option<Duration>) {
    let rules = ports.numbers().into_iter().map(|port| {
        format!(
            "    iptables -I OUTPUT -p tcp --sport {port} ! --tcp-flags RST RST -j DROP\n    \
             iptables -I INPUT -p tcp --dport {port} -j REJECT --reject-with tcp-reset\n"
        )
    });
    note(&format!(
        "the copy matches the ensemble at {}. Now close ALL client ports of the ensemble: {}\n  \
         with a firewall on each of its servers, responses first, for example:\n{}  \
         (otherwise clients could get a write acknowledged that never reaches orch)\n  \
         keep the servers running: orch still needs their last transactions{}",
        row.compared_at.as_deref().unwrap_or_default(),
        ports.names(),
        rules.collect::<String>(),
        shortest.map_or(String::new(), |shortest| format!(
            "\n  the cutover then has {:.1} s, the shortest session timeout",
            shortest.as_secs_f64()
        ))
    ));
}

/// Fails unless the migration is ready for a cut-over.
fn fit(row: ZkImportRow) -> Result<ZkImportRow, Failure> {
    let refuse = |why: String| {
        let hint = format!("orch zk migrate status {}", row.name);
        Err(Failure::new(Exit::REFUSED, why).hint(hint))
    };
    if row.lag_transactions.is_none_or(|lag| lag > ZK_CUTOVER_LAG_MAX) {
        return refuse("the copy is too far behind the ensemble".to_owned());
    }
    if row.unverified_since.is_some() && !digests_are_useless(&row) {
        return refuse("the copy is not verified at the moment".to_owned());
    }
    Ok(row)
}

/// Fails unless the migration still follows its source.
fn going(row: ZkImportRow) -> Result<ZkImportRow, Failure> {
    if row.phase == "following" {
        return Ok(row);
    }
    let why = match row.reason.as_str() {
        "" => format!("the migration {} is {}", row.name, row.phase.replace('_', " ")),
        reason => {
            format!("the migration {} is {}: {reason}", row.name, row.phase.replace('_', " "))
        }
    };
    Err(Failure::new(Exit::REFUSED, why))
}
