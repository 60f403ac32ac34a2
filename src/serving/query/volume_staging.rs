//! Warnings about the outdated copies that a move back can't keep until its switch.

use crate::model::volume_move::{MoveMembers, MoveOrder, OutdatedTarget};
use crate::state::State;
use crate::state::format::Rule;

/// One warning for each outdated copy that a move overwrites.
pub fn overwrite_warnings(state: &State, order: &MoveOrder, members: &MoveMembers) -> Vec<String> {
    let to = &order.to;
    let mut warnings = Vec::new();
    for (volume, target) in state.outdated_targets(order, members) {
        let remedy = match target {
            OutdatedTarget::Kept => continue,
            OutdatedTarget::GivenUp => String::new(),
            OutdatedTarget::OldFormat => format!(
                "; keeping it needs format {}, see: orch help upgrade",
                Rule::StagedCopies.format()
            ),
            OutdatedTarget::OldAgent => format!("; to keep it, upgrade the agent of {to} first"),
        };
        warnings.push(format!(
            "the move overwrites the outdated copy of volume {} on {to}, which is lost if the move \
             fails{remedy}",
            volume.name
        ));
    }
    warnings
}
