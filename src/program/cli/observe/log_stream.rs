//! Reads the responses of the log routes: JSON, one line at a time.

use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::client::ApiCall;
use crate::client::lines::ResponseLines;
use crate::context::Context;
use crate::failure::{Exit, Failure, Outcome};
use crate::model::log_match::FieldCondition;
use crate::output::format::printable;
use crate::output::note;
use crate::view::logs::COMPARISONS_HEADER;

const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// Sends a request with these conditions; fails if the server has misread them.
pub(super) async fn open(
    call: ApiCall,
    conditions: Option<&str>,
    context: &Context,
) -> Result<ResponseLines, Failure> {
    let response = context.client.send(call.streaming("application/x-ndjson")).await?;
    if let Some(text) = conditions
        && !response.headers().contains_key(COMPARISONS_HEADER)
    {
        check_for_older_server(text)
            .map_err(|why| Failure::new(Exit::REFUSED, format!("--where {why}")))?;
    }
    Ok(ResponseLines::of(response))
}

/// An older server only splits conditions at commas and at the first `=`.
fn check_for_older_server(text: &str) -> Result<(), String> {
    let meant = FieldCondition::parse_list(text).map_err(|error| error.to_string())?;
    let read = text.split(',').filter(|part| !part.is_empty()).map(|part| part.split_once('='));
    if meant.iter().map(FieldCondition::as_equality).eq(read) {
        return Ok(());
    }
    Err(format!("{text}: the server is too old for this; upgrade it, or use only FIELD=VALUE"))
}

/// Passes each line to `print`, which returns the error that the line reports, if any.
pub(super) async fn for_each<T: DeserializeOwned>(
    mut lines: ResponseLines,
    mut print: impl FnMut(T) -> Result<Option<String>, Failure>,
) -> Outcome {
    let mut exit = Exit::DONE;
    while let Some(text) = lines.next().await? {
        if text.is_empty() {
            continue;
        }
        let line = serde_json::from_str(&text)
            .map_err(|error| Failure::failed(format!("invalid log line: {error}")))?;
        if let Some(error) = print(line)? {
            note(&format!("error: {}", printable(&error)));
            exit = Exit::FAILED;
        }
    }
    Ok(exit)
}

/// Whether a stream is opened again; if so, returns after a pause.
pub(super) async fn should_resume(outcome: &Outcome, follow: bool) -> bool {
    let resumes = follow && outcome.as_ref().is_err_and(|failure| failure.retryable);
    if resumes {
        note("connection lost; resuming");
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
    resumes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_that_an_older_server_misreads_are_refused() {
        assert_eq!(check_for_older_server("level=error,n=2"), Ok(()));
        for text in ["status>=500", "a=1,level!=info", "a=\"b\"", "a = b", "a=~b"] {
            assert!(check_for_older_server(text).is_err(), "{text}");
        }
    }
}
