//! The rules of HTTP routes.

use std::io::Write as _;

use super::*;

fn get(target: &str, headers: &str) -> String {
    format!("GET {target} HTTP/1.1\r\nhost: shop.test\r\n{headers}\r\n")
}

impl Fixture {
    /// The head of a response that comes without the replica.
    async fn refusal(&self, request: &str) -> String {
        self.client(request).await.head().await
    }

    /// The heads of a request at the replica, and of its response at the client.
    async fn exchange(&self, request: &str, response: &str) -> (String, String) {
        let mut client = self.client(request).await;
        (self.respond(response).await, client.head().await)
    }
}

#[track_caller]
fn assert_has(text: &str, present: &[&str], absent: &[&str]) {
    assert!(present.iter().all(|part| text.contains(part)), "{present:?}: {text}");
    assert!(!absent.iter().any(|part| text.contains(part)), "{absent:?}: {text}");
}

#[tokio::test]
async fn strip_prefix_removes_the_matched_path() {
    let fixture = Fixture::with_rules("path: [/a, /a/b, '/c*'], strip_prefix: true").await;
    for (target, rest, prefix) in [
        ("/a", "/", "/a"),
        ("/a?q=/..", "/?q=/..", "/a"),
        ("/a/b/x%2Fy", "/x%2Fy", "/a/b"),
        ("/cd", "/d", "/c"),
    ] {
        let (seen, _) = fixture.exchange(&get(target, "x-forwarded-prefix: /forged\r\n"), OK).await;
        assert_has(&seen, &[&format!("GET {rest} "), &format!("prefix: {prefix}\r")], &["forged"]);
    }
    for target in ["/a/../x", "/a/%2e%2E/x", "/c../x"] {
        assert_has(&fixture.refusal(&get(target, "")).await, &[" 400 "], &[]);
    }
}

#[tokio::test]
async fn prefix_redirects_keep_a_browser_below_the_path() {
    let fixture = Fixture::with_rules("path: /a, strip_prefix: true, prefix_redirects: true").await;
    assert_has(&fixture.refusal(&get("/a?q=1", "")).await, &[" 308 ", "location: /a/?q=1\r"], &[]);
    for (sent, received) in [
        ("/graph?x", "/a/graph?x"),
        ("/about", "/a/about"),
        ("http://shop.test/", "http://shop.test/a/"),
        ("/a/graph", "/a/graph"),
        ("graph", "graph"),
        ("//other.test/x", "//other.test/x"),
        ("https://shop.test.example/x", "https://shop.test.example/x"),
    ] {
        let response =
            format!("HTTP/1.1 302 Found\r\nlocation: {sent}\r\nconnection: close\r\n\r\n");
        let (_, head) = fixture.exchange(&get("/a/", ""), &response).await;
        assert_has(&head, &[&format!("location: {received}\r")], &[]);
    }
}

#[tokio::test]
async fn only_a_preflight_passes_without_a_password_and_only_if_allowed() {
    let hash = bcrypt::hash("a", 4).unwrap();
    let rules = |more| format!("auth: {{ basic: {{ users: 'ann:{hash}', {more} }} }}");
    let asks =
        "origin: http://b\r\naccess-control-request-method: PUT\r\nx-forwarded-user: root\r\n";
    let options = |headers| get("/", headers).replace("GET", "OPTIONS");
    let fixture = Fixture::with_rules(&rules("")).await;
    assert_has(&fixture.refusal(&options(asks)).await, &[" 401 "], &[]);
    let fixture = Fixture::with_rules(&rules("allow_preflight: true")).await;
    assert_has(&fixture.exchange(&options(asks), OK).await.0, &["OPTIONS /"], &["root"]);
    for request in [get("/", asks), options("origin: http://b\r\n")] {
        assert_has(&fixture.refusal(&request).await, &[" 401 "], &[]);
    }
}

#[tokio::test]
async fn headers_are_replaced_and_removed_also_in_errors() {
    let rules = "headers: { request: { X-Env: prod, Cookie: '', Host: inner }, response: { X-Frame: DENY, Server: '' } }";
    let fixture = Fixture::with_rules(rules).await;
    let request = get("/", "x-env: old\r\nx_env: old\r\ncookie: old\r\nconnection: x-env\r\n");
    let (seen, response) =
        fixture.exchange(&request, "HTTP/1.1 200 OK\r\nserver: old\r\nx-frame: old\r\n\r\n").await;
    assert_has(&seen, &["x-env: prod", "\nhost: inner"], &["old"]);
    assert_has(&response, &["x-frame: DENY"], &["old"]);
    assert_has(&fixture.exchange(GET, "").await.1, &[" 502 ", "x-frame: DENY"], &[]);
}

