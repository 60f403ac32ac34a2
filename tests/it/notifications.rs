//! Notifications reach webhooks, Debian's Alertmanager and aiosmtpd, also when servers fail.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::support::{Cluster, Http, LONG, LoopbackAddress, Output, Process, wait_until};

/// The paths and bodies of the requests so far. `/busy` answers 429, and `/opsgenie` needs a key.
#[derive(Clone, Default)]
pub(crate) struct Webhook(Arc<Mutex<Vec<(String, Value)>>>);

impl Webhook {
    pub(crate) fn start(address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).unwrap();
        let webhook = Self::default();
        let own = webhook.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                own.serve(&stream);
            }
        });
        webhook
    }

    fn serve(&self, mut stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        let lines = (&mut reader).lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: "))?;
        let mut body = vec![0; length.parse().ok()?];
        reader.read_exact(&mut body).ok()?;
        let path = head[0].split(' ').nth(1)?.to_owned();
        let status = match path.as_str() {
            "/busy" => "429 Busy\r\nretry-after: 300\r\ncontent-length: 0",
            "/opsgenie" if !head.iter().any(|line| line == "authorization: GenieKey hush-key") => {
                return None;
            }
            _ => "204 No Content",
        };
        self.0.lock().unwrap().push((path, serde_json::from_slice(&body).ok()?));
        write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\n\r\n").ok()
    }

    pub(crate) fn messages(&self, path: &str) -> Vec<Value> {
        let all = self.0.lock().unwrap();
        all.iter().filter(|(to, _)| to == path).map(|(_, body)| body.clone()).collect()
    }

    #[track_caller]
    fn wait_for(&self, path: &str, alert: &str, status: &str) -> Value {
        wait_until(&format!("{alert} {status} at {path}"), LONG, || {
            let all = self.messages(path);
            let mut named = all.iter().filter(|one| one["groupLabels"]["alertname"] == alert);
            named.find(|one| one["status"] == status).cloned().ok_or_else(|| format!("{all:?}"))
        })
    }
}

