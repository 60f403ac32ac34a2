//! Sizes pools of nodes. `decide` makes the decisions; `trial` answers their questions by running the
//! scheduler on a copy of the state with more or fewer nodes, so that both have the same rules.

mod decide;
mod health;
mod trial;

pub use self::decide::decide;
pub use self::health::{failures, mass_loss};
pub(crate) use self::trial::fits_new_node;
