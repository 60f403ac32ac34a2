//! What proxies pass on: HTTP/1.1, HTTP/2, WebSocket, gRPC and TCP. The services are in this process; the
//! jobs only hold their ports.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use axum::Router;
use axum::extract::ws::{Message, WebSocketUpgrade};
use axum::http::HeaderMap;
use axum::routing::{any, get};
use futures::{SinkExt, StreamExt};
use http::Version;
use http_body_util::BodyExt;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tower::ServiceExt;

use super::{browser, runtime, wait_for};
use crate::support::{Cluster, LoopbackAddress, SHORT, wait_until};

/// Ports of the services in this process.
const WEB: u16 = 7500;
const GRPC: u16 = 7501;
const ECHO: u16 = 7502;

/// Says what it was sent.
async fn echo_request(headers: HeaderMap, uri: axum::http::Uri, body: String) -> String {
    let mut lines: Vec<String> = headers
        .iter()
        .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap_or_default()))
        .collect();
    lines.sort();
    format!("{uri}\n{}\n\n{body}", lines.join("\n"))
}

async fn serve(address: LoopbackAddress) {
    let socket = get(|upgrade: WebSocketUpgrade| async {
        upgrade.on_upgrade(async |mut socket| {
            while let Some(Ok(Message::Text(text))) = socket.recv().await {
                let _ = socket.send(Message::Text(format!("echo {text}").into())).await;
            }
        })
    });
    let slow = get(async || tokio::time::sleep(Duration::from_secs(20)).await);
    let app = Router::new().route("/shop/socket", socket).route("/shop/slow", slow);
    let app = app.fallback(any(echo_request));
    let listener = tokio::net::TcpListener::bind(address.port(WEB)).await.unwrap();
    tokio::spawn(async { axum::serve(listener, app).await.unwrap() });

    let (reporter, health) = tonic_health::server::health_reporter();
    reporter.set_service_status("shop", tonic_health::ServingStatus::Serving).await;
    let grpc = tonic::transport::Server::builder().add_service(health);
    tokio::spawn(grpc.serve(address.port(GRPC)));

    let echo = tokio::net::TcpListener::bind(address.port(ECHO)).await.unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = echo.accept().await {
            tokio::spawn(async move {
                let (mut read, mut write) = stream.split();
                let _ = tokio::io::copy(&mut read, &mut write).await;
            });
        }
    });
}

#[test]
fn every_protocol_reaches_its_service() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &[]);
    let node = cluster.agent("n1", &["--runtime", "process"]);
    let proxy = cluster.proxy("p1", &[]);
    assert!(cluster.wait_for_proxy("p1")["capabilities"].to_string().contains("route_rules"));
    let runtime = runtime();
    runtime.block_on(serve(node));
    cluster.run(&format!(
        "job: shop\nreplicas: 1\ncommand: sleep 1000\nports: {{ web: \"{WEB}:{WEB}\", grpc: \"{GRPC}:{GRPC}\", \
         echo: \"{ECHO}:{ECHO}\" }}\nexpose:\n  web: {{ host: shop.example, path: /shop, sticky: true, timeout: 1s }}\n  \
         grpc: {{ host: grpc.example, redirect_to_https: true }}\n  echo: {{ port: 5432 }}\n"
    ));
    let client = browser(&cluster, &["shop.example", "grpc.example", "none.example"], &[proxy]);
    wait_for(&runtime, &client, "http://shop.example/shop", "host: shop.example");

    // HTTP/1.1: the path is unchanged, and nobody can say who he is.
    let (plain, cookie) = runtime.block_on(async {
        let request = client.post("http://shop.example/shop/a%20b?c=d").body("hello");
        let request =
            request.header("x-forwarded-for", "1.2.3.4").header("x-forwarded-user", "root");
        let answer = request.send().await.unwrap();
        let cookie = answer.headers()["set-cookie"].to_str().unwrap().to_owned();
        (answer.text().await.unwrap(), cookie)
    });
    assert!(plain.starts_with("/shop/a%20b?c=d\n") && plain.ends_with("\n\nhello"), "{plain}");
    assert!(plain.contains("x-forwarded-for: 127.") && !plain.contains("root"), "{plain}");
    assert!(cookie.starts_with("orch-replica-default-shop-web="), "{cookie}");

    // HTTP/2, with a certificate of the cluster's authority.
    let secure = runtime.block_on(http_2(&cluster, proxy.port(443)));
    assert!(
        secure.contains("x-forwarded-proto: https") && secure.contains("cookie: a=1; b=2"),
        "{secure}"
    );

    // A replica has its time, and a client's upload takes as long as it takes.
    let (status, text) =
        runtime.block_on(super::get(&client, "http://shop.example/shop/slow")).unwrap();
    assert_eq!(status, 504);
    assert!(text.contains("default/shop:web did not answer within 1s"), "{text}");
    let parts = futures::stream::unfold(0, |part| async move {
        tokio::time::sleep(Duration::from_millis(400)).await;
        (part < 6).then(|| (Ok::<_, std::io::Error>(format!("part {part} ")), part + 1))
    });
    let uploaded = runtime.block_on(async {
        let request =
            client.post("http://shop.example/shop").body(reqwest::Body::wrap_stream(parts));
        request.send().await.unwrap().text().await.unwrap()
    });
    assert!(uploaded.ends_with("part 0 part 1 part 2 part 3 part 4 part 5 "), "{uploaded}");

    // Bodies of unknown length arrive, whatever the method.
    let searched = runtime.block_on(async {
        let part = futures::stream::iter([Ok::<_, std::io::Error>("what I look for")]);
        let request = client.get("http://shop.example/shop").body(reqwest::Body::wrap_stream(part));
        let request = request.header("transfer-encoding", "chunked");
        request.send().await.unwrap().text().await.unwrap()
    });
    assert!(searched.ends_with("what I look for"), "{searched}");

    // What is not exposed.
    let (status, text) =
        runtime.block_on(super::get(&client, "http://shop.example/other")).unwrap();
    assert_eq!(status, 404);
    assert!(text.contains("no service is exposed as shop.example/other"), "{text}");
    let (status, _) =
        runtime.block_on(super::get(&client, "https://none.example/")).unwrap_or_default();
    assert_ne!(status, 200, "a certificate for a stranger's name");

    let redirected =
        runtime.block_on(async { client.get("http://grpc.example/a?b").send().await.unwrap() });
    assert_eq!(redirected.status(), 301);
    assert_eq!(redirected.headers()["location"], "https://grpc.example/a?b");

    runtime.block_on(socket(proxy.port(80)));
    runtime.block_on(grpc(&cluster, proxy.port(443)));
    tcp(proxy.port(5432));
    cluster
        .orch(&["status", "shop"])
        .ok()
        .says(&["exposed: echo as port 5432", "web as shop.example/shop"]);
}

