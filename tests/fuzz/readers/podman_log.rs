//! A line of a container's log file, as Podman writes it.

use orch::agent::parse_podman_log;

/// The text is the end of the line, unchanged.
pub fn feed(data: &[u8]) {
    if let Some(piece) = parse_podman_log(data) {
        assert!(data.ends_with(&[&piece.text[..], b"\n"].concat()));
    }
}