#[tokio::test]
async fn allow_holds_for_every_spelling_of_its_path() {
    let expose =
        "web: { host: shop.test }, other: { host: shop.test, path: /admin, allow: 192.0.2.0/24 }";
    let fixture = Fixture::exposing(expose, |_| ()).await;
    let claim = "x-forwarded-for: 192.0.2.1\r\n";
    assert_has(&fixture.refusal(&get("/admin/x", claim)).await, &[" 403 "], &[]);
    for target in [
        "//admin",
        "/%61dmin",
        "/./admin",
        "/x/../admin",
        "/x/%2e%2e%2fadmin",
        "/x/..;/admin",
        "/admin;x",
        "/admin%2Fx",
        "/\\admin",
    ] {
        assert_has(&fixture.refusal(&get(target, "")).await, &[" 400 "], &[]);
    }
    assert_has(&fixture.exchange(&get("/a%2Fb//.c", ""), OK).await.0, &["/a%2Fb//.c "], &[]);

    let fixture =
        Fixture::exposing(expose, |config| config.trusted = vec!["127.0.0.1".parse().unwrap()])
            .await;
    assert_has(&fixture.exchange(&get("/admin", claim), OK).await.1, &[" 200 "], &[]);
    let forged = get("/admin", "x-forwarded-for: 192.0.2.1, 198.51.100.1\r\n");
    assert_has(&fixture.refusal(&forged).await, &[" 403 "], &[]);
}

#[tokio::test]
async fn basic_auth_admits_only_its_users() {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    let hash = bcrypt::hash("a:b", 4).unwrap();
    let fixture =
        Fixture::with_rules(&format!("auth: {{ basic: {{ users: 'ann:{hash}', realm: Shop }} }}"))
            .await;
    let login =
        |text| get("/", &format!("authorization: basic {}\r\n", BASE64_STANDARD.encode(text)));
    for _ in 0..2 {
        for request in [GET.to_owned(), login("ann:a"), login("bob:a:b"), login("ann")] {
            assert_has(&fixture.refusal(&request).await, &[" 401 ", "Basic realm=\"Shop\""], &[]);
        }
        assert_has(
            &fixture.exchange(&login("ann:a:b"), OK).await.0,
            &["x-forwarded-user: ann"],
            &[],
        );
    }
    let fixture = Fixture::with_rules("auth: { basic: { secret: missing } }").await;
    assert_has(&fixture.refusal(&login("ann:a:b")).await, &[" 503 "], &[]);
}

#[tokio::test]
async fn forward_auth_decides_and_its_headers_can_not_be_forged() {
    let expose = "web: { path: /a, strip_prefix: true, auth: { forward: 'http://shop.default.orch/verify', headers: [X-User, X-Role] } }";
    let fixture =
        Fixture::exposing(expose, |config| config.trusted = vec!["127.0.0.1".parse().unwrap()])
            .await;
    let request = "PUT /a/b?c HTTP/1.1\r\nhost: shop.test\r\ncookie: id=1\r\nx-role: root\r\n\
                   x.user: root\r\nx_forwarded_host: forged\r\nx-forwarded-prefix: forged\r\n\
                   x-original-url: forged\r\ncontent-length: 4\r\n\r\nbody";
    let (asked, response) =
        fixture.exchange(request, "HTTP/1.1 302 Found\r\nlocation: /login\r\n\r\n").await;
    assert_has(
        &asked,
        &["GET /verify ", "id=1", "x-forwarded-uri: /a/b?c", "x-forwarded-method: PUT"],
        &["forged", "length"],
    );
    assert_has(&response, &[" 302 ", "location: /login"], &[]);
    assert_has(&fixture.exchange(request, "").await.1, &[" 503 "], &[]);

    let mut client = fixture.client(request).await;
    fixture
        .respond("HTTP/1.1 200 OK\r\nx-user: ann\r\nx-other: root\r\nset-cookie: id=2\r\n\r\n")
        .await;
    let mut replica = fixture.accept().await;
    assert_has(&replica.read_until("body").await, &["PUT /b?c ", "x-user: ann"], &["root"]);
    replica.send(OK).await;
    assert_has(&client.head().await, &[" 200 ", "set-cookie: id=2"], &[]);
}

