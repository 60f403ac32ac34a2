//! The kernel's replies about devices, routes, WireGuard and nftables.

use orch::overlay::{Attributes, read_replies};

/// A datagram: its parts, with their headers, are no larger than the whole.
pub fn feed(data: &[u8]) {
    let mut replies = Vec::new();
    let _ = read_replies(data, &mut replies);
    assert!(replies.iter().map(|reply| 16 + reply.len()).sum::<usize>() <= data.len());
    let mut pending: Vec<&[u8]> = replies.iter().map(Vec::as_slice).collect();
    while let Some(bytes) = pending.pop() {
        assert!(Attributes(bytes).map(|(_, value)| 4 + value.len()).sum::<usize>() <= bytes.len());
        pending.extend(Attributes(bytes).map(|(_, value)| value));
    }
}
