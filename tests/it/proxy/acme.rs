//! ACME under faults, with external account binding, and for wildcards.

use std::fs;
use std::sync::mpsc;

use http::{HeaderMap, Uri};
use serde_json::{Value, json};

use super::acme_mock::MockAuthority;
use super::certificates::Pebble;
use super::{runtime, web};
use crate::support::{Cluster, Http, LoopbackAddress, SHORT, wait_until};

pub(super) fn expose(cluster: &Cluster, hosts: &str) {
    cluster.submit(&web(1, 1, &format!("expose: {{ http: {{ host: [{hosts}] }} }}")));
}

/// Waits until the rows of `orch certificate ls` have these values in a field.
pub(super) fn wait_for_rows(cluster: &Cluster, field: &str, expected: &str) {
    wait_until(expected, SHORT, || {
        let rows = cluster.api().read("/v1/certificates")?["items"].take();
        let found: Vec<_> =
            rows.as_array().unwrap().iter().filter_map(|row| row[field].as_str()).collect();
        if found.join(" ") == expected { Ok(()) } else { Err(rows.to_string()) }
    });
}

fn wait_for_signed(authority: &MockAuthority, count: usize) {
    wait_until(&format!("{count} signed certificates"), SHORT, || match authority.signed() {
        signed if signed == count => Ok(()),
        signed => Err(signed.to_string()),
    });
}

#[test]
fn orders_recover_from_faults_of_the_authority() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let root = cluster.path().join("authority.pem");
    let authority = MockAuthority::start(&root);
    let directory = authority.directory("staging");
    let root = root.display().to_string();
    cluster.server("s1", &["--acme", "--acme-directory", &directory, "--acme-ca", &root]);
    faults_are_reported_and_delay_no_other_name(&cluster, &authority);
    orders_continue_after_a_crash(&mut cluster, &authority);
    renewal_survives_a_lost_account_and_a_refused_replacement(&mut cluster, &authority);
    staging_certificates_are_replaced(&mut cluster, &authority);
}

/// For the 429, see <https://github.com/cert-manager/cert-manager/issues/5867>.
fn faults_are_reported_and_delay_no_other_name(cluster: &Cluster, authority: &MockAuthority) {
    authority.state().is_faulty = true;
    expose(cluster, "late.example, limited.example, slow.example, zebra.example, 10.1.2.3");
    wait_for_rows(cluster, "state", "valid failed failed skipped waiting");
    wait_for_signed(authority, 3);
    cluster.orch(&["certificate", "ls"]).ok().says(&["staging", "502 Bad Gateway", "again in 2d"]);
    cluster.orch(&["status"]).ok().says(&["orch certificate retry 'limited.example'"]);
    let metrics = cluster.http("s1").get("/metrics").ok().text();
    assert!(metrics.contains("orch_acme_failed_attempts{host=\"limited.example\"} 1"), "{metrics}");
    cluster.orch(&["certificate", "retry", "zebra.example"]).code(3);
    cluster.orch(&["certificate", "retry", "10.1.2.3"]).code(4).says(&["IP addresses"]);
}

fn orders_continue_after_a_crash(cluster: &mut Cluster, authority: &MockAuthority) {
    cluster.kill("s1");
    authority.state().is_faulty = false;
    cluster.start_member("s1");
    cluster.orch(&["certificate", "retry"]).ok().says(&["retrying", "limited.example"]);
    wait_for_rows(cluster, "state", "valid valid valid valid skipped");
    let state = authority.state();
    assert_eq!((state.orders.len(), state.accounts), (4, 1));
}

/// For `replaces`, see <https://github.com/cert-manager/cert-manager/pull/9075>.
fn renewal_survives_a_lost_account_and_a_refused_replacement(
    cluster: &mut Cluster,
    authority: &MockAuthority,
) {
    cluster.kill("s1");
    authority.state().suggests_renewal = true;
    authority.state().is_account_lost = true;
    cluster.start_member("s1");
    wait_for_signed(authority, 8);
    wait_for_rows(cluster, "state", "valid valid valid valid skipped");
    let state = authority.state();
    assert_eq!((state.replacements, state.accounts), (4, 2));
}

/// See <https://github.com/traefik/traefik/issues/4216>.
fn staging_certificates_are_replaced(cluster: &mut Cluster, authority: &MockAuthority) {
    cluster.kill("s1");
    authority.state().suggests_renewal = false;
    for argument in cluster.arguments("s1") {
        *argument = argument.replace("/staging/", "/live/");
    }
    cluster.start_member("s1");
    wait_for_rows(cluster, "issuer", "live live live live");
    assert_eq!(authority.signed(), 12);
    assert_eq!(authority.state().replacements, 4);
}

#[test]
fn a_bound_account_orders_a_wildcard_through_the_dns_webhook() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let own = LoopbackAddress::next();
    let key = "abcd".repeat(16);
    let _pebble = Pebble::with_binding(cluster.path(), own, own, Some(key.as_str()));
    let (sender, calls) = mpsc::channel();
    let webhook = move |uri: Uri, headers: HeaderMap, axum::Json(body): axum::Json<Value>| {
        let record = json!({ "host": body["fqdn"], "value": body["value"] });
        let path = if uri.path().ends_with("present") { "/set-txt" } else { "/clear-txt" };
        // The client blocks, so it can't run on the runtime's thread.
        let call = move || Http::new(own.port(8055)).json("POST", path, &record).status;
        assert_eq!(std::thread::spawn(call).join().unwrap(), 200);
        sender.send(format!("{uri} {}", headers["authorization"].to_str().unwrap())).unwrap();
        std::future::ready(())
    };
    let runtime = runtime();
    let router: axum::Router = axum::Router::new().fallback(webhook);
    let listener = runtime.block_on(tokio::net::TcpListener::bind(own.port(9090))).unwrap();
    runtime.spawn(async move { axum::serve(listener, router).await });
    fs::write(cluster.path().join("eab"), &key).unwrap();
    fs::write(cluster.path().join("dns-auth"), "a:b\n").unwrap();
    let flags = format!(
        "--acme --acme-directory https://{own}:14000/dir --acme-ca {files}/pebble.pem \
         --acme-eab-id kid-1 --acme-eab-key-file {files}/eab --acme-dns-wait 1ms \
         --acme-dns-webhook http://{own}:9090/dns --acme-dns-auth-file {files}/dns-auth \
         --acme-dns-zone corp.example",
        files = cluster.path().display()
    );
    cluster.server("s1", &flags.split(' ').collect::<Vec<_>>());
    for port in [14_000, 8055] {
        wait_until("the authority to listen", SHORT, || {
            std::net::TcpStream::connect(own.port(port)).map_err(|error| error.to_string())
        });
    }
    // No proxy runs, so the challenge over HTTP fails.
    expose(&cluster, "\"*.shop.example\", web.example");
    wait_for_rows(&cluster, "state", "valid failed");
    cluster.orch(&["certificate", "ls"]).ok().says(&["Pebble", "has not accepted web.example"]);
    // The failure goes with its name, the wildcard serves one new name, and the other is listed.
    expose(&cluster, "\"*.shop.example\", www.shop.example, wiki.corp.example");
    wait_for_rows(&cluster, "state", "valid valid");
    let calls: Vec<String> = calls.try_iter().collect();
    assert_eq!(calls, ["/dns/present Basic YTpi", "/dns/cleanup Basic YTpi"].repeat(2));
}
