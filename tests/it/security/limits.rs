//! Limits for callers and addresses, and the audit log at its receivers.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, UdpSocket};
use std::sync::{Arc, Mutex};

use serde_json::json;

use super::with_token;
use crate::support::{Cluster, Http, LONG, LoopbackAddress, Reply, wait_until};

fn server(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", flags);
    cluster
}

/// Asks until the answer is 429.
#[track_caller]
fn limited(http: &Http) -> Reply {
    let mut replies = (0..500).map(|_| http.get("/v1/whoami"));
    let reply = replies.find(|reply| reply.status == 429).expect("a refusal");
    assert_eq!(reply.value()["code"], "rate_limited");
    reply
}

#[test]
fn one_who_sends_too_much_waits_and_others_do_not() {
    let cluster = server(&["--rate-limit", "2", "--failed-login-limit", "2"]);
    let [loud, quiet] = ["loud", "quiet"]
        .map(|name| with_token(&cluster, "s1", &json!({ "name": name, "role": "viewer" })));
    let refused = limited(&loud);
    assert_eq!(refused.headers["retry-after"], "1");
    assert!(refused.text().contains("loud sends more than 2 requests a second"));
    quiet.get("/v1/whoami").ok();

    let wrong = quiet.with_token(Some("orch_wrong"));
    assert_eq!([0, 1].map(|_| wrong.get("/v1/whoami").status), [401, 401]);
    assert!(limited(&wrong).text().contains("has failed to log in more than 2 times a minute"));
    quiet.get("/v1/whoami").ok();
    cluster.orch(&["audit", "--what", "rate_limited"]).ok().says(&["loud", "unknown token"]);
}

#[test]
fn an_address_has_a_limit_but_probes_and_the_servers_own_token_pass() {
    let cluster = server(&["--address-rate-limit", "2"]);
    let nobody = cluster.http("s1").with_token(None);
    assert!(limited(&nobody).text().contains("change --address-rate-limit"));
    for _ in 0..10 {
        nobody.get("/healthz").ok();
        cluster.http("s1").get("/v1/whoami").ok();
    }
}

/// Keeps what arrives at a port. With `http`, it answers each request; the first one with an error.
fn receive(listener: TcpListener, http: bool) -> Arc<Mutex<String>> {
    let received = Arc::new(Mutex::new(String::new()));
    let kept = received.clone();
    std::thread::spawn(move || {
        for (number, stream) in listener.incoming().flatten().enumerate().take(1000) {
            let mut stream = BufReader::new(stream);
            let mut text = String::new();
            while http
                && !text.ends_with("\r\n\r\n")
                && stream.read_line(&mut text).unwrap_or(0) > 0
            {}
            let length =
                text.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let _ = stream.by_ref().take(length.unwrap_or(1 << 20)).read_to_string(&mut text);
            let fails = http && number == 0;
            let status = if fails { "500 No" } else { "204 Yes" };
            let _ = write!(stream.get_mut(), "HTTP/1.1 {status}\r\nconnection: close\r\n\r\n");
            kept.lock().unwrap().extend((!fails).then_some(text));
        }
    });
    received
}

#[track_caller]
fn arrives(received: &Mutex<String>, parts: &[&str]) {
    wait_until(&format!("{parts:?} to arrive"), LONG, || {
        let text = received.lock().unwrap().clone();
        if parts.iter().all(|part| text.contains(part)) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn reads_of_secrets_reach_syslog_and_a_webhook_also_after_an_outage() {
    let address = LoopbackAddress::next();
    let directory = tempfile::tempdir().unwrap();
    let token = directory.path().join("token");
    std::fs::write(&token, "hush-webhook\n").unwrap();
    let syslog = format!("tcp://{}", address.port(5140));
    let webhook = format!("http://{}/rows", address.port(8088));
    let flags = ["--audit-syslog", &syslog, "--audit-webhook", &webhook];
    let mut cluster =
        server(&[&flags[..], &["--audit-token-file", token.to_str().unwrap()]].concat());
    cluster.agent("n1", &["--runtime", "process"]);
    cluster.put_secret(&["pw"], "hush-1").ok();
    cluster.orch(&["secret", "get", "pw"]).ok();
    cluster.run("job: once\ncommand: [ls]\nsecrets: [pw]\n");
    // Nothing has listened so far.
    cluster.restart("s1");
    let [lines, posts] = [(5140, false), (8088, true)]
        .map(|(port, http)| receive(TcpListener::bind(address.port(port)).unwrap(), http));
    let rows = [
        "\"what\":\"GET /v1/secrets/pw?project=default\"",
        "\"who\":\"agent n1\"",
        "/orch.v1.Secrets/Open pw for once.0 (a1)",
    ];
    arrives(&lines, &[&rows[..], &[" <110>1 20", " s1 orch - audit - {"]].concat());
    arrives(&posts, &[&rows[..], &["POST /rows", "authorization: Bearer hush-webhook"]].concat());

    // What has arrived is not sent again.
    cluster.orch(&["var", "put", "a", "b"]).ok();
    arrives(&lines, &["PUT /v1/variables/a"]);
    let socket = UdpSocket::bind(address.port(5140)).unwrap();
    socket.set_read_timeout(Some(LONG)).unwrap();
    *cluster.arguments("s1").iter_mut().find(|word| **word == syslog).unwrap() =
        syslog.replace("tcp", "udp");
    cluster.restart("s1");
    cluster.orch(&["var", "put", "last", "b"]).ok();
    let mut text = String::new();
    while !text.contains("PUT /v1/variables/last") {
        let mut datagram = vec![0; 1 << 16];
        let length = socket.recv(&mut datagram).unwrap();
        text.push_str(std::str::from_utf8(&datagram[..length]).unwrap());
    }
    assert!(text.starts_with("<1") && !text.contains(rows[0]), "{text}");
}
