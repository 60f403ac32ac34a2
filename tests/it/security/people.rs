//! People and programs without a stored token: logins at a real provider of OpenID Connect, its JWTs,
//! and client certificates.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use reqwest::Url;
use serde_json::json;

use crate::support::provider::Provider;
use crate::support::{Cluster, Http, Output, command, orch_with};

const BACK: &str = "http://127.0.0.1/callback";

/// A cluster at which the people of a provider log in.
fn with_logins(servers: usize) -> (Cluster, Provider) {
    let mut cluster = Cluster::empty();
    let provider = Provider::start(BACK);
    cluster.set_secure(true);
    for name in ["s1", "s2"].iter().take(servers) {
        cluster.add_server(name, &[]);
        cluster.set_environment(name, "ORCH_TEST_ISSUER_READ_AGAIN_MS", Some("0"));
        cluster.start_member(name);
    }
    cluster.check_leaks_on_drop();
    let url = provider.url();
    let secret = provider.secret_file();
    let settings =
        ["--client-id", "orch", "--client-secret-file", &secret, "--user-claim", "email"];
    cluster.orch(&[&["issuer", "put", "sso", "--url", &url][..], &settings].concat()).ok();
    cluster.orch(&["role", "bind", "developer", "group:sso/web", "-p", "shop"]).ok();
    (cluster, provider)
}

/// `orch login` with a browser on this machine, or with the address pasted.
fn log_in(
    settings: &[(&str, &str)],
    more: &[&str],
    provider: &Provider,
    name: &str,
    paste: bool,
) -> Output {
    let arguments = [&["login", "--no-browser", "--port", "0"][..], more].concat();
    let mut child = command(settings, &arguments);
    child.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = child.spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let page =
        lines.find(|line| line.trim().starts_with("http") || line.contains("error")).unwrap();
    let back = provider.log_in(page.trim(), name);
    if paste {
        writeln!(child.stdin.as_mut().unwrap(), "{back}").unwrap()
    } else {
        drop(Http::new(back.authority()).get(&format!("/callback?{}", back.query().unwrap())).ok())
    }
    let stderr = lines.collect::<Vec<_>>().join("\n");
    Output { stderr, ..Output::of(&arguments, child.wait_with_output().unwrap()) }
}

/// `orch login --device`, confirmed with a browser elsewhere.
fn log_in_with_device(settings: &[(&str, &str)], provider: &Provider, name: &str) -> Output {
    let arguments = ["login", "--device"];
    let mut child = command(settings, &arguments);
    child.env("ORCH_TEST_DEVICE_SECOND_MS", "50").stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = child.spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let page =
        lines.find(|line| line.trim().starts_with("http") || line.contains("error")).unwrap();
    let code = lines.find_map(|line| Some(line.split_once("enter the code ")?.1.to_owned()));
    provider.confirm(page.trim(), &code.expect(&page), name);
    let stderr = lines.collect::<Vec<_>>().join("\n");
    Output { stderr, ..Output::of(&arguments, child.wait_with_output().unwrap()) }
}

#[test]
fn a_person_logs_in_and_has_the_roles_of_their_groups() {
    let (cluster, mut provider) = with_logins(1);
    let home = cluster.path().join("home").display().to_string();
    let settings = [("ORCH_CONFIG_DIR", home.as_str())];
    let orch = |arguments: &[&str]| orch_with(&settings, arguments, b"");
    let address = cluster.api_address("s1");
    let authorities = cluster.login("s1").unwrap().0;
    let first = ["--addr", &address, "--cacert", authorities.to_str().unwrap()];
    let refused = log_in(&settings, &first, &provider, "bob", false).code(4);
    refused.says(&["user:sso/bob@example.org has no role: claim groups has \"guests\""]);
    let done = log_in(&settings, &first, &provider, "ann", false).ok();
    done.says(&[
        "you are user:sso/ann@example.org: developer to group:sso/web in project shop, ends in",
    ]);
    orch(&["var", "put", "a", "b"]).ok();
    let elsewhere = orch(&["var", "put", "a", "b", "-p", "default"]).code(4);
    elsewhere
        .says(&["lacks write:variable in project default", "orch role bind ROLE user:sso/ann@"]);
    let rows = cluster.orch(&["audit", "--who", "user:sso/ann@example.org"]).ok();
    rows.says(&["POST /v1/login/finish", "PUT /v1/variables/a"]);

    // The provider has another key, of another kind.
    provider.restart("ES256");
    log_in(&settings, &[], &provider, "ann", true).ok();
    let logins = || cluster.orch(&["token", "ls"]).ok().stdout.matches("user:sso/ann").count();
    assert_eq!(logins(), 2);
    orch(&["logout"]).ok();
    assert_eq!(logins(), 1);
    orch(&["whoami"]).code(4).says(&["orch login"]);
    log_in_with_device(&settings, &provider, "ann")
        .ok()
        .says(&["you are user:sso/ann@example.org"]);
    cluster.orch(&["issuer", "rm", "sso"]).ok();
    assert_eq!(logins(), 0);
    assert!(!cluster.orch(&["role", "ls"]).ok().stdout.contains("sso"));
}

