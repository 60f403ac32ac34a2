//! The pure part of Marathon's API: definitions as clients send them, and the conversion of jobs
//! and replicas to apps and tasks.
//!
//! Start at [`AppDocument`]. A change is a difference between two translations, applied to the job
//! (`merge`), so that the job keeps its orch-specific settings.

mod from_job;
mod validate;
mod defaults;
mod document;
pub mod id;
mod merge;
mod selector;
pub mod task;

#[cfg(test)]
mod tests;

pub use self::document::{AppDocument, is_equivalent};
pub use self::from_job::service_ports;
pub use self::merge::{backfill, is_app, merge, unapplied_parameters};
pub use self::selector::LabelSelector;
pub use self::validate::{InvalidDefinition, TranslatedJob, TranslationContext};
