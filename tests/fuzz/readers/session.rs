//! What browsers bring for their session.

use orch::auth::session::SessionCredentials;

/// Up to three headers in lines of their own: both halves give a secret as long as each of them, and less gives
/// none.
pub fn feed(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let mut lines = text.splitn(3, '\n');
    let cookies = lines.next().unwrap_or_default();
    let brought = SessionCredentials { cookies, header: lines.next(), protocols: lines.next() };
    if let Some(secret) = brought.secret() {
        assert!(secret.len() < cookies.len(), "{} bytes", secret.len());
        let without = SessionCredentials { header: None, protocols: None, ..brought };
        assert_eq!(without.secret(), None, "a cookie is enough");
    }
}
