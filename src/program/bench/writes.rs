//! `orch bench store --api`: writes through the API of running servers, in turn, so that a cluster
//! with certificates and tokens can be compared with one without.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use reqwest::header::AUTHORIZATION;
use reqwest::{Method, RequestBuilder, StatusCode};
use serde::Serialize;
use tokio::task::JoinSet;

use super::Spread;
use super::error::BenchError;
use super::interrupt::Interrupt;
use crate::config::BenchApi;

/// Number of different variables written.
const PATHS: usize = 1000;
static PREFIX: LazyLock<String> = LazyLock::new(|| crate::own_name("store"));

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct Options {
    /// Numbers of concurrent requests to measure.
    pub outstanding: Vec<usize>,
    /// Size of each value in bytes.
    pub value_bytes: usize,
    /// Duration of one run.
    pub run: Duration,
    /// Runs per combination.
    pub runs: u32,
}

/// The result of one server and number of requests.
#[derive(Debug, Clone, Serialize)]
pub struct WritesRow {
    /// The server's address.
    pub addr: String,
    /// Number of concurrent requests.
    pub outstanding: usize,
    /// Writes per second.
    pub per_second: Spread,
    /// Median time of a request in microseconds.
    pub p50_us: Spread,
    /// 99th percentile of that time in microseconds.
    pub p99_us: Spread,
    /// Writes per second as a multiple of the first server's.
    pub ratio: f64,
}

/// One run's writes per second, median and 99th percentile.
type RunResult = [f64; 3];

/// Runs the benchmark, and removes its variables, also after a failure or a signal.
///
/// # Errors
/// A request failed.
pub async fn run(servers: &[BenchApi], options: &Options) -> Result<Vec<WritesRow>, BenchError> {
    let interrupt = Interrupt::default();
    let remove = async {
        let mut removed = Ok(());
        for api in servers {
            removed = removed.and(remove_variables(api).await);
        }
        removed
    };
    let name = format!("{}/ in the project bench", *PREFIX);
    interrupt.run(&name, compare(servers, options, &interrupt), remove).await
}

/// The runs alternate between the servers.
async fn compare(
    servers: &[BenchApi],
    options: &Options,
    interrupt: &Interrupt,
) -> Result<Vec<WritesRow>, BenchError> {
    let mut rows: Vec<WritesRow> = Vec::new();
    for outstanding in &options.outstanding {
        let mut runs: Vec<Vec<RunResult>> = vec![Vec::new(); servers.len()];
        for _ in 0..options.runs {
            for (api, runs) in servers.iter().zip(&mut runs) {
                runs.push(measure(api, options, *outstanding, interrupt).await?);
            }
        }
        let mut first = None;
        for (api, runs) in servers.iter().zip(runs) {
            let column = |at: usize| Spread::of(runs.iter().map(|run| run[at]).collect());
            let per_second = column(0);
            let first = *first.get_or_insert(per_second.median);
            rows.push(WritesRow {
                addr: api.addr.trim_end_matches('/').to_owned(),
                outstanding: *outstanding,
                per_second,
                p50_us: column(1),
                p99_us: column(2),
                ratio: per_second.median / first,
            });
        }
    }
    Ok(rows)
}

async fn remove_variables(api: &BenchApi) -> Result<(), BenchError> {
    for number in 0..PATHS {
        let response = request(api, Method::DELETE, number).send().await;
        let response = response.map_err(BenchError::api)?;
        // A short run does not write all of them.
        if response.status() != StatusCode::NOT_FOUND {
            response.error_for_status().map_err(BenchError::api)?;
        }
    }
    Ok(())
}

fn request(api: &BenchApi, method: Method, number: usize) -> RequestBuilder {
    let addr = api.addr.trim_end_matches('/');
    let url = format!("{addr}/v1/variables/{}/{number}?project=bench", *PREFIX);
    let request = api.http.request(method, url);
    match &api.bearer {
        Some(bearer) => request.header(AUTHORIZATION, bearer.clone()),
        None => request,
    }
}

async fn measure(
    api: &BenchApi,
    options: &Options,
    outstanding: usize,
    interrupt: &Interrupt,
) -> Result<RunResult, BenchError> {
    let value = Arc::new(vec![0x5a_u8; options.value_bytes]);
    let mut clients = JoinSet::new();
    let started = Instant::now();
    let until = started + options.run;
    for client in 0..outstanding {
        let api = api.clone();
        let value = value.clone();
        let interrupt = interrupt.clone();
        clients.spawn(async move {
            let mut took = Vec::new();
            for i in client.. {
                interrupt.check()?;
                let begin = Instant::now();
                if begin >= until {
                    break;
                }
                // A step without a common factor with the number of paths, so that all are used.
                let write = request(&api, Method::PUT, (i * 7919) % PATHS).body((*value).clone());
                let response = write.send().await.map_err(BenchError::api)?;
                response.error_for_status().map_err(BenchError::api)?;
                took.push(u32::try_from(begin.elapsed().as_micros()).unwrap_or(u32::MAX));
            }
            Ok::<_, BenchError>(took)
        });
    }
    let mut took = Vec::new();
    for client in clients.join_all().await {
        took.extend(client?);
    }
    let seconds = started.elapsed().as_secs_f64();
    took.sort_unstable();
    let at = |share: usize| took.get(took.len() * share / 100).copied().unwrap_or_default();
    Ok([took.len() as f64 / seconds, f64::from(at(50)), f64::from(at(99))])
}
