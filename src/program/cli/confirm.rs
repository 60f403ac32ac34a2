//! Confirmation of a change, on a terminal or by `--yes`.

use crate::failure::{Exit, Failure};
use crate::output::note;

/// Asks for confirmation on a terminal.
pub(super) fn confirm(yes: bool, what: &str) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    if !std::io::IsTerminal::is_terminal(&std::io::stdin()) {
        return Err(Failure::usage(what).hint("add --yes when there is no terminal to ask on"));
    }
    note(&format!("{what} Type yes to continue:"));
    let mut answer = String::new();
    std::io::stdin()
        .read_line(&mut answer)
        .map_err(|error| Failure::failed(format!("can't read the answer: {error}")))?;
    match answer.trim() {
        "yes" => Ok(()),
        _ => Err(Failure::new(Exit::REFUSED, "not confirmed; nothing was changed")),
    }
}
