//! A persistent sorted set for values that mostly arrive in order, such as the allocations of a node.
//! Appending to a clone copies only a short tail, and older values are in full chunks.

use std::iter::{Chain, FlatMap};
use std::slice;
use std::sync::Arc;

use arrayvec::ArrayVec;
use imbl::shared_ptr::DefaultSharedPtr;
use imbl::{OrdMap, ordmap};

const CHUNK: usize = 16;

/// The set.
#[derive(Debug, Clone, Default)]
pub(crate) struct ChunkSet<T: Ord>(triomphe::Arc<Chunks<T>>);

#[derive(Debug, Clone, Default)]
struct Chunks<T: Ord> {
    /// None is empty. A key is not below the values of its chunk, and below all later ones.
    older: OrdMap<T, Arc<[T]>>,
    /// The values above all keys.
    tail: ArrayVec<T, CHUNK>,
    len: usize,
}

type ChunkIter<'s, T> = ordmap::Values<'s, T, Arc<[T]>, DefaultSharedPtr>;
type ValueIter<'s, T> =
    Chain<FlatMap<ChunkIter<'s, T>, &'s [T], fn(&Arc<[T]>) -> &[T]>, slice::Iter<'s, T>>;

impl<T: Ord + Copy> Chunks<T> {
    /// The chunk that a value belongs into, with its key; none for the tail.
    fn chunk_of(&self, value: T) -> Option<(&T, &Arc<[T]>)> {
        if self.tail.first().is_some_and(|first| *first <= value) {
            return None;
        }
        self.older.range(value..).next()
    }
}

impl<T: Ord + Copy> ChunkSet<T> {
    pub(crate) fn len(&self) -> usize {
        self.0.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.len == 0
    }

    pub(crate) fn iter(&self) -> ValueIter<'_, T> {
        let values: fn(&Arc<[T]>) -> &[T] = |chunk| chunk;
        self.0.older.values().flat_map(values).chain(&self.0.tail)
    }

    /// The values from `from` on.
    pub(crate) fn iter_from(&self, from: T) -> impl Iterator<Item = &T> {
        let older = self.0.older.range(from..).flat_map(|(_, chunk)| chunk.iter());
        older.chain(&self.0.tail).skip_while(move |value| **value < from)
    }

    /// The largest value.
    pub(crate) fn last(&self) -> Option<&T> {
        self.0.tail.last().or_else(|| self.0.older.get_max()?.1.last())
    }

    pub(crate) fn insert(&mut self, value: T) {
        let set = triomphe::Arc::make_mut(&mut self.0);
        if let Some((&key, chunk)) = set.chunk_of(value) {
            let Err(at) = chunk.binary_search(&value) else { return };
            let mut values = [&chunk[..at], &[value], &chunk[at..]].concat();
            if values.len() == 2 * CHUNK {
                set.older.insert(values[CHUNK - 1], values.drain(..CHUNK).collect());
            }
            set.older.insert(key, values.into());
        } else {
            let Err(at) = set.tail.binary_search(&value) else { return };
            set.tail.insert(at, value);
            if set.tail.is_full() {
                // The last one stays, so that the next value needs no search.
                set.older.insert(set.tail[CHUNK - 2], set.tail[..CHUNK - 1].into());
                set.tail.drain(..CHUNK - 1);
            }
        }
        set.len += 1;
    }

    pub(crate) fn remove(&mut self, value: &T) {
        let set = triomphe::Arc::make_mut(&mut self.0);
        if let Some((&key, chunk)) = set.chunk_of(*value) {
            let Ok(at) = chunk.binary_search(value) else { return };
            let values = [&chunk[..at], &chunk[at + 1..]].concat();
            if values.is_empty() {
                set.older.remove(&key);
            } else {
                set.older.insert(key, values.into());
            }
        } else {
            let Ok(at) = set.tail.binary_search(value) else { return };
            set.tail.remove(at);
        }
        set.len -= 1;
    }
}

impl<'s, T: Ord + Copy> IntoIterator for &'s ChunkSet<T> {
    type Item = &'s T;
    type IntoIter = ValueIter<'s, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn it_is_a_sorted_set_whose_clones_stay(
            runs in prop::collection::vec((0..1000u32, 1..80u32, 0..3u8), 0..80),
        ) {
            let (mut set, mut tree) = (ChunkSet::default(), BTreeSet::new());
            for (from, count, action) in runs {
                let before = (set.clone(), tree.clone());
                for value in from..from + count {
                    if action == 0 {
                        set.remove(&value);
                        tree.remove(&value);
                    } else {
                        set.insert(value);
                        tree.insert(value);
                    }
                }
                prop_assert_eq!((set.len(), set.last()), (tree.len(), tree.last()));
                prop_assert!(set.iter_from(from).eq(tree.range(from..)));
                prop_assert!(set.iter().rev().eq(tree.iter().rev()));
                prop_assert!(before.0.iter().eq(&before.1));
            }
        }
    }
}
