//! A framework that tracks its offers and acknowledges every update. It shares the machine with the
//! servers, so it decodes only the fields that it needs. Task IDs are numbers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use reqwest::header::{CONTENT_TYPE, HeaderValue};
use reqwest::{Client, RequestBuilder, Response, Url};
use serde::Deserialize;
use serde_json::json;
use tokio::task::JoinSet;

use crate::cluster::WAIT_TIMEOUT;
use crate::error::BenchError;
use crate::marathon::body;

/// The CPU of a task, as in [`TASK_FIELDS`].
pub(super) const TASK_CPU_MILLI: u64 = 100;
const TASK_FIELDS: &str = concat!(
    r#""name":"bench","command":{"value":"serve"},"resources":["#,
    r#"{"name":"cpus","type":"SCALAR","scalar":{"value":0.1}},"#,
    r#"{"name":"mem","type":"SCALAR","scalar":{"value":32}}]"#,
);
const ACKNOWLEDGEMENTS_IN_FLIGHT: usize = 64;
const STREAM_ID: &str = "mesos-stream-id";
const JSON: &str = "application/json";

#[derive(Deserialize)]
struct ValueField<T = String> {
    value: T,
}

#[derive(Deserialize)]
struct EventFields {
    subscribed: Option<SubscribedFields>,
    offers: Option<OffersFields>,
    rescind: Option<RescindFields>,
    update: Option<UpdateFields>,
    error: Option<serde_json::Value>,
}

#[derive(Deserialize)]
struct SubscribedFields {
    framework_id: ValueField,
}

#[derive(Deserialize)]
struct OffersFields {
    offers: Vec<OfferFields>,
}

#[derive(Deserialize)]
struct OfferFields {
    id: ValueField,
    agent_id: ValueField,
    resources: Vec<ResourceFields>,
}

#[derive(Deserialize)]
struct ResourceFields {
    name: String,
    scalar: Option<ValueField<f64>>,
}

#[derive(Deserialize)]
struct RescindFields {
    offer_id: ValueField,
}

#[derive(Deserialize)]
struct UpdateFields {
    status: StatusFields,
}

#[derive(Deserialize)]
struct StatusFields {
    task_id: ValueField,
    agent_id: Option<ValueField>,
    state: String,
    uuid: Option<String>,
    #[serde(default)]
    message: String,
}

/// A subscribed framework. It reads its events only in [`Self::until`].
pub(super) struct FrameworkClient {
    http: Client,
    url: Url,
    id: String,
    stream_id: HeaderValue,
    stream: Response,
    /// The beginning of the next record.
    unread: Vec<u8>,
    /// The millicores of each held offer, by node and offer ID.
    offers: BTreeMap<String, BTreeMap<String, u64>>,
    node_of_offer: BTreeMap<String, String>,
    /// The millicores of all held offers.
    pub(super) offered_total: u64,
    /// Tasks that had their `TASK_RUNNING`.
    pub(super) started: BTreeSet<u32>,
    /// Tasks for which `KILL` was sent, and whether they had their `TASK_KILLED`.
    pub(super) killed: BTreeMap<u32, bool>,
    /// `ACCEPT` and `KILL` calls in flight.
    pub(super) calls: JoinSet<Result<Bytes, BenchError>>,
    acknowledgements: JoinSet<Result<Bytes, BenchError>>,
    unsent_acknowledgements: VecDeque<String>,
}

impl FrameworkClient {
    pub(super) async fn subscribe(master: &str) -> Result<Self, BenchError> {
        let http =
            Client::builder().tls_certs_only([]).no_proxy().build().map_err(BenchError::api)?;
        let url =
            Url::parse(&format!("http://{master}/api/v1/scheduler")).map_err(BenchError::api)?;
        let info = json!({ "name": "bench", "user": "", "failover_timeout": 3600 });
        let call = json!({ "type": "SUBSCRIBE", "subscribe": { "framework_info": info } });
        let sent = tokio::time::timeout(WAIT_TIMEOUT, http.post(url.clone()).json(&call).send());
        let stream = sent
            .await
            .map_err(|_| timed_out("the answer to SUBSCRIBE"))?
            .map_err(BenchError::api)?;
        let Some(stream_id) = stream.headers().get(STREAM_ID).cloned() else {
            let status = stream.status();
            let text = stream.text().await.unwrap_or_default();
            return Err(BenchError::Api(format!("SUBSCRIBE: {status}: {text}")));
        };
        Ok(Self {
            http,
            url,
            id: String::new(),
            stream_id,
            stream,
            unread: Vec::new(),
            offers: BTreeMap::new(),
            node_of_offer: BTreeMap::new(),
            offered_total: 0,
            started: BTreeSet::new(),
            killed: BTreeMap::new(),
            calls: JoinSet::new(),
            acknowledgements: JoinSet::new(),
            unsent_acknowledgements: VecDeque::new(),
        })
    }

    /// The nodes that were offered so far.
    pub(super) fn nodes(&self) -> impl ExactSizeIterator<Item = &String> {
        self.offers.keys()
    }

    /// The millicores of a node's held offers.
    pub(super) fn offered(&self, node: &str) -> u64 {
        self.offers.get(node).map_or(0, |offers| offers.values().sum())
    }

    /// Whether all calls are answered.
    pub(super) fn is_idle(&self) -> bool {
        self.calls.is_empty() && self.acknowledgements.is_empty()
    }

