//! A serde deserializer for the TOML tree. Its errors name the file, the key and the expected value.
//!
//! An enum is a table that names its variant: `{ dist = "zipf", alpha = 0.99 }`, `do = "add_node"`.
//! Unambiguous shorthands are accepted: a quoted number, `100k`, or a string instead of a one-item list.

use std::fmt::Display;

use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer as _, MapAccess, SeqAccess,
    Unexpected, VariantAccess, Visitor,
};
use serde::{Deserialize, forward_to_deserialize_any};

use crate::document::diagnostic::{Diagnostic, Origin, one_of};
use crate::document::tree::{Entry, Node, TAGS, Value};
use crate::quantity;

/// Example values that error messages show for keys whose format is not obvious.
const EXAMPLES: [(&str, &str); 23] = [
    ("cluster", "[cluster] with nodes = 4"),
    ("workload", "[workload] with keys = 100000"),
    ("load", "[load] with rate = 4000"),
    ("backend", "[backend] with capacity = 400"),
    ("search", "[search] with limit = \"5ms\""),
    ("phase", "[[phase]] with name, kind and duration"),
    ("kind", "kind = \"measure\""),
    ("event", "[[event]] with at and do"),
    ("threshold", "[[threshold]] with expr = \"errors == 0\""),
    ("vary", "[vary] with \"cluster.hash\" = [\"ketama\", \"modulo\"]"),
    ("action", "do = \"add_node\""),
    (
        "nodes",
        "nodes = 4, or for mode = \"attach\" [\"a=127.0.0.1:11211\"]",
    ),
    ("spares", "spares = [\"c=127.0.0.1:11213\"]"),
    ("node", "node = { memory = \"64MiB\", threads = 1 }"),
    ("router", "router = {}"),
    ("args", "args = [\"--flag\"]"),
    ("popularity", "popularity = { dist = \"zipf\", alpha = 0.99 }"),
    ("buckets", "buckets = [\"1000:0.7\", \"9000:0.3\"]"),
    ("mix", "mix = { get = 0.9, set = 0.1 }"),
    ("ttl", "ttl = { base = \"5m\", jitter = 0.1 }"),
    ("at", "at = \"resize+5s\""),
    ("expr", "expr = \"errors == 0\""),
    ("file", "file = \"trace.csv\""),
];

/// Deserializes a TOML tree into a `T`, with errors that point at the source.
pub(super) fn read<'de, T: Deserialize<'de>>(node: &'de Node) -> Result<T, Diagnostic> {
    T::deserialize(Place {
        node,
        key: "the scenario",
    })
    .map_err(|mistake| {
        let origin = mistake.origin.as_ref().unwrap_or(&node.origin);
        Diagnostic::new(&origin.first_line(), mistake.message, mistake.expected)
    })
}

/// A deserialization error. It gains its source location as it propagates.
#[derive(Debug)]
pub(super) struct Mistake {
    origin: Option<Origin>,
    /// The error message. It may be empty until the value's key is known.
    message: String,
    expected: String,
    /// The expected type after a type mismatch, used to add an example to the message.
    wanted: Option<Kind>,
}

/// The type of a TOML value, as error messages name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Whole,
    Number,
    Flag,
    Text,
    List,
    Table,
}

impl Kind {
    /// Derives the expected type from serde's description of it.
    fn of(expected: &str) -> Option<Self> {
        let begins = |starts: &[&str]| starts.iter().any(|start| expected.starts_with(start));
        Some(match expected {
            "f64" | "f32" => Self::Number,
            "a boolean" => Self::Flag,
            "a string" | "a borrowed string" | "path string" | "variant identifier" => Self::Text,
            _ if begins(&["i8", "i16", "i32", "i64", "u8", "u16", "u32", "u64", "usize"]) => Self::Whole,
            _ if begins(&["a sequence", "an array", "tuple"]) => Self::List,
            _ if begins(&["struct", "a map", "enum", "variant"]) => Self::Table,
            _ => return None,
        })
    }

    fn text(self) -> &'static str {
        match self {
            Self::Whole => "a whole number",
            Self::Number => "a number",
            Self::Flag => "true or false",
            Self::Text => "text in quotes",
            Self::List => "a list",
            Self::Table => "a table",
        }
    }

    /// Returns an example of `key = value` with a value of this type, for error messages.
    fn example(self, key: &str) -> String {
        if let Some((_, example)) = EXAMPLES.iter().find(|(known, _)| *known == key) {
            return (*example).to_owned();
        }
        let value = match self {
            Self::Whole => "10",
            Self::Number => "0.5",
            Self::Flag => "true",
            Self::Text => "\"text\"",
            Self::List => "[\"text\"]",
            Self::Table => "{ … }",
        };
        format!("{key} = {value}")
    }
}

