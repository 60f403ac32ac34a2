//! Confirmation of a change, on a terminal or by `--yes`.

use std::io::IsTerminal as _;

use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, command_with};
use crate::common::output::{note, warn};
use crate::view::deployments::release::EMPTY_VOLUME;

/// Whether a user can see a question and answer it. Programs read the other output formats.
pub(crate) fn is_interactive(context: &Context) -> bool {
    context.output.is_text() && std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks for confirmation on a terminal.
pub(crate) fn confirm(yes: bool, what: &str) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        let failure = Failure::new(Exit::REFUSED, what);
        return Err(failure.hint("add --yes when there is no terminal to ask on"));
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

/// Asks on a terminal whether the host of a lost node is off.
pub(crate) fn confirm_switched_off(node: &str) -> Result<(), Failure> {
    confirm(false, &format!("Is the host of {node} switched off?"))
}

/// Sends a request with `accept_empty` as given. If the server refuses it for the data that a job
/// would lose, a terminal asks in place of the flag. Returns whether that was accepted too.
pub(crate) async fn with_consent<T>(
    is_accepted: bool,
    send: impl AsyncFn(bool) -> Result<T, Failure>,
    context: &Context,
) -> Result<(T, bool), Failure> {
    let refusal = match send(is_accepted).await {
        Err(failure) if failure.reason_code.as_deref() == Some(EMPTY_VOLUME) => failure,
        other => return Ok((other?, is_accepted)),
    };
    if !is_interactive(context) {
        return Err(refusal.hint(command_with(&["--accept-empty".to_owned()])));
    }
    warn(&refusal.message);
    confirm(false, "These jobs may start without their data.")?;
    Ok((send(true).await?, true))
}
