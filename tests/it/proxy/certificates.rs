//! Certificates of services: brought by an operator, or signed by an authority that speaks ACME.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use super::{browser, runtime, wait_for, web};
use crate::support::{Cluster, LONG, LoopbackAddress, Process, SHORT, wait_until};

/// A certificate for a host name with its key, which nobody trusts.
pub fn self_signed(host: &str) -> String {
    let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
    format!("{}{}", made.cert.pem(), made.signing_key.serialize_pem())
}

/// The issuer of the certificate that a proxy shows for a host name.
pub fn issuer(proxy: LoopbackAddress, host: &str) -> String {
    let connect = proxy.port(443).to_string();
    let arguments = ["s_client", "-connect", &connect, "-servername", host, "-showcerts"];
    let mut command = Command::new("openssl");
    let output = command.args(arguments).stdin(std::process::Stdio::null()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.lines().find_map(|line| line.strip_prefix("issuer=")).unwrap_or_default().to_owned()
}

#[test]
fn certificates_of_operators_are_checked_and_shared() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &[]);
    cluster.agent("n1", &["--runtime", "process"]);
    let proxies = ["p1", "p2"].map(|name| cluster.proxy(name, &[]));
    cluster.run(&web(1, 1, "expose: { http: { host: web.example } }"));
    let runtime = runtime();
    let client = browser(&cluster, &["web.example"], &proxies);
    wait_for(&runtime, &client, "https://web.example/", "version 1");
    let file = |name: &str, text: &str| {
        let path = cluster.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let own = self_signed("web.example");
    let other = self_signed("web.example");
    let halves = |pem: &str| {
        let at = pem.find("-----BEGIN PRIVATE").unwrap();
        (pem[..at].to_owned(), pem[at..].to_owned())
    };
    let (certificate, key) = halves(&own);
    let certificate = file("cert.pem", &certificate);
    let key = file("key.pem", &key);
    let stranger = file("other.pem", &halves(&other).1);
    let add = |files: &[&str]| cluster.orch(&[&["certificate", "add"], files].concat());
    add(&[&certificate]).code(4).says(&["no private key"]);
    add(&[&key]).code(4).says(&["no certificate"]);
    add(&[&certificate, &stranger]).code(4).says(&["does not belong"]);
    add(&[&certificate, &key, &stranger]).code(4).says(&["2 private keys"]);
    let locked = halves(&own).1.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
    add(&[&certificate, &file("locked.pem", &locked)]).code(4).says(&["is encrypted"]);
    cluster.orch(&["certificate", "ls"]).ok().says(&["no certificates"]);
    add(&[&certificate, &key]).ok().says(&["added a certificate for web.example"]);
    for proxy in proxies {
        wait_until("the new certificate", SHORT, || match issuer(proxy, "web.example") {
            issuer if issuer.contains("rcgen") => Ok(()),
            issuer => Err(issuer),
        });
    }
    // The key is in no snapshot.
    let snapshot = cluster.path().join("all.snap").display().to_string();
    cluster.orch(&["snapshot", "save", &snapshot]).ok();
    let pair = rcgen::KeyPair::from_pem(&fs::read_to_string(&key).unwrap()).unwrap();
    let der = pair.serialize_der();
    // It follows the version of the inner structure: an octet string of 48 bytes.
    let at = der.windows(5).position(|part| part == [2, 1, 1, 4, 48]).unwrap() + 5;
    let secret = &der[at..at + 32];
    assert!(!fs::read(&snapshot).unwrap().windows(32).any(|part| part == secret));
    cluster.orch(&["certificate", "rm", "web.example"]).ok();
    cluster.orch(&["certificate", "rm", "web.example"]).code(3);
    wait_for(&runtime, &client, "https://web.example/", "version 1");

    // A proxy that starts while no server answers shows what it showed before.
    add(&[&certificate, &key]).ok();
    let shows_own = || match issuer(proxies[0], "web.example") {
        issuer if issuer.contains("rcgen") => Ok(()),
        issuer => Err(issuer),
    };
    wait_until("the certificate once more", SHORT, shows_own);
    cluster.kill("s1");
    let directory = cluster.member("p1").data_dir.clone();
    wait_until("what it knows to be kept", SHORT, || {
        let size = |name| fs::metadata(directory.join(name)).map_or(0, |of| of.len());
        match ["certificates", "services"].map(size) {
            sizes if !sizes.contains(&0) => Ok(()),
            sizes => Err(format!("{sizes:?}")),
        }
    });
    cluster.kill("p1");
    cluster.start_member("p1");
    wait_until("the same certificate without a server", SHORT, shows_own);
}

/// Pebble, the authority for tests of ACME, with a name server for which every host is `proxy`.
pub struct Pebble {
    processes: Vec<Process>,
}

