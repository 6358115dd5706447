//! Deserializes settings from JSON within a [`Context`]. Nested routes are validated, errors carry their
//! path, and unknown keys are errors.
//!
//! If a struct is expected and the value is not an object, the value goes to the struct's first field:
//! `"hash": "ketama"`, `AllSyncRoute|Pool|A`. A field named `...` is flattened into the enclosing object.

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

/// The kinds of configuration value that are built into routes or pools, instead of being deserialized as plain
/// data.
#[derive(Debug, Clone, Copy)]
pub(super) enum Part {
    Route,
    Routes,
    Pool,
}

/// Tracks the current path in the configuration and builds routes and pools.
pub(super) trait Context {
    /// Builds a [`Blueprint`], [`Children`] or [`Pool`] from `value`.
    fn make(&mut self, part: Part, value: &Value) -> Read<Box<dyn Any>>;

    /// Deserializes `value` with `step` appended to the current path.
    fn read_within<'j, S: DeserializeSeed<'j>>(
        &mut self,
        step: &str,
        value: &'j Value,
        seed: S,
    ) -> Read<S::Value>;

    /// Reports that the setting `name` has no value.
    fn empty_setting(&mut self, name: &str);

    /// Reports the key `name`, which is not among the `known` keys.
    fn unknown_key(&mut self, name: &str, known: &[&str]) -> Read<()>;
}

/// A serde deserializer for one value of the configuration.
pub(super) struct Reader<'r, 'v, C> {
    pub value: &'v Value,
    pub checker: &'r mut C,
    /// The keys of this JSON object that other code reads, so that they are not reported as unknown.
    pub elsewhere: &'r [&'static str],
}

/// The field name that marks a flattened struct.
const SAME_OBJECT: &str = "...";

/// If a template leaves one of these settings empty, its default silently moves keys or drops their replicas.
const PLACING: [&str; 3] = ["hash", "hash_func", "copies"];

type Read<T> = Result<T, ConfigError>;

impl<'v, C: Context> Reader<'_, 'v, C> {
    /// Reports each key of this JSON object that is not in `known` as an unknown setting.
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
            // Accept whole floating-point numbers as integers, because spreadsheets and templates write 250
            // as 250.0.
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

/// Defines number deserializers that also accept quoted numbers, which templates produce.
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

    /// Builds a route or pool from this JSON value. serde can only return plain data, so the result is put
    /// aside for [`made`] to pick up.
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
        let is_empty =
            |value: &Value| value.is_null() || value.as_object().is_some_and(|fields| fields.is_empty());
        for name in names.iter().filter(|name| PLACING.contains(name)) {
            if rest.get(name).is_some_and(is_empty) {
                self.checker.empty_setting(name);
            }
        }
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

/// Gives serde the keys and values of a JSON object.
struct Fields<'r, 'v, C> {
    fields: std::vec::IntoIter<(&'v str, &'v Value)>,
    next: Option<(&'v str, &'v Value)>,
    checker: &'r mut C,
    /// The keys read at this level, so that a flattened struct does not report them as unknown.
    known: &'r [&'static str],
    /// Whether the first field's value is given in shorthand, without its key.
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

/// Deserializes the items of a JSON list, and tracks each item's index for error messages.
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

/// Formats a JSON key as a path segment for error messages.
pub(crate) fn step(name: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    match name.bytes().all(is_plain) {
        true => format!(".{name}"),
        false => format!("[{}]", Value::from(name)),
    }
}

thread_local! {
    /// Passes a built route or pool from the checker to the field being deserialized, because serde can only
    /// carry plain data.
    static MADE: Cell<Option<Box<dyn Any>>> = const { Cell::new(None) };
}

fn made<'v, T: 'static, D: Deserializer<'v>>(reader: D, kind: &'static str) -> Result<T, D::Error> {
    reader.deserialize_unit_struct(kind, IgnoredAny)?;
    let made = MADE.take().and_then(|made| made.downcast().ok());
    made.map(|made| *made)
        .ok_or_else(|| D::Error::custom("only a checker makes this"))
}

/// The children of a handle. Nested lists and pools are flattened into one list.
#[derive(Clone, Default)]
pub(crate) struct Children(pub Vec<Blueprint>);

/// Implements `Deserialize` and `JsonSchema` for the types that the checker builds. Their schemas are written
/// by hand.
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
