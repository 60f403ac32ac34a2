//! `expose`: how ports are reached through proxies.

use super::{one, problems};
use crate::Format;
use crate::model::expose::{Balance, Mode, ServicePort};

const WEB: &str = "job: web\nreplicas: 1\nimage: a:1\nports: { http: 80, db: 5432, dns: 53/udp }\n";

fn wrong(expose: &str) -> Vec<String> {
    problems(&format!("{WEB}expose: {expose}\n"), Format::Yaml)
}

#[test]
fn a_host_or_a_path_means_http_and_a_port_tcp() {
    let job = one(&format!(
        "{WEB}expose:\n  http: {{ host: Shop.example, path: /cart/, balance: least-requests }}\n  \
         db: {{ port: 5432 }}\n"
    ));
    let (http, db) = (&job.expose[&"http".parse().unwrap()], &job.expose[&"db".parse().unwrap()]);
    assert_eq!((http.mode, http.port, http.balance), (Mode::Http, None, Balance::LeastRequests));
    assert_eq!(http.route_keys().next().unwrap().to_string(), "shop.example/cart");
    assert_eq!((db.mode, db.port), (Mode::Tcp, Some(ServicePort::Fixed(5432))));
    let job = one(&format!("{WEB}expose: {{ db: {{}}, http: {{ mode: http, port: auto }} }}\n"));
    assert!(job.expose.values().all(|one| one.port == Some(ServicePort::Chosen(0))));
}

#[test]
fn what_proxies_cannot_do_is_named_with_its_place() {
    for (expose, message) in [
        ("[80]", "expose: is a list; use a map from a port's name"),
        ("{ web: { port: 1 } }", "expose.web: the job has no port web; ports has http, db, dns"),
        ("{ dns: { port: 53 } }", "expose.dns: is a UDP port"),
        ("{ db: { port: 443 } }", "expose.db.port: port 443 of the proxies is for all services"),
        ("{ db: { port: x } }", "use a number from 1 to 65535, or auto"),
        ("{ db: { sticky: true } }", "expose.db.sticky: applies to HTTP only"),
        ("{ http: { host: a b } }", "\"a b\" is not a host name"),
        ("{ http: { host: a, path: x } }", "\"x\" is not a path"),
        ("{ http: { host: a, balance: random } }", "unknown value \"random\""),
        ("{ http: { host: a }, db: { host: a } }", "expose.http has a/ already"),
        ("{ http: { mode: http, port: 1, redirect_to_https: true } }", "needs a host"),
        ("{ http: { hots: a } }", "did you mean \"host\"?"),
    ] {
        let found = wrong(expose);
        assert!(found.iter().any(|problem| problem.contains(message)), "{expose}: {found:#?}");
    }
    let batch = "job: a\nimage: a:1\nports: { p: 1 }\nexpose: { p: { port: 1 } }\n";
    assert!(problems(batch, Format::Yaml)[0].contains("does not apply to batch jobs"));
}

#[test]
fn only_canaries_have_a_share_of_the_traffic() {
    let share = |update: &str| one(&format!("{WEB}update: {update}\n")).update.traffic;
    assert_eq!(share("{ canary: 1, traffic: 5% }"), Some(50));
    assert_eq!(share("{ canary: 1, traffic: 0.5 % }"), Some(5));
    for update in ["{ traffic: 5% }", "{ canary: 1, traffic: 5 }", "{ canary: 1, traffic: 101% }"] {
        let found = problems(&format!("{WEB}update: {update}\n"), Format::Yaml);
        assert!(found[0].contains("update.traffic"), "{found:?}");
    }
}
