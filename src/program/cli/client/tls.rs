//! Why TLS with a server failed, and what to do.

use std::error::Error;
use std::io;

use reqwest::Url;
use rustls::{CertificateError, Error as TlsError};

use super::redacted;

/// A failed handshake.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HandshakeProblem {
    pub(crate) message: String,
    /// What to try.
    pub(crate) hint: String,
}

/// The TLS problem that caused an error, if any.
pub(crate) fn problem(error: &(dyn Error + 'static), server: &Url) -> Option<HandshakeProblem> {
    let (what, hint) = match cause(error)? {
        TlsError::InvalidCertificate(CertificateError::UnknownIssuer) => (
            "the server's certificate has an unknown authority".to_owned(),
            "set ORCH_CACERT to a copy of a server's ca.pem".to_owned(),
        ),
        TlsError::InvalidCertificate(CertificateError::NotValidForNameContext {
            presented,
            ..
        }) => {
            let names: Vec<&str> = presented.iter().filter_map(|name| plain(name)).collect();
            (
                format!("the server's certificate is for other names: {}", names.join(", ")),
                "one of these names in --addr or ORCH_ADDR; or set ORCH_CACERT to a copy of a \
                 server's ca.pem"
                    .to_owned(),
            )
        }
        TlsError::InvalidCertificate(
            error @ (CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYetContext { .. }),
        ) => (
            format!("the server's certificate can't be used now: {error}"),
            "set the clocks of this host and the server".to_owned(),
        ),
        TlsError::InvalidMessage(_) => {
            let mut clear = redacted(server);
            // Possible from https, the only scheme with TLS.
            let _ = clear.set_scheme("http");
            let clear = clear.as_str().trim_end_matches('/').to_owned();
            ("no TLS at this address".to_owned(), format!("use {clear}"))
        }
        error => (error.to_string(), String::new()),
    };
    Some(HandshakeProblem { message: what, hint })
}

/// The TLS error below an error.
fn cause<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e TlsError> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref::<TlsError>() {
            return Some(found);
        }
        // The source of an I/O error is that of the error which it wraps.
        let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        next = match wrapped {
            Some(wrapped) => Some(wrapped),
            None => error.source(),
        };
    }
    None
}

/// The name in `DnsName("a.example")` or `IpAddress(10.0.0.1)`.
fn plain(presented: &str) -> Option<&str> {
    let (kind, name) = presented.strip_suffix(')')?.split_once('(')?;
    matches!(kind, "DnsName" | "IpAddress").then(|| name.trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use rustls::InvalidMessage;
    use rustls::pki_types::ServerName;

    use super::*;

    #[test]
    fn each_problem_has_a_remedy() {
        let server = Url::parse("https://user:secret@s1:7400").unwrap();
        let of = |error: TlsError| {
            let wrapped = io::Error::other(io::Error::new(io::ErrorKind::InvalidData, error));
            problem(&wrapped, &server).unwrap()
        };
        let unknown = of(CertificateError::UnknownIssuer.into());
        assert_eq!(unknown.hint, "set ORCH_CACERT to a copy of a server's ca.pem");
        let names = CertificateError::NotValidForNameContext {
            expected: ServerName::try_from("s1").unwrap(),
            presented: ["DnsName(\"a.example\")", "IpAddress(10.0.0.1)", "Unsupported(0x01)"]
                .map(str::to_owned)
                .into(),
        };
        let other = of(names.into());
        assert!(other.message.ends_with("other names: a.example, 10.0.0.1"), "{other:?}");
        let clear = of(InvalidMessage::InvalidContentType.into());
        assert_eq!(clear.hint, "use http://s1:7400");
        assert_eq!(problem(&io::Error::other("no route"), &server), None);
    }
}