async fn socket(proxy: SocketAddr) {
    let stream = tokio::net::TcpStream::connect(proxy).await.unwrap();
    let (mut socket, _) =
        tokio_tungstenite::client_async("ws://shop.example/shop/socket", stream).await.unwrap();
    socket.send("hello".into()).await.unwrap();
    let answer = socket.next().await.unwrap().unwrap();
    assert_eq!(answer.into_text().unwrap().as_str(), "echo hello");
}

/// An HTTP/2 connection with TLS to a host.
async fn channel(cluster: &Cluster, proxy: SocketAddr, host: &str) -> Channel {
    let authority = std::fs::read(cluster.login("s1").unwrap().0).unwrap();
    let tls = tonic::transport::ClientTlsConfig::new()
        .ca_certificate(tonic::transport::Certificate::from_pem(authority))
        .domain_name(host);
    let endpoint = tonic::transport::Endpoint::from_shared(format!("https://{proxy}")).unwrap();
    let origin = format!("https://{host}").parse().unwrap();
    endpoint.tls_config(tls).unwrap().origin(origin).connect().await.unwrap()
}

async fn http_2(cluster: &Cluster, proxy: SocketAddr) -> String {
    let channel = channel(cluster, proxy, "shop.example").await;
    let request = http::Request::get("https://shop.example/shop").version(Version::HTTP_2);
    let request = request.header("cookie", "a=1").header("cookie", "b=2");
    let answer = channel.oneshot(request.body(tonic::body::Body::empty()).unwrap()).await.unwrap();
    assert_eq!((answer.status().as_u16(), answer.version()), (200, Version::HTTP_2));
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8(body.to_vec()).unwrap()
}

async fn grpc(cluster: &Cluster, proxy: SocketAddr) {
    let mut client = HealthClient::new(channel(cluster, proxy, "grpc.example").await);
    let asked = |service: &str| HealthCheckRequest { service: service.to_owned() };
    let answer = client.check(asked("shop")).await.unwrap().into_inner();
    assert_eq!(answer.status, 1);
    // The status of a call is in what follows its answer.
    assert_eq!(client.check(asked("none")).await.unwrap_err().code(), tonic::Code::NotFound);
}

fn tcp(proxy: SocketAddr) {
    let mut stream = TcpStream::connect(proxy).unwrap();
    stream.set_read_timeout(Some(SHORT)).unwrap();
    stream.write_all(b"one way").unwrap();
    // The other way stays open.
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert_eq!(answer, "one way");
}

