//! Declared clusters: one configuration for all servers, shared secrets, and workers that come and
//! go.

mod drain;
mod founding;
mod hosts;
mod recovery;
mod secrets;
