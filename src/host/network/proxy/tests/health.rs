//! When a proxy is ready, and that its ports for connections to replicas last.

use std::collections::BTreeSet;

use super::*;

const TCP_PORT: &str = "web: { mode: tcp, port: 7601 }";

impl Fixture {
    async fn wait_until_ready(&self) {
        soon(async {
            while self.proxy.why_not_ready().await.is_some() {
                sleep(SECOND / 50).await;
            }
        })
        .await;
    }
}

#[tokio::test]
async fn without_servers_a_replica_has_to_answer_and_not_only_accept() {
    let check = async |expose: &str, question: &[u8]| {
        let fixture = Fixture::exposing(expose, |_| ()).await;
        fixture.wait_until_ready().await;
        fixture.proxy.0.services.set_lost_servers(true);
        let mut client = fixture.client("GET /.well-known/orch-proxy HTTP/1.0\r\n\r\n").await;
        assert_eq!(client.status().await, 503, "{expose}");
        let replica = async {
            loop {
                let mut peer = fixture.accept().await;
                let mut bytes = [0; 4096];
                let count = peer.0.read(&mut bytes).await.unwrap();
                assert!(bytes[..count].starts_with(question), "{expose}");
                assert_eq!(count == 0, question.is_empty(), "{expose}");
                if count > 0 {
                    let _ = peer.0.write_all(b"?").await;
                }
            }
        };
        tokio::select! {
            () = fixture.wait_until_ready() => {}
            () = replica => {}
        }
    };
    tokio::join!(
        check("web: { host: shop.test }", b"OPTIONS * HTTP/1.1\r\nhost: shop.test\r\n"),
        check("web: { host: shop.test, mode: tls }", b"\x16\x03"),
        check(TCP_PORT, b""),
    );
}

#[tokio::test]
async fn a_proxy_is_not_ready_until_a_route_has_an_open_port() {
    let take = |config: &Config, port: u16| {
        std::net::TcpListener::bind((config.addresses[0], port)).unwrap()
    };
    let mut taken = Vec::new();
    let fixture = Fixture::exposing(TCP_PORT, |config| taken.push(take(config, ORCH))).await;
    let mut client = fixture.client("GET /.well-known/orch-proxy HTTP/1.0\r\n\r\n").await;
    assert_eq!(client.status().await, 503);
    assert_eq!(fixture.proxy.why_not_ready().await, None, "a job's port holds up no rollout");

    let fixture = Fixture::exposing("web: { host: shop.test }", |config| {
        taken.push(take(config, HTTP_PORT));
        taken.push(take(config, HTTPS_PORT));
    })
    .await;
    soon(async {
        while fixture.proxy.0.table.load_full().all().is_empty() {
            sleep(SECOND / 50).await;
        }
    })
    .await;
    assert!(fixture.proxy.why_not_ready().await.is_some());
    drop(taken);
    fixture.wait_until_ready().await;

    let other_group = |config: &mut Config| config.groups = vec!["other".parse().unwrap()];
    let fixture = Fixture::exposing("web: { host: shop.test, group: own }", other_group).await;
    assert_eq!(fixture.proxy.why_not_ready().await, None);
}

#[tokio::test]
async fn the_port_of_a_tcp_connection_that_its_client_has_closed_is_used_again() {
    let mut fixture = Fixture::exposing(TCP_PORT, |_| ()).await;
    fixture.address.set_port(ORCH);
    let mut ports = BTreeSet::new();
    for _ in 0..40 {
        let mut client = fixture.client("").await;
        let mut replica = fixture.accept().await;
        if !ports.insert(replica.0.peer_addr().unwrap().port()) {
            return;
        }
        client.0.shutdown().await.unwrap();
        assert_eq!(soon(replica.0.read(&mut [0])).await.unwrap(), 0);
        drop(replica);
        assert_eq!(soon(client.0.read(&mut [0])).await.unwrap(), 0);
        sleep(SECOND / 100).await;
    }
    panic!("each connection had a port of its own");
}

#[tokio::test]
async fn the_port_of_an_http2_connection_for_one_request_is_used_again() {
    let fixture = Fixture::with_rules("upstream: h2c, reuse_connections: false").await;
    let mut ports = BTreeSet::new();
    for _ in 0..40 {
        let mut client = fixture.client(GET).await;
        let stream = fixture.accept().await.0;
        if !ports.insert(stream.peer_addr().unwrap().port()) {
            return;
        }
        // The duplicate keeps the replica from closing first.
        let stream = stream.into_std().unwrap();
        let mut duplicate = TcpStream::from_std(stream.try_clone().unwrap()).unwrap();
        let stream = TcpStream::from_std(stream).unwrap();
        let mut replica = h2::server::handshake(stream).await.unwrap();
        let (_, mut respond) = soon(replica.accept()).await.unwrap().unwrap();
        respond.send_response(Response::new(()), true).unwrap();
        tokio::select! {
            status = client.status() => assert_eq!(status, 200),
            _ = replica.accept() => {}
        }
        let _ = soon(duplicate.read_to_end(&mut Vec::new())).await;
        sleep(SECOND / 100).await;
    }
    panic!("each connection had a port of its own");
}

#[tokio::test]
async fn the_first_request_reaches_a_node_whose_name_has_no_saved_address() {
    // As one number, the address is a name to orch, which the system resolves without DNS.
    let name = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => u32::from(ip).to_string(),
        IpAddr::V6(_) => unreachable!(),
    };
    let fixture = Fixture::on_node(name, 1, "web: { host: shop.test }", |_| ()).await;
    let mut client = fixture.client(GET).await;
    let replica = async {
        fixture.respond(OK).await;
        std::future::pending().await
    };
    tokio::select! {
        status = client.status() => assert_eq!(status, 200),
        () = replica => {}
    }
}
