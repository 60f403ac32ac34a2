//! Context of all commands: API client, output format, read consistency and clock.

use super::client::Client;
use super::command::Globals;
use super::connection::Login;
use super::failure::Failure;
use super::output::Output;
use super::target;
use crate::clock::{Clock, SharedClock, SystemClock};
use crate::view::query::ConsistencyChoice;

/// Built from the global flags.
#[derive(Debug, Clone)]
pub(super) struct Context {
    pub(super) client: Client,
    pub(super) output: Output,
    pub(super) consistency: ConsistencyChoice,
    pub(super) clock: SharedClock,
}

impl Context {
    pub(super) fn new(globals: &Globals) -> Result<Self, Failure> {
        let login = Login::find(globals)?;
        if let Some(project) = &login.project {
            target::set_project(project.clone());
        }
        Self::with(login, globals)
    }

    /// For commands that ask no server, and so work whatever the contexts and variables say.
    pub(super) fn offline(globals: &Globals) -> Result<Self, Failure> {
        Self::with(Login::open(globals.addr.as_deref())?, globals)
    }

    /// The same settings for another cluster.
    pub(super) fn with(login: Login, globals: &Globals) -> Result<Self, Failure> {
        let clock = SystemClock::shared();
        let consistency = match globals.stale {
            true => ConsistencyChoice::Stale,
            false => ConsistencyChoice::Linearizable,
        };
        Ok(Self {
            client: Client::new(login, clock.clone())?,
            output: Output::new(globals.output, SystemClock.now()),
            consistency,
            clock,
        })
    }
}

#[cfg(test)]
impl Context {
    /// Prints tables; no server listens at the address.
    pub(super) fn for_tests() -> Self {
        Self::for_server("http://127.0.0.1:1")
    }

    /// Prints tables; sends requests to this server.
    pub(super) fn for_server(address: &str) -> Self {
        let globals = Globals { addr: Some(address.to_owned()), ..Globals::default() };
        Self::offline(&globals).unwrap()
    }
}
