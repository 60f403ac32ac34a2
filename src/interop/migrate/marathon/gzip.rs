//! Decompresses gzip, with a limit on the size of the result.

use std::io::Read;

use bytes::Bytes;

use super::error::SourceError;

/// Magic number of gzip.
const GZIP: [u8; 2] = [0x1f, 0x8b];

/// Whether the bytes are compressed with gzip.
pub(super) fn is_compressed(bytes: &[u8]) -> bool {
    bytes.starts_with(&GZIP)
}

/// Decompresses the bytes, to at most `max` bytes.
///
/// # Errors
/// The data is damaged or exceeds `max`.
pub(super) fn decompress(bytes: &[u8], max: u64, place: &str) -> Result<Bytes, SourceError> {
    let mut plain = Vec::new();
    let mut reader = flate2::read::MultiGzDecoder::new(bytes).take(max.saturating_add(1));
    reader
        .read_to_end(&mut plain)
        .map_err(|error| SourceError::malformed(place, format!("damaged gzip: {error}")))?;
    if plain.len() as u64 > max {
        return Err(SourceError::TooLarge { place: place.to_owned(), max, unit: "bytes" });
    }
    Ok(plain.into())
}
