//! Git's SSH transport: runs OpenSSH's `ssh`, without the host's configuration, keys and agent.
//!
//! The name is resolved here, so that `ssh` connects to an address that was checked.

use std::io::{self, Write as _};
use std::net::IpAddr;
use std::process::Stdio;

use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use zeroize::Zeroizing;

use crate::GitError;
use crate::address::SshAddress;
use crate::env::egress::{EgressError, Loopback};
use crate::error::short_text;
use crate::limits::{GIT_PACK_BYTES_MAX, GIT_REFS_BYTES_MAX};
use crate::protocol::{
    CommitFetch, FLUSH, References, ServerCapabilities, list_request, next_packet,
    parse_references, payload_size,
};
use crate::reservation::Download;

const OPTIONS: [&str; 12] = [
    "BatchMode=yes",
    "CheckHostIP=no",
    "ConnectTimeout=10",
    "GlobalKnownHostsFile=/dev/null",
    "IdentitiesOnly=yes",
    "IdentityAgent=none",
    "LogLevel=ERROR",
    "PreferredAuthentications=publickey",
    // Ends an `ssh` that a crashed server has left, even if its peer is silent.
    "ServerAliveInterval=15",
    "SetEnv=GIT_PROTOCOL=version=2",
    "StrictHostKeyChecking=yes",
    "UpdateHostKeys=no",
];
const STDERR_BYTES: u64 = 8192;

pub(crate) struct SshTransport {
    pub(crate) address: SshAddress,
    pub(crate) key: Zeroizing<String>,
    pub(crate) known_hosts: String,
    pub(crate) loopback: Loopback,
}

impl SshTransport {
    pub(crate) async fn list(&self, prefixes: &[String]) -> Result<References, GitError> {
        let (mut session, first) = self.connect().await?;
        let (server, mut references) = ServerCapabilities::parse(&first, prefixes)?;
        if server.is_version_2 {
            session.send(&list_request(prefixes)).await;
            references = parse_references(&session.receive(GIT_REFS_BYTES_MAX).await?, prefixes)?;
        }
        session.close().await;
        Ok(references)
    }

    pub(crate) async fn fetch(&self, wanted: &mut CommitFetch) -> Result<Download, GitError> {
        let (mut session, first) = self.connect().await?;
        let (server, _) = ServerCapabilities::parse(&first, &[])?;
        let request = server.fetch_request(wanted)?;
        session.send(&request).await;
        if !server.is_version_2 {
            // The list of shallow commits.
            session.receive(GIT_REFS_BYTES_MAX).await?;
        }
        let response = session.receive(GIT_PACK_BYTES_MAX).await?;
        session.close().await;
        Ok(response)
    }

    /// Also returns the server's first response. The key is in a file only until then.
    async fn connect(&self) -> Result<(SshSession, Download), GitError> {
        let found = tokio::net::lookup_host((self.address.host.as_str(), self.address.port)).await;
        let found = found.map_err(|error| GitError::Connection(error.to_string()))?;
        let allowed: Vec<IpAddr> =
            found.map(|one| one.ip()).filter(|ip| self.loopback.may_reach(*ip)).collect();
        let key = private_file(&self.key)?;
        let known_hosts = private_file(&self.known_hosts)?;
        let mut first_error = None;
        for ip in allowed {
            let mut session = self.spawn(ip, &key, &known_hosts).map_err(|error| {
                GitError::Settings(format!(
                    "can't run ssh: {error}; install OpenSSH's client on all servers, or use HTTPS"
                ))
            })?;
            match session.receive(GIT_REFS_BYTES_MAX).await {
                Ok(first) => return Ok((session, first)),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| EgressError::Forbidden.into()))
    }

    fn spawn(
        &self,
        ip: IpAddr,
        key: &NamedTempFile,
        known_hosts: &NamedTempFile,
    ) -> io::Result<SshSession> {
        let SshAddress { user, host, port, path } = &self.address;
        let alias = if *port == 22 { host.clone() } else { format!("[{host}]:{port}") };
        let mut child = Command::new("ssh")
            .env_clear()
            .envs(std::env::var_os("PATH").map(|value| ("PATH", value)))
            .args(["-T", "-F", "/dev/null", "-l", user.as_str(), "-i"])
            .arg(key.path())
            .args(OPTIONS.map(|option| format!("-o{option}")))
            .arg(format!("-oUserKnownHostsFile=\"{}\"", known_hosts.path().display()))
            .args([format!("-oHostKeyAlias={alias}"), format!("-p{port}"), ip.to_string()])
            .arg(format!("git-upload-pack '{path}'"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let output = BufReader::new(child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?);
        Ok(SshSession { child, output })
    }
}

/// A file that only this user can read; in memory, if possible.
fn private_file(text: &str) -> Result<NamedTempFile, GitError> {
    let file = NamedTempFile::new_in("/dev/shm").or_else(|_| NamedTempFile::new());
    file.and_then(|mut file| file.write_all(text.as_bytes()).map(|()| file))
        .map_err(|error| GitError::Connection(format!("can't write a file for ssh: {error}")))
}

struct SshSession {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl SshSession {
    async fn send(&mut self, request: &str) {
        if let Some(input) = &mut self.child.stdin {
            // If `ssh` has ended, the next read reports why.
            let _ = input.write_all(request.as_bytes()).await;
        }
    }

    /// The packets up to and with the next flush.
    async fn receive(&mut self, max: usize) -> Result<Download, GitError> {
        let mut response = Download::new(max);
        loop {
            let start = response.len();
            self.append(&mut response, 4).await?;
            let Some(size) = payload_size(&response[start..])? else { return Ok(response) };
            self.append(&mut response, size).await?;
            // No flush follows a server's error.
            next_packet(&mut &response[start..])?;
        }
    }

    async fn append(&mut self, response: &mut Download, size: usize) -> Result<(), GitError> {
        let added = response.grow(size)?;
        if self.output.read_exact(added).await.is_ok() {
            return Ok(());
        }
        self.child.stdin = None;
        let mut printed = Vec::new();
        if let Some(errors) = self.child.stderr.take() {
            let _ = errors.take(STDERR_BYTES).read_to_end(&mut printed).await;
        }
        let text = String::from_utf8_lossy(&printed);
        Err(GitError::Connection(if text.contains("Host key verification failed") {
            "its host key is not in the secret; verify and append the output of ssh-keyscan"
                .to_owned()
        } else if text.trim().is_empty() {
            "ssh ended without a message".to_owned()
        } else {
            short_text(&printed)
        }))
    }

    /// Ends it in order, so that the server logs no error.
    async fn close(mut self) {
        self.send(FLUSH).await;
        let _ = tokio::time::timeout(std::time::Duration::from_secs(1), self.child.wait()).await;
    }
}
