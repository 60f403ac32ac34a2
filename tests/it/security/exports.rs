//! The audit log at a real rsyslog and behind a proxy, and the metrics of certificates and receivers.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::net::TcpListener;
use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use serde_json::json;
use tempfile::TempDir;

use super::audit::{files, verify};
use crate::support::{Cluster, LONG, LoopbackAddress, Process, orch, wait_until};

/// When the certificates of [`Pki`] expire: the first moment of 2040.
const END: i64 = 2_208_988_800;

/// An authority in `ca.pem`, and two pairs that it has signed, `server` and `client`.
pub(super) struct Pki(TempDir);

impl Pki {
    pub(super) fn new(host: &str) -> Self {
        let this = Self(tempfile::tempdir().unwrap());
        let params = |name: &str| {
            let mut params = CertificateParams::new(vec![host.to_owned()]).unwrap();
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_after = rcgen::date_time_ymd(2040, 1, 1);
            params
        };
        let mut authority = params("ca");
        let key = KeyPair::generate().unwrap();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        fs::write(this.path("ca.pem"), authority.self_signed(&key).unwrap().pem()).unwrap();
        let issuer = Issuer::new(authority, key);
        for name in ["server", "client"] {
            let key = KeyPair::generate().unwrap();
            let signed = params(name).signed_by(&key, &issuer).unwrap();
            fs::write(this.path(&format!("{name}.pem")), signed.pem()).unwrap();
            fs::write(this.path(&format!("{name}.key")), key.serialize_pem()).unwrap();
        }
        this
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    pub(super) fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }
}

/// Listens on the socket `log`, and with TLS for clients with a certificate; writes to `out`.
fn rsyslog(pki: &Pki, address: LoopbackAddress) -> Process {
    let dir = pki.path("");
    let settings = format!(
        r#"global(workDirectory="{dir}" defaultNetstreamDriverCAFile="{dir}ca.pem"
  defaultNetstreamDriverCertFile="{dir}server.pem" defaultNetstreamDriverKeyFile="{dir}server.key")
module(load="imuxsock" SysSock.Use="off")
input(type="imuxsock" Socket="{dir}log")
module(load="imtcp" StreamDriver.Name="gtls" StreamDriver.Mode="1"
  StreamDriver.AuthMode="x509/certvalid")
input(type="imtcp" address="{address}" port="6514")
template(name="parts" type="string" string="%inputname%|%pri%|%programname%|%msg:1:10%|%msg%\n")
action(type="omfile" file="{dir}out" template="parts")
"#
    );
    fs::write(pki.path("rsyslog.conf"), settings).unwrap();
    let mut command = Command::new("/usr/sbin/rsyslogd");
    command.args(["-n", "-f", &pki.path("rsyslog.conf"), "-i", &pki.path("pid")]);
    Process::start("rsyslog", &mut command, pki.path("rsyslog.log").as_ref())
}

#[track_caller]
fn appears(parts: &[&str], text: impl Fn() -> String) {
    wait_until(&format!("{parts:?}"), LONG, || {
        let text = text();
        if parts.iter().all(|part| text.contains(part)) { Ok(()) } else { Err(text) }
    });
}

fn metrics(cluster: &Cluster) -> String {
    cluster.http("s1").get("/metrics").ok().text()
}

#[test]
fn rsyslog_reads_the_local_socket_and_gets_a_client_certificate() {
    let address = LoopbackAddress::next();
    let pki = Pki::new(&address.to_string());
    let foreign = Pki::new("other");
    let _rsyslog = rsyslog(&pki, address);
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let local = format!("unix:{}", pki.path("log"));
    cluster.server("s1", &["--audit-syslog", &local]);
    let http = cluster.http("s1");
    // With a row that has not been sent yet.
    http.json("POST", "/v1/tokens", &json!({ "name": "first", "role": "admin" })).ok();
    fs::remove_file(&files(&cluster, "s1")[0]).unwrap();
    http.json("POST", "/v1/tokens", &json!({ "name": "second", "role": "admin" })).ok();
    let tokens = ["\"token\":\"first\"", "{\"role\":\"admin\",\"token\":\"second\"}"];
    appears(&[tokens[0], tokens[1], "imuxsock|110|orch| {\"number\"|"], || pki.text("out"));
    assert!(cluster.log("s1").contains("was removed or replaced, and was restored"));
    verify(&cluster, "s1").ok();

    *cluster.arguments("s1").iter_mut().find(|word| **word == local).unwrap() =
        format!("tls://{}", address.port(6514));
    cluster.set_environment("s1", "ORCH_AUDIT_CA", Some(&pki.path("ca.pem")));
    cluster.restart("s1");
    cluster.orch(&["var", "put", "late", "x"]).ok();
    let asks = "it asks for a client certificate: set --audit-cert and --audit-key";
    appears(&[asks], || cluster.log("s1"));
    let waiting = "orch_audit_undelivered_rows{receiver=\"syslog\"}";
    let text = metrics(&cluster);
    assert!(text.contains(waiting) && !text.contains(&format!("{waiting} 0")), "{text}");

    let cert = foreign.path("client.pem");
    let key = foreign.path("client.key");
    cluster.arguments("s1").extend(["--audit-cert", &cert, "--audit-key", &key].map(str::to_owned));
    cluster.restart("s1");
    appears(&["check that it trusts the one of --audit-cert"], || cluster.log("s1"));
    // Without a restart, and no row was taken for delivered so far.
    fs::write(&key, pki.text("client.key")).unwrap();
    fs::write(&cert, pki.text("client.pem")).unwrap();
    appears(&["imtcp|110|orch|", "\"variable\":\"late\""], || pki.text("out"));
    let expiry = format!("{{kind=\"audit_cert\",name=\"CN=client\"}} {END}");
    let lost = "orch_audit_lost_rows_total{destination=\"syslog\"} 0";
    appears(&[&format!("{waiting} 0"), &expiry, lost, "kind=\"audit_ca\""], || metrics(&cluster));

    let dir = pki.path("unused");
    let other = pki.path("server.key");
    let receiver = format!("tls://{}", address.port(6514));
    let flags = ["--audit-syslog", &receiver, "--audit-cert", &cert];
    let check = |more: &[&str]| orch(&[&["server", "--data-dir", &dir], &flags[..], more].concat());
    check(&[]).code(2).says(&["--audit-key"]);
    check(&["--audit-key", &other]).code(2).says(&["--audit-key", "does not match"]);
}

