//! Client authentication: with a hashed password (`digest`), or by SASL.

mod digest_md5;
mod hash;
mod jaas;

pub use self::digest_md5::{Challenge, LoginError, SaslUsers};
pub use self::hash::HashAlgorithm;
pub use self::jaas::JaasError;