#[tokio::test]
async fn rate_limit_and_max_body_refuse_what_exceeds_them() {
    let fixture = Fixture::with_rules("rate_limit: 3/h, max_body: 5").await;
    let put = |rest| format!("PUT / HTTP/1.1\r\nhost: shop.test\r\n{rest}");
    assert_has(
        &fixture.exchange(&put("content-length: 5\r\n\r\nhello"), OK).await.1,
        &[" 200 "],
        &[],
    );
    for rest in [
        "content-length: 6\r\nexpect: 100-continue\r\n\r\n",
        "transfer-encoding: chunked\r\n\r\n3\r\nabc\r\n3\r\nabc\r\n0\r\n\r\n",
    ] {
        assert_has(&fixture.refusal(&put(rest)).await, &[" 413 "], &[]);
    }
    assert_has(&fixture.refusal(GET).await, &[" 429 ", "retry-after: 1"], &[]);
}

#[tokio::test]
async fn redirect_from_keeps_path_and_method_and_comes_before_a_password() {
    for (more, location) in
        [("", "http://shop.test:81/a?b"), ("redirect_to_https: true", "https://shop.test:7603/a?b")]
    {
        let fixture = Fixture::with_rules(&format!(
            "redirect_from: www.shop.test, auth: {{ basic: {{ secret: a }} }}, {more}"
        ))
        .await;
        for (method, status) in [("GET", " 301 "), ("POST", " 308 ")] {
            let request = format!("{method} /a?b HTTP/1.1\r\nhost: WWW.shop.test:81\r\n\r\n");
            assert_has(&fixture.refusal(&request).await, &[status, location], &[]);
        }
    }
}

#[tokio::test]
async fn compress_streams_text_and_leaves_the_rest() {
    let fixture = Fixture::with_rules("compress: true").await;
    // HTTP/1.0, for a body without chunks.
    let mut client = fixture
        .client(&get("/", "accept-encoding: br, GZIP;q=0.5\r\n").replace("1.1", "1.0"))
        .await;
    let mut replica = fixture.accept().await;
    replica.head().await;
    replica.send("HTTP/1.1 200 OK\r\ncontent-type: text/html\r\netag: \"1\"\r\n\r\nfirst").await;
    assert_has(&client.head().await, &["encoding: gzip", "vary: Accept-Encoding", "W/\"1\""], &[]);
    let mut decoder = flate2::write::GzDecoder::new(Vec::new());
    while decoder.get_ref() != b"first" {
        decoder.write_all(&[soon(client.0.read_u8()).await.unwrap()]).unwrap();
        decoder.flush().unwrap();
    }
    let text = "more ".repeat(50_000);
    let mut rest = Vec::new();
    replica.send(&text).await;
    drop(replica);
    assert!(soon(client.0.read_to_end(&mut rest)).await.unwrap() < 10_000);
    decoder.write_all(&rest).unwrap();
    assert_eq!(decoder.finish().unwrap(), format!("first{text}").as_bytes());

    for (accepted, kind) in [
        ("gzip;q=0, *", "text/html"),
        ("gzip", "text/event-stream"),
        ("gzip", "image/png"),
        ("gzip", "text/html\r\ncontent-encoding: br"),
        ("gzip", "text/html\r\ncontent-range: bytes 0-4/9"),
        ("gzip", "text/html\r\ncache-control: no-transform"),
        ("gzip", "text/html\r\ncontent-length: 5"),
    ] {
        let request = get("/", &format!("accept-encoding: {accepted}\r\n"));
        let response = format!("HTTP/1.1 200 OK\r\ncontent-type: {kind}\r\n\r\nhello");
        assert_has(&fixture.exchange(&request, &response).await.1, &[" 200 "], &["gzip"]);
    }
}

#[tokio::test]
async fn the_access_log_has_the_id_that_replica_and_client_got() {
    let fixture = Fixture::with_rules("access_log: true").await;
    let (seen, response) =
        fixture.exchange(&get("/a?token=b", "x-request-id: forged\r\n"), OK).await;
    let read = || {
        let file = fixture
            .directory
            .path()
            .join("access-log/default/shop")
            .read_dir()
            .ok()?
            .next()?
            .ok()?;
        serde_json::from_slice::<serde_json::Value>(&std::fs::read(file.path()).ok()?).ok()
    };
    soon(async {
        while read().is_none() {
            sleep(SECOND / 50).await;
        }
    })
    .await;
    let line = read().unwrap();
    let fields =
        ["\"default/shop:web\"", "\"replica\":0", "\"bytes\":5", "\"status\":200", "upstream_ms"];
    assert_has(&line.to_string(), &fields, &["token", "forged"]);
    for head in [seen, response] {
        assert_has(&head, &[line["request_id"].as_str().unwrap()], &[]);
    }
}
