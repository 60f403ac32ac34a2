//! The key file for updates of DNS records, and the responses of the name server.

use hickory_proto::op::{Message, MessageType, OpCode};
use orch::config::tsig_key;
use orch::model::time::Timestamp;
use orch::server::proxy::acme::TsigRequest;

pub const KEY: &str = "key \"acme\" {\n\talgorithm hmac-sha256;\n\tsecret \"c2VjcmV0\";\n};\n";

/// As a key file: a key that is accepted can sign. As a response: no forged one passes.
pub fn feed(data: &[u8]) {
    let key = tsig_key(&String::from_utf8_lossy(data)).or_else(|_| tsig_key(KEY)).expect("a key");
    assert!(!key.secret.0.is_empty(), "the secret is empty");
    let message = Message::new(7, MessageType::Query, OpCode::Update);
    let request = TsigRequest::new(message, &key, Timestamp(0)).expect("a signed request");
    assert!(!request.is_answered_by(data).unwrap_or(false), "a forged response passes");
}
