//! Rules and settings that need a cluster; `network/proxy/tests` has the others.

use std::process::Command;

use super::certificates::{issuer, self_signed};
use super::{browser, runtime, web};
use crate::support::{Cluster, LONG, wait_until};

fn htpasswd(password: &str) -> String {
    let output = Command::new("htpasswd").args(["-nbB", "ann", password]).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn passwords_follow_their_secret_and_outlive_the_servers() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &[]);
    cluster.agent("n1", &["--runtime", "process"]);
    let proxy = cluster
        .proxy("p1", &["--proxy-default-certificate", "default.example", "--proxy-access-log"]);
    let file = |name: &str, text: &str| {
        let path = cluster.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let put = |text: &str| cluster.orch(&["secret", "put", "admins", &file("admins", text)]);
    let job =
        web(1, 1, "expose: { http: { host: web.example, auth: { basic: { secret: admins } } } }");
    put("ann:first").ok();
    cluster.orch(&["run", &file("web.yaml", &job)]).code(4).says(&["line 1 has no hash"]);
    put(&htpasswd("first")).ok();
    cluster.run(&job);
    let (runtime, client) = (runtime(), browser(&cluster, &["web.example"], &[proxy]));
    let expect = |password: &str, status: u16| {
        wait_until("the status", LONG, || {
            let request = client.get("https://web.example/").basic_auth("ann", Some(password));
            match runtime.block_on(async { request.send().await }) {
                Ok(response) if response.status() == status => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    };
    expect("first", 200);
    expect("second", 401);
    put("ann:second").code(4).says(&["the password file of job"]);
    put(&htpasswd("second")).ok();
    expect("second", 200);
    expect("first", 401);
    wait_until("the refusal in the log", LONG, || {
        let log = cluster.orch(&["logs", "--proxy", "web", "--where", "status=401"]).stdout;
        if log.contains("needs a valid user") { Ok(()) } else { Err(log) }
    });

    cluster.orch(&["certificate", "add", &file("own.pem", &self_signed("default.example"))]).ok();
    wait_until("the default certificate", LONG, || {
        let issuer = issuer(proxy, "unknown.example");
        if issuer.contains("rcgen") { Ok(()) } else { Err(issuer) }
    });
    cluster.kill("s1");
    cluster.stop("p1");
    cluster.start_member("p1");
    expect("second", 200);
    expect("first", 401);
}
