//! The defaults that a job gets only with a change of its file. Reading a file leaves them out, so
//! that an unchanged file still gives the job that an earlier release has stored. Only reading
//! shows whether a Compose file states an order, so that default is taken back here instead.

use std::sync::Arc;

use crate::control::Problem;
use crate::model::jobs::job::{JobSpec, TaskSpec, UpdateOrder};
use crate::model::proxies::expose::{AuthTransport, ExposeSpec};
use crate::model::runs::workflow::StepAction;
use crate::model::time::Millis;
use crate::model::values::validate::may_have_pipe;
use crate::state::format::Rule;
use crate::state::{Command, Stamp, State};

/// Gives new and changed jobs `pipefail`, and HTTPS for routes with `auth`.
///
/// # Errors
/// Such a route can't be redirected, and its file does not accept that.
pub fn add_defaults(state: &State, jobs: &mut [JobSpec]) -> Result<(), Problem> {
    for job in jobs {
        if !state.has(Rule::ManualMoves) {
            // Servers of the release before would drop the field.
            let drop_key = |task: &mut TaskSpec| task.edit_mounts(|how| how.manual_move = false);
            job.each_part(|part| part.tasks.iter_mut().for_each(drop_key));
        }
        if job.overlaps_without_data() {
            keep_stop_first(state, job);
        }
        if !state.has(Rule::FileDefaults) {
            // Servers of the release before would drop the field.
            job.expose.values_mut().for_each(|exposed| exposed.auth_transport = None);
        } else if lacks_defaults(job) && !is_stored_as(state, job, lacks_defaults) {
            add_pipefail(job);
            add_redirects(job)?;
        }
    }
    Ok(())
}

/// Keeps the order that earlier releases gave a Compose service: for an unchanged file, and while
/// the leader may be one that would not consider the volumes of its image.
fn keep_stop_first(state: &State, job: &mut JobSpec) {
    let mut earlier = job.clone();
    earlier.update.order = Some(UpdateOrder::StopFirst);
    if job.shutdown_delay == JobSpec::shutdown_delay_default()
        && state.job(&job.id()).is_some_and(|known| known.spec().shutdown_delay == Millis(0))
    {
        earlier.shutdown_delay = Millis(0);
    }
    let has_order = |stored: &JobSpec| stored.update.order.is_some();
    if !state.has(Rule::HostData) || is_stored_as(state, &earlier, has_order) {
        *job = earlier;
    }
}

fn lacks_pipefail(action: &StepAction) -> bool {
    // Other scripts keep their shell, which may be one without that option.
    matches!(action, StepAction::Task(step)
        if !step.pipefail && step.run.as_deref().is_some_and(may_have_pipe))
}

fn lacks_defaults(job: &JobSpec) -> bool {
    let mut steps = job.workflow.iter().flat_map(|workflow| &workflow.steps);
    steps.any(|step| lacks_pipefail(&step.action))
        || job.expose.values().any(ExposeSpec::asks_in_clear_text)
}

/// Only `apply` knows what a file is stored as, for example with which service ports.
/// `is_earlier` spares that for the stored jobs which have the default.
fn is_stored_as(state: &State, job: &JobSpec, is_earlier: fn(&JobSpec) -> bool) -> bool {
    let id = job.id();
    let Some(stored) = state.job(&id).filter(|known| !known.purged).map(|known| known.spec())
    else {
        return false;
    };
    if !is_earlier(stored) {
        return false;
    }
    let mut spec = JobSpec { adopts_existing: true, ..job.clone() };
    state.translate_disk(&mut spec);
    let mut after = state.clone();
    let stamp = Stamp { index: state.stamp().index + 1, ..state.stamp() };
    let submit = Command::SubmitJob { spec: Arc::new(spec), if_version: None };
    after.apply(stamp, &submit.into()).reply.is_ok()
        && after.job(&id).is_some_and(|known| {
            // Scaling is no change of the file.
            let replicas_owner = stored.replicas_owner.clone();
            JobSpec { kind: stored.kind, replicas_owner, ..JobSpec::clone(known.spec()) }
                == **stored
        })
}

