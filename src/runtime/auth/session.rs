//! The session of a browser: an API token that the keyring has sealed together with the session's ID,
//! in two halves. Both together still don't reveal the token, so that a logout can end the session.
//!
//! A browser sends cookies to every port of a host, also to those of tasks. So the cookie has one half, and
//! pages keep the other, which only pages of this server can read. Scripts can't read the cookie, and a
//! request that another page makes the browser send lacks the other half.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::{SecureRandom as _, SystemRandom};
use zeroize::Zeroizing;

use super::keyring::KeyringError;
use super::signer::Signer;
use crate::model::access::BrowserSession;
use crate::model::time::Timestamp;

const PURPOSE: &str = "session of a browser";

/// Only accepted by browsers over TLS, for this host alone.
pub const COOKIE: &str = "__Host-orch";
/// The header that carries the other half.
pub const HEADER: &str = "orch-session";
/// Browsers can't set headers on WebSockets, so the half is sent as a second protocol after this
/// one.
pub const PROTOCOL: &str = "orch";

/// The session credentials in a request.
#[derive(Debug, Clone, Copy, Default)]
pub struct SessionCredentials<'a> {
    /// The header `Cookie`.
    pub cookies: &'a str,
    /// The header [`HEADER`].
    pub header: Option<&'a str>,
    /// The header `Sec-WebSocket-Protocol`.
    pub protocols: Option<&'a str>,
}

impl SessionCredentials<'_> {
    /// The sealed session; none without a session, or with only a part of one.
    pub fn secret(&self) -> Option<Vec<u8>> {
        let mut cookies = self.cookies.split(';');
        let kept =
            cookies.find_map(|cookie| cookie.trim().strip_prefix(COOKIE)?.strip_prefix('='))?;
        let shown = match self.header {
            Some(shown) => shown,
            None => self.protocols?.strip_prefix(PROTOCOL)?.strip_prefix(',')?.trim(),
        };
        combine_halves([kept, shown])
    }
}

impl Signer {
    /// The two halves of a session with the secret of a token.
    ///
    /// # Errors
    /// The keyring can't be used.
    pub fn seal_session(
        &self,
        session: BrowserSession,
        token: &[u8],
    ) -> Result<[String; 2], KeyringError> {
        let numbers = [session.opened_at.0, session.id].map(u64::to_be_bytes);
        split_secret(
            &self.seal(PURPOSE, &Zeroizing::new([numbers.as_flattened(), token].concat()))?,
        )
    }

    /// A session and the secret of its token; none unless this cluster has sealed them.
    pub fn open_session(&self, sealed: &[u8]) -> Option<(BrowserSession, Zeroizing<Vec<u8>>)> {
        let plain = self.open_sealed(PURPOSE, sealed).ok()?;
        let (opened_at, rest) = plain.split_first_chunk()?;
        let (id, token) = rest.split_first_chunk()?;
        let opened_at = Timestamp(u64::from_be_bytes(*opened_at));
        Some((BrowserSession { opened_at, id: u64::from_be_bytes(*id) }, token.to_vec().into()))
    }
}

/// Splits a secret into two texts, neither of which reveals anything about it alone.
#[expect(clippy::disallowed_methods, reason = "the simulation never logs in to the console")]
fn split_secret(secret: &[u8]) -> Result<[String; 2], KeyringError> {
    let mut pad = vec![0; secret.len()];
    SystemRandom::new().fill(&mut pad).map_err(|_| KeyringError::Random)?;
    let other: Vec<u8> = pad.iter().zip(secret).map(|(pad, byte)| pad ^ byte).collect();
    Ok([pad, other].map(|half| URL_SAFE_NO_PAD.encode(half)))
}

/// The secret of two such texts; none if they can't belong together.
fn combine_halves(halves: [&str; 2]) -> Option<Vec<u8>> {
    let [one, other] = halves.map(|half| URL_SAFE_NO_PAD.decode(half).ok());
    let one = one?;
    let other = other?;
    (one.len() == other.len()).then(|| one.iter().zip(other).map(|(one, two)| one ^ two).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_halves_are_a_secret_and_one_is_not() {
        let [one, other] = split_secret(b"orch_secret").unwrap();
        assert_eq!(combine_halves([&one, &other]).as_deref(), Some(&b"orch_secret"[..]));
        assert_ne!(split_secret(b"orch_secret").unwrap()[0], one);
        assert_eq!(combine_halves([&one, "AAAA"]), None);
        assert_eq!(combine_halves([&one, "no base64!"]), None);
    }

    #[test]
    fn a_session_has_a_cookie_and_a_header_or_protocol() {
        let [kept, shown] = split_secret(b"orch_x").unwrap();
        let cookies = &format!("a=b; {COOKIE}={kept}; c=d");
        let protocols = &format!("{PROTOCOL}, {shown}");
        let wanted = Some(b"orch_x".to_vec());
        let none = SessionCredentials::default();
        assert_eq!(SessionCredentials { cookies, header: Some(&shown), ..none }.secret(), wanted);
        assert_eq!(
            SessionCredentials { cookies, protocols: Some(protocols), ..none }.secret(),
            wanted
        );
        assert_eq!(SessionCredentials { cookies, ..none }.secret(), None);
        assert_eq!(SessionCredentials { protocols: Some(protocols), ..none }.secret(), None);
        assert_eq!(
            SessionCredentials { cookies: COOKIE, header: Some(&shown), ..none }.secret(),
            None
        );
    }
}
