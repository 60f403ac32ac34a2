//! Prometheus' HTTP API over what orch has measured, so that Grafana and others read it as theirs.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use axum::Json;
use axum::extract::{FromRequest, Path, Request, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use super::ask::{Reader, Unanswered, history, millis, within};
use super::encode::Encoded;
use crate::api::context::Context;
use crate::api::error::Problem;
use crate::api::extract::{WholeBody, pairs_of};
use crate::api::guard::{Caller, Listed};
use crate::api::view::query::{PromQuery, PromRange, PromSeries};
use crate::api::view::time::Time;
use crate::api::work::{READ_TIMEOUT, panicked};
use crate::limits::API_SMALL_BODY_BYTES;
use crate::model::access::{Kind, Permission, Verb};
use crate::model::time::Millis;
use crate::series::promql::{Query, QueryError, Steps};
use crate::series::{Budget, Found, Matcher, Selection, names};

const HOUR_MS: i64 = 60 * 60 * 1000;

/// The parameters of a request, from its URL and from a form, and the projects that its caller may see.
pub(crate) struct Asked(Vec<(String, String)>, Listed);

impl FromRequest<Context> for Asked {
    type Rejection = Problem;
    async fn from_request(request: Request, context: &Context) -> Result<Self, Problem> {
        let mut pairs = pairs_of(request.uri())?;
        let read = Permission::new(Verb::Read, Kind::Metrics);
        let projects = match request.extensions().get::<Caller>() {
            Some(caller) if caller.may(read, None) => Listed::All,
            caller => {
                let own = caller.into_iter().flat_map(|caller| {
                    caller.own_projects(read).into_iter().filter(|one| caller.may(read, Some(one)))
                });
                Listed::Only(own.collect())
            }
        };
        if request.method() == Method::POST {
            let WholeBody(body) = WholeBody::from_request(request, context).await?;
            pairs.extend(match body.len() <= API_SMALL_BODY_BYTES {
                true => form(&body),
                false => context.work.parse(body.len(), move || form(&body)).await?,
            });
        }
        Ok(Self(pairs, projects))
    }
}

fn form(body: &[u8]) -> Vec<(String, String)> {
    let text =
        |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    let form = String::from_utf8_lossy(body);
    let fields = form.split('&').filter_map(|field| field.split_once('='));
    fields.map(|(name, value)| (text(name), text(value))).collect()
}

type Refusal = (StatusCode, &'static str, String);

fn bad(text: impl Into<String>) -> Refusal {
    (StatusCode::BAD_REQUEST, "bad_data", text.into())
}

fn refusal(error: impl Into<Unanswered>) -> Refusal {
    let error = error.into();
    let text = error.to_string();
    match error {
        Unanswered::Query(QueryError::Invalid(_)) => bad(text),
        _ if error.is_busy() => (StatusCode::SERVICE_UNAVAILABLE, "unavailable", text),
        _ => (StatusCode::UNPROCESSABLE_ENTITY, "execution", text),
    }
}

fn success(data: &Value) -> Response {
    Json(json!({ "status": "success", "data": data })).into_response()
}

/// Runs a request in the queue of queries, within its timeout.
async fn respond<F>(
    context: &Context,
    asked: Asked,
    work: impl FnOnce(Reader, Asked, i64) -> F,
) -> Response
where
    F: Future<Output = Result<Encoded, Refusal>> + Send + 'static,
{
    let now = millis(context.clock.now());
    let outcome = async {
        let timeout = asked.timeout()?;
        let history = history(context).map_err(|problem| bad(problem.detail))?;
        let work = |mut reader: Reader| {
            reader.projects = asked.1.clone();
            work(reader, asked, now)
        };
        let Some(done) = within(history, (&context.work.queries, timeout), work).await else {
            let text = format!(
                "query timed out after {timeout:?}; ask for fewer series, a shorter time or a larger step"
            );
            return Err((StatusCode::SERVICE_UNAVAILABLE, "timeout", text));
        };
        done.map_err(|error| {
            (StatusCode::INTERNAL_SERVER_ERROR, "internal", panicked(error).detail)
        })?
    };
    match outcome.await {
        Ok(encoded) => encoded.into_response(),
        Err((status, kind, error)) => {
            let reply = json!({ "status": "error", "errorType": kind, "error": error });
            (status, Json(reply)).into_response()
        }
    }
}

impl Asked {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    fn needed(&self, name: &str) -> Result<&str, Refusal> {
        self.get(name).ok_or_else(|| bad(format!("the parameter {name} is missing")))
    }

    /// A time in milliseconds.
    fn time(&self, name: &str) -> Result<Option<i64>, Refusal> {
        let Some(text) = self.get(name) else { return Ok(None) };
        let seconds = text.parse::<f64>().ok().filter(|seconds| seconds.abs() < 1e11);
        let millis = seconds.map(|seconds| (seconds * 1000.0).round() as i64);
        let millis = millis.or_else(|| Some(self::millis(text.parse::<Time>().ok()?.0)));
        let wrong = || bad(format!("{name}={text:?} is not a valid time; use seconds or RFC 3339"));
        Ok(Some(millis.ok_or_else(wrong)?))
    }

    /// A duration in milliseconds.
    fn duration(&self, name: &str) -> Result<i64, Refusal> {
        let text = self.needed(name)?;
        let seconds = text.parse::<f64>().ok().filter(|seconds| (0.0..1e9).contains(seconds));
        let millis = seconds.map(|seconds| (seconds * 1000.0).round() as i64);
        let spelled = || text.parse::<Millis>().ok().and_then(|by| i64::try_from(by.0).ok());
        let wrong = || bad(format!("{name}={text:?} is not a valid duration; use seconds, or 5m"));
        millis.or_else(spelled).ok_or_else(wrong)
    }

    /// The parameter `timeout`, which can only shorten that of the server; 0 leaves it.
    fn timeout(&self) -> Result<Duration, Refusal> {
        let given = self.get("timeout").filter(|text| !text.is_empty());
        let millis = given.map(|_| self.duration("timeout")).transpose()?.filter(|by| *by > 0);
        Ok(millis
            .map_or(READ_TIMEOUT, |by| Duration::from_millis(by.unsigned_abs()).min(READ_TIMEOUT)))
    }

    /// What series are asked for; all of the time if no selector is given.
    fn selections(&self, now: i64, budget: &Budget) -> Result<Vec<Selection>, Refusal> {
        let to = self.time("end")?.unwrap_or(now);
        let from = self.time("start")?.unwrap_or(to - HOUR_MS);
        let texts: Vec<_> = self.0.iter().filter(|(key, _)| key == "match[]").collect();
        let of = |matchers| Selection { matchers, from, to, labels_only: true };
        if texts.is_empty() {
            return Ok(vec![of(Vec::<Matcher>::new())]);
        }
        let mut selections = Vec::new();
        for (_, text) in texts {
            let needs =
                Query::parse_within(text, budget).and_then(|query| query.needs(Steps::once(to)));
            let needs = needs.map_err(|error| match error {
                QueryError::Budget(_) => refusal(error),
                _ => bad(format!("match[]={text:?}: {error}")),
            })?;
            selections.extend(needs.into_values().map(|selection| of(selection.matchers)));
        }
        Ok(selections)
    }
}

async fn evaluate(
    mut reader: Reader,
    asked: &Asked,
    steps: (Steps, Option<i64>),
) -> Result<Encoded, Refusal> {
    let answer = reader.ask(asked.needed("query")?, steps).await.map_err(refusal)?;
    Encoded::success(reader.budget(), &reader.gaps, |out| out.answer(&answer)).map_err(refusal)
}

async fn instant(reader: Reader, asked: Asked, now: i64) -> Result<Encoded, Refusal> {
    let at = asked.time("time")?.unwrap_or(now);
    evaluate(reader, &asked, (Steps::once(at), Some(at))).await
}

async fn range(reader: Reader, asked: Asked, _: i64) -> Result<Encoded, Refusal> {
    let time = |name: &'static str| {
        asked.time(name)?.ok_or_else(|| bad(format!("the parameter {name} is missing")))
    };
    let steps = Steps::new(time("start")?, time("end")?, asked.duration("step")?);
    evaluate(reader, &asked, (steps.map_err(refusal)?, None)).await
}

/// Lists something of the series that were asked for.
async fn listed(
    context: &Context,
    asked: Asked,
    list: impl FnOnce(&Found, &mut Encoded) -> io::Result<()> + Send + 'static,
) -> Response {
    respond(context, asked, |mut reader, asked, now| async move {
        let selections = asked.selections(now, reader.budget())?;
        let found = reader.labels(selections).await.map_err(refusal)?;
        Encoded::success(reader.budget(), &reader.gaps, |out| list(&found, out)).map_err(refusal)
    })
    .await
}

fn all_series(found: &Found, out: &mut Encoded) -> io::Result<()> {
    out.list(found.labels(), Encoded::labels)
}

fn label_names(found: &Found, out: &mut Encoded) -> io::Result<()> {
    let mut names = BTreeSet::new();
    // Unlike `collect`, this keeps no list of all of them with their repetitions.
    names.extend(found.labels().flat_map(|labels| labels.with_name().map(|(name, _)| name)));
    out.json(&names)
}

/// The answer to a question in PromQL at one point in time.
#[utoipa::path(
    get, path = "/prometheus/api/v1/query", tag = "measurements", params(PromQuery),
    responses((status = 200, description = "As Prometheus answers")),
)]
pub(crate) async fn query(State(context): State<Context>, asked: Asked) -> Response {
    respond(&context, asked, instant).await
}

