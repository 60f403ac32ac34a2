//! Compose files: run as they stand, beside docker-compose.

mod beside;
mod commands;
mod engine;
