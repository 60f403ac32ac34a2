//! Parses a file in any of the formats into its documents.

use crate::Format;
use crate::limits::{JOB_FILE_BYTES_MAX, RELEASE_BODY_BYTES_MAX};
use crate::syntax::reader::Diagnostics;
use crate::syntax::tree::{Node, Position, Value};
use crate::syntax::{json, toml, yaml};

pub(crate) fn documents(text: &str, format: Format, report: &mut Diagnostics) -> Vec<Node> {
    let max = if report.has_encoded_files { RELEASE_BODY_BYTES_MAX } else { JOB_FILE_BYTES_MAX };
    if text.len() > max {
        let message = format!("the file has {} bytes; the maximum is {max}", text.len());
        report.add(Position::START, "", message);
        return Vec::new();
    }
    match format {
        Format::Yaml => yaml::documents(text, report),
        Format::Json => json::documents(text, report),
        Format::Toml => toml::document(text, report).into_iter().collect(),
    }
}

/// The documents, and the items of those that are lists.
pub(crate) fn items(documents: &[Node]) -> impl Iterator<Item = &Node> {
    documents.iter().flat_map(|document| match &document.value {
        Value::List(items) => items.as_slice(),
        _ => std::slice::from_ref(document),
    })
}
