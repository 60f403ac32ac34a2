//! The server's side of DIGEST-MD5 (RFC 2831), as Java's servers speak it to ZooKeeper's clients: a
//! challenge, the client's proof that it knows the password, and the server's.

use std::collections::BTreeMap;

use md5::{Digest, Md5};

use super::jaas::{self, JaasError};
use crate::limits::ZK_SASL_TOKEN_BYTES_MAX;

/// The realm, which ZooKeeper's servers and clients have in common.
const REALM: &str = "zk-sasl-md5";
/// The service that clients log in to.
const URI: &str = "zookeeper/zk-sasl-md5";

/// The users that can log in by SASL, with their passwords.
#[derive(Clone, PartialEq, Eq)]
pub struct SaslUsers(BTreeMap<String, String>);

impl SaslUsers {
    /// The names of the users.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

impl std::fmt::Debug for SaslUsers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl std::str::FromStr for SaslUsers {
    type Err = JaasError;

    /// Reads a JAAS file.
    fn from_str(text: &str) -> Result<Self, JaasError> {
        jaas::server_users(text).map(Self)
    }
}

/// Why a login has failed, for the server's log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    #[error("the client did not begin with DIGEST-MD5; Kerberos is not supported")]
    OtherMechanism,
    #[error("invalid response: {0}")]
    Response(&'static str),
    #[error("unknown user {0:?}")]
    User(String),
    #[error("wrong password of user {0:?}")]
    Password(String),
    #[error("the client has too many identities")]
    TooManyIds,
}

/// A login that has begun: the challenge's nonce.
#[derive(Debug)]
pub struct Challenge(String);

impl Challenge {
    /// Answers the client's first token, which must be empty. Returns the server's.
    pub fn new(first: &[u8], random: [u64; 3]) -> Result<(Self, Vec<u8>), LoginError> {
        if !first.is_empty() {
            return Err(LoginError::OtherMechanism);
        }
        let nonce = random.map(|part| format!("{part:016x}")).concat();
        let token = format!("realm=\"{REALM}\",nonce=\"{nonce}\",charset=utf-8,algorithm=md5-sess");
        Ok((Self(nonce), token.into_bytes()))
    }

    /// Checks the client's response. Returns the user, and the proof that the server knows the
    /// password too.
    pub fn check(
        &self,
        response: &[u8],
        users: &SaslUsers,
    ) -> Result<(String, Vec<u8>), LoginError> {
        let fields = ResponseFields::read(response)?;
        let of = |name: &'static str| fields.0.get(name).ok_or(LoginError::Response(name));
        let name = fields.text(of("username")?)?;
        let is = |field: &[u8], expected: &str| field.eq_ignore_ascii_case(expected.as_bytes());
        let count = of("nc")?;
        let qop = fields.0.get("qop").map_or(&b"auth"[..], |qop| qop);
        for (fits, what) in [
            (fields.0.get("charset").is_none_or(|charset| is(charset, "utf-8")), "charset"),
            (*of("realm")? == REALM.as_bytes(), "realm"),
            (*of("nonce")? == self.0.as_bytes(), "nonce"),
            // Each nonce is good for one login.
            (*count == b"00000001", "nc"),
            (is(of("digest-uri")?, URI), "digest-uri"),
            (qop == b"auth", "qop"),
        ] {
            if !fits {
                return Err(LoginError::Response(what));
            }
        }
        let Some(password) = users.0.get(&name) else { return Err(LoginError::User(name)) };
        let secret = [latin(&name), latin(REALM), latin(password)].join(&b':');
        let mut session = Md5::digest(secret).to_vec();
        for part in [of("nonce")?, of("cnonce")?] {
            session.push(b':');
            session.extend_from_slice(part);
        }
        if let Some(authzid) = fields.0.get("authzid") {
            session.push(b':');
            session.extend_from_slice(authzid);
        }
        let session = hex(&session);
        let proof = |method: &[u8]| {
            let uri = hex(&[method, b":", of("digest-uri")?].concat());
            let parts =
                [session.as_bytes(), of("nonce")?, count, of("cnonce")?, qop, uri.as_bytes()];
            Ok(hex(&parts.join(&b':')))
        };
        if *of("response")? != proof(b"AUTHENTICATE")?.as_bytes() {
            return Err(LoginError::Password(name));
        }
        Ok((name, format!("rspauth={}", proof(b"")?).into_bytes()))
    }
}

/// The fields of a response, `NAME=VALUE` or `NAME="VALUE"`, separated by commas.
struct ResponseFields(BTreeMap<String, Vec<u8>>);

impl ResponseFields {
    fn read(response: &[u8]) -> Result<Self, LoginError> {
        if response.len() > ZK_SASL_TOKEN_BYTES_MAX {
            return Err(LoginError::Response("its length"));
        }
        let invalid = LoginError::Response("its syntax");
        let mut fields = BTreeMap::new();
        let mut rest = response.trim_ascii_start();
        while !rest.is_empty() {
            let end = rest.iter().position(|byte| *byte == b'=');
            let Some((name, (value, after))) =
                end.and_then(|end| Some((&rest[..end], value(&rest[end + 1..])?)))
            else {
                return Err(invalid);
            };
            let name = String::from_utf8_lossy(name.trim_ascii()).to_ascii_lowercase();
            let is_new = fields.insert(name, value).is_none();
            rest = match after.trim_ascii_start() {
                [b',', more @ ..] if is_new => more.trim_ascii_start(),
                [] if is_new => &[],
                _ => return Err(invalid),
            };
        }
        Ok(Self(fields))
    }

