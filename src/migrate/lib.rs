//! Readers for the data of Marathon and ZooKeeper: from files, from their storage, or over the
//! network.
//!
//! They return the data in the other system's own format; modules such as `marathon` translate it.

use crate as migrate;
use orch_consensus as consensus;
use orch_env::{self as env, net};
use orch_jute as jute;
use orch_model::{self as model, limits};
use orch_state as state;

pub mod marathon;
pub mod zookeeper;
