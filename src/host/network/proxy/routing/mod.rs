//! The third step of a request's way: finds its service, and applies the route's rules.
//!
//! May use `messages`, `replicas` and `forwarding`.

pub(crate) mod health;
pub(crate) mod request;
pub(crate) mod rules;
pub(crate) mod table;
pub(crate) mod tls_marker;
