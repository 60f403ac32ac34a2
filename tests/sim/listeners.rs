//! Clients that follow the stream of events over REST, on whichever server they come to, and resume
//! behind the last one that they heard, or further back: none may be missing or come twice, and all
//! are told the same.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::time::{sleep, timeout};

use super::chance::{below, between};
use super::cluster::{API, server_addr};
use super::http::Client;

/// Events that are heard once more at most.
const BACK: u64 = 40;
/// A stream that says nothing for so long is left for another server's.
const SILENT: Duration = Duration::from_secs(4);

/// What all of them heard; clones are the same.
#[derive(Debug, Clone, Default)]
pub struct Heard(Arc<Mutex<Book>>);

#[derive(Debug, Default)]
struct Book {
    /// What each event was told as.
    told: BTreeMap<u64, String>,
    /// The last that each client heard.
    last: BTreeMap<u64, u64>,
    resumed: u64,
}

impl Heard {
    /// The last event that all of `clients` have heard.
    pub fn by_all(&self, clients: u64) -> u64 {
        let book = self.0.lock().unwrap();
        (0..clients).map(|client| book.last.get(&client).copied().unwrap_or(0)).min().unwrap_or(0)
    }

    /// How often somebody went on behind the last event that it had heard.
    pub fn resumed(&self) -> u64 {
        self.0.lock().unwrap().resumed
    }

    fn hears(&self, client: u64, before: u64, index: u64, data: &str) {
        assert_eq!(index, before + 1, "listener {client} misses events, or hears some twice");
        let mut book = self.0.lock().unwrap();
        let last = book.last.entry(client).or_default();
        *last = index.max(*last);
        let known = book.told.entry(index).or_insert_with(|| data.to_owned());
        assert_eq!(known, data, "event {index} is told in two ways");
    }
}

/// A client that never rests.
pub async fn client(client: u64, servers: usize, api: Client, heard: Heard) {
    let mut last = 0;
    loop {
        let server = below(servers as u64) as usize;
        // Now and then one that is well is left, too.
        let stays = between(500, 20_000);
        let mut at = if below(3) == 0 { last - below(BACK).min(last) } else { last };
        let _ = timeout(stays, listen(client, server, &api, &heard, &mut at)).await;
        last = at.max(last);
        heard.0.lock().unwrap().resumed += u64::from(last > 0);
        sleep(between(20, 400)).await;
    }
}

async fn listen(
    client: u64,
    server: usize,
    api: &Client,
    heard: &Heard,
    at: &mut u64,
) -> std::io::Result<()> {
    let addr = server_addr(server, API);
    let stream = api.connect(addr, SILENT).await?;
    let (from, mut to) = tokio::io::split(stream);
    // HTTP/1.0, so that the body comes as it is.
    let token = api.authorization(None);
    let request = format!("GET /v1/events?since={at} HTTP/1.0\r\nhost: {addr}\r\n{token}\r\n");
    to.write_all(request.as_bytes()).await?;
    let mut lines = BufReader::new(from).lines();
    let mut index = None;
    while let Some(line) = timeout(SILENT, lines.next_line()).await?? {
        if let Some(id) = line.strip_prefix("id: ") {
            index = id.parse::<u64>().ok();
        } else if let (Some(data), Some(index)) = (line.strip_prefix("data: "), index) {
            heard.hears(client, *at, index, data);
            *at = index;
        } else if line.is_empty() {
            // The last word of a stream has no number.
            index = None;
        }
    }
    Ok(())
}
