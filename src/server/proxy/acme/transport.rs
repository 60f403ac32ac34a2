//! Sends the requests of the ACME library through the environment: with TLS only, without a proxy
//! and without redirects.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

use crate::env::egress::{EgressClient, EgressRequest, EgressRoute, EgressRules, SharedEgress};

/// The largest response is a certificate chain. Internal.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

pub(super) struct AcmeTransport(Arc<EgressClient>);

impl AcmeTransport {
    /// Trusts the certificate in the file `root`, or else the authorities of the host.
    pub(super) fn new(egress: &SharedEgress, root: Option<&Path>) -> Result<Self, BoxError> {
        let mut rules = EgressRules::new(EgressRoute::Direct);
        if let Some(path) = root {
            let mut roots = RootCertStore::empty();
            roots.add(CertificateDer::from_pem_file(path)?)?;
            rules.tls =
                Some(ClientConfig::builder().with_root_certificates(roots).with_no_client_auth());
        }
        Ok(Self(Arc::new(EgressClient::new(egress, rules))))
    }
}

impl HttpClient for AcmeTransport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let client = self.0.clone();
        Box::pin(async move { send(&client, request).await.map_err(Error::Other) })
    }
}

async fn send(
    client: &EgressClient,
    request: Request<BodyWrapper<Bytes>>,
) -> Result<BytesResponse, BoxError> {
    let (head, body) = request.into_parts();
    match head.uri.scheme_str() {
        Some("https") => {}
        Some(other) => return Err(format!("unsupported scheme {other}").into()),
        None => return Err("missing scheme".into()),
    }
    let mut request = EgressRequest::new(head.method, head.uri.to_string());
    request.headers = head.headers;
    request.body = Some(body.collect().await?.to_bytes()).filter(|body| !body.is_empty());
    let mut response = client.send(request).await?;
    let body = Bytes::from(response.body(RESPONSE_BYTES_MAX).await?);
    let (mut parts, ()) = Response::new(()).into_parts();
    (parts.status, parts.headers) = (response.status(), response.headers().clone());
    Ok(BytesResponse { parts, body: Box::new(body) })
}
