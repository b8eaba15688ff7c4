//! Parses JSON into the types of the admin API, with little code for each type.
//!
//! `serde_json::from_str` compiles its parser into every struct, and also accepts each as an array. That would be an eighth of
//! the bundle. Here, one parser builds a [`Value`], and a struct is read only from an object.

use std::fmt::Display;

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer, StrDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// Returns `None` if the text is not JSON, or does not match the type.
pub fn parse<T: DeserializeOwned>(text: &str) -> Option<T> {
    T::deserialize(Node(&tree(text)?)).ok()
}

fn tree(text: &str) -> Option<Value> {
    serde_json::from_str(text).ok()
}

#[derive(Debug, thiserror::Error)]
#[error("the JSON does not match the type")]
struct Mismatch;

impl serde::de::Error for Mismatch {
    fn custom<T: Display>(_: T) -> Self {
        Self
    }
}

#[derive(Clone, Copy)]
struct Node<'a>(&'a Value);

fn entries<'de>(object: &Map<String, Value>) -> impl MapAccess<'de, Error = Mismatch> {
    MapDeserializer::new(
        object
            .iter()
            .map(|(key, value)| (key.as_str(), Node(value))),
    )
}

fn items<'de>(array: &[Value]) -> impl SeqAccess<'de, Error = Mismatch> {
    SeqDeserializer::new(array.iter().map(Node))
}

impl IntoDeserializer<'_, Mismatch> for Node<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Node<'_> {
    type Error = Mismatch;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Number(number) => match (number.as_u64(), number.as_i64()) {
                (Some(value), _) => visitor.visit_u64(value),
                (_, Some(value)) => visitor.visit_i64(value),
                _ => visitor.visit_f64(number.as_f64().ok_or(Mismatch)?),
            },
            Value::String(text) => visitor.visit_str(text),
            Value::Array(array) => visitor.visit_seq(items(array)),
            Value::Object(object) => visitor.visit_map(entries(object)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.0 {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_seq(items(self.0.as_array().ok_or(Mismatch)?))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_map(entries(self.0.as_object().ok_or(Mismatch)?))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.deserialize_map(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        match self.0 {
            Value::String(name) => visitor.visit_enum(StrDeserializer::new(name)),
            Value::Object(object) => {
                visitor.visit_enum(MapAccessDeserializer::new(entries(object)))
            }
            _ => Err(Mismatch),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct tuple tuple_struct
        identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        Newtype(Name),
        Tuple(u64, i64),
        Struct { ratio: f64, limit: Option<u8> },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Name(String);

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Flag { is_set: bool },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct All {
        shapes: Vec<Shape>,
        map: BTreeMap<String, (u32, Option<String>)>,
        #[serde(flatten)]
        tagged: Tagged,
    }

    #[test]
    fn reads_what_serde_json_writes() {
        let all = All {
            shapes: vec![
                Shape::Unit,
                Shape::Newtype(Name("ü\"\n".into())),
                Shape::Tuple(u64::MAX, i64::MIN),
                Shape::Struct {
                    ratio: 0.25,
                    limit: Some(3),
                },
            ],
            map: [("a".into(), (1, None))].into(),
            tagged: Tagged::Flag { is_set: true },
        };

        let text = serde_json::to_string(&all).expect("it serializes");
        assert_eq!(parse(&text), Some(all));
    }

    #[test]
    fn ignores_unknown_fields_and_rejects_wrong_ones() {
        let shape = |fields: &str| parse::<Shape>(&format!(r#"{{"Struct":{{{fields}}}}}"#));
        let expected = Shape::Struct {
            ratio: 2.0,
            limit: None,
        };
        assert_eq!(shape(r#""ratio":2,"new":[{"a":1}]"#), Some(expected));

        for wrong in ["", r#""ratio":"2""#, r#""ratio":2,"limit":256"#, "{"] {
            assert_eq!(shape(wrong), None, "{wrong}");
        }
    }
}
