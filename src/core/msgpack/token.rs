//! Splits bytes into MessagePack's tokens. Nothing is allocated.

use rmp::Marker;
use serde::de::{Error as _, Expected, Unexpected};

use crate::Error;

/// A scalar, or the start of a collection with its length.
#[derive(Clone, Copy)]
pub(crate) enum Token<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(&'de str),
    Bytes(&'de [u8]),
    Array(usize),
    Map(usize),
}

impl Token<'_> {
    #[cold]
    pub(crate) fn mismatch(self, expected: &dyn Expected) -> Error {
        let found = match self {
            Self::Nil => Unexpected::Unit,
            Self::Bool(value) => Unexpected::Bool(value),
            Self::Unsigned(value) => Unexpected::Unsigned(value),
            Self::Signed(value) => Unexpected::Signed(value),
            Self::Float(value) => Unexpected::Float(value),
            Self::Text(text) => Unexpected::Str(text),
            Self::Bytes(bytes) => Unexpected::Bytes(bytes),
            Self::Array(_) => Unexpected::Seq,
            Self::Map(_) => Unexpected::Map,
        };
        Error::invalid_type(found, expected)
    }
}

pub(crate) struct TokenReader<'de> {
    rest: &'de [u8],
    /// A byte string that is being read as an array of numbers.
    expanded: &'de [u8],
}

impl<'de> TokenReader<'de> {
    pub(crate) fn new(bytes: &'de [u8]) -> Self {
        Self { rest: bytes, expanded: &[] }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Makes these bytes the next tokens, one number each.
    pub(crate) fn expand(&mut self, bytes: &'de [u8]) {
        self.expanded = bytes;
    }

    /// Skips the next token if it is nil.
    pub(crate) fn skip_nil(&mut self) -> bool {
        let is_nil = self.expanded.is_empty() && self.rest.first() == Some(&Marker::Null.to_u8());
        self.rest = &self.rest[usize::from(is_nil)..];
        is_nil
    }

    pub(crate) fn read(&mut self) -> Result<Token<'de>, Error> {
        if let Some(byte) = self.expanded.split_off_first() {
            return Ok(Token::Unsigned((*byte).into()));
        }
        let [marker] = self.fixed()?;
        Ok(match Marker::from_u8(marker) {
            Marker::Null => Token::Nil,
            Marker::False => Token::Bool(false),
            Marker::True => Token::Bool(true),
            Marker::FixPos(value) => Token::Unsigned(value.into()),
            Marker::U8 => Token::Unsigned(u8::from_be_bytes(self.fixed()?).into()),
            Marker::U16 => Token::Unsigned(u16::from_be_bytes(self.fixed()?).into()),
            Marker::U32 => Token::Unsigned(u32::from_be_bytes(self.fixed()?).into()),
            Marker::U64 => Token::Unsigned(u64::from_be_bytes(self.fixed()?)),
            Marker::FixNeg(value) => Token::Signed(value.into()),
            Marker::I8 => Token::Signed(i8::from_be_bytes(self.fixed()?).into()),
            Marker::I16 => Token::Signed(i16::from_be_bytes(self.fixed()?).into()),
            Marker::I32 => Token::Signed(i32::from_be_bytes(self.fixed()?).into()),
            Marker::I64 => Token::Signed(i64::from_be_bytes(self.fixed()?)),
            Marker::F32 => Token::Float(f32::from_be_bytes(self.fixed()?).into()),
            Marker::F64 => Token::Float(f64::from_be_bytes(self.fixed()?)),
            Marker::FixStr(length) => text(self.take(length.into())?)?,
            Marker::Str8 => text(self.prefixed::<1>()?)?,
            Marker::Str16 => text(self.prefixed::<2>()?)?,
            Marker::Str32 => text(self.prefixed::<4>()?)?,
            Marker::Bin8 => Token::Bytes(self.prefixed::<1>()?),
            Marker::Bin16 => Token::Bytes(self.prefixed::<2>()?),
            Marker::Bin32 => Token::Bytes(self.prefixed::<4>()?),
            Marker::FixArray(length) => Token::Array(length.into()),
            Marker::Array16 => Token::Array(self.length::<2>()?),
            Marker::Array32 => Token::Array(self.length::<4>()?),
            Marker::FixMap(length) => Token::Map(length.into()),
            Marker::Map16 => Token::Map(self.length::<2>()?),
            Marker::Map32 => Token::Map(self.length::<4>()?),
            _ => return Err(Error::new(&format_args!("unsupported marker {marker:#04x}"))),
        })
    }

    fn take(&mut self, length: usize) -> Result<&'de [u8], Error> {
        self.rest.split_off(..length).ok_or_else(truncated)
    }

    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(truncated)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// A length of `N` bytes. It is at most the rest of the input, so memory can be reserved for it.
    fn length<const N: usize>(&mut self) -> Result<usize, Error> {
        let length = self.fixed::<N>()?.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
        if length > self.rest.len() { Err(truncated()) } else { Ok(length) }
    }

    fn prefixed<const N: usize>(&mut self) -> Result<&'de [u8], Error> {
        let length = self.length::<N>()?;
        self.take(length)
    }
}

fn text(bytes: &[u8]) -> Result<Token<'_>, Error> {
    str::from_utf8(bytes).map(Token::Text).map_err(|error| Error::new(&error))
}

fn truncated() -> Error {
    Error::new(&"unexpected end of the value")
}
