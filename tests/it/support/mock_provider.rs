//! An OpenID Connect provider whose responses a test sets, to mimic real providers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use reqwest::Url;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::LoopbackAddress;
use super::provider::CLIENT_SECRET;

/// The provider's configurable responses.
#[derive(Debug, Default)]
pub struct ProviderBehavior {
    /// Claims of the ID token, beside and instead of the usual ones.
    pub claims: Value,
    /// The body of UserInfo; none: it refuses its own tokens, as AD FS does.
    pub user_info: Option<String>,
    /// The only way in which it accepts the secret: `post`, `unencoded`, or else as the standard says.
    pub client_auth: &'static str,
    /// Answers of the token endpoint before the one with tokens.
    pub errors: VecDeque<(u16, Value)>,
    /// The answer of the device endpoint; none: it has none.
    pub device: Option<Value>,
    /// Where its `jwks_uri` leads instead of to its keys.
    pub keys_at: Option<String>,
    /// The challenge of PKCE with which the last device flow began.
    pub challenge: Option<String>,
}

/// A running provider. The code of a login is its nonce.
#[derive(Debug)]
pub struct MockProvider {
    /// The claim `iss`, which ends with a slash.
    pub url: String,
    behavior: Arc<Mutex<ProviderBehavior>>,
    _runtime: tokio::runtime::Runtime,
}

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

/// A JWT; only the key with seed 1 is the provider's.
pub fn signed(claims: &Value, seed: u8) -> String {
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let signed = format!("{}.{}", part(&json!({ "alg": "EdDSA", "kid": "1" })), part(claims));
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(key(seed).sign(signed.as_bytes())))
}

impl MockProvider {
    /// Listens on a loopback address of its own.
    pub fn start() -> Self {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
        let address = LoopbackAddress::next().port(9000);
        let listener = runtime.block_on(tokio::net::TcpListener::bind(address)).unwrap();
        let url = format!("http://{address}/");
        let behavior = Arc::<Mutex<ProviderBehavior>>::default();
        let router =
            axum::Router::new().fallback(answer).with_state((url.clone(), behavior.clone()));
        runtime.spawn(async { axum::serve(listener, router).await });
        Self { url, behavior, _runtime: runtime }
    }

    /// Its behavior, for the test to change.
    pub fn behavior(&self) -> MutexGuard<'_, ProviderBehavior> {
        self.behavior.lock().unwrap()
    }
}

fn error(status: u16, body: Value) -> Response {
    (StatusCode::from_u16(status).unwrap(), Json(body)).into_response()
}

async fn answer(
    State((url, behavior)): State<(String, Arc<Mutex<ProviderBehavior>>)>,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> Response {
    let mut behavior = behavior.lock().unwrap();
    let form = Url::parse(&format!("{url}?{body}")).unwrap();
    let form: BTreeMap<String, String> = form.query_pairs().into_owned().collect();
    let field = |name: &str| form.get(name).map(String::as_str);
    let authorization = headers.get("authorization").map(|value| value.to_str().unwrap());
    let basic = |secret: &str| format!("Basic {}", STANDARD.encode(format!("orch:{secret}")));
    let has_posted =
        (field("client_id"), field("client_secret")) == (Some("orch"), Some(CLIENT_SECRET));
    let is_client = match behavior.client_auth {
        "post" => has_posted && authorization.is_none(),
        "unencoded" => authorization == Some(&basic(CLIENT_SECRET)),
        _ => authorization == Some(&basic("hush-client%3A7f3a%2Bb%2Fc")),
    };
    match uri.path() {
        "/.well-known/openid-configuration" => Json(json!({
            "issuer": url,
            "jwks_uri": format!("{url}moved"),
            "authorization_endpoint": format!("{url}page"),
            "token_endpoint": format!("{url}token"),
            "userinfo_endpoint": format!("{url}userinfo"),
            "device_authorization_endpoint": behavior.device.as_ref().map(|_| format!("{url}device")),
            "token_endpoint_auth_methods_supported": ["client_secret_basic", "client_secret_post"],
            "code_challenge_methods_supported": ["S256"],
        }))
        .into_response(),
        "/moved" => Redirect::to(behavior.keys_at.as_deref().unwrap_or("/keys")).into_response(),
        "/keys" => {
            let x = STANDARD.encode(key(1).public_key());
            let own = json!({ "kty": "OKP", "crv": "Ed25519", "kid": "1", "x": x, "n": null });
            Json(json!({ "keys": [null, { "kty": 7 }, { "kty": "AKP", "pub": "AA" }, own] }))
                .into_response()
        }
        "/userinfo" => match (&behavior.user_info, authorization) {
            (Some(body), Some("Bearer hush-access")) => body.clone().into_response(),
            _ => {
                let why = r#"Bearer error="invalid_token", error_description="another audience""#;
                (StatusCode::UNAUTHORIZED, [("www-authenticate", why)]).into_response()
            }
        },
        // It reads the client only from the form, and requires PKCE.
        "/device" if has_posted && field("code_challenge_method") == Some("S256") => {
            behavior.challenge = form.get("code_challenge").cloned();
            Json(behavior.device.clone()).into_response()
        }
        "/token" if is_client => {
            if let Some((status, body)) = behavior.errors.pop_front() {
                return error(status, body);
            }
            let verifier = field("code_verifier").unwrap_or_default().as_bytes();
            let proof =
                URL_SAFE_NO_PAD.encode(ring::digest::digest(&ring::digest::SHA256, verifier));
            if field("device_code")
                .is_some_and(|code| code != "hush device" || behavior.challenge != Some(proof))
            {
                return error(400, json!({ "error": "invalid_grant" }));
            }
            let mut claims = json!({
                "iss": url, "aud": "orch", "sub": "u-1", "exp": 4_000_000_000_u32, "nonce": field("code")
            });
            for (name, value) in behavior.claims.as_object().into_iter().flatten() {
                claims[name] = value.clone();
            }
            Json(json!({ "id_token": signed(&claims, 1), "access_token": "hush-access" }))
                .into_response()
        }
        _ => error(401, json!({ "error": "invalid_client" })),
    }
}