fn add_pipefail(job: &mut JobSpec) {
    for step in job.workflow.iter_mut().flat_map(|workflow| &mut Arc::make_mut(workflow).steps) {
        if lacks_pipefail(&step.action)
            && let StepAction::Task(task) = &mut step.action
        {
            task.pipefail = true;
        }
    }
}

fn add_redirects(job: &mut JobSpec) -> Result<(), Problem> {
    let id = job.id();
    for (name, exposed) in job.expose.iter_mut().filter(|(_, one)| one.asks_in_clear_text()) {
        if exposed.port.is_some() {
            return Err(Problem::invalid(format!(
                "job {id}: expose.{name}: a service port has no TLS, so auth would take passwords in \
                 clear text; use host instead of port, or accept that with redirect_to_https: false"
            )));
        }
        exposed.auth_transport = Some(AuthTransport::Https);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobfile::{Format, read};

    const SITE: &str = "job: web\nreplicas: 1\nimage: a\nports: { http: 80 }\nexpose: { http: { host: a.example, \
                        auth: { forward: 'http://sso.default.orch/' }KEYS } }\n";
    const DUMP: &str = "job: dump\nsteps: { one: { image: a, run: 'dump | gzip' } }\n";

    fn job(text: &str) -> JobSpec {
        read(&text.replace("KEYS", ""), Format::Yaml).unwrap().remove(0)
    }

    fn admitted(state: &State, text: &str) -> Result<JobSpec, Problem> {
        let mut jobs = [job(text)];
        add_defaults(state, &mut jobs).map(|()| jobs[0].clone())
    }

    #[test]
    fn a_stored_job_gets_the_defaults_with_the_next_change_of_its_file() {
        for text in [SITE, DUMP] {
            let mut state = State::newest();
            assert!(
                lacks_defaults(&job(text)) && !lacks_defaults(&admitted(&state, text).unwrap())
            );
            let submit = Command::SubmitJob { spec: job(text).into(), if_version: None };
            state.apply(Stamp { index: 1, ..Stamp::default() }, &submit.into()).reply.unwrap();
            assert_eq!(admitted(&state, text).unwrap(), job(text));
            assert!(!lacks_defaults(&admitted(&state, &format!("{text}priority: 60")).unwrap()));
        }
    }

    #[test]
    fn a_compose_service_becomes_start_first_with_the_next_change_of_its_file() {
        let file = "job: web\nreplicas: 1\nimage: a\nports: { http: 80 }\nlegacy_environment: \
                    compose\nexpose: { http: { host: a.example } }\n";
        let earlier = job(&format!("{file}update: {{ order: stop-first }}\nshutdown_delay: 0s"));
        let order = |state: &State, text: &str| admitted(state, text).unwrap().order();
        assert_eq!(order(&State::before_log(), file), UpdateOrder::StopFirst);
        let mut state = State::newest();
        assert_eq!(order(&state, file), UpdateOrder::StartFirst);
        let submit = Command::SubmitJob { spec: earlier.clone().into(), if_version: None };
        state.apply(Stamp { index: 1, ..Stamp::default() }, &submit.into()).reply.unwrap();
        assert_eq!(admitted(&state, file).unwrap(), earlier);
        assert_eq!(order(&state, &format!("{file}priority: 60")), UpdateOrder::StartFirst);
    }

    #[test]
    fn a_password_in_clear_text_has_to_be_accepted() {
        let transport = |keys: &str| {
            let job = admitted(&State::newest(), &SITE.replace("KEYS", keys));
            job.map(|job| job.expose.values().next().unwrap().auth_transport).ok()
        };
        assert_eq!(transport(""), Some(Some(AuthTransport::Https)));
        assert_eq!(transport(", redirect_to_https: false"), Some(Some(AuthTransport::Any)));
        assert_eq!(transport(", port: 10001"), None);
        assert_eq!(transport(", port: 10001, redirect_to_https: true"), None);
        assert!(transport(", port: 10001, redirect_to_https: false").is_some());
    }
}
