//! A client of the scheduler API that reads its stream only when the test asks.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use serde_json::{Value, json};

use super::{assert_status, cpus, with};
use crate::support::{SHORT, wait_until};

pub const SCHEDULER: &str = "POST /api/v1/scheduler";
pub const JSON: (&str, &str) = ("content-type", "application/json");

/// A response whose body is still unread. Redirects are not followed.
pub struct Response {
    pub status: u16,
    pub headers: BTreeMap<String, String>,
    body: BufReader<TcpStream>,
}

/// Sends a request; `target` is its method and path.
pub fn request(to: SocketAddr, target: &str, headers: &[(&str, &str)], body: &str) -> Response {
    let mut socket = TcpStream::connect_timeout(&to, SHORT).unwrap();
    socket.set_read_timeout(Some(SHORT)).unwrap();
    socket.set_write_timeout(Some(SHORT)).unwrap();
    let mut head = format!("{target} HTTP/1.1\r\nhost: {to}\r\ncontent-length: {}", body.len());
    head.extend(headers.iter().map(|(name, value)| format!("\r\n{name}: {value}")));
    socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut body = BufReader::new(socket);
    let mut lines = (&mut body).lines().map(Result::unwrap).take_while(|line| !line.is_empty());
    let status = lines.next().unwrap().split(' ').nth(1).unwrap().parse().unwrap();
    let headers = lines
        .filter_map(|line| {
            line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.to_owned()))
        })
        .collect();
    Response { status, headers, body }
}

impl Response {
    fn read_text(&mut self, length: usize) -> String {
        let mut bytes = vec![0; length];
        self.body.read_exact(&mut bytes).unwrap();
        String::from_utf8(bytes).unwrap()
    }

    /// Fails unless it has this status, and this text in its body.
    #[track_caller]
    pub fn assert(&mut self, status: u16, part: &str) {
        let length = self.headers.get("content-length").map_or(0, |text| text.parse().unwrap());
        let text = self.read_text(length);
        let matches = self.status == status && text.contains(part);
        assert!(matches, "expected {status} with {part:?}: {} {text}", self.status);
    }

    /// The next event. Some clients need one record in each chunk, and count characters as bytes.
    #[track_caller]
    pub fn event(&mut self) -> Value {
        let mut size = String::new();
        self.body.read_line(&mut size).unwrap();
        let size = usize::from_str_radix(size.trim(), 16).unwrap_or(0);
        assert_ne!(size, 0, "the stream has ended");
        let chunk = self.read_text(size + 2);
        let (length, event) = chunk[..size].split_once('\n').unwrap();
        assert!(length.parse() == Ok(event.len()) && event.is_ascii(), "{chunk}");
        serde_json::from_str(event).unwrap()
    }
}

/// The call `SUBSCRIBE`, with further fields of `framework_info`.
pub fn subscription(name: &str, more: Value) -> Value {
    let info = with(json!({ "name": name, "user": "root", "failover_timeout": 600 }), more);
    json!({ "type": "SUBSCRIBE", "framework_id": info["id"], "subscribe": { "framework_info": info } })
}

/// Sends a subscription, again while the leader is not ready.
#[track_caller]
pub fn send(master: SocketAddr, headers: &[(&str, &str)], call: &Value) -> Response {
    wait_until("a leader", SHORT, || {
        let response = request(master, SCHEDULER, &[&[JSON], headers].concat(), &call.to_string());
        if response.status == 503 { Err("503".to_owned()) } else { Ok(response) }
    })
}

/// A subscribed framework. Dropping it closes its connection.
pub struct Framework {
    pub id: Value,
    /// Offers that it has read, and that are neither taken by the test nor rescinded.
    pub offers: Vec<Value>,
    /// Other events that it has read, and that the test has not taken.
    pub events: Vec<Value>,
    master: SocketAddr,
    stream: Response,
}

impl Framework {
    #[track_caller]
    pub fn subscribe(master: SocketAddr, name: &str, more: Value) -> Self {
        Self::open(master, &[], &subscription(name, more))
    }

    #[track_caller]
    pub fn open(master: SocketAddr, headers: &[(&str, &str)], call: &Value) -> Self {
        let mut stream = send(master, headers, call);
        stream.assert(200, "");
        let event = stream.event();
        assert_eq!(event["type"], "SUBSCRIBED", "{event}");
        let id = event["subscribed"]["framework_id"].clone();
        Self { id, offers: Vec::new(), events: Vec::new(), master, stream }
    }

    pub fn try_call(&self, kind: &str, fields: Value) -> Response {
        let mut call = json!({ "type": kind, "framework_id": self.id });
        call[kind.to_lowercase()] = fields;
        let stream_id = ("mesos-stream-id", self.stream.headers["mesos-stream-id"].as_str());
        request(self.master, SCHEDULER, &[JSON, stream_id], &call.to_string())
    }

    #[track_caller]
    pub fn call(&self, kind: &str, fields: Value) {
        self.try_call(kind, fields).assert(202, "");
    }

