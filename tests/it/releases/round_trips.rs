//! Commands need a few round trips in a row, however many jobs they concern.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use crate::support::{Cluster, orch_with};

/// Lets a client send all requests that don't depend on an answer.
const ANSWER_DELAY: Duration = Duration::from_millis(250);

fn pass(mut from: TcpStream, mut to: TcpStream, before_each: impl Fn() + Send + 'static) {
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 20];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            before_each();
            if to.write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        to.shutdown(Shutdown::Write)
    });
}

/// Starts a relay. Returns its address, and the longest chain of requests of which each was sent after
/// the answer to the one before.
fn relay(server: String) -> (String, Arc<AtomicU32>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let longest = Arc::new(AtomicU32::new(0));
    let result = longest.clone();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let upstream = TcpStream::connect(&server).unwrap();
            let own = Arc::new(AtomicU32::new(0));
            let (asked, known) = (own.clone(), longest.clone());
            let on_request = move || asked.store(known.load(SeqCst) + 1, SeqCst);
            pass(client.try_clone().unwrap(), upstream.try_clone().unwrap(), on_request);
            let longest = longest.clone();
            pass(upstream, client, move || {
                thread::sleep(ANSWER_DELAY);
                longest.fetch_max(own.load(SeqCst), SeqCst);
            });
        }
    });
    (address, result)
}

#[test]
fn commands_for_a_hundred_jobs_need_at_most_six() {
    let cluster = Cluster::start(1);
    cluster.put_secret(&["key"], "first").ok();
    let service = |number| {
        format!(
            "  s{number}: {{ image: 'x:1', restart: always, secrets: [key], deploy: {{ replicas: 0 }} }}\n"
        )
    };
    let services = String::from_iter((0..100).map(service));
    let file = cluster.path().join("compose.yaml").display().to_string();
    let text =
        format!("name: default\nsecrets: {{ key: {{ external: true }} }}\nservices:\n{services}");
    std::fs::write(&file, text).unwrap();
    cluster.orch(&["run", &file]).ok();
    let (address, longest) = relay(cluster.api_address("s1"));
    let counts = [
        (vec!["run", &file], "unchanged: s0, "),
        (vec!["status"], "s99"),
        (vec!["secret", "put", "key", "--wait"], "s99 version 2 is up"),
        (vec!["stop", "--file", &file, "--wait"], "s99 has stopped"),
    ]
    .map(|(arguments, said)| {
        orch_with(&[("ORCH_ADDR", &format!("http://{address}"))], &arguments, b"second")
            .ok()
            .says(&[said]);
        longest.swap(0, SeqCst)
    });
    println!("round trips: {counts:?}");
    assert!(counts.iter().all(|count| (1..=6).contains(count)), "{counts:?}");
}
