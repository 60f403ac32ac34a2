//! Logins as the ensemble had them: ZooKeeper's own client with the JAAS files that people have,
//! and what is refused, the same at a ZooKeeper and at orch.

use std::path::{Path, PathBuf};
use std::process::Command;

use orch::jute::Id;
use orch::jute::op::PERM_ALL;
use orch::jute::request::{AuthPacket, MultiOp, MultiRequest, SaslRequest};
use orch::zookeeper::client::{SaslMechanism, SettingsProbe};

use super::*;
use crate::support::zookeeper::{JAVA_FLAGS, Options as ServerOptions, ZooKeeper};

const CLASSES: &str = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-nop.jar:\
                       /usr/share/java/commons-cli.jar";
/// Without it, ZooKeeper takes no ACLs of the scheme `sasl`.
const PROVIDER: &str = "-Dzookeeper.authProvider.1=\
                        org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
const USERS: &str = r#"
Server {
       org.apache.zookeeper.server.auth.DigestLoginModule required
       user_super="adminsecret" // the operators
       user_solr="solr \"secret\"";
};
"#;

/// A ZooKeeper and an orch with those users, and where they are.
struct Both {
    _zookeeper: ZooKeeper,
    _cluster: Cluster,
    directory: tempfile::TempDir,
    addresses: [String; 2],
}

impl Both {
    fn new(java: &[&str], flags: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let users = directory.path().join("server.conf");
        std::fs::write(&users, USERS).unwrap();
        let users = users.display().to_string();
        let login = format!("-Djava.security.auth.login.config={users}");
        let options = ServerOptions::default().java(&login).java(PROVIDER);
        let options = java.iter().fold(options, |all, one| all.java(one));
        let zookeeper = ZooKeeper::standalone(options);
        let (cluster, addresses) = endpoints(1, &[&["--zk-sasl-users", &users], flags].concat());
        let addresses = [zookeeper.connect_string(), addresses[0].clone()];
        let both = Self { _zookeeper: zookeeper, _cluster: cluster, directory, addresses };
        wait_for_sasl(&both.addresses[1]);
        both
    }

    /// The JAAS file of a client.
    fn client(&self, user: &str, password: &str) -> PathBuf {
        let path = self.directory.path().join(format!("{user}-{}.conf", password.len()));
        let text = format!(
            "Client {{ org.apache.zookeeper.server.auth.DigestLoginModule required\n\
             username=\"{user}\" password=\"{password}\"; }};"
        );
        std::fs::write(&path, text).unwrap();
        path
    }
}

