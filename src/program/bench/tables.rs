//! The tables that `orch bench` prints.

use serde::Serialize;

use crate::config::{BenchContext, BenchFailure, BenchOutput};
use crate::figures::FigureRow;
use crate::{Spread, limits, planner_passes, services, workflow, zk};

pub(crate) type Outcome = Result<BenchOutput, BenchFailure>;

pub(crate) fn failed(error: impl ToString) -> BenchFailure {
    BenchFailure::Failed(error.to_string())
}

/// One report, and its text.
pub(crate) fn object(report: &impl Serialize, text: String) -> Outcome {
    Ok(BenchOutput { value: serde_json::to_value(report).map_err(failed)?, text: Some(text) })
}

/// A list, and a table with a row for each item.
pub(crate) fn list<T: Serialize>(
    rows: &[T],
    headers: &[&str],
    context: &BenchContext<'_>,
    cells: impl Fn(&T) -> Vec<String>,
) -> Outcome {
    let text = (!rows.is_empty()).then(|| context.table(headers, rows.iter().map(cells)));
    Ok(BenchOutput { value: serde_json::to_value(rows).map_err(failed)?, text })
}

pub(crate) const FIGURES: [&str; 5] = ["WHAT", "VALUE", "UNIT", "P99", "MAX"];

pub(crate) fn of_workflow(report: &workflow::WorkflowReport, context: &BenchContext<'_>) -> String {
    let rates = report.rates.iter().map(|row| {
        vec![
            row.workers.to_string(),
            row.steps.to_string(),
            format!("{:.1}", row.ahead),
            format!("{:.1}", row.in_turn),
            format!("{:.0}", row.most),
            row.windmill.map_or_else(|| "-".to_owned(), |rate| format!("{rate:.1}")),
        ]
    });
    let headers = ["WORKERS", "STEPS", "STEPS/s", "WITHOUT QUEUE", "AT MOST", "WINDMILL"];
    let mut text = context.table(&headers, rates);
    let overheads = report.overheads.iter().map(|row| {
        vec![
            row.servers.to_string(),
            format!("{:.2}", row.p50_ms),
            format!("{:.2}", row.p99_ms),
            format!("{:.2}", row.fdatasync_ms),
        ]
    });
    let headers = ["SERVERS", "BETWEEN STEPS P50 ms", "P99 ms", "FDATASYNC ms"];
    text.push_str(&format!("\n\n{}", context.table(&headers, overheads)));
    if !report.waiting.is_empty() {
        let rows = report.waiting.iter().map(figure_row);
        text.push_str(&format!("\n\n{}", context.table(&FIGURES, rows)));
    }
    text
}

pub(crate) fn passes(
    rows: Result<Vec<planner_passes::PlannerPassRow>, impl ToString>,
    context: &BenchContext<'_>,
) -> Outcome {
    let rows = rows.map_err(failed)?;
    let headers = ["WHAT", "PLACEMENTS", "DECIDE ms", "APPLY ms"];
    list(&rows, &headers, context, |row| {
        vec![
            row.what.into(),
            row.placements.to_string(),
            spread(&row.decide_ms),
            spread(&row.apply_ms),
        ]
    })
}

pub(crate) fn figures(rows: &[FigureRow], context: &BenchContext<'_>) -> Outcome {
    list(rows, &FIGURES, context, figure_row)
}

pub(crate) fn figure_row(row: &FigureRow) -> Vec<String> {
    let number = |value: f64| {
        if value.fract() == 0.0 { format!("{value:.0}") } else { format!("{value:.2}") }
    };
    let more = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), number);
    vec![row.what.into(), number(row.value), row.unit.into(), more(row.p99), more(row.max)]
}

