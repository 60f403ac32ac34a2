//! Authenticates clients by `auth` requests and by SASL. ZooKeeper answers both at once, before
//! earlier requests.

use super::conn::ConnStage;
use super::{Conn, Hub};
use crate::jute::op::ErrorCode;
use crate::jute::reply::SaslReply;
use crate::jute::request::{AuthPacket, SaslRequest};
use crate::jute::{Field, Id};
use crate::limits::{ZK_ID_BYTES_MAX, ZK_IDS_BYTES_MAX, ZK_IDS_MAX};
use crate::watches::ConnId;
use crate::zookeeper::login::{Challenge, LoginError};

/// The progress of a connection's SASL login.
#[derive(Debug, Default)]
pub(super) enum SaslState {
    /// Not begun.
    #[default]
    None,
    /// The client has to respond to this.
    Challenged(Challenge),
    /// Complete; there is one for each connection.
    Done,
}

fn identity(scheme: &str, id: impl Into<String>) -> Id {
    Id { scheme: scheme.to_owned(), id: id.into() }
}

/// Whether the client has too many identities for another one of `bytes` bytes.
fn has_too_many_ids(conn: &Conn, bytes: usize) -> bool {
    conn.ids.len() >= ZK_IDS_MAX || conn.caller.bytes() + bytes > ZK_IDS_BYTES_MAX
}

impl Hub {
    pub(super) fn auth(&mut self, id: ConnId, xid: i32, body: &[u8]) {
        let config = self.context.config.clone();
        let proven = AuthPacket::from_bytes(body).ok().and_then(|packet| {
            let auth = packet.auth.unwrap_or_default();
            if auth.len() > ZK_ID_BYTES_MAX {
                return None;
            }
            match packet.scheme {
                "digest" => Some(Some(identity("digest", config.digest.identity(auth)?))),
                // Known from the connection itself.
                "ip" => Some(None),
                _ => None,
            }
        });
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let proven = match proven {
            Some(proven) if !has_too_many_ids(conn, body.len()) => proven,
            _ => {
                self.refuse_login(id, xid, ErrorCode::AuthFailed, &[]);
                return;
            }
        };
        if let Some(proven) = proven {
            if Some(&proven.id) == config.super_digest.as_ref() {
                conn.add_id(identity("super", ""));
            }
            conn.add_id(proven);
        }
        conn.reply(xid, 0, ErrorCode::Ok, &[]);
    }

    /// One step of a SASL login.
    pub(super) fn sasl(&mut self, id: ConnId, xid: i32, body: &[u8]) {
        let config = self.context.config.clone();
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let Some(users) = &config.sasl_users else {
            // Like a ZooKeeper without SASL.
            conn.reply(xid, 0, ErrorCode::Ok, &SaslReply { token: None }.to_bytes());
            return;
        };
        let Ok(SaslRequest { token: Some(token) }) = SaslRequest::from_bytes(body) else {
            self.close(id);
            return;
        };
        let step = match std::mem::take(&mut conn.login) {
            SaslState::None => {
                let random = || self.context.clock.random();
                Challenge::new(token, [random(), random(), random()]).map(|(challenge, token)| {
                    conn.login = SaslState::Challenged(challenge);
                    token
                })
            }
            SaslState::Challenged(challenge) => {
                challenge.check(token, users).and_then(|(user, token)| {
                    if has_too_many_ids(conn, user.len()) {
                        return Err(LoginError::TooManyIds);
                    }
                    conn.login = SaslState::Done;
                    if config.sasl_super.contains(&user) {
                        conn.add_id(identity("super", ""));
                    }
                    conn.add_id(identity("sasl", user));
                    Ok(token)
                })
            }
            SaslState::Done => {
                self.close(id);
                return;
            }
        };
        match step {
            Ok(token) => {
                let body = SaslReply { token: Some(&token) }.to_bytes();
                conn.reply(xid, 0, ErrorCode::Ok, &body);
            }
            Err(error) => {
                tracing::warn!(peer = %conn.peer, "closed: SASL login failed: {error}");
                let code = if config.required_schemes.contains("sasl") {
                    ErrorCode::SessionClosedRequireSaslAuth
                } else {
                    ErrorCode::AuthFailed
                };
                // Java's client reads a token whatever the error is.
                self.refuse_login(id, xid, code, &SaslReply { token: None }.to_bytes());
            }
        }
    }

    /// Whether the client has an identity of a required scheme. If not, the request is refused and
    /// the connection ends.
    pub(super) fn is_admitted(&mut self, id: ConnId, xid: i32) -> bool {
        let required = &self.context.config.required_schemes;
        let Some(conn) = self.conns.get(&id) else { return false };
        if required.is_empty() || conn.ids.iter().any(|id| required.contains(&id.scheme)) {
            return true;
        }
        tracing::info!(peer = %conn.peer, "closed: the client has not authenticated as required");
        self.refuse_login(id, xid, ErrorCode::SessionClosedRequireSaslAuth, &[]);
        false
    }

    fn refuse_login(&mut self, id: ConnId, xid: i32, code: ErrorCode, body: &[u8]) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        conn.reply(xid, 0, code, body);
        conn.pipeline.clear();
        conn.stage = ConnStage::Closing;
    }
}