    /// A value as text, in the character set that the client names.
    fn text(&self, value: &[u8]) -> Result<String, LoginError> {
        if self.0.contains_key("charset") {
            String::from_utf8(value.to_vec()).map_err(|_| LoginError::Response("username"))
        } else {
            Ok(value.iter().copied().map(char::from).collect())
        }
    }
}

/// The value at the start, without its quotes, and the rest of the text.
fn value(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let Some(mut rest) = text.strip_prefix(b"\"") else {
        let end = text.iter().position(|byte| *byte == b',').unwrap_or(text.len());
        return Some((text[..end].trim_ascii_end().to_vec(), &text[end..]));
    };
    let mut value = Vec::new();
    loop {
        rest = match rest {
            [b'"', after @ ..] => return Some((value, after)),
            [b'\\', next, after @ ..] | [next, after @ ..] => {
                value.push(*next);
                after
            }
            [] => return None,
        };
    }
}

/// In ISO 8859-1 where that has all characters, otherwise in UTF-8.
fn latin(text: &str) -> Vec<u8> {
    let bytes: Option<Vec<u8>> = text.chars().map(|char| u8::try_from(char).ok()).collect();
    bytes.unwrap_or_else(|| text.as_bytes().to_vec())
}

fn hex(text: &[u8]) -> String {
    hex::encode(Md5::digest(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    const USERS: &str = "Server { DigestLoginModule required user_bob=\"bob secret\" \
                         user_j\u{f6}rg=\"\u{fc}ber\" \
                         user_\u{43f}\u{451}\u{442}\u{440}=\"\u{43a}\u{43b}\u{44e}\u{447}\"; };";

    /// What Java's client answers to the challenge of these random numbers.
    fn response(user: &str, cnonce: &str, proof: &str) -> String {
        format!(
            "charset=utf-8,username=\"{user}\",realm=\"zk-sasl-md5\",\
             nonce=\"000000000000000100000000000000020000000000000003\",nc=00000001,\
             cnonce=\"{cnonce}\",digest-uri=\"zookeeper/zk-sasl-md5\",maxbuf=65536,\
             response={proof},qop=auth,authzid=\"{user}\""
        )
    }

    fn bob() -> String {
        response(
            "bob",
            "6Z/tRZnMhX+K6EXnL+UXBalbfjxGY5gQgc80eGXO",
            "8b0298bce99d014b58030ea4d667de0a",
        )
    }

    fn check(response: &str) -> Result<(String, Vec<u8>), LoginError> {
        let (challenge, _) = Challenge::new(b"", [1, 2, 3]).unwrap();
        challenge.check(response.as_bytes(), &USERS.parse().unwrap())
    }

    #[test]
    fn java_s_clients_log_in_whatever_letters_their_names_and_passwords_have() {
        let (_, token) = Challenge::new(b"", [1, 2, 3]).unwrap();
        // With the words of ZooKeeper 3.8, but for the nonce.
        assert_eq!(
            String::from_utf8(token).unwrap(),
            "realm=\"zk-sasl-md5\",nonce=\"000000000000000100000000000000020000000000000003\",\
             charset=utf-8,algorithm=md5-sess"
        );
        let proof = b"rspauth=7a7cca83e93a7a797fad242f92652eee".to_vec();
        assert_eq!(check(&bob()), Ok(("bob".to_owned(), proof)));
        for (user, cnonce, proof) in [
            (
                "j\u{f6}rg",
                "A/56Fz0RcXUdIMLESZLD1DkoWjGopskQYhZyhNqa",
                "94372dc5f415834e8af71323dac53aaf",
            ),
            (
                "\u{43f}\u{451}\u{442}\u{440}",
                "htZAuo94M8kz2vPiyr6fZuKg/0b2+rWfuvs6PRPE",
                "c6da216ba294fe053cda9b8680f9f36a",
            ),
        ] {
            let (name, _) = check(&response(user, cnonce, proof)).unwrap();
            assert_eq!(name, user);
        }
    }

    #[test]
    fn whatever_else_comes_is_refused() {
        let other = |from: &str, to: &str| check(&bob().replace(from, to)).unwrap_err();
        assert_eq!(other("8b02", "8b03"), LoginError::Password("bob".to_owned()));
        assert_eq!(other("\"bob\"", "\"eve\""), LoginError::User("eve".to_owned()));
        for (from, to, what) in [
            ("nonce=\"0", "nonce=\"1", "nonce"),
            ("nc=00000001", "nc=00000002", "nc"),
            ("realm=\"zk", "realm=\"xk", "realm"),
            ("qop=auth", "qop=auth-int", "qop"),
            ("zookeeper/", "kafka/", "digest-uri"),
            ("utf-8", "utf-7", "charset"),
            ("response=", "respond=", "response"),
            ("maxbuf=", "qop=", "its syntax"),
            ("authzid=\"bob\"", "authzid=\"bob", "its syntax"),
        ] {
            assert_eq!(other(from, to), LoginError::Response(what), "{from} {to}");
        }
        assert_eq!(check(&"x".repeat(5000)), Err(LoginError::Response("its length")));
        let kerberos = Challenge::new(&[0x60, 0x82], [1, 2, 3]);
        assert_eq!(kerberos.unwrap_err(), LoginError::OtherMechanism);
    }
}
