//! One repository behind the real `git http-backend`, with a count of requests and with faults.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Redirect, Response};
use base64::Engine as _;
use rcgen::{CertifiedKey, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use tokio::net::{TcpListener, TcpStream};

/// How the server misbehaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GitFault {
    /// Drops each connection.
    Dead,
    /// Holds requests until the fault is removed.
    Slow,
    /// Holds only the requests for this commit.
    SlowCommit(String),
    /// Sends this commit, whichever is asked for.
    Lying(String),
    /// Leaves out the end of each response.
    Truncated,
    /// Serves a web page.
    Page,
    /// Redirects to the repository with this URL.
    Moved(String),
}

#[derive(Debug, Clone, Default)]
pub struct GitServerState {
    pub requests: usize,
    pub fault: Option<GitFault>,
    /// `USER:PASSWORD`.
    pub login: Option<String>,
    /// Protocol version 0: like Azure DevOps only with `multi_ack`, like Dulwich with `thin-pack`.
    pub is_version_0: bool,
    root: PathBuf,
}

pub struct GitServer {
    pub url: String,
    /// Its certificate as PEM.
    pub ca: String,
    state: Arc<Mutex<GitServerState>>,
    runtime: Option<tokio::runtime::Runtime>,
    ssh_servers: Vec<Child>,
    root: tempfile::TempDir,
}

impl GitServer {
    /// With an empty repository on the branch `main`.
    pub fn start() -> Self {
        Self::serve("http", &self_signed())
    }

    pub fn start_tls() -> Self {
        Self::serve("https", &self_signed())
    }

    pub fn serve(scheme: &str, made: &CertifiedKey<KeyPair>) -> Self {
        orch::env::tls::install_provider();
        let root = tempfile::tempdir().unwrap();
        run(git_in(root.path()).args(["init", "-q", "-b", "main", "repo.git"]));
        let state = GitServerState { root: root.path().to_owned(), ..GitServerState::default() };
        let state = Arc::new(Mutex::new(state));
        let router: axum::Router = axum::Router::new().fallback(answer).with_state(state.clone());
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let tls = rustls::ServerConfig::builder_with_provider(orch::env::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let tls = tls.with_single_cert(vec![made.cert.der().clone()], key).unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("{scheme}://{}/repo.git", listener.local_addr().unwrap());
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let is_plain = scheme == "http";
        runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            if is_plain {
                axum::serve(listener, router).await
            } else {
                axum::serve(TlsListener(listener, Arc::new(tls).into()), router).await
            }
        });
        Self {
            url,
            ca: made.cert.pem(),
            state,
            runtime: Some(runtime),
            ssh_servers: Vec::new(),
            root,
        }
    }

    pub fn state(&self) -> MutexGuard<'_, GitServerState> {
        self.state.lock().unwrap()
    }

    /// The working tree of the served repository.
    pub fn directory(&self) -> PathBuf {
        self.root.path().join("repo.git")
    }

    /// Runs Git in it, for example to remove files, or to create and delete branches.
    pub fn git(&self, arguments: &[&str]) -> String {
        run(git_in(&self.directory()).args(arguments))
    }

    /// Writes the files and commits the working tree as `Ada <ada@example.com>`; returns the ID.
    pub fn commit(&self, subject: &str, files: &[(&str, &str)]) -> String {
        for (path, text) in files {
            let path = self.directory().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        self.git(&["add", "--all"]);
        self.git(&["commit", "-q", "--allow-empty", "-m", subject]);
        self.git(&["rev-parse", "HEAD"])
    }

    /// Moves the current branch, and deletes the commits that no branch has any longer.
    pub fn force_push(&self, commit: &str) {
        self.git(&["reset", "-q", "--hard", commit]);
        self.git(&["reflog", "expire", "--expire=now", "--all"]);
        self.git(&["gc", "-q", "--prune=now"]);
    }

    /// Signs later commits with a new key, for example `-t ed25519`; returns its public key.
    pub fn sign_as(&self, name: &str, flags: &str) -> String {
        let public = self.key(name, flags);
        self.git(&["config", "gpg.format", "ssh"]);
        self.git(&["config", "commit.gpgsign", "true"]);
        self.git(&["config", "user.signingkey", self.root.path().join(name).to_str().unwrap()]);
        public
    }

    fn key(&self, name: &str, flags: &str) -> String {
        let public = self.root.path().join(format!("{name}.pub"));
        if !public.exists() {
            let mut command = Command::new("ssh-keygen");
            command.current_dir(self.root.path()).args(flags.split(' '));
            run(command.args(["-q", "-N", "", "-C", name, "-f", name]));
        }
        std::fs::read_to_string(public).unwrap()
    }

    /// Serves it over SSH too, in a version of the protocol; returns the URL and the secret.
    pub fn serve_ssh(&mut self, version: &str) -> (String, String) {
        let host = self.key("host", "-t ed25519");
        self.key("client", "-t ed25519");
        let mut command = Command::new("/usr/bin/python3");
        command.args(["-Wignore", "-c", include_str!("git_ssh_server.py")]);
        command.arg(self.root.path()).arg(version).stdin(Stdio::piped()).stdout(Stdio::piped());
        self.ssh_servers.push(command.spawn().unwrap());
        let output = self.ssh_servers.last_mut().unwrap().stdout.take().unwrap();
        let port = BufReader::new(output).lines().next().expect("needs python3-asyncssh").unwrap();
        let key = std::fs::read_to_string(self.root.path().join("client")).unwrap();
        (format!("ssh://git@127.0.0.1:{port}/repo.git"), format!("[127.0.0.1]:{port} {host}{key}"))
    }
}

