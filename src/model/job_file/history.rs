//! Reads what is kept of a task: its own metrics, and its output.

use super::health::{port_asked, port_named};
use super::keys;
use super::reader::{Fields, Item, Report};
use super::tree::Value;
use crate::limits::{OUTPUT_KEPT_BYTES_MIN, OUTPUT_KEPT_MS};
use crate::model::job::{MetricsSource, OutputKept, PortSpec};
use crate::model::time::Millis;

/// Reads `metrics`: a port, or a port and a path.
pub(super) fn metrics(
    item: &Item<'_>,
    ports: &[PortSpec],
    report: &mut Report,
) -> Option<MetricsSource> {
    let mut path = MetricsSource::PATH.to_owned();
    let port = match &item.node.value {
        Value::Map(_) => {
            let fields = item.fields(report, "a port, or a map of port and path")?;
            fields.check_keys(report, keys::METRICS, &[]);
            if let Some(item) = fields.get("path") {
                path = item.text(report, "a path, for example /metrics")?;
                let is_valid = path.starts_with('/')
                    && path.len() <= 2048
                    && path.chars().all(|c| c.is_ascii_graphic());
                if !is_valid {
                    let message = format!("{path:?} is not a valid path; start it with /");
                    item.wrong(report, message);
                }
            }
            port_asked(&fields, item, ports, report)
        }
        _ => {
            let name = item.text(report, "a port name, for example http")?;
            port_named(item, &name, ports, report)
        }
    };
    Some(MetricsSource { port: port?, path })
}

/// Reads `logs`.
pub(super) fn logs(fields: &Fields<'_>, report: &mut Report) -> OutputKept {
    let item = fields.get("logs");
    let Some(fields) = item.and_then(|item| item.fields(report, "a map, for example { keep: 7d }"))
    else {
        return OutputKept::default();
    };
    fields.check_keys(report, keys::LOGS, &[]);
    OutputKept {
        keep: fields.get("keep").and_then(|item| {
            item.duration(report, Millis(*OUTPUT_KEPT_MS.start())..=Millis(*OUTPUT_KEPT_MS.end()))
        }),
        size: fields.get("size").and_then(|item| item.bytes(report, OUTPUT_KEPT_BYTES_MIN)),
    }
}