pub(crate) fn entries(rows: &[limits::LimitsRow], context: &BenchContext<'_>) -> Outcome {
    let headers = ["COMMAND", "INPUT", "OUTCOME", "ENTRIES", "LONGEST ms", "MEMORY MB", "ALL ms"];
    list(rows, &headers, context, |row| {
        let mut cells = vec![row.command.into(), row.input.into(), row.outcome.as_str().into()];
        let figures = [row.entries as f64, row.longest_ms, row.memory_mb, row.total_ms];
        cells.extend(figures.map(|figure| (figure.ceil() as u64).to_string()));
        cells
    })
}

const ZK: [&str; 7] = [
    "WORKLOAD",
    "TARGET",
    "OUTSTANDING",
    "PER SECOND",
    "P50 us",
    "P99 us",
    "RATIO (PER SECOND, P50, P99)",
];

pub(crate) fn zk_text(report: &zk::ZkBenchReport, context: &BenchContext<'_>) -> String {
    let first = report.rows.first().map(|row| row.target.as_str());
    let rows = report.rows.iter().map(|row| {
        let ratio = report.ratios.iter().find(|ratio| ratio.workload == row.workload);
        let ratio = if first == Some(row.target.as_str()) { ratio } else { None };
        vec![
            row.workload.to_string(),
            row.target.clone(),
            format!("{} x {}", row.connections, row.outstanding),
            spread(&row.per_second),
            spread(&row.p50_us),
            spread(&row.p99_us),
            ratio.map_or_else(
                || "-".to_owned(),
                |ratio| format!("{:.2}, {:.2}, {:.2}", ratio.per_second, ratio.p50, ratio.p99),
            ),
        ]
    });
    let table = context.table(&ZK, rows);
    let servers = report.servers.iter().map(|server| {
        let version = server.version.as_deref().unwrap_or("version unknown");
        format!("{}: {}, {version}, {}\n", server.label, server.addr, server.modes.join(" "))
    });
    format!("{}\n{}{table}", report.facts.line(), servers.collect::<String>())
}

pub(crate) const GAPS: [&str; 8] = [
    "TARGET",
    "WRITERS",
    "WRITES",
    "FAILED",
    "RECONNECTS",
    "EXPIRED",
    "LONGEST PAUSE ms",
    "LONGEST PER WRITER ms",
];

pub(crate) fn gap_row(row: &zk::GapRow) -> Vec<String> {
    vec![
        row.target.clone(),
        row.writers.to_string(),
        row.writes.to_string(),
        row.failed.to_string(),
        row.reconnects.to_string(),
        row.expired.to_string(),
        format!("{:.0}", row.gap_ms),
        format!("{:.0}", row.writer_gap_ms),
    ]
}

pub(crate) const SERVICES: [&str; 6] =
    ["WHAT", "SWARM ms", "ORCH ms", "RATIO", "MIN HEALTHY", "NOTE"];

pub(crate) fn services_row(row: &services::ServicesRow) -> Vec<String> {
    let dash = || "-".to_owned();
    let least = |least: Option<u32>| least.map_or_else(dash, |least| least.to_string());
    let fewest = match (row.swarm_least, row.orch_least) {
        (None, None) => dash(),
        (swarm, orch) => format!("{}, {}", least(swarm), least(orch)),
    };
    let failed = [("Swarm", row.swarm_requests), ("orch", row.orch_requests)].map(|(name, all)| {
        all.map(|all| {
            format!("{name}: {} of {} requests failed", all.failed, all.answered + all.failed)
        })
    });
    let note = (!row.note.is_empty()).then(|| row.note.clone());
    vec![
        row.what.clone(),
        row.swarm_ms.as_ref().map_or_else(dash, spread),
        row.orch_ms.as_ref().map_or_else(dash, spread),
        row.ratio.map_or_else(dash, |ratio| format!("{ratio:.2}")),
        fewest,
        note.into_iter().chain(failed.into_iter().flatten()).collect::<Vec<_>>().join("; "),
    ]
}

pub(crate) fn spread(spread: &Spread) -> String {
    format!("{:.1} ({:.1} to {:.1})", spread.median, spread.min, spread.max)
}
