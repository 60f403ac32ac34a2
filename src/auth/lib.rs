//! Certificates and secrets: the cluster's authority, what members show each other, TLS on every
//! connection, the secrets of tokens, the keyring, and what issuers sign.
//!
//! Start at `authority` for who signs, at `credentials` for what a running process uses. Knows
//! nothing of the replicated state.

use orch_ground::{clock, disk, fault, net};
use orch_model::{self as model, limits};
use orch_rpc as rpc;

pub mod agent;
pub mod authority;
pub mod claims;
pub mod client;
pub mod config;
pub mod credentials;
pub mod gate;
mod hooks;
pub mod hosts;
pub mod identity;
pub mod join;
pub mod jwt;
pub mod keyring;
pub mod keys;
pub mod members;
pub mod oauth;
mod passphrase;
pub mod people;
pub mod sealed;
pub mod secret;
pub mod session;
pub mod signer;
pub mod sniff;
pub mod store;
pub mod web;
