//! The digest of a tree: the sum of all znodes' checksums, as ZooKeeper 3.6 and later compute it
//! (version 2 of the formula, `DigestCalculator` in its source). An update costs no more than the
//! znodes that it touches, and two trees with equal digests have the same paths, data and stats.
//!
//! Not included: ACLs (except `aversion`), sessions, and everything below `/zookeeper`.

use arrayvec::ArrayVec;

use super::data::StatPersisted;

/// Version of the digest's algorithm.
pub const VERSION: i32 = 2;
/// Znodes below this path are not included, because they differ between the servers of an ensemble.
const EXCLUDED_PREFIX: &str = "/zookeeper/";
/// Up to this many bytes, a znode is copied into one buffer first: the CPU's instructions for the
/// checksum are slow for short pieces.
const COALESCE_BYTES: usize = 512;

/// Whether the digest includes this znode.
pub fn is_included(path: &str) -> bool {
    !path.starts_with(EXCLUDED_PREFIX)
}

/// A znode's checksum. The root may be given as `/` or as an empty path, and counts as empty.
pub fn of(path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> u32 {
    let path = if path == "/" { "" } else { path };
    of_bytes(path.as_bytes(), data, stat)
}

/// The checksum as computed by a server whose default character set is ASCII (ZOOKEEPER-3915).
pub fn of_ascii(path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> u32 {
    of_narrow(path, 0x7f, data, stat)
}

/// The checksum as computed by a server whose default character set is ISO 8859-1.
pub fn of_latin1(path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> u32 {
    of_narrow(path, 0xff, data, stat)
}

/// The checksum with one byte per character up to `last`; every other UTF-16 unit becomes a question
/// mark.
fn of_narrow(path: &str, last: u8, data: Option<&[u8]>, stat: &StatPersisted) -> u32 {
    let path = if path == "/" { "" } else { path };
    let byte = |unit| u8::try_from(unit).ok().filter(|byte| *byte <= last).unwrap_or(b'?');
    let narrow: Vec<u8> = path.encode_utf16().map(byte).collect();
    of_bytes(&narrow, data, stat)
}

fn of_bytes(path: &[u8], data: Option<&[u8]>, stat: &StatPersisted) -> u32 {
    let mut tail = [0; 60];
    let mut at = 0;
    let mut put = |bytes: &[u8]| {
        tail[at..at + bytes.len()].copy_from_slice(bytes);
        at += bytes.len();
    };
    for long in [stat.czxid, stat.mzxid, stat.pzxid, stat.ctime, stat.mtime] {
        put(&long.to_be_bytes());
    }
    for int in [stat.version, stat.cversion, stat.aversion] {
        put(&int.to_be_bytes());
    }
    put(&stat.ephemeral_owner.to_be_bytes());
    let data = data.unwrap_or_default();
    let mut whole = ArrayVec::<u8, COALESCE_BYTES>::new();
    let pieces: [&[u8]; 3] = [path, data, &tail];
    if pieces.iter().all(|piece| whole.try_extend_from_slice(piece).is_ok()) {
        return crc32fast::hash(&whole);
    }
    let mut crc = crc32fast::Hasher::new();
    pieces.iter().for_each(|piece| crc.update(piece));
    crc.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZERO: StatPersisted = StatPersisted {
        czxid: 0,
        mzxid: 0,
        ctime: 0,
        mtime: 0,
        version: 0,
        cversion: 0,
        aversion: 0,
        ephemeral_owner: 0,
        pzxid: 0,
    };

    #[test]
    fn it_is_the_same_whether_pieces_are_put_together_or_not() {
        for length in [0, 100, COALESCE_BYTES - 62, COALESCE_BYTES - 61, 5000] {
            let data = vec![7; length];
            let whole = [b"/a".as_slice(), &data, &[0; 60]].concat();
            assert_eq!(of("/a", Some(&data), &ZERO), crc32fast::hash(&whole), "{length}");
        }
    }

    #[test]
    fn an_empty_tree_has_the_digest_that_zookeeper_prints() {
        let nodes = ["/", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"];
        let counted = nodes.into_iter().filter(|path| is_included(path));
        let sum: u64 = counted.map(|path| u64::from(of(path, None, &ZERO))).sum();
        assert_eq!(sum, 1_371_985_504);
        assert_eq!(of("", Some(b""), &ZERO), of_ascii("/", None, &ZERO));
    }

    #[test]
    fn other_letters_are_question_marks_in_ascii() {
        let ascii = of("/caf?/?", Some(b"x"), &ZERO);
        assert_eq!(of_ascii("/café/中", Some(b"x"), &ZERO), ascii);
        assert_ne!(of("/café/中", Some(b"x"), &ZERO), ascii);
    }

    #[test]
    fn letters_of_latin1_are_one_byte_there() {
        let latin1 = of_bytes(b"/caf\xe9/?", Some(b"x"), &ZERO);
        assert_eq!(of_latin1("/café/中", Some(b"x"), &ZERO), latin1);
        assert_eq!(of_latin1("/plain", None, &ZERO), of("/plain", None, &ZERO));
    }
}
