//! Finds out settings of a server that it does not report, by requests that can't change a znode.

use std::time::Duration;

use bytes::Bytes;

use super::error::WireError;
use super::wire::Wire;
use crate::jute::op::{ErrorCode, Op, PERM_WRITE, XID_AUTH};
use crate::jute::path::CONFIG;
use crate::jute::reply::{AclReply, SaslReply};
use crate::jute::request::{
    AuthPacket, ConnectRequest, CreateTtlRequest, PathRequest, RequestHeader, SaslRequest,
    SetDataRequest, WatchRequest,
};
use crate::jute::{Acl, Field, Reader};
use crate::net::SharedNet;

/// The timeout of a probe's session.
const SESSION_MS: i32 = 4000;
/// The flags of a persistent znode with a TTL.
const TTL_FLAGS: i32 = 5;

/// How clients log in by SASL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SaslMechanism {
    /// With the users and passwords of a JAAS file, which orch can read too.
    DigestMd5,
    /// With Kerberos (GSSAPI), which orch does not support.
    Kerberos,
}

/// The access that a server grants a client without credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AnonymousAccess {
    /// Whether it serves the client at all.
    pub is_served: bool,
    /// Whether it ignores ACLs, if that can be determined.
    pub skips_acls: Option<bool>,
    /// Whether it supports znodes with a TTL, if that can be determined.
    pub has_extended_types: Option<bool>,
}

/// Probes one server. Each probe fails if the server can't be reached, has no leader, or does not
/// answer in time.
#[derive(Debug)]
pub struct SettingsProbe<'a> {
    net: &'a SharedNet,
    addr: &'a str,
    wait: Duration,
    /// The longest timeout of the sessions that are left open: a server that refuses a client does
    /// not let it close its session either.
    pub left_open: Duration,
}

fn connect_request(session_id: i64) -> ConnectRequest {
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: 0,
        timeout: SESSION_MS,
        session_id,
        password: vec![0; 16],
        read_only: Some(false),
    }
}

/// The error code and the record of the response.
async fn call<'a>(
    wire: &mut Wire,
    op: Op,
    record: &impl Field<'a>,
) -> Result<(Option<ErrorCode>, Bytes), WireError> {
    let xid = if op == Op::Auth { XID_AUTH } else { 1 };
    let (header, body) = wire.call(xid, op.number(), record).await?;
    Ok((ErrorCode::of(header.err), body))
}

fn is_refusal(code: Option<ErrorCode>) -> bool {
    matches!(code, Some(ErrorCode::AuthFailed | ErrorCode::SessionClosedRequireSaslAuth))
}

impl<'a> SettingsProbe<'a> {
    /// For the server at `addr` (`host:port`, a client port); `wait` is the timeout of each probe.
    pub fn new(net: &'a SharedNet, addr: &'a str, wait: Duration) -> Self {
        Self { net, addr, wait, left_open: Duration::ZERO }
    }

    /// Runs a probe in a session of its own.
    async fn in_session<T>(
        &mut self,
        question: impl AsyncFnOnce(&mut Wire) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        let mut wire = Wire::connect(self.net, self.addr, self.wait).await?;
        let session = wire.handshake(&connect_request(0), self.wait).await?;
        let answer = tokio::time::timeout(self.wait, question(&mut wire)).await;
        let closing = async {
            wire.to.add(|out| RequestHeader { xid: 2, op: Op::CloseSession.number() }.write(out));
            wire.to.flush().await.ok()?;
            let (header, _) = super::wire::split(wire.from.next().await.ok()?).ok()?;
            (header.xid == 2 && header.err == 0).then_some(())
        };
        if !matches!(tokio::time::timeout(self.wait, closing).await, Ok(Some(()))) {
            let timeout = Duration::from_millis(session.timeout.unsigned_abs().into());
            self.left_open = self.left_open.max(timeout);
        }
        answer.unwrap_or(Err(WireError::Timeout(self.wait.as_millis())))
    }

