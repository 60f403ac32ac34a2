//! A server that lags behind refuses nothing that it can't check.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};

use super::nats::{self, Client};
use crate::support::{Cluster, Http, Reply, SHORT, orch_with, wait_until};

const MARATHON: u16 = 8080;
const MESOS: u16 = 5050;
const CHRONOS: u16 = 4400;
/// The token `old` has the permission only by a role that s3 has missed.
const VARIABLES: &str = "/v1/variables?project=lab";
/// No issuer has its claim `iss`, which only the newest state can show.
const JWT: &str = "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJjaSJ9.c2lnbmF0dXJl";

/// Adds an issuer of client certificates. Returns a client of s3 with a certificate of it that ends
/// in that year.
fn certified_client(cluster: &Cluster, issuer: &str, until: i32) -> Http {
    let mut settings = CertificateParams::default();
    settings.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(settings, KeyPair::generate().unwrap()).unwrap();
    let file = cluster.path().join(format!("{issuer}.pem"));
    std::fs::write(&file, authority.pem()).unwrap();
    cluster.orch(&["issuer", "put", issuer, "--client-ca", file.to_str().unwrap()]).ok();

    let mut settings = CertificateParams::default();
    settings.distinguished_name.push(DnType::CommonName, "ann");
    settings.not_after = date_time_ymd(until, 1, 1);
    let key = KeyPair::generate().unwrap();
    let chain = vec![settings.signed_by(&key, &authority).unwrap().der().clone()];
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let mut roots = rustls::RootCertStore::empty();
    let trusted = std::fs::read(cluster.login("s1").unwrap().0).unwrap();
    for certificate in CertificateDer::pem_slice_iter(&trusted) {
        roots.add(certificate.unwrap()).unwrap();
    }
    let provider = orch::env::tls::provider();
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .unwrap();
    cluster.http("s3").with_token(None).with_tls(tls)
}

fn create_token(cluster: &Cluster, request: &Value) -> String {
    let created = cluster.http("s1").json("POST", "/v1/tokens", request).ok().value();
    created["secret"].as_str().unwrap().to_owned()
}

fn has_two_authorities(cluster: &Cluster) -> Result<(), String> {
    let file = std::fs::read(cluster.login("s3").unwrap().0).unwrap();
    match CertificateDer::pem_slice_iter(&file).count() {
        2 => Ok(()),
        count => Err(format!("ca.pem has {count} authorities")),
    }
}

#[track_caller]
fn assert_unchecked(reply: &Reply) {
    assert_eq!(reply.status, 503, "{}", reply.text());
    assert!(reply.text().contains("no leader"), "{}", reply.text());
}

/// A client of one of s3's ports without TLS.
fn port(cluster: &Cluster, number: u16, token: &str) -> Http {
    Http::new(cluster.member("s3").address.port(number)).with_token(Some(token))
}

