//! Encodes assignments. The job's spec is the largest part, and is encoded once for all replicas.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use serde::Serialize;

use crate::model::jobs::allocation::{Assignment, Grant};
use crate::model::jobs::job::JobSpec;
use crate::model::name::AllocId;
use crate::state::machine::codec::{self, CodecError};

/// The cache is emptied at this size.
const CACHE_BYTES: usize = 2 << 20;

/// An assignment with one byte in the place of its spec.
#[derive(Serialize)]
struct AssignmentHead<'a> {
    id: AllocId,
    version: u64,
    index: u32,
    grant: &'a Grant,
    spec: bool,
}

#[derive(Debug, Default)]
pub(crate) struct AssignmentEncoder {
    /// By the spec's address, which the `Arc` keeps from being used again.
    specs: BTreeMap<usize, (Arc<JobSpec>, Vec<u8>)>,
    bytes: usize,
}

impl AssignmentEncoder {
    /// The same bytes as those of [`codec::to_bytes`].
    pub(crate) fn encode(&mut self, assignment: &Assignment) -> Result<Vec<u8>, CodecError> {
        let Assignment { id, version, index, grant, spec, owners, is_canary, expected } =
            assignment;
        let has_own_spec =
            grant.attempt.is_some() || grant.isolated_as.is_some() || grant.mesos_task.is_some();
        if has_own_spec || !owners.is_empty() || *is_canary || !expected.is_empty() {
            return codec::to_bytes(assignment);
        }
        if self.bytes > CACHE_BYTES {
            *self = Self::default();
        }
        let (_, encoded) = match self.specs.entry(Arc::as_ptr(spec).addr()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let encoded = codec::to_bytes(spec)?;
                self.bytes += encoded.len();
                new.insert((spec.clone(), encoded))
            }
        };
        let head = AssignmentHead { id: *id, version: *version, index: *index, grant, spec: false };
        let mut bytes = codec::to_bytes(&head)?;
        bytes.pop();
        bytes.extend_from_slice(encoded);
        Ok(bytes)
    }
}
