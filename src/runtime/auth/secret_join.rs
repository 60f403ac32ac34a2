//! Joining with a shared secret, in two calls.
//!
//! `Authorities` runs over TLS that accepts any certificate: the host proves the secret with a
//! nonce, and the server proves it with that nonce and its authorities. `AdmitBySecret` then only
//! goes to a server of those authorities, so that no other peer gets a proof that admits a member.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use orch_env::retry::Backoff;
use rustls::pki_types::CertificateDer;

use super::authority::MemberKey;
use super::credentials::Credentials;
use super::join::{
    JoinAttemptError, JoinError, RETRY_DELAY_MAX, RETRY_DELAY_MIN, TokenNet, certificates, client,
};
use super::keyring::{KeyringError, random};
use super::secret::digest;
use super::shared_secret::{SecretFile, SharedSecret};
use super::store::{joined_with, write_member};
use crate::clock::SharedClock;
use crate::model::access::{Digest, MemberId, MemberRole};
use crate::net::{SharedNet, all_addresses};
use crate::remedy::move_aside;
use crate::rpc::v1::{AdmitBySecretRequest, AuthoritiesReply, AuthoritiesRequest};

// The purposes of proofs.
const REQUEST: &str = "authorities request";
const REPLY: &str = "authorities reply";
const ADMISSION: &str = "admission";

type Chain = Vec<CertificateDer<'static>>;

/// Connections with TLS that accept any certificate. Only for messages that carry proofs.
pub fn unverified_net(net: &SharedNet, clock: &SharedClock) -> SharedNet {
    Arc::new(TokenNet { net: net.clone(), authority: None, clock: clock.clone() })
}

fn reply_parts<'a>(nonce: &'a [u8], authorities: &'a [Bytes]) -> Vec<&'a [u8]> {
    std::iter::once(nonce).chain(authorities.iter().map(|one| &one[..])).collect()
}

fn admission_parts<'a>(request: &'a AdmitBySecretRequest, authority: &'a Digest) -> [&'a [u8]; 4] {
    [&authority.0[..], request.role.as_bytes(), request.name.as_bytes(), &request.public_key[..]]
}

/// A server's reply with the certificates of its authorities; none if the proof is wrong.
pub fn authorities_reply(
    secret: &SharedSecret,
    request: &AuthoritiesRequest,
    certificates: Vec<Bytes>,
) -> Option<AuthoritiesReply> {
    let secret = secret.matching(REQUEST, &[&request.nonce[..]], &request.proof)?;
    let proof = secret.prove(REPLY, &reply_parts(&request.nonce, &certificates)).into();
    Some(AuthoritiesReply { certificates, proof })
}

/// Whether a request proves the secret to the cluster with this authority.
pub fn verify_admission(
    secret: &SharedSecret,
    request: &AdmitBySecretRequest,
    authority: &Digest,
) -> bool {
    secret.verify(ADMISSION, &admission_parts(request, authority), &request.proof)
}

fn verify_reply(secret: &SharedSecret, nonce: &[u8], reply: &AuthoritiesReply) -> bool {
    secret.verify(REPLY, &reply_parts(nonce, &reply.certificates), &reply.proof)
}

/// Why an attempt to join with a shared secret has failed.
#[derive(Debug, thiserror::Error)]
pub enum SecretJoinError {
    /// The secret's file is invalid.
    #[error(transparent)]
    Secret(#[from] JoinError),
    /// No nonce can be created.
    #[error(transparent)]
    Nonce(#[from] KeyringError),
    /// The connection has failed, or the server has refused, with this message.
    #[error("{0}")]
    Call(String),
    /// The server's reply has no valid proof.
    #[error("the server did not prove the secret; check --join")]
    NotProved,
    /// The server has none of the authorities that this host trusts.
    #[error(
        "the server belongs to another cluster, or its authority was replaced; for another \
         cluster, see Majority lost in orch help backup; for a new authority, restart this \
         process after you {}",
        move_aside(&["member.pem"], None)
    )]
    OtherCluster,
    /// The server's reply has no certificate.
    #[error("the server has no authority")]
    NoAuthority,
    /// There is no address to try.
    #[error("no server is known")]
    NoServer,
    /// All servers have failed; this is the last one.
    #[error("{server}: {error}")]
    AtServer { server: String, error: Box<SecretJoinError> },
}

/// No failure is permanent: the secrets' files may change, and a name may become free.
fn reason(error: impl Into<JoinAttemptError>) -> SecretJoinError {
    let (JoinAttemptError::Transient(why)
    | JoinAttemptError::Permanent(why)
    | JoinAttemptError::UnknownAuthority(why)) = error.into();
    SecretJoinError::Call(why)
}

/// A host that has a shared secret.
#[derive(Debug, Clone, Copy)]
pub struct SecretClient<'a> {
    pub net: &'a SharedNet,
    pub clock: &'a SharedClock,
    /// gRPC addresses of servers.
    pub servers: &'a [String],
    pub secret: &'a SecretFile,
}

