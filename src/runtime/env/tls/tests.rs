//! The verifiers, with certificates that `openssl` makes.

use std::process::Command;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

const NAMED: &str = "/CN=own -addext subjectAltName=DNS:a.example,IP:192.0.2.1";
const SIGNED: &str = "-CA ca.pem -CAkey ca.key";
const LEAF: &str = "-addext basicConstraints=CA:FALSE";

/// A directory with certificates and their keys.
pub(crate) struct Openssl(tempfile::TempDir);

impl Openssl {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// `subject` may be followed by options. The certificate is valid for 30 days.
    pub(crate) fn make(&self, name: &str, subject: &str) {
        let arguments = format!(
            "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -out {name}.pem \
             -keyout {name}.key -subj {subject}"
        );
        let mut command = Command::new("openssl");
        let made = command.args(arguments.split(' ')).current_dir(self.0.path()).output().unwrap();
        assert!(made.status.success(), "{made:?}");
    }

    fn certificate(&self, name: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_file(self.0.path().join(format!("{name}.pem"))).unwrap()
    }

    pub(crate) fn trusted(&self, name: &str) -> TrustedCertificates {
        TrustedCertificates::new(vec![self.certificate(name)]).unwrap()
    }

    fn pair(&self, certificate: &str, key: &str) -> Arc<SingleCertAndKey> {
        let key = PrivateKeyDer::from_pem_file(self.0.path().join(format!("{key}.key"))).unwrap();
        let key = PROVIDER.key_provider.load_private_key(key).unwrap();
        let pair = CertifiedKey::new(vec![self.certificate(certificate)], key);
        Arc::new(SingleCertAndKey::from(pair))
    }

    pub(crate) fn acceptor(&self, own: &str, key: &str, clients: Option<&str>) -> TlsAcceptor {
        let builder = ServerConfig::builder_with_provider(PROVIDER.clone());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let builder = match clients.map(|name| ClientTrust::Given(self.trusted(name))) {
            Some(trust) => builder.with_client_cert_verifier(Arc::new(trust)),
            None => builder.with_no_client_auth(),
        };
        TlsAcceptor::from(Arc::new(builder.with_cert_resolver(self.pair(own, key))))
    }
}

/// Whether both sides have completed the handshake.
async fn connects(client: ClientConfig, server: TlsAcceptor) -> bool {
    let (near, far) = tokio::io::duplex(64 << 10);
    let name = ServerName::try_from("a.example").unwrap();
    let client = TlsConnector::from(Arc::new(client)).connect(name, near);
    let (client, server) = tokio::join!(client, server.accept(far));
    client.is_ok() && server.is_ok()
}

fn in_days(days: i64) -> UnixTime {
    let seconds = UnixTime::now().as_secs().saturating_add_signed(days * 86_400);
    UnixTime::since_unix_epoch(Duration::from_secs(seconds))
}

#[test]
fn a_server_needs_trust_its_name_and_valid_dates() {
    let openssl = Openssl::new();
    openssl.make("ca", "/CN=ca");
    openssl.make("own", NAMED);
    openssl.make("twin", NAMED);
    openssl.make("common", "/CN=a.example");
    openssl.make("issued", &format!("{NAMED} {SIGNED} {LEAF}"));
    openssl.make("nameless", &format!("/CN=a.example {SIGNED} {LEAF}"));
    openssl.make("authority", &format!("{NAMED} {SIGNED}"));
    for (shown, trusted, host, days, expected) in [
        ("own", "own", "a.example", 0, "accepted"),
        ("own", "own", "192.0.2.1", 0, "accepted"),
        ("common", "common", "a.example", 0, "accepted"),
        ("issued", "ca", "a.example", 0, "accepted"),
        ("issued", "issued", "a.example", 0, "accepted"),
        ("own", "twin", "a.example", 0, "is not trusted; add it"),
        ("issued", "own", "a.example", 0, "is not trusted; add it"),
        ("own", "own", "own", 0, "is for other names (a.example, 192.0.2.1); use"),
        ("issued", "ca", "b.example", 0, "is for other names"),
        ("common", "common", "b.example", 0, "has no subjectAltName; issue"),
        ("nameless", "ca", "a.example", 0, "has no subjectAltName; issue"),
        ("authority", "ca", "a.example", 0, "CA:FALSE"),
        ("own", "own", "a.example", 31, "has expired (valid until 2"),
        ("issued", "ca", "a.example", 31, "has expired (valid until 2"),
        ("own", "own", "a.example", -1, "is not valid yet"),
    ] {
        let trust = ServerTrust::Given(openssl.trusted(trusted));
        let name = ServerName::try_from(host).unwrap();
        let own = openssl.certificate(shown);
        let verified = trust.verify_server_cert(&own, &[], &name, &[], in_days(days));
        let text = verified.map_or_else(|error| explain(&error), |_| "accepted".to_owned());
        assert!(text.contains(expected), "{shown} {trusted} {host} {days}: {text}");
    }
}

#[tokio::test]
async fn both_sides_need_the_key_of_their_trusted_certificate() {
    let openssl = Openssl::new();
    openssl.make("own", NAMED);
    openssl.make("twin", NAMED);
    for (server_key, client_pair, is_accepted) in [
        ("own", Some(("own", "own")), true),
        ("twin", Some(("own", "own")), false),
        ("own", Some(("own", "twin")), false),
        ("own", Some(("twin", "twin")), false),
        ("own", None, false),
    ] {
        let mut client = client_config(ServerTrust::Given(openssl.trusted("own"))).unwrap();
        if let Some((certificate, key)) = client_pair {
            client.client_auth_cert_resolver = openssl.pair(certificate, key);
        }
        let server = openssl.acceptor("own", server_key, Some("own"));
        assert_eq!(connects(client, server).await, is_accepted, "{server_key} {client_pair:?}");
    }
}

#[test]
fn a_trusted_client_needs_valid_dates_and_the_purpose() {
    let openssl = Openssl::new();
    openssl.make("ada", "/CN=ada");
    openssl.make("web", "/CN=web -addext extendedKeyUsage=serverAuth");
    let verify = |name: &str, days: i64| {
        openssl.trusted(name).verify_client(&openssl.certificate(name), &[], in_days(days))
    };
    assert_eq!(verify("ada", 0), Ok(()));
    assert!(matches!(verify("ada", 31), Err(CertificateRefusal::Expired(_))));
    assert_eq!(verify("web", 0), Err(CertificateRefusal::OtherPurpose));
}