#[test]
fn an_agent_and_a_server_can_be_proxies_too() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let server = LoopbackAddress::next();
    let own = server.to_string();
    let more = ["--address", &own, "--bind-address", &own, "--proxy", "--proxy-addr", &own];
    cluster.server("s1", &[&["--agent", "--runtime", "process"], &more[..]].concat());
    cluster.wait_for_node("s1", "ready");
    let token = cluster.join_token("s1", &serde_json::json!({ "role": "proxy" }));
    let agent = LoopbackAddress::next();
    let arguments = ["--proxy", "--proxy-addr", &agent.to_string(), "--proxy-token", &token];
    cluster.agent("n1", &[&["--runtime", "process"], &arguments[..]].concat());
    cluster.run(&super::web(1, 1, "expose: { http: { host: web.example, port: 12345 } }"));
    let runtime = runtime();
    for proxy in [server, agent] {
        let client = browser(&cluster, &["web.example"], &[proxy]);
        wait_for(&runtime, &client, "https://web.example/", "version 1");
        wait_for(&runtime, &client, &format!("http://{}/", proxy.port(12_345)), "version 1");
    }
    // A port that another program has is told, and the others work.
    let taken = std::net::TcpListener::bind(agent.port(12_346)).unwrap();
    cluster.run(&super::web(1, 1, "expose: { http: { host: web.example, port: 12346 } }"));
    let proxies = cluster.orch(&["proxy", "status", "-o", "json"]).ok().json();
    assert!(proxies.as_array().unwrap().iter().any(|row| row["name"] == "n1"), "{proxies}");
    wait_until("the port to be named", SHORT, || {
        let output = cluster.orch(&["proxy", "status"]).ok();
        if output.stdout.contains("n1: port 12346 (default/web:http) is not open: another program")
        {
            Ok(())
        } else {
            Err(output.stdout)
        }
    });
    cluster.orch(&["status", "web"]).ok().says(&["n1: port 12346 is not open"]);
    wait_for(
        &runtime,
        &browser(&cluster, &["web.example"], &[agent]),
        "https://web.example/",
        "version 1",
    );
    drop(taken);
    let client = browser(&cluster, &[], &[]);
    wait_for(&runtime, &client, &format!("http://{}/", agent.port(12_346)), "version 1");
}

#[test]
fn what_contradicts_itself_is_refused_before_anything_starts() {
    let cluster = Cluster::start(1);
    let ports = ["--proxy-http-port", "8080", "--proxy-https-port", "8080"];
    let data = cluster.path().join("p").display().to_string();
    let start = ["proxy", "--insecure", "--join", "127.0.0.1:1", "--data-dir", &data];
    cluster.orch(&[&start[..], &ports].concat()).code(2).says(&["are both 8080"]);
    let job = |name: &str| {
        let expose = "ports: { http: auto }\nexpose: { http: { host: web.example } }";
        format!("job: {name}\nreplicas: 1\ncommand: sleep 1000\n{expose}\n")
    };
    let path = cluster.path().join("two.yaml");
    std::fs::write(&path, format!("{}---\n{}", job("a"), job("b"))).unwrap();
    let file = path.display().to_string();
    cluster.orch(&["run", &file]).code(1).says(&["jobs a and b are both exposed as web.example/"]);
    cluster.orch(&["status", "a"]).code(3);
}

#[test]
fn a_balancer_in_front_may_end_tls() {
    let mut cluster = Cluster::start(1);
    cluster.agent("n1", &["--runtime", "process"]);
    let trusting = ["--trusted-proxy", "127.0.0.0/8", "--proxy-https-port", "0"];
    let proxies =
        [cluster.proxy("p1", &trusting), cluster.proxy("p2", &["--proxy-https-port", "0"])];
    let expose = "expose: { http: { host: web.example, redirect_to_https: true } }";
    cluster.run(&super::web(1, 1, expose));
    let runtime = runtime();
    let status = |proxy| {
        let client = browser(&cluster, &["web.example"], &[proxy]);
        let request = client.get("http://web.example/").header("x-forwarded-proto", "https");
        let answer = runtime
            .block_on(async { request.send().await })
            .map_err(|error| format!("{error:?}"))?;
        let to = answer.headers().get("location").map(|to| to.to_str().unwrap().to_owned());
        Ok::<_, String>((answer.status().as_u16(), to))
    };
    let redirected = (301, Some("https://web.example/".to_owned()));
    for (proxy, wanted) in proxies.into_iter().zip([(200, None), redirected]) {
        wait_until("the answer", SHORT, || match status(proxy)? {
            answer if answer == wanted => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
}
