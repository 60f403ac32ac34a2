//! How files are submitted, and what is said at the end of a release.

use std::sync::Arc;

use axum::http::{StatusCode, Uri};
use axum::{Json, Router};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::summary::summary;
use super::undo::newest_in_effect;
use super::*;
use crate::jobfile::{self, Format};
use crate::jobs::job_file::JobFile;
use crate::jobs::submit::{Attachments, Submission, in_dependency_order};

/// A file of jobs, each with the job that it depends on.
fn file(name: &str, jobs: &[(&str, &[&str])]) -> JobFile {
    let job = |(job, needs): &(&str, &[&str])| {
        let mut job = json!({"job": job, "image": "x"});
        if !needs.is_empty() {
            job["depends_on"] = json!(needs);
        }
        job
    };
    let text = Value::from_iter(jobs.iter().map(job)).to_string();
    let jobs = jobfile::read(&text, Format::Json).unwrap();
    JobFile { name: name.to_owned(), text, format: Format::Json, jobs }
}

#[test]
fn a_migration_is_sent_before_the_jobs_of_other_files_that_wait_for_it() {
    let order = |files: &[JobFile]| {
        Vec::from_iter(in_dependency_order(files).into_iter().map(|file| file.name))
    };
    let web = file("web", &[("web", &["migrate"])]);
    let base = file("base", &[("migrate", &[]), ("worker", &["migrate"])]);
    assert_eq!(order(&[web, base]), ["base", "web"]);
    let app = file("app", &[("db", &[]), ("web", &["migrate"])]);
    let migrate = file("migrate", &[("migrate", &["db"])]);
    let both = in_dependency_order(&[app, migrate]);
    assert_eq!(both.len(), 1);
    assert_eq!(jobfile::read(&both[0].text, Format::Json).unwrap().len(), 3);
}

/// Submits to a server that answers `POST /v1/releases` with a 404. Returns the paths that were
/// requested, and the exit code.
async fn submit(files: &[JobFile]) -> (Vec<String>, Exit) {
    let paths = Arc::new(Mutex::new(Vec::new()));
    let seen = paths.clone();
    let router = Router::new().fallback(move |uri: Uri, _: String| {
        seen.lock().push(uri.path().to_owned());
        let problem =
            json!({"type": "x", "title": "x", "status": 404, "detail": "x", "code": "not_found"});
        std::future::ready(match uri.path() {
            "/v1/jobs" => (StatusCode::OK, Json(json!({"jobs": []}))),
            _ => (StatusCode::NOT_FOUND, Json(problem)),
        })
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let context = Context::for_server(&format!("http://{}", listener.local_addr().unwrap()));
    tokio::spawn(async move { axum::serve(listener, router).await });
    let project = &ProjectFlag::default();
    let submission = Submission {
        files,
        project,
        removes: &[],
        atomic: None,
        commit: None,
        pull: false,
        if_version: None,
        accept_empty: false,
        attachments: &Attachments::default(),
    };
    let exit = submission.send(&context).await.map_or_else(|failure| failure.exit, |_| Exit::DONE);
    let paths = paths.lock().clone();
    (paths, exit)
}

#[tokio::test]
async fn the_files_of_a_refused_release_are_not_sent_one_by_one() {
    let files = [file("a", &[("a", &[])]), file("b", &[("b", &[])])];
    assert_eq!(submit(&files[..1]).await, (vec!["/v1/jobs".to_owned()], Exit::DONE));
    assert_eq!(submit(&files).await, (vec!["/v1/releases".to_owned()], Exit::NOT_FOUND));
}

/// Release 4 of shop, with these fields in the place of the usual ones.
fn release(more: &Value) -> ReleaseRow {
    let job = |name: &str, state: &str, new: u32, other: u32| {
        json!({
            "job": name, "type": "service", "before": 1, "after": 2, "version": 2, "state": state,
            "healthy_new": new, "healthy_other": other, "message": ""
        })
    };
    let mut row = json!({
        "project": "shop", "number": 4, "at": "2026-11-20T08:00:00Z", "by": "ci", "atomic": false,
        "state": "succeeded", "message": "", "undoing": false, "removals": [], "hidden": 0,
        "jobs": [job("web", "up", 2, 0), job("worker", "reverted", 0, 1)]
    });
    for (key, value) in more.as_object().unwrap() {
        row[key] = value.clone();
    }
    serde_json::from_value(row).unwrap()
}

#[test]
fn a_failed_release_names_what_runs_what_is_left_and_the_undo() {
    let removals = json!([{"job": "old", "state": "left_undone", "message": "still runs"}]);
    let row = release(&json!({"state": "failed", "removals": removals}));
    assert_eq!(
        summary(&row, ""),
        "release 4 of shop failed\n  on the new release: web\n  on the old release: worker\n  \
         shop/old: still runs\n  to undo it: orch release undo 4 -p shop"
    );
}

#[test]
fn an_undo_names_the_jobs_that_have_not_returned() {
    let jobs = json!([{
        "job": "web", "after": 2, "state": "failed", "deferred": true, "healthy_new": 1,
        "healthy_other": 0, "message": ""
    }]);
    let row = release(&json!({"undoes": 3, "state": "superseded", "jobs": jobs}));
    let text = summary(&row, "");
    assert!(text.contains("shop/web has not returned"), "{text}");
}

#[test]
fn an_undo_without_a_number_never_takes_an_undo_or_what_is_undone() {
    let rows = [
        release(&json!({"number": 5, "undoes": 4})),
        release(&json!({"undone_by": 5})),
        release(&json!({"number": 3})),
    ];
    let choice = |rows: &[ReleaseRow]| {
        newest_in_effect(rows, &ProjectName::default()).map_err(|failure| failure.exit)
    };
    assert_eq!(choice(&rows), Ok(3));
    assert_eq!(choice(&rows[..2]), Err(Exit::REFUSED));
    assert_eq!(choice(&[]), Err(Exit::NOT_FOUND));
}

#[test]
fn an_undo_that_has_failed_is_tried_again() {
    let undo = release(&json!({"number": 5, "undoes": 4, "state": "failed"}));
    let text = summary(&undo, "");
    assert!(text.starts_with("release 5 of shop, the undo of release 4, failed"), "{text}");
    assert!(text.ends_with("to try again: orch release undo 4 -p shop"), "{text}");
    let rows = [undo, release(&json!({"undone_by": 5})), release(&json!({"number": 3}))];
    assert_eq!(newest_in_effect(&rows, &ProjectName::default()).ok(), Some(4));
    for (state, said) in [("failed", "undo 5 failed"), ("succeeded", "undone by 5")] {
        let row = release(&json!({"undone_by": 5, "undo_state": state, "atomic": false}));
        assert_eq!(relations(&row), [said]);
    }
}
