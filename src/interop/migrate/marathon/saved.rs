//! Reads a file: Marathon's backup, or a saved response of its REST API.

use std::io::Read;
use std::path::Path;

use serde_json::Value;

use super::error::SourceError;
use super::gzip::{decompress, is_compressed};
use super::instances;
use super::storage::MarathonState;
use super::{backup, tree};
use crate::limits::MARATHON_SOURCE_BYTES_MAX;
use orch_marathon::definitions;

/// Reads a file: Marathon's tar backup, or a JSON response of `/v2/groups` or `/v2/apps`,
/// optionally compressed with gzip.
///
/// # Errors
/// The file is unreadable or has another format.
#[expect(clippy::disallowed_methods, reason = "only the command line calls this")]
pub async fn from_file(path: &Path) -> Result<MarathonState, SourceError> {
    let place = path.display().to_string();
    let mut bytes = Vec::new();
    let max = MARATHON_SOURCE_BYTES_MAX;
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(max.saturating_add(1)).read_to_end(&mut bytes));
    read.map_err(|error| SourceError::Unreachable(format!("can't read {place}: {error}")))?;
    if bytes.len() as u64 > max {
        return Err(SourceError::TooLarge { place, max, unit: "bytes" });
    }
    if is_compressed(&bytes) {
        bytes = decompress(&bytes, max, &place)?.into();
    }
    let first = bytes.iter().find(|byte| !byte.is_ascii_whitespace());
    if matches!(first, Some(b'{' | b'[')) {
        let json = serde_json::from_slice(&bytes)
            .map_err(|error| SourceError::malformed(place.as_str(), error))?;
        return Ok(from_json(json));
    }
    let memory = backup::tree(&bytes, &place)?;
    if memory.is_empty() {
        let what = format!(
            "{place} is neither a backup of Marathon (tar) nor a response of its REST API (JSON)"
        );
        return Err(SourceError::NotMarathon(what));
    }
    let mut storage = tree::from_nodes(&memory, backup::ROOT).await?;
    storage.origin = format!("backup, {}", storage.origin);
    Ok(storage)
}

/// Reads a response of the REST API, including the tasks of its apps.
pub(super) fn from_json(json: Value) -> MarathonState {
    let mut tasks = Vec::new();
    let knows_instances = collect_tasks(&json, &mut tasks, 0);
    let mut instances: Vec<_> = tasks.into_iter().filter_map(instances::of_api_task).collect();
    instances.sort();
    instances.dedup();
    MarathonState {
        origin: "REST API".into(),
        definitions: definitions(json),
        instances,
        knows_instances,
        knows_pods: false,
    }
}

/// Collects the `tasks` of all apps at any depth. Returns whether any app has this field.
fn collect_tasks<'j>(json: &'j Value, found: &mut Vec<&'j Value>, depth: usize) -> bool {
    // Groups contain groups. The JSON parser limits the depth to 128 too.
    if depth > 128 {
        return false;
    }
    match json {
        Value::Array(items) => {
            items.iter().fold(false, |any, item| collect_tasks(item, found, depth + 1) | any)
        }
        Value::Object(map) => {
            let mut any = false;
            if let Some(Value::Array(tasks)) = map.get("tasks") {
                found.extend(tasks);
                any = true;
            }
            for key in ["apps", "groups", "app"] {
                if let Some(inner) = map.get(key) {
                    any |= collect_tasks(inner, found, depth + 1);
                }
            }
            any
        }
        _ => false,
    }
}
