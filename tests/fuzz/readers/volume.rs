//! Files of `orch volume save`, and the tar streams from which they are made.

use orch::archive::volume::{VolumeOrigin, verify, write};

/// A tar stream that is accepted makes a file that is accepted.
pub fn feed(data: &[u8]) {
    let _ = verify(data);
    let _ = orch::archive::content::digest(data);
    let origin = VolumeOrigin { project: "shop".to_owned(), name: "data".to_owned() };
    let mut file = Vec::new();
    if write(&origin, data, &mut file).is_ok() {
        assert_eq!(verify(&file[..]).ok(), Some(origin));
    }
}
