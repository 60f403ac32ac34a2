//! Standing orders as the API shows them.

use crate::model::backup::BackupPlan;
use crate::model::time::Timestamp;
use crate::state::State;
use crate::state::authors::StandingOrder;
use crate::view::standing_order::StandingOrderRow;

pub fn row(state: &State, order: &StandingOrder, now: Timestamp) -> StandingOrderRow {
    let author = state.order_author(order);
    let loss = state.order_loss(order, now);
    StandingOrderRow {
        order: order.to_string(),
        project: order.project().map(ToString::to_string),
        loss: loss
            .zip(author.as_ref())
            .map(|(loss, author)| state.describe_loss(order, loss, author)),
        author,
        suspended: loss.is_some() && state.is_suspended_by_loss(order),
        takeover: order.takeover_command(),
    }
}

/// The losses of a backup's authors that do not suspend it.
pub(crate) fn backup_warnings(state: &State, plan: &BackupPlan, now: Timestamp) -> Vec<String> {
    let rows = state.backup_orders(plan).into_iter().map(|order| row(state, &order, now));
    rows.filter(|row| !row.suspended).filter_map(|row| row.warning()).collect()
}
