//! Logins at providers as they are: the shapes of their claims and answers, what a refusal says, and
//! the device flow.

use std::process::Command;

use orch::limits::ISSUER_REQUESTS_MAX;
use reqwest::Url;
use serde_json::{Value, json};

use crate::support::mock_provider::{MockProvider, signed};
use crate::support::provider::CLIENT_SECRET;
use crate::support::{Cluster, Http, LONG, LoopbackAddress, Process, orch_with, wait_until};

const BACK: &str = "http://127.0.0.1/callback";

/// A cluster with the issuer `sso`, whose group `ops` has a role.
struct Logins {
    cluster: Cluster,
    provider: MockProvider,
    admin: Http,
    nobody: Http,
}

impl Logins {
    fn start(servers: &[&str]) -> Self {
        let mut cluster = Cluster::empty();
        cluster.set_secure(true);
        for name in servers {
            cluster.add_server(name, &[]);
            cluster.set_environment(name, "ORCH_TEST_ISSUER_READ_AGAIN_MS", Some("0"));
            cluster.start_member(name);
        }
        cluster.check_leaks_on_drop();
        let admin = cluster.http("s1");
        let logins = Self {
            cluster,
            provider: MockProvider::start(),
            nobody: admin.with_token(None),
            admin,
        };
        logins.put(json!({}));
        logins.bind("group:sso/ops");
        logins
    }

    /// Writes the issuer with these further settings, and without the last slash of its URL.
    fn put(&self, mut settings: Value) {
        settings["url"] = self.provider.url.trim_end_matches('/').into();
        settings["client_id"] = "orch".into();
        settings["client_secret"] = CLIENT_SECRET.into();
        self.admin.json("PUT", "/v1/issuers/sso", &settings).ok();
    }

    fn bind(&self, subject: &str) {
        self.admin.json("POST", "/v1/roles/viewer/bind", &json!({ "subject": subject })).ok();
    }

    /// A login whose browser comes back with this query. Returns the status, and the refusal or the
    /// user with groups and warning.
    fn come_back(&self, query: &str) -> String {
        let request = json!({ "issuer": "sso", "redirect_uri": BACK });
        let begun = self.nobody.json("POST", "/v1/login", &request).ok().value();
        let page = Url::parse(begun["url"].as_str().unwrap()).unwrap();
        let answer = page.query_pairs().fold(query.to_owned(), |query, (name, value)| {
            query.replace(&format!("{{{name}}}"), &value)
        });
        let answer = json!({ "issuer": "sso", "redirect_uri": BACK, "ticket": begun["ticket"], "answer": answer });
        let reply = self.nobody.json("POST", "/v1/login/finish", &answer);
        let status = reply.status;
        let reply = reply.value();
        let Some(secret) = reply["secret"].as_str() else {
            return format!("{status} {}", reply["detail"].as_str().unwrap());
        };
        // On a connection of its own, which ends with the login.
        let who = self.cluster.http("s1").with_token(Some(secret)).get("/v1/whoami").ok().value();
        let name = who["name"].as_str().unwrap();
        let warning = reply["warning"].as_str();
        format!("{status} {name} {} {}.", who["groups"], warning.unwrap_or("no warning"))
    }

    /// Logs in with these claims in the ID token; the outcome has each of `parts`.
    #[track_caller]
    fn gives(&self, claims: Value, parts: &[&str]) {
        self.provider.behavior().claims = claims;
        has(&self.come_back("state={state}&code={nonce}"), parts);
    }
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "expected {part:?} in: {text}");
    }
}

const OPS: &[&str] = &["201 user:sso/u-1", "\"group:sso/ops\"", "no warning"];

#[test]
fn claims_count_in_every_shape_and_a_refusal_says_what_came() {
    let logins = Logins::start(&["s1"]);
    refusals_name_their_cause(&logins);
    user_info_adds_claims(&logins);
    groups_have_many_shapes(&logins);
    users_have_many_shapes(&logins);
    the_secret_is_sent_as_the_provider_wants_it(&logins);
    keys_are_read_over_tls(&logins);
}

