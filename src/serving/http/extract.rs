//! Extractors for handlers: parameters, headers and bodies, refused with problem details.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use futures::StreamExt;
use serde::de::DeserializeOwned;
use utoipa::IntoParams;

use crate::control::{Context, Problem, ProjectScope, only_project};
use crate::http::reply::ProblemResponse;
use crate::limits::{
    API_BODY_BYTES_MAX, API_BODY_DRAIN_BYTES, API_BODY_TIMEOUT_MS, API_SMALL_BODY_BYTES,
    IDEMPOTENCY_KEY_CHARS_MAX,
};
use crate::model::limits::RELEASE_BODY_BYTES_MAX;
use crate::model::values::expression::quote_too_long;
use crate::model::values::problem::nearest;
use crate::model::values::text::decode;
use crate::view::encoding::problem::FieldProblem;
use crate::view::encoding::strict::Strict;

/// Query parameters. Unknown and repeated ones are refused.
#[derive(Debug)]
pub struct Params<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned + IntoParams> FromRequestParts<S> for Params<T> {
    type Rejection = ProblemResponse;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ProblemResponse> {
        let pairs = pairs(parts)?;
        let known = names::<T>();
        for (i, (key, _)) in pairs.iter().enumerate() {
            check_known(key, &known)?;
            if pairs[..i].iter().any(|(other, _)| other == key) {
                return Err(Problem::bad_request(format!("?{key}= is given twice")).into());
            }
        }
        let Query(value) = Query::try_from_uri(&parts.uri).map_err(|error| {
            let cause = std::error::Error::source(&error).map(ToString::to_string);
            let cause = cause.unwrap_or_else(|| error.to_string());
            Problem::bad_request(format!("invalid query parameter: {cause}"))
        })?;
        Ok(Self(value))
    }
}

/// The query parameters in their original order.
pub fn pairs(parts: &Parts) -> Result<Vec<(String, String)>, Problem> {
    pairs_of(&parts.uri)
}

/// Like [`pairs`], for a URI.
pub fn pairs_of(uri: &Uri) -> Result<Vec<(String, String)>, Problem> {
    Query::<Vec<(String, String)>>::try_from_uri(uri)
        .map(|Query(pairs)| pairs)
        .map_err(|error| Problem::bad_request(format!("invalid query: {error}")))
}

/// The names of a route's query parameters.
pub fn names<T: IntoParams>() -> Vec<String> {
    T::into_params(|| None).into_iter().map(|parameter| parameter.name).collect()
}

/// Refuses a parameter that the route does not have.
pub fn check_known(key: &str, known: &[String]) -> Result<(), Problem> {
    if known.iter().any(|name| name == key) {
        return Ok(());
    }
    let list = known.join(", ");
    let hint = match nearest(key, known.iter().map(String::as_str)) {
        Some(near) => format!("did you mean {near}? Known: {list}"),
        None if known.is_empty() => "this route has none".to_owned(),
        None => format!("known: {list}"),
    };
    Err(Problem::bad_request(format!("unknown query parameter {key:?}; {hint}")))
}

/// The projects of a list.
#[derive(Debug)]
pub struct ListScope(pub ProjectScope);

impl<S: Send + Sync> FromRequestParts<S> for ListScope {
    type Rejection = ProblemResponse;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ProblemResponse> {
        if let Some(several) = parts.extensions.remove::<ProjectScope>() {
            return Ok(Self(several));
        }
        let named = pairs(parts)?.into_iter().find(|(key, _)| key == "project");
        let only = only_project(named.as_ref().map(|(_, text)| text.as_str()))?;
        Ok(Self(only.map_or(ProjectScope::All, |only| ProjectScope::Only([only].into()))))
    }
}

/// A route without query parameters.
#[derive(Debug, Default, serde::Deserialize, IntoParams)]
pub struct NoParams {}

/// The only parameter of the path: a name or an ID.
#[derive(Debug)]
pub struct PathParam<T>(pub T);

impl<S: Send + Sync, T: FromStr<Err: Display>> FromRequestParts<S> for PathParam<T> {
    type Rejection = ProblemResponse;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ProblemResponse> {
        let Path(text) = Path::<String>::from_request_parts(parts, state)
            .await
            .map_err(|error| Problem::bad_request(error.body_text()))?;
        Ok(text
            .parse()
            .map(Self)
            .map_err(|error: T::Err| Problem::invalid(format!("invalid URL path: {error}")))?)
    }
}

