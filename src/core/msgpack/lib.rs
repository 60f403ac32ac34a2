//! MessagePack with field names: the encoding of log entries, snapshots, and model types in gRPC.
//!
//! `rmp_serde` writes it. Its decoder compiles all of MessagePack again for each type and each list
//! of field names, which is 40 % of the machine code of `state`. So `token` reads the bytes once
//! for all types, and `decoder` has only the one form in which a type is written: a struct is a
//! map, and fields and variants have names.

mod decoder;
#[cfg(test)]
mod tests;
mod token;

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why a value can't be encoded or decoded.
#[derive(Debug)]
pub struct Error(Box<str>);

impl Error {
    #[cold]
    fn new(message: &dyn fmt::Display) -> Self {
        Self(message.to_string().into())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

impl serde::de::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::new(&message)
    }
}

/// Encodes a value.
///
/// # Errors
/// Never for types that derive `Serialize`.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, Error> {
    // Spares most values five reallocations.
    let mut bytes = Vec::with_capacity(256);
    encode_into(value, &mut bytes).map(|()| bytes)
}

/// Appends an encoded value to `bytes`.
///
/// # Errors
/// As [`encode`].
pub fn encode_into<T: Serialize>(value: &T, bytes: &mut Vec<u8>) -> Result<(), Error> {
    rmp_serde::encode::write_named(bytes, value).map_err(|error| Error::new(&error))
}

/// Decodes a value that fills all of `bytes`.
///
/// # Errors
/// The bytes are no value of this type, are nested too deeply, or continue after it.
pub fn decode<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    let mut decoder = decoder::Decoder::new(bytes);
    let value = T::deserialize(&mut decoder)?;
    decoder.finish()?;
    Ok(value)
}
