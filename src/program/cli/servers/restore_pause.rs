//! `orch snapshot resume`, and the list of what restores have paused.

use reqwest::Method;

use crate::common::client::ApiCall;
use crate::common::confirm::confirm;
use crate::common::context::Context;
use crate::common::failure::Failure;
use crate::common::output::format::printable;
use crate::common::output::note;
use crate::view::query::ResumeRestore;
use crate::view::servers::restore_pause::RestorePauseStatus;

const RESUME_HINT: &str = "  when no other cluster does this work: orch snapshot resume";
const SERVICES_HINT: &str = "  to start only the services: orch snapshot resume --services";

/// One indented line for each kind, each after a line break.
pub(crate) fn lines(status: &RestorePauseStatus) -> String {
    status.items.iter().map(|item| "\n  ".to_owned() + &printable(&item.message)).collect()
}

/// Prints what is paused to stderr, if anything is.
pub(super) fn warn_of(status: &RestorePauseStatus) {
    if !status.is_empty() {
        let has_services = !status.clone().only_services().is_empty();
        let hint = if has_services { SERVICES_HINT } else { RESUME_HINT };
        note(&format!("warning: {}:{}\n{hint}", printable(&status.message), lines(status)));
    }
}

pub(crate) async fn warn_of_pause(context: &Context) {
    let status = context.client.json::<RestorePauseStatus>(ApiCall::get(["snapshot", "pause"]));
    warn_of(&context.optional("what a restore has paused", status.await).unwrap_or_default());
}

pub(super) async fn resume(
    query: ResumeRestore,
    yes: bool,
    context: &Context,
) -> Result<(), Failure> {
    let paused: RestorePauseStatus =
        context.client.json(ApiCall::get(["snapshot", "pause"])).await?;
    if query.services {
        let paused = paused.only_services();
        if !paused.is_empty() {
            let what = format!(
                "These then start with the secrets and addresses of the original cluster:{}\nTheir \
                 hosts must have no route to it, or to the outside services that it uses.",
                lines(&paused)
            );
            confirm(yes, &what)?;
        }
    } else if paused.rehearsal {
        let what = format!(
            "This ends the rehearsal, and these then act on the outside:{}\nThe original cluster \
             must be gone for good.",
            lines(&paused)
        );
        confirm(yes, &what)?;
    }
    let call = ApiCall::new(Method::POST, ["snapshot", "resume"]).query(&query);
    let resumed: RestorePauseStatus = context.client.json(call).await?;
    context.output.value(&resumed, || {
        if resumed.is_empty() && query.services {
            "no service is paused by a restore".to_owned()
        } else if resumed.is_empty() {
            "nothing is paused by a restore".to_owned()
        } else {
            format!("resumed:{}", lines(&resumed))
        }
    })
}
