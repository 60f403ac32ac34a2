//! The command line against clusters with certificates, as administrators use it.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use serde_json::json;

use crate::support::{
    Cluster, LONG, LoopbackAddress, Output, SHORT, command, orch_with, wait_until,
};

/// Arguments of a process on a host, with variables.
type Variables<'v> = [(&'v str, &'v str)];

/// A process whose output is a terminal.
struct OnTerminal {
    child: Child,
    shown: Arc<Mutex<String>>,
    reader: Option<JoinHandle<()>>,
}

impl OnTerminal {
    fn start(variables: &Variables<'_>, arguments: &[&str]) -> Self {
        let near = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&near).unwrap();
        unlockpt(&near).unwrap();
        let name = ptsname(&near, Vec::new()).unwrap();
        let far = File::options().read(true).write(true).open(name.to_str().unwrap()).unwrap();
        let child = command(variables, arguments)
            .stdin(Stdio::null())
            .stdout(far.try_clone().unwrap())
            .stderr(far)
            .spawn()
            .unwrap();
        let shown = Arc::new(Mutex::new(String::new()));
        let to = shown.clone();
        let reader = std::thread::spawn(move || {
            let mut near = File::from(near);
            let mut bytes = [0; 4096];
            while let Ok(read @ 1..) = near.read(&mut bytes) {
                to.lock().unwrap().push_str(&String::from_utf8_lossy(&bytes[..read]));
            }
        });
        Self { child, shown, reader: Some(reader) }
    }

    /// Everything that it has shown when it has ended.
    fn all(mut self) -> String {
        assert!(self.child.wait().unwrap().success(), "{:?}", self.shown.lock().unwrap());
        self.reader.take().unwrap().join().unwrap();
        self.shown.lock().unwrap().clone()
    }

    /// Everything that it has shown once that includes `text`.
    #[track_caller]
    fn shows(&self, text: &str) -> String {
        wait_until(&format!("{text:?} on the terminal"), LONG, || {
            let shown = self.shown.lock().unwrap();
            if shown.contains(text) { Ok(shown.clone()) } else { Err(format!("{shown:?}")) }
        })
    }
}

impl Drop for OnTerminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The command line as root on the host of server `s1`, without any other setting.
fn as_root(cluster: &Cluster, arguments: &[&str]) -> Output {
    let dir = cluster.member("s1").data_dir.display().to_string();
    orch_with(&[("ORCH_DATA_DIR", &dir)], arguments, b"")
}

/// The command line on another host: with its address, a copy of `ca.pem` and a token.
pub(super) fn from_afar(cluster: &Cluster, token: &str, arguments: &[&str]) -> Output {
    let (authorities, _) = cluster.login("s1").unwrap();
    let address = format!("https://{}", cluster.api_address("s1"));
    let authorities = authorities.display().to_string();
    let variables =
        [("ORCH_ADDR", address.as_str()), ("ORCH_CACERT", &authorities), ("ORCH_TOKEN", token)];
    orch_with(&variables, arguments, b"")
}

#[test]
fn a_server_s_host_needs_no_setting_and_others_learn_what_is_missing() {
    let cluster = Cluster::secure(1);
    as_root(&cluster, &["whoami"]).ok().says(&["admin-s1: admin in the whole cluster"]);
    as_root(&cluster, &["server", "ls"]).ok().says(&["s1", "leader"]);

    let (authorities, token) = cluster.login("s1").unwrap();
    let authorities = authorities.display().to_string();
    let address = cluster.api_address("s1");
    let ask = |variables: &Variables<'_>| orch_with(variables, &["status"], b"");
    // An authority makes an address without a scheme a secure one.
    ask(&[("ORCH_ADDR", &address), ("ORCH_CACERT", &authorities), ("ORCH_TOKEN", &token)]).ok();
    ask(&[("ORCH_ADDR", &address), ("ORCH_CACERT", &authorities)])
        .code(4)
        .says(&["try: orch login; set ORCH_TOKEN, or run this as root on a server's host"]);
    ask(&[("ORCH_ADDR", &address), ("ORCH_CACERT", &authorities), ("ORCH_TOKEN", "orch_wrong")])
        .code(4)
        .says(&["API token not valid"]);
    let secure = format!("https://{address}");
    ask(&[("ORCH_ADDR", &format!("http://{address}")), ("ORCH_TOKEN", &token)])
        .code(4)
        .says(&[&format!("try: use {secure}, or run this as root on a server's host")]);

    let other = Cluster::secure(1);
    let (foreign, _) = other.login("s1").unwrap();
    let foreign = foreign.display().to_string();
    ask(&[("ORCH_ADDR", &secure), ("ORCH_CACERT", &foreign), ("ORCH_TOKEN", &token)])
        .code(1)
        .says(&["has an unknown authority", "try: set ORCH_CACERT to a copy of a server's ca.pem"]);
    let missing = cluster.path().join("missing.pem").display().to_string();
    ask(&[("ORCH_ADDR", &secure), ("ORCH_CACERT", &missing)]).code(2).says(&["ORCH_CACERT: "]);
    let insecure = Cluster::start(1);
    let clear = insecure.api_address("s1");
    ask(&[("ORCH_ADDR", &format!("https://{clear}")), ("ORCH_CACERT", &authorities)])
        .code(1)
        .says(&["no TLS at this address", &format!("try: use http://{clear}")]);
}