/// The header `Idempotency-Key`.
#[derive(Debug)]
pub struct IdempotencyKey(pub Option<String>);

impl<S: Send + Sync> FromRequestParts<S> for IdempotencyKey {
    type Rejection = ProblemResponse;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ProblemResponse> {
        let Some(value) = parts.headers.get("idempotency-key") else { return Ok(Self(None)) };
        let key = value.to_str().unwrap_or_default();
        let fine = (1..=IDEMPOTENCY_KEY_CHARS_MAX).contains(&key.len())
            && key.bytes().all(|b| b.is_ascii_graphic());
        if !fine {
            return Err(Problem::bad_request(format!(
                "Idempotency-Key must be 1 to {IDEMPOTENCY_KEY_CHARS_MAX} printable ASCII \
                 characters without spaces"
            ))
            .into());
        }
        Ok(Self(Some(key.to_owned())))
    }
}

/// Refuses the header `Idempotency-Key`, for writes that the replicated state does not record and
/// so can't deduplicate.
#[derive(Debug)]
pub struct NoIdempotencyKey;

impl<S: Send + Sync> FromRequestParts<S> for NoIdempotencyKey {
    type Rejection = ProblemResponse;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ProblemResponse> {
        if parts.headers.contains_key("idempotency-key") {
            return Err(idempotency_key_refusal().into());
        }
        Ok(Self)
    }
}

/// The refusal of an `Idempotency-Key` by a request that can't be deduplicated.
pub fn idempotency_key_refusal() -> Problem {
    Problem::bad_request(
        "Idempotency-Key is not supported for this request; leave the header out, and check the \
         outcome before you retry",
    )
}

/// The whole body, within the size limit.
#[derive(Debug)]
pub struct WholeBody(pub Bytes);

impl<S: Send + Sync> FromRequest<S> for WholeBody {
    type Rejection = ProblemResponse;
    async fn from_request(request: Request, _: &S) -> Result<Self, ProblemResponse> {
        Ok(body_within(request.into_body(), API_BODY_BYTES_MAX).await.map(Self)?)
    }
}

/// A body of at most `max` bytes.
pub async fn body_within(body: Body, max: usize) -> Result<Bytes, Problem> {
    let body_timeout = Duration::from_millis(API_BODY_TIMEOUT_MS);
    tokio::time::timeout(body_timeout, read_whole(body, max)).await.unwrap_or_else(|_| {
        Err(Problem::new(
            StatusCode::REQUEST_TIMEOUT,
            "bad_request",
            format!("timed out after {} s waiting for the request body", body_timeout.as_secs()),
        ))
    })
}

async fn read_whole(body: Body, max: usize) -> Result<Bytes, Problem> {
    let mut stream = body.into_data_stream();
    let mut whole = Vec::new();
    let mut length = 0_usize;
    while let Some(bytes) = stream.next().await {
        let bytes = bytes
            .map_err(|error| Problem::bad_request(format!("incomplete request body: {error}")))?;
        length += bytes.len();
        if length <= max {
            whole.extend_from_slice(&bytes);
        } else {
            // A client that is cut off while it sends may never read the response.
            whole = Vec::new();
            if length > API_BODY_DRAIN_BYTES {
                break;
            }
        }
    }
    if length > max {
        return Err(Problem::too_large(format!(
            "the request body exceeds the limit of {max} bytes"
        )));
    }
    Ok(whole.into())
}

/// The body's media type, without parameters, in lower case.
pub fn media_type(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
    let essence = value.split(';').next().unwrap_or_default().trim();
    Some(essence.to_ascii_lowercase()).filter(|essence| !essence.is_empty())
}

/// The error for a body whose content type the route does not accept.
pub fn unsupported_media_type(got: Option<&str>, wanted: &str) -> Problem {
    let got = match got {
        None => "missing content type".to_owned(),
        Some(got) => format!("unsupported content type {got:?}"),
    };
    Problem::new(
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        "unsupported_media_type",
        format!("{got}; use {wanted}"),
    )
}