impl SecretClient<'_> {
    /// The cluster's authorities, from the first server that proves the secret of agents.
    ///
    /// # Errors
    /// Why the last server did not.
    pub async fn authorities(&self) -> Result<Chain, SecretJoinError> {
        let mut why = SecretJoinError::NoServer;
        for server in all_addresses(self.net, self.servers).await {
            match self.authorities_of(&server, MemberRole::Agent).await {
                Ok((authorities, _)) => return Ok(authorities),
                Err(error) => why = SecretJoinError::AtServer { server, error: Box::new(error) },
            }
        }
        Err(why)
    }

    async fn authorities_of(
        &self,
        server: &str,
        role: MemberRole,
    ) -> Result<(Chain, SharedSecret), SecretJoinError> {
        let secret = self.secret.read()?;
        let nonce = random::<32>()?;
        let request = AuthoritiesRequest {
            role: role.to_string(),
            nonce: nonce.to_vec().into(),
            proof: secret.prove(REQUEST, &[&nonce[..]]).into(),
        };
        let net = unverified_net(self.net, self.clock);
        let mut client = client(&net, server).await.map_err(reason)?;
        let reply = client.authorities(request).await.map_err(reason)?.into_inner();
        if !verify_reply(&secret, &nonce, &reply) {
            return Err(SecretJoinError::NotProved);
        }
        Ok((certificates(reply.certificates), secret))
    }

    async fn admit_at(
        &self,
        server: &str,
        member: &MemberId,
        key: &MemberKey,
        known: Option<&Credentials>,
    ) -> Result<Chain, SecretJoinError> {
        let (authorities, secret) = self.authorities_of(server, member.role).await?;
        // A new cluster with the same secret would stop all tasks of this host.
        if let Some(known) = known
            && !known.trusted().iter().any(|own| authorities.contains(own))
        {
            return Err(SecretJoinError::OtherCluster);
        }
        let authority = digest(authorities.first().ok_or(SecretJoinError::NoAuthority)?);
        let mut request = AdmitBySecretRequest {
            role: member.role.to_string(),
            name: member.name.clone(),
            public_key: key.public().into(),
            proof: Bytes::new(),
        };
        let proof = secret.prove(ADMISSION, &admission_parts(&request, &authority));
        request.proof = proof.into();
        let net = self.net.clone();
        let clock = self.clock.clone();
        let net: SharedNet = Arc::new(TokenNet { net, authority: Some(authority), clock });
        let mut client = client(&net, server).await.map_err(reason)?;
        Ok(certificates(client.admit_by_secret(request).await.map_err(reason)?.into_inner().chain))
    }

    /// Asks each server once to replace the `known` credentials.
    pub(super) async fn readmit(
        &self,
        known: &Credentials,
        key: &MemberKey,
    ) -> Result<Chain, SecretJoinError> {
        let member = known.identity().member;
        let mut why = SecretJoinError::NoServer;
        for server in all_addresses(self.net, self.servers).await {
            match self.admit_at(&server, &member, key, Some(known)).await {
                Ok(chain) => return Ok(chain),
                Err(error) => why = SecretJoinError::AtServer { server, error: Box::new(error) },
            }
        }
        Err(why)
    }

    /// Tries until it is admitted; with `known` credentials, only by their cluster.
    async fn admit(
        &self,
        member: &MemberId,
        key: &MemberKey,
        known: Option<&Credentials>,
    ) -> Chain {
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        let mut logged: Vec<String> = Vec::new();
        loop {
            let mut reasons = Vec::new();
            for server in all_addresses(self.net, self.servers).await {
                let why = match self.admit_at(&server, member, key, known).await {
                    Ok(chain) => return chain,
                    Err(error) => error.to_string(),
                };
                if !logged.contains(&why) && !reasons.contains(&why) {
                    tracing::warn!(server, why, "joining the cluster: retrying");
                }
                reasons.push(why);
            }
            logged = reasons;
            backoff.wait().await;
        }
    }

    /// The credentials of an agent or proxy: `known` if they have its name, or else new ones, which
    /// are written to its data directory.
    pub(super) async fn credentials(
        &self,
        member: &MemberId,
        dir: &Path,
        known: Option<&Credentials>,
    ) -> Result<Credentials, JoinError> {
        if let Some(known) = known
            && known.identity().member == *member
        {
            return Ok(known.clone());
        }
        let key = MemberKey::generate()?;
        let chain = self.admit(member, &key, known).await;
        write_member(dir, &chain, &key, joined_with(dir))?;
        Ok(Credentials::from_chain(chain, &key, self.clock.clone())?)
    }
}

/// Becomes a member with a shared secret, trying until it is admitted. Returns the certificate,
/// followed by those of the authorities.
///
/// # Errors
/// The secret's file is invalid at the start.
pub async fn admit(
    net: &SharedNet,
    servers: &[String],
    secret: &SecretFile,
    member: &MemberId,
    key: &MemberKey,
    clock: &SharedClock,
) -> Result<Chain, JoinError> {
    secret.read()?;
    let client = SecretClient { net, clock, servers, secret };
    Ok(client.admit(member, key, None).await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_only_valid_for_its_nonce_and_its_authorities() {
        let secret: SharedSecret = "0123456789abcdef".parse().unwrap();
        let nonce = Bytes::from("nonce");
        let proof = secret.prove(REQUEST, &[&nonce[..]]).into();
        let request = AuthoritiesRequest { role: "agent".to_owned(), nonce, proof };
        let mut reply = authorities_reply(&secret, &request, vec![Bytes::from("own")]).unwrap();
        assert!(verify_reply(&secret, b"nonce", &reply) && !verify_reply(&secret, b"next", &reply));
        reply.certificates.push(Bytes::from("other"));
        assert!(!verify_reply(&secret, b"nonce", &reply));
        let echo = AuthoritiesReply { certificates: Vec::new(), proof: request.proof };
        assert!(!verify_reply(&secret, b"nonce", &echo));
    }
}
