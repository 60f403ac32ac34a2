//! Sources against the real `git http-backend`. Services have no replicas unless a test needs them.

mod access;
mod delivery;
mod faults;
mod files;
pub mod fixture;
mod ownership;
mod servers;
