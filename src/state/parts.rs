//! Requests that are too large for one log entry: their parts arrive in entries of their own, and
//! one more command applies the whole. Other requests are applied between the parts.

use std::sync::Arc;

use imbl::OrdMap;

use super::{ApplyContext, Rejected, RejectedCode, Reply, Request, State, codec};
use crate::limits::{REQUEST_PART_BYTES, REQUEST_PARTS_BYTES_MAX};
use crate::model::time::Timestamp;

/// The parts of a request that have arrived so far.
#[derive(Debug, Clone, Default)]
pub(super) struct RequestParts {
    /// By number, from 0.
    pub(super) rows: OrdMap<u32, Arc<[u8]>>,
    /// When the last one arrived.
    pub(super) at: Timestamp,
}

impl RequestParts {
    fn bytes(&self) -> usize {
        self.rows.values().map(|part| part.len()).sum()
    }
}

impl State {
    /// The requests of which only parts have arrived, each with the time of the last one.
    pub fn incomplete_requests(&self) -> impl Iterator<Item = (u64, Timestamp)> {
        self.parts.iter().map(|(id, parts)| (*id, parts.at))
    }

    /// Takes the parts of a request and decodes it.
    pub(super) fn assemble_request(&mut self, id: u64, count: u32) -> Result<Request, Rejected> {
        let last = self.parts.get(&id).and_then(|parts| parts.rows.get_max());
        let arrived = self.parts.get(&id).map_or(0, |parts| parts.rows.len());
        if arrived != count as usize || last.is_none_or(|(number, _)| number + 1 != count) {
            let message = format!("{arrived} of {count} parts of the request have arrived");
            return Err(Rejected::new(RejectedCode::Conflict, message));
        }
        let parts = self.parts.remove(&id).unwrap_or_default();
        let mut bytes = Vec::with_capacity(parts.bytes());
        parts.rows.values().for_each(|part| bytes.extend_from_slice(part));
        drop(parts);
        codec::decode_request(&bytes)
            .map_err(|error| Rejected::new(RejectedCode::Invalid, error.to_string()))
    }
}

impl ApplyContext<'_> {
    pub(super) fn add_part(
        &mut self,
        id: u64,
        number: u32,
        bytes: &[u8],
    ) -> Result<Reply, Rejected> {
        let waiting: usize = self.state.parts.values().map(RequestParts::bytes).sum();
        if bytes.len() > REQUEST_PART_BYTES || waiting + bytes.len() > REQUEST_PARTS_BYTES_MAX {
            let message = format!(
                "large requests that are in progress take {waiting} bytes; the maximum is \
                 {REQUEST_PARTS_BYTES_MAX}: try again later"
            );
            return Err(Rejected::new(RejectedCode::TooLarge, message));
        }
        let parts = self.state.parts.entry(id).or_default();
        parts.rows.insert(number, bytes.into());
        parts.at = self.stamp.at;
        Ok(Reply::Done)
    }

    pub(super) fn drop_parts(&mut self, ids: &[u64]) -> Result<Reply, Rejected> {
        for id in ids {
            self.state.parts.remove(id);
        }
        Ok(Reply::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Command, Stamp, snapshot};

    fn apply(state: &mut State, command: Command) -> Result<Reply, Rejected> {
        let index = state.stamp().index + 1;
        state.apply(Stamp { index, at: Timestamp(index * 1000) }, &command.into()).reply
    }

    /// A request that founds the cluster 7, cut into `count` parts.
    fn cut(count: usize) -> Vec<Vec<u8>> {
        let request = Request::idempotent("k".to_owned(), Command::FoundCluster { cluster_id: 7 });
        let bytes = codec::encode_request(&request.unwrap()).unwrap();
        bytes.chunks(bytes.len().div_ceil(count)).map(<[u8]>::to_vec).collect()
    }

    fn part(id: u64, number: u32, bytes: &[u8]) -> Command {
        Command::RequestPart { id, number, bytes: bytes.to_vec() }
    }

    #[test]
    fn the_whole_is_applied_once_whatever_the_order_of_its_parts() {
        let (mut state, parts) = (State::default(), cut(3));
        let whole = Command::WholeRequest { id: 1, parts: 3 };
        for number in [2, 0, 2] {
            apply(&mut state, part(1, number, &parts[number as usize])).unwrap();
            let refused = apply(&mut state, whole.clone()).unwrap_err();
            assert_eq!(refused.code, RejectedCode::Conflict);
        }
        // A server that gets a snapshot now continues with the same parts.
        let mut bytes = Vec::new();
        snapshot::write(&state, &mut bytes).unwrap();
        let mut restored = snapshot::read(&mut bytes.as_slice()).unwrap();
        assert_eq!(restored.checksum(), state.checksum());
        let mut kept = Vec::new();
        snapshot::write_for_backup(&state, &mut kept).unwrap();
        let kept = snapshot::read(&mut kept.as_slice()).unwrap();
        assert_eq!(kept.incomplete_requests().count(), 0, "a backup has no use for them");
        for state in [&mut state, &mut restored] {
            apply(state, part(1, 1, &parts[1])).unwrap();
            assert_eq!(apply(state, whole.clone()), Ok(Reply::Done));
            assert_eq!((state.cluster_id(), state.incomplete_requests().count()), (7, 0));
            assert!(apply(state, whole.clone()).is_err(), "its parts are used up");
        }
        assert_eq!(restored.checksum(), state.checksum());
    }

    #[test]
    fn parts_of_abandoned_requests_are_bounded_and_can_be_dropped() {
        let mut state = State::default();
        let max_parts = u32::try_from(REQUEST_PARTS_BYTES_MAX / REQUEST_PART_BYTES).unwrap();
        let bytes = vec![0; REQUEST_PART_BYTES];
        // The same part again replaces the first one.
        for number in 0..max_parts {
            apply(&mut state, part(u64::from(number / 100), number, &bytes)).unwrap();
        }
        assert_eq!(apply(&mut state, part(9, 0, &[1])).unwrap_err().code, RejectedCode::TooLarge);
        let old: Vec<u64> = state.incomplete_requests().map(|(id, _)| id).collect();
        assert!(old.len() > 2);
        apply(&mut state, Command::DropParts { ids: old[1..].to_vec() }).unwrap();
        assert!(state.incomplete_requests().map(|(id, _)| id).eq([old[0]]));
        apply(&mut state, part(9, 0, &[1])).unwrap();
    }

    #[test]
    fn bytes_that_are_no_request_are_refused() {
        let mut state = State::default();
        apply(&mut state, part(1, 0, b"nonsense")).unwrap();
        let refused = apply(&mut state, Command::WholeRequest { id: 1, parts: 1 }).unwrap_err();
        assert_eq!(refused.code, RejectedCode::Invalid);
        let inner = codec::encode_request(&Command::WholeRequest { id: 1, parts: 1 }.into());
        apply(&mut state, part(1, 0, &inner.unwrap())).unwrap();
        let refused = apply(&mut state, Command::WholeRequest { id: 1, parts: 1 }).unwrap_err();
        assert_eq!(refused.code, RejectedCode::Invalid, "one within another");
    }
}