fn refusals_name_their_cause(logins: &Logins) {
    logins.gives(
        json!({ "groups": ["Ops", "dev"] }),
        &[
            "403 user:sso/u-1 has no role: claim groups has \"Ops\", \"dev\"",
            "\"ops\" differs in case",
        ],
    );
    logins.gives(
        json!({ "realm": { "roles": ["ops"] }, "phone": "hush-phone" }),
        &["403", "claim groups is missing", "received: phone, sub, realm.roles,", "--groups-claim"],
    );
    logins.gives(json!({ "groups": [] }), &["403", "claim groups is empty"]);
    for overage in [json!({ "_claim_names": { "groups": "src1" } }), json!({ "hasgroups": true })] {
        logins.gives(overage, &["403", "claim groups was left out by the provider for its size"]);
    }
    let denied = "error=access_denied&error_description=User+is+not%0Aassigned%1B";
    for query in [denied.to_owned(), format!("{denied}&state={{state}}")] {
        has(
            &logins.come_back(&query),
            &["401", r#""access_denied": "User is not assigned\u{1b}""#],
        );
    }
    has(&logins.come_back("code={nonce}"), &["401", "belongs to another login"]);
    let description = format!("the secret {CLIENT_SECRET} has expired");
    let expired = json!({ "error": "invalid_client", "error_description": description });
    logins.provider.behavior().errors.push_back((401, expired));
    logins.gives(json!({}), &["401", "the secret *** has expired"]);
    logins.cluster.orch(&["audit"]).ok().says(&[
        "claim groups has \"Ops\", \"dev\"",
        "claim groups is missing",
        "left out by the provider for its size",
        "User is not assigned",
        "the secret *** has expired",
    ]);
    logins.gives(json!({ "aud": ["a", "b"] }), &["401", "claim aud has \"a\", \"b\""]);
    logins.gives(json!({ "iss": "https://id.example" }), &["401", "iss is \"https://id.example\""]);
}

fn user_info_adds_claims(logins: &Logins) {
    let with = |body: String, claims: Value, parts: &[&str]| {
        logins.provider.behavior().user_info = Some(body);
        logins.gives(claims, parts);
    };
    let own = json!({ "sub": "u-1", "groups": ["ops"], "email": "ann@shop.example" });
    with(own.to_string(), json!({}), OPS);
    with(own.to_string(), json!({ "groups": [] }), OPS);
    with(signed(&own, 1), json!({}), OPS);
    with(signed(&own, 2), json!({}), &["403", "UserInfo was not used: no key of the issuer"]);
    let for_another = json!({ "sub": "u-1", "groups": ["ops"], "aud": "other" });
    with(signed(&for_another, 1), json!({}), &["403", "its claim iss or aud"]);
    for other in [json!({ "sub": "u-2", "groups": ["ops"] }), json!({ "groups": ["ops"] })] {
        with(other.to_string(), json!({}), &["403", "its claim sub is not that of the ID token"]);
    }
    logins.put(json!({ "user_claim": "email", "require": { "groups": "o*" } }));
    with(own.to_string(), json!({}), &["201 user:sso/ann@shop.example"]);
    // The ID token takes precedence.
    with(own.to_string(), json!({ "groups": "dev" }), &["401", "claim groups has \"dev\""]);
    let unverified = json!({ "sub": "u-1", "email": "a@b", "email_verified": "false" });
    with(unverified.to_string(), json!({ "groups": "ops" }), &["401", "not verified"]);

    logins.provider.behavior().user_info = None;
    logins
        .gives(json!({ "groups": "ops" }), &["401", "claim email is missing", "another audience"]);
    logins.put(json!({}));
    logins.gives(json!({ "groups": "ops" }), OPS);
    logins.bind("user:sso/u-2");
    logins.gives(json!({ "sub": "u-2" }), &["201", "has no groups: UserInfo was not used: 401"]);
}

fn groups_have_many_shapes(logins: &Logins) {
    let many: Vec<_> = (0..3000).map(|n| format!("cn=team-{n},ou=groups,dc=example")).collect();
    let keycloak = json!({ "resource_access": { "orch.example.org": { "roles": ["ops"] } } });
    for (claim, claims) in [
        ("groups", json!({ "groups": [["dev", "ops"]], "aud": ["other", "orch"], "azp": "orch" })),
        ("groups", json!({ "groups": [many, "ops"], "exp": "4000000000" })),
        ("resource_access.orch.example.org.roles", keycloak.clone()),
        ("/resource_access/orch.example.org/roles", keycloak),
        ("kubernetes.io.namespace", json!({ "kubernetes.io": { "namespace": "ops" } })),
        ("https://shop.example/roles", json!({ "https://shop.example/roles": ["ops"] })),
        ("urn:roles", json!({ "urn:roles": { "ops": { "1": "shop.example" } } })),
        ("teams.name", json!({ "teams": [{ "name": "dev" }, { "name": "ops" }] })),
    ] {
        logins.put(json!({ "groups_claim": claim }));
        logins.gives(claims, OPS);
    }
    logins.put(json!({}));
    logins.gives(json!({ "groups": many }), &["403", "team-0,", "and 2996 more"]);
    logins.gives(json!({ "groups": { "ops": false, "dev": true } }), &["403", "has \"dev\";"]);
    logins.gives(json!({ "groups": "dev, ops" }), &["403", "has \"dev, ops\";"]);
    logins.put(json!({ "groups_separator": "," }));
    logins.gives(json!({ "groups": "dev, ops" }), OPS);
}

fn users_have_many_shapes(logins: &Logins) {
    logins.put(json!({ "user_claim": "id" }));
    logins.gives(json!({ "id": 4711, "groups": "ops" }), &["201 user:sso/4711 "]);
    for no_name in [json!(1e30), json!(["a", "b"]), json!(true)] {
        logins
            .gives(json!({ "id": no_name, "groups": "ops" }), &["401", "has no name in claim id"]);
    }
    for name in ["kim@shop.example", "Bob@Shop.example", "*@Blog.example"] {
        logins.bind(&format!("user:sso/{name}"));
    }
    logins.gives(json!({ "id": "Kim@shop.example" }), &["403", "differs in case"]);
    logins.put(json!({ "user_claim": "email" }));
    for name in ["Kim@Shop.example", "bob@shop.example", "BOB@shop.example", "eve@BLOG.example"] {
        logins.gives(json!({ "email": name, "email_verified": "true" }), &["201"]);
    }
    // The sign for Kelvin is no K.
    logins.gives(json!({ "email": "\u{212a}im@shop.example" }), &["403"]);
    logins.cluster.orch(&["role", "unbind", "viewer", "user:sso/Bob@Shop.example"]).ok();
    logins.gives(json!({ "email": "bob@shop.example" }), &["403"]);
}

fn the_secret_is_sent_as_the_provider_wants_it(logins: &Logins) {
    logins.put(json!({}));
    for way in ["post", "unencoded", "basic"] {
        logins.provider.behavior().client_auth = way;
        logins.gives(json!({ "groups": "ops" }), OPS);
    }
}

fn keys_are_read_over_tls(logins: &Logins) {
    let put = |url: &str, more: &[&str]| {
        let arguments = ["issuer", "put", "ci", "--audience", "orch", "--url", url];
        logins.cluster.orch(&[&arguments[..], more].concat())
    };
    logins.provider.behavior().keys_at = Some("/moved".to_owned());
    put(&logins.provider.url, &[]).code(4).says(&["more than 5 redirects"]);
    logins.provider.behavior().keys_at = None;

    let host = LoopbackAddress::next();
    let directory = logins.cluster.path();
    let openssl = |arguments: String| {
        let mut command = Command::new("openssl");
        command.args(arguments.split_whitespace()).current_dir(directory);
        command
    };
    let ip = host.port(0).ip();
    let request = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256";
    let names = [
        (format!("/CN={ip}"), None),
        (format!("/CN=id -addext subjectAltName=IP:{ip}"), None),
        (format!("/CN={ip} -addext subjectAltName=DNS:id.example"), Some("add this one")),
    ];
    for (port, (subject, refusal)) in (9001..).zip(names) {
        let address = host.port(port);
        let files = format!("{port}.pem");
        let made =
            openssl(format!("{request} -subj {subject} -out {files} -keyout {port}.key")).output();
        assert!(made.as_ref().unwrap().status.success(), "{made:?}");
        // One answer is both its discovery document and its key set.
        let url = format!("https://{address}/{port}");
        let path = ".well-known/openid-configuration";
        let document = json!({ "issuer": url, "jwks_uri": format!("{url}/{path}"), "keys": [] });
        let file = directory.join(format!("{port}/{path}"));
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, document.to_string()).unwrap();
        let mut serve =
            openssl(format!("s_server -WWW -accept {address} -cert {files} -key {port}.key"));
        let _server = Process::start("openssl", &mut serve, &directory.join("openssl.log"));
        wait_until("openssl to listen", LONG, || {
            std::net::TcpStream::connect(address).map_err(|error| error.to_string())
        });
        let trusting = |name: &str| put(&url, &["--ca", directory.join(name).to_str().unwrap()]);
        match refusal {
            None => trusting(&files).ok(),
            Some(why) => trusting(&files).code(4).says(&[why]),
        };
        if port == 9002 {
            put(&url, &[]).code(4).says(&["its certificate is not trusted; set --ca"]);
            trusting("9001.pem").code(4).says(&["its certificate is not trusted"]);
        }
    }
}

