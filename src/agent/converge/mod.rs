//! Reconciles assigned allocations with observed tasks, and returns the next actions. Pure: no
//! clock, no socket, no async task; time and results come in as events.
//!
//! Level-triggered: each decision looks at what is wanted and what is known now, never at how it
//! came about. A task has at most one operation in flight, and its result updates what is known.
//! So events may be late, repeated or lost, and tasks still reach the assigned state.
//!
//! Start at `Converge::handle` in `machine`, then `Task::decide` in `task`; `account` interprets
//! results, `checks` reacts to health checks, `away` handles lost contact with the servers, `ended`
//! deletes ended allocations, `start_order` delays starts after a reboot, and `unknown` answers stop
//! orders for allocations that the agent does not know.

mod account;
mod alloc;
mod away;
mod checks;
mod ended;
mod event;
mod machine;
mod start_order;
mod task;
mod unknown;

#[cfg(test)]
mod tests;

pub(super) use alloc::Alloc;
pub(super) use event::{Action, CheckKind, Event, Everything, Finding, StopOrder};
pub(super) use machine::Converge;
