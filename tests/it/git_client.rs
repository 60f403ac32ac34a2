//! The Git client against the real `git`.

use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::time::Duration;

use orch::env::Env;
use orch::env::egress::Loopback;
use orch::git::memory::MemoryRepository;
use orch::git::{AllowedSigners, Checkout, Credentials, GitError, Remote};
use rcgen::{BasicConstraints, CertificateParams, CertifiedKey, DnType, IsCa, Issuer, KeyPair};

use crate::support::git_server::{GitFault, GitServer};

fn connect(url: &str, secret: Option<&str>) -> Remote {
    let credentials = secret.map(|text| Credentials::parse(text.as_bytes()).unwrap());
    Remote::new(&Env::machine(), url, credentials, Loopback::Allowed).unwrap()
}

async fn newest(remote: &Remote) -> Result<Checkout, GitError> {
    let references = remote.list_refs(&["refs/heads/main".to_owned()]).await?;
    remote.fetch(references["refs/heads/main"]).await
}

#[track_caller]
fn fails<T: std::fmt::Debug>(result: Result<T, GitError>, text: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(text), "{error}");
}

#[tokio::test]
async fn both_protocols_fetch_deltas_peel_tags_and_poll_with_one_request() {
    let long = (0..20_000).map(|i| format!("line {i}")).collect::<Vec<_>>().join("\n");
    let second = format!("{long}end");
    let third = long.replace("line 19000", "other");
    let files =
        [("a", long.as_str()), ("d/ä b", second.as_str()), ("d/c", third.as_str()), ("e", "")];
    for is_version_0 in [false, true] {
        let server = GitServer::start();
        server.state().is_version_0 = is_version_0;
        let remote = connect(&server.url, None);
        assert!(remote.list_refs(&[]).await.unwrap().is_empty());
        let first = server.commit("one", &[("a", "old")]);
        server.git(&["tag", "-a", "-m", "release", "v1"]);
        let last = server.commit("two\n\nWhy.", &files);

        server.state().requests = 0;
        let tags = remote.list_refs(&["refs/tags/".to_owned()]).await.unwrap();
        assert_eq!((server.state().requests, tags.len()), (1, 1));
        assert_eq!(tags["refs/tags/v1"].to_string(), first);
        let old = remote.fetch(tags["refs/tags/v1"]).await.unwrap();
        assert_eq!(old.read("a").unwrap().unwrap(), b"old");

        let checkout = newest(&remote).await.unwrap();
        for (path, text) in files {
            assert!(checkout.read(path).unwrap() == Some(text.as_bytes()), "{path}");
        }
        let orch::git::Commit { id, author, email, subject, time } = checkout.commit();
        assert_eq!(
            format!("{id} {author} {email} {subject} {}", time.0),
            server.git(&["log", "-1", "--format=%H %an %ae %s %ct000"])
        );
        server.force_push(&first);
        fails(remote.fetch(last.parse().unwrap()).await, "not our ref");
    }
}

#[tokio::test]
async fn https_with_a_password_follows_redirects_only_within_its_origin() {
    let server = GitServer::start_tls();
    server.commit("one", &[]);
    server.state().login = Some("git:token".to_owned());
    let url = server.url.trim_end_matches(".git");
    let trusting = |secret: Option<&str>| connect(url, secret).with_ca(&server.ca).unwrap();
    fails(newest(&connect(url, Some("token"))).await, "certificate");
    fails(newest(&trusting(None)).await, "set a secret");
    fails(newest(&trusting(Some("ada:token"))).await, "401");
    newest(&trusting(Some("token\n"))).await.unwrap();

    let other = GitServer::start();
    server.state().fault = Some(GitFault::Moved(other.url.clone()));
    fails(newest(&trusting(Some("token"))).await, &format!("redirects to {};", other.url));
    let restricted = Remote::new(&Env::machine(), &other.url, None, Loopback::Refused).unwrap();
    fails(newest(&restricted).await, "only this host");
    assert_eq!(other.state().requests, 0);
}

