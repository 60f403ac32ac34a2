//! Table rows: single figures and distributions.

use serde::Serialize;

/// A measured value, or the distribution of several.
#[derive(Debug, Clone, Serialize)]
pub struct FigureRow {
    /// What was measured.
    pub what: &'static str,
    /// Unit: `s`, `ms`, `1/s`, `cores`, `MiB`, `MB`, `MB/s`, `B` or empty.
    pub unit: &'static str,
    /// The value, or the median of a distribution.
    pub value: f64,
    /// 99th percentile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99: Option<f64>,
    /// Maximum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<f64>,
}

/// A row with a single value.
pub(super) fn figure(what: &'static str, unit: &'static str, value: f64) -> FigureRow {
    FigureRow { what, unit, value, p99: None, max: None }
}

/// A row with a distribution; zeros if `values` is empty.
pub(super) fn distribution(
    what: &'static str,
    unit: &'static str,
    mut values: Vec<f64>,
) -> FigureRow {
    values.sort_by(f64::total_cmp);
    let at = |part: f64| {
        let place = ((values.len() as f64 * part) as usize).min(values.len().saturating_sub(1));
        values.get(place).copied().unwrap_or_default()
    };
    FigureRow { what, unit, value: at(0.5), p99: Some(at(0.99)), max: Some(at(1.0)) }
}

/// Resident memory of this process in MiB.
pub(super) fn resident_mib() -> f64 {
    let status = procfs::process::Process::myself().and_then(|process| process.status());
    status.ok().and_then(|status| status.vmrss).unwrap_or_default() as f64 / 1024.0
}
