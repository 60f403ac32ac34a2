//! Certificates and secrets: the cluster's authority, certificates of members, TLS on every
//! connection, the secrets of tokens, the keyring, and tokens of issuers.
//!
//! Start at `authority` for signing, at `credentials` for the certificates of a running process.
//! Knows nothing of the replicated state.

#![cfg_attr(test, expect(clippy::disallowed_methods, reason = "unit tests are not simulated"))]

use orch_env::{clock, disk, fault, net, remedy, tls};
use orch_model as model;
use orch_rpc as rpc;

pub mod limits;
pub mod acme;
pub mod agent;
pub mod authority;
pub mod claims;
pub mod client;
pub mod config;
pub mod credentials;
pub mod founding;
pub mod gate;
pub mod webhook_secrets;
pub mod host_certs;
pub mod identity;
pub mod join;
pub mod jwt;
pub mod keyring;
pub mod keys;
pub mod members;
pub mod oauth;
mod passphrase;
pub mod client_certs;
mod recovery;
pub mod renewal;
pub mod sealed;
pub mod secret;
pub mod secret_join;
pub mod session;
pub mod shared_secret;
pub mod signer;
pub mod sniff;
pub mod store;
pub mod web;
