//! Standing orders with their authors.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A setting that goes on acting for its author, such as a backup, a receiver or a webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StandingOrderRow {
    /// The order's kind and name, in words.
    pub order: String,
    /// The order's project; none if it belongs to the cluster.
    pub project: Option<String>,
    /// The order's author; none if it was put before release 0.5.0, or without a token.
    pub author: Option<String>,
    /// What the author has lost since, in words.
    pub loss: Option<String>,
    /// Whether that loss suspends the order.
    pub suspended: bool,
    /// The command that makes its caller the order's author.
    pub takeover: String,
}

impl StandingOrderRow {
    /// The loss of the order's author with its remedy, if there is one.
    pub fn warning(&self) -> Option<String> {
        let Self { order, takeover, .. } = self;
        let loss = self.loss.as_ref()?;
        Some(if self.suspended {
            format!("{order} is suspended: {loss}; check it, then take it over: {takeover}")
        } else {
            format!("{order} is still in effect: {loss}; remove it, or take it over: {takeover}")
        })
    }
}
