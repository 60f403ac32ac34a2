//! Commands that run jobs.

pub(crate) mod advise;
pub(crate) mod compose;
pub(crate) mod deploy;
pub(crate) mod image;
pub(crate) mod job_file;
mod lost_nodes;
mod lost_variables;
pub(crate) mod noun;
pub(crate) mod plan;
pub(crate) mod progress;
mod proxy_warnings;
pub(crate) mod release;
pub(crate) mod rollback;
pub(crate) mod run;
pub(crate) mod runs;
pub(crate) mod scale;
pub(crate) mod source;
pub(crate) mod stop;
pub(crate) mod topic;
mod unused_data;
pub(crate) mod value_changes;
pub(crate) mod verdict;
