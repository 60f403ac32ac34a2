//! What a NATS client sends.

use orch::nats::{Operation, Parser};

/// The operations and the error don't depend on how the input is split.
pub fn feed(data: &[u8]) {
    assert_eq!(parse(data, usize::MAX), parse(data, 3));
    orch::nats::parse_jetstream(data);
}

fn parse(data: &[u8], chunk: usize) -> (Vec<Operation>, Option<&'static str>) {
    let mut parser = Parser::default();
    let mut operations = Vec::new();
    for bytes in data.chunks(chunk) {
        parser.input.extend_from_slice(bytes);
        while let Some(parsed) = parser.parse().transpose() {
            match parsed {
                Ok(operation) => operations.push(operation),
                Err(error) => return (operations, Some(error)),
            }
        }
    }
    (operations, None)
}