#[test]
fn api_tokens_are_created_used_and_revoked() {
    let cluster = Cluster::secure(1);
    let created = cluster.orch(&[
        "token",
        "create",
        "ci",
        "--role",
        "developer",
        "-p",
        "shop",
        "--allow",
        "exec",
        "--ttl",
        "90d",
    ]);
    let created = created.ok();
    let secret = created.stdout.trim_end().to_owned();
    assert!(secret.starts_with("orch_") && !secret.contains(char::is_whitespace), "{created}");
    assert!(!created.stderr.contains(&secret), "{created}");
    created.says(&["created ci: developer and exec:job in project shop, ends in 90d"]);
    cluster.orch(&["token", "create", "ci", "--role", "viewer"]).code(4).says(&["ci"]);
    cluster.orch(&["token", "create", "x"]).code(4).says(&["token without permissions"]);
    cluster.orch(&["token", "create", "x", "--role", "root"]).code(2).says(&["developer"]);

    let listed = cluster.orch(&["token", "ls"]).ok().says(&["admin-s1", "ci", "shop", "exec:job"]);
    assert!(!listed.stdout.contains(&secret), "{listed}");
    let rows = cluster.orch(&["token", "ls", "-o", "json"]).ok().json();
    assert_eq!(rows[1]["name"], "ci");

    let ask = |arguments: &[&str]| from_afar(&cluster, &secret, arguments);
    ask(&["whoami"]).ok().says(&["ci: developer in project shop, ends in ", "allowed: read:job"]);
    assert_eq!(ask(&["whoami", "-o", "json"]).ok().json()["project"], "shop");
    ask(&["can", "exec", "job", "shop/web"]).ok().says(&["yes: token ci"]);
    ask(&["can", "exec", "job", "web", "-p", "shop"]).ok();
    ask(&["can", "exec", "job", "other/web"]).code(1).says(&["no: token ci", "lacks exec:job"]);
    ask(&["can", "write", "node", "n1"]).code(1).says(&["lacks write:node"]);
    ask(&["can", "exec", "node"]).code(2).says(&["is not a valid permission"]);
    ask(&["status", "-p", "shop"]).ok();
    ask(&["node", "drain", "n1"]).code(4).says(&["lacks write:node", "try: orch whoami"]);

    cluster.orch(&["token", "revoke", "ci"]).ok().says(&["ci revoked"]);
    cluster.orch(&["token", "revoke", "ci"]).code(3).says(&["try: orch token ls"]);
    wait_until("the token to be refused", SHORT, || {
        let refused = ask(&["whoami"]);
        if refused.code == 4 { Ok(()) } else { Err(refused.to_string()) }
    });
}

#[test]
fn the_printed_command_adds_a_host_and_revoke_takes_it_out() {
    let mut cluster = Cluster::secure(1);
    let quiet = cluster.orch(&["token", "join", "--role", "agent", "-q", "--uses", "1"]).ok();
    assert!(quiet.stdout.starts_with("orchjoin."), "{quiet}");
    let data = cluster.orch(&["token", "join", "--role", "server", "-o", "json"]).ok().json();
    assert_eq!((&data["role"], &data["uses"]), (&json!("server"), &json!(null)));
    cluster.orch(&["token", "join", "--role", "admin"]).code(2).says(&["server, agent, proxy"]);

    let printed = cluster.orch(&["token", "join", "--role", "agent", "--rotate"]).ok();
    let server = cluster.member("s1").address.port(7401).to_string();
    let start = format!("orch agent --join {server} --token orchjoin.");
    assert!(printed.stdout.starts_with(&start), "{printed}");
    // Exactly these words, and those that make a second host of this one.
    let words: Vec<String> = printed.stdout.split_whitespace().map(str::to_owned).collect();
    cluster.set_secure(false);
    cluster.add_agent("n1", &["--runtime", "process"]);
    cluster.set_secure(true);
    let arguments = cluster.arguments("n1");
    arguments.retain(|word| word != "--insecure" && word != "--join" && !word.ends_with(":7401"));
    arguments.extend(words.into_iter().skip(2));
    cluster.start_member("n1");
    cluster.wait_for_node("n1", "ready");

    // Streams and WebSockets with TLS.
    cluster
        .run("job: box\nreplicas: 1\ncommand: [sh, -c, 'echo begun | tee note; exec sleep 600']\n");
    cluster.orch(&["exec", "box.0", "--", "sh", "-c", "echo in; exit 7"]).code(7).says(&["in\n"]);
    wait_until("the output of box", SHORT, || {
        let logs = cluster.orch(&["logs", "box"]);
        if logs.stdout == "begun\n" { Ok(()) } else { Err(logs.to_string()) }
    });
    cluster.orch(&["cp", "box.0:note", "-"]).ok().says(&["begun"]);
    cluster.orch(&["events"]).ok().says(&["box"]);

    cluster.orch(&["node", "revoke", "n9"]).code(3).says(&["try: orch node ls"]);
    cluster.orch(&["node", "revoke", "n1"]).ok().says(&["certificate of n1 revoked"]);
    cluster.wait_for_node("n1", "lost");
}

