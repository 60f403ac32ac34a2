//! Routes with `buffer_requests`.

use std::convert::Infallible;
use std::process::Stdio;

use http_body_util::StreamBody;
use hyper::body::Frame;
use rustix::process::{Pid, Signal, kill_process};

use super::*;

const CHUNKED: &str = "POST / HTTP/1.1\r\nhost: shop.test\r\ntransfer-encoding: chunked\r\n";

#[tokio::test]
async fn django_behind_gunicorn_gets_whole_uploads_and_its_clients_stay_apart() {
    let mut fixture = Fixture::with_rules("buffer_requests: true").await;
    std::fs::write(fixture.directory.path().join("app.py"), include_str!("django_app.py")).unwrap();
    // gunicorn inherits the listening socket, so that connections wait until it has started.
    let unused = TcpListener::bind((fixture.address.ip(), 0)).await.unwrap();
    let listener = std::mem::replace(&mut fixture.replica, unused).into_std().unwrap();
    let mut gunicorn = tokio::process::Command::new("sh")
        .args(["-c", "exec gunicorn --threads 2 --bind fd://3 app:application 3<&0 </dev/null"])
        .current_dir(fixture.directory.path())
        .stdin(std::os::fd::OwnedFd::from(listener))
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();

    // gunicorn 20 sends a body after HEAD.
    for _ in 0..20 {
        let mut monitor = fixture.client(&GET.replace("GET", "HEAD")).await;
        assert_eq!(monitor.status().await, 200, "run: apt-get install gunicorn python3-django");
        drop(monitor);
        let response = fixture.client(GET).await.read_until("bytes").await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }
    for bytes in [3, 100_000] {
        let text = "x".repeat(bytes);
        let request = format!("{CHUNKED}\r\n{bytes:x}\r\n{text}\r\n0\r\n\r\n");
        let response = fixture.client(&request).await.read_until("bytes").await;
        assert!(response.ends_with(&format!("\n{bytes} bytes")), "{response}");

        let stream = TokioIo::new(fixture.connect().await);
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        tokio::spawn(connection);
        let frames = futures::stream::iter([Ok::<_, Infallible>(Frame::data(Bytes::from(text)))]);
        let request = Request::post("http://shop.test/").body(StreamBody::new(frames)).unwrap();
        let response = soon(sender.send_request(request)).await.unwrap();
        let body = soon(response.into_body().collect()).await.unwrap().to_bytes();
        assert_eq!(body, format!("{bytes} bytes"));
    }

    let pid = Pid::from_raw(gunicorn.id().unwrap().try_into().unwrap()).unwrap();
    kill_process(pid, Signal::INT).unwrap();
    soon(gunicorn.wait()).await.unwrap();
}

#[tokio::test]
async fn a_buffered_request_has_a_length_a_limit_and_a_new_connection() {
    let fixture = Fixture::with_rules("buffer_requests: true, max_body: 5").await;
    let mut client = fixture.client("").await;
    let mut open = Vec::new();
    for _ in 0..2 {
        client.send(&format!("{CHUNKED}expect: 100-continue\r\n\r\n")).await;
        assert_eq!(client.status().await, 100);
        client.send("2\r\nbo\r\n2\r\ndy\r\n0\r\n\r\n").await;
        let mut replica = fixture.accept().await;
        let request = replica.read_until("\r\n\r\nbody").await;
        assert!(
            request.contains("content-length: 4\r") && !request.contains("expect"),
            "{request}"
        );
        replica.send(OK).await;
        client.read_until("hello").await;
        open.push(replica);
    }
    client.send(&format!("{CHUNKED}\r\n6\r\nlonger\r\n0\r\n\r\n")).await;
    assert_eq!(client.status().await, 413);
}