/// The same with the parameters in a form.
#[utoipa::path(
    post, path = "/prometheus/api/v1/query", tag = "measurements", params(PromQuery),
    responses((status = 200, description = "As Prometheus answers")),
)]
pub(crate) async fn query_form(State(context): State<Context>, asked: Asked) -> Response {
    respond(&context, asked, instant).await
}

/// The answers to a question in PromQL at several points in time.
#[utoipa::path(
    get, path = "/prometheus/api/v1/query_range", tag = "measurements", params(PromRange),
    responses((status = 200, description = "As Prometheus answers")),
)]
pub(crate) async fn query_range(State(context): State<Context>, asked: Asked) -> Response {
    respond(&context, asked, range).await
}

/// The same with the parameters in a form.
#[utoipa::path(
    post, path = "/prometheus/api/v1/query_range", tag = "measurements", params(PromRange),
    responses((status = 200, description = "As Prometheus answers")),
)]
pub(crate) async fn query_range_form(State(context): State<Context>, asked: Asked) -> Response {
    respond(&context, asked, range).await
}

/// The series that match.
#[utoipa::path(
    get, path = "/prometheus/api/v1/series", tag = "measurements", params(PromSeries),
    responses((status = 200, description = "As Prometheus answers")),
)]
pub(crate) async fn series(State(context): State<Context>, asked: Asked) -> Response {
    listed(&context, asked, all_series).await
}

