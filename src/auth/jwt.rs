//! JWTs of issuers (RFC 7519): their signatures by public keys, and their claims.
//!
//! The key decides which algorithms are possible, never the token alone; there are no shared keys.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self as ring_signature, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::limits::{JWT_BYTES_MAX, USER_GROUPS_MAX};
use crate::model::issuer::{Provider, User};
use crate::model::name::IssuerName;
use crate::model::role::{is_plain, matches};
use crate::model::time::Timestamp;

/// How far the clocks of issuer and server may differ, in milliseconds.
const LEEWAY: u64 = 60_000;

/// The public keys of an issuer (RFC 7517).
#[derive(Debug, Clone, Default, Deserialize)]
pub struct KeySet {
    keys: Vec<Key>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Key {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    r#use: Option<String>,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

#[derive(Debug, Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<Value>,
}

/// A JWT whose signature is not checked yet.
pub struct Jwt<'t> {
    header: Header,
    claims: Map<String, Value>,
    signed: &'t str,
    signature: Vec<u8>,
}

impl std::fmt::Debug for Jwt<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Jwt").field("header", &self.header).finish_non_exhaustive()
    }
}

fn bytes(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

impl Key {
    fn has_signed(&self, jwt: &Jwt<'_>) -> Option<()> {
        use ring_signature as with;
        let (algorithm, message) = (jwt.header.alg.as_str(), jwt.signed.as_bytes());
        let is_for = self.alg.as_ref().is_none_or(|own| own == algorithm)
            && self.r#use.as_ref().is_none_or(|purpose| purpose == "sig")
            && (jwt.header.kid.is_none() || self.kid == jwt.header.kid);
        is_for.then_some(())?;
        let rsa = |parameters| {
            let (n, e) = (bytes(&self.n)?, bytes(&self.e)?);
            // Some issuers write the modulus with a sign.
            let key = RsaPublicKeyComponents { n: n.strip_prefix(&[0]).unwrap_or(&n), e: &e };
            key.verify(parameters, message, &jwt.signature).ok()
        };
        let curve = |algorithm, key: Vec<u8>| {
            UnparsedPublicKey::new(algorithm, key).verify(message, &jwt.signature).ok()
        };
        let point = || Some([vec![4], bytes(&self.x)?, bytes(&self.y)?].concat());
        match (self.kty.as_str(), self.crv.as_str(), algorithm) {
            ("RSA", _, "RS256") => rsa(&with::RSA_PKCS1_2048_8192_SHA256),
            ("RSA", _, "RS384") => rsa(&with::RSA_PKCS1_2048_8192_SHA384),
            ("RSA", _, "RS512") => rsa(&with::RSA_PKCS1_2048_8192_SHA512),
            ("RSA", _, "PS256") => rsa(&with::RSA_PSS_2048_8192_SHA256),
            ("RSA", _, "PS384") => rsa(&with::RSA_PSS_2048_8192_SHA384),
            ("RSA", _, "PS512") => rsa(&with::RSA_PSS_2048_8192_SHA512),
            ("EC", "P-256", "ES256") => curve(&with::ECDSA_P256_SHA256_FIXED, point()?),
            ("EC", "P-384", "ES384") => curve(&with::ECDSA_P384_SHA384_FIXED, point()?),
            ("OKP", "Ed25519", "EdDSA" | "Ed25519") => curve(&with::ED25519, bytes(&self.x)?),
            _ => None,
        }
    }
}

impl KeySet {
    /// Whether one of its keys has signed a token.
    pub fn has_signed(&self, jwt: &Jwt<'_>) -> bool {
        self.keys.iter().any(|key| key.has_signed(jwt).is_some())
    }
}

impl<'t> Jwt<'t> {
    /// Reads a token; none if the text is no signed JWT.
    pub fn parse(text: &'t str) -> Option<Self> {
        let (signed, signature) = text.rsplit_once('.').filter(|_| text.len() <= JWT_BYTES_MAX)?;
        let (header, claims) = signed.split_once('.')?;
        let header: Header = serde_json::from_slice(&bytes(header)?).ok()?;
        let claims = serde_json::from_slice(&bytes(claims)?).ok()?;
        // No extension is understood.
        header.crit.is_none().then_some(())?;
        Some(Self { header, claims, signed, signature: bytes(signature)? })
    }

    /// A claim by its name, or by its path with dots, for example `realm_access.roles`.
    fn claim(&self, name: &str) -> Option<&Value> {
        self.claims.get(name).or_else(|| {
            let mut path = name.split('.');
            let top = self.claims.get(path.next()?)?;
            path.try_fold(top, |value, key| value.get(key))
        })
    }

    /// A claim that is one text.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.claim(name)?.as_str()
    }

    /// The values of a claim that is one value, or a list.
    fn texts(&self, name: &str) -> Vec<String> {
        let text = |value: &Value| match value {
            Value::String(text) => Some(text.clone()),
            Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
            _ => None,
        };
        match self.claim(name) {
            Some(Value::Array(values)) => values.iter().filter_map(text).collect(),
            value => value.and_then(text).into_iter().collect(),
        }
    }

    /// Whether it is meant for this audience.
    pub fn is_for(&self, audience: &str) -> bool {
        self.texts("aud").iter().any(|one| one == audience)
    }

    fn time(&self, name: &str) -> Option<u64> {
        Some((self.claims.get(name)?.as_f64()? * 1000.0) as u64)
    }

    /// Checks the claims, not the signature. Returns the user, and until when the token is accepted.
    ///
    /// # Errors
    /// What is wrong, as the end of a sentence about the token.
    pub fn user(
        &self,
        (issuer, provider): (&IssuerName, &Provider),
        audience: &str,
        now: Timestamp,
    ) -> Result<(User, Timestamp), String> {
        if self.text("iss") != Some(&provider.url) {
            return Err(format!("is not of {}", provider.url));
        }
        if !self.is_for(audience) {
            return Err(format!("is not for the audience {audience}"));
        }
        let end = self.time("exp").ok_or("has no claim exp")?.saturating_add(LEEWAY);
        if end <= now.0 {
            return Err("has expired".to_owned());
        }
        if self.time("nbf").is_some_and(|begin| begin > now.0 + LEEWAY) {
            return Err("is not valid yet".to_owned());
        }
        for (claim, pattern) in &provider.require {
            if !self.texts(claim).iter().any(|value| matches(pattern, value)) {
                return Err(format!("lacks the value of claim {claim} that is required"));
            }
        }
        let claim = &provider.user_claim;
        let name = self.text(claim).filter(|name| is_plain(name));
        let name = name.ok_or_else(|| format!("has no name in claim {claim}"))?.to_owned();
        if claim == "email" && self.texts("email_verified") == ["false"] {
            return Err("has an email address that is not verified".to_owned());
        }
        let mut groups = self.texts(&provider.groups_claim);
        groups.retain(|group| is_plain(group));
        if groups.len() > USER_GROUPS_MAX {
            return Err(format!("has more than {USER_GROUPS_MAX} groups"));
        }
        let user = User { issuer: issuer.clone(), name, groups: groups.into_iter().collect() };
        Ok((user, Timestamp(end)))
    }
}

