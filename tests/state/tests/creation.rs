//! Requests that may only create.

use std::sync::Arc;

use super::{id, pools, service};
use crate::deployments::releases::{ReleaseChange, ReleaseSubmission};
use crate::model::jobs::job::JobSpec;
use crate::{Command, RejectedCode, Request, Stamp, State};

fn release(specs: Vec<Arc<JobSpec>>) -> Command {
    let by = "ann".to_owned();
    ReleaseChange::Submit(ReleaseSubmission { specs, by, ..Default::default() }).into()
}

fn create(state: &mut State, key: &str, command: &Command) -> Result<(), RejectedCode> {
    let keyed = Request::idempotent(key.to_owned(), command.clone()).unwrap();
    let stamp = Stamp { index: state.stamp().index + 1, ..state.stamp() };
    let applied = state.apply(stamp, &Request { only_new: true, ..keyed });
    applied.reply.map(drop).map_err(|why| why.code)
}

#[test]
fn the_second_creation_is_refused_and_a_retry_is_not() {
    let job = Command::SubmitJob { spec: service("web", 1), if_version: None };
    for command in [job, pools::changes(1).remove(0)] {
        let mut state = State::newest();
        assert_eq!(create(&mut state, "first", &command), Ok(()));
        assert_eq!(create(&mut state, "second", &command), Err(RejectedCode::Conflict));
        assert_eq!(create(&mut state, "first", &command), Ok(()));
    }
}

#[test]
fn a_release_with_a_known_job_creates_none() {
    let mut state = State::newest();
    let first = release(vec![service("a", 1), service("b", 1)]);
    assert_eq!(create(&mut state, "first", &first), Ok(()));
    let second = release(vec![service("c", 1), service("b", 2)]);
    assert_eq!(create(&mut state, "second", &second), Err(RejectedCode::Conflict));
    assert!(state.job(&id("c")).is_none());
}
