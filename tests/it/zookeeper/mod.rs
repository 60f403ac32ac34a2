//! ZooKeeper moves in: against real servers and the files that they wrote.

mod client;
mod curator;
mod cutover_faults;
mod differential;
mod endpoint;
mod files;
mod import;
mod import_ensembles;
mod import_faults;
mod large;
mod logins;
mod memory;
mod migration;
mod migration_faults;
mod observer;
mod older_releases;
mod restore;
mod servers;
mod settings;
mod tree;
mod verbs;
