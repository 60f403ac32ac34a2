//! Files of the audit log.

use orch::audit::{FileReport, check};

fn read(data: &[u8]) -> FileReport {
    check(data).expect("memory can be read")
}

/// A file of the audit log: in one that is whole, no byte can change unnoticed.
pub fn feed(data: &[u8]) {
    let checked = read(data);
    let lines = data.split(|byte| *byte == b'\n').count() as u64;
    if let Some(fault) = &checked.fault {
        assert!((1..=lines).contains(&fault.line) && !fault.what.is_empty(), "{fault:?}");
        return;
    }
    assert!(checked.rows <= lines);
    if checked.rows == 0 || checked.unfinished {
        return;
    }
    let mut changed = data.to_vec();
    // Any place, but always the same one for the same data.
    let at = data.iter().map(|byte| usize::from(*byte)).sum::<usize>() % data.len();
    changed[at] ^= 1;
    let again = read(&changed);
    assert!(again.fault.is_some() || again.unfinished, "byte {at} was changed unnoticed");
}
