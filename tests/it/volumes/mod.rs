//! `orch volume`: its commands, and the procedures of its page in the manual.

mod commands;
mod procedures;
mod records;
