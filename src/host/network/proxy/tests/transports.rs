//! TLS and HTTP/2 to replicas, TLS passthrough, the PROXY protocol and UDP. HAProxy is the other end.

use tokio::net::UdpSocket;

use super::*;

impl Fixture {
    /// Puts HAProxy between orch and the replica, with these options for `bind`.
    async fn before_haproxy(mut self, options: &str) -> Self {
        let orch = self.address;
        let middle = self.replica.local_addr().unwrap();
        self.replica = TcpListener::bind((middle.ip(), 0)).await.unwrap();
        let bind = format!(
            "{middle} {options}\n http-request set-header seen %[src],%[ssl_fc_sni],%[fc_http_major]"
        );
        self._haproxy = Some(start_haproxy(&bind, &self.replica.local_addr().unwrap().to_string()));
        self.address = middle;
        self.connect().await;
        Self { address: orch, ..self }
    }
}

#[tokio::test]
async fn upstream_https_verifies_the_replica_and_h2c_speaks_http_2() {
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority =
        rcgen::CertifiedIssuer::self_signed(params, rcgen::KeyPair::generate().unwrap()).unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let own = rcgen::CertificateParams::new(["shop.test".to_owned()])
        .unwrap()
        .signed_by(&key, &authority)
        .unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, own.pem() + &key.serialize_pem()).unwrap();
    let tls = format!("ssl crt {} alpn h2,http/1.1", file.path().display());
    for (upstream, seen) in [
        (format!("https, ca: {:?}", authority.pem()), Some(",shop.test,1")),
        (format!("https, ca: {:?}, server_name: other", authority.pem()), None),
        (format!("https, ca: {:?}, server_name: other", own.pem()), Some(",other,1")),
        ("https".to_owned(), None),
        ("https, insecure: true".to_owned(), Some(",shop.test,1")),
        ("h2c".to_owned(), Some(",2")),
    ] {
        let fixture = Fixture::with_rules(&format!("upstream: {upstream}")).await;
        let fixture =
            fixture.before_haproxy(if upstream == "h2c" { "proto h2" } else { &tls }).await;
        let mut client = fixture.client(GET).await;
        let Some(seen) = seen else {
            assert_eq!(client.status().await, 502);
            client.read_until("check ca").await;
            continue;
        };
        assert!(fixture.respond(CLOSING_OK).await.contains(seen), "{upstream}");
        client.read_until("hello").await;
        let (status, head) = tokio::join!(fixture.call("application/grpc", 0), fixture.respond(OK));
        assert!(status == 200 && head.contains(",2\r"), "{status} {head}");
    }
}

fn expect_proxy_protocol(config: &mut Config) {
    (config.proxy_protocol, config.trusted) = (true, vec!["127.0.0.1".parse().unwrap()]);
}

#[tokio::test]
async fn the_proxy_protocol_carries_each_client_to_the_replica() {
    for (version, mode) in [("v1", "http"), ("v2", "http"), ("v2", "tcp")] {
        let expose = format!(
            "web: {{ port: {ORCH}, mode: {mode}, proxy_protocol: {version}, allow: [192.0.2.1, '::/0'] }}"
        );
        let mut fixture = Fixture::exposing(&expose, expect_proxy_protocol)
            .await
            .before_haproxy("accept-proxy")
            .await;
        fixture.address.set_port(ORCH);
        for (family, from) in [(4, "192.0.2.1"), (6, "2001:db8::1")] {
            let mut client =
                fixture.client(&format!("PROXY TCP{family} {from} {from} 1 2\r\n{GET}")).await;
            assert!(fixture.respond(CLOSING_OK).await.contains(&format!("seen: {from},")));
            client.read_until("hello").await;
        }
        for header in ["", "PROXY TCP4 192.0.2.2 192.0.2.2 1 2\r\n"] {
            let mut client = fixture.client(&format!("{header}{GET}")).await;
            let mut bytes = [0; 12];
            assert!(
                soon(client.0.read_exact(&mut bytes)).await.is_err() || &bytes == b"HTTP/1.1 403"
            );
        }
    }
}

