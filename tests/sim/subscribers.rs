//! Clients that follow the event stream over REST on any server, and resume after the last event
//! that they received, or earlier: no event may be missing or duplicated, and all clients get the
//! same data.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::time::{sleep, timeout};

use super::cluster::{API, server_addr};
use super::http::Client;
use super::random::{below, between};

/// How many events a client rewinds at most.
const REWIND_EVENTS: u64 = 40;
/// A client changes servers when its stream is idle for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// The events that all clients received; clones share them.
#[derive(Debug, Clone, Default)]
pub struct ReceivedEvents(Arc<Mutex<EventRecords>>);

#[derive(Debug, Default)]
struct EventRecords {
    /// The data of each event, by index.
    events: BTreeMap<u64, String>,
    /// The last event that each client received.
    last: BTreeMap<u64, u64>,
    resumed: u64,
}

impl ReceivedEvents {
    /// The last event that all of `clients` have received.
    pub fn by_all(&self, clients: u64) -> u64 {
        let records = self.0.lock().unwrap();
        (0..clients)
            .map(|client| records.last.get(&client).copied().unwrap_or(0))
            .min()
            .unwrap_or(0)
    }

    /// How often a client resumed its stream.
    pub fn resumed(&self) -> u64 {
        self.0.lock().unwrap().resumed
    }

    fn record(&self, client: u64, before: u64, index: u64, data: &str) {
        assert_eq!(index, before + 1, "listener {client} misses events, or hears some twice");
        let mut records = self.0.lock().unwrap();
        let last = records.last.entry(client).or_default();
        *last = index.max(*last);
        let known = records.events.entry(index).or_insert_with(|| data.to_owned());
        assert_eq!(known, data, "event {index} is told in two ways");
    }
}

/// A client that runs continuously.
pub async fn client(client: u64, servers: usize, api: Client, received: ReceivedEvents) {
    let mut last = 0;
    loop {
        let server = below(servers as u64) as usize;
        // Now and then one that is well is left, too.
        let stays = between(500, 20_000);
        let mut at = if below(3) == 0 { last - below(REWIND_EVENTS).min(last) } else { last };
        let _ = timeout(stays, listen(client, server, &api, &received, &mut at)).await;
        last = at.max(last);
        received.0.lock().unwrap().resumed += u64::from(last > 0);
        sleep(between(20, 400)).await;
    }
}

async fn listen(
    client: u64,
    server: usize,
    api: &Client,
    received: &ReceivedEvents,
    at: &mut u64,
) -> std::io::Result<()> {
    let addr = server_addr(server, API);
    let stream = api.connect(addr, IDLE_TIMEOUT).await?;
    let (from, mut to) = tokio::io::split(stream);
    // HTTP/1.0, so that the body comes as it is.
    let token = api.authorization(None);
    let request = format!("GET /v1/events?since={at} HTTP/1.0\r\nhost: {addr}\r\n{token}\r\n");
    to.write_all(request.as_bytes()).await?;
    let mut lines = BufReader::new(from).lines();
    let mut index = None;
    while let Some(line) = timeout(IDLE_TIMEOUT, lines.next_line()).await?? {
        if let Some(id) = line.strip_prefix("id: ") {
            index = id.parse::<u64>().ok();
        } else if let (Some(data), Some(index)) = (line.strip_prefix("data: "), index) {
            received.record(client, *at, index, data);
            *at = index;
        } else if line.is_empty() {
            // The last word of a stream has no number.
            index = None;
        }
    }
    Ok(())
}