/// A JSON body. Unknown fields are refused, with line and column.
///
/// Requires the JSON content type, which a cross-origin page can't send without a preflight.
#[derive(Debug)]
pub struct JsonBody<T>(pub T);

impl<T: DeserializeOwned + Send + 'static> FromRequest<Context> for JsonBody<T> {
    type Rejection = ProblemResponse;
    async fn from_request(request: Request, context: &Context) -> Result<Self, ProblemResponse> {
        let SizedJsonBody(value, _) = SizedJsonBody::from_request(request, context).await?;
        Ok(Self(value))
    }
}

/// Like [`JsonBody`], with its bytes: for handlers whose checks are expensive too.
#[derive(Debug)]
pub struct SizedJsonBody<T>(pub T, pub usize);

impl<T: DeserializeOwned + Send + 'static> FromRequest<Context> for SizedJsonBody<T> {
    type Rejection = ProblemResponse;
    async fn from_request(request: Request, context: &Context) -> Result<Self, ProblemResponse> {
        let body = json_bytes(request, context).await?;
        let bytes = body.len();
        Ok(Self(read_json(context, body).await?, bytes))
    }
}

/// Like [`SizedJsonBody`], for the values of runs: a number that is too long keeps its digits.
#[derive(Debug)]
pub struct ExactJsonBody<T>(pub T, pub usize);

impl<T: DeserializeOwned + Send + 'static> FromRequest<Context> for ExactJsonBody<T> {
    type Rejection = ProblemResponse;
    async fn from_request(request: Request, context: &Context) -> Result<Self, ProblemResponse> {
        let body = json_bytes(request, context).await?;
        let bytes = body.len();
        let read = move || {
            let json = body_text(&body)?.into_bytes();
            deserialize(&quote_too_long(&json).unwrap_or(json))
        };
        Ok(Self(context.work.parse(bytes, read).await??, bytes))
    }
}

fn require_json(request: &Request) -> Result<(), Problem> {
    match media_type(request.headers()).as_deref() {
        Some("application/json") => Ok(()),
        other => Err(unsupported_media_type(other, "application/json")),
    }
}

async fn json_bytes(request: Request, context: &Context) -> Result<Bytes, ProblemResponse> {
    require_json(&request)?;
    Ok(WholeBody::from_request(request, context).await?.0)
}

/// Like [`SizedJsonBody`], for a request that has the contents of files.
#[derive(Debug)]
pub struct LargeJsonBody<T>(pub T, pub usize);

impl<T: DeserializeOwned + Send + 'static> FromRequest<Context> for LargeJsonBody<T> {
    type Rejection = ProblemResponse;
    async fn from_request(request: Request, context: &Context) -> Result<Self, ProblemResponse> {
        require_json(&request)?;
        let body = body_within(request.into_body(), RELEASE_BODY_BYTES_MAX).await?;
        let bytes = body.len();
        Ok(Self(read_json(context, body).await?, bytes))
    }
}

/// Like [`JsonBody`]; the default if there is neither a body nor a content type.
#[derive(Debug)]
pub struct OptionalJsonBody<T>(pub T);

impl<T: DeserializeOwned + Default + Send + 'static> FromRequest<Context> for OptionalJsonBody<T> {
    type Rejection = ProblemResponse;
    async fn from_request(request: Request, context: &Context) -> Result<Self, ProblemResponse> {
        let media_type = media_type(request.headers());
        if media_type.as_deref().is_some_and(|kind| kind != "application/json") {
            return Err(unsupported_media_type(media_type.as_deref(), "application/json").into());
        }
        let WholeBody(body) = WholeBody::from_request(request, context).await?;
        match media_type {
            None if body.is_empty() => Ok(Self(T::default())),
            None => Err(unsupported_media_type(None, "application/json").into()),
            Some(_) => Ok(Self(read_json(context, body).await?)),
        }
    }
}

pub async fn read_json<T: DeserializeOwned + Send + 'static>(
    context: &Context,
    body: Bytes,
) -> Result<T, Problem> {
    // A small body is parsed faster than it is handed to another thread.
    if body.len() <= API_SMALL_BODY_BYTES {
        parse_json(&body)
    } else {
        context.work.parse(body.len(), move || parse_json(&body)).await?
    }
}

