//! An ACME authority that fails on demand. It checks no signatures and has no challenges. The first
//! segment of a path names a directory, and the issuer of its certificates.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{StatusCode, Uri};
use rcgen::{CertificateParams, CertificateSigningRequestParams, DnType, Issuer, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::support::LoopbackAddress;

#[derive(Default)]
pub(super) struct MockState {
    /// While set, orders for `slow.example` stay in `processing`, downloads for `late.example` get
    /// 502, and orders for `limited.example` get 429.
    pub(super) is_faulty: bool,
    pub(super) suggests_renewal: bool,
    /// Accounts so far; only the last one exists, unless it is lost.
    pub(super) accounts: usize,
    pub(super) is_account_lost: bool,
    /// Orders with `replaces`, which it refuses.
    pub(super) replacements: usize,
    /// The host name of each order, and its certificate once it is signed.
    pub(super) orders: Vec<(String, Option<String>)>,
}

fn decode(text: &Value) -> Vec<u8> {
    URL_SAFE_NO_PAD.decode(text.as_str().unwrap_or_default()).unwrap()
}

fn problem(status: StatusCode, kind: &str) -> Response {
    let body = json!({ "type": format!("urn:ietf:params:acme:error:{kind}") });
    (status, body.to_string()).into_response()
}

fn sign(request: Vec<u8>, issuer: &str) -> String {
    let mut request = CertificateSigningRequestParams::from_der(&request.into()).unwrap();
    request.params.use_authority_key_identifier_extension = true;
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, issuer);
    request.signed_by(&Issuer::new(params, KeyPair::generate().unwrap())).unwrap().pem()
}

impl MockState {
    fn order(&self, base: &str, id: usize) -> Response {
        let status = match &self.orders[id] {
            (_, None) => "ready",
            (host, _) if self.is_faulty && host == "slow.example" => "processing",
            _ => "valid",
        };
        let body = json!({
            "status": status, "authorizations": [],
            "finalize": format!("{base}/finalize/{id}"), "certificate": format!("{base}/pem/{id}"),
        });
        ([("location", format!("{base}/order/{id}"))], body.to_string()).into_response()
    }

    fn answer(&mut self, address: SocketAddr, path: &str, body: &str) -> Response {
        let parts: Vec<&str> = path.split('/').collect();
        let base = format!("https://{address}/{}", parts[1]);
        let id: usize = parts.get(3).and_then(|id| id.parse().ok()).unwrap_or_default();
        let body: Value = serde_json::from_str(body).unwrap_or_default();
        let field =
            |name: &str| serde_json::from_slice::<Value>(&decode(&body[name])).unwrap_or_default();
        let payload = field("payload");
        let host = payload["identifiers"][0]["value"].as_str().unwrap_or_default();
        let account = format!("{base}/account/{}", self.accounts);
        match parts[2] {
            "directory" => axum::Json(json!({
                "newNonce": format!("{base}/nonce"), "newAccount": format!("{base}/account"),
                "newOrder": format!("{base}/new"), "renewalInfo": format!("{base}/renewal"),
            }))
            .into_response(),
            "nonce" => [("replay-nonce", "n")].into_response(),
            "renewal" if self.suggests_renewal => {
                let window =
                    json!({ "start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z" });
                axum::Json(json!({ "suggestedWindow": window })).into_response()
            }
            "renewal" => StatusCode::NOT_FOUND.into_response(),
            "account" => {
                self.accounts += 1;
                self.is_account_lost = false;
                ([("location", format!("{base}/account/{}", self.accounts))], "{}").into_response()
            }
            _ if self.is_account_lost || field("protected")["kid"] != account => {
                problem(StatusCode::BAD_REQUEST, "accountDoesNotExist")
            }
            "new" if self.is_faulty && host == "limited.example" => {
                let refusal = problem(StatusCode::TOO_MANY_REQUESTS, "rateLimited");
                ([("retry-after", "216000")], refusal).into_response()
            }
            "new" if payload["replaces"].is_string() => {
                self.replacements += 1;
                problem(StatusCode::NOT_FOUND, "malformed")
            }
            "new" => {
                self.orders.push((host.to_owned(), None));
                self.order(&base, self.orders.len() - 1)
            }
            "finalize" => {
                let earlier = self.orders[id].1.replace(sign(decode(&payload["csr"]), parts[1]));
                assert!(earlier.is_none(), "order {id} was finalized twice");
                self.order(&base, id)
            }
            "pem" if self.is_faulty && self.orders[id].0 == "late.example" => {
                (StatusCode::BAD_GATEWAY, "<html>").into_response()
            }
            "pem" => self.orders[id].1.clone().unwrap().into_response(),
            _ => self.order(&base, id),
        }
    }
}

struct TlsListener(TcpListener, TlsAcceptor);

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

pub(super) struct MockAuthority {
    address: SocketAddr,
    state: Arc<Mutex<MockState>>,
    _runtime: tokio::runtime::Runtime,
}

impl MockAuthority {
    /// Writes the certificate of its server to `root`.
    pub(super) fn start(root: &Path) -> Self {
        orch::env::tls::install_provider();
        let address = LoopbackAddress::next().port(14_000);
        let runtime = super::runtime();
        let made = rcgen::generate_simple_self_signed([address.ip().to_string()]).unwrap();
        std::fs::write(root, made.cert.pem()).unwrap();
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let tls = rustls::ServerConfig::builder_with_provider(orch::env::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let tls = tls.with_single_cert(vec![made.cert.der().clone()], key).unwrap();
        let listener = runtime.block_on(TcpListener::bind(address)).unwrap();
        let listener = TlsListener(listener, Arc::new(tls).into());
        let state = Arc::new(Mutex::new(MockState::default()));
        let shared = state.clone();
        let router: axum::Router = axum::Router::new().fallback(move |uri: Uri, body: String| {
            std::future::ready(shared.lock().unwrap().answer(address, uri.path(), &body))
        });
        runtime.spawn(async move { axum::serve(listener, router).await });
        Self { address, state, _runtime: runtime }
    }

    pub(super) fn directory(&self, name: &str) -> String {
        format!("https://{}/{name}/directory", self.address)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, MockState> {
        self.state.lock().unwrap()
    }

    /// The number of certificates that it has signed.
    pub(super) fn signed(&self) -> usize {
        self.state().orders.iter().filter(|(_, pem)| pem.is_some()).count()
    }
}
