//! Finds the kind of value that a type's `Deserialize` implementation expects at one key.
//!
//! The probe is a deserializer without data. It leads the implementation down a path of keys,
//! records the request at the end, and then fails. It therefore never has to invent a valid value.

use std::any::type_name;
use std::cell::Cell;

use serde::de::value::{Error, StrDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};

/// The kind of data that a `Deserialize` implementation requests.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Request {
    /// A struct with these fields.
    Struct(&'static [&'static str]),
    /// An enum with these variants.
    Enum(&'static [&'static str]),
    Map,
    List,
    Bool,
    Unsigned,
    Text,
    Other,
}

/// What the probe found at the end of its path.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seen {
    pub(crate) request: Request,
    /// The name of the value's Rust type.
    pub(crate) type_name: &'static str,
    pub(crate) is_optional: bool,
}

/// Probes `T` at `path`. Any name leads into an entry of a map, or into an item of a list.
pub(crate) fn probe<T: DeserializeOwned>(path: &[&'static str]) -> Seen {
    let seen = Cell::new(Seen { request: Request::Other, type_name: type_name::<T>(), is_optional: false });
    let result = T::deserialize(Probe { path, seen: &seen });
    assert!(result.is_err(), "{} ignores an error at {path:?}", type_name::<T>());
    seen.get()
}

#[derive(Clone, Copy)]
struct Probe<'a> {
    /// The keys that remain to be followed.
    path: &'a [&'static str],
    seen: &'a Cell<Seen>,
}

impl Probe<'_> {
    fn record<T>(self, request: Request) -> Result<T, Error> {
        self.seen.set(Seen { request, ..self.seen.get() });
        Err(Error::custom("the probe has no data"))
    }

    fn descend<'de, S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        self.seen.set(Seen { request: Request::Other, type_name: type_name::<S::Value>(), is_optional: false });
        seed.deserialize(Probe { path: &self.path[1..], seen: self.seen })
    }
}

macro_rules! record {
    ($request:ident: $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
            self.record(Request::$request)
        }
    )*};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    record!(Other: deserialize_any);
    record!(Bool: deserialize_bool);
    record!(Unsigned: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    record!(Text: deserialize_str deserialize_string);

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.seen.set(Seen { is_optional: true, ..self.seen.get() });
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.path.is_empty() { self.record(Request::List) } else { visitor.visit_seq(self) }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.path.is_empty() { self.record(Request::Map) } else { visitor.visit_map(self) }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.path.is_empty() { self.record(Request::Struct(fields)) } else { visitor.visit_map(self) }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Error> {
        self.record(Request::Enum(variants))
    }
}

impl<'de> MapAccess<'de> for Probe<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        seed.deserialize(StrDeserializer::new(self.path[0])).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.descend(seed)
    }
}

impl<'de> SeqAccess<'de> for Probe<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.descend(seed).map(Some)
    }
}
