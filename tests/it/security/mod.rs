//! Clusters with certificates and tokens: who gets in, who may do what, and how a running cluster
//! becomes one.

mod admission;
mod audit;
mod audit_details;
mod becoming;
mod clocks;
mod commands;
mod image_access;
mod isolation;
mod exports;
mod lagging;
mod limits;
mod members;
mod nats;
mod origins;
mod people;
mod projects;
mod providers;
mod releases;
mod roles;
mod routes;
mod secrets;
mod teams;
mod tokens;
mod topics;
mod trust;
mod values;
mod verbs;
mod web;

use serde_json::Value;

use crate::support::{Cluster, Http};

/// A client of one server with a new token, as `POST /v1/tokens` creates it.
#[track_caller]
fn with_token(cluster: &Cluster, server: &str, request: &Value) -> Http {
    let admin = cluster.http(server);
    let created = admin.json("POST", "/v1/tokens", request);
    assert_eq!(created.status, 201, "{}", created.text());
    assert_eq!(created.headers["cache-control"], "no-store");
    admin.with_token(Some(created.value()["secret"].as_str().expect("a secret")))
}
