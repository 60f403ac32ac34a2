//! The HTTP/1.1 responses of replicas to a proxy.

use orch::network::proxy::{MalformedResponse, ResponseDecoder};

/// The result is the same, however the bytes are divided into packets.
pub fn feed(data: &[u8]) {
    assert_eq!(decode(data, usize::MAX), decode(data, 1 + data.len() / 256));
}

/// All that was decoded, and the number of bytes after the response if it is complete.
fn decode(data: &[u8], size: usize) -> Result<(Vec<u8>, Option<usize>), MalformedResponse> {
    let mut decoder = ResponseDecoder::default();
    let mut decoded = Vec::new();
    let mut input = bytes::BytesMut::new();
    for packet in data.chunks(size) {
        input.extend_from_slice(packet);
        while decoder.awaits_head()
            && let Some(head) = decoder.head(&mut input, false)?
        {
            decoded.extend(format!("{} {:?}", head.status(), head.headers()).bytes());
        }
        while let Some(frame) = decoder.frame(&mut input)? {
            decoded.extend(frame.into_data().unwrap_or_else(|other| format!("{other:?}").into()));
        }
    }
    Ok((decoded, (decoder.remaining() == Some(0)).then_some(input.len())))
}
