//! Settings are serde types; this reads them out of JSON, in a [`Context`]. Routes among them come out checked, a mistake
//! is told with its place, and a key that nothing reads is one.
//!
//! What stands where a type with keys is expected, and is no object, is the value of its first key: `"hash": "ketama"`,
//! `AllSyncRoute|Pool|A`. A field by the name of `...` has its keys in the same object, as in JavaScript.

use std::any::Any;
use std::cell::Cell;

use config_file::error::{ConfigError, REMARKS};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{
    DeserializeSeed, Deserializer, Error, IgnoredAny, IntoDeserializer, MapAccess, SeqAccess, Visitor,
};
use serde::{Deserialize, forward_to_deserialize_any};
use serde_json::{Number, Value};

use crate::route::engine::Blueprint;
use crate::route::pool::checked::Pool;

/// Settings that are more than data.
#[derive(Debug, Clone, Copy)]
pub(super) enum Part {
    Route,
    Routes,
    Pool,
}

/// Who knows where in the configuration the reading is, and makes routes and pools.
pub(super) trait Context {
    /// A [`Blueprint`], [`Children`] or a [`Pool`].
    fn make(&mut self, part: Part, value: &Value) -> Read<Box<dyn Any>>;

    /// Reads what is one step down.
    fn read_within<'j, S: DeserializeSeed<'j>>(
        &mut self,
        step: &str,
        value: &'j Value,
        seed: S,
    ) -> Read<S::Value>;

    /// There is a key where only those `known` are read.
    fn unknown_key(&mut self, name: &str, known: &[&str]) -> Read<()>;
}

/// A place in the configuration, to be read as some type.
pub(super) struct Reader<'r, 'v, C> {
    pub value: &'v Value,
    pub checker: &'r mut C,
    /// Keys of the same object that others read.
    pub elsewhere: &'r [&'static str],
}

/// The field whose keys stand in the same object.
const SAME_OBJECT: &str = "...";

type Read<T> = Result<T, ConfigError>;

impl<'v, C: Context> Reader<'_, 'v, C> {
    /// Refuses keys that nobody reads.
    fn only(&mut self, known: &[&str]) -> Read<()> {
        let mut names = self
            .value
            .as_object()
            .into_iter()
            .flat_map(|fields| fields.keys());
        names.try_for_each(|name| match known.contains(&name.as_str()) {
            true => Ok(()),
            false => self.checker.unknown_key(name, known),
        })
    }
}

fn visit_number<'v, V: Visitor<'v>>(number: &Number, visitor: V) -> Read<V::Value> {
    match (number.as_u64(), number.as_i64()) {
        (Some(number), _) => visitor.visit_u64(number),
        (None, Some(number)) => visitor.visit_i64(number),
        (None, None) => match number.as_f64().unwrap_or(f64::NAN) {
            // Spreadsheets and templates write 250 as 250.0.
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "a whole number in the range"
            )]
            whole if whole.fract() == 0.0 && (0.0..1e15).contains(&whole) => visitor.visit_u64(whole as u64),
            number => visitor.visit_f64(number),
        },
    }
}

/// Where a number is expected, one in quotes is it, too: templates write them so.
macro_rules! number {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'v>>(self, visitor: V) -> Read<V::Value> {
            let quoted = self.value.as_str().and_then(|text| serde_json::from_str::<Number>(text).ok());
            match quoted {
                Some(number) => visit_number(&number, visitor),
                None => self.deserialize_any(visitor),
            }
        }
    )*};
}

impl<'v, C: Context> Deserializer<'v> for Reader<'_, 'v, C> {
    type Error = ConfigError;

    fn deserialize_any<V: Visitor<'v>>(self, visitor: V) -> Read<V::Value> {
        match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(flag) => visitor.visit_bool(*flag),
            Value::Number(number) => visit_number(number, visitor),
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Array(list) => {
                let mut items = List(list.iter().enumerate(), self.checker);
                let read = visitor.visit_seq(&mut items)?;
                match items.0.len() {
                    0 => Ok(read),
                    left => Err(Error::custom(format_args!("{left} more than there can be"))),
                }
            }
            Value::Object(fields) => {
                let is_one = |name: &str| {
                    !self.elsewhere.contains(&name) && !REMARKS.iter().any(|mark| name.starts_with(mark))
                };
                let fields = fields.iter().map(|(name, value)| (name.as_str(), value));
                let fields = fields.filter(|(name, _)| is_one(name)).collect();
                visitor.visit_map(Fields::new(fields, self.checker, &[]))
            }
        }
    }

    fn deserialize_option<V: Visitor<'v>>(self, visitor: V) -> Read<V::Value> {
        match self.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'v>>(self, _: &'static str, visitor: V) -> Read<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    /// What the checker makes of a part goes round serde; see [`made`].
    fn deserialize_unit_struct<V: Visitor<'v>>(self, name: &'static str, visitor: V) -> Read<V::Value> {
        let part = match name {
            "route" => Part::Route,
            "routes" => Part::Routes,
            _ => Part::Pool,
        };
        MADE.set(Some(self.checker.make(part, self.value)?));
        visitor.visit_unit()
    }

    fn deserialize_struct<V: Visitor<'v>>(
        mut self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Read<V::Value> {
        let known = [self.elsewhere, names].concat();
        let shares = names.contains(&SAME_OBJECT);
        if !shares {
            self.only(&known)?;
        }
        let (first, rest) = match (self.value, names) {
            (Value::Object(_) | Value::Null, _) => (None, self.value),
            (value, [first, ..]) => (Some((*first, value)), &Value::Null),
            (_, []) => return Err(ConfigError::here("this handle has no settings")),
        };
        let given = names.iter().filter_map(|name| Some((*name, rest.get(name)?)));
        let same = shares.then_some((SAME_OBJECT, rest));
        let fields = first.into_iter().chain(given).chain(same).collect();
        let mut fields = Fields::new(fields, self.checker, &known);
        fields.is_shorthand = first.is_some();
        visitor.visit_map(fields)
    }

    fn deserialize_enum<V: Visitor<'v>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Read<V::Value> {
        match self.value.as_str() {
            Some(name) => visitor.visit_enum(name.trim().into_deserializer()),
            None => Err(ConfigError::here("expected a string")),
        }
    }

    fn deserialize_bool<V: Visitor<'v>>(self, visitor: V) -> Read<V::Value> {
        match self.value.as_str() {
            Some("true") => visitor.visit_bool(true),
            Some("false") => visitor.visit_bool(false),
            _ => self.deserialize_any(visitor),
        }
    }

    number! {deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_u8 deserialize_u16
    deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f32 deserialize_f64}

    forward_to_deserialize_any! {
        <V: Visitor<'v>>
        char str string bytes byte_buf unit seq tuple tuple_struct map identifier ignored_any
    }
}