#[tokio::test]
async fn the_proxy_protocol_is_taken_from_a_trusted_balancer_only() {
    for option in ["send-proxy", "send-proxy-v2 proxy-v2-options crc32c"] {
        let mut fixture =
            Fixture::exposing("web: { host: shop.test }", expect_proxy_protocol).await;
        let local = "\r\n\r\n\0\r\nQUIT\n\x20\0\0\0GET /.well-known/orch-proxy HTTP/1.0\r\n\r\n";
        assert_eq!(fixture.client(local).await.status().await, 200);
        let server = format!("{} {option}", fixture.address);
        fixture.address.set_port(HAPROXY);
        let _haproxy = start_haproxy(&format!("{} accept-proxy", fixture.address), &server);
        let _client = fixture.client(&format!("PROXY TCP4 192.0.2.1 192.0.2.9 1 2\r\n{GET}")).await;
        assert!(fixture.respond(OK).await.contains("x-forwarded-for: 192.0.2.1\r"));
    }
    let fixture =
        Fixture::exposing("web: { host: shop.test }", |config| config.proxy_protocol = true).await;
    let mut client = fixture.client(&format!("PROXY TCP4 192.0.2.1 192.0.2.9 1 2\r\n{GET}")).await;
    assert_eq!(client.status().await, 400);
}

#[tokio::test]
async fn acme_challenges_reach_a_replica_that_ends_tls() {
    let expose = "web: { host: shop.test, mode: tls }, \
                  other: { host: shop.test, path: /.well-known/acme-challenge }";
    let fixture = Fixture::exposing(expose, |_| ()).await;
    assert_eq!(fixture.client(GET).await.status().await, 301);
    let line = "GET /.well-known/acme-challenge/token HTTP/1.1";
    let _client = fixture.client(&format!("{line}\r\nhost: shop.test\r\n\r\n")).await;
    let mut received = vec![0; line.len()];
    soon(fixture.accept().await.0.read_exact(&mut received)).await.unwrap();
    assert_eq!(received, line.as_bytes());
}

#[tokio::test]
async fn passthrough_finds_the_name_in_a_fragmented_hello() {
    let mut fixture = Fixture::exposing(
        "web: { host: '*.test', mode: tls }, other: { host: ended.test }",
        |_| (),
    )
    .await;
    assert_eq!(fixture.client(GET).await.status().await, 301);
    fixture.address.set_port(HTTPS_PORT);
    let config = rustls::ClientConfig::builder_with_provider(orch_env::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    for name in ["shop.test", "ended.test"] {
        let mut hello = Vec::new();
        let mut client = fixture.connect().await;
        rustls::ClientConnection::new(config.clone().into(), name.try_into().unwrap())
            .unwrap()
            .write_tls(&mut hello)
            .unwrap();
        let records: Vec<u8> = hello[5..]
            .chunks(50)
            .flat_map(|part| [&[22, 3, 1, 0, part.len() as u8], part].concat())
            .collect();
        client.set_nodelay(true).unwrap();
        for packet in records.chunks(3) {
            client.write_all(packet).await.unwrap();
            sleep(SECOND / 1000).await;
        }
        if name == "ended.test" {
            // The proxy's own handshake.
            assert_eq!(soon(client.read_u8()).await.unwrap(), 22);
        } else {
            let mut received = vec![0; records.len()];
            soon(fixture.accept().await.0.read_exact(&mut received)).await.unwrap();
            assert_eq!(received, records);
        }
    }
}

#[tokio::test]
async fn udp_replies_reach_their_client_also_beyond_the_limit_of_flows() {
    let expose = format!(
        "udp: {{ port: {ORCH}, max_requests: 2, allow: 127.0.0.1 }}, web: {{ port: {ORCH} }}"
    );
    let fixture = Fixture::exposing(&expose, |_| ()).await;
    let replica = UdpSocket::bind(fixture.replica.local_addr().unwrap()).await.unwrap();
    let port = (fixture.address.ip(), ORCH);
    // Listeners are tasks of this thread, which were all spawned at once.
    fixture.connect().await;
    tokio::task::yield_now().await;
    UdpSocket::bind("127.0.0.2:0").await.unwrap().send_to(b"not allowed", port).await.unwrap();
    let mut buffer = vec![0; 1 << 16];
    for length in [0, 1, 60_000, 2, 3] {
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        client.connect(port).await.unwrap();
        let mut flows = Vec::new();
        for _ in 0..2 {
            client.send(&buffer[..length]).await.unwrap();
            let (received, from) = soon(replica.recv_from(&mut buffer)).await.unwrap();
            replica.send_to(&buffer[..received], from).await.unwrap();
            assert_eq!(soon(client.recv(&mut buffer)).await.unwrap(), length);
            flows.push(from);
        }
        assert_eq!(flows[0], flows[1]);
    }
}