#[test]
fn the_authority_is_replaced_and_clients_get_the_new_one() {
    let cluster = Cluster::secure(1);
    let old = std::fs::read_to_string(cluster.login("s1").unwrap().0).unwrap();
    let before = cluster.orch(&["ca", "ls", "-o", "json"]).ok().json();
    assert_eq!((before.as_array().unwrap().len(), &before[0]["signs"]), (1, &json!(true)));
    cluster.orch(&["ca", "rotate", "--keep", "never"]).code(2).says(&["--keep"]);
    cluster.orch(&["ca", "rotate", "--keep", "48h"]).ok().says(&["signs new certificates now"]);
    cluster.orch(&["ca", "ls"]).ok().says(&["ends in "]);
    let after = cluster.orch(&["ca", "ls", "-o", "json"]).ok().json();
    assert_eq!(after[1]["fingerprint"], before[0]["fingerprint"]);
    let new = cluster.orch(&["ca", "ls", "--pem"]).ok().stdout;
    assert_eq!(new.matches("BEGIN CERTIFICATE").count(), 2);

    // Old copies of ca.pem work as long as the old authority is trusted.
    let token = cluster.login("s1").unwrap().1;
    let address = format!("https://{}", cluster.api_address("s1"));
    for (name, text) in [("old.pem", &old), ("new.pem", &new)] {
        let path = cluster.path().join(name);
        std::fs::write(&path, text).unwrap();
        let path = path.display().to_string();
        let variables =
            [("ORCH_ADDR", address.as_str()), ("ORCH_CACERT", &path), ("ORCH_TOKEN", &token)];
        orch_with(&variables, &["whoami"], b"").ok();
    }
}

/// A configuration directory of a user.
struct Home(PathBuf);

impl Home {
    fn orch(&self, arguments: &[&str], input: &str) -> Output {
        let dir = self.0.display().to_string();
        orch_with(&[("ORCH_CONFIG_DIR", &dir)], arguments, input.as_bytes())
    }

