//! Reads and writes transaction logs (`log.<first zxid in hex>`): a header, then entries, each with
//! a checksum in front and an end byte after it, then zeros up to the preallocated size.

use std::io::{self, Read, Seek, Write};

use super::read_buffer::ReadBuffer;
use crate::jute::Field;
use crate::jute::file::{FORMAT_VERSION, FileHeader, LOG_MAGIC};
use crate::limits::ZK_TRANSACTION_BYTES_MAX;

/// Why a transaction log is not valid.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// It can't be read.
    #[error("can't read at byte {offset}: {source}")]
    Read {
        /// The offset reached.
        offset: u64,
        source: io::Error,
    },
    /// It is not a transaction log.
    #[error("not a ZooKeeper transaction log: starts with {0:#010x} instead of {LOG_MAGIC:#x}")]
    Magic(i32),
    /// Its version is not supported.
    #[error("unsupported transaction log version {0}; must be {FORMAT_VERSION}")]
    Version(i32),
    /// The length of an entry is not valid.
    #[error("invalid length at byte {offset}: {length}; the maximum is {ZK_TRANSACTION_BYTES_MAX}")]
    Length {
        /// The offset of the entry.
        offset: u64,
        length: i32,
    },
    /// A checksum does not match.
    #[error(
        "checksum mismatch at byte {offset}: the file is damaged; use the files of another server, \
         or recover it with zkTxnLogToolkit.sh -r of ZooKeeper"
    )]
    Checksum {
        /// The offset of the entry.
        offset: u64,
    },
    /// The file has become shorter than the part that was already read.
    #[error(
        "the file was truncated to {length} bytes after {offset} had been read: \
         its server has rolled back transactions"
    )]
    Truncated {
        /// The offset reached.
        offset: u64,
        /// The length of the file.
        length: u64,
    },
}

/// How the entries of a log end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogEnd {
    /// With the file, or with zeros.
    Clean,
    /// In the middle of an entry, which the server had not completed when it stopped.
    Torn {
        /// The offset of that entry.
        offset: u64,
    },
}

/// The length of the header.
const HEADER_BYTES: usize = 16;
/// The length of an entry's header: checksum and length.
const ENTRY_HEADER_BYTES: usize = 8 + 4;
/// The byte after each entry.
const ENTRY_END: u8 = b'B';

/// The next item of a file.
enum NextItem {
    /// An entry with this length.
    Entry(usize),
    /// The end.
    End(LogEnd),
}

/// Reads a log entry by entry; entries borrow from its buffer.
pub struct LogReader<R> {
    window: ReadBuffer<R>,
    head_read: bool,
    end: Option<LogEnd>,
}

impl<R: Read> LogReader<R> {
    /// Starts at the first entry of `input`, which need not be buffered.
    pub fn new(input: R) -> Self {
        Self { window: ReadBuffer::new(input), head_read: false, end: None }
    }

    /// The offset of the next entry.
    pub fn offset(&self) -> u64 {
        self.window.offset()
    }

    /// How the entries end, once that is known.
    pub fn end(&self) -> Option<LogEnd> {
        self.end
    }

    /// The bytes of the next transaction; none at the end.
    ///
    /// # Errors
    /// See [`LogError`]; the reader can't continue then.
    pub fn next_entry(&mut self) -> Result<Option<&[u8]>, LogError> {
        if self.end.is_some() {
            return Ok(None);
        }
        match self.peek()? {
            NextItem::Entry(length) => Ok(Some(self.take(length))),
            NextItem::End(end) => {
                self.end = Some(end);
                Ok(None)
            }
        }
    }

