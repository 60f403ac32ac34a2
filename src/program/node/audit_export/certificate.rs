//! The client certificate for a receiver of the audit log.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;

use crate::auth::config::WebFiles;
use crate::auth::web::pair;

/// Presents the certificate of the files, if there are any, and records that the receiver has
/// requested one.
#[derive(Debug)]
pub(super) struct ClientCertificate {
    files: Option<WebFiles>,
    /// The last one that could be used.
    last: Mutex<Option<Arc<CertifiedKey>>>,
    requested: AtomicBool,
}

impl ClientCertificate {
    pub(super) fn new(files: Option<WebFiles>) -> Arc<Self> {
        let this = Self { files, last: Mutex::default(), requested: AtomicBool::default() };
        this.current();
        Arc::new(this)
    }

    /// Reads the files again. While they are being renewed they may not fit together.
    pub(super) fn current(&self) -> Option<Arc<CertifiedKey>> {
        let read = pair(self.files.as_ref()?);
        let mut last = self.last.lock();
        if let Ok(read) = read {
            *last = Some(Arc::new(read));
        }
        last.clone()
    }

    /// Whether the receiver has asked for a certificate during this attempt.
    pub(super) fn was_requested(&self) -> bool {
        self.requested.load(Ordering::Relaxed)
    }

    /// Ends an attempt, and adds the remedy to its error.
    pub(super) fn finish_attempt(&self, sent: io::Result<()>) -> io::Result<()> {
        if !self.requested.swap(false, Ordering::Relaxed) {
            return sent;
        }
        let remedy = match self.files {
            None => "set --audit-cert and --audit-key",
            Some(_) => {
                "check that it trusts the one of --audit-cert, and that this has not expired"
            }
        };
        sent.map_err(|error| {
            io::Error::other(format!("{error}; it asks for a client certificate: {remedy}"))
        })
    }
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.requested.store(true, Ordering::Relaxed);
        self.current()
    }

    fn has_certs(&self) -> bool {
        self.files.is_some()
    }
}
