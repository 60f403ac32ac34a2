//! The move of PostgreSQL under pgbench, as a client sees it that knows both hosts.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::time::sleep;

use super::hosts::{MoveCluster, output_of};
use crate::cluster::{POLL_INTERVAL, WAIT_TIMEOUT};
use crate::config::VolumeBenchArgs;
use crate::error::BenchError;
use crate::figures::{FigureRow, figure};
use crate::subprocess::wait_until;

/// The size of pgbench's tables and indexes at scale 1.
const SCALE_BYTES: u64 = 15_700_000;

/// The directory with the programs of the newest version.
pub(super) fn programs() -> Result<PathBuf, BenchError> {
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let needed = ["initdb", "postgres", "pgbench", "psql"];
    let all = versions.map(|version| version.path().join("bin"));
    all.filter(|bin| needed.iter().all(|name| bin.join(name).exists())).max().ok_or_else(|| {
        BenchError::Missing(
            "PostgreSQL is missing in /usr/lib/postgresql; install Debian's package postgresql"
                .into(),
        )
    })
}

struct PostgresClient {
    programs: PathBuf,
    /// The addresses of the old and the new host.
    hosts: [String; 2],
}

impl PostgresClient {
    fn command(&self, program: &str, args: &[&str]) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.env_clear().env("PGHOST", self.hosts.join(",")).env("PGUSER", "postgres");
        command.args(args).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    async fn query(&self, sql: &str) -> Result<String, BenchError> {
        output_of(&mut self.command("psql", &["-qAtX", "-c", sql])).await
    }

    /// Inserts numbers until the new host commits one. Returns the time since the commit before
    /// that, and all committed numbers.
    async fn probe(&self) -> Result<(Duration, Vec<u64>), BenchError> {
        let mut last = Instant::now();
        let mut committed = Vec::new();
        let mut number = 0;
        while last.elapsed() < WAIT_TIMEOUT {
            let mut command = self.command("psql", &["-qAtX", "-v", "ON_ERROR_STOP=1"]);
            let mut psql = command.stdin(Stdio::piped()).spawn()?;
            let (mut input, output) = psql.stdin.take().zip(psql.stdout.take()).expect("pipes");
            let mut lines = BufReader::new(output).lines();
            loop {
                number += 1;
                let sql =
                    format!("insert into probe values ({number}) returning inet_server_addr();\n");
                // If psql has ended, so has its output.
                let _ = input.write_all(sql.as_bytes()).await;
                let Some(host) = lines.next_line().await? else { break };
                committed.push(number);
                if host == self.hosts[1] {
                    return Ok((last.elapsed(), committed));
                }
                last = Instant::now();
                sleep(POLL_INTERVAL).await;
            }
            sleep(POLL_INTERVAL * 5).await;
        }
        Err(BenchError::Timeout("a commit on the new host".into(), WAIT_TIMEOUT.as_secs()))
    }
}

pub(super) async fn measure(
    cluster: &mut MoveCluster<'_>,
    args: &VolumeBenchArgs,
) -> Result<Vec<FigureRow>, BenchError> {
    let hosts = cluster.hosts.each_ref().map(|host| host.address.to_string());
    let client = PostgresClient { programs: programs()?, hosts };
    let script = format!(
        "test -d db/pg || {0}/initdb db/pg && echo host all all samenet trust >db/pg/pg_hba.conf \
         && exec {0}/postgres -D db/pg -h 0.0.0.0 -k ''",
        client.programs.display()
    );
    let job = json!({
        "command": ["sh", "-c", script],
        "user": "postgres",
        "stop_signal": "SIGINT",
        "stop_grace_period": "2m",
    });
    cluster.run_job(job).await?;
    let create = async || client.query("create table probe (number bigint)").await.is_ok();
    wait_until("PostgreSQL to start", create).await?;
    let scale = args.database_size.0.div_ceil(SCALE_BYTES).max(1).to_string();
    output_of(&mut client.command("pgbench", &["-iq", "-s", &scale])).await?;

    // Ends when the old host closes its connections.
    let load = client.command("pgbench", &["-n", "--client=4", "--time=86400"]).spawn()?;
    sleep(args.warm_up.as_duration()).await;
    let ((pause, committed), moved) = tokio::try_join!(client.probe(), cluster.move_volume())?;
    let report = load.wait_with_output().await?;
    let reported = |label: &str| {
        let text = String::from_utf8_lossy(&report.stdout);
        let word = text.split_once(label).and_then(|(_, rest)| rest.split_whitespace().next());
        word.and_then(|word| word.parse::<f64>().ok()).ok_or_else(|| {
            io::Error::other(format!("pgbench failed: {}", String::from_utf8_lossy(&report.stderr)))
        })
    };
    let transactions = reported("actually processed:")? as usize;

    let history = client.query("select count(*) from pgbench_history").await?;
    let stored = client.query("select number from probe").await?;
    let stored: BTreeSet<u64> = stored.lines().filter_map(|line| line.parse().ok()).collect();
    let missing = committed.iter().filter(|number| !stored.contains(number)).count()
        + transactions.saturating_sub(history.trim().parse().unwrap_or_default());
    if missing > 0 {
        return Err(BenchError::Api(format!(
            "{missing} committed rows are missing after the move"
        )));
    }
    Ok(vec![
        figure("postgres: volume, with the WAL", "MB", moved.bytes as f64 / 1e6),
        figure("postgres: transactions of pgbench", "1/s", reported("tps =")?),
        figure("postgres: whole move", "s", moved.switch),
        figure("postgres: unavailable", "s", pause.as_secs_f64()),
        figure("postgres: committed rows, all found", "", (transactions + committed.len()) as f64),
    ])
}