#[test]
fn an_answer_counts_only_for_the_login_that_asked_for_it() {
    let (cluster, provider) = with_logins(2);
    let [one, other] = ["s1", "s2"].map(|server| cluster.http(server).with_token(None));
    // With one parameter of the provider's page changed.
    let answer = |changed: &str| {
        let request = json!({ "issuer": "sso", "redirect_uri": BACK });
        let begun = one.json("POST", "/v1/login", &request).ok().value();
        let mut page = Url::parse(begun["url"].as_str().unwrap()).unwrap();
        let pairs: Vec<(String, String)> = page.query_pairs().into_owned().collect();
        let change = |(key, value): (String, String)| {
            let value = if key == changed { "A".repeat(43) } else { value };
            (key, value)
        };
        page.query_pairs_mut().clear().extend_pairs(pairs.into_iter().map(change));
        let back = provider.log_in(page.as_str(), "ann");
        json!({ "issuer": "sso", "redirect_uri": BACK, "ticket": begun["ticket"], "answer": back.query() })
    };
    // Any server finishes it.
    let finish = |answer| other.json("POST", "/v1/login/finish", &answer);
    cluster.http("s2").get("/v1/issuers").ok();
    for (changed, why) in [
        ("state", "the answer belongs to another login"),
        ("nonce", "its ID token belongs to another login"),
        ("code_challenge", "invalid_grant"),
    ] {
        let refused = finish(answer(changed));
        assert!(refused.status == 401 && refused.text().contains(why), "{}", refused.text());
    }
    let good = answer("");
    assert_eq!([finish(good.clone()).status, finish(good).status], [201, 401]);
}

#[test]
fn a_program_sends_the_jwt_of_its_issuer() {
    let (cluster, mut provider) = with_logins(1);
    let url = provider.url();
    let put = |url: &str| {
        cluster.orch(&[
            "issuer",
            "put",
            "ci",
            "--url",
            url,
            "--audience",
            "orch",
            "--require",
            "ref=main*",
        ])
    };
    let ask = |jwt: &str| {
        let reply = cluster.http("s1").with_token(Some(jwt)).get("/v1/jobs?project=shop");
        format!("{} {}", reply.status, reply.text())
    };
    let says = |jwt: &str, part: &str| assert!(ask(jwt).contains(part), "{}", ask(jwt));
    let jwt = provider.jwt("orch", "main");
    says(&jwt, "is no issuer with an audience");
    put(&format!("{url}/jwks/..")).code(4).says(&["use exactly that URL"]);
    put("http://id.example").code(4).says(&["has no TLS"]);
    put(&format!("{url}/")).ok();
    says(&jwt, "user:ci/ci lacks read:job");
    cluster.orch(&["role", "bind", "viewer", "user:ci/c*", "-p", "shop"]).ok();
    says(&jwt, "200 {");
    says(&provider.jwt("other", "main"), "is not for the audience orch");
    says(&provider.jwt("orch", "pull"), r#"of claim ref that is required: claim ref has \"pull\""#);
    let other = provider.jwt("orch", "main2");
    let (signed, _) = other.rsplit_once('.').unwrap();
    says(
        &format!("{signed}.{}", jwt.rsplit('.').next().unwrap()),
        "no key of issuer ci has signed it",
    );
    assert_eq!(
        cluster.orch(&["token", "ls", "-o", "json"]).ok().json().as_array().unwrap().len(),
        1
    );

    provider.stop();
    says(&jwt, "200 {");
    provider.restart("PS256");
    says(&provider.jwt("orch", "main"), "200 {");
    says(&jwt, "no key of issuer ci has signed it");
}

#[test]
fn a_client_certificate_names_a_user_and_their_groups() {
    let cluster = Cluster::secure(1);
    let authority = || {
        let mut settings = CertificateParams::default();
        settings.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(settings, KeyPair::generate().unwrap()).unwrap()
    };
    let own = authority();
    let foreign = authority();
    let [authorities, file] = ["corp.pem", "ann.pem"].map(|name| cluster.path().join(name));
    std::fs::write(&authorities, own.pem()).unwrap();
    cluster.orch(&["issuer", "put", "corp", "--client-ca", authorities.to_str().unwrap()]).ok();
    cluster.orch(&["role", "bind", "viewer", "group:corp/ops"]).ok();
    let whoami = |issuer: &CertifiedIssuer<'_, KeyPair>, until: i32| {
        let mut settings = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        settings.distinguished_name.push(DnType::CommonName, "ann");
        settings.distinguished_name.push(DnType::OrganizationName, "ops");
        settings.not_after = date_time_ymd(until, 1, 1);
        let certificate = settings.signed_by(&key, issuer).unwrap();
        std::fs::write(&file, certificate.pem() + &key.serialize_pem()).unwrap();
        let address = cluster.api_address("s1");
        let trusted = cluster.login("s1").unwrap().0;
        let settings = [
            ("ORCH_ADDR", address.as_str()),
            ("ORCH_CACERT", trusted.to_str().unwrap()),
            ("ORCH_CLIENT_CERT", file.to_str().unwrap()),
        ];
        orch_with(&settings, &["whoami"], b"")
    };
    whoami(&own, 2999).ok().says(&["user:corp/ann: viewer to group:corp/ops", "read:job"]);
    whoami(&own, 2001).code(4).says(&["the client certificate has expired"]);
    whoami(&foreign, 2999).code(4).says(&["API token missing"]);
}