#[cfg(test)]
mod tests {
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;
    use crate::model::time::Millis;

    fn token(header: &Value, claims: &Value, seed: u8) -> (String, KeySet) {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap();
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let signed = format!("{}.{}", part(header), part(claims));
        let signature = URL_SAFE_NO_PAD.encode(pair.sign(signed.as_bytes()));
        let x = URL_SAFE_NO_PAD.encode(pair.public_key());
        let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "1", "x": x }] });
        (format!("{signed}.{signature}"), serde_json::from_value(keys).unwrap())
    }

    #[test]
    fn the_key_decides_what_is_a_signature() {
        let (_, keys) = token(&json!({}), &json!({}), 1);
        let is_signed = |header: Value, seed| {
            Jwt::parse(&token(&header, &json!({}), seed).0).is_some_and(|jwt| keys.has_signed(&jwt))
        };
        assert!(is_signed(json!({ "alg": "EdDSA", "kid": "1" }), 1));
        assert!(is_signed(json!({ "alg": "EdDSA" }), 1));
        assert!(!is_signed(json!({ "alg": "EdDSA" }), 2));
        assert!(!is_signed(json!({ "alg": "EdDSA", "kid": "2" }), 1));
        assert!(!is_signed(json!({ "alg": "EdDSA", "crit": ["b64"] }), 1));
        for algorithm in ["none", "HS256", "RS256", "ES256"] {
            assert!(!is_signed(json!({ "alg": algorithm }), 1), "{algorithm}");
        }
    }

    #[test]
    fn each_claim_is_checked() {
        let provider = Provider {
            url: "https://id.example".into(),
            authorities: None,
            client_id: None,
            client_secret: Vec::new(),
            scopes: Vec::new(),
            audience: None,
            user_claim: "email".into(),
            groups_claim: "realm.roles".into(),
            require: [("ref".into(), "refs/heads/*".into())].into(),
            ttl: Millis(1),
        };
        let user = |key: &str, value: Value| {
            let mut claims = json!({
                "iss": provider.url, "aud": ["other", "orch"], "exp": 1000, "email": "a@b",
                "realm": { "roles": ["ops", 7] }, "ref": "refs/heads/main"
            });
            claims[key] = value;
            let (text, _) = token(&json!({ "alg": "EdDSA" }), &claims, 1);
            let issuer = "sso".parse().unwrap();
            Jwt::parse(&text).unwrap().user((&issuer, &provider), "orch", Timestamp(900_000))
        };
        let (good, end) = user("nbf", json!(950)).unwrap();
        assert_eq!((good.name.as_str(), good.groups.len(), end.0), ("a@b", 2, 1_060_000));
        for (key, value, why) in [
            ("iss", json!("https://id.example/"), "is not of"),
            ("aud", json!("other"), "audience"),
            ("exp", json!(840), "expired"),
            ("exp", Value::Null, "no claim exp"),
            ("nbf", json!(961), "not valid yet"),
            ("ref", json!("refs/pull/1"), "claim ref"),
            ("email", json!("a\nb"), "no name"),
            ("email_verified", json!(false), "not verified"),
        ] {
            assert!(user(key, value).unwrap_err().contains(why), "{key}");
        }
    }
}
