//! An application of a migration, a web service and a worker is released and undone as a whole,
//! under a client that must see no failed request. `processes` has stand-ins for the three parts,
//! and `postgresql` real ones; both take the steps of `steps`.

mod admission;
mod client;
mod postgresql;
mod processes;
mod round_trips;
mod steps;
