//! Reads the `artifacts` of a step.

use super::reader::{Fields, Report};
use crate::limits::RUN_VALUES_MAX;

pub(super) fn read(fields: &Fields<'_>, report: &mut Report) -> Vec<String> {
    let wanted = "a path, or a list of paths, relative to the working directory";
    let artifacts = fields.get("artifacts");
    let artifacts = artifacts.and_then(|item| item.list_or_one(report, RUN_VALUES_MAX, wanted));
    let mut paths = Vec::new();
    for item in artifacts.unwrap_or_default() {
        let Some(path) = item.text(report, "a path") else { continue };
        let path = path.trim_end_matches('/').trim_start_matches("./").to_owned();
        let is_inside = !path.is_empty()
            && !path.starts_with('/')
            && path.len() <= 1024
            && path.split('/').all(|part| !matches!(part, "" | "." | ".."));
        if !is_inside {
            item.wrong(report, format!("{path:?} is not valid here; use {wanted}, without .."));
        }
        paths.push(path);
    }
    paths
}
