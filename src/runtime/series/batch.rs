//! The samples of one moment, as agents send them and as a server logs them.

use serde::{Deserialize, Serialize};

use crate::limits::SERIES_BATCH_BYTES_MAX;

/// The best compression for the CPU time.
const COMPRESSION_LEVEL: i32 = 1;

/// The samples of one moment.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct SampleBatch {
    /// Milliseconds since 1970: a multiple of the grid interval.
    pub at: i64,
    /// The node that measured it: a label of all samples. Empty if it was no node.
    pub instance: String,
    /// The samples, grouped by shared labels.
    pub groups: Vec<SampleGroup>,
}

/// Samples that share labels: those of a host, or of a replica.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct SampleGroup {
    /// Labels of all its samples.
    pub labels: Vec<(String, String)>,
    pub samples: Vec<Sample>,
}

/// A value with the name of its series.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Sample {
    /// The name of its series.
    pub name: String,
    /// Labels that others of the group don't have.
    pub labels: Vec<(String, String)>,
    pub value: f64,
}

/// Why a batch can't be packed or unpacked.
#[derive(Debug, thiserror::Error)]
pub enum BatchError {
    /// The bytes can't be decoded.
    #[error("damaged measurements: {0}")]
    Damaged(String),
    /// It exceeds the size limit.
    #[error("the measurements of one moment take more than {SERIES_BATCH_BYTES_MAX} bytes")]
    TooLarge,
}

impl SampleGroup {
    /// Without samples.
    pub fn new(labels: impl IntoIterator<Item = (&'static str, String)>) -> Self {
        let labels = labels.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Self { labels, samples: Vec::new() }
    }

    /// Adds a sample.
    pub fn add(&mut self, name: &str, value: f64) {
        self.add_with(name, [], value);
    }

    /// Adds a sample with labels of its own.
    pub fn add_with<'a>(
        &mut self,
        name: &str,
        labels: impl IntoIterator<Item = (&'a str, &'a str)>,
        value: f64,
    ) {
        let own = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let labels = labels.into_iter().map(own).collect();
        self.samples.push(Sample { name: name.to_owned(), labels, value });
    }
}

impl SampleBatch {
    /// Encodes and compresses the batch.
    ///
    /// # Errors
    /// It is too large for the receiver.
    pub fn pack(&self) -> Result<Vec<u8>, BatchError> {
        let damaged = |error: &dyn std::fmt::Display| BatchError::Damaged(error.to_string());
        let bytes = rmp_serde::to_vec(self).map_err(|error| damaged(&error))?;
        if bytes.len() > SERIES_BATCH_BYTES_MAX {
            return Err(BatchError::TooLarge);
        }
        zstd::bulk::compress(&bytes, COMPRESSION_LEVEL).map_err(|error| damaged(&error))
    }

    /// Decodes a packed batch.
    ///
    /// # Errors
    /// The bytes are not a batch, or it is too large.
    pub fn unpack(bytes: &[u8]) -> Result<Self, BatchError> {
        let damaged = |error: &dyn std::fmt::Display| BatchError::Damaged(error.to_string());
        let bytes = zstd::bulk::decompress(bytes, SERIES_BATCH_BYTES_MAX)
            .map_err(|error| damaged(&error))?;
        rmp_serde::from_slice(&bytes).map_err(|error| damaged(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_packed_within_bounds() {
        let mut group = SampleGroup::new([("instance", "n1".to_owned())]);
        group.add("up", 1.0);
        group.add_with("bytes", [("device", "sda")], 0.5);
        let mut batch = SampleBatch { at: 15_000, instance: "n1".to_owned(), groups: vec![group] };
        assert_eq!(SampleBatch::unpack(&batch.pack().unwrap()).unwrap(), batch);
        for wrong in [&b""[..], b"junk", &batch.pack().unwrap()[..20]] {
            assert!(matches!(SampleBatch::unpack(wrong), Err(BatchError::Damaged(_))));
        }
        batch.groups[0].add(&"x".repeat(SERIES_BATCH_BYTES_MAX), 1.0);
        assert!(matches!(batch.pack(), Err(BatchError::TooLarge)));
        // What gets large only when it is unpacked is refused as well.
        let bomb =
            zstd::bulk::compress(&vec![0; SERIES_BATCH_BYTES_MAX + 1], COMPRESSION_LEVEL).unwrap();
        assert!(SampleBatch::unpack(&bomb).is_err());
    }
}
