//! Reads the metrics that tasks offer themselves.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::Request;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::exposition::parse;
use super::series::{Sample, SampleGroup};
use super::target::MeasureTarget;
use crate::limits::SCRAPE_BYTES_MAX;

/// Timeout for one scrape: it has to finish before the next is due.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);

/// Scrapes a task's metrics, adding `up` and the duration; also returns the error of a failed
/// scrape.
pub(super) async fn scrape(target: &MeasureTarget) -> Option<(SampleGroup, Result<(), String>)> {
    let (source, address) = target.metrics.as_ref()?;
    let began = Instant::now();
    let read = tokio::time::timeout(SCRAPE_TIMEOUT, fetch_page(*address, &source.path)).await;
    let read =
        read.unwrap_or_else(|_| Err(format!("no answer within {} s", SCRAPE_TIMEOUT.as_secs())));
    let samples = read.and_then(|text| parse(&text));
    let mut group = target.scrape_group();
    group.add("up", f64::from(u8::from(samples.is_ok())));
    group.add("scrape_duration_seconds", began.elapsed().as_millis() as f64 / 1000.0);
    let outcome = samples.map(|samples| {
        let known: Vec<String> = group.labels.iter().map(|(label, _)| label.clone()).collect();
        group
            .samples
            .extend(samples.into_iter().map(|sample| rename_conflicting_labels(sample, &known)));
    });
    let describe = |why| format!("GET {} on port {}: {why}", source.path, address.port());
    Some((group, outcome.map_err(describe)))
}

/// Labels that orch sets keep their meaning, as with Prometheus.
fn rename_conflicting_labels(mut sample: Sample, known: &[String]) -> Sample {
    for (label, _) in &mut sample.labels {
        if label == "instance" || label == "__name__" || known.contains(label) {
            *label = format!("exported_{label}");
        }
    }
    sample
}

async fn fetch_page(address: SocketAddr, path: &str) -> Result<String, String> {
    let stream = TcpStream::connect(address).await.map_err(|error| error.to_string())?;
    let (mut client, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
    let request = Request::get(path)
        .header("host", address.to_string())
        .header("user-agent", "orch")
        .header("accept", "text/plain;version=0.0.4")
        .body(Empty::<Bytes>::new())
        .map_err(|error| error.to_string())?;
    let ask = async {
        let response = client.send_request(request).await.map_err(|error| error.to_string())?;
        if !response.status().is_success() {
            return Err(format!("answered {}", response.status().as_u16()));
        }
        let body = Limited::new(response.into_body(), SCRAPE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| format!("the page can't be read: {error}"))?;
        String::from_utf8(body.to_bytes().into()).map_err(|_| "the page is no text".to_owned())
    };
    // The connection has to be driven until the answer is here.
    let mut connection = std::pin::pin!(connection);
    let mut ask = std::pin::pin!(ask);
    tokio::select! {
        answer = &mut ask => answer,
        ended = &mut connection => match ended {
            Ok(()) => ask.await,
            Err(error) => Err(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn answered(answer: &'static str) -> Result<String, String> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 1024]).await;
            let _ = stream.write_all(answer.as_bytes()).await;
        });
        fetch_page(address, "/metrics").await
    }

    #[tokio::test]
    async fn pages_are_read_and_problems_named() {
        let ok = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\na 1\n";
        assert_eq!(answered(ok).await.unwrap(), "a 1\n");
        let until_closed = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\na 1\n";
        assert_eq!(answered(until_closed).await.unwrap(), "a 1\n");
        let missing = "HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n";
        assert_eq!(answered(missing).await.unwrap_err(), "answered 404");
        assert!(answered("what?").await.is_err());
    }

    #[test]
    fn labels_of_the_task_don_t_replace_those_of_orch() {
        let labels = [("instance", "x"), ("name", "y"), ("path", "/")];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let sample = Sample { name: "a".to_owned(), labels, value: 1.0 };
        let names: Vec<_> = rename_conflicting_labels(sample, &["name".to_owned()])
            .labels
            .into_iter()
            .map(|(name, _)| name)
            .collect();
        assert_eq!(names, ["exported_instance", "exported_name", "path"]);
    }
}
