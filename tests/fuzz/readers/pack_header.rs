//! The header of a pack in a backup's repository, after its decryption.

pub fn feed(data: &[u8]) {
    let mut end = 0_u32;
    for (offset, length) in orch::restic::pack_header_ranges(data).unwrap_or_default() {
        assert_eq!(offset, end);
        end = offset.checked_add(length).expect("each blob ends within 4 GiB");
    }
}