/// Describes an unexpected value in plain words, for error messages.
fn found_text(found: &Unexpected<'_>) -> String {
    match found {
        Unexpected::Bool(flag) => format!("`{flag}`"),
        Unexpected::Unsigned(number) => format!("`{number}`"),
        Unexpected::Signed(number) => format!("`{number}`"),
        Unexpected::Float(number) => format!("`{number}`"),
        Unexpected::Str(text) => format!("\"{text}\""),
        Unexpected::Seq => "a list".to_owned(),
        Unexpected::Map => "a table".to_owned(),
        _ => "something else".to_owned(),
    }
}

impl Mistake {
    fn new(message: String, expected: String) -> Self {
        Self {
            origin: None,
            message,
            expected,
            wanted: None,
        }
    }

    fn at(mut self, origin: &Origin, key: &str) -> Self {
        if self.origin.is_none() {
            self.origin = Some(origin.clone());
            if self.message.is_empty() {
                self.message = format!("`{key}` cannot be read");
            }
            if let Some(kind) = self.wanted.take() {
                self.expected += &format!("; for example {}", kind.example(key));
            }
        }
        self
    }
}

impl Display for Mistake {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.message, self.expected)
    }
}

impl std::error::Error for Mistake {}

impl serde::de::Error for Mistake {
    /// Treats serde's custom message as the hint about what was expected.
    fn custom<T: Display>(expected: T) -> Self {
        Self::new(String::new(), expected.to_string())
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn serde::de::Expected) -> Self {
        let expected = expected.to_string();
        let wanted = Kind::of(&expected);
        let expected = wanted.map_or(expected, |kind| kind.text().to_owned());
        Self {
            wanted,
            ..Self::custom(format_args!("expected {expected}, found {}", found_text(&found)))
        }
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn serde::de::Expected) -> Self {
        Self::invalid_type(found, expected)
    }

    fn invalid_length(len: usize, expected: &dyn serde::de::Expected) -> Self {
        let _ = expected;
        Self::custom(format_args!("{len} values do not fit here"))
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> Self {
        Self::new(format!("unknown key `{field}`"), one_of(field, expected))
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        Self::new(format!("unknown word `{variant}`"), one_of(variant, expected))
    }

    fn missing_field(field: &'static str) -> Self {
        Self::new(
            format!("no `{field}`"),
            format!("expected {}", Kind::Text.example(field)),
        )
    }
}

/// The deserializer for one value, with its key.
#[derive(Clone, Copy)]
struct Place<'de> {
    node: &'de Node,
    key: &'de str,
}

impl<'de> Place<'de> {
    fn with_location<T>(self, result: Result<T, Mistake>) -> Result<T, Mistake> {
        result.map_err(|mistake| mistake.at(&self.node.origin, self.key))
    }

    /// Deserializes a number, and also accepts one in quotes.
    fn visit_number<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        let read = match &self.node.value {
            Value::Float(number) => Some(*number),
            Value::String(text) => quantity::number(text),
            _ => None,
        };
        #[expect(
            clippy::cast_possible_truncation,
            reason = "whole, and below what a float counts exactly"
        )]
        match read {
            Some(whole) if whole.fract() == 0.0 && whole.abs() < 9e15 => {
                self.with_location(visitor.visit_i64(whole as i64))
            }
            Some(number) => self.with_location(visitor.visit_f64(number)),
            None => self.deserialize_any(visitor),
        }
    }

    /// Deserializes a string, and also accepts a number or boolean as its text.
    fn visit_text<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        match &self.node.value {
            Value::Integer(_) | Value::Float(_) | Value::Boolean(_) => {
                self.with_location(visitor.visit_string(self.node.inline()))
            }
            _ => self.deserialize_any(visitor),
        }
    }
}

macro_rules! numbers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
            self.visit_number(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Place<'de> {
    type Error = Mistake;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        self.with_location(match &self.node.value {
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Integer(number) => visitor.visit_i64(*number),
            Value::Float(number) => visitor.visit_f64(*number),
            Value::Boolean(flag) => visitor.visit_bool(*flag),
            Value::Datetime => Err(Mistake::custom("expected no date")),
            Value::Array(items) => visitor.visit_seq(Items {
                items: items.iter(),
                key: self.key,
            }),
            Value::Table(entries) => visitor.visit_map(Entries::of(entries, None)),
        })
    }

    numbers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_f32
    }

    /// Also accepts a share as options spell it: `"10%"`.
    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        let percent = self
            .node
            .text()
            .filter(|text| text.contains('%'))
            .and_then(quantity::share);
        match percent {
            Some(percent) => self.with_location(visitor.visit_f64(percent)),
            None => self.visit_number(visitor),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        match self.node.text() {
            Some("true") => self.with_location(visitor.visit_bool(true)),
            Some("false") => self.with_location(visitor.visit_bool(false)),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        self.visit_text(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        self.visit_text(visitor)
    }

    /// Accepts a single string as a list with one item.
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        match &self.node.value {
            Value::String(_) => self.with_location(visitor.visit_seq(Items {
                items: std::slice::from_ref(self.node).iter(),
                key: self.key,
            })),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        self.with_location(match &self.node.value {
            Value::String(text) => {
                // Match variant names case-insensitively.
                let word = variants
                    .iter()
                    .find(|word| word.eq_ignore_ascii_case(text.trim()));
                visitor.visit_enum(Word(word.copied().unwrap_or(text)))
            }
            Value::Table(entries) => {
                let tag = entries.iter().find(|entry| TAGS.contains(&entry.key.as_str()));
                match tag {
                    Some(tag) => visitor.visit_enum(Tagged { tag, entries }),
                    None => {
                        let tag = if self.key == "action" { "do" } else { "dist" };
                        Err(Mistake::new(
                            format!("`{}` has no type", self.key),
                            format!("expected {tag} = one of: {}", variants.join(", ")),
                        ))
                    }
                }
            }
            _ => Err(Mistake::custom(format_args!(
                "expected one of: {}; for example {} = \"{}\"",
                variants.join(", "),
                self.key,
                variants.first().unwrap_or(&"")
            ))),
        })
    }

    forward_to_deserialize_any! {
        i128 u128 char bytes byte_buf unit unit_struct tuple tuple_struct map struct identifier ignored_any
    }
}

struct Items<'de> {
    items: std::slice::Iter<'de, Node>,
    key: &'de str,
}

