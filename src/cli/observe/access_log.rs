//! `orch logs --proxy`: prints the requests to a job from the access logs of all proxies.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::client::ApiCall;
use crate::client::lines::ResponseLines;
use crate::context::Context;
use crate::failure::{Exit, Failure, Outcome};
use crate::model::name::JobId;
use crate::output::format::printable;
use crate::output::note;
use crate::view::access_log::{AccessLogLine, ReadAccessLog};

const RECONNECT_DELAY: Duration = Duration::from_millis(500);

pub(super) async fn run(
    id: &JobId,
    mut query: ReadAccessLog,
    timestamps: bool,
    context: &Context,
) -> Outcome {
    let mut offsets = BTreeMap::new();
    loop {
        let call = ApiCall::get(["jobs", id.name.as_str(), "access-log"])
            .query(&query)
            .streaming("application/x-ndjson");
        let lines = ResponseLines::of(context.client.send(call).await?);
        let printed = print(lines, &mut offsets, timestamps, context).await;
        match printed {
            Err(failure) if failure.retryable && query.follow => note("connection lost; resuming"),
            outcome => return outcome,
        }
        let after: Vec<_> = offsets.iter().map(|(proxy, at)| format!("{proxy}={at}")).collect();
        query.after = Some(after.join(",")).filter(|after| !after.is_empty());
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

async fn print(
    mut lines: ResponseLines,
    offsets: &mut BTreeMap<String, u64>,
    timestamps: bool,
    context: &Context,
) -> Outcome {
    let mut exit = Exit::DONE;
    while let Some(text) = lines.next().await? {
        if text.is_empty() {
            continue;
        }
        let line: AccessLogLine = serde_json::from_str(&text)
            .map_err(|error| Failure::failed(format!("invalid log line: {error}")))?;
        if let Some(offset) = line.offset {
            offsets.insert(line.proxy.clone(), offset);
        }
        if let Some(error) = &line.error {
            note(&format!("error: {}", printable(error)));
            exit = Exit::FAILED;
        } else if let Some(text) = &line.note {
            note(&printable(text));
        } else if let Some(text) = &line.line {
            context.output.item(&line, || match line.at.filter(|_| timestamps) {
                Some(at) => format!("{at} {}", printable(text)),
                None => printable(text),
            })?;
        }
    }
    Ok(exit)
}