#[tokio::test]
async fn a_servers_own_certificate_is_trusted_for_its_host_until_it_expires() {
    let named = |host: &str| CertificateParams::new([host.to_owned()]).unwrap();
    // As `openssl req -x509` makes it.
    let authority = |mut params: CertificateParams, common_name: &str| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, common_name);
        params
    };
    let issuer = authority(CertificateParams::default(), "authority");
    let issuer = Issuer::new(issuer, KeyPair::generate().unwrap());
    let mut expired = named("127.0.0.1");
    expired.not_after = rcgen::date_time_ymd(2001, 1, 1);
    for (params, is_issued, error) in [
        (authority(named("127.0.0.1"), "git"), false, None),
        (authority(CertificateParams::default(), "127.0.0.1"), false, None),
        (named("127.0.0.1"), true, None),
        (authority(named("other.example"), "git"), false, Some("is for other names")),
        (expired, true, Some("has expired")),
    ] {
        let signing_key = KeyPair::generate().unwrap();
        let cert = if is_issued {
            params.signed_by(&signing_key, &issuer)
        } else {
            params.self_signed(&signing_key)
        };
        let server = GitServer::serve("https", &CertifiedKey { cert: cert.unwrap(), signing_key });
        server.commit("one", &[]);
        let trusting = |ca: &str| connect(&server.url, None).with_ca(ca).unwrap();
        let result = newest(&trusting(&server.ca)).await;
        if let Some(text) = error {
            fails(result, text);
        } else {
            result.unwrap();
            let other = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
            fails(newest(&trusting(&other.cert.pem())).await, "is not trusted;");
        }
    }
}

#[tokio::test]
async fn large_files_are_left_out_where_the_server_can_filter() {
    for version in ["2", "0"] {
        let mut server = GitServer::start();
        server.state().is_version_0 = version == "0";
        let id = server.commit("one", &[("fits", "1234"), ("large", "12345")]).parse().unwrap();
        let (url, secret) = server.serve_ssh(version);
        for (setting, value, is_filtered) in [
            ("uploadpack.allowFilter", "false", false),
            ("uploadpack.allowFilter", "true", true),
            ("uploadpackfilter.blob:limit.allow", "false", false),
        ] {
            server.git(&["config", setting, value]);
            for remote in [connect(&server.url, None), connect(&url, Some(&secret))] {
                let checkout = remote.fetch_small_files(id, 4).await.unwrap();
                assert_eq!(checkout.files_below("").unwrap(), ["fits", "large"]);
                assert_eq!(checkout.read("fits").unwrap().unwrap(), b"1234");
                if is_filtered {
                    fails(checkout.read("large"), "more than 4 bytes");
                }
                let whole = if is_filtered { remote.fetch(id).await.unwrap() } else { checkout };
                assert_eq!(whole.read("large").unwrap().unwrap(), b"12345");
            }
        }
    }
}

#[tokio::test]
async fn a_faulty_server_gives_errors_until_it_recovers() {
    let server = GitServer::start();
    let first = server.commit("one", &[]);
    let last = server.commit("two", &[]);
    let remote = connect(&server.url, None);
    for (fault, text) in [
        (GitFault::Page, "smart HTTP"),
        (GitFault::Moved(server.url.clone()), "too many redirects"),
        (GitFault::Lying(first), "is missing"),
        (GitFault::Truncated, "truncated"),
        (GitFault::Dead, "connection"),
    ] {
        server.state().fault = Some(fault);
        fails(newest(&remote).await, text);
    }
    server.state().fault = Some(GitFault::Slow);
    assert!(tokio::time::timeout(Duration::from_millis(50), newest(&remote)).await.is_err());
    server.state().fault = None;
    assert_eq!(newest(&remote).await.unwrap().commit().id.to_string(), last);
}

