//! TLS for the ZooKeeper endpoint, and the `x509` identity from a client's certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use orch_env::tls::{ClientTrust, TrustedCertificates};
use rustls::server::ResolvesServerCert;
use rustls::sign::SingleCertAndKey;
use tokio_rustls::TlsAcceptor;
use x509_parser::asn1_rs::{Any, ToDer};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use crate::auth;
use crate::auth::config::WebFiles;
use crate::auth::web::KeyPairError;
use crate::jute::Id;
use crate::limits::ZK_ID_BYTES_MAX;

/// The files for TLS, all in PEM format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// This server's certificate and key; none: those of the cluster.
    pub pair: Option<WebFiles>,
    /// The CA certificates for clients; without them, clients need no certificate.
    pub client_ca: Option<PathBuf>,
}

/// TLS files that can't be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file can't be used.
    #[error("--{flag} {path}: {reason}")]
    File {
        /// The flag that sets it.
        flag: &'static str,
        /// Its path.
        path: String,
        reason: String,
    },
    /// Certificate and key don't match.
    #[error("--zk-tls-cert and --zk-tls-key can't be used together: {0}")]
    Pair(String),
}

fn of_pair(error: KeyPairError, files: &WebFiles) -> TlsError {
    match error {
        KeyPairError::File { path, reason } => {
            let is_cert = files.cert.display().to_string() == path;
            let flag = if is_cert { "zk-tls-cert" } else { "zk-tls-key" };
            TlsError::File { flag, path, reason }
        }
        KeyPairError::Pair { reason, .. } => TlsError::Pair(reason),
    }
}

fn of_client_ca(path: &Path, reason: impl ToString) -> TlsError {
    let path = path.display().to_string();
    let reason = reason.to_string();
    TlsError::File { flag: "zk-tls-client-ca", path, reason }
}

fn client_trust(path: &Path) -> Result<ClientTrust, TlsError> {
    let read = auth::web::certificates(path).map_err(|error| match error {
        KeyPairError::File { reason, .. } | KeyPairError::Pair { reason, .. } => {
            of_client_ca(path, reason)
        }
    })?;
    let trusted = TrustedCertificates::new(read).map_err(|error| of_client_ca(path, error))?;
    Ok(ClientTrust::Given(trusted))
}

/// Reads the files as [`acceptor`] does.
pub fn check(files: &TlsFiles) -> Result<(), TlsError> {
    if let Some(pair) = &files.pair {
        auth::web::pair(pair).map_err(|error| of_pair(error, pair))?;
    }
    files.client_ca.iter().try_for_each(|path| client_trust(path).map(drop))
}

/// Creates the TLS acceptor. `cluster` is the certificate where no file has another one.
pub fn acceptor(
    files: &TlsFiles,
    cluster: Option<Arc<dyn ResolvesServerCert>>,
) -> Result<TlsAcceptor, TlsError> {
    let resolver: Arc<dyn ResolvesServerCert> = match (&files.pair, cluster) {
        (Some(files), _) => {
            let pair = auth::web::pair(files).map_err(|error| of_pair(error, files))?;
            Arc::new(SingleCertAndKey::from(pair))
        }
        (None, Some(cluster)) => cluster,
        (None, None) => return Err(TlsError::Pair("both are missing".to_owned())),
    };
    let provider = orch_env::tls::provider();
    let builder = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| TlsError::Pair(error.to_string()))?;
    let builder = match &files.client_ca {
        None => builder.with_no_client_auth(),
        Some(path) => builder.with_client_cert_verifier(Arc::new(client_trust(path)?)),
    };
    Ok(TlsAcceptor::from(Arc::new(builder.with_cert_resolver(resolver))))
}

/// The identity from a client's verified certificate: its subject in the format of RFC 2253, as in
/// ZooKeeper's `x509` scheme.
pub fn identity(connection: &rustls::ServerConnection) -> Vec<Id> {
    let certificate = connection.peer_certificates().and_then(|chain| chain.first());
    let subject = certificate
        .and_then(|der| X509Certificate::from_der(der).ok().map(|(_, cert)| name(cert.subject())))
        // The identity goes through the log with the client's requests.
        .filter(|subject| subject.len() <= ZK_ID_BYTES_MAX);
    subject.into_iter().map(|id| Id { scheme: "x509".to_owned(), id }).collect()
}

/// ASN.1 tags of text types: UTF8String, PrintableString, TeletexString, IA5String, GeneralString,
/// UniversalString and BMPString.
const STRING_TAGS: [u32; 7] = [12, 19, 20, 22, 27, 28, 30];

/// The complete encoding of a value in hexadecimal.
fn encoded(value: &Any<'_>) -> String {
    // Writing to memory can't fail.
    let bytes = value.to_der_vec().unwrap_or_default();
    hex::encode(bytes)
}

/// Formats a name by RFC 2253: last part first, separated by commas. Exactly like Java, since ACLs
/// of an ensemble contain that: attributes without a keyword are hexadecimal, and the bytes of a
/// text are always decoded as UTF-8.
fn name(name: &X509Name<'_>) -> String {
    let mut parts: Vec<String> = name
        .iter()
        .map(|rdn| {
            let attributes = rdn.iter().map(|attribute| {
                let oid = attribute.attr_type().to_id_string();
                let value = attribute.attr_value();
                match keyword(&oid) {
                    Some(key) if STRING_TAGS.contains(&value.tag().0) => {
                        format!("{key}={}", escape(&String::from_utf8_lossy(value.data)))
                    }
                    key => format!("{}=#{}", key.unwrap_or(&oid), encoded(value)),
                }
            });
            attributes.collect::<Vec<_>>().join("+")
        })
        .collect();
    parts.reverse();
    parts.join(",")
}

/// The keywords of RFC 2253, section 2.3; other attributes are written as numbers.
fn keyword(oid: &str) -> Option<&'static str> {
    Some(match oid {
        "2.5.4.3" => "CN",
        "2.5.4.6" => "C",
        "2.5.4.7" => "L",
        "2.5.4.8" => "ST",
        "2.5.4.9" => "STREET",
        "2.5.4.10" => "O",
        "2.5.4.11" => "OU",
        "0.9.2342.19200300.100.1.25" => "DC",
        "0.9.2342.19200300.100.1.1" => "UID",
        _ => return None,
    })
}

fn escape(value: &str) -> String {
    let first = value.chars().take_while(|c| *c == ' ').count();
    let last = value.trim_end_matches(' ').chars().count().saturating_sub(1);
    let mut out = String::with_capacity(value.len());
    for (at, c) in value.chars().enumerate() {
        let special = matches!(c, ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\');
        if special || (c == ' ' && (at < first || at > last)) {
            out.push('\\');
        }
        match c {
            '\0' => out.push_str("\\00"),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use x509_parser::asn1_rs::Tag;

    use super::*;

    #[test]
    fn what_is_no_text_is_recognized_by_its_encoding() {
        assert_eq!(encoded(&Any::from_tag_and_data(Tag(22), b"a@b")), "1603614062");
        let long = encoded(&Any::from_tag_and_data(Tag(12), &[b'x'; 300]));
        assert!(long.starts_with("0c82012c7878"), "{long}");
    }

    #[test]
    fn values_are_escaped_as_rfc_2253_says() {
        assert_eq!(escape("James \"Jim\" Smith, III"), "James \\\"Jim\\\" Smith\\, III");
        assert_eq!(escape("#a b "), "\\#a b\\ ");
        assert_eq!(escape("a=b#c"), "a\\=b\\#c");
        assert_eq!(escape("\0A"), "\\00A");
        assert_eq!(escape("plain"), "plain");
    }
}
