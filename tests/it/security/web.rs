//! The certificate that people and programs see: the cluster's, or one from files that may change.

use std::path::Path;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::support::{Cluster, Http, LONG, LoopbackAddress, wait_until};

/// Writes a new certificate of a new authority for `name`; returns the authority in PEM format.
fn write_pair(directory: &Path, name: &str) -> String {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let key = KeyPair::generate().unwrap();
    let authority = params.self_signed(&key).unwrap().pem();
    let issuer = Issuer::new(params, key);
    let key = KeyPair::generate().unwrap();
    let own = CertificateParams::new(vec![name.to_owned()]).unwrap();
    let own = own.signed_by(&key, &issuer).unwrap();
    // The key first: until both are new, they don't fit, and the old pair stays.
    std::fs::write(directory.join("key.pem"), key.serialize_pem()).unwrap();
    std::fs::write(directory.join("cert.pem"), own.pem()).unwrap();
    authority
}

#[test]
fn another_certificate_is_served_and_read_again_when_it_changes() {
    let files = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let path = |name: &str| files.path().join(name).display().to_string();
    let cert = path("cert.pem");
    let key = path("key.pem");
    let address = cluster.add_server("s1", &["--tls-cert", &cert, "--tls-key", &key]);
    let first = write_pair(files.path(), &address.to_string());
    cluster.spawn("s1");
    let reached = |authority: &str| {
        let http = Http::secure(address.port(7400), authority, None);
        let reply = http.try_get("/readyz")?;
        if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    };
    wait_until("the API with the certificate of the files", LONG, || reached(&first));
    let second = write_pair(files.path(), &address.to_string());
    wait_until("the API with the new certificate", LONG, || reached(&second));
    assert!(reached(&first).is_err(), "the old certificate is still served");
    // Half of a pair changes nothing.
    std::fs::write(&cert, "no certificate").unwrap();
    wait_until("the server to say so", LONG, || {
        let log = cluster.log("s1");
        let reported = log.contains("the new certificate can't be used, the old one stays");
        if reported { Ok(()) } else { Err(log) }
    });
    reached(&second).unwrap();
}

#[test]
fn clients_of_zookeeper_get_the_cluster_s_certificate() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let zk = LoopbackAddress::next().port(2281).to_string();
    let name = "zk.example";
    cluster.server("s1", &["--zk-tls-addr", &zk, "--tls-name", name]);
    let mut roots = RootCertStore::empty();
    let file = cluster.login("s1").unwrap().0;
    roots.add(CertificateDer::from_pem_file(file).unwrap()).unwrap();
    let provider = orch::env::tls::provider();
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let answer = runtime.block_on(async {
        let stream = tokio::net::TcpStream::connect(&zk).await.unwrap();
        let name = ServerName::try_from(name).unwrap();
        let mut stream = connector.connect(name, stream).await.unwrap();
        stream.write_all(b"srvr").await.unwrap();
        let mut answer = Vec::new();
        // The other side may end without a word of TLS.
        let _ = stream.read_to_end(&mut answer).await;
        String::from_utf8_lossy(&answer).into_owned()
    });
    assert!(answer.contains("Mode: "), "{answer}");
}
