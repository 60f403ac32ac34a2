//! Roles, audit rows, webhooks, credentials and signatures.

use ring::hmac;
use serde_json::json;

use super::fixture::{Fixture, contains};
use crate::notifications::{orch, wait_for_text};
use crate::support::git_server::GitServer;
use crate::support::{Cluster, SHORT};

#[test]
fn a_source_has_its_roles_up_to_its_maker_and_is_audited() {
    let shop = Fixture::new(Cluster::secure(1));
    let first = shop.start_web(0, "");
    let author = "Ada <ada@example.com>";
    let audit = || orch(&shop.cluster, "audit --who source:shop/shop -o json").ok();
    wait_for_text(&first, || audit().stdout);
    audit().says(&["SYNC /v1/sources/shop", author, "\"web\""]);
    shop.orch("history web -o json").ok().says(&[first.as_str(), author]);

    let text = "job: files\nreplicas: 0\nimage: files:1\nvolumes: ['/srv/shop:/data']\n";
    shop.git.commit("A host path", &[("files.yaml", text)]);
    contains(&shop.push("failed")["message"], "lacks host-path");
    shop.orch("role bind admin source:shop").ok();
    shop.orch("source sync shop").ok();

    let put_as = |name: &str, flags: &str| {
        let token = shop.orch(&format!("token create {name} {flags} -o json")).ok().json();
        let settings = json!({ "git": shop.git.url, "ref": "main" });
        // With connections of its own, since a server closes those of a token that is revoked.
        let http = shop.http.with_token(token["secret"].as_str()).timeout(SHORT);
        http.json("PUT", "/v1/sources/shop?project=shop", &settings).status
    };
    // The repository is on loopback, which takes `host-network`.
    assert_eq!(put_as("vic", "--role viewer --allow host-network"), 403);
    assert_eq!(put_as("bob", "--role developer"), 403);
    assert_eq!(put_as("ann", "--role developer --allow host-network"), 200);
    shop.git.commit("Another", &[("files.yaml", text.replace("shop", "other").as_str())]);
    contains(&shop.push("failed")["message"], "no more than ann");
    contains(&shop.job("files")["spec"], "/srv/shop");

    orch(&shop.cluster, "token revoke ann").ok();
    contains(&shop.push("suspended")["message"], "token ann, which has put it, was revoked");
    for verb in ["resume", "sync"] {
        let refused = shop.orch(&format!("source {verb} shop"));
        assert_ne!(refused.says(&["was revoked"]).code, 0);
    }
    shop.put("shop", "");
    shop.push("synced");
}

#[test]
fn webhooks_of_github_gitlab_and_gitea_cause_a_poll() {
    let shop = Fixture::new(Cluster::secure(1));
    shop.start_web(0, "--every 1h");
    let hook = shop.orch("source hook shop -o json").ok().json();
    let secret = hook["secret"].as_str().unwrap();
    let body = br#"{"ref": "refs/heads/main"}"#;
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), body);
    let signature: String = tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    for (header, value) in [
        ("x-hub-signature-256", format!("sha256={signature}")),
        ("x-gitlab-token", secret.to_owned()),
        ("x-gitea-signature", signature),
    ] {
        let call = |value: &str| {
            let headers = [("content-type", "application/json"), (header, value)];
            let path = "/v1/source-hooks/shop?project=shop";
            shop.http.with_token(None).send("POST", path, &headers, body.to_vec()).unwrap().status
        };
        let commit = shop.commit_web(0, header);
        assert_eq!((call(&value[..value.len() - 2]), call(&value)), (401, 204), "{header}");
        shop.wait("shop", "synced", &commit);
    }
}

#[test]
fn https_with_credentials_and_signatures_needs_no_other_program() {
    let mut cluster = Cluster::empty();
    cluster.add_server("s1", &[]);
    cluster.set_environment("s1", "PATH", Some("/nowhere"));
    cluster.start_member("s1");
    let shop = Fixture { http: cluster.http("s1"), cluster, git: GitServer::start_tls() };
    shop.git.state().login = Some("ada:hush-new".to_owned());
    shop.commit_web(0, "unsigned");
    let signers = shop.cluster.job_file(&format!("ada {}", shop.git.sign_as("ada", "-t ed25519")));
    let ca = shop.cluster.job_file(&shop.git.ca);
    shop.cluster.put_secret(&["git", "-p", "shop"], "ada:hush-old").ok();
    shop.put("shop", &format!("--credentials git --ca {ca} --signed-by {signers}"));
    contains(&shop.wait("shop", "unreachable", "")["message"], "401");

    shop.cluster.put_secret(&["git", "-p", "shop"], "ada:hush-new").ok();
    contains(&shop.push("failed")["message"], "no SSH signature");
    // Neither a later put, nor several at once, drop what they do not name.
    let path = "/v1/sources/shop?project=shop";
    shop.http.json("PUT", path, &json!({ "grace": "2h" })).ok();
    std::thread::scope(|scope| {
        for flag in ["--every 5m", "--prune"] {
            let line = format!("source put shop/shop --detach {flag}");
            let cluster = &shop.cluster;
            scope.spawn(move || orch(cluster, &line).ok());
        }
    });
    let status = shop.push("failed");
    contains(&status["message"], "no SSH signature");
    let kept = ["grace", "every", "prune"].map(|name| &status["settings"][name]);
    assert_eq!(json!(kept), json!(["2h", "5m", true]));
    assert_eq!(shop.http.json("PUT", path, &json!({ "if_revision": 1 })).status, 409);
    shop.commit_web(0, "signed");
    assert_eq!(shop.push("synced")["commit"]["signer"], "ada");
    shop.git.sign_as("bob", "-t ed25519");
    shop.commit_web(0, "other");
    contains(&shop.push("failed")["message"], "unknown key");
    shop.assert_release("signed");
    shop.orch("source put shop --signed-by none").ok();
    shop.push("synced");
    shop.assert_release("other");
}