fn parse_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    deserialize(body_text(body)?.as_bytes())
}

fn body_text(body: &[u8]) -> Result<String, Problem> {
    decode(body).map_err(|error| Problem::invalid(format!("the request body {error}")))
}

fn deserialize<T: DeserializeOwned>(json: &[u8]) -> Result<T, Problem> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    let Strict(value) = serde_path_to_error::deserialize(&mut reader).map_err(|error| {
        let field = error.path().to_string();
        let field = if field == "." { String::new() } else { field };
        json_problem(field, error.inner())
    })?;
    reader.end().map_err(|error| json_problem(String::new(), &error))?;
    Ok(value)
}

fn json_problem(field: String, error: &serde_json::Error) -> Problem {
    let message = with_suggestion(&error.to_string());
    let problem = FieldProblem {
        line: u32::try_from(error.line()).unwrap_or(u32::MAX),
        column: u32::try_from(error.column()).unwrap_or(u32::MAX),
        field,
        message: message.clone(),
    };
    Problem::invalid_input(format!("invalid request body: {message}"), vec![problem])
}

/// Adds the closest known field to serde's message about an unknown one.
fn with_suggestion(message: &str) -> String {
    let mut words = message.split('`').skip(1).step_by(2);
    if message.starts_with("unknown field")
        && let Some(wrong) = words.next()
        && let Some(near) = nearest(wrong, words)
    {
        return format!("{message}; did you mean `{near}`?");
    }
    message.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::backups::PutBackup;
    use crate::view::jobs::job::ScaleRequest;
    use crate::view::monitoring::advice::ResizeRequest;
    use crate::view::volumes::recovery::RecoverVolumes;

    #[test]
    fn an_unknown_field_names_the_nearest_known_and_its_place() {
        let problem = parse_json::<ScaleRequest>(b"{\n  \"replica\": 3}").unwrap_err();
        assert_eq!(problem.code, "invalid");
        assert_eq!((problem.problems[0].line, problem.problems[0].field.as_str()), (2, "replica"));
        assert!(problem.detail.contains("did you mean `replicas`?"), "{}", problem.detail);
    }

    #[test]
    fn a_type_that_is_also_a_response_refuses_unknown_fields_only_in_a_request() {
        fn check<T: DeserializeOwned>(body: &str, field: &str, hint: &str) {
            assert!(serde_json::from_str::<T>(body).is_ok(), "{body}");
            let problem = parse_json::<T>(body.as_bytes()).err().unwrap();
            assert_eq!((problem.problems[0].line, problem.problems[0].field.as_str()), (2, field));
            assert!(problem.detail.contains(hint), "{}", problem.detail);
        }
        let backup = "{\"settings\": {\n\"keep_lats\": 3}}";
        check::<PutBackup>(backup, "settings.keep_lats", "did you mean `keep_last`?");
        let resize = "{\"if_version\": 1, \"tasks\": [{\"task\": \"app\",\n\"gpus\": 1}]}";
        check::<ResizeRequest>(resize, "tasks[0].gpus", "unknown field `gpus`");
    }

    #[test]
    fn a_plan_that_is_sent_back_may_have_the_fields_of_a_newer_server() {
        let body = br#"{"shown": [{"name": "data", "project": "shop", "from": "n1", "number": 0,
            "status": "planned", "message": "", "later": true}]}"#;
        assert_eq!(parse_json::<RecoverVolumes>(body).unwrap().shown.unwrap()[0].name, "data");
    }

    #[test]
    fn bytes_behind_the_value_are_refused() {
        assert!(parse_json::<ScaleRequest>(b"{\"replicas\":3} {}").is_err());
        assert_eq!(parse_json::<ScaleRequest>(b"{\"replicas\":3}").unwrap().replicas, 3);
    }

    #[test]
    fn an_unknown_parameter_names_the_nearest_known() {
        let known = ["project".to_owned(), "limit".to_owned()];
        let problem = check_known("porject", &known).unwrap_err();
        assert!(problem.detail.contains("did you mean project?"), "{}", problem.detail);
        assert!(check_known("limit", &known).is_ok());
    }
}