impl Pebble {
    pub fn start(
        directory: &std::path::Path,
        own: LoopbackAddress,
        proxy: LoopbackAddress,
    ) -> Self {
        Self::with_binding(directory, own, proxy, None)
    }

    /// With `hmac_key`, it requires the external account `kid-1`.
    pub fn with_binding(
        directory: &std::path::Path,
        own: LoopbackAddress,
        proxy: LoopbackAddress,
        hmac_key: Option<&str>,
    ) -> Self {
        let names = own.port(8053);
        let mut server = Command::new("pebble-challtestsrv");
        server.args(["-defaultIPv6", "", "-defaultIPv4", &proxy.to_string()]);
        server.args([
            "-dns01",
            &names.to_string(),
            "-http01",
            "",
            "-https01",
            "",
            "-tlsalpn01",
            "",
        ]);
        server.args(["-management", &own.port(8055).to_string()]);
        let server = Process::start("names", &mut server, &directory.join("names.log"));
        Self { processes: vec![server, Self::authority(directory, own, names, hmac_key)] }
    }

    /// Validates against another name server.
    pub fn with_name_server(
        directory: &std::path::Path,
        own: LoopbackAddress,
        names: SocketAddr,
    ) -> Self {
        Self { processes: vec![Self::authority(directory, own, names, None)] }
    }

    fn authority(
        directory: &std::path::Path,
        own: LoopbackAddress,
        names: SocketAddr,
        hmac_key: Option<&str>,
    ) -> Process {
        let write = |name: &str, text: &str| {
            let path = directory.join(name);
            fs::write(&path, text).unwrap();
            path.display().to_string()
        };
        let made = rcgen::generate_simple_self_signed([own.to_string()]).unwrap();
        let certificate = write("pebble.pem", &made.cert.pem());
        let key = write("pebble.key", &made.signing_key.serialize_pem());
        let config = serde_json::json!({ "pebble": {
            "listenAddress": own.port(14_000).to_string(),
            "managementListenAddress": own.port(15_000).to_string(),
            "certificate": certificate, "privateKey": key, "httpPort": 80, "tlsPort": 443,
            "ocspResponderURL": "", "externalAccountBindingRequired": hmac_key.is_some(),
            "externalAccountMACKeys": hmac_key.map(|key| serde_json::json!({ "kid-1": key })),
        }});
        let config = write("pebble.json", &config.to_string());
        let mut authority = Command::new("pebble");
        authority.args(["-config", &config, "-dnsserver", &names.to_string()]);
        authority.env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_WFE_NONCEREJECT", "0");
        Process::start("pebble", &mut authority, &directory.join("pebble.log"))
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        for process in &mut self.processes {
            process.kill();
            if std::thread::panicking() {
                process.show_log();
            }
        }
    }
}

#[test]
fn an_authority_signs_once_for_all_proxies() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let own = LoopbackAddress::next();
    let directory = format!("https://{}/dir", own.port(14_000));
    let root = cluster.path().join("pebble.pem").display().to_string();
    // Each order reads the file again, which the authority replaces when it starts.
    fs::write(&root, self_signed("other.example")).unwrap();
    let acme = [
        "--acme",
        "--acme-email",
        "ops@example.org",
        "--acme-directory",
        &directory,
        "--acme-ca",
        &root,
    ];
    cluster.server("s1", &acme);
    cluster.agent("n1", &["--runtime", "process"]);
    let proxies = ["p1", "p2"].map(|name| cluster.proxy(name, &[]));
    // The authority only ever asks the second one.
    let _pebble = Pebble::start(cluster.path(), own, proxies[1]);
    wait_until("the authority to listen", SHORT, || {
        let stream = std::net::TcpStream::connect(own.port(14_000));
        stream.map(drop).map_err(|error| error.to_string())
    });
    cluster.run(&web(1, 1, "expose: { http: { host: [web.example, \"*.more.example\"] } }"));
    wait_until("a certificate", LONG, || {
        let output = cluster.orch(&["certificate", "ls", "-o", "json"]).ok();
        let rows = output.json();
        let has = rows.as_array().is_some_and(|rows| {
            rows.iter().any(|row| row["origin"] == "acme" && row["valid_until"].is_string())
        });
        if has { Ok(()) } else { Err(format!("{output}\n{}", cluster.log("s1"))) }
    });
    for proxy in proxies {
        wait_until("its certificate", SHORT, || match issuer(proxy, "web.example") {
            issuer if issuer.contains("Pebble") => Ok(()),
            issuer => Err(issuer),
        });
        // A wildcard needs a DNS webhook: the cluster's own authority signs.
        assert!(issuer(proxy, "a.more.example").contains("orch authority"));
    }
}
