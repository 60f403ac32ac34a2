//! `orch bench alerts`: the CPU time of a leader with simulated agents, for a minute each without
//! rules, with the built-in ones, and with a rule file too.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use orch_series::{GRID_MS, SampleBatch, SampleGroup, SeriesStore};
use rustix::time::{ClockId, clock_gettime};
use tokio::time::{sleep, timeout};

use super::error::{ServerError, setup};
use super::figures::{FigureRow, figure};
use super::nodes::{self, HeartbeatControl};
use super::servers::{LocalServer, LocalServers};
use crate::consensus::Consensus;
use crate::jobfile::Format;
use crate::model::jobs::job::{JobKind, JobSpec, TaskRuntime, TaskSpec};
use crate::model::values::resources::ResourceRequest;
use crate::observe::metrics::Metrics;
use crate::server::alerts::{AlertController, read_rule_file};
use crate::server::{Config, MetricsStore};
use crate::state::Command;
use crate::state::alerts::AlertChange;

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct Options {
    /// Directory for the temporary data.
    pub dir: PathBuf,
    /// Number of rules.
    pub rules: u32,
}

const SERIES_PER_RULE: u32 = 120;
const RULES_PER_GROUP: u32 = 20;
/// Rules that select their series from the same metric.
const RULES_PER_METRIC: u32 = 10;
const NODES: usize = 100;
const JOBS: usize = 500;
const REPLICAS: u32 = 4;
const PHASE: Duration = Duration::from_secs(60);

/// Runs the benchmark.
///
/// # Errors
/// The setup fails, or not exactly one alert of each rule fires.
pub fn run(options: &Options) -> Result<Vec<FigureRow>, ServerError> {
    let dir = tempfile::tempdir_in(&options.dir)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let rows = runtime.block_on(measure(options.rules, dir.path()));
    runtime.shutdown_timeout(Duration::from_secs(5));
    rows
}

async fn measure(rules: u32, dir: &Path) -> Result<Vec<FigureRow>, ServerError> {
    let config = Config::default();
    let servers = LocalServers::start(dir, 1, config).await?;
    let LocalServer { consensus, handle, addr, .. } = servers.leader();
    let store = fill(&dir.join("history"), rules, consensus.env().clock.now().0.cast_signed())?;
    let counters = Metrics::new().map_err(setup)?;
    let (metrics, _) =
        MetricsStore::start(consensus.clone(), Some(store), counters, handle.supervisor());
    let agents = nodes::Options {
        dir: dir.to_owned(),
        nodes: NODES,
        silent: 0,
        calm: PHASE,
        heartbeat: config.heartbeat,
        node_timeout: config.node_timeout,
    };
    nodes::connect_all(agents, addr.clone(), HeartbeatControl::default()).await?;
    submit_jobs(consensus).await?;
    // Until the replicas run, and the store has written its finished hour.
    sleep(PHASE / 2).await;

    let idle = cpu_percent().await;
    handle.supervisor().spawn(AlertController {
        consensus: consensus.clone(),
        metrics,
        annotations: Default::default(),
        files: None,
        clones: handle.clones(),
    });
    let builtin = cpu_percent().await;
    let file = read_rule_file(&rule_file(rules), Format::Yaml, (None, "bench".to_owned()));
    let file = file.map_err(|problems| setup(format!("{problems:?}")))?;
    consensus.propose(Command::from(AlertChange::Put(file.into())).into()).await.map_err(setup)?;
    let mut views = consensus.views();
    let fired = views.wait_for(|view| {
        view.state.alerts().firing().filter(|alert| !alert.file.is_empty()).count()
            == rules as usize
    });
    let slow = ServerError::Timeout("not each rule fired once", PHASE.as_secs());
    drop(timeout(PHASE, fired).await.map_err(|_| slow)?.map_err(setup)?);
    sleep(Duration::from_secs(2)).await;
    let before = views.borrow().applied_index;
    let all = cpu_percent().await;
    let entries = views.borrow().applied_index - before;
    servers.stop().await;
    Ok(vec![
        figure("rules", "", f64::from(rules)),
        figure("series", "", f64::from(rules * SERIES_PER_RULE)),
        figure("use of a core without rules", "%", idle),
        figure("added by the built-in rules", "%", (builtin - idle).max(0.0)),
        figure("added by the rule file", "%", (all - builtin).max(0.0)),
        figure("log entries in a minute while alerts fire", "", entries as f64),
    ])
}

/// Of this process, during one phase.
async fn cpu_percent() -> f64 {
    let seconds = || {
        let time = clock_gettime(ClockId::ProcessCPUTime);
        time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
    };
    let begin = Instant::now();
    let before = seconds();
    sleep(PHASE).await;
    100.0 * (seconds() - before) / begin.elapsed().as_secs_f64()
}

async fn submit_jobs(consensus: &Consensus) -> Result<(), ServerError> {
    for number in 0..JOBS {
        let name = format!("job-{number}");
        let task = TaskSpec {
            command: vec!["serve".to_owned()],
            resources: ResourceRequest {
                cpu_milli: Some(100),
                memory: Some(64 << 20),
                ..ResourceRequest::default()
            },
            ..TaskSpec::new(name.parse().map_err(setup)?, TaskRuntime::Process)
        };
        let kind = JobKind::Service { replicas: REPLICAS };
        let spec = JobSpec::new(name.parse().map_err(setup)?, kind, vec![task]);
        let submit = Command::SubmitJob { spec: spec.into(), if_version: None };
        consensus.propose(submit.into()).await.map_err(setup)?;
    }
    Ok(())
}

/// Counters from half an hour before `now` until after the benchmark. One of each rule grows faster.
fn fill(dir: &Path, rules: u32, now: i64) -> Result<SeriesStore, ServerError> {
    let start = (now / GRID_MS - 120) * GRID_MS;
    let store = SeriesStore::open(dir, 10 << 30, start)?;
    for point in 0..150_u32 {
        let at = start + i64::from(point) * GRID_MS;
        for node in 0..SERIES_PER_RULE {
            let mut group = SampleGroup::default();
            let step = if node == 0 { 3000 } else { 100 };
            for rule in 0..rules {
                let name = format!("requests_{}_total", rule / RULES_PER_METRIC);
                let value = point * step + (point * point * 31 + rule + node) % 97;
                group.add_with(&name, [("service", rule.to_string().as_str())], f64::from(value));
            }
            let batch = SampleBatch { at, instance: format!("n{node}"), groups: vec![group] };
            store.append(&batch, &batch.pack().map_err(setup)?, at).map_err(setup)?;
        }
    }
    Ok(store)
}

fn rule_file(rules: u32) -> String {
    let mut text = "groups:\n".to_owned();
    for rule in 0..rules {
        if rule.is_multiple_of(RULES_PER_GROUP) {
            text.push_str(&format!("- name: g{rule}\n  rules:\n"));
        }
        let series = format!("requests_{}_total{{service=\"{rule}\"}}", rule / RULES_PER_METRIC);
        text.push_str(&format!("  - alert: Busy{rule}\n    expr: rate({series}[5m]) > 100\n"));
        text.push_str("    annotations: { summary: '{{ $value | humanize }} requests' }\n");
    }
    text
}