#[tokio::test]
async fn links_work_inside_the_repository_and_in_its_archive() {
    let server = GitServer::start();
    let long = "n".repeat(150);
    server.commit("one", &[("base/a", "text"), ("prod/run", ""), (long.as_str(), "")]);
    let prod = server.directory().join("prod");
    std::fs::set_permissions(prod.join("run"), Permissions::from_mode(0o755)).unwrap();
    for (name, to) in
        [("dir", "../base"), ("file", "dir/a"), ("loop", "loop"), ("out", "../../x"), ("own", ".")]
    {
        symlink(to, prod.join(name)).unwrap();
    }
    server.commit("two", &[]);
    let checkout = newest(&connect(&server.url, None)).await.unwrap();
    let listed = checkout.files_below("prod").unwrap();
    assert_eq!(listed, ["prod/dir/a", "prod/file", "prod/loop", "prod/out", "prod/run"]);
    assert_eq!(checkout.files_below("prod/dir").unwrap(), ["base/a"]);
    assert_eq!(checkout.read("prod/file").unwrap().unwrap(), b"text");
    assert!(checkout.is_file("prod/file") && !checkout.is_file("prod/out"));
    assert!(checkout.is_executable("prod/run") && !checkout.is_executable("prod/file"));
    fails(checkout.read("prod/out"), "out of the repository");
    fails(checkout.read("prod/loop"), "too many levels");

    let mut archive = Vec::<u8>::new();
    let copy = tempfile::tempdir().unwrap();
    checkout.write_tar(&mut archive).unwrap();
    tar::Archive::new(archive.as_slice()).unpack(copy.path()).unwrap();
    assert_eq!(server.git(&["--work-tree", copy.path().to_str().unwrap(), "status", "-s"]), "");
}

#[tokio::test]
async fn signatures_are_verified() {
    let server = GitServer::start();
    let remote = connect(&server.url, None);
    server.commit("unsigned", &[]);
    let others = AllowedSigners::parse(&server.sign_as("other", "-t ed25519")).unwrap();
    fails(newest(&remote).await.unwrap().verify(&others), "no SSH signature");
    for (name, flags) in
        [("a", "-t ed25519"), ("b", "-t ecdsa"), ("c", "-t ecdsa -b 384"), ("d", "-t rsa -b 2048")]
    {
        let signers =
            AllowedSigners::parse(&format!("ada {}", server.sign_as(name, flags))).unwrap();
        server.commit("signed\n\ngpgsig in the message", &[]);
        let checkout = newest(&remote).await.unwrap();
        assert_eq!(checkout.verify(&signers).unwrap(), "ada");
        fails(checkout.verify(&others), "unknown key SHA256:");

        let changed = server.git(&["cat-file", "commit", "HEAD"]) + "!\n";
        std::fs::write(server.directory().join("changed"), changed).unwrap();
        let id = server.git(&["hash-object", "-w", "-t", "commit", "changed"]);
        server.git(&["update-ref", "HEAD", &id]);
        fails(newest(&remote).await.unwrap().verify(&signers), "invalid");
    }
}

#[tokio::test]
async fn ssh_uses_the_key_and_the_host_key_of_the_secret() {
    let mut server = GitServer::start();
    let id = server.commit("one", &[("a", "text")]);
    for version in ["2", "0"] {
        let (url, secret) = server.serve_ssh(version);
        let remote = connect(&url, Some(&secret.trim().replace('\n', "\r\n")));
        assert_eq!(newest(&remote).await.unwrap().commit().id.to_string(), id);
        fails(remote.fetch("1".repeat(40).parse().unwrap()).await, "not our ref");
        let of_other_host = secret.replace("127.0.0.1", "other.example");
        fails(newest(&connect(&url, Some(&of_other_host))).await, "host key");
        let credentials = Credentials::parse(secret.as_bytes()).ok();
        let restricted =
            Remote::new(&Env::machine(), &url, credentials, Loopback::Refused).unwrap();
        fails(newest(&restricted).await, "only this host");
    }
}

#[test]
fn git_accepts_the_pack_of_a_repository_in_memory() {
    let mut repository = MemoryRepository::default();
    let id = repository.commit("main", "one", &[("a/b", "1"), ("a.b", "2"), ("a0", "1")]);
    let response = repository.answer(format!("0032want {id}\n0000").as_bytes()).1;
    let server = GitServer::start();
    let path = ".git/objects/pack/pack-a.pack";
    let pack = orch::git::protocol::extract_pack(&response).unwrap();
    std::fs::write(server.directory().join(path), pack).unwrap();
    server.git(&["index-pack", "--strict", path]);
    assert_eq!(server.git(&["ls-tree", "-r", "--name-only", &id.to_string()]), "a.b\na/b\na0");
}