    /// Reads events until `find` has a result.
    #[track_caller]
    fn read_until(&mut self, what: &str, find: impl Fn(&mut Self) -> Option<Value>) -> Value {
        let began = Instant::now();
        while began.elapsed() < SHORT {
            if let Some(found) = find(self) {
                return found;
            }
            let event = self.stream.event();
            self.offers.retain(|offer| offer["id"] != event["rescind"]["offer_id"]);
            if let Some(offers) = event["offers"]["offers"].as_array() {
                self.offers.extend_from_slice(offers);
            } else if event["type"] != "HEARTBEAT" {
                self.events.push(event);
            }
        }
        panic!("no {what}; events: {}; offers: {}", json!(self.events), json!(self.offers));
    }

    /// Takes the first event that has this value at a JSON pointer.
    #[track_caller]
    pub fn event(&mut self, pointer: &str, value: &Value) -> Value {
        self.read_until(&format!("event with {value} at {pointer}"), |this| {
            let index = this.events.iter().position(|one| one.pointer(pointer) == Some(value))?;
            Some(this.events.remove(index))
        })
    }

    /// The message of its `ERROR` event.
    #[track_caller]
    pub fn error(&mut self) -> String {
        self.event("/type", &json!("ERROR"))["error"]["message"].as_str().unwrap().to_owned()
    }

    #[track_caller]
    pub fn offer(&mut self) -> Value {
        self.read_until("offer", |this| this.offers.pop())
    }

    /// Declines offers until one has exactly so many cores.
    #[track_caller]
    pub fn offer_of(&mut self, cores: f64) -> Value {
        wait_until(&format!("an offer of {cores} cores"), SHORT, || {
            let offer = self.offer();
            if cpus(&offer) == cores {
                return Ok(offer);
            }
            // All at once, so that the parts of a node are offered together.
            self.catch_up();
            let held = std::mem::take(&mut self.offers);
            let ids: Vec<&Value> = held.iter().chain([&offer]).map(|one| &one["id"]).collect();
            self.call("DECLINE", json!({ "offer_ids": ids, "filters": { "refuse_seconds": 0 } }));
            Err(offer.to_string())
        })
    }

    #[track_caller]
    pub fn decline(&self, offer: &Value, seconds: f64) {
        let filters = json!({ "refuse_seconds": seconds });
        self.call("DECLINE", json!({ "offer_ids": [offer["id"]], "filters": filters }));
    }

    /// Launches a task on the node of the first offer, and returns its first status.
    #[track_caller]
    pub fn accept(&mut self, offers: &[&Value], task: &Value) -> Value {
        let task = with(task.clone(), json!({ "agent_id": offers[0]["agent_id"] }));
        let ids: Vec<&Value> = offers.iter().map(|offer| &offer["id"]).collect();
        let accept = json!({
            "offer_ids": ids, "filters": { "refuse_seconds": 0 },
            "operations": [{ "type": "LAUNCH", "launch": { "task_infos": [task] } }],
        });
        self.call("ACCEPT", accept);
        self.status(task["task_id"]["value"].as_str().unwrap())
    }

    /// The same with the next valid offer.
    #[track_caller]
    pub fn launch(&mut self, task: &Value) -> Value {
        wait_until("a valid offer", SHORT, || {
            let offer = self.offer();
            let status = self.accept(&[&offer], task);
            let is_stale = status["reason"] == "REASON_INVALID_OFFERS";
            if is_stale { Err(status.to_string()) } else { Ok(status) }
        })
    }

    /// Launches a task, and acknowledges that it runs.
    #[track_caller]
    pub fn run(&mut self, task: &Value) {
        let status = self.launch(task);
        assert_status(&status, "TASK_RUNNING", "uuid");
        self.acknowledge(&status);
    }

    /// The next status of a task, unacknowledged.
    #[track_caller]
    pub fn status(&mut self, task: &str) -> Value {
        self.event("/update/status/task_id/value", &json!(task))["update"]["status"].take()
    }

    #[track_caller]
    pub fn acknowledge(&self, status: &Value) {
        let [agent, task, uuid] = ["agent_id", "task_id", "uuid"].map(|key| &status[key]);
        self.call("ACKNOWLEDGE", json!({ "agent_id": agent, "task_id": task, "uuid": uuid }));
    }

    /// Acknowledges the updates of a task through its last one, and returns that.
    #[track_caller]
    pub fn end(&mut self, task: &str) -> Value {
        wait_until(&format!("the end of {task}"), SHORT, || {
            let status = self.status(task);
            if status["uuid"].is_string() {
                self.acknowledge(&status);
            }
            if status["state"] == "TASK_RUNNING" { Err(status.to_string()) } else { Ok(status) }
        })
    }

    #[track_caller]
    pub fn kill(&mut self, task: &str) -> Value {
        self.call("KILL", json!({ "task_id": { "value": task } }));
        self.end(task)
    }

    #[track_caller]
    pub fn reconcile(&mut self, task: &str) -> Value {
        self.call("RECONCILE", json!({ "tasks": [{ "task_id": { "value": task } }] }));
        self.status(task)
    }

    /// Reads all events that the leader has sent so far.
    #[track_caller]
    pub fn catch_up(&mut self) {
        self.reconcile("no-such-task");
    }
}
