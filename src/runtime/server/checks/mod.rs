//! The steps and checks of deployments: collects the measurements for `planner::analysis`.

mod controller;
mod counts;
mod query;

pub use self::controller::CheckController;
pub(crate) use self::counts::CheckCountStore;
