//! Compares the decoder with that of `rmp_serde`.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::{decode, encode};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Value {
    Unit,
    Numbers(u64, i64, f32, f64),
    Standard(SocketAddr, Duration, Result<char, ()>),
    Bytes(ByteBuf),
    Fields { flag: Option<bool>, text: String, pair: Pair },
    List(Vec<Value>),
    Map(BTreeMap<i16, Value>),
    Boxed(Box<Value>),
    Untagged(Untagged),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Pair(Empty, Newtype);
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Empty;
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Newtype([u8; 2]);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u16),
    Named { name: String },
}

fn value() -> impl Strategy<Value = Value> {
    let scalar =
        prop_oneof![
            Just(Value::Unit),
            (any::<(u64, i64, f32, f64)>(), 0..64)
                .prop_map(|((a, b, c, d), shift)| Value::Numbers(a >> shift, b >> shift, c, d)),
            any::<((IpAddr, u16), Duration, Result<char, ()>)>()
                .prop_map(|(a, b, c)| Value::Standard(a.into(), b, c)),
            vec(any::<u8>(), 0..300).prop_map(|bytes| Value::Bytes(bytes.into())),
            any::<(Option<bool>, String, [u8; 2])>().prop_map(|(flag, text, two)| Value::Fields {
                flag,
                text,
                pair: Pair(Empty, Newtype(two))
            }),
            any::<u16>().prop_map(|number| Value::Untagged(Untagged::Number(number))),
            any::<String>().prop_map(|name| Value::Untagged(Untagged::Named { name })),
        ];
    scalar.prop_recursive(3, 40, 20, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..20).prop_map(Value::List),
            btree_map(any::<i16>(), inner.clone(), 0..20).prop_map(Value::Map),
            inner.prop_map(|value| Value::Boxed(value.into())),
        ]
    })
}

proptest! {
    #[test]
    fn what_is_written_is_read_whole_or_not_at_all(value in value(), at: prop::sample::Index) {
        let bytes = encode(&value).unwrap();
        prop_assert_eq!(decode::<Value>(&bytes).unwrap(), value);
        prop_assert!(decode::<IgnoredAny>(&bytes).is_ok());
        prop_assert!(decode::<Value>(&bytes[..at.index(bytes.len())]).is_err());
        prop_assert!(decode::<Value>(&[&bytes[..], &[0]].concat()).is_err());
    }

    #[test]
    fn changed_bytes_are_refused_or_read_as_the_library_does(
        value in value(),
        at: prop::sample::Index,
        byte: u8,
    ) {
        let mut bytes = encode(&value).unwrap();
        *at.get_mut(&mut bytes) = byte;
        if let Ok(read) = decode::<Value>(&bytes) {
            let expected: Value = rmp_serde::from_slice(&bytes).unwrap();
            // As texts, in which NaN equals itself.
            prop_assert_eq!(format!("{read:?}"), format!("{expected:?}"));
        }
    }
}

#[test]
fn lengths_of_each_width_are_read() {
    for length in [0, 15, 16, 31, 32, 255, 256, 0xffff, 0x1_0000] {
        let map: BTreeMap<usize, ()> = (0..length).map(|key| (key, ())).collect();
        let value = ("x".repeat(length), ByteBuf::from(vec![7; length]), vec![true; length], map);
        assert!(value == decode(&encode(&value).unwrap()).unwrap(), "{length}");
    }
}

#[test]
fn byte_strings_and_arrays_of_numbers_are_interchangeable() {
    let array = (vec![0xc0_u8, 1], 9);
    let string = (ByteBuf::from([0xc0, 1]), 9);
    assert_eq!(array, decode(&encode(&string).unwrap()).unwrap());
    assert_eq!(string, decode(&encode(&array).unwrap()).unwrap());
    assert!(decode::<([u8; 1], u8)>(&encode(&string).unwrap()).is_err());
}

#[test]
fn nesting_and_lengths_are_bounded() {
    for level in [&b"\x81\xa5Boxed"[..], b"\x81\xa4List\x91"] {
        let nested = |depth| decode::<Value>(&[&level.repeat(depth)[..], b"\xa4Unit"].concat());
        assert!(nested(63).is_ok());
        assert_eq!(nested(100_000).unwrap_err().to_string(), "depth limit exceeded");
    }
    assert!(decode::<IgnoredAny>(&vec![0x91; 1 << 20]).is_err());
    assert!(decode::<Vec<u64>>(b"\xdd\xff\xff\xff\xff").is_err());
}