    /// Examines what follows, without consuming it.
    fn peek(&mut self) -> Result<NextItem, LogError> {
        if !self.head_read
            && let Some(end) = self.read_head()?
        {
            return Ok(NextItem::End(end));
        }
        if !self.fill(ENTRY_HEADER_BYTES)? {
            // Shorter than an entry's header: zeros, or an incomplete header.
            let zeros = self.window.unused().iter().all(|byte| *byte == 0);
            return Ok(NextItem::End(if zeros { LogEnd::Clean } else { self.torn() }));
        }
        let head = self.window.unused();
        let (sum, length) = head[..ENTRY_HEADER_BYTES].split_at(8);
        let number = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| sum << 8 | i64::from(*byte));
        let sum = number(sum);
        let length = number(length) as i32;
        if length == 0 {
            return Ok(NextItem::End(LogEnd::Clean));
        }
        let size = usize::try_from(length).ok().filter(|size| *size <= ZK_TRANSACTION_BYTES_MAX);
        let size = size.ok_or(LogError::Length { offset: self.offset(), length })?;
        if !self.fill(ENTRY_HEADER_BYTES + size + 1)? {
            return Ok(NextItem::End(self.torn()));
        }
        let entry = &self.window.unused()[ENTRY_HEADER_BYTES..];
        if entry[size] != ENTRY_END {
            return Ok(NextItem::End(self.torn()));
        }
        if i64::from(simd_adler32::adler32(&&entry[..size])) != sum {
            return Err(LogError::Checksum { offset: self.offset() });
        }
        Ok(NextItem::Entry(size))
    }

    /// Reads the header; returns how the file ends if it has none.
    fn read_head(&mut self) -> Result<Option<LogEnd>, LogError> {
        self.fill(HEADER_BYTES)?;
        let head = &self.window.unused()[..HEADER_BYTES.min(self.window.unused().len())];
        if head.iter().all(|byte| *byte == 0) {
            // Empty, or only preallocated.
            return Ok(Some(LogEnd::Clean));
        }
        let Ok(header) = FileHeader::from_bytes(head) else { return Ok(Some(self.torn())) };
        if header.magic != LOG_MAGIC {
            return Err(LogError::Magic(header.magic));
        }
        if header.version != FORMAT_VERSION {
            return Err(LogError::Version(header.version));
        }
        self.window.take(HEADER_BYTES);
        self.head_read = true;
        Ok(None)
    }

    fn take(&mut self, length: usize) -> &[u8] {
        let entry = self.window.take(ENTRY_HEADER_BYTES + length + 1);
        &entry[ENTRY_HEADER_BYTES..ENTRY_HEADER_BYTES + length]
    }

    fn torn(&self) -> LogEnd {
        let nothing = self.window.unused().is_empty();
        if nothing { LogEnd::Clean } else { LogEnd::Torn { offset: self.window.offset() } }
    }

    fn fill(&mut self, need: usize) -> Result<bool, LogError> {
        let offset = self.window.offset();
        self.window.fill(need).map_err(|source| LogError::Read { offset, source })
    }
}

impl<R: Read + Seek> LogReader<R> {
    /// The bytes of the next transaction of a log that is still being written; none if there is
    /// none yet. Waits for incomplete entries.
    ///
    /// # Errors
    /// See [`LogError`]. A checksum mismatch is only reported by [`Self::next_entry`], which
    /// continues from here when the log is known to be complete.
    pub fn poll_entry(&mut self) -> Result<Option<&[u8]>, LogError> {
        let length = match self.peek() {
            Ok(NextItem::Entry(length)) => length,
            Ok(NextItem::End(_)) | Err(LogError::Checksum { .. } | LogError::Length { .. }) => {
                // The entry may be incomplete, and is read again later.
                let offset = self.offset();
                let refreshed = self.window.refresh();
                let length = refreshed.map_err(|source| LogError::Read { offset, source })?;
                if length < offset {
                    return Err(LogError::Truncated { offset, length });
                }
                match self.peek() {
                    Ok(NextItem::Entry(length)) => length,
                    Ok(NextItem::End(_))
                    | Err(LogError::Checksum { .. } | LogError::Length { .. }) => {
                        return Ok(None);
                    }
                    Err(error) => return Err(error),
                }
            }
            Err(error) => return Err(error),
        };
        Ok(Some(self.take(length)))
    }
}

