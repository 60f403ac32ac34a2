//! The hash of `digest` identities, `USER:HASH`: an ensemble can have another one than SHA-1
//! (`DigestAuthenticationProvider.digestAlg`), and its ACLs then match no other.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::Md5;
use sha1::{Digest, Sha1};
use sha2::{Sha256, Sha384, Sha512};
use sha3::{Sha3_256, Sha3_384, Sha3_512};

/// A hash algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum HashAlgorithm {
    /// MD5.
    Md5,
    /// ZooKeeper's default.
    #[default]
    Sha1,
    /// SHA-256.
    Sha256,
    /// SHA-384.
    Sha384,
    /// SHA-512.
    Sha512,
    /// SHA3-256.
    Sha3_256,
    /// SHA3-384.
    Sha3_384,
    /// SHA3-512.
    Sha3_512,
}

impl HashAlgorithm {
    /// All, with the names that Java gives them.
    pub const ALL: [(&'static str, Self); 8] = [
        ("MD5", Self::Md5),
        ("SHA1", Self::Sha1),
        ("SHA-256", Self::Sha256),
        ("SHA-384", Self::Sha384),
        ("SHA-512", Self::Sha512),
        ("SHA3-256", Self::Sha3_256),
        ("SHA3-384", Self::Sha3_384),
        ("SHA3-512", Self::Sha3_512),
    ];

    /// The Base64 of the hash.
    fn of(self, text: &[u8]) -> String {
        match self {
            Self::Md5 => STANDARD.encode(Md5::digest(text)),
            Self::Sha1 => STANDARD.encode(Sha1::digest(text)),
            Self::Sha256 => STANDARD.encode(Sha256::digest(text)),
            Self::Sha384 => STANDARD.encode(Sha384::digest(text)),
            Self::Sha512 => STANDARD.encode(Sha512::digest(text)),
            Self::Sha3_256 => STANDARD.encode(Sha3_256::digest(text)),
            Self::Sha3_384 => STANDARD.encode(Sha3_384::digest(text)),
            Self::Sha3_512 => STANDARD.encode(Sha3_512::digest(text)),
        }
    }

    /// The length of each hash in an identity.
    pub fn length(self) -> usize {
        self.of(b"").len()
    }

    /// `USER:HASH` for the proof `USER:PASSWORD`, all of which is hashed, so that it works without
    /// a password too; none if it is no text.
    pub fn identity(self, proof: &[u8]) -> Option<String> {
        let user = std::str::from_utf8(proof).ok()?.split(':').next().unwrap_or_default();
        Some(format!("{user}:{}", self.of(proof)))
    }

    /// The algorithms whose hashes have this length, as a list for messages.
    pub fn names_of(length: usize) -> String {
        let alike = Self::ALL.iter().filter(|(_, algorithm)| algorithm.length() == length);
        alike.map(|(name, _)| *name).collect::<Vec<_>>().join(" or ")
    }
}

impl std::str::FromStr for HashAlgorithm {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let plain = |name: &str| name.replace('-', "").to_ascii_uppercase();
        let wanted = match plain(text).as_str() {
            "SHA" => "SHA1".to_owned(),
            name => name.to_owned(),
        };
        let found = Self::ALL.iter().find(|(name, _)| plain(name) == wanted);
        found
            .map(|(_, algorithm)| *algorithm)
            .ok_or_else(|| format!("use one of {}", Self::ALL.map(|(name, _)| name).join(", ")))
    }
}

impl std::fmt::Display for HashAlgorithm {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = Self::ALL.iter().find(|(_, algorithm)| algorithm == self);
        f.write_str(name.map_or("", |(name, _)| name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What `DigestAuthenticationProvider` of ZooKeeper 3.8 prints for `super:test`.
    #[test]
    fn identities_are_those_of_zookeeper() {
        for (name, identity) in [
            ("SHA1", "super:D/InIHSb7yEEbrWz8b9l71RjZJU="),
            ("sha-1", "super:D/InIHSb7yEEbrWz8b9l71RjZJU="),
            ("SHA-256", "super:wjySwxg860UATFtciuZ1lpzrCHrPeov6SPu/ZD56uig="),
            ("SHA3-256", "super:cRy/KPYuDpW/dtsepniTMpuiuupnWgdU9txltIfv3hA="),
            ("MD5", "super:yzhcGieXAe2NBWh0Znxa3g=="),
        ] {
            let algorithm: HashAlgorithm = name.parse().unwrap();
            assert_eq!(algorithm.identity(b"super:test").as_deref(), Some(identity), "{name}");
            assert_eq!(identity.len(), "super:".len() + algorithm.length(), "{name}");
        }
        assert_eq!(HashAlgorithm::Sha1.identity(b"\xff"), None);
    }

    #[test]
    fn lengths_name_their_algorithms() {
        for (name, algorithm) in HashAlgorithm::ALL {
            assert_eq!((name.parse(), algorithm.to_string().as_str()), (Ok(algorithm), name));
        }
        assert!("SHA-2".parse::<HashAlgorithm>().unwrap_err().contains("SHA-256"));
        assert_eq!(HashAlgorithm::names_of(28), "SHA1");
        assert_eq!(HashAlgorithm::names_of(44), "SHA-256 or SHA3-256");
        assert_eq!(HashAlgorithm::names_of(5), "");
    }
}
