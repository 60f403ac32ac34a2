//! A read-only Git client: lists references, and fetches one commit into memory.
//!
//! It does not use gix, which adds megabytes to the binary, and whose transports bypass the rules
//! for calls to the outside, the limits and the simulation. Servers are not trusted: the ID of each
//! object is computed from its contents. Never writes a repository to disk. Start at [`Remote`].

use orch_auth as auth;
use orch_env as env;
use orch_model as model;

pub mod limits;
pub mod memory;
pub mod pack;
pub mod protocol;
mod address;
mod checkout;
mod credentials;
mod error;
mod http;
mod object;
mod remote;
mod reservation;
mod signature;
mod ssh;

#[cfg(test)]
mod tests;

pub use address::check_url;
pub use checkout::Checkout;
pub use credentials::Credentials;
pub use error::GitError;
pub use object::{Commit, ObjectId, ObjectKind};
pub use remote::Remote;
pub use signature::AllowedSigners;
