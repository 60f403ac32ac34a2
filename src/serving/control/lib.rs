//! The one way into the cluster for every protocol: who the caller is, what it may do, admission of
//! jobs, the audit row, rate limits and work queues. Knows no protocol, and no web framework.
//!
//! Start at [`Context::propose`], and at `admission` for jobs.

use crate as control;
use orch_audit::AuditLog;
use orch_auth as auth;
use orch_consensus as consensus;
use orch_env as env;
use orch_env::clock;
use orch_env::observe;
use orch_jobfile as jobfile;
use orch_model as model;
use orch_planner as planner;
use orch_rpc as rpc;
use orch_series as series;
use orch_server as server;
use orch_state as state;
use orch_view as view;

pub mod limits;
pub mod admission;
pub mod agents;
pub mod audit;
pub mod caller;
mod consensus_reader;
mod context;
pub mod federated;
pub mod gauges;
mod idempotency;
pub mod identity;
mod login;
mod problem;
pub mod project_scope;
pub mod rate_limit;
pub mod refusal;
pub mod revocation;
pub mod trace;
pub mod work_queues;
pub mod zk_uploader;

pub use self::caller::Caller;
pub use self::consensus_reader::ConsensusReader;
pub use self::context::{
    ApiSecurity, Context, ContextParts, StreamSlot, blocking, only_project, project,
};
pub use self::login::Login;
pub use self::problem::{PROBLEMS, Problem, UNCHECKED};
pub use self::project_scope::ProjectScope;
pub use self::rate_limit::ApiRateLimiter;