#[test]
fn a_server_that_has_missed_a_token_or_a_role_answers_no_leader() {
    let mut cluster = Cluster::secure(2);
    let host = cluster.add_server("s3", &["--failed-login-limit", "1"]);
    let ports =
        [("marathon", MARATHON), ("mesos", MESOS), ("chronos", CHRONOS), ("nats", nats::PORT)];
    for (name, number) in ports {
        cluster.arguments("s3").push(format!("--{name}-addr={}", host.port(number)));
    }
    cluster.start_member("s3");
    cluster.wait_for_voters(3);
    cluster.orch(&["project", "create", "shop"]).ok();
    let old =
        create_token(&cluster, &json!({ "name": "old", "project": "shop", "role": "viewer" }));
    let expired = certified_client(&cluster, "known", 2001);
    // A server's disk learns with the next entry that one is committed.
    cluster.orch(&["project", "create", "lab"]).ok();
    cluster.orch(&["var", "put", "a", "b"]).ok();
    cluster.http("s3").get("/v1/variables/a").ok();
    // That is its last entry, so that it starts again with the state before the rotation.
    cluster.orch(&["ca", "rotate"]).ok();
    wait_until("the new authority", SHORT, || has_two_authorities(&cluster));
    cluster.kill("s3");
    let new = create_token(&cluster, &json!({ "name": "new", "role": "admin" }));
    cluster.orch(&["role", "bind", "admin", "token:old", "-p", "lab"]).ok();
    let certified = certified_client(&cluster, "missed", 2999);
    cluster.kill("s1");
    cluster.kill("s2");
    cluster.spawn("s3");

    let api = cluster.http("s3");
    let known = api.with_token(Some(&old));
    wait_until("s3 to serve a stale read", SHORT, || {
        for number in [MARATHON, MESOS, CHRONOS] {
            Http::new(host.port(number)).try_get("/ping")?;
        }
        std::net::TcpStream::connect(host.port(nats::PORT)).map_err(|error| error.to_string())?;
        known.read("/v1/jobs?project=shop&consistency=stale")
    });
    // More of them present the new token than may fail to log in.
    let requests = [
        (api.with_token(Some(&new)), "GET", "/v1/whoami"),
        (api.with_token(Some(&new)), "PUT", "/v1/variables/a"),
        (api.with_token(Some(&new)), "POST", "/v1/session"),
        (port(&cluster, MARATHON, &new), "GET", "/v2/apps"),
        (port(&cluster, MESOS, &new), "GET", "/state"),
        (port(&cluster, CHRONOS, &new), "GET", "/v1/scheduler/jobs"),
        (known.clone(), "GET", VARIABLES),
        (known.clone(), "GET", "/v1/can?verb=write&kind=job&project=lab"),
        (port(&cluster, MESOS, &old), "GET", "/metrics/snapshot"),
        (api.with_token(Some(JWT)), "GET", "/v1/whoami"),
        (certified.clone(), "GET", "/v1/whoami"),
        (expired, "GET", "/v1/whoami"),
        // The token `everybody`, or an issuer of client certificates, may have been created.
        (api.with_token(None), "GET", "/v1/jobs"),
    ];
    let mut logins = [json!({ "auth_token": new }), json!({ "user": "lab", "pass": old })]
        .map(|options| Client::with(&cluster, "s3", &options));
    let mut viewer = Client::new(&cluster, "s3", &old);
    viewer.send("PUB a 0\r\n");
    std::thread::scope(|scope| {
        for (http, method, path) in &requests {
            scope.spawn(move || {
                assert_unchecked(&http.send(method, path, &[], Vec::new()).unwrap());
            });
        }
    });
    for login in &mut logins {
        assert!(login.until("-ERR").contains("Server Unavailable: no leader"));
    }
    assert_eq!(viewer.rest(), "");
    has_two_authorities(&cluster).unwrap();

    let address = format!("https://{}", cluster.api_address("s3"));
    let authorities = cluster.login("s3").unwrap().0.display().to_string();
    let orch = |token: &str, arguments: &[&str]| {
        let environment = [
            ("ORCH_ADDR", address.as_str()),
            ("ORCH_CACERT", authorities.as_str()),
            ("ORCH_TOKEN", token),
        ];
        orch_with(&environment, arguments, b"")
    };
    orch(&old, &["ps", "--stale", "-p", "shop"]).ok();

    cluster.start_member("s1");
    orch(&new, &["var", "put", "a", "c"]).ok();
    known.get(VARIABLES).ok();
    assert!(certified.get("/v1/whoami").ok().text().contains("missed/ann"));
    assert_eq!(cluster.http("s1").with_token(Some(JWT)).get("/v1/whoami").status, 401);
    assert_eq!(known.get("/v1/variables?project=default").status, 403);
    assert_eq!(api.with_token(None).get("/v1/jobs").status, 401);
    let wrong = api.with_token(Some("orch_wrong"));
    assert_eq!([0, 1].map(|_| wrong.get("/v1/whoami").status), [401, 429]);
}

/// A server that has missed `orch ca rotate` looks like one of another cluster.
#[test]
fn a_host_joins_although_one_server_lacks_the_authority_of_its_token() {
    let other = Cluster::secure(1);
    let mut cluster = Cluster::secure(1);
    cluster.add_agent("n1", &["--runtime", "process"]);
    cluster.arguments("n1").insert(1, format!("--join={}", other.member("s1").address.port(7401)));
    cluster.start_member("n1");
    cluster.wait_for_node("n1", "ready");
}
