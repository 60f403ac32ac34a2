//! What the planning loop and the offers to Mesos frameworks have to know of each other.

use std::collections::BTreeSet;

use tokio::sync::watch;

use crate::model::name::{NodeName, ProjectName};

/// Clones refer to the same one.
#[derive(Debug, Clone, Default)]
pub struct OfferExchange {
    /// From the planning loop: the nodes whose free capacity it collects for a job.
    pub reserved_nodes: watch::Sender<BTreeSet<NodeName>>,
    /// For the planning loop: the projects whose frameworks wait for offers.
    pub waiting_projects: watch::Sender<BTreeSet<ProjectName>>,
}