impl<'de> SeqAccess<'de> for Items<'de> {
    type Error = Mistake;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Mistake> {
        let next = self.items.next();
        next.map(|node| seed.deserialize(Place { node, key: self.key }))
            .transpose()
    }
}

struct Entries<'de> {
    entries: std::slice::Iter<'de, Entry>,
    /// The tag key to skip, because it was already read as the variant name.
    without: Option<&'de str>,
    next: Option<&'de Entry>,
}

impl<'de> Entries<'de> {
    fn of(entries: &'de [Entry], without: Option<&'de str>) -> Self {
        Self {
            entries: entries.iter(),
            without,
            next: None,
        }
    }
}

impl<'de> MapAccess<'de> for Entries<'de> {
    type Error = Mistake;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Mistake> {
        let without = self.without;
        self.next = self.entries.find(|entry| Some(entry.key.as_str()) != without);
        let Some(entry) = self.next else { return Ok(None) };
        let name: StrDeserializer<'_, Mistake> = entry.key.as_str().into_deserializer();
        seed.deserialize(name)
            .map(Some)
            .map_err(|mistake| mistake.at(&entry.key_origin, &entry.key))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Mistake> {
        let entry = self.next.take().expect("serde asks for a key before its value");
        let place = Place {
            node: &entry.node,
            key: &entry.key,
        };
        // Attach the location to validation errors raised after deserializing, too.
        place.with_location(seed.deserialize(place))
    }
}

/// An enum variant written as a bare string, so that all of its fields get their defaults.
struct Word<'de>(&'de str);

impl<'de> EnumAccess<'de> for Word<'de> {
    type Error = Mistake;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Mistake> {
        let word: StrDeserializer<'_, Mistake> = self.0.into_deserializer();
        Ok((seed.deserialize(word)?, self))
    }
}

impl<'de> VariantAccess<'de> for Word<'de> {
    type Error = Mistake;

    fn unit_variant(self) -> Result<(), Mistake> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Mistake> {
        seed.deserialize(MapAccessDeserializer::new(Entries::of(&[], None)))
    }

    fn tuple_variant<V: Visitor<'de>>(self, _len: usize, _visitor: V) -> Result<V::Value, Mistake> {
        Err(Mistake::custom("expected a table"))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        visitor.visit_map(Entries::of(&[], None))
    }
}

/// An enum variant written as a table, whose `dist` or `do` key names the variant.
struct Tagged<'de> {
    tag: &'de Entry,
    entries: &'de [Entry],
}

impl<'de> EnumAccess<'de> for Tagged<'de> {
    type Error = Mistake;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Mistake> {
        let variant = seed.deserialize(Place {
            node: &self.tag.node,
            key: &self.tag.key,
        })?;
        Ok((variant, self))
    }
}

impl<'de> VariantAccess<'de> for Tagged<'de> {
    type Error = Mistake;

    fn unit_variant(self) -> Result<(), Mistake> {
        match self.entries.iter().find(|entry| entry.key != self.tag.key) {
            None => Ok(()),
            Some(extra) => Err(Mistake::unknown_field(&extra.key, &[]).at(&extra.key_origin, &extra.key)),
        }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Mistake> {
        let rest = Entries::of(self.entries, Some(&self.tag.key));
        seed.deserialize(MapAccessDeserializer::new(rest))
    }

    fn tuple_variant<V: Visitor<'de>>(self, _len: usize, _visitor: V) -> Result<V::Value, Mistake> {
        Err(Mistake::custom("expected a table"))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        visitor.visit_map(Entries::of(self.entries, Some(&self.tag.key)))
    }
}