/// A new cluster serves SASL once all its servers have said that they know it.
fn wait_for_sasl(address: &str) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let net = OsNet::shared();
    wait_until("users to be let in", LONG, || {
        match runtime.block_on(SettingsProbe::new(&net, address, SHORT).sasl_mechanism()) {
            Ok(Some(SaslMechanism::DigestMd5)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

/// What ZooKeeper's own client says to one command: its last line.
pub(super) fn say(address: &str, login: Option<&Path>, command: &[&str]) -> String {
    let mut java = Command::new("java");
    java.args(JAVA_FLAGS).arg("-Xmx128m");
    java.args(login.map(|file| format!("-Djava.security.auth.login.config={}", file.display())));
    java.args(["-cp", CLASSES, "org.apache.zookeeper.ZooKeeperMain", "-server", address]);
    let output = java.args(command).output().unwrap();
    let said = without_events(&String::from_utf8_lossy(&output.stdout))
        + &String::from_utf8_lossy(&output.stderr);
    said.lines().rfind(|line| !line.is_empty()).unwrap_or_default().to_owned()
}

/// Another thread of the client prints events, each between two line ends, also within an answer.
fn without_events(output: &str) -> String {
    let mut output = output.replace("\nWATCHER::\n", "");
    while let Some((before, event)) = output.split_once("\nWatchedEvent ") {
        output = before.to_owned() + event.split_once('\n').unwrap_or_default().1;
    }
    output
}

#[test]
fn events_are_no_part_of_an_answer() {
    let event = "\nWATCHER::\n\nWatchedEvent state:SaslAuthenticated type:None path:null\n";
    assert_eq!(without_events(&format!("{event}[{event}zookeeper]\n{event}")), "[zookeeper]\n");
}

#[test]
fn clients_with_a_jaas_file_have_the_rights_that_they_had() {
    let both = Both::new(&["-Dzookeeper.superUser=super"], &["--zk-sasl-super", "super"]);
    let solr = both.client("solr", "solr \\\"secret\\\"");
    let wrong = both.client("solr", "guess");
    let unknown = both.client("eve", "secret");
    let root = both.client("super", "adminsecret");
    for address in &both.addresses {
        let say = |login: Option<&PathBuf>, command: &[&str]| {
            say(address, login.map(PathBuf::as_path), command)
        };
        let create = ["create", "/mine", "data", "sasl:solr:cdrwa"];
        assert_eq!(say(Some(&solr), &create), "Created /mine", "{address}");
        assert_eq!(say(Some(&solr), &["get", "/mine"]), "data", "{address}");
        assert_eq!(say(None, &["get", "/mine"]), "Insufficient permission : /mine", "{address}");
        // No ACL restricts the super user.
        let closed = ["create", "/closed", "secret", "digest:nobody:hash:cdrwa"];
        assert_eq!(say(None, &closed), "Created /closed", "{address}");
        assert_eq!(say(Some(&root), &["get", "/closed"]), "secret", "{address}");
        for login in [&wrong, &unknown] {
            let refused = say(Some(login), &["get", "/mine"]);
            assert_eq!(refused, "KeeperErrorCode = AuthFailed for /mine", "{address}");
        }
    }
}

#[test]
fn who_must_log_in_and_does_not_is_informed() {
    let both = Both::new(
        &["-Dzookeeper.sessionRequireClientSASLAuth=true"],
        &["--zk-require-auth", "sasl"],
    );
    let solr = both.client("solr", "solr \\\"secret\\\"");
    run(async {
        for address in &both.addresses {
            // After it the connection is over.
            let (mut wire, _) = open_new(address).await;
            let request = SaslRequest { token: None };
            let (header, body) = wire.call(5, Op::Exists.number(), &request).await.unwrap();
            assert!(wire.from.next().await.is_err(), "{address}");
            let code = ErrorCode::of(header.err).unwrap();
            let said = (header.xid, header.zxid, code, body.to_vec());
            assert_eq!(said, (5, 0, ErrorCode::SessionClosedRequireSaslAuth, vec![]), "{address}");
        }
        // A token before the challenge is that of another mechanism. ZooKeeper lets such a client
        // fail at its challenge; here it is refused, and the log says why.
        let (mut wire, _) = open_new(&both.addresses[1]).await;
        let request = SaslRequest { token: Some(b"token") };
        let (header, body) = wire.call(5, Op::Sasl.number(), &request).await.unwrap();
        let code = ErrorCode::SessionClosedRequireSaslAuth;
        assert_eq!((ErrorCode::of(header.err).unwrap(), body.to_vec()), (code, vec![0xff; 4]));
    });
    for address in &both.addresses {
        assert_eq!(say(address, Some(&solr), &["ls", "/"]), "[zookeeper]", "{address}");
    }
}

#[test]
fn servers_without_users_answer_as_a_zookeeper_without_sasl() {
    let zookeeper = ZooKeeper::standalone(ServerOptions::default());
    let (_cluster, addresses) = endpoints(1, &[]);
    run(async {
        for address in [&zookeeper.connect_string(), &addresses[0]] {
            let (mut wire, _) = open_new(address).await;
            let begin = SaslRequest { token: Some(b"") };
            let (header, body) = wire.call(3, Op::Sasl.number(), &begin).await.unwrap();
            assert_eq!((header.xid, header.zxid, header.err), (3, 0, 0), "{address}");
            assert_eq!(body[..], [0xff; 4], "{address}");
            let exists = WatchRequest { path: "/", watch: false };
            assert_eq!(err(&mut wire, Op::Exists, &exists).await, ErrorCode::Ok);
            let asked = SettingsProbe::new(&OsNet::shared(), address, SHORT).sasl_mechanism().await;
            assert_eq!(asked.unwrap(), None, "{address}");
        }
    });
}

#[test]
fn inspect_names_sasl_where_clients_can_use_it() {
    let both = Both::new(&[], &[]);
    let source = format!("zk://{}", both.addresses[0]);
    crate::support::orch(&["zk", "inspect", &source]).ok().says(&["--zk-sasl-users FILE"]);
}

/// An ensemble whose passwords are hashed with SHA-256, and whose super user has a name of its own.
#[test]
fn passwords_match_with_the_algorithm_of_the_ensemble() {
    const NAME: &str = "-Dzookeeper.DigestAuthenticationProvider";
    // Of root:secret.
    let root = "root:W5z1JTYUdiDhRacZdFksH0g5AGyvjx2T9M1RDps9Ibs=";
    let digest = format!("{NAME}.superDigest={root}");
    let options = ServerOptions::default().java(&format!("{NAME}.digestAlg=SHA-256")).java(&digest);
    let zookeeper = ZooKeeper::standalone(options);
    let flags = ["--zk-digest-algorithm", "SHA-256", "--zk-super-digest", root];
    let (_cluster, addresses) = endpoints(1, &flags);
    // Of ann:one.
    let id = Id {
        scheme: "digest".to_owned(),
        id: "ann:Anxa7/aBGndaZX9xA34+52hmLJkS1O6n7Zke2GrqBaE=".to_owned(),
    };
    run(async {
        for address in [&zookeeper.connect_string(), &addresses[0]] {
            let (mut wire, _) = open_new(address).await;
            let acl = vec![Acl { perms: PERM_ALL, id: id.clone() }];
            let made = CreateRequest { path: "/closed", data: Some(b""), acl, flags: 0 };
            assert_eq!(err(&mut wire, Op::Create, &made).await, ErrorCode::Ok, "{address}");
            let get = WatchRequest { path: "/closed", watch: false };
            assert_eq!(err(&mut wire, Op::GetData, &get).await, ErrorCode::NoAuth, "{address}");
            for proof in [&b"ann:one"[..], b"root:secret"] {
                let (mut wire, _) = open_new(address).await;
                let auth = AuthPacket { kind: 0, scheme: "digest", auth: Some(proof) };
                assert_eq!(err(&mut wire, Op::Auth, &auth).await, ErrorCode::Ok, "{address}");
                assert_eq!(err(&mut wire, Op::GetData, &get).await, ErrorCode::Ok, "{address}");
            }
        }
    });
}

/// ACLs of an ensemble that hashed otherwise lock their users out, which the log says.
#[test]
fn passwords_that_can_never_match_are_warned_of() {
    let (mut cluster, addresses) = endpoints(1, &[]);
    run(async {
        let (mut wire, _) = open_new(&addresses[0]).await;
        let id = Id { scheme: "digest".to_owned(), id: format!("ann:{}", "x".repeat(44)) };
        let acl = vec![Acl { perms: PERM_ALL, id }];
        let made = CreateRequest { path: "/closed", data: Some(b""), acl, flags: 0 };
        assert_eq!(err(&mut wire, Op::Create, &made).await, ErrorCode::Ok);
    });
    cluster.stop("s1");
    cluster.restart("s1");
    let says = "1 ACL entries have passwords hashed with SHA-256 or SHA3-256";
    wait_until("a warning", SHORT, || {
        let log = cluster.log("s1");
        if log.contains(says) { Ok(()) } else { Err(log) }
    });
}

/// Since 3.8.5 and 3.9.3, and since 3.8.4 and 3.9.2; the installed server is older.
#[test]
fn requests_are_judged_as_by_the_newest_servers() {
    let (_cluster, addresses) = endpoints(1, &[]);
    run(async {
        let (mut wire, _) = open_new(&addresses[0]).await;
        let check = VersionRequest { path: "/", version: -1 };
        let in_multi = MultiRequest { ops: vec![MultiOp::Check(check.clone())] };
        assert_eq!(err(&mut wire, Op::Multi, &in_multi).await, ErrorCode::Ok);
        assert_eq!(err(&mut wire, Op::Check, &check).await, ErrorCode::Unimplemented);
        assert!(wire.from.next().await.is_err());

        let (mut wire, _) = open_new(&addresses[0]).await;
        let id = Id { scheme: "digest".to_owned(), id: "ann:hash".to_owned() };
        let acl = vec![Acl { perms: PERM_ALL, id }];
        let made = CreateRequest { path: "/closed", data: Some(b""), acl, flags: 0 };
        assert_eq!(err(&mut wire, Op::Create, &made).await, ErrorCode::Ok);
        let exists = WatchRequest { path: "/closed", watch: true };
        assert_eq!(err(&mut wire, Op::Exists, &exists).await, ErrorCode::NoAuth);
    });
}
