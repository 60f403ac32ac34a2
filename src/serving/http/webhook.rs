//! The ways in which the caller of a webhook shows that it has the secret.

use axum::http::HeaderMap;
use percent_encoding::percent_decode;

use crate::http::credentials::bearer;

/// Whether a request names the secret, or has signed its body with it. `is_secret` should compare
/// digests, so that the time says nothing about the secret.
pub fn is_authenticated(
    headers: &HeaderMap,
    body: &[u8],
    is_secret: impl Fn(&[u8]) -> bool,
    is_signature: impl Fn(&[u8], &str) -> bool,
) -> bool {
    let header = |name: &str| headers.get(name).map(|value| value.as_bytes());
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let named = [header("authorization").and_then(bearer), header("x-gitlab-token")];
    let signature = text("x-gitea-signature").or_else(|| {
        text("x-hub-signature-256").or_else(|| text("x-hub-signature"))?.strip_prefix("sha256=")
    });
    let signs = |bytes: &[u8]| signature.is_some_and(|signature| is_signature(bytes, signature));
    named.into_iter().flatten().any(is_secret)
        || signs(body)
        || form_payload(body).is_some_and(|payload| signs(&payload))
}

/// The only field of a form. Gitea signs that, and GitHub the whole form.
fn form_payload(body: &[u8]) -> Option<Vec<u8>> {
    let field = body.strip_prefix(b"payload=")?.iter();
    let spaced: Vec<u8> = field.map(|&byte| if byte == b'+' { b' ' } else { byte }).collect();
    Some(percent_decode(&spaced).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::webhook_secrets::is_signature;

    fn accepts(secret: &[u8], headers: &HeaderMap, body: &[u8]) -> bool {
        let signs = |bytes: &[u8], signature: &str| is_signature(secret, bytes, signature);
        is_authenticated(headers, body, |named| named == secret, signs)
    }

    #[test]
    fn each_git_server_shows_the_secret_in_its_own_way() {
        let signature = "sha256=a777724d943eb48dc69bca8a4a6d57a04db3f9ec7e1de4e581e860265bdf3032";
        for (name, value) in [
            ("authorization", "Bearer key"),
            ("x-gitlab-token", "key"),
            ("x-hub-signature-256", signature),
            ("x-hub-signature", signature),
            ("x-gitea-signature", &signature[7..]),
        ] {
            let mut headers = HeaderMap::new();
            assert!(!accepts(b"key", &headers, b"{}"));
            headers.insert(name, value.parse().unwrap());
            assert!(accepts(b"key", &headers, b"{}"), "{name}");
            assert!(!accepts(b"other", &headers, b"{}"), "{name}");
        }
    }

    #[test]
    fn a_form_is_signed_by_its_payload_or_as_a_whole() {
        let form = b"payload=%7B%22a%22%3A+%22b%2Bc%22%7D";
        for (name, value) in [
            (
                "x-gitea-signature",
                "c68ede10ed7fed73901bd5773a5a77727779625e3300f96b5ad6b4972381f45c",
            ),
            (
                "x-hub-signature-256",
                "sha256=b5aa1794246ce9a1a0e7f5d6c792716157743c5c680183beaf13ed801146284c",
            ),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(name, value.parse().unwrap());
            assert!(accepts(b"key", &headers, form), "{name}");
            assert!(!accepts(b"other", &headers, form), "{name}");
            assert!(!accepts(b"key", &headers, b"payload=%7B%7D"), "{name}");
        }
    }
}