#[test]
fn a_webhook_is_reached_through_the_proxy_of_the_environment() {
    let [proxy, webhook] = [0, 1].map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
    let accept = |listener: &TcpListener| {
        listener.set_nonblocking(true).unwrap();
        let accepted = || listener.accept().map_err(|error| error.to_string());
        let (stream, _) = wait_until("a connection", LONG, accepted);
        stream.set_read_timeout(Some(LONG)).unwrap();
        BufReader::new(stream)
    };
    // It leads to this host without being a loopback address, for which no proxy is used.
    let target = format!("0.0.0.0:{}", webhook.local_addr().unwrap().port());
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.add_server("s1", &["--audit-webhook", &format!("https://{target}/rows")]);
    let address = format!("http://{}", proxy.local_addr().unwrap());
    cluster.set_environment("s1", "HTTPS_PROXY", Some(&address));
    cluster.set_environment("s1", "NO_PROXY", Some("other.example"));
    cluster.start_member("s1");
    cluster.orch(&["var", "put", "a", "b"]).ok();
    let mut line = String::new();
    accept(&proxy).read_line(&mut line).unwrap();
    assert_eq!(line, format!("CONNECT {target} HTTP/1.1\r\n"));

    cluster.set_environment("s1", "NO_PROXY", Some("0.0.0.0"));
    cluster.set_environment("s1", "ORCH_TEST_AUDIT_FILE_BYTES", Some("1"));
    cluster.set_environment("s1", "ORCH_TEST_AUDIT_FILES_MAX", Some("1"));
    cluster.restart("s1");
    let mut first = [0];
    accept(&webhook).read_exact(&mut first).unwrap();
    assert_eq!(first, [0x16], "a TLS handshake");

    // It is down while rotation deletes what it has not got.
    drop(webhook);
    cluster.orch(&["var", "put", "a", "c"]).ok();
    appears(&["rows of the audit log were deleted before its webhook"], || cluster.log("s1"));
    let lost = "orch_audit_lost_rows_total{destination=\"webhook\"}";
    wait_until("the lost rows to be counted", LONG, || {
        let text = metrics(&cluster);
        if text.contains(lost) && !text.contains(&format!("{lost} 0")) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn each_certificate_has_a_metric_for_its_expiry() {
    let pki = Pki::new("web.example");
    let [cert, key, ca] = ["server.pem", "server.key", "ca.pem"].map(|name| pki.path(name));
    let zk = LoopbackAddress::next().port(2281).to_string();
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let web = ["--tls-cert", &cert, "--tls-key", &key, "--zk-tls-addr", &zk];
    let zk = ["--zk-tls-cert", &cert, "--zk-tls-key", &key, "--zk-tls-client-ca", &ca];
    cluster.server("s1", &[web, zk].concat());
    cluster.agent("n1", &["--runtime", "process"]);
    let http = cluster.http("s1");
    let host = pki.text("server.pem") + &pki.text("server.key");
    http.send("POST", "/v1/certificates", &[], host.into()).unwrap().ok();
    http.json("PUT", "/v1/issuers/cards", &json!({ "client_ca": pki.text("ca.pem") })).ok();
    // One that is cut off is the one that may expire.
    cluster.kill("n1");

    let expiry = |kind: &str, name: &str| -> Option<i64> {
        let series = format!(
            "orch_certificate_expiry_timestamp_seconds{{kind=\"{kind}\",name=\"{name}\"}} "
        );
        metrics(&cluster).lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
    };
    for (kind, name) in [
        ("tls_cert", "CN=server"),
        ("zk_tls_cert", "CN=server"),
        ("zk_tls_client_ca", "CN=ca"),
        ("host", "web.example"),
        ("issuer_ca", "cards: CN=ca"),
    ] {
        assert_eq!(expiry(kind, name), Some(END), "{kind}: {}", metrics(&cluster));
    }
    let now = jiff::Timestamp::now().as_second();
    let days = |kind, name| expiry(kind, name).map(|end| (end - now + 43_200) / 86_400);
    assert_eq!([days("server", "s1"), days("agent", "n1")], [Some(30); 2]);
    let authority = http.get("/v1/authorities").ok().value()["items"][0]["fingerprint"].take();
    assert!(days("authority", authority.as_str().unwrap()) > Some(365));
    http.send("POST", "/v1/nodes/n1/revoke", &[], Vec::new()).unwrap().ok();
    http.send("DELETE", "/v1/certificates/web.example", &[], Vec::new()).unwrap().ok();
    assert_eq!([expiry("agent", "n1"), expiry("host", "web.example")], [None; 2]);
}
