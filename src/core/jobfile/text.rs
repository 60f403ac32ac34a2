//! Decodes the bytes of a text file as editors and shells save it.

/// The text of a file: UTF-8, or UTF-16 with a byte order mark, which PowerShell's `>` writes.
///
/// # Errors
/// What is wrong with it and how to save it, as a clause after the file's name.
pub fn decode(bytes: Vec<u8>) -> Result<String, String> {
    let wide = match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => Some((rest, u16::from_le_bytes as fn([u8; 2]) -> u16)),
        [0xfe, 0xff, rest @ ..] => Some((rest, u16::from_be_bytes as fn([u8; 2]) -> u16)),
        _ => None,
    };
    let Some((rest, unit)) = wide else {
        if bytes.contains(&0) {
            return Err(
                "has NUL bytes, like UTF-16 without a byte order mark; save it as UTF-8".to_owned()
            );
        }
        return String::from_utf8(bytes).map_err(|error| {
            let at = error.utf8_error().valid_up_to();
            not_utf8(error.as_bytes(), at)
        });
    };
    let (units, odd) = rest.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(unit)).collect();
    match text {
        Ok(text) if odd.is_empty() && !text.contains('\0') => Ok(text),
        _ => Err("begins like UTF-16, but is not valid UTF-16; save it as UTF-8".to_owned()),
    }
}

fn not_utf8(bytes: &[u8], at: usize) -> String {
    let line = 1 + bytes[..at].iter().filter(|byte| **byte == b'\n').count();
    format!("is not valid UTF-8 (byte {at}, line {line}); save it as UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_by_their_byte_order_mark() {
        let text = "job: a\r\nimage: é😀\r\n";
        let wide = |order: fn(u16) -> [u8; 2]| -> Vec<u8> {
            "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(order).collect()
        };
        for bytes in [wide(u16::to_le_bytes), wide(u16::to_be_bytes), text.into()] {
            assert_eq!(decode(bytes).as_deref(), Ok(text));
        }
        let mut cut = wide(u16::to_le_bytes);
        cut.pop();
        assert!(decode(cut).unwrap_err().contains("UTF-16"));
        let legacy = decode(b"job: a\nlabels: { x: caf\xe9 }\n".to_vec()).unwrap_err();
        assert_eq!(legacy, "is not valid UTF-8 (byte 23, line 2); save it as UTF-8");
        assert!(decode(b"j\0o\0b\0".to_vec()).unwrap_err().contains("byte order mark"));
        assert!(decode(vec![0xff, 0xfe, 0, 0, b'a', 0, 0, 0]).is_err(), "UTF-32");
    }
}