impl Drop for GitServer {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
        for child in &mut self.ssh_servers {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn self_signed() -> CertifiedKey<KeyPair> {
    rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap()
}

fn git_in(directory: &Path) -> Command {
    let mut command = Command::new("git");
    command.current_dir(directory).env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    command.env("GIT_CONFIG_NOSYSTEM", "1");
    command.args(["-c", "user.name=Ada", "-c", "user.email=ada@example.com", "-c", "gc.auto=0"]);
    command
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

async fn answer(
    State(shared): State<Arc<Mutex<GitServerState>>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> Response {
    shared.lock().unwrap().requests += 1;
    loop {
        let state = shared.lock().unwrap().clone();
        let is_held = matches!(&state.fault, Some(GitFault::SlowCommit(id)) if body.contains(id));
        if !is_held && state.fault != Some(GitFault::Slow) {
            let work = move || respond(&state, &method, &uri, &headers, body);
            return tokio::task::spawn_blocking(work).await.unwrap();
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn respond(
    state: &GitServerState,
    method: &Method,
    uri: &Uri,
    headers: &HeaderMap,
    mut body: String,
) -> Response {
    let header = |name: &str| headers.get(name).map_or("", |value| value.to_str().unwrap());
    let redirect = |base: &str| {
        Redirect::permanent(&format!("{base}/info/refs?service=git-upload-pack")).into_response()
    };
    match (&state.fault, body.find("want ")) {
        (Some(GitFault::Dead), _) => {
            let broken = [Err::<Vec<u8>, _>(std::io::Error::other("dead"))];
            return Response::new(Body::from_stream(futures::stream::iter(broken)));
        }
        (Some(GitFault::Page), _) => return "Sign in".into_response(),
        (Some(GitFault::Moved(url)), _) => return redirect(url),
        (Some(GitFault::Lying(other)), Some(at)) => body.replace_range(at + 5..at + 45, other),
        (_, Some(_))
            if state.is_version_0
                && !(body.contains("multi_ack") && body.contains("thin-pack")) =>
        {
            return StatusCode::BAD_REQUEST.into_response();
        }
        _ => {}
    }
    let login = state.login.as_ref().map(|text| base64::prelude::BASE64_STANDARD.encode(text));
    if login.is_some_and(|login| header("authorization") != format!("Basic {login}")) {
        return StatusCode::UNAUTHORIZED.into_response();
    }
    // As GitLab does.
    if uri.path() == "/repo/info/refs" {
        return redirect("/repo.git");
    }
    if !uri.path().starts_with("/repo.git/") {
        return StatusCode::NOT_FOUND.into_response();
    }
    let mut command = git_in(&state.root);
    command.arg("http-backend").env("GIT_PROJECT_ROOT", &state.root).envs([
        ("GIT_HTTP_EXPORT_ALL", "1"),
        ("GIT_PROTOCOL", if state.is_version_0 { "" } else { header("git-protocol") }),
        ("REQUEST_METHOD", method.as_str()),
        ("PATH_INFO", uri.path()),
        ("QUERY_STRING", uri.query().unwrap_or_default()),
        ("CONTENT_TYPE", header("content-type")),
    ]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().unwrap();
    let _ = child.stdin.take().unwrap().write_all(body.as_bytes());
    let mut head = child.wait_with_output().unwrap().stdout;
    let end = head.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap();
    let mut content = head.split_off(end + 4);
    if state.fault == Some(GitFault::Truncated) {
        content.truncate(content.len().saturating_sub(4));
    }
    let mut response = axum::http::Response::builder();
    for (name, value) in
        String::from_utf8_lossy(&head).lines().filter_map(|line| line.split_once(": "))
    {
        response = if name == "Status" {
            response.status(&value[..3])
        } else {
            response.header(name, value)
        };
    }
    response.body(Body::from(content)).unwrap()
}

struct TlsListener(TcpListener, tokio_rustls::TlsAcceptor);

impl axum::serve::Listener for TlsListener {
    type Io = tokio_rustls::server::TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        loop {
            let (stream, from) = TcpListener::accept(&self.0).await.unwrap();
            if let Ok(stream) = self.1.accept(stream).await {
                return (stream, from);
            }
        }
    }

    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
