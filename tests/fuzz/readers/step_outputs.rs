//! What a step writes to `$ORCH_OUTPUT`.

use orch::agent::parse_outputs;

/// What is accepted can be written as values of several lines, and reads the same.
pub fn feed(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };
    let Ok(outputs) = parse_outputs(text) else { return };
    // Longer than any line.
    let end = "E".repeat(text.len() + 1);
    for (name, value) in outputs {
        let again = parse_outputs(&format!("{name} <<{end}\n{value}\r\n{end}\n"));
        assert_eq!(again, Ok([(name, value)].into()));
    }
}
