//! `GET /v1/events`: server-sent events, a WebSocket, or a page.
//!
//! A stream has no queue: it reads the state's event log at the pace of its client. A client that
//! falls behind the oldest event kept is disconnected with an error.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::extract::ws::{CloseFrame, Message, Utf8Bytes, WebSocket, WebSocketUpgrade};
use axum::extract::ws::{close_code, rejection::WebSocketUpgradeRejection};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::sse;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::consensus::View;
use crate::control::work_queues::panicked;
use crate::control::{Caller, Context, Problem, StreamSlot};
use crate::http::extract::{ListScope, Params};
use crate::http::reply::{INDEX_HEADER, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::http::sse::{KEEP_ALIVE_INTERVAL, Resumable, event, json, stream};
use crate::limits::{API_PAGE_ROWS, API_PAGE_ROWS_MAX, EVENT_QUEUE_MAX};
use crate::model::name::{JobId, NodeName};
use crate::model::time::Timestamp;
use crate::query::access::values::redactor_for;
use crate::query::monitoring::event::EventFilter;
use crate::state::machine::query::EventsGone;
use crate::state::{EventRecord, State as ClusterState};
use crate::transport::socket::bounded;
use crate::view::encoding::time::Time;
use crate::view::monitoring::event::{EventPage, EventRow};
use crate::view::query::EventsQuery;

pub(crate) const ROUTES: &[Route] = &[route!(events, Read, Job, List)];

/// Words of one filter. Internal.
const TERMS_MAX: usize = 16;
/// A WebSocket whose client reads nothing for this long is closed.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// The events of the cluster, in order, as server-sent events or over a WebSocket. `?since=` (or
/// the header Last-Event-ID) resumes after an event without gaps or duplicates. If that event is no
/// longer kept, the response is 410 with the oldest index. With `follow=false`, a page as JSON.
#[utoipa::path(
    get, path = "/v1/events", tag = "events", params(EventsQuery),
    responses(
        (status = 200, body = EventPage, content_type = "application/json"),
        (status = 200, body = EventRow, content_type = "text/event-stream"),
        (status = 101, description = "A WebSocket with one EventRow per message"),
    ),
)]
pub(crate) async fn events(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<EventsQuery>,
    ListScope(listed): ListScope,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, ProblemResponse> {
    let filter = EventFilter {
        projects: listed,
        failures: query.failures,
        words: terms("find", query.find.as_deref(), ' ')?,
        kinds: terms("kind", query.kind.as_deref(), ',')?,
        changes: terms("change", query.change.as_deref(), ',')?,
        job: query
            .job
            .as_deref()
            .map(str::parse::<JobId>)
            .transpose()
            .map_err(|error| Problem::invalid(format!("?job=: {error}")))?,
        node: query
            .node
            .as_deref()
            .map(str::parse::<NodeName>)
            .transpose()
            .map_err(|error| Problem::invalid(format!("?node=: {error}")))?,
        ..EventFilter::default()
    };
    let since = match &query.since_time {
        Some(_) if query.since.is_some() => {
            return Err(Problem::bad_request("use either ?since= or ?since_time=").into());
        }
        // A browser that reconnects says where it was.
        Some(text) if !headers.contains_key("last-event-id") => {
            let since = text.parse::<Time>();
            let since =
                since.map_err(|error| Problem::bad_request(format!("?since_time=: {error}")))?;
            let state = context.newest().await?.state;
            let oldest = if query.last { 0 } else { filter.last_expired(&state) };
            Some(last_index_before(&state, since.0).max(oldest))
        }
        _ => since(&query, &headers)?,
    };
    if query.follow == Some(false) {
        return Ok(page(&context, caller, filter, since, &query).await?);
    }
    let of_pages = [
        ("limit", query.limit.is_some()),
        ("until_time", query.until_time.is_some()),
        ("before", query.before.is_some()),
        ("last", query.last),
    ];
    if let Some((name, _)) = of_pages.iter().find(|(_, is_set)| *is_set) {
        return Err(Problem::bad_request(format!("?{name}= requires ?follow=false")).into());
    }
    let slot = context.stream_slot(&caller)?;
    let views = context.consensus.event_views();
    if let Some(since) = since
        && since > views.borrow().state.last_event()
    {
        // Either this server lags behind, or the cluster was restored and the event does not exist
        // any more.
        let last = context.newest().await?.state.last_event();
        if since > last {
            return Err(ahead_problem(since, last).into());
        }
    }
    let state = views.borrow().state.clone();
    let since = since.unwrap_or_else(|| state.last_event());
    // Checked now, while the response can still have an error status.
    filter.events_after(&state, since).map_err(gone_problem)?;
    let filter = filter.without_earlier_projects(&state);
    drop(state);
    let reader = EventReader {
        views,
        since,
        filter,
        caller,
        stop: context.stop.clone(),
        batch: Vec::new().into_iter(),
        _slot: slot,
    };
    match upgrade {
        Ok(upgrade) => Ok(bounded(upgrade).on_upgrade(move |socket| serve_socket(socket, reader))),
        Err(_) if headers.contains_key("upgrade") => {
            Err(Problem::bad_request("unsupported upgrade; only WebSocket is supported").into())
        }
        Err(_) => Ok(stream(reader)),
    }
}

/// The parts of a parameter, in lower case.
fn terms(name: &str, text: Option<&str>, separator: char) -> Result<Vec<String>, Problem> {
    let parts =
        text.unwrap_or_default().split(separator).map(str::trim).filter(|part| !part.is_empty());
    let terms: Vec<_> = parts.take(TERMS_MAX + 1).map(str::to_lowercase).collect();
    if terms.len() > TERMS_MAX {
        return Err(Problem::bad_request(format!(
            "?{name}= has too many words; use at most {TERMS_MAX}"
        )));
    }
    Ok(terms)
}

fn since(query: &EventsQuery, headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    let Some(header) = headers.get("last-event-id") else { return Ok(query.since) };
    // A browser reconnects with the original URL and adds this header.
    let index = header.to_str().ok().and_then(|text| text.trim().parse().ok());
    index.map(Some).ok_or_else(|| Problem::bad_request("Last-Event-ID must be an event's index"))
}

/// The last event before a time.
fn last_index_before(state: &ClusterState, since: Timestamp) -> u64 {
    let events = state.kept_events_after(0);
    let first = events.partition_point(|record| record.at < since);
    events.get(first).map_or(state.last_event(), |record| record.index.saturating_sub(1))
}

fn gone_problem(gone: EventsGone) -> Problem {
    let oldest_index = Some(gone.oldest);
    Problem { oldest_index, ..Problem::new(StatusCode::GONE, "events_gone", gone.to_string()) }
}

fn ahead_problem(since: u64, last: u64) -> Problem {
    let detail = format!(
        "event {since} does not exist yet; the last one is {last}. If the cluster was restored \
         from a snapshot, read its state again and resume from there"
    );
    let oldest_index = Some(last);
    Problem { oldest_index, ..Problem::new(StatusCode::GONE, "events_gone", detail) }
}

/// The row of an event that passes the filter, as a caller may see it.
fn select(filter: &EventFilter, caller: &Caller, record: &EventRecord) -> Option<EventRow> {
    filter.select(record, |message| redactor_for(caller).hide_of_event(&record.event, message))
}

async fn page(
    context: &Context,
    caller: Caller,
    filter: EventFilter,
    since: Option<u64>,
    query: &EventsQuery,
) -> Result<Response, Problem> {
    let from_oldest = since.is_none();
    let since = since.unwrap_or(0);
    let limit = query.limit.unwrap_or(API_PAGE_ROWS);
    if !(1..=API_PAGE_ROWS_MAX).contains(&limit) {
        return Err(Problem::bad_request(format!(
            "?limit={limit} is out of range; must be 1 to {API_PAGE_ROWS_MAX}"
        )));
    }
    let view = context.view(query.consistency).await?;
    let filter = filter.without_earlier_projects(&view.state);
    let records = match filter.events_after(&view.state, since) {
        // Such pages continue with `before`, which promises no list without gaps.
        Err(_) if query.last && query.since.is_none() => Ok(view.state.kept_events_after(since)),
        Err(EventsGone { oldest }) if from_oldest => filter.events_after(&view.state, oldest),
        records => records,
    }
    .map_err(gone_problem)?;
    let last = view.state.last_event();
    if since > last {
        return Err(ahead_problem(since, last));
    }
    let until = query.until_time.as_deref().map(str::parse::<Time>).transpose();
    let until = until.map_err(|error| Problem::bad_request(format!("?until_time=: {error}")))?;
    let from = query.since_time.as_deref().and_then(|text| text.parse::<Time>().ok());
    if from.zip(until).is_some_and(|(from, until)| until.0 < from.0) {
        return Err(Problem::bad_request("since is later than until; swap them"));
    }
    let expired = Some(filter.last_expired(&view.state)).filter(|index| *index > 0);
    let kept_since = expired.and_then(|index| view.state.event_time_after(index)).map(Time);
    let mut page = EventPage { items: Vec::new(), next_since: since, earlier: 0, kept_since };
    let before = query.before;
    let is_last = query.last;
    let fill = move || {
        let mut rows = VecDeque::new();
        for record in records {
            if rows.len() == limit && !is_last || before.is_some_and(|index| record.index >= index)
            {
                break;
            }
            page.next_since = record.index;
            if until.is_none_or(|until| record.at <= until.0) {
                rows.extend(select(&filter, &caller, &record));
            }
            if rows.len() > limit {
                rows.pop_front();
                page.earlier += 1;
            }
        }
        EventPage { items: rows.into(), ..page }
    };
    // A search renders every event that is kept.
    let page = context.consensus.env().offload.run(fill).await.map_err(panicked)?;
    let headers = [(INDEX_HEADER, HeaderValue::from(view.applied_index))];
    Ok((headers, Json(page)).into_response())
}

/// The position of one reader of events.
struct EventReader {
    views: watch::Receiver<View>,
    since: u64,
    filter: EventFilter,
    caller: Caller,
    stop: CancellationToken,
    batch: std::vec::IntoIter<Arc<EventRecord>>,
    _slot: StreamSlot,
}

/// Why an event stream ended.
enum EventStreamEnd {
    /// The reader fell behind the oldest event kept.
    Behind(EventsGone),
    /// The server is stopping.
    Stopping,
}

impl EventStreamEnd {
    fn problem(&self) -> Problem {
        match self {
            Self::Behind(behind) => gone_problem(*behind),
            Self::Stopping => {
                Problem::unavailable("stopping", "this server is stopping; resume on another one")
            }
        }
    }
}

impl EventReader {
    async fn next(&mut self) -> Result<EventRow, EventStreamEnd> {
        loop {
            for record in self.batch.by_ref() {
                self.since = record.index;
                if let Some(row) = select(&self.filter, &self.caller, &record) {
                    return Ok(row);
                }
            }
            self.batch = self.wait_for_more().await?.into_iter();
        }
    }

    async fn wait_for_more(&mut self) -> Result<Vec<Arc<EventRecord>>, EventStreamEnd> {
        let since = self.since;
        let more = |view: &View| view.state.last_event() > since;
        let state: Arc<ClusterState> = tokio::select! {
            () = self.stop.cancelled() => return Err(EventStreamEnd::Stopping),
            found = self.views.wait_for(more) => match found {
                Ok(view) => view.state.clone(),
                Err(_) => return Err(EventStreamEnd::Stopping),
            },
        };
        let mut records =
            self.filter.events_after(&state, since).map_err(EventStreamEnd::Behind)?;
        records.truncate(EVENT_QUEUE_MAX);
        Ok(records)
    }
}

impl Resumable for EventReader {
    async fn next_event(&mut self) -> Result<sse::Event, Problem> {
        match self.next().await {
            Ok(row) => Ok(event(row.kind.as_str(), row.index, &row)),
            Err(end) => Err(end.problem()),
        }
    }

    fn position(&self) -> u64 {
        self.since
    }
}

async fn serve_socket(mut socket: WebSocket, mut reader: EventReader) {
    loop {
        let row = tokio::select! {
            row = reader.next() => row,
            received = socket.recv() => match received {
                // No messages are expected from the client; the library answers pings.
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => continue,
                Some(Ok(Message::Close(_))) | Some(Err(_)) | None => return,
                Some(Ok(_)) => {
                    let reason = Utf8Bytes::from_static("this WebSocket is read-only");
                    close(&mut socket, close_code::POLICY, reason).await;
                    return;
                }
            },
            () = tokio::time::sleep(KEEP_ALIVE_INTERVAL) => {
                if !send(&mut socket, Message::Ping(Default::default())).await {
                    return;
                }
                continue;
            }
        };
        match row {
            Ok(row) => {
                if !send(&mut socket, Message::Text(json(&row).into())).await {
                    return;
                }
            }
            Err(end) => {
                let problem = end.problem();
                if send(&mut socket, Message::Text(json(&problem.details()).into())).await {
                    close(&mut socket, close_code::AWAY, problem.code.into()).await;
                }
                return;
            }
        }
    }
}

async fn send(socket: &mut WebSocket, message: Message) -> bool {
    matches!(tokio::time::timeout(SEND_TIMEOUT, socket.send(message)).await, Ok(Ok(())))
}

async fn close(socket: &mut WebSocket, code: u16, reason: Utf8Bytes) {
    send(socket, Message::Close(Some(CloseFrame { code, reason }))).await;
}
