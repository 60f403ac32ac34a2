//! The archives that `fetch` extracts.

use std::io::Cursor;
use std::path::Path;

use orch::archive::fetched::Destination;

/// Nothing is written beside the directory.
pub fn feed(data: &[u8]) {
    let outer = tempfile::tempdir().unwrap();
    let root = outer.path().join("root");
    std::fs::create_dir(&root).unwrap();
    let _ = Destination::new(&root, 1 << 16, 16).extract(
        Cursor::new(data),
        "a.gz",
        Path::new(""),
        false,
    );
    assert_eq!(std::fs::read_dir(outer.path()).unwrap().count(), 1);
}
