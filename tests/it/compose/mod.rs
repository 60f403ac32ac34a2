//! Compose files: run as they stand, beside docker-compose.

mod beside;
mod builds;
mod checkouts;
mod commands;
mod engine;
mod environments;
