//! Parses JSON into the tree of the other formats.

use crate::reader::Diagnostics;
use crate::tree::{Node, Position};
use crate::yaml;

/// A JSON parser checks the syntax. The positions come from parsing it as YAML, which includes
/// JSON.
pub(super) fn documents(text: &str, report: &mut Diagnostics) -> Vec<Node> {
    if let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(text) {
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        let at = Position {
            line: count(error.line()),
            column: count(error.column()),
            ..Position::START
        };
        let message = format!("not valid JSON: {error}");
        report.add_syntax_error(at, message.split(" at line ").next().unwrap_or_default());
        return Vec::new();
    }
    yaml::documents(text, report)
}
