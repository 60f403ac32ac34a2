//! The world outside the cluster: a webhook and a Git server, which are slow and sometimes fail,
//! and the provider of a pool.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use futures::future::BoxFuture;
use orch::env::egress::{
    Egress, EgressClient, EgressError, EgressRequest, EgressResponse, Loopback, Mail,
};
use orch::git::memory::MemoryRepository;
use serde_json::Value;
use tokio::time::sleep;

use super::random::{below, between};

pub const WEBHOOK: &str = "https://chat.example/hook";
/// The provider of a pool whose hosts all keep running their replicas.
pub const PROVIDER: &str = "https://hosts.example/scale";
pub const REPOSITORY: &str = "https://git.example/shop.git";
/// How often one message fails at most: less often than a server tries.
const FAILURES_MAX: u64 = 2;

#[derive(Debug, Default)]
pub struct Outside {
    pub repository: Mutex<MemoryRepository>,
    accepted: Mutex<Vec<Value>>,
    /// By message.
    failures: Mutex<BTreeMap<Bytes, u64>>,
}

impl Outside {
    /// The messages that the webhook has accepted.
    pub fn accepted(&self) -> Vec<Value> {
        self.accepted.lock().unwrap().clone()
    }

    pub fn failures(&self) -> u64 {
        self.failures.lock().unwrap().values().sum()
    }

    /// The answer may be outdated when it arrives, or truncated.
    async fn serve_git(&self, request: Bytes) -> EgressResponse {
        let (content_type, mut body) = self.repository.lock().unwrap().answer(&request);
        sleep(between(1, 800)).await;
        if below(10) == 0 {
            body.truncate(below(body.len() as u64) as usize);
        }
        let response = http::Response::builder().header("content-type", content_type);
        EgressResponse::new(response.body(body).unwrap())
    }

    fn accept(&self, message: Bytes) -> bool {
        let mut failures = self.failures.lock().unwrap();
        let failures = failures.entry(message.clone()).or_default();
        if *failures < FAILURES_MAX && below(3) == 0 {
            *failures += 1;
            return false;
        }
        self.accepted.lock().unwrap().push(serde_json::from_slice(&message).unwrap());
        true
    }
}

impl Egress for Outside {
    fn send<'a>(
        &'a self,
        _: &'a EgressClient,
        request: EgressRequest,
    ) -> BoxFuture<'a, Result<EgressResponse, EgressError>> {
        Box::pin(async move {
            if request.url.starts_with(REPOSITORY) {
                return Ok(self.serve_git(request.body.unwrap_or_default()).await);
            }
            if request.url == PROVIDER {
                let call: Value = serde_json::from_slice(&request.body.unwrap()).unwrap();
                assert!(
                    call["stop"].as_array().unwrap().is_empty(),
                    "a host with running replicas is deleted: {call}"
                );
                return Ok(EgressResponse::new(http::Response::new("")));
            }
            assert_eq!((request.method.as_str(), request.url.as_str()), ("POST", WEBHOOK));
            sleep(between(1, 500)).await;
            let is_accepted = self.accept(request.body.unwrap());
            if !is_accepted && below(4) == 0 {
                sleep(request.timeout.unwrap()).await;
                return Err(EgressError::Failed("operation timed out".to_owned()));
            }
            sleep(between(1, 500)).await;
            let response = http::Response::builder().status(if is_accepted { 200 } else { 503 });
            Ok(EgressResponse::new(response.body("").unwrap()))
        })
    }

    fn send_mail(&self, _: Mail, _: Loopback) -> BoxFuture<'_, Result<Vec<String>, EgressError>> {
        panic!("no receiver of the simulation takes mail")
    }
}
