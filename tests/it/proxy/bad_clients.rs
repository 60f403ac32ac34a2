//! Clients that are slow, endless or lie about their requests: they are refused or given up, and others
//! notice nothing.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::{browser, runtime, wait_for};
use crate::support::{Cluster, LoopbackAddress, SHORT, wait_until};

const PORT: u16 = 7510;

/// What a client is told for these bytes; empty if the connection only ends.
fn answer(proxy: LoopbackAddress, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(proxy.port(80)).unwrap();
    stream.set_read_timeout(Some(SHORT)).unwrap();
    stream.set_write_timeout(Some(SHORT)).unwrap();
    let _ = stream.write_all(request);
    let mut answer = Vec::new();
    let mut part = [0; 4096];
    loop {
        match stream.read(&mut part) {
            Ok(0) => break,
            Ok(length) => answer.extend(&part[..length]),
            Err(error) if error.kind() == ErrorKind::ConnectionReset => break,
            Err(error) => panic!("neither an answer nor an end: {error}"),
        }
    }
    String::from_utf8_lossy(&answer).into_owned()
}

/// A replica that notes the bytes of each request, and answers without looking at them.
fn replica(address: LoopbackAddress) -> Arc<Mutex<Vec<String>>> {
    let seen: Arc<Mutex<Vec<String>>> = Arc::default();
    let listener = std::net::TcpListener::bind(address.port(PORT)).unwrap();
    let notes = seen.clone();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let notes = notes.clone();
            std::thread::spawn(move || {
                stream.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
                let mut request = Vec::new();
                let mut part = [0; 4096];
                // All that comes until nothing comes.
                while let Ok(length @ 1..) = stream.read(&mut part) {
                    request.extend(&part[..length]);
                }
                notes.lock().unwrap().push(String::from_utf8_lossy(&request).into_owned());
                let rest = if request.starts_with(b"GET /long ") {
                    "\r\nok, and more"
                } else {
                    "connection: close\r\n\r\nok"
                };
                let response = format!("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n{rest}");
                let _ = stream.write_all(response.as_bytes());
            });
        }
    });
    seen
}

#[test]
fn bad_clients_are_refused_and_others_notice_nothing() {
    let mut cluster = Cluster::start(1);
    let node = cluster.agent("n1", &["--runtime", "process"]);
    let proxy = cluster.proxy("p1", &[]);
    let seen = replica(node);
    cluster.run(&super::web(1, 1, "expose: { http: { host: web.example } }"));
    cluster.run(&format!(
        "job: raw\nreplicas: 1\ncommand: sleep 1000\nports: {{ http: \"{PORT}:{PORT}\" }}\n\
         expose: {{ http: {{ host: raw.example }} }}\n"
    ));
    let runtime = runtime();
    let client = browser(&cluster, &["web.example", "raw.example"], &[proxy]);
    wait_for(&runtime, &client, "http://web.example/", "version 1");
    wait_for(&runtime, &client, "http://raw.example/", "ok");
    seen.lock().unwrap().clear();

    // A thousand clients that begin a request and never end it.
    let slow: Vec<TcpStream> = (0..1000)
        .map(|_| {
            let mut stream = TcpStream::connect(proxy.port(80)).unwrap();
            stream.write_all(b"GET / HTTP/1.1\r\nhost: web.example\r\nx-slow: ").unwrap();
            stream
        })
        .collect();
    wait_for(&runtime, &client, "http://web.example/", "version 1");

    // Heads without end.
    let many = "x-a: b\r\n".repeat(1000);
    let large = format!("x-a: {}\r\n", "b".repeat(200_000));
    for headers in [many, large] {
        let request = format!("GET / HTTP/1.1\r\nhost: raw.example\r\n{headers}\r\n");
        let reported = answer(proxy, request.as_bytes());
        assert!(reported.is_empty() || reported.starts_with("HTTP/1.1 4"), "{reported}");
    }
    for request in [
        "GET / HTTP/1.1\r\n\r\n",
        "GET / HTTP/1.1\r\nhost: raw.example\r\nhost: web.example\r\n\r\n",
        "CONNECT raw.example:80 HTTP/1.1\r\nhost: raw.example\r\n\r\n",
        "POST / HTTP/1.1\r\nhost: raw.example\r\ncontent-length: 5\r\ncontent-length: 6\r\n\r\nhello",
        "POST / HTTP/1.1\r\nhost: raw.example\r\ncontent-length: -5\r\n\r\nhello",
        "POST / HTTP/1.1\r\nhost: raw.example\r\ntransfer-encoding: chunked, gzip\r\n\r\n0\r\n\r\n",
        "POST / HTTP/1.1\r\nhost: raw.example\r\ntransfer-encoding : chunked\r\n\r\n0\r\n\r\n",
        "GET / HTTP/1.1\r\nhost: raw.example\r\nx: a\r\n b: c\r\n\r\n",
        "\0\0\0\0\r\n\r\n",
    ] {
        let request = request.replace("\r\n\r\n", "\r\nconnection: close\r\n\r\n");
        let reported = answer(proxy, request.as_bytes());
        assert!(
            reported.is_empty() || reported.starts_with("HTTP/1.1 4"),
            "{request:?}: {reported}"
        );
    }
    assert!(seen.lock().unwrap().is_empty(), "{:?}", seen.lock().unwrap());

    // A request that hides another one behind two lengths: the replica never sees the second.
    for lengths in [
        "content-length: 44\r\ntransfer-encoding: chunked",
        "transfer-encoding: chunked\r\ncontent-length: 44",
    ] {
        let hidden = "GET /hidden HTTP/1.1\r\nhost: raw.example\r\n\r\n";
        let request =
            format!("POST / HTTP/1.1\r\nhost: raw.example\r\n{lengths}\r\n\r\n0\r\n\r\n{hidden}");
        answer(proxy, request.as_bytes());
    }
    let seen = seen.lock().unwrap().clone();
    for request in &seen {
        assert!(
            !request.contains("/hidden") && !request.contains("content-length: 44"),
            "{request}"
        );
    }
    wait_for(&runtime, &client, "http://web.example/", "version 1");
    drop(slow);

    // A replica that sends more than its response is named.
    wait_for(&runtime, &client, "http://raw.example/long", "ok");
    for command in [["proxy", "status"], ["status", "raw"]] {
        wait_until("the replica to be named", SHORT, || {
            let output = cluster.orch(&command).to_string();
            if output.contains("default/raw.0 are no longer reused") { Ok(()) } else { Err(output) }
        });
    }
}
