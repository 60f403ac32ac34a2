//! The tables that `orch bench` prints.

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{Cell, Output};
use orch_bench::figures::FigureRow;
use orch_bench::{Spread, limits, schedule, services, workflow, zk};

pub(crate) const FIGURES: [&str; 5] = ["WHAT", "VALUE", "UNIT", "P99", "MAX"];

pub(crate) fn of_workflow(report: &workflow::WorkflowReport, output: &Output) -> String {
    let rates = report.rates.iter().map(|row| {
        vec![
            Cell::number(row.workers),
            Cell::number(row.steps),
            format!("{:.1}", row.ahead).into(),
            format!("{:.1}", row.in_turn).into(),
            format!("{:.0}", row.most).into(),
            row.windmill.map_or_else(|| "-".to_owned(), |rate| format!("{rate:.1}")).into(),
        ]
    });
    let headers = ["WORKERS", "STEPS", "STEPS/s", "WITHOUT QUEUE", "AT MOST", "WINDMILL"];
    let mut text = output.table(&headers, rates);
    let overheads = report.overheads.iter().map(|row| {
        vec![
            Cell::number(row.servers),
            format!("{:.2}", row.p50_ms).into(),
            format!("{:.2}", row.p99_ms).into(),
            format!("{:.2}", row.fdatasync_ms).into(),
        ]
    });
    let headers = ["SERVERS", "BETWEEN STEPS P50 ms", "P99 ms", "FDATASYNC ms"];
    text.push_str(&format!("\n\n{}", output.table(&headers, overheads)));
    if !report.waiting.is_empty() {
        let rows = report.waiting.iter().map(figure_row);
        text.push_str(&format!("\n\n{}", output.table(&FIGURES, rows)));
    }
    text
}

pub(crate) fn passes(
    rows: Result<Vec<schedule::PlannerPassRow>, impl ToString>,
    context: &Context,
) -> Result<(), Failure> {
    let rows = rows.map_err(|error| Failure::failed(error.to_string()))?;
    let headers = ["WHAT", "PLACEMENTS", "DECIDE ms", "APPLY ms"];
    context.output.rows(&rows, &headers, "no measurements", |row| {
        vec![
            row.what.into(),
            Cell::number(row.placements),
            spread(&row.decide_ms).into(),
            spread(&row.apply_ms).into(),
        ]
    })
}

pub(crate) fn figures(rows: &[FigureRow], context: &Context) -> Result<(), Failure> {
    context.output.rows(rows, &FIGURES, "no measurements", figure_row)
}

pub(crate) fn figure_row(row: &FigureRow) -> Vec<Cell> {
    let number = |value: f64| {
        if value.fract() == 0.0 { format!("{value:.0}") } else { format!("{value:.2}") }
    };
    let more = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), number);
    vec![
        row.what.into(),
        number(row.value).into(),
        row.unit.into(),
        more(row.p99).into(),
        more(row.max).into(),
    ]
}

pub(crate) fn entries(rows: &[limits::LimitsRow], context: &Context) -> Result<(), Failure> {
    let headers = ["COMMAND", "INPUT", "OUTCOME", "ENTRIES", "LONGEST ms", "MEMORY MB", "ALL ms"];
    context.output.rows(rows, &headers, "no measurements", |row| {
        let mut cells = vec![row.command.into(), row.input.into(), row.outcome.as_str().into()];
        let figures = [row.entries as f64, row.longest_ms, row.memory_mb, row.total_ms];
        cells.extend(figures.map(|figure| Cell::number(figure.ceil() as u64)));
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

pub(crate) fn zk_text(report: &zk::ZkBenchReport, context: &Context) -> String {
    let first = report.rows.first().map(|row| row.target.as_str());
    let rows = report.rows.iter().map(|row| {
        let ratio = report.ratios.iter().find(|ratio| ratio.workload == row.workload);
        let ratio = ratio.filter(|_| first == Some(row.target.as_str()));
        vec![
            row.workload.to_string().into(),
            row.target.clone().into(),
            format!("{} x {}", row.connections, row.outstanding).into(),
            spread(&row.per_second).into(),
            spread(&row.p50_us).into(),
            spread(&row.p99_us).into(),
            ratio
                .map_or_else(
                    || "-".to_owned(),
                    |ratio| format!("{:.2}, {:.2}, {:.2}", ratio.per_second, ratio.p50, ratio.p99),
                )
                .into(),
        ]
    });
    let table = context.output.table(&ZK, rows);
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

pub(crate) fn gap_row(row: &zk::GapRow) -> Vec<Cell> {
    vec![
        row.target.clone().into(),
        Cell::number(row.writers),
        Cell::number(row.writes),
        Cell::number(row.failed),
        Cell::number(row.reconnects),
        Cell::number(row.expired),
        format!("{:.0}", row.gap_ms).into(),
        format!("{:.0}", row.writer_gap_ms).into(),
    ]
}

pub(crate) const SERVICES: [&str; 6] =
    ["WHAT", "SWARM ms", "ORCH ms", "RATIO", "MIN HEALTHY", "NOTE"];

pub(crate) fn services_row(row: &services::ServicesRow) -> Vec<Cell> {
    let dash = || "-".to_owned();
    let least = |least: Option<u32>| least.map_or_else(dash, |least| least.to_string());
    let fewest = match (row.swarm_least, row.orch_least) {
        (None, None) => dash(),
        (swarm, orch) => format!("{}, {}", least(swarm), least(orch)),
    };
    vec![
        row.what.clone().into(),
        row.swarm_ms.as_ref().map_or_else(dash, spread).into(),
        row.orch_ms.as_ref().map_or_else(dash, spread).into(),
        row.ratio.map_or_else(dash, |ratio| format!("{ratio:.2}")).into(),
        fewest.into(),
        row.note.clone().into(),
    ]
}

pub(crate) fn spread(spread: &Spread) -> String {
    format!("{:.1} ({:.1} to {:.1})", spread.median, spread.min, spread.max)
}
