//! Converts calls from protobuf to JSON, and events from JSON to protobuf, so that both encodings
//! have one reader and one writer. No message of the `schema` contains itself, which bounds the depth.

#[rustfmt::skip]
mod schema;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use serde_json::{Value, json};

use self::schema::{CALL, EVENT, FieldType, Schema};
use crate::error::MesosError;

/// A field's number, and its value as an integer or as bytes.
fn next_field<'a>(input: &mut &'a [u8]) -> Option<(u32, WireType, u64, &'a [u8])> {
    let (number, wire) = decode_key(input).ok()?;
    let length = match wire {
        WireType::Varint => return Some((number, wire, decode_varint(input).ok()?, &[])),
        WireType::SixtyFourBit => 8,
        WireType::ThirtyTwoBit => 4,
        WireType::LengthDelimited => usize::try_from(decode_varint(input).ok()?).ok()?,
        WireType::StartGroup | WireType::EndGroup => return None,
    };
    Some((number, wire, 0, input.split_off(..length)?))
}

/// Writes text at once: a tree of values would be many times larger than the input.
fn read_message(mut input: &[u8], schema: Schema) -> Option<String> {
    let mut values = vec![String::new(); schema.len()];
    while !input.is_empty() {
        let (number, wire, integer, bytes) = next_field(&mut input)?;
        let Some(place) = schema.iter().position(|field| field.0 == number) else { continue };
        let kind = schema[place].2;
        let value = &mut values[place];
        match kind {
            // As in protobuf itself, such a field counts as unknown.
            _ if wire != kind.wire_type() => continue,
            FieldType::List(_) | FieldType::Map(_) if !value.is_empty() => value.push(','),
            _ => value.clear(),
        }
        value.push_str(&read_value(kind, integer, bytes)?);
    }
    let set = schema.iter().zip(values).filter(|(_, value)| !value.is_empty());
    let fields = set.map(|((_, name, kind), value)| match kind {
        FieldType::List(_) => format!("\"{name}\":[{value}]"),
        FieldType::Map(_) => format!("\"{name}\":{{{value}}}"),
        _ => format!("\"{name}\":{value}"),
    });
    Some(format!("{{{}}}", fields.collect::<Vec<_>>().join(",")))
}

fn read_value(kind: FieldType, integer: u64, bytes: &[u8]) -> Option<String> {
    Some(match kind {
        FieldType::Message(schema) => read_message(bytes, schema)?,
        FieldType::List(item) => read_value(*item, integer, bytes)?,
        FieldType::Map(schema) => {
            let entry: Value = serde_json::from_str(&read_message(bytes, schema)?).ok()?;
            format!("{}:{}", json!(entry["key"].as_str()?), entry["value"])
        }
        FieldType::Unsupported => if bytes.is_empty() { "null" } else { "true" }.to_owned(),
        FieldType::Text => json!(str::from_utf8(bytes).ok()?).to_string(),
        FieldType::Bytes => json!(STANDARD.encode(bytes)).to_string(),
        // As a string, since it may be infinite.
        FieldType::Double => format!("\"{:?}\"", f64::from_le_bytes(bytes.try_into().ok()?)),
        FieldType::Integer => integer.cast_signed().to_string(),
        FieldType::Bool => (integer != 0).to_string(),
        FieldType::Enum(values) => match values.iter().find(|(number, _)| *number == integer) {
            Some((_, name)) => format!("\"{name}\""),
            None => format!("\"{integer}\""),
        },
    })
}

/// The JSON of a call.
///
/// # Errors
/// The body is malformed.
pub fn call_to_json(body: &[u8]) -> Result<String, MesosError> {
    read_message(body, CALL).ok_or(MesosError::NotProtobuf)
}

fn write_message(message: &Value, schema: Schema) -> Vec<u8> {
    let mut out = Vec::new();
    for (number, name, kind) in schema {
        let value = &message[name];
        let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        for bytes in items.iter().filter_map(|item| write_value(item, *kind)) {
            encode_key(*number, kind.wire_type(), &mut out);
            if kind.wire_type() == WireType::LengthDelimited {
                encode_varint(bytes.len() as u64, &mut out);
            }
            out.extend(bytes);
        }
    }
    out
}

/// None if it is not set.
fn write_value(value: &Value, kind: FieldType) -> Option<Vec<u8>> {
    let integer = match kind {
        FieldType::Message(schema) => {
            return value.is_object().then(|| write_message(value, schema));
        }
        FieldType::List(item) => return write_value(value, *item),
        FieldType::Map(_) | FieldType::Unsupported => return None,
        FieldType::Text => return Some(value.as_str()?.into()),
        FieldType::Bytes => return STANDARD.decode(value.as_str()?).ok(),
        FieldType::Double => return Some(value.as_f64()?.to_le_bytes().into()),
        FieldType::Integer => value.as_u64()?,
        FieldType::Bool => value.as_bool()?.into(),
        FieldType::Enum(values) => values.iter().find(|(_, name)| value == name)?.0,
    };
    let mut out = Vec::new();
    encode_varint(integer, &mut out);
    Some(out)
}

/// Converts a record of [`event`](crate::event).
pub fn event_from_json(record: &[u8]) -> Vec<u8> {
    let json = record.splitn(2, |byte| *byte == b'\n').last().unwrap_or_default();
    let event = write_message(&serde_json::from_slice(json).unwrap_or_default(), EVENT);
    [format!("{}\n", event.len()).as_bytes(), &event].concat()
}
