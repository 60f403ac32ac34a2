//! serde's `Deserializer` on tokens. Its generic functions are compiled for hundreds of types, so
//! they leave all they can to functions that are neither generic nor inlined.

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{
    DeserializeSeed, EnumAccess, Expected, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde::{Deserialize, Deserializer};

use crate::Error;
use crate::token::{Token, TokenReader};

/// Maximum nesting of arrays and maps. No type needs more; prevents a stack overflow. Internal.
const DEPTH_MAX: usize = 64;

pub(crate) struct Decoder<'de> {
    tokens: TokenReader<'de>,
    depth: usize,
    /// Nesting of enum variants, which has the same limit but is counted apart.
    variant_depth: usize,
}

impl<'de> Decoder<'de> {
    pub(crate) fn new(bytes: &'de [u8]) -> Self {
        Self { tokens: TokenReader::new(bytes), depth: 0, variant_depth: 0 }
    }

    pub(crate) fn finish(&self) -> Result<(), Error> {
        if self.tokens.is_empty() {
            Ok(())
        } else {
            Err(Error::new(&"trailing bytes after the value"))
        }
    }

    #[inline(never)]
    fn name(&mut self) -> Result<&'de str, Error> {
        match self.tokens.read()? {
            Token::Text(name) => Ok(name),
            other => Err(other.mismatch(&"the name of a field or variant")),
        }
    }

    #[inline(never)]
    fn array(&mut self, expected: &dyn Expected) -> Result<Items<'_, 'de>, Error> {
        match self.tokens.read()? {
            Token::Array(length) => self.items(length),
            Token::Bytes(bytes) => {
                self.tokens.expand(bytes);
                self.items(bytes.len())
            }
            other => Err(other.mismatch(expected)),
        }
    }

    #[inline(never)]
    fn map(&mut self, expected: &dyn Expected) -> Result<Items<'_, 'de>, Error> {
        match self.tokens.read()? {
            Token::Map(length) => self.items(length),
            other => Err(other.mismatch(expected)),
        }
    }

    fn items(&mut self, left: usize) -> Result<Items<'_, 'de>, Error> {
        descend(&mut self.depth)?;
        Ok(Items { decoder: self, left })
    }

    /// A variant is its name, or a map from its name to its content.
    #[inline(never)]
    fn variant(&mut self, expected: &dyn Expected) -> Result<Variant<'_, 'de>, Error> {
        descend(&mut self.variant_depth)?;
        match self.tokens.read()? {
            Token::Text(name) => Ok(Variant { name, content: None }),
            Token::Map(1) => Ok(Variant { name: self.name()?, content: Some(self) }),
            other => Err(other.mismatch(expected)),
        }
    }
}

fn descend(depth: &mut usize) -> Result<(), Error> {
    *depth += 1;
    if *depth > DEPTH_MAX { Err(Error::new(&"depth limit exceeded")) } else { Ok(()) }
}

impl<'de> Deserializer<'de> for &mut Decoder<'de> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    #[inline(never)]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.tokens.read()? {
            Token::Nil => visitor.visit_unit(),
            Token::Bool(value) => visitor.visit_bool(value),
            Token::Unsigned(value) => visitor.visit_u64(value),
            Token::Signed(value) => visitor.visit_i64(value),
            Token::Float(value) => visitor.visit_f64(value),
            Token::Text(text) => visitor.visit_borrowed_str(text),
            Token::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Token::Array(length) => self.items(length)?.visit_seq(visitor),
            Token::Map(length) => self.items(length)?.visit_map(visitor),
        }
    }

    serde::forward_to_deserialize_any! {
        bool u8 u16 u32 u64 i8 i16 i32 i64 f32 f64 char str string bytes byte_buf unit ignored_any
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_str(self.name()?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.tokens.skip_nil() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.array(&visitor)?.end()?;
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.array(&visitor)?.visit_seq(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.map(&visitor)?.visit_map(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        _: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        _: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let variant = self.variant(&visitor)?;
        let value = visitor.visit_enum(variant);
        self.variant_depth -= 1;
        value
    }
}

/// The elements of an array, or the entries of a map.
struct Items<'a, 'de> {
    decoder: &'a mut Decoder<'de>,
    left: usize,
}

impl<'de> Items<'_, 'de> {
    fn visit_seq<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_seq(&mut self)?;
        self.end()?;
        Ok(value)
    }

    fn visit_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_map(&mut self)?;
        self.end()?;
        Ok(value)
    }

    #[inline(never)]
    fn end(self) -> Result<(), Error> {
        self.decoder.depth -= 1;
        if self.left == 0 { Ok(()) } else { Err(Error::new(&"more elements than expected")) }
    }
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        Ok(Some(seed.deserialize(&mut *self.decoder)?))
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.decoder)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

struct Variant<'a, 'de> {
    name: &'de str,
    content: Option<&'a mut Decoder<'de>>,
}

impl<'a, 'de> Variant<'a, 'de> {
    #[inline(never)]
    fn content(self) -> Result<&'a mut Decoder<'de>, Error> {
        self.content.ok_or_else(|| Token::Text(self.name).mismatch(&"a variant with content"))
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(BorrowedStrDeserializer::<Error>::new(self.name))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    #[inline(never)]
    fn unit_variant(self) -> Result<(), Error> {
        self.content.map_or(Ok(()), <()>::deserialize)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.content()?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        self.content()?.deserialize_map(visitor)
    }
}
