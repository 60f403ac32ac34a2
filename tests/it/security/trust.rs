//! Trust in servers and clients outside the cluster, with certificates that `openssl` makes.

use std::net::TcpStream;
use std::process::Command;

use orch::auth::identity::MemberIdentity;
use orch::model::access::MemberRole;

use crate::support::{Cluster, LONG, LoopbackAddress, Process, orch_with, wait_until};

#[test]
fn self_signed_certificates_are_trusted_as_themselves_and_for_their_names() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let directory = cluster.path().to_owned();
    let path = |name: &str| directory.join(name).display().to_string();
    let openssl = |arguments: String| {
        let mut command = Command::new("openssl");
        command.args(arguments.split_whitespace()).current_dir(&directory);
        command
    };
    let make = |name: &str, more: &str| {
        let request = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256";
        let files = format!("-out {name}.pem -keyout {name}.key");
        let made = openssl(format!("{request} {files} -subj /CN={name}{more}")).output().unwrap();
        assert!(made.status.success(), "{made:?}");
    };
    let serve = |name: &str| {
        let address = LoopbackAddress::next().port(9001);
        let more = match name {
            "member" => format!(
                "DNS:{} -addext basicConstraints=CA:FALSE -CA ca.pem -CAkey ca.key",
                MemberIdentity::role_name(MemberRole::Server)
            ),
            _ => format!("IP:{}", address.ip()),
        };
        make(name, &format!(" -addext subjectAltName={more}"));
        let mut command =
            openssl(format!("s_server -www -accept {address} -cert {name}.pem -key {name}.key"));
        let process = Process::start("openssl", &mut command, &directory.join("openssl.log"));
        wait_until("openssl to listen", LONG, || {
            TcpStream::connect(address).map(drop).map_err(|error| error.to_string())
        });
        (process, format!("https://{address}"))
    };
    make("ca", "");
    make("ann", "/O=ops");
    let (_own, own) = serve("own");
    let (_member, member) = serve("member");
    cluster.add_server("s1", &[]);
    cluster.set_environment("s1", "SSL_CERT_FILE", Some(&path("own.pem")));
    cluster.start_member("s1");
    cluster.wait_for_voters(1);

    // `s_server` answers with a page of HTML, which shows that the handshake has succeeded.
    let put = |url: &str, more: &[&str]| {
        let arguments = ["issuer", "put", "ci", "--audience", "orch", "--url", url];
        cluster.orch(&[&arguments[..], more].concat()).code(4)
    };
    put(&own, &[]).says(&["the answer is no"]);
    put(&member, &[]).says(&["is not trusted"]);
    put(&member, &["--ca", &path("ca.pem")]).says(&["is for other names"]);

    // Git gets its trust as S3 does.
    for (name, url, is_refused) in [("own", &own, false), ("member", &member, true)] {
        let output = cluster.orch(&["source", "put", name, "--git", &format!("{url}/shop.git")]);
        assert_eq!(output.to_string().contains("is not trusted"), is_refused, "{output}");
    }

    cluster.orch(&["issuer", "put", "corp", "--client-ca", &path("ca.pem")]).ok();
    cluster.orch(&["issuer", "put", "solo", "--client-ca", &path("ann.pem")]).ok();
    cluster.orch(&["role", "bind", "viewer", "group:solo/ops"]).ok();
    let address = cluster.api_address("s1");
    let trusted = cluster.login("s1").unwrap().0;
    let [certificate, key] = ["ann.pem", "ann.key"].map(path);
    let settings = [
        ("ORCH_ADDR", address.as_str()),
        ("ORCH_CACERT", trusted.to_str().unwrap()),
        ("ORCH_CLIENT_CERT", certificate.as_str()),
        ("ORCH_CLIENT_KEY", key.as_str()),
    ];
    orch_with(&settings, &["whoami"], b"").ok().says(&["user:solo/ann"]);
}