pub(crate) fn orch(cluster: &Cluster, line: &str) -> Output {
    cluster.orch(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
pub(crate) fn wait_for_text(part: &str, text: impl Fn() -> String) {
    wait_until(part, LONG, || {
        let text = text();
        if text.contains(part) { Ok(()) } else { Err(text) }
    });
}

fn start_alertmanager(cluster: &Cluster, address: SocketAddr) -> Process {
    let config = cluster.path().join("alertmanager.yaml");
    std::fs::write(&config, "route: { receiver: none }\nreceivers: [ { name: none } ]\n").unwrap();
    let mut command = Command::new("prometheus-alertmanager");
    command
        .arg(format!("--config.file={}", config.display()))
        .arg(format!("--storage.path={}", cluster.path().join("alertmanager").display()))
        .arg(format!("--web.listen-address={address}"))
        .arg("--cluster.listen-address=");
    Process::start("alertmanager", &mut command, &cluster.path().join("alertmanager.log"))
}

#[test]
fn all_receivers_get_an_alert_despite_an_outage_and_a_leader_kill() {
    let mut cluster = Cluster::empty();
    cluster.check_leaks_on_drop();
    let host = LoopbackAddress::next();
    let [up, down, stuck, manager, smtp] =
        [19001, 19002, 19003, 19093, 19025].map(|port| host.port(port));
    let webhook = Webhook::start(up);
    let _never_accepts = TcpListener::bind(stuck).unwrap();
    let _manager = start_alertmanager(&cluster, manager);
    let mut command = Command::new("/usr/bin/python3");
    command.args(["-u", "-m", "aiosmtpd", "-n", "-l"]).arg(smtp.to_string());
    let mail = Process::start("aiosmtpd", &mut command, &cluster.path().join("mail.log"));
    for server in ["s1", "s2", "s3"] {
        cluster.server(server, &["--node-timeout", "4s"]);
    }
    cluster.wait_for_voters(3);
    cluster.agent("n1", &["--runtime", "process"]);
    orch(&cluster, "alert silence NodeLost --for 2h --match instance=n1 --comment move").ok();
    cluster.kill("n1");
    // In a file, since other tests search the arguments of all processes for credentials.
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(secret.path(), format!("http://{down}/hush-url\n")).unwrap();
    for receiver in [
        format!("late --webhook @{}", secret.path().display()),
        format!("dead --webhook http://{stuck}"),
        format!("team --webhook http://{up}/team -p shop"),
        format!("other --webhook http://{up}/other --match severity=none"),
        format!("chat --slack http://{up}/chat"),
        format!("manager --alertmanager http://{manager} --match alertname=NodeLost"),
        format!("mail --email ops@example.com --smtp {smtp}"),
    ] {
        orch(&cluster, &format!("alert receiver put {receiver} --group-wait 0s")).ok();
    }
    orch(&cluster, &format!("alert receiver put beat --heartbeat http://{up}/beat")).ok();
    orch(&cluster, "secret rekey").ok();
    webhook.wait_for("/beat", "Watchdog", "firing");
    wait_for_text("1", || orch(&cluster, "alert silences -o json").json()[0]["firing"].to_string());
    let chat = || format!("{:?}", webhook.messages("/chat"));
    assert!(!chat().contains("NodeLost"));
    orch(&cluster, "alert unsilence 1").ok();

    // A new receiver gets what fires.
    orch(&cluster, &format!("alert receiver put ops --webhook http://{up}/ops --group-wait 0s"))
        .ok();
    let message = webhook.wait_for("/ops", "NodeLost", "firing");
    assert_eq!([&message["version"], &message["alerts"][0]["labels"]["instance"]], ["4", "n1"]);
    let active = || {
        let reply = Http::new(manager).try_get("/api/v2/alerts");
        reply.map(|reply| format!("active: {}", reply.text())).unwrap_or_default()
    };
    wait_for_text("NodeLost", active);
    wait_for_text("[FIRING:1] NodeLost", chat);
    wait_for_text("Subject: [FIRING:1] NodeLost", || mail.log());
    wait_for_text("receiver late is failing", || orch(&cluster, "status").stdout);
    let shown = orch(&cluster, "alert receiver status late").ok().says(&["refused"]);
    assert!(!shown.stdout.contains("hush-"));

    cluster.start_member("n1");
    webhook.wait_for("/ops", "NodeLost", "resolved");
    let leader = cluster.leader();
    cluster.kill(&leader);
    let late = Webhook::start(down);
    late.wait_for("/hush-url", "NodeLost", "firing");
    late.wait_for("/hush-url", "NodeLost", "resolved");
    wait_for_text("active: []", active);
    assert!(webhook.messages("/team").is_empty() && webhook.messages("/other").is_empty());
}

#[test]
fn a_cluster_without_a_leader_reports_it() {
    let mut cluster = Cluster::secure(2);
    let address = LoopbackAddress::next().port(19001);
    let put = format!("alert receiver put ops --webhook http://{address}/ops --group-wait 0s");
    orch(&cluster, &put).ok();
    orch(&cluster, "alert receiver test ops").code(1).says(&["refused"]);
    let webhook = Webhook::start(address);
    let snapshot = cluster.path().join("saved.snap").display().to_string();
    cluster.orch(&["snapshot", "save", &snapshot]).ok();
    orch(&cluster, "alert receiver rm ops").ok();
    cluster.orch(&["snapshot", "restore", &snapshot, "--yes"]).ok();
    orch(&cluster, "alert receiver test ops").ok();
    webhook.wait_for("/ops", "TestAlert", "firing");

    orch(&cluster, "project create shop").ok();
    let token = orch(&cluster, "token create ci --role developer --project shop").ok().stdout;
    let team = cluster.http("s1").with_token(Some(token.trim()));
    let destination = serde_json::json!({ "type": "webhook", "url": format!("http://{address}") });
    let refused =
        team.json("PUT", "/v1/receivers/own", &serde_json::json!({ "destination": destination }));
    assert!(refused.status == 403 && refused.text().contains("loopback"), "{}", refused.text());
    assert!(!team.get("/v1/receivers").ok().text().contains("ops"));

    assert!(!format!("{:?}", webhook.messages("/ops")).contains("NoLeader"));
    cluster.kill("s2");
    assert_eq!(webhook.wait_for("/ops", "NoLeader", "firing")["commonLabels"]["server"], "s1");
    cluster.start_member("s2");
    webhook.wait_for("/ops", "NoLeader", "resolved");
}

/// A mail server that has no mailbox `gone`.
const MAIL_SERVER: &str = "
import sys, time
from aiosmtpd.controller import Controller
class Handler:
    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.startswith('gone'): return '550 no such user'
        envelope.rcpt_tos.append(address)
        return '250 OK'
    async def handle_DATA(self, server, session, envelope):
        print('from', session.host_name, 'to', *envelope.rcpt_tos, envelope.content.decode())
        return '250 OK'
Controller(Handler(), hostname=sys.argv[1], port=19025).start()
time.sleep(600)
";
const RULES: &str = r#"
groups:
- name: g
  interval: 1s
  rules:
  - { alert: Queue, expr: time(), labels: { severity: critical }, annotations: { summary: '"{{ $value }}"' } }
"#;

/// The templates of the manual, in order.
fn manual_templates() -> Vec<&'static str> {
    let blocks = include_str!("../../src/manual/alerts.md").split("```text\n").skip(1);
    blocks.filter_map(|block| block.split("```").next()).collect()
}

#[test]
fn people_are_paged_with_current_values_and_one_bad_recipient_stops_no_other() {
    let cluster = Cluster::start(1);
    let host = LoopbackAddress::next();
    cluster.check_leaks_on_drop();
    let hook = host.port(19001);
    let webhook = Webhook::start(host.port(19001));
    let mut command = Command::new("/usr/bin/python3");
    command.args(["-u", "-c", MAIL_SERVER]).arg(host.to_string());
    let mail = Process::start("aiosmtpd", &mut command, &cluster.path().join("mail.log"));
    let files = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(files.path().join(name), text).unwrap();
        files.path().join(name).display().to_string()
    };
    let key = file("key", "hush-key");
    let header = file("header", "Authorization: GenieKey hush-key");
    let [opsgenie, teams] = [0, 1].map(|at| file(&at.to_string(), manual_templates()[at]));
    let unescaped = file("unescaped", r#"{ "text": "{{ .Text }}" }"#);
    let put = |flags: &str| orch(&cluster, &format!("alert receiver put {flags} --group-wait 0s"));
    put(&format!("bad --webhook http://{hook} --template {unescaped}")).says(&["toJson"]);
    for flags in [
        format!(
            "pager --pagerduty @{key} --pagerduty-url http://{hook}/pager --match severity=~page|critical"
        ),
        format!(
            "none --webhook http://{hook}/none --match severity!=critical --match alertname=Queue"
        ),
        format!(
            "genie --webhook http://{hook}/opsgenie --header @{header} --template {opsgenie} --resolve-url http://{hook}/{{{{.GroupID}}}}/close"
        ),
        format!(
            "teams --webhook http://{hook}/teams --template {teams} --console-url https://orch.example/"
        ),
        format!("again --webhook http://{hook}/again --repeat-interval 1s"),
        format!("busy --webhook http://{hook}/busy"),
        format!(
            "mail --email a@example.com --email gone@example.com --email b@example.com --smtp {}",
            host.port(19025)
        ),
    ] {
        put(&flags).ok();
    }
    let advice = ["warning", "use 'severity=~page|critical'"];
    put(&format!("typo --webhook http://{hook}/typo --match severity=page|critical"))
        .ok()
        .says(&advice);
    for line in
        ["status", "alert receiver ls", "alert receiver status typo", "alert receiver test typo"]
    {
        orch(&cluster, line).says(&advice);
    }
    assert!(!orch(&cluster, "alert receiver status pager").ok().stderr.contains("warning"));
    orch(&cluster, "alert receiver rm typo").ok();
    orch(&cluster, "alert silence Other --match instance!=n* --for 1h --at 03:40")
        .ok()
        .says(&["'instance!~n.*'"]);
    orch(&cluster, "alert silence --match instance=n1 --for 1h --at 02:40")
        .ok()
        .says(&["T02:40:00"]);
    orch(&cluster, "alert silence --match instance!=n1 --for 1h")
        .says(&["could match every alert"]);
    orch(&cluster, &format!("alert put {}", file("rules.yaml", RULES))).ok();
    let nth = |path: &str, at: usize| {
        wait_until(path, LONG, || webhook.messages(path).get(at).cloned().ok_or_else(String::new))
    };

    let trigger = nth("/pager", 0);
    assert_eq!(
        [&trigger["routing_key"], &trigger["event_action"], &trigger["payload"]["severity"]],
        ["hush-key", "trigger", "critical"]
    );
    assert_eq!(
        trigger["client_url"],
        format!("http://{}/ui/alerts", cluster.api_address("s1").trim_start_matches("http://"))
    );
    let alias = nth("/opsgenie", 0)["alias"].as_str().unwrap().to_owned();
    assert!(nth("/teams", 0).to_string().contains(r#""https://orch.example/ui/alerts""#));
    wait_for_text("to a@example.com b@example.com", || mail.log());
    assert!(!mail.log().contains("from [127.0.0.1]"), "{}", mail.log());
    wait_for_text("550 for gone@example.com", || orch(&cluster, "status").stdout);
    wait_for_text("429; retrying after 5m", || orch(&cluster, "status").stdout);
    let summary = |at: usize| nth("/again", at)["commonAnnotations"]["summary"].clone();
    assert_ne!(summary(0), summary(3));

    put(&format!(
        "pager --pagerduty @{key} --pagerduty-url http://{hook}/pager --group-by severity"
    ))
    .says(&["would never be resolved"]);
    orch(&cluster, "alert rm rules").ok();
    let resolve = nth("/pager", 1);
    assert_eq!(
        [&resolve["event_action"], &resolve["dedup_key"]],
        [&"resolve".into(), &trigger["dedup_key"]]
    );
    nth(&format!("/{alias}/close"), 0);
    assert_eq!([webhook.messages("/busy").len(), webhook.messages("/none").len()], [1, 0]);
}
