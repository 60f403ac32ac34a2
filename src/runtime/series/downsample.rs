//! Downsampling: merges blocks of one tier into one block of the next.

use std::io;
use std::iter::Peekable;
use std::path::Path;
use std::sync::Arc;

use serde_bytes::ByteBuf;

use super::block::{Block, BlockReader, BlockSpan, BlockWriter};
use super::column::Column;
use super::labels::Labels;
use super::points::Rollup;

/// Suffixes of the names of counters. Their rates follow from the last value of each rollup.
const COUNTER_SUFFIXES: [&str; 4] = ["_total", "_count", "_sum", "_bucket"];

/// Writes a block with one rollup for many samples. Reads the blocks side by side, so that it takes
/// little memory.
pub(crate) fn downsample(blocks: &[Arc<Block>], path: &Path, span: BlockSpan) -> io::Result<Block> {
    let mut writer = BlockWriter::create(path, span)?;
    let mut readers: Vec<_> =
        blocks.iter().map(|block| BlockReader::new(block).peekable()).collect();
    while let Some(labels) = first(&mut readers) {
        let mut rows: Vec<Option<(i64, f64, Rollup)>> = vec![None; span.places as usize];
        for (reader, block) in readers.iter_mut().zip(blocks) {
            let Some((_, columns)) = reader.next_if(|(next, _)| *next == labels) else { continue };
            for (place, last, row) in block.samples(&columns) {
                let at = block.span.slot_time(place);
                let known = span.slot(at).and_then(|place| rows.get_mut(place as usize));
                let Some(known) = known else { continue };
                let row = row.unwrap_or_else(|| Rollup::one(last));
                match known {
                    Some((last_at, known_last, known)) => {
                        known.add(&row);
                        if at >= *last_at {
                            (*last_at, *known_last) = (at, last);
                        }
                    }
                    None => *known = Some((at, last, row)),
                }
            }
        }
        let is_counter = COUNTER_SUFFIXES.iter().any(|ending| labels.name().ends_with(ending));
        let value = |index: usize, (_, last, row): &(i64, f64, Rollup)| match index {
            0 => *last,
            1 => row.min,
            2 => row.max,
            3 => row.sum,
            _ => row.count,
        };
        let columns = (0..if is_counter { 1 } else { 5 }).map(|index| {
            let mut column = Column::default();
            for (place, row) in (0..).zip(&rows) {
                if let Some(row) = row {
                    column.push(place, value(index, row));
                }
            }
            ByteBuf::from(column.sealed())
        });
        writer.add(labels, columns.collect())?;
    }
    writer.finish()
}

fn first(readers: &mut [Peekable<BlockReader<'_>>]) -> Option<Labels> {
    readers.iter_mut().filter_map(|reader| Some(&reader.peek()?.0)).min().cloned()
}