    fn file(&self) -> PathBuf {
        self.0.join("contexts.json")
    }
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

#[test]
fn contexts_keep_clusters_with_their_tokens() {
    let cluster = Cluster::secure(1);
    let other = Cluster::start(1);
    let home = Home(cluster.path().join("home"));
    let (authorities, token) = cluster.login("s1").unwrap();
    let address = cluster.api_address("s1");
    let add = ["context", "add", "prod", "--addr", &address, "--cacert", &text(&authorities)];
    let add = |more: &[&str], input: &str| home.orch(&[&add[..], more].concat(), input);

    home.orch(&["context", "ls"], "").ok().says(&["no contexts"]);
    add(&["--token-file", "-"], "orch_wrong").code(4).says(&["API token not valid"]);
    add(&["--token-file", "-"], "").code(2).says(&["--token-file -: not an API token"]);
    home.orch(&["context", "add", "prod"], "").code(2).says(&["--addr is required"]);
    assert!(!home.file().exists(), "a refused context was kept");

    let added = add(&["--token-file", "-", "-p", "shop"], &token).ok();
    added.says(&["prod added and selected", "you are admin-s1: admin in the whole cluster"]);
    let mode = std::fs::metadata(home.file()).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    home.orch(&["whoami"], "").ok().says(&["admin-s1"]);
    // Its project is the default one, and an argument's still counts.
    let job = cluster.job_file("job: web\ncommand: sleep 600\n");
    home.orch(&["run", "--detach", &job], "").ok();
    home.orch(&["status", "shop/web"], "").ok();
    home.orch(&["status", "default/web"], "").code(3);

    let insecure = format!("http://{}", other.api_address("s1"));
    let test = home.orch(&["context", "add", "test", "--addr", &insecure], "").ok();
    test.says(&["test added; use it with: orch context use test", "does not check tokens"]);
    let listed = home.orch(&["context", "ls", "-o", "json"], "").ok();
    assert!(!listed.stdout.contains("orch_"), "{listed}");
    let rows = listed.json();
    assert_eq!((&rows[0]["name"], &rows[0]["selected"]), (&json!("prod"), &json!(true)));
    assert_eq!((&rows[0]["token"], &rows[1]["token"]), (&json!(true), &json!(false)));
    home.orch(&["--context", "test", "whoami"], "").ok().says(&["everybody"]);
    home.orch(&["--context", "none", "whoami"], "").code(3).says(&["try: orch context ls"]);
    home.orch(&["context", "use", "test"], "").ok();
    home.orch(&["whoami"], "").ok().says(&["everybody"]);
    home.orch(&["context", "use", "none"], "").code(3).says(&["context none not found"]);
    home.orch(&["context", "rm", "test"], "").ok().says(&["select another"]);
    home.orch(&["context", "rm", "test"], "").code(3);

    // Of simultaneous commands none is lost, and only one creates a name.
    let create = |name: &str| home.orch(&["context", "create", name, "--addr", &insecure], "");
    let created = std::thread::scope(|scope| {
        let names = ["a", "b", "c", "d"].repeat(3).into_iter();
        let threads: Vec<_> = names.map(|name| scope.spawn(move || create(name))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
    });
    assert_eq!(created.iter().filter(|done| done.stdout.contains(" added")).count(), 4);
    assert_eq!(home.orch(&["context", "ls", "-o", "json"], "").json().as_array().unwrap().len(), 5);

    std::fs::write(home.file(), "{").unwrap();
    home.orch(&["ps"], "").code(1).says(&["contexts.json"]);
    home.orch(&["version"], "").ok();
}

#[test]
fn a_new_cluster_says_how_others_join_on_a_terminal_only() {
    let directory = tempfile::tempdir().unwrap();
    let address = LoopbackAddress::next();
    let dir = text(directory.path());
    let api = address.port(7400);
    let rpc = address.port(7401);
    let zk = address.port(2181);
    let api = api.to_string();
    let rpc = rpc.to_string();
    let zk = zk.to_string();
    let arguments = ["server", "--name", "s1", "--data-dir", &dir, "--api-addr", &api];
    let arguments = [&arguments[..], &["--rpc-addr", &rpc, "--zk-addr", &zk]].concat();
    let server = OnTerminal::start(&[], &arguments);
    let shown = server.shows(&format!("orch server --join {rpc} --token orchjoin."));
    assert!(shown.contains(&format!("orch agent --join {rpc} --token orchjoin.")), "{shown}");
    assert_eq!(shown.matches("connect in clear text").count(), 1, "{shown}");
    drop(server);
    // The second start founds nothing.
    let server = OnTerminal::start(&[], &arguments);
    let ask = || orch_with(&[("ORCH_DATA_DIR", &dir)], &["token", "ls"], b"");
    wait_until("the server to answer", LONG, || {
        let listed = ask();
        if listed.code == 0 { Ok(()) } else { Err(listed.to_string()) }
    });
    let shown = server.shows("s1 is running");
    assert!(!shown.contains("orchjoin.") && !shown.contains("new cluster"), "{shown}");

    let cluster = Cluster::secure(1);
    wait_until("the log to name the command", SHORT, || {
        let log = cluster.log("s1");
        if log.contains("orch token join") { Ok(()) } else { Err(log) }
    });
    assert!(!cluster.log("s1").contains("orchjoin."));
}

#[test]
fn texts_of_others_do_not_control_the_terminal() {
    let cluster = Cluster::secure(1);
    let hostile = "a\u{1b}]52;c;cm0=\u{7}b\u{1b}[2J\u{9b}1A\u{202e}c\u{1b}]0;title\u{7}d";
    cluster.orch(&["var", "put", "x", hostile]).ok();
    // A pipe gets what was written.
    assert_eq!(cluster.orch(&["var", "get", "x"]).ok().stdout, hostile);
    let dir = cluster.member("s1").data_dir.display().to_string();
    for arguments in [&["var", "get", "x"][..], &["var", "get", "x", "-o", "yaml"]] {
        let shown = OnTerminal::start(&[("ORCH_DATA_DIR", &dir)], arguments).all();
        assert!(shown.contains('d'), "{shown:?}");
        let harmful = |c: char| matches!(c, '\u{1b}' | '\u{7}' | '\u{9b}' | '\u{202e}');
        assert!(!shown.contains(harmful), "{shown:?}");
    }
}