/// The same with the parameters in a form.
#[utoipa::path(
    post, path = "/prometheus/api/v1/series", tag = "measurements", params(PromSeries),
    responses((status = 200, description = "As Prometheus answers")),
)]
pub(crate) async fn series_form(State(context): State<Context>, asked: Asked) -> Response {
    listed(&context, asked, all_series).await
}

/// The names of labels.
#[utoipa::path(
    get, path = "/prometheus/api/v1/labels", tag = "measurements", params(PromSeries),
    responses((status = 200, description = "As Prometheus answers")),
)]
pub(crate) async fn label_list(State(context): State<Context>, asked: Asked) -> Response {
    listed(&context, asked, label_names).await
}

/// The same with the parameters in a form.
#[utoipa::path(
    post, path = "/prometheus/api/v1/labels", tag = "measurements", params(PromSeries),
    responses((status = 200, description = "As Prometheus answers")),
)]
pub(crate) async fn label_list_form(State(context): State<Context>, asked: Asked) -> Response {
    listed(&context, asked, label_names).await
}

/// The values of a label.
#[utoipa::path(
    get, path = "/prometheus/api/v1/label/{name}/values", tag = "measurements",
    params(("name" = String, Path, description = "The label; __name__ for the names of series"), PromSeries),
    responses((status = 200, description = "As Prometheus answers")),
)]
pub(crate) async fn label_values(
    State(context): State<Context>,
    Path(name): Path<String>,
    asked: Asked,
) -> Response {
    let values = move |found: &Found, out: &mut Encoded| {
        let values = found.labels().map(|labels| labels.get(&name));
        out.json(&values.filter(|value| !value.is_empty()).collect::<BTreeSet<_>>())
    };
    listed(&context, asked, values).await
}

/// What the names of series mean.
#[utoipa::path(
    get, path = "/prometheus/api/v1/metadata", tag = "measurements",
    responses((status = 200, description = "As Prometheus answers")),
)]
pub(crate) async fn metadata(asked: Asked) -> Response {
    let wanted = asked.get("metric").filter(|name| !name.is_empty());
    let all =
        names::MEASURED.iter().filter(|(name, _)| wanted.is_none_or(|wanted| wanted == *name));
    let entry = |(name, help): &(&str, &str)| {
        ((*name).to_owned(), json!([{ "type": names::kind(name), "help": help, "unit": "" }]))
    };
    success(&Value::Object(all.map(entry).collect()))
}

/// The version, by which clients know what they may ask.
#[utoipa::path(
    get, path = "/prometheus/api/v1/status/buildinfo", tag = "measurements",
    responses((status = 200, description = "As Prometheus answers")),
)]
pub(crate) async fn build_info() -> Response {
    // That of Prometheus whose API this is.
    let info = json!({
        "version": "3.0.0", "revision": env!("CARGO_PKG_VERSION"), "branch": "orch",
        "buildUser": "", "buildDate": "", "goVersion": "",
    });
    success(&info)
}