    /// How clients log in by SASL; none if the server has no SASL. One with Kerberos and
    /// `allowSaslFailedClients` looks like that too.
    ///
    /// # Errors
    /// See [`SettingsProbe`].
    pub async fn sasl_mechanism(&mut self) -> Result<Option<SaslMechanism>, WireError> {
        self.in_session(async |wire| {
            // The first step of DIGEST-MD5: the server sends its challenge.
            let (code, body) = call(wire, Op::Sasl, &SaslRequest { token: Some(&[]) }).await?;
            if is_refusal(code) {
                // Only Kerberos's clients begin.
                return Ok(Some(SaslMechanism::Kerberos));
            }
            let SaslReply { token } = Reader::new(&body).field()?;
            Ok(token.map(|_| SaslMechanism::DigestMd5))
        })
        .await
    }

    /// What an anonymous client may do, or `with_digest` one that names a user of the scheme `digest`,
    /// which servers accept without knowing it.
    ///
    /// # Errors
    /// See [`SettingsProbe`].
    pub async fn access(&mut self, with_digest: bool) -> Result<AnonymousAccess, WireError> {
        let refused =
            AnonymousAccess { is_served: false, skips_acls: None, has_extended_types: None };
        self.in_session(async |wire| {
            let login = AuthPacket { kind: 0, scheme: "digest", auth: Some(b"orch-check:") };
            if with_digest && is_refusal(call(wire, Op::Auth, &login).await?.0) {
                return Ok(refused);
            }
            let (code, _) =
                call(wire, Op::Exists, &WatchRequest { path: CONFIG, watch: false }).await?;
            if is_refusal(code) {
                return Ok(refused);
            }
            if code == Some(ErrorCode::NoNode) {
                // Release 3.4, which closes the connection at a request for a TTL.
                return Ok(AnonymousAccess {
                    is_served: true,
                    has_extended_types: Some(false),
                    ..refused
                });
            }
            let skips_acls = skips_acls(wire).await?;
            // No znode can have this TTL.
            let path = CONFIG;
            let acl = vec![Acl::open()];
            let create = CreateTtlRequest { path, data: None, acl, flags: TTL_FLAGS, ttl: -1 };
            let (code, _) = call(wire, Op::CreateTtl, &create).await?;
            let has_extended_types = Some(code != Some(ErrorCode::Unimplemented));
            Ok(AnonymousAccess { is_served: true, skips_acls, has_extended_types })
        })
        .await
    }

    /// Whether the server reads a request of this size. It is a connect request with padding, for a
    /// session that does not exist, since that needs no credentials.
    ///
    /// # Errors
    /// See [`SettingsProbe`].
    pub async fn accepts(&self, bytes: usize) -> Result<bool, WireError> {
        let mut wire = Wire::connect(self.net, self.addr, self.wait).await?;
        wire.to.add(|out| {
            let end = out.len() + bytes;
            connect_request(1).write(out);
            out.resize(end.max(out.len()), 0);
        });
        let answer = async { wire.to.flush().await.is_ok() && wire.from.next().await.is_ok() };
        let silence = |_| WireError::Timeout(self.wait.as_millis());
        tokio::time::timeout(self.wait, answer).await.map_err(silence)
    }
}

/// Servers check the ACL before the version, and only the super user may write the server list.
async fn skips_acls(wire: &mut Wire) -> Result<Option<bool>, WireError> {
    let (code, body) = call(wire, Op::GetAcl, &PathRequest { path: CONFIG }).await?;
    if code != Some(ErrorCode::Ok) {
        return Ok((code == Some(ErrorCode::NoAuth)).then_some(false));
    }
    let AclReply { acl, stat } = Reader::new(&body).field()?;
    let may_be_open = acl.iter().any(|entry| {
        entry.perms & PERM_WRITE != 0 && ["world", "ip"].contains(&entry.id.scheme.as_str())
    });
    // Far from the znode's version, and never -1, which matches any.
    let version = (stat.version ^ (1 << 30)) & i32::MAX;
    let write = SetDataRequest { path: CONFIG, data: None, version };
    Ok(match call(wire, Op::SetData, &write).await?.0 {
        Some(ErrorCode::NoAuth) => Some(false),
        Some(ErrorCode::BadVersion) if !may_be_open => Some(true),
        _ => None,
    })
}
