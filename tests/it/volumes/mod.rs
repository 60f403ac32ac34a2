//! `orch volume`: its commands, and the procedures of its page in the manual.

mod choices;
mod commands;
mod disks;
mod dropped;
mod faults;
mod held;
mod history;
mod move_back;
mod move_faults;
mod moves;
mod procedures;
mod records;
mod reverts;
mod writers;

pub(crate) use self::records::{postgres, system_mounts};
