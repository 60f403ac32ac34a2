//! Flow control and retired connections of HTTP/2.

use super::*;

/// The frames of a server: its settings, and a GOAWAY with the last stream that it has processed.
fn go_away(last_stream: u8) -> Vec<u8> {
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    [&settings[..], &[0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, last_stream, 0, 0, 0, 0]].concat()
}

async fn await_request(replica: &mut ScriptedPeer) {
    const HEADERS: u8 = 1;
    let mut head = [0; 9];
    while head[3] != HEADERS {
        replica.0.read_exact(&mut head).await.unwrap();
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        replica.0.read_exact(&mut payload).await.unwrap();
    }
}

impl Fixture {
    async fn http2_client(&self) -> h2::client::SendRequest<Bytes> {
        let (sender, connection) = h2::client::handshake(self.connect().await).await.unwrap();
        tokio::spawn(connection);
        sender.ready().await.unwrap()
    }

    /// Accepts a connection, and retires it once the first request has arrived.
    async fn retire(&self, last_stream: u8) -> ScriptedPeer {
        let mut replica = self.accept().await;
        replica.read_until("SM\r\n\r\n").await;
        await_request(&mut replica).await;
        replica.0.write_all(&go_away(last_stream)).await.unwrap();
        replica.0.shutdown().await.unwrap();
        replica
    }
}

fn post(content_type: &str) -> Request<()> {
    Request::post("http://shop.test/call").header("content-type", content_type).body(()).unwrap()
}

#[tokio::test]
async fn only_a_call_that_was_not_processed_is_refused_for_a_retry() {
    for (last_stream, expected) in [(0, Err(Some(h2::Reason::REFUSED_STREAM))), (1, Ok(502))] {
        let fixture = Fixture::start(ORCH, &[]).await;
        let mut client = fixture.http2_client().await;
        let (response, mut body) = client.send_request(post("application/grpc"), false).unwrap();
        body.send_data(Bytes::from_static(&[0; 5]), true).unwrap();
        let _replica = fixture.retire(last_stream).await;
        let status = soon(response).await.map(|response| response.status().as_u16());
        assert_eq!(status.map_err(|error| error.reason()), expected);
    }
}

#[tokio::test]
async fn a_request_without_a_body_that_was_not_processed_is_sent_again() {
    let fixture = Fixture::with_rules("upstream: h2c").await;
    let mut client = fixture.http2_client().await;
    // An earlier stream keeps the retired connection open.
    let _earlier = client.send_request(post("text/plain"), true).unwrap();
    let mut retired = fixture.accept().await;
    retired.read_until("SM\r\n\r\n").await;
    await_request(&mut retired).await;
    let (response, _) = client.send_request(post("text/plain"), true).unwrap();
    await_request(&mut retired).await;
    retired.0.write_all(&go_away(1)).await.unwrap();
    let mut replica = h2::server::handshake(fixture.accept().await.0).await.unwrap();
    let (_, mut respond) = soon(replica.accept()).await.unwrap().unwrap();
    respond.send_response(Response::new(()), true).unwrap();
    tokio::spawn(async move { replica.accept().await.is_some() });
    assert_eq!(soon(response).await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_stalled_upload_holds_up_no_other() {
    let fixture = Fixture::start(ORCH, &[]).await;
    let mut client = fixture.http2_client().await;
    let (_waiting, mut stalled) = client.send_request(post("text/plain"), false).unwrap();
    let _not_reading = fixture.accept().await;
    loop {
        stalled.reserve_capacity(1 << 16);
        let granted = std::future::poll_fn(|cx| stalled.poll_capacity(cx));
        let Ok(bytes) = timeout(SECOND, granted).await else { break };
        stalled.send_data(vec![0; bytes.unwrap().unwrap()].into(), false).unwrap();
    }
    let (_waiting, mut small) = client.send_request(post("text/plain"), false).unwrap();
    small.send_data(Bytes::from_static(b"hello"), true).unwrap();
    fixture.accept().await.read_until("hello").await;
}