/// The keys of an object, each with its value.
struct Fields<'r, 'v, C> {
    fields: std::vec::IntoIter<(&'v str, &'v Value)>,
    next: Option<(&'v str, &'v Value)>,
    checker: &'r mut C,
    /// What is read here, for who reads the rest.
    known: &'r [&'static str],
    /// Whether the first value stands here without its key.
    is_shorthand: bool,
}

impl<'r, 'v, C> Fields<'r, 'v, C> {
    fn new(fields: Vec<(&'v str, &'v Value)>, checker: &'r mut C, known: &'r [&'static str]) -> Self {
        Self {
            fields: fields.into_iter(),
            next: None,
            checker,
            known,
            is_shorthand: false,
        }
    }
}

impl<'v, C: Context> MapAccess<'v> for Fields<'_, 'v, C> {
    type Error = ConfigError;

    fn next_key_seed<K: DeserializeSeed<'v>>(&mut self, seed: K) -> Read<Option<K::Value>> {
        self.next = self.fields.next();
        let name = self
            .next
            .map(|(name, _)| seed.deserialize(name.into_deserializer()));
        name.transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'v>>(&mut self, seed: V) -> Read<V::Value> {
        let (name, value) = self.next.take().expect("a key comes before its value");
        if name == SAME_OBJECT {
            return seed.deserialize(Reader {
                value,
                checker: self.checker,
                elsewhere: self.known,
            });
        }
        let step = match self.is_shorthand {
            true => String::new(),
            false => step(name),
        };
        self.checker.read_within(&step, value, seed)
    }
}

/// The items of a list.
struct List<'r, 'v, C>(std::iter::Enumerate<std::slice::Iter<'v, Value>>, &'r mut C);

impl<'v, C: Context> SeqAccess<'v> for List<'_, 'v, C> {
    type Error = ConfigError;

    fn next_element_seed<T: DeserializeSeed<'v>>(&mut self, seed: T) -> Read<Option<T::Value>> {
        let Some((index, value)) = self.0.next() else {
            return Ok(None);
        };
        self.1.read_within(&format!("[{index}]"), value, seed).map(Some)
    }
}

/// How a key is told in a path.
pub(crate) fn step(name: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    match name.bytes().all(is_plain) {
        true => format!(".{name}"),
        false => format!("[{}]", Value::from(name)),
    }
}

thread_local! {
    /// What a checker made of a part of the configuration, on its way to the setting that it is: serde carries data only.
    static MADE: Cell<Option<Box<dyn Any>>> = const { Cell::new(None) };
}

fn made<'v, T: 'static, D: Deserializer<'v>>(reader: D, kind: &'static str) -> Result<T, D::Error> {
    reader.deserialize_unit_struct(kind, IgnoredAny)?;
    let made = MADE.take().and_then(|made| made.downcast().ok());
    made.map(|made| *made)
        .ok_or_else(|| D::Error::custom("only a checker makes this"))
}

/// The children of a handle: one or a list, in which lists and pools count as what is in them.
#[derive(Clone, Default)]
pub(crate) struct Children(pub Vec<Blueprint>);

/// Settings that are more than data. Their schemas are written by hand: what may stand there is up to the checker.
macro_rules! made {
    ($($made:ty = $kind:literal),*) => {$(
        impl<'v> Deserialize<'v> for $made {
            fn deserialize<D: Deserializer<'v>>(reader: D) -> Result<Self, D::Error> {
                made(reader, $kind)
            }
        }

        impl JsonSchema for $made {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                $kind.into()
            }

            fn inline_schema() -> bool {
                true
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({"$ref": concat!("#/$defs/", $kind)})
            }
        }
    )*};
}

made!(Blueprint = "route", Children = "routes", Pool = "poolOrName");