#[test]
fn the_device_flow_waits_for_its_confirmation_at_any_server() {
    let logins = Logins::start(&["s1", "s2"]);
    let Logins { cluster, provider, nobody, .. } = &logins;
    let home = cluster.path().join("home").display().to_string();
    let address = cluster.api_address("s2");
    let authorities = cluster.login("s2").unwrap().0;
    let log_in = |second_ms: &str, errors: &[(u16, &str)]| {
        let error = |(status, code): &(u16, &str)| match *code {
            "" => (*status, Value::Null),
            code => (*status, json!({ "error": code, "error_description": "as it is" })),
        };
        provider.behavior().errors = errors.iter().map(error).collect();
        let settings = [("ORCH_CONFIG_DIR", &*home), ("ORCH_TEST_DEVICE_SECOND_MS", second_ms)];
        let cacert = authorities.to_str().unwrap();
        orch_with(&settings, &["login", "--device", "--addr", &address, "--cacert", cacert], b"")
    };
    log_in("10", &[]).code(4).says(&["issuer sso has no device flow", "orch login --no-browser"]);

    // With the name of a draft, a number as a text, and neither interval nor link.
    let mut codes = json!({
        "device_code": "hush device", "user_code": "WDJB-MJHT", "expires_in": "1800",
        "verification_url": "https://id.example/device",
    });
    provider.behavior().device = Some(codes.clone());
    provider.behavior().claims = json!({ "groups": "ops" });
    let pending = "authorization_pending";
    let waits =
        [(400, pending), (401, pending), (200, pending), (502, ""), (403, "slow_down"), (429, "")];
    log_in("10", &waits).ok().says(&[
        "https://id.example/device",
        "enter the code WDJB-MJHT",
        "retrying: issuer sso can't be asked",
        "you are user:sso/u-1",
    ]);
    assert!(provider.behavior().errors.is_empty());
    log_in("10", &[(400, "access_denied")]).code(4).says(&["it was denied", "\"as it is\""]);
    log_in("10", &[(400, "expired_token")]).code(4).says(&["the code expired", "login --device"]);
    let rows = cluster.orch_at("s2", &["audit"]).ok().says(&["it was denied", "the code expired"]);
    assert_eq!(rows.stdout.matches("POST /v1/login/device").count(), 3, "{rows}");
    codes["expires_in"] = 12.into();
    provider.behavior().device = Some(codes.clone());
    log_in("1", &[(400, pending); 9]).code(4).says(&["the code expired before it was confirmed"]);

    // One server begins it, and another finishes it.
    let begin = || nobody.json("POST", "/v1/login/device", &json!({ "issuer": "sso" }));
    let begun = begin().ok().value();
    assert_eq!((&begun["interval"], &begun["expires_in"]), (&json!(5), &json!(12)));
    let poll = |http: &Http, ticket: &str| {
        http.json("POST", "/v1/login/device/finish", &json!({ "issuer": "sso", "ticket": ticket }))
    };
    let other = cluster.http("s2").with_token(None);
    let ticket = begun["ticket"].as_str().unwrap();
    provider.behavior().errors = [(400, json!({ "error": "slow_down", "interval": 20 }))].into();
    let slower = poll(&other, ticket);
    assert_eq!(
        (slower.status, slower.value()),
        (202, json!({ "slow_down": true, "interval": 20 }))
    );
    assert_eq!(
        [ticket, "other hush device", "none"].map(|one| poll(&other, one).status),
        [201, 401, 422]
    );

    // While the provider does not answer, requests beyond the limit don't reach it.
    std::thread::scope(|scope| {
        let stalled = provider.behavior();
        let (done, answers) = std::sync::mpsc::channel();
        for done in vec![done; ISSUER_REQUESTS_MAX + 1] {
            scope.spawn(move || done.send(poll(nobody, "other code").text()));
        }
        let first = answers.recv().unwrap();
        drop(stalled);
        has(&first, &["throttled", "requests in flight"]);
    });

    codes["user_code"] = "\u{1b}[2J".into();
    provider.behavior().device = Some(codes);
    has(&begin().text(), &["issuer_failed", "no valid user_code"]);
    let limited = (0..200).map(|_| begin()).find(|reply| reply.status == 429).unwrap();
    has(&limited.text(), &["begins a device login more than 30 times a minute"]);
}
