//! Go's text templates with Prometheus' variables and functions, for labels and annotations, and
//! for the bodies of webhooks.
//!
//! `parse` builds the tree, `expand` runs it, `functions` and `format` compute values. Never reads
//! series: an expansion that needs a query returns its text, and is repeated with the result.

mod expand;
mod format;
mod functions;
mod parse;
#[cfg(test)]
mod tests;

pub(super) use self::expand::{ExpandError, TemplateQueries};
pub(crate) use self::parse::{Template, TemplateSyntaxError};
