//! The measurements, the same for a real and a simulated source.

use std::time::Instant;

use tokio::sync::watch;

use super::error::setup;
use super::receiver::{AppliedTransaction, ImportServer, StreamStats, read_stream_only};
use super::{COPY_TIMEOUT, CommittedTransaction, MigrateError, Options};
use crate::bench::figures::{FigureRow, distribution, figure};
use orch_migrate::zookeeper::link::LiveSource;

/// Alternates between reading the stream only and copying, then follows the transactions that
/// `drive` commits.
pub(super) async fn measure(
    options: &Options,
    source: &LiveSource,
    drive: impl AsyncFn() -> Result<Vec<CommittedTransaction>, MigrateError>,
    say: &dyn Fn(&str),
) -> Result<Vec<FigureRow>, MigrateError> {
    let mut alone = Vec::new();
    let mut copied = Vec::new();
    let mut sent = StreamStats::default();
    let mut latest: Option<ImportServer> = None;
    let runs = options.runs.max(1);
    for run in 0..=runs {
        // The first run only warms up the source, which may still write its new znodes to disk.
        match run {
            0 => say("reading the stream, then copying: warm-up"),
            _ => say(&format!("reading the stream, then copying: run {run} of {runs}")),
        }
        if let Some(before) = latest.take() {
            before.stop().await;
        }
        sent = read_stream_only(source).await?;
        let side = ImportServer::start(&options.dir).await?;
        let began = Instant::now();
        side.copy(source).await?;
        if run > 0 {
            alone.push(sent.seconds);
            copied.push(began.elapsed().as_secs_f64());
        }
        latest = Some(side);
    }
    let side = latest.ok_or_else(|| setup("nothing was copied"))?;
    if !options.as_is {
        say(&format!("following for {} s", options.run.as_secs_f64()));
    }
    let (last, lasts) = watch::channel(i64::MAX);
    let watch = side.watch(lasts);
    let committed = drive().await?;
    last.send_replace(committed.last().map_or(0, |last| last.zxid));
    let applied = tokio::time::timeout(COPY_TIMEOUT, watch).await;
    let applied = applied.map_err(|_| MigrateError::Timeout("the last transactions"))???;
    let status = side.status().ok_or_else(|| setup("the import no longer exists"))?;
    side.stop().await;

    let reading = distribution("time to read the stream", "s", alone);
    let copying = distribution(COPY, "s", copied);
    let ratio = copying.value / reading.value;
    let mut rows = vec![
        figure("znodes in the stream", "", sent.rows as f64),
        figure("size of the stream", "MiB", sent.bytes as f64 / f64::from(1 << 20)),
        reading,
        copying,
        figure("copy time / read time", "", ratio),
    ];
    if committed.is_empty() {
        return Ok(rows);
    }
    let seconds = match (committed.first(), committed.last()) {
        (Some(first), Some(last)) => last.at.saturating_duration_since(first.at).as_secs_f64(),
        _ => 0.0,
    };
    rows.extend([
        figure("transactions followed", "", committed.len() as f64),
        figure("transactions followed per second", "1/s", committed.len() as f64 / seconds),
        distribution("lag behind the source", "ms", lags(&committed, &applied)),
        figure("transactions verified by digest", "", status.proven as f64),
        figure("digest mismatches", "", status.mismatches as f64),
    ]);
    Ok(rows)
}

const COPY: &str = "time to copy, until durable";

/// Delay in milliseconds from the commit of each transaction until it was applied here. Both lists
/// are in order.
fn lags(committed: &[CommittedTransaction], applied: &[AppliedTransaction]) -> Vec<f64> {
    let mut applied = applied.iter().peekable();
    let lag = |committed: &CommittedTransaction| {
        while applied.next_if(|applied| applied.zxid < committed.zxid).is_some() {}
        let here = applied.peek()?.at;
        Some(here.saturating_duration_since(committed.at).as_secs_f64() * 1000.0)
    };
    committed.iter().filter_map(lag).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn lag_is_the_time_until_a_view_has_it() {
        let began = Instant::now();
        let at = |millis| began + Duration::from_millis(millis);
        let committed = [(1, 0), (2, 10), (3, 40), (4, 50)];
        let committed =
            committed.map(|(zxid, millis)| CommittedTransaction { zxid, at: at(millis) });
        let applied = [(0, 0), (2, 15), (3, 30)];
        let applied = applied.map(|(zxid, millis)| AppliedTransaction { zxid, at: at(millis) });
        // The third arrived before its writer got the reply; the fourth never arrived.
        assert_eq!(lags(&committed, &applied), [15.0, 5.0, 0.0]);
    }
}
