//! Client authentication: with a hashed password (`digest`), or by SASL.

pub(super) mod digest_md5;
pub(super) mod hash;
pub(super) mod jaas;

pub use self::digest_md5::SaslUsers;
pub use self::hash::HashAlgorithm;
pub use self::jaas::JaasError;
