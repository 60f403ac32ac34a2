//! Queries that would take a server down, or keep it busy for hours.

use std::io::Write as _;
use std::net::TcpStream;

use orch::limits::QUERIES_MAX;
use serde_json::Value;

use crate::support::{Cluster, Http, LONG, wait_until};

/// Takes hours, and little memory.
const ENDLESS: &str = "max_over_time(quantile_over_time(0.9,vector(time())[2d:1s])[2d:1s])";

/// The status, and the type and text of the error.
fn ask(http: &Http, route: &str, form: &str) -> (u16, String) {
    let kind = [("content-type", "application/x-www-form-urlencoded")];
    let path = format!("/prometheus/api/v1/{route}");
    let form = form.replace('+', "%2B");
    let reply = http.send("POST", &path, &kind, form.into()).unwrap();
    let answer: Value = serde_json::from_slice(&reply.body).unwrap();
    let text = |field: &str| answer[field].as_str().unwrap_or_default().to_owned();
    (reply.status, format!("{}: {}", text("errorType"), text("error")))
}

#[test]
fn queries_are_refused_time_out_and_end_with_their_clients() {
    let cluster = Cluster::start(1);
    let http = cluster.http("s1");
    let deep = format!("# what's up\n1{}", "+1".repeat(3000));
    let deep_error = "more than 200 operators";
    for (route, form, status, error) in [
        ("query", format!("query={deep}"), 400, deep_error),
        ("query_range", format!("start=0&end=1&step=1&query={deep}"), 400, deep_error),
        ("series", format!("match[]={deep}"), 400, deep_error),
        ("labels", format!("match[]={deep}"), 400, deep_error),
        ("query", "query=count_over_time(up[2y:1s])".into(), 422, "execution: the query needs"),
        ("query", format!("timeout=50ms&query={ENDLESS}"), 503, "timeout: query timed out"),
        ("query", "timeout=soon&query=1".into(), 400, "bad_data: timeout="),
    ] {
        let got = ask(&http, route, &form);
        assert!(got.0 == status && got.1.contains(error), "{route}: {got:?}");
    }

    let client = |_| {
        let mut stream = TcpStream::connect(cluster.api_address("s1")).unwrap();
        let head = "HTTP/1.1\r\nhost: localhost\r\n\r\n";
        write!(stream, "GET /prometheus/api/v1/query?query={ENDLESS} {head}").unwrap();
        stream
    };
    let clients: Vec<_> = (0..QUERIES_MAX).map(client).collect();
    wait_until("all turns to be taken", LONG, || {
        match ask(&http, "query", "timeout=0.5&query=1") {
            (503, _) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    // Other work has queues of its own.
    http.get("/v1/map").ok();
    cluster.submit("job: web\nimage: nginx:1\n");
    drop(clients);
    // Before the timeout of the others would free their turns.
    assert_eq!(ask(&http, "query", "timeout=20&query=1").0, 200);
}
