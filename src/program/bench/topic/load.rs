//! One run: a publisher and a consumer at the same time, on different servers.

use std::io::{Error, Result};
use std::time::{Duration, Instant};

use serde_json::json;

use super::client::NatsClient;

const BODY_BYTES: usize = 256;
/// Unconfirmed publishes, and messages that the consumer has asked for.
const WINDOW: usize = 2000;
const BATCH: usize = 1000;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Repeats a request until the cluster has a leader for it.
fn request(address: &str, what: &str, body: &str) -> Result<()> {
    let begin = Instant::now();
    loop {
        let client = NatsClient::connect(address, Duration::from_secs(2));
        let answer = client.and_then(|mut client| client.request(what, body));
        if answer.is_ok() || begin.elapsed() > TIMEOUT {
            return answer.map(drop);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Messages a second, until each is confirmed, delivered and acknowledged.
pub(super) fn measure(addresses: &[String], stream: &str, messages: usize) -> Result<f64> {
    let config = json!({ "name": stream, "num_replicas": 3, "storage": "file", "discard": "new" });
    request(&addresses[0], &format!("STREAM.CREATE.{stream}"), &config.to_string())?;
    let config =
        json!({ "durable_name": "c", "ack_policy": "explicit", "max_ack_pending": 10_000 });
    let config = json!({ "stream_name": stream, "config": config }).to_string();
    request(&addresses[1], &format!("CONSUMER.DURABLE.CREATE.{stream}.c"), &config)?;
    let publisher = NatsClient::connect(&addresses[0], TIMEOUT)?;
    let consumer = NatsClient::connect(&addresses[1], TIMEOUT)?;
    let begin = Instant::now();
    std::thread::scope(|scope| {
        let consumed = scope.spawn(|| consume(consumer, stream, messages));
        publish(publisher, stream, messages)?;
        consumed.join().map_err(|_| Error::other("the consumer panicked"))?
    })?;
    let rate = messages as f64 / begin.elapsed().as_secs_f64();
    NatsClient::connect(&addresses[0], TIMEOUT)?.request(&format!("STREAM.DELETE.{stream}"), "")?;
    Ok(rate)
}

fn body(number: usize) -> Vec<u8> {
    (number as u64).to_le_bytes().repeat(BODY_BYTES / 8)
}

fn publish(mut client: NatsClient, stream: &str, messages: usize) -> Result<()> {
    for number in 0..messages + WINDOW {
        if number >= WINDOW {
            client.answer()?;
        }
        if number < messages {
            client.send(stream, &body(number))?;
        }
    }
    Ok(())
}

fn consume(mut client: NatsClient, stream: &str, messages: usize) -> Result<()> {
    let next = format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.c");
    let mut requested = 0;
    for number in 0..messages {
        while requested < messages && requested + BATCH <= number + WINDOW {
            let batch = BATCH.min(messages - requested);
            client.send(&next, batch.to_string().as_bytes())?;
            requested += batch;
        }
        let (reply, received) = client.receive()?;
        if received != body(number) {
            return Err(Error::other(format!("message {number} is missing; got {reply}")));
        }
        client.ack(&reply)?;
    }
    let begin = Instant::now();
    while client.request(&format!("CONSUMER.INFO.{stream}.c"), "")?["num_ack_pending"] != 0 {
        if begin.elapsed() > TIMEOUT {
            return Err(Error::other("timed out waiting for the acknowledgements"));
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}
