//! A blocking HTTP client for one server.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::Namespace;

static RUNTIME: LazyLock<Arc<Runtime>> = LazyLock::new(|| {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    Arc::new(builder.worker_threads(2).enable_all().build().unwrap())
});

/// A client of the API at one address.
#[derive(Debug, Clone)]
pub struct Http {
    base: String,
    client: reqwest::Client,
    /// The only trusted authorities.
    authorities: Vec<reqwest::Certificate>,
    /// Replaces them for a server with another clock.
    tls: Option<rustls::ClientConfig>,
    /// The secret of an API token.
    token: Option<String>,
    /// Its threads make the connections.
    runtime: Arc<Runtime>,
}

const TIMEOUT: Duration = Duration::from_secs(20);

fn client(
    authorities: &[reqwest::Certificate],
    tls: Option<&rustls::ClientConfig>,
    timeout: Duration,
) -> reqwest::Client {
    let builder = reqwest::Client::builder().no_proxy().timeout(timeout);
    let builder = match tls {
        Some(tls) => builder.tls_backend_preconfigured(tls.clone()),
        None => builder.tls_certs_only(authorities.iter().cloned()),
    };
    builder.build().unwrap()
}

/// A clock that is so many seconds ahead of the machine's.
#[derive(Debug)]
struct ShiftedClock(i64);

impl rustls::time_provider::TimeProvider for ShiftedClock {
    fn current_time(&self) -> Option<UnixTime> {
        let seconds = UnixTime::now().as_secs().checked_add_signed(self.0)?;
        Some(UnixTime::since_unix_epoch(Duration::from_secs(seconds)))
    }
}

/// TLS that trusts these certificates (PEM), by a clock that is `ahead` seconds ahead.
pub fn tls_config(authorities: &str, ahead: i64) -> rustls::ClientConfig {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(authorities.as_bytes()) {
        roots.add(certificate.unwrap()).unwrap();
    }
    let provider = orch::env::tls::provider();
    rustls::ClientConfig::builder_with_details(provider, Arc::new(ShiftedClock(ahead)))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth()
}

/// A complete response.
#[derive(Debug, Clone)]
pub struct Reply {
    /// Status code.
    pub status: u16,
    /// Header fields.
    pub headers: reqwest::header::HeaderMap,
    pub body: Vec<u8>,
}

impl Http {
    /// A client of `http://ADDRESS`.
    pub fn new(address: impl std::fmt::Display) -> Self {
        Self::of(format!("http://{address}"), Vec::new(), None)
    }

    /// A client of `https://ADDRESS` that trusts these certificates (PEM).
    pub fn secure(address: impl std::fmt::Display, authorities: &str, token: Option<&str>) -> Self {
        let authorities = reqwest::Certificate::from_pem_bundle(authorities.as_bytes()).unwrap();
        Self::of(format!("https://{address}"), authorities, token.map(str::to_owned))
    }

    fn of(base: String, authorities: Vec<reqwest::Certificate>, token: Option<String>) -> Self {
        // Fails if it is installed already, which is fine.
        orch::env::tls::install_provider();
        let client = client(&authorities, None, TIMEOUT);
        Self { base, client, authorities, tls: None, token, runtime: RUNTIME.clone() }
    }

    /// The same with other settings of TLS.
    pub fn with_tls(self, tls: rustls::ClientConfig) -> Self {
        Self { tls: Some(tls), ..self }.timeout(TIMEOUT)
    }

    /// The same, connecting from within a network namespace.
    pub fn within(self, namespace: &Namespace) -> Self {
        Self { runtime: Arc::new(namespace.runtime()), ..self }
    }

    /// The same with another token, or none.
    pub fn with_token(&self, token: Option<&str>) -> Self {
        Self { token: token.map(str::to_owned), ..self.clone() }
    }

    /// The same with another timeout for the whole exchange.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.client = client(&self.authorities, self.tls.as_ref(), timeout);
        self
    }

    /// One exchange. `Err` if there was no answer.
    pub fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Result<Reply, String> {
        let method = method.parse::<reqwest::Method>().unwrap();
        let mut request = self.client.request(method, format!("{}{path}", self.base)).body(body);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let exchange = self.runtime.spawn(async {
            let response = request.send().await.map_err(|error| format!("{error:?}"))?;
            let status = response.status().as_u16();
            let headers = response.headers().clone();
            let body = response.bytes().await.map_err(|error| format!("{error:?}"))?.to_vec();
            Ok(Reply { status, headers, body })
        });
        // Unlike tokio's, this `block_on` may be called in an async test.
        futures::executor::block_on(exchange).unwrap()
    }

    /// GET. `Err` if there was no answer.
    pub fn try_get(&self, path: &str) -> Result<Reply, String> {
        self.send("GET", path, &[], Vec::new())
    }

    /// GET of JSON, for a probe. `Err` unless the status is 200.
    pub fn read(&self, path: &str) -> Result<Value, String> {
        let reply = self.try_get(path)?;
        if reply.status != 200 {
            return Err(format!("GET {path}: status {}: {}", reply.status, reply.text()));
        }
        Ok(reply.value())
    }

    /// The same for the items of a list's first page.
    pub fn list(&self, path: &str) -> Result<Vec<Value>, String> {
        serde_json::from_value(self.read(path)?["items"].take()).map_err(|error| error.to_string())
    }

    /// GET.
    #[track_caller]
    pub fn get(&self, path: &str) -> Reply {
        self.try_get(path).unwrap_or_else(|error| panic!("GET {path}: {error}"))
    }

    /// Any method with a JSON body.
    #[track_caller]
    pub fn json(&self, method: &str, path: &str, body: &Value) -> Reply {
        self.send(method, path, &[("content-type", "application/json")], body.to_string().into())
            .unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }
}

impl Reply {
    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON.
    #[track_caller]
    pub fn value(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("no JSON ({error}): {}", self.text()))
    }

    /// The same, if the status is 2xx.
    #[track_caller]
    pub fn ok(self) -> Self {
        assert!((200..300).contains(&self.status), "status {}: {}", self.status, self.text());
        self
    }
}
