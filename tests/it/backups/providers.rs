//! What different servers for S3 answer, with restic as the judge on the same server.

use std::net::IpAddr;
use std::process::Command;

use super::bucket::BucketDialect::{
    Amazon, Capped, DropsPacks, EndlessListing, ErrorIn200, Google, LosesPacks, Moved, OnlyToken,
    OnlyVersion1, OnlyVirtualHost, WrongRegion,
};
use super::bucket::TestBucket;
use crate::support::shell::Shell;
use crate::support::{Cluster, program};

/// Starts a server that resolves `names` to `address`, and asks no name server. The script `inside`
/// in the cluster's directory runs a command with the same names.
fn start_server(cluster: &mut Cluster, address: IpAddr, names: &str, environment: &[[&str; 2]]) {
    let directory = cluster.path().to_owned();
    let top = directory.display();
    let hosts = format!("127.0.0.1 localhost\n{address} {names}\n");
    let inside = format!(
        "#!/bin/sh\nexec unshare --mount sh -ec 'for name in hosts nsswitch.conf; do \
         mount --bind {top}/$name /etc/$name; done; exec \"$@\"' sh \"$@\"\n"
    );
    let server = format!("#!/bin/sh\nexec {top}/inside {} \"$@\"\n", program().display());
    std::fs::write(directory.join("hosts"), hosts).unwrap();
    std::fs::write(directory.join("nsswitch.conf"), "hosts: files\n").unwrap();
    for (name, text) in [("inside", inside), ("wrapper", server)] {
        // A file that this process has written may still be open in a child, and can't run then.
        std::fs::write(directory.join("script"), text).unwrap();
        let mut install = Command::new("install");
        assert!(install.args(["script", name]).current_dir(&directory).status().unwrap().success());
    }
    cluster.set_secure(true);
    cluster.add_server("s1", &[]);
    cluster.set_binary("s1", Some(directory.join("wrapper")));
    for [name, value] in environment {
        cluster.set_environment("s1", name, Some(*value));
    }
    cluster.start_member("s1");
}

#[test]
fn every_dialect_of_s3_works_or_fails_with_its_own_message() {
    let mut cluster = Cluster::empty();
    let bucket = TestBucket::start(cluster.path().join("targets"));
    let address = bucket.address;
    let proxy = format!("http://{address}");
    let environment = [["HTTP_PROXY", proxy.as_str()], ["ORCH_TEST_S3_SECOND_MS", "1"]];
    start_server(&mut cluster, address.ip(), "s3.test bucket.s3.test", &environment);
    let shell = Shell::admin(&cluster);
    let prelude = format!(
        "export AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b AWS_SESSION_TOKEN=fresh
         echo sesame > pw; T=s3:http://s3.test:{}/bucket/b
         judge() {{ {}/inside restic --no-cache --no-lock -p pw -r $T -o s3.region=us-east-1 \
         \"$@\" check --read-data; }}
         snapshots() {{ orch backup ls b -o json; }}",
        address.port(),
        cluster.path().display()
    );
    let run = |dialect, lines: &str| {
        bucket.set_dialect(dialect);
        shell.run(&format!("{prelude}\n{lines}"))
    };

    let put = "orch backup put b --cluster --to $T --password-file pw --every 3650d";
    let created = run(OnlyVirtualHost, &format!("{put}; judge -o s3.bucket-lookup=dns"));
    assert!(!created.ok().stderr.contains("AWS_SESSION_TOKEN"), "a needless token may be stale");
    run(OnlyToken("fresh"), put).ok().says(&["AWS_SESSION_TOKEN expires"]);
    // Only the proxy knows this name.
    run(Moved(307, "far.test"), "orch backup run b").ok();
    let rows = run(Amazon, "snapshots").ok().json();
    let moved = Moved(301, "bucket.s3.test");
    for dialect in [Google, OnlyVersion1, WrongRegion, moved, OnlyToken("fresh")] {
        let listed = run(dialect, "snapshots").ok().json();
        assert_eq!(listed.as_array().unwrap().len(), 2, "{dialect:?}");
    }
    let from = format!("orch backup ls --from s3:http://{address}/bucket/b --password-file pw");
    run(OnlyToken("fresh"), &from).ok();
    shell.write("far.pem", &bucket.certificate);
    let tunneled = format!(
        "HTTPS_PROXY={proxy} {}/inside orch backup ls --from s3:https://far.test/bucket/b \
         --password-file pw",
        cluster.path().display()
    );
    run(Amazon, &format!("SSL_CERT_FILE=$PWD/far.pem {tunneled}")).ok();

    let remove = format!("orch backup rm b -y --snapshot {}", rows[1]["id"]);
    let quota = "200 QuotaExceeded: The bucket is full";
    for (dialect, line, why) in [
        (OnlyToken("newer"), "snapshots", "token has expired; renew the key"),
        (Capped, "snapshots", "403 AccessDenied: Download cap exceeded"),
        (EndlessListing, "snapshots", "has no further page"),
        (ErrorIn200("GET", "/config"), "snapshots", quota),
        (ErrorIn200("GET", "prefix="), "snapshots", quota),
        (ErrorIn200("DELETE", "/snapshots/"), remove.as_str(), quota),
        (ErrorIn200("PUT", "/data/"), "orch backup run b", quota),
        (DropsPacks, "orch backup run b", "has not stored it"),
    ] {
        run(dialect, &format!("! {line}")).ok().says(&[why]);
    }
    run(Google, "judge").ok();
    run(LosesPacks, "orch backup run b").code(1).says(&["has lost data"]);
}

/// MinIO has the bucket `orch.minio` and the domain `test`. So at `minio.test`, the bucket `orch`
/// only works in the host name.
#[test]
#[ignore = "scripts/test --slow backups"]
fn minio_works_with_tls_a_session_token_and_both_styles() {
    let address = std::env::var("MINIO_AT").unwrap();
    let certificate = std::env::var("MINIO_CERTIFICATE").unwrap();
    let (ip, port) = address.split_once(':').unwrap();
    let mut cluster = Cluster::empty();
    let environment = [["SSL_CERT_FILE", certificate.as_str()]];
    start_server(&mut cluster, ip.parse().unwrap(), "minio.test orch.minio.test", &environment);
    let shell = Shell::admin(&cluster);
    let run = |lines: &str| {
        shell.run(&format!(
            ". $MINIO_KEY; export SSL_CERT_FILE={certificate}; T=s3:https://{address}/orch.minio/b
             put() {{ orch backup put b --cluster --password-file pw \
             --to s3:https://minio.test:{port}/orch/b; }}
             echo sesame > pw; {lines}"
        ))
    };
    run("unset AWS_SESSION_TOKEN; ! put").ok().says(&["InvalidTokenId: The security token"]);
    run("put; orch backup run b; restic --no-cache -p pw -r $T check --read-data").ok();
    run("orch backup restore --from $T --password-file pw --dir saved").ok();
    run("orch snapshot inspect saved/cluster.snap").ok();
}
