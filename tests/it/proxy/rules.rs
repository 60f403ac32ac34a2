//! Rules and settings that need a cluster; `network/proxy/tests` has the others.

use std::io::Write as _;
use std::net::TcpStream;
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
    let trusting = cluster.proxy("trusting", &["--trusted-proxy=127.0.0.0/8"]);
    let stating = cluster.proxy("stating", &["--trusted-proxy=127.0.0.0/8", "--proxy-protocol"]);
    let file = |name: &str, text: &str| {
        let path = cluster.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let put = |text: &str| cluster.orch(&["secret", "put", "admins", &file("admins", text)]);
    let job =
        web(1, 1, "expose: { http: { host: web.example, auth: { basic: { secret: admins } } } }");
    let doubtful = "expose: { http: { host: a, port: 81, redirect_to_https: false, \
                    headers: { request: { Host: $host } }, auth: { forward: 'http://sso.default.orch' } } }";
    cluster
        .orch(&["plan", &file("web.yaml", &web(1, 1, doubtful))])
        .says(&["no $variables", "until job sso"]);
    let unstated = web(1, 1, &doubtful.replace("redirect_to_https: false, ", ""));
    cluster.orch(&["run", &file("web.yaml", &unstated)]).code(4).says(&["has no TLS"]);
    cluster.orch(&["plan", &file("web.yaml", &job)]).says(&["secret admins"]);
    put("ann:first").ok();
    cluster.orch(&["run", &file("web.yaml", &job)]).code(4).says(&["line 1 has no hash"]);
    put(&htpasswd("first")).ok();
    cluster.run(&job);
    let runtime = runtime();
    let client = browser(&cluster, &["web.example"], &[proxy]);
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
    // No password is asked for in clear text, and a balancer that has ended TLS gets no loop.
    let plain = |name: &str, value: &str| {
        let request = client.get("http://web.example/").header(name, value);
        runtime.block_on(async { request.send().await }).unwrap()
    };
    for (name, value, status) in [
        ("x-forwarded-proto", "http", 301),
        ("x-forwarded-proto", "https", 401),
        ("forwarded", "for=192.0.2.1;proto=http, for=192.0.2.2;proto=https", 301),
        ("forwarded", "for=192.0.2.1;proto=https", 401),
        ("x-forwarded-for", "192.0.2.1", 301),
    ] {
        assert_eq!(plain(name, value).status(), status, "{name}: {value}");
    }
    let of_browser = client.get("http://web.example/").header("upgrade-insecure-requests", "1");
    let of_browser = of_browser.header("x-forwarded-for", "192.0.2.1");
    assert_eq!(runtime.block_on(async { of_browser.send().await }).unwrap().status(), 301);
    // Behind one that adds no header, a browser shows its TLS by returning a secure cookie.
    let redirect = plain("cookie", "other=1");
    let cookie = redirect.headers()["set-cookie"].to_str().unwrap();
    assert!(redirect.status() == 301 && cookie.ends_with("; Secure"), "{redirect:?}");
    assert_eq!(redirect.headers()["cache-control"], "no-store");
    assert_eq!(plain("cookie", cookie.split(';').next().unwrap()).status(), 401);
    // Such a balancer turns each redirect into plain HTTP again. Others get through it as well.
    let mut url = "https://web.example/?b=c".to_owned();
    let mut locations = Vec::new();
    let last = loop {
        let request = client.get(url.replace("https:", "http:")).basic_auth("ann", Some("first"));
        let request = request.header("x-forwarded-for", "192.0.2.1");
        let response = runtime.block_on(async { request.send().await }).unwrap();
        let Some(location) = response.headers().get("location") else { break response };
        url = location.to_str().unwrap().to_owned();
        locations.push(url.clone());
        assert!(locations.len() < 5, "a loop: {locations:?}");
    };
    assert_eq!((last.status().as_u16(), &*locations[0]), (200, "https://web.example/?b=c"));
    // A direct client arrives with TLS, so its URL never changes.
    for _ in 0..4 {
        let get = |url| runtime.block_on(async { client.get(url).send().await }).unwrap();
        let url = "https://web.example/?direct";
        assert_eq!(get("http://web.example/?direct").headers()["location"], url);
        assert_eq!(get(url).status(), 401);
    }
    // Any client gets through a balancer that is trusted, or states that it has got HTTPS.
    for (proxy, header, status) in [
        (trusting, "", "401"),
        (stating, "PROXY TCP4 192.0.2.1 192.0.2.2 5000 443\r\n", "401"),
        (stating, "PROXY TCP4 192.0.2.1 192.0.2.2 5000 80\r\n", "301"),
    ] {
        wait_until(&format!("{status} after {header:?}"), LONG, || {
            let mut stream = TcpStream::connect(proxy.port(80)).map_err(|why| why.to_string())?;
            let headers = "Host: web.example\r\nX-Forwarded-For: 10.0.0.1";
            write!(stream, "{header}GET / HTTP/1.0\r\n{headers}\r\n\r\n").unwrap();
            let response = std::io::read_to_string(stream).unwrap();
            if response.split(' ').nth(1) == Some(status) { Ok(()) } else { Err(response) }
        });
    }
    put("ann:second").code(4).says(&["the password file of job"]);
    put(&htpasswd("second")).ok();
    expect("second", 200);
    expect("first", 401);
    // A rollback undoes the last change of rules, and no more.
    for rules in ["compress: true, auth:", "allow: 192.0.2.1, auth:"] {
        cluster.run(&job.replace("auth:", rules));
    }
    expect("second", 403);
    cluster.orch(&["rollback", "web"]).ok();
    cluster.orch(&["status", "web"]).ok().says(&["with auth, compress"]);
    expect("second", 200);
    wait_until("the refusal in the log", LONG, || {
        let log = cluster.orch(&["logs", "--proxy", "web", "--where", "status=401"]).stdout;
        if log.contains("needs a valid user") { Ok(()) } else { Err(log) }
    });

    cluster.orch(&["certificate", "add", &file("own.pem", &self_signed("default.example"))]).ok();
    wait_until("the default certificate", LONG, || {
        let issuer = issuer(proxy, "unknown.example");
        if issuer.contains("rcgen") { Ok(()) } else { Err(issuer) }
    });
    cluster.stop("p1");
    cluster.kill("s1");
    cluster.start_member("p1");
    expect("second", 200);
    expect("first", 401);
}
