//! [`Call`], one request: its parameters and body, and how it reads and changes the state.

use std::ops::Deref;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::Request;
use axum::http::{HeaderMap, header};
use orch_marathon::api::Invalid;
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use super::catalog::{Catalog, to};
use super::door::Door;
use super::draft::{Draft, Drafted};
use super::plans;
use super::reply::{Deployed, Failure};
use crate::api::context::{Context, blocking};
use crate::api::extract::{body_within, pairs_of};
use crate::api::guard::Caller;
use crate::api::projects::change::check_exists;
use crate::api::rules;
use crate::limits::{API_SMALL_BODY_BYTES, MARATHON_BODY_BYTES_MAX};
use crate::model::access::Verb;
use crate::state::JobChange;
use crate::state::marathon::{MarathonChange, OUTDATED};

/// How often a change is drafted again because others came first. Internal.
const DRAFTS_MAX: usize = 64;

/// A request; clones refer to the same one.
#[derive(Debug, Clone)]
pub(super) struct Call(Arc<Parts>);

#[derive(Debug)]
pub(super) struct Parts {
    pub(super) door: Arc<Door>,
    pub(super) caller: Caller,
    pub(super) path: String,
    pub(super) headers: HeaderMap,
    query: Vec<(String, String)>,
    body: Bytes,
}

impl Deref for Call {
    type Target = Parts;
    fn deref(&self) -> &Parts {
        &self.0
    }
}

/// A value as the object that it has to be.
pub(super) fn object(value: Value, path: &str) -> Result<Map<String, Value>, Invalid> {
    match value {
        Value::Object(map) => Ok(map),
        _ => Err(Invalid::json(path, "error.expected.jsobject")),
    }
}

/// A field that is a string, if it is there.
pub(super) fn text<'m>(map: &'m Map<String, Value>, key: &str) -> Result<Option<&'m str>, Invalid> {
    match map.get(key) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text)),
        Some(_) => Err(Invalid::json(&format!("/{key}"), "error.expected.jsstring")),
    }
}

impl Call {
    pub(super) async fn new(
        door: Arc<Door>,
        caller: Caller,
        request: Request,
    ) -> Result<Self, Failure> {
        let (parts, body) = request.into_parts();
        let path = percent_decode_str(parts.uri.path()).decode_utf8_lossy().into_owned();
        let query = pairs_of(&parts.uri)?;
        let body = match parts.method.is_safe() {
            true => Bytes::new(),
            false => body_within(body, MARATHON_BODY_BYTES_MAX).await?,
        };
        Ok(Self(Arc::new(Parts { door, caller, path, headers: parts.headers, query, body })))
    }

    pub(super) fn context(&self) -> &Context {
        &self.door.context
    }

    /// All values of a parameter. Unknown parameters are ignored, as Marathon did.
    pub(super) fn all<'c>(&'c self, name: &'c str) -> impl Iterator<Item = &'c str> {
        let is_meant = move |key: &str| key.strip_suffix("[]").unwrap_or(key) == name;
        self.query.iter().filter(move |(key, _)| is_meant(key)).map(|(_, value)| value.as_str())
    }

    pub(super) fn one<'c>(&'c self, name: &'c str) -> Option<&'c str> {
        self.all(name).next()
    }

    /// A parameter that is true or false; Python writes `True`.
    pub(super) fn flag_or(&self, name: &str, default: bool) -> bool {
        self.one(name).map_or(default, |value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.flag_or(name, false)
    }

    pub(super) fn is_dry_run(&self) -> bool {
        self.flag("dryRun")
    }

    /// Whether the client asks for text, and not for JSON.
    pub(super) fn wants_text(&self) -> bool {
        let accept = self.headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
        accept.is_some_and(|accept| accept.contains("text/plain") && !accept.contains("json"))
    }

    pub(super) fn json(&self) -> Result<Value, Failure> {
        let body = self.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&self.body);
        serde_json::from_slice(body).map_err(Failure::syntax)
    }

    pub(super) fn object(&self) -> Result<Map<String, Value>, Failure> {
        Ok(object(self.json()?, "/")?)
    }

    /// Parses the body on a thread of its own.
    pub(super) async fn parse<T: Send + 'static>(
        &self,
        parse: impl FnOnce(&Call) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let call = self.clone();
        self.context().work.parse(self.body.len(), move || parse(&call)).await?
    }

    /// Looks at the newest state, on a thread of its own: a list of all tasks takes a while.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Call, &Catalog<'_>) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let (view, call) = (self.context().newest().await?, self.clone());
        let now = self.context().consensus.state_time();
        let look = move || look(&call, &Catalog::new(&view.state, &call.caller, now));
        match self.body.len() {
            0 => blocking(self.context(), look).await?,
            bytes => self.context().work.parse(bytes, look).await?,
        }
    }

    /// What `edit` would change.
    pub(super) async fn draft<T: Send + 'static>(
        &self,
        edit: impl FnOnce(&Call, &mut Draft<'_>) -> Result<T, Failure> + Send + 'static,
    ) -> Result<(T, Drafted), Failure> {
        // Before a body is parsed that may be large.
        let control = to(Verb::Control);
        self.caller.needs(control, self.caller.own_projects(control).first()).or_else(|_| {
            let write = to(Verb::Write);
            self.caller.needs(write, self.caller.own_projects(write).first())
        })?;
        self.read(move |call, catalog| {
            let mut draft = Draft::new(call, catalog);
            let outcome = edit(call, &mut draft)?;
            Ok((outcome, draft.finish()?))
        })
        .await
    }

    /// Carries out what `edit` drafts, as one deployment.
    pub(super) async fn write<T: Send + 'static>(
        &self,
        edit: impl Fn(&Call, &mut Draft<'_>) -> Result<T, Failure> + Clone + Send + 'static,
    ) -> Result<(T, Deployed), Failure> {
        let context = self.context();
        // Small changes wait for a large body only if it is valid and another change has outdated its
        // first draft, and then for one at most.
        let (_large_turn, mut first) = match self.body.len() > API_SMALL_BODY_BYTES {
            true => {
                (Some(self.door.large_turn.lock().await), Some(self.draft(edit.clone()).await?))
            }
            false => (None, None),
        };
        for _ in 0..DRAFTS_MAX {
            let turn = self.door.turn.lock().await;
            let (outcome, Drafted { deploy, version, told, scans }) = match first.take() {
                Some(drafted) => drafted,
                None => self.draft(edit.clone()).await?,
            };
            if deploy.writes.iter().any(|write| write.if_version == 0) {
                check_exists(context, &self.caller, &deploy.plan.project).await?;
            }
            // Other changes don't wait for a scanner.
            let _turn = Some(turn).filter(|_| !scans);
            let targets: Vec<_> =
                deploy.writes.iter().filter_map(|write| write.after.clone()).collect();
            for target in
                targets.iter().filter(|target| scans && target.change == JobChange::Updated)
            {
                rules::scan(context, &target.spec).await?;
            }
            let id = plans::id(context.consensus.cluster_id(), deploy.plan.number);
            match context.propose(None, MarathonChange::Deploy(deploy).into()).await {
                Ok(_) => return Ok((outcome, Deployed { id, version, told, targets })),
                Err(problem) if problem.detail == OUTDATED => {}
                Err(problem) => return Err(problem.into()),
            }
        }
        Err(Failure::conflict(OUTDATED))
    }

    /// Proposes a change that is no deployment.
    pub(super) async fn change(&self, change: MarathonChange) -> Result<(), Failure> {
        self.context().propose(None, change.into()).await?;
        Ok(())
    }
}
