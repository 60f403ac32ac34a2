//! What a release adds is written only once every server knows it: a server of the older release
//! would misread the entry, or stop. Here deleting a variable stands for what is new.

use orch::state::State;
use orch::state::format::FORMAT;

/// Makes the program treat a command as new in the next release.
pub const NEW_COMMAND: &str = "ORCH_TEST_NEW_COMMAND";

pub fn check(index: u64, before: &State, now: &State) {
    if before.format() > FORMAT {
        return;
    }
    for (key @ (_, path), _) in before.variables() {
        let is_there = now.layers().get(key).is_some();
        assert!(is_there, "entry {index} deletes {path}, and a server may be too old for that");
    }
}