/// Writes a log, byte for byte like ZooKeeper, except for the zeros after the entries.
#[derive(Debug)]
pub struct LogWriter<W: Write> {
    out: W,
    bytes: Vec<u8>,
}

impl<W: Write> LogWriter<W> {
    /// Writes the header. Each entry is a single write, so that `out` may be buffered.
    ///
    /// # Errors
    /// If it can't be written.
    pub fn new(mut out: W) -> io::Result<Self> {
        let header = FileHeader { magic: LOG_MAGIC, version: FORMAT_VERSION, dbid: 0 };
        out.write_all(&header.to_bytes())?;
        Ok(Self { out, bytes: Vec::new() })
    }

    /// Writes a transaction that was encoded by [`crate::jute::txn::Transaction`].
    ///
    /// # Errors
    /// If it can't be written, or exceeds the maximum length.
    pub fn append(&mut self, transaction: &[u8]) -> io::Result<()> {
        let length = transaction.len();
        if length == 0 || length > ZK_TRANSACTION_BYTES_MAX {
            let message =
                format!("a transaction of {length} bytes; must be 1 to {ZK_TRANSACTION_BYTES_MAX}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        self.bytes.clear();
        i64::from(simd_adler32::adler32(&transaction)).write(&mut self.bytes);
        Some(transaction).write(&mut self.bytes);
        self.bytes.push(ENTRY_END);
        self.out.write_all(&self.bytes)
    }

    /// Returns the output, with everything written.
    ///
    /// # Errors
    /// If it can't be written.
    pub fn finish(mut self) -> io::Result<W> {
        self.out.flush()?;
        Ok(self.out)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, SeekFrom};

    use proptest::prelude::*;

    use super::*;

    fn write(entries: &[Vec<u8>]) -> Vec<u8> {
        let mut writer = LogWriter::new(Vec::new()).unwrap();
        for entry in entries {
            writer.append(entry).unwrap();
        }
        writer.finish().unwrap()
    }

    fn read(bytes: &[u8]) -> (Vec<Vec<u8>>, Result<LogEnd, LogError>) {
        let mut reader = LogReader::new(bytes);
        let mut entries = Vec::new();
        loop {
            match reader.next_entry() {
                Ok(Some(entry)) => entries.push(entry.to_vec()),
                Ok(None) => return (entries, Ok(reader.end().unwrap())),
                Err(error) => return (entries, Err(error)),
            }
        }
    }

    fn some() -> Vec<Vec<u8>> {
        vec![b"first".to_vec(), vec![0], vec![7; 300], b"BBBB".to_vec()]
    }

    proptest! {
        #[test]
        fn what_was_written_is_read(
            entries in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..400), 0..8),
            zeros in 0..100usize,
        ) {
            let mut bytes = write(&entries);
            bytes.resize(bytes.len() + zeros, 0);
            let (found, end) = read(&bytes);
            prop_assert_eq!(found, entries);
            prop_assert_eq!(end.unwrap(), LogEnd::Clean);
        }

        #[test]
        fn no_bytes_make_it_panic(
            head: bool,
            bytes in prop::collection::vec(prop_oneof![Just(0u8), Just(b'B'), any::<u8>()], 0..200),
        ) {
            let head = if head { write(&[]) } else { Vec::new() };
            let (found, _) = read(&[head, bytes].concat());
            prop_assert!(found.is_empty(), "a checksum by chance");
        }

        /// A file that grows by any steps, with or without preallocation.
        #[test]
        fn a_growing_file_is_followed(
            entries in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..60), 0..6),
            at_once in 1..50usize,
            zeros in prop_oneof![Just(0usize), Just(1000)],
        ) {
            let bytes = write(&entries);
            let file = tempfile::NamedTempFile::new().unwrap();
            let mut out = file.reopen().unwrap();
            let mut reader = LogReader::new(file.reopen().unwrap());
            let mut found = Vec::new();
            prop_assert!(reader.poll_entry().unwrap().is_none());
            // The header is written first, then the file is preallocated.
            out.write_all(&[&bytes[..HEADER_BYTES], &vec![0; zeros]].concat()).unwrap();
            out.seek(SeekFrom::Start(HEADER_BYTES as u64)).unwrap();
            prop_assert!(reader.poll_entry().unwrap().is_none());
            for piece in bytes[HEADER_BYTES..].chunks(at_once) {
                out.write_all(piece).unwrap();
                while let Some(entry) = reader.poll_entry().unwrap() {
                    found.push(entry.to_vec());
                }
            }
            prop_assert_eq!(&found, &entries);
            prop_assert_eq!(reader.next_entry().unwrap(), None);
            prop_assert_eq!(reader.end(), Some(LogEnd::Clean));
        }
    }

    #[test]
    fn a_torn_tail_is_the_end_and_said() {
        let entries = some();
        let bytes = write(&some());
        let mut starts = vec![HEADER_BYTES];
        for entry in &entries {
            starts.push(starts[starts.len() - 1] + ENTRY_HEADER_BYTES + entry.len() + 1);
        }
        for end in 0..bytes.len() {
            let whole = starts.iter().filter(|start| **start <= end).count().saturating_sub(1);
            let (found, how) = read(&bytes[..end]);
            assert_eq!(found, entries[..whole], "cut at {end}");
            let rest = &bytes
                [starts.get(whole).filter(|_| end >= HEADER_BYTES).copied().unwrap_or(0)..end];
            let torn = rest.len() >= ENTRY_HEADER_BYTES || rest.iter().any(|byte| *byte != 0);
            assert_eq!(matches!(how.unwrap(), LogEnd::Torn { .. }), torn, "cut at {end}");
            // The preallocated rest is zeros.
            let mut padded = bytes[..end].to_vec();
            padded.resize(end + 500, 0);
            assert_eq!(read(&padded).0, entries[..whole], "cut at {end}, zeros behind it");
        }
    }

    #[test]
    fn a_damaged_entry_is_never_handed_on() {
        let entries = some();
        let bytes = write(&some());
        for at in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[at / 8] ^= 1 << (at % 8);
            let (found, end) = read(&damaged);
            assert!(found.len() < entries.len() || at / 8 < HEADER_BYTES, "bit {at}");
            assert!(entries.starts_with(&found), "bit {at}: {end:?}");
        }
    }

    #[test]
    fn hostile_lengths_are_refused_at_once() {
        let mut bytes = write(&[]);
        bytes.extend([0; 8]);
        for length in [i32::MAX, -1, i32::MIN, ZK_TRANSACTION_BYTES_MAX as i32 + 1] {
            let claims = [bytes.as_slice(), &length.to_be_bytes(), &[b'B'; 100]].concat();
            assert!(
                matches!(read(&claims).1, Err(LogError::Length { length: found, .. }) if found == length)
            );
        }
    }

    #[test]
    fn other_files_are_reported() {
        assert_eq!(
            read(b"\x1f\x8b\x08\0 something packed").1.unwrap_err().to_string(),
            "not a ZooKeeper transaction log: starts with 0x1f8b0800 instead of 0x5a4b4c47"
        );
        assert!(matches!(read(b"ZKLG\0\0\0\x03\0\0\0\0\0\0\0\0").1, Err(LogError::Version(3))));
    }

    #[test]
    fn a_file_that_is_cut_while_it_is_followed_is_an_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        (&mut file.as_file()).write_all(&write(&some())).unwrap();
        let mut reader = LogReader::new(file.reopen().unwrap());
        while reader.poll_entry().unwrap().is_some() {}
        file.as_file().set_len(30).unwrap();
        assert!(matches!(reader.poll_entry(), Err(LogError::Truncated { length: 30, .. })));
    }

    #[test]
    fn what_no_reader_takes_is_not_written() {
        let mut writer = LogWriter::new(Cursor::new(Vec::new())).unwrap();
        assert!(writer.append(b"").is_err());
        let mut out = writer.finish().unwrap();
        assert_eq!(out.seek(SeekFrom::End(0)).unwrap(), HEADER_BYTES as u64);
    }
}