    /// Launches tasks with all offers of a node; the remainder may be offered again at once.
    pub(super) fn accept(&mut self, node: &str, tasks: Range<u32>) {
        let held: Vec<String> =
            self.offers.get(node).into_iter().flat_map(BTreeMap::keys).cloned().collect();
        held.iter().for_each(|id| self.remove_offer(id));
        let offers: Vec<_> = held.iter().map(|id| format!(r#"{{"value":"{id}"}}"#)).collect();
        let agent = id_field("agent_id", node);
        let task = |task| format!("{{{},{agent},{TASK_FIELDS}}}", id_field("task_id", task));
        let offers = offers.join(",");
        let tasks = tasks.map(task).collect::<Vec<_>>().join(",");
        let launch = format!(r#"{{"type":"LAUNCH","launch":{{"task_infos":[{tasks}]}}}}"#);
        let fields = format!(
            r#""offer_ids":[{offers}],"operations":[{launch}],"filters":{{"refuse_seconds":0}}"#
        );
        self.calls.spawn(body(self.request("accept", &fields)));
    }

    pub(super) fn kill(&mut self, task: u32) {
        self.killed.insert(task, false);
        self.calls.spawn(body(self.request("kill", &id_field("task_id", task))));
    }

    fn request(&self, call: &str, fields: &str) -> RequestBuilder {
        let id = id_field("framework_id", &self.id);
        let kind = call.to_ascii_uppercase();
        self.http
            .post(self.url.clone())
            .header(CONTENT_TYPE, JSON)
            .header(STREAM_ID, self.stream_id.clone())
            .body(format!(r#"{{{id},"type":"{kind}","{call}":{{{fields}}}}}"#))
    }

    /// Handles events and answers until a condition holds. Fails if a call is refused, or a task
    /// ends that was not killed.
    pub(super) async fn until(
        &mut self,
        what: &str,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), BenchError> {
        let polls = async {
            while !holds(self) {
                self.poll().await?;
            }
            Ok(())
        };
        tokio::time::timeout(WAIT_TIMEOUT, polls).await.map_err(|_| timed_out(what))?
    }

    async fn poll(&mut self) -> Result<(), BenchError> {
        tokio::select! {
            chunk = self.stream.chunk() => match chunk.map_err(BenchError::api)? {
                Some(chunk) => self.read_records(&chunk)?,
                None => return Err(BenchError::api("the framework's stream was closed")),
            },
            Some(done) = self.calls.join_next() => drop(done.map_err(BenchError::api)??),
            Some(done) = self.acknowledgements.join_next() => drop(done.map_err(BenchError::api)??),
        }
        while self.acknowledgements.len() < ACKNOWLEDGEMENTS_IN_FLIGHT
            && let Some(fields) = self.unsent_acknowledgements.pop_front()
        {
            self.acknowledgements.spawn(body(self.request("acknowledge", &fields)));
        }
        Ok(())
    }

    fn read_records(&mut self, chunk: &[u8]) -> Result<(), BenchError> {
        self.unread.extend_from_slice(chunk);
        let mut done = 0;
        while let Some(digits) = self.unread[done..].iter().position(|byte| *byte == b'\n') {
            let (length, rest) = self.unread[done..].split_at(digits + 1);
            let length: usize = serde_json::from_slice(length).map_err(BenchError::api)?;
            let Some(record) = rest.get(..length) else { break };
            let event = serde_json::from_slice(record).map_err(BenchError::api)?;
            self.handle_event(event)?;
            done += digits + 1 + length;
        }
        self.unread.drain(..done);
        Ok(())
    }

    fn handle_event(&mut self, event: EventFields) -> Result<(), BenchError> {
        if let Some(error) = event.error {
            return Err(BenchError::Api(format!("the framework got an error: {error}")));
        }
        if let Some(subscribed) = event.subscribed {
            self.id = subscribed.framework_id.value;
        }
        if let Some(rescind) = event.rescind {
            self.remove_offer(&rescind.offer_id.value);
        }
        for offer in event.offers.into_iter().flat_map(|list| list.offers) {
            let cpus = offer.resources.into_iter().find(|resource| resource.name == "cpus");
            let cpus = cpus.and_then(|cpus| cpus.scalar).map_or(0.0, |scalar| scalar.value);
            let milli = (cpus * 1000.0).round() as u64;
            self.offered_total += milli;
            self.node_of_offer.insert(offer.id.value.clone(), offer.agent_id.value.clone());
            self.offers.entry(offer.agent_id.value).or_default().insert(offer.id.value, milli);
        }
        event.update.map_or(Ok(()), |update| self.handle_status(update.status))
    }

    fn handle_status(&mut self, status: StatusFields) -> Result<(), BenchError> {
        let task: u32 = status.task_id.value.parse().map_err(BenchError::api)?;
        match (status.state.as_str(), self.killed.get_mut(&task)) {
            ("TASK_RUNNING", _) => _ = self.started.insert(task),
            ("TASK_KILLED", Some(has_ended)) => *has_ended = true,
            (state, _) => {
                return Err(BenchError::Api(format!("task {task} is {state}: {}", status.message)));
            }
        }
        if let (Some(uuid), Some(agent)) = (status.uuid, status.agent_id) {
            let task = id_field("task_id", task);
            let agent = id_field("agent_id", agent.value);
            self.unsent_acknowledgements.push_back(format!(r#"{task},{agent},"uuid":"{uuid}""#));
        }
        Ok(())
    }

    fn remove_offer(&mut self, id: &str) {
        let offers = self.node_of_offer.remove(id).and_then(|node| self.offers.get_mut(&node));
        self.offered_total -= offers.and_then(|offers| offers.remove(id)).unwrap_or(0);
    }
}

/// A JSON field with an ID that needs no escaping.
fn id_field(name: &str, id: impl std::fmt::Display) -> String {
    format!(r#""{name}":{{"value":"{id}"}}"#)
}

fn timed_out(what: &str) -> BenchError {
    BenchError::Timeout(what.to_owned(), WAIT_TIMEOUT.as_secs())
}
