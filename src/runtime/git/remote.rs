//! A repository on a server.

use std::fmt;

use crate::address::GitAddress;
use crate::env::egress::Loopback;
use crate::env::{Env, Offload};
use crate::http::HttpTransport;
use crate::limits::{GIT_FETCH_TIMEOUT_MS, GIT_LIST_TIMEOUT_MS};
use crate::model::time::Millis;
use crate::protocol::{CommitFetch, References, extract_pack};
use crate::reservation::MemoryReservation;
use crate::ssh::SshTransport;
use crate::{Checkout, Credentials, GitError, ObjectId};

/// Keep it between polls: it caches the server's capabilities and the connection.
pub struct Remote {
    transport: GitTransport,
    offload: Offload,
}

enum GitTransport {
    Http(Box<HttpTransport>),
    Ssh(SshTransport),
}

impl fmt::Debug for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Remote").finish_non_exhaustive()
    }
}

impl Remote {
    /// Sends nothing yet.
    ///
    /// # Errors
    /// The URL is invalid, or the credentials don't fit it.
    pub fn new(
        env: &Env,
        url: &str,
        credentials: Option<Credentials>,
        loopback: Loopback,
    ) -> Result<Self, GitError> {
        let transport = match (GitAddress::parse(url).map_err(settings)?, credentials) {
            (GitAddress::Ssh(address), Some(Credentials::Ssh { key, known_hosts })) => {
                GitTransport::Ssh(SshTransport { address, key, known_hosts, loopback })
            }
            (GitAddress::Ssh(_), _) => {
                return Err(settings("an SSH URL needs a private key; set a secret that has one"));
            }
            (_, Some(Credentials::Ssh { .. })) => {
                return Err(settings("the secret has an SSH key; use an SSH URL, or a token"));
            }
            (GitAddress::Http { url, user }, credentials) => {
                let http = HttpTransport::new(&env.egress, url, user, credentials, loopback)?;
                GitTransport::Http(Box::new(http))
            }
        };
        Ok(Self { transport, offload: env.offload })
    }

    /// Trusts these authorities, or the server's own certificate, instead of those of the host.
    ///
    /// # Errors
    /// `pem` has no valid certificate, or the URL is not HTTPS.
    pub fn with_ca(mut self, pem: impl AsRef<[u8]>) -> Result<Self, GitError> {
        let trusted = match &mut self.transport {
            GitTransport::Http(http) if http.is_encrypted() => http.trust(pem.as_ref()),
            _ => return Err(settings("a CA applies only to https:// URLs; remove it")),
        };
        trusted.ok_or_else(|| settings("the CA is not valid; use certificates in PEM format"))?;
        Ok(self)
    }

    /// The references that begin with one of the prefixes, or all without any. An annotated tag has
    /// the ID of its commit. After a success, the next call is one request.
    ///
    /// # Errors
    /// See [`GitError`].
    pub async fn list_refs(&self, prefixes: &[String]) -> Result<References, GitError> {
        match &self.transport {
            GitTransport::Http(http) => within(GIT_LIST_TIMEOUT_MS, http.list(prefixes)).await,
            GitTransport::Ssh(ssh) => within(GIT_LIST_TIMEOUT_MS, ssh.list(prefixes)).await,
        }
    }

    /// A commit with all its files.
    ///
    /// # Errors
    /// See [`GitError`]. Servers may refuse a commit that is not the tip of a reference.
    pub async fn fetch(&self, id: ObjectId) -> Result<Checkout, GitError> {
        self.download(&mut CommitFetch::all_files(id)).await
    }

    /// A commit without the contents of files above this size, if the server can leave them out.
    ///
    /// # Errors
    /// As [`Self::fetch`].
    pub async fn fetch_small_files(
        &self,
        id: ObjectId,
        bytes_max: usize,
    ) -> Result<Checkout, GitError> {
        let mut wanted = CommitFetch { id, file_bytes_max: Some(bytes_max), is_filtered: false };
        match self.download(&mut wanted).await {
            // A server that offers filters may refuse the one by size, in any way.
            Err(
                GitError::Refused(_)
                | GitError::Status(..)
                | GitError::Invalid(_)
                | GitError::Connection(_),
            ) if wanted.is_filtered => {}
            result => return result,
        }
        self.fetch(id).await
    }

    async fn download(&self, wanted: &mut CommitFetch) -> Result<Checkout, GitError> {
        let response = match &self.transport {
            GitTransport::Http(http) => within(GIT_FETCH_TIMEOUT_MS, http.fetch(wanted)).await?,
            GitTransport::Ssh(ssh) => within(GIT_FETCH_TIMEOUT_MS, ssh.fetch(wanted)).await?,
        };
        let id = wanted.id;
        let filter = if wanted.is_filtered { wanted.file_bytes_max } else { None };
        let unpacked = self.offload.run(move || {
            let mut memory = MemoryReservation::default();
            memory.grow(response.len())?;
            let pack = extract_pack(&response)?;
            drop(response);
            Checkout::from_filtered_pack(&pack, id, filter)
        });
        unpacked.await.map_err(|error| GitError::Connection(error.to_string()))?
    }
}

fn settings(why: &str) -> GitError {
    GitError::Settings(why.to_owned())
}

async fn within<T>(
    millis: u64,
    work: impl Future<Output = Result<T, GitError>>,
) -> Result<T, GitError> {
    let limit = Millis(millis);
    tokio::time::timeout(limit.as_duration(), work).await.map_err(|_| GitError::Timeout(limit))?
}
