//! DNS-01 by RFC 2136: BIND checks the updates, and Pebble validates against BIND.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::process::Command;

use tempfile::TempDir;

use super::acme::{expose, wait_for_rows};
use super::certificates::Pebble;
use crate::support::{Cluster, LoopbackAddress, Process, SHORT, wait_until};

const ZONE_HEAD: &str = "$TTL 60\n@ SOA ns ops 1 60 60 600 1\n@ NS ns\nns A 127.0.0.1\n";

/// BIND with a root zone of its own, so that it follows CNAME records and asks no other server.
struct Bind {
    address: SocketAddr,
    process: Process,
    /// Has the key in `acme.key`.
    directory: TempDir,
}

impl Bind {
    fn start() -> Self {
        // Debian's AppArmor profile keeps BIND out of other directories.
        let temporary = tempfile::tempdir_in("/var/cache/bind").expect("root, and Debian's bind9");
        let directory = temporary.path();
        // BIND only listens on the addresses that an interface has.
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let port = address.port();
        let key = Command::new("/usr/sbin/tsig-keygen").arg("acme_key").output().unwrap();
        fs::write(directory.join("acme.key"), key.stdout).unwrap();
        let files = directory.display();
        let mut config = format!(
            "include \"{files}/acme.key\"; controls {{}};\n\
             options {{ directory \"{files}\"; pid-file none; session-keyfile none; \
             dnssec-validation no; notify no; listen-on port {port} {{ 127.0.0.1; }}; \
             listen-on-v6 {{ none; }}; }};\n"
        );
        let policy = "update-policy { grant acme_key zonesub TXT; };";
        let corp = "* CNAME balancer.elsewhere.example.\n_acme-challenge TXT kept\n";
        let fixed = "_acme-challenge.alias CNAME alias.challenges.example.\n";
        for (zone, records, policy) in [
            (".", "", ""),
            ("corp.example", corp, policy),
            ("fixed.corp.example", fixed, ""),
            ("challenges.example", "", policy),
            ("other.example", "", policy),
        ] {
            fs::write(directory.join(format!("db{zone}")), format!("{ZONE_HEAD}{records}"))
                .unwrap();
            config += &format!("zone {zone} {{ type primary; file \"db{zone}\"; {policy} }};\n");
        }
        let path = directory.join("named.conf");
        fs::write(&path, config).unwrap();
        let mut command = Command::new("/usr/sbin/named");
        command.args(["-g", "-n", "1", "-c"]).arg(path);
        let process = Process::start("named", &mut command, &directory.join("named.log"));
        Self { address, process, directory: temporary }
    }

    fn wait_for_texts(&self, name: &str, expected: &str) {
        wait_until(&format!("the TXT records of {name}"), SHORT, || {
            let mut dig = Command::new("dig");
            dig.arg(format!("@{}", self.address.ip())).arg(format!("-p{}", self.address.port()));
            dig.args(["+tcp", "+short", name, "TXT"]);
            let output = dig.output().unwrap();
            let found = String::from_utf8_lossy(&output.stdout).trim().to_owned();
            if output.status.success() && found == expected { Ok(()) } else { Err(found) }
        });
    }
}

impl Drop for Bind {
    fn drop(&mut self) {
        self.process.kill();
        if std::thread::panicking() {
            self.process.show_log();
        }
    }
}

#[test]
fn names_in_listed_zones_are_validated_through_bind() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let own = LoopbackAddress::next();
    let bind = Bind::start();
    let key_file = bind.directory.path().join("acme.key");
    let names = bind.address;
    let _pebble = Pebble::with_name_server(cluster.path(), own, names);
    let flags = format!(
        "--acme --acme-directory https://{own}:14000/dir --acme-ca {files}/pebble.pem \
         --acme-dns-zone corp.example --acme-dns-server {names} \
         --acme-dns-key-file {key} --acme-dns-wait 1ms",
        files = cluster.path().display(),
        key = key_file.display()
    );
    cluster.server("s1", &flags.split(' ').collect::<Vec<_>>());
    bind.wait_for_texts("_acme-challenge.corp.example", "\"kept\"");
    wait_until("the authority to listen", SHORT, || {
        std::net::TcpStream::connect(own.port(14_000)).map_err(|error| error.to_string())
    });
    // A name with its wildcard, a name under a wildcard CNAME, and a CNAME to another zone.
    let good = "corp.example, \"*.corp.example\", a.b.corp.example, alias.fixed.corp.example";
    // A zone that the key can't change, and one that it can, but that is not listed.
    let bad = "no.fixed.corp.example, web.other.example, \"*.other.example\"";
    expose(&cluster, &format!("{good}, {bad}"));
    wait_for_rows(&cluster, "state", "valid valid valid valid failed failed skipped");
    cluster.orch(&["certificate", "ls"]).ok().says(&[
        "the update of _acme-challenge.no.fixed.corp.example. failed",
        "has not accepted web.other.example",
        "use DNS-01 with --acme-dns-zone",
    ]);
    bind.wait_for_texts("_acme-challenge.corp.example", "\"kept\"");
    bind.wait_for_texts("alias.challenges.example", "");
    assert!(!bind.process.log().contains("updating zone 'other.example"));
    let key = fs::read_to_string(key_file).unwrap();
    assert!(!cluster.log("s1").contains(key.split('"').nth(3).unwrap()));
}

#[test]
fn an_insecure_server_warns_that_it_orders_nothing() {
    let mut cluster = Cluster::empty();
    cluster.server("s1", &["--acme", "--acme-directory", "https://127.0.0.1:1/dir"]);
    assert!(cluster.log("s1").contains("--acme orders no certificates with --insecure"));
}
