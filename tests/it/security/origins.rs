//! Web pages of other origins, and clear text.

use crate::support::{Cluster, Http};

#[test]
fn a_secure_server_answers_pages_under_its_own_names_only() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &["--tls-name", "orch.example"]);
    let http = cluster.http("s1");
    let address = cluster.api_address("s1");
    let ask = |headers: &[(&str, &str)]| {
        let reply = http.send("GET", "/v1/jobs", headers, Vec::new()).unwrap();
        let code = if reply.status == 200 { "".into() } else { reply.value()["code"].clone() };
        (code.as_str().unwrap().to_owned(), reply.text())
    };
    let origin = format!("https://{address}");
    assert_eq!(ask(&[("origin", &origin)]).0, "");
    let own = [("host", "orch.example:7400"), ("origin", "https://orch.example:7400")];
    assert_eq!(ask(&own).0, "");
    assert_eq!(ask(&[("origin", "https://evil.example")]).0, "forbidden_origin");
    let page = [("host", "evil.example:7400"), ("sec-fetch-site", "same-origin")];
    let (code, text) = ask(&page);
    assert_eq!(code, "forbidden_host");
    assert!(text.contains("start the server with --tls-name HOST"), "{text}");
    // Programs behind a load balancer may use its name.
    assert_eq!(ask(&page[..1]).0, "");
}

#[test]
fn clear_text_only_gets_the_health_of_a_secure_server() {
    let cluster = Cluster::secure(1);
    let clear = Http::new(cluster.api_address("s1"));
    let token = cluster.login("s1").unwrap().1;
    for path in ["/", "/v1/jobs", "/v1/whoami", "/metrics", "/v1/nothing"] {
        for http in [&clear, &clear.with_token(Some(&token))] {
            let refused = http.get(path);
            assert_eq!(refused.status, 403, "{path}: {}", refused.text());
            assert_eq!(refused.value()["code"], "https_required");
        }
    }
    clear.get("/healthz").ok();
    clear.get("/readyz").ok();
}
