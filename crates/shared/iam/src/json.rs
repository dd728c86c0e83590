//! The JSON representation of policy documents.
//!
//! An object with a duplicate member name is rejected. Some parsers take the first value and others
//! the last, and the meaning of a policy must not depend on the parser.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{Error, MapAccess, SeqAccess, Visitor},
};

/// Members by name.
pub(crate) type JsonMembers = BTreeMap<String, Json>;

/// A JSON value. Numbers and booleans become text, because `10` and `"10"` mean the same in a
/// policy.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Json {
    Null,
    Text(String),
    List(Vec<Json>),
    Object(JsonMembers),
}

impl Json {
    /// The strings of a single string or of a list of strings. `None` for anything else.
    pub fn texts(&self) -> Option<Vec<&str>> {
        match self {
            Self::Text(text) => Some(vec![text]),
            Self::List(items) => items.iter().map(Self::text).collect(),
            _ => None,
        }
    }

    /// The value without the differences that clients introduce when they rewrite a policy: the
    /// order of lists, duplicate items, lists of one item, and empty IDs.
    pub(crate) fn normalized(self) -> Self {
        match self {
            Self::List(items) => {
                let mut items: Vec<_> = items.into_iter().map(Self::normalized).collect();
                items.sort();
                items.dedup();
                if items.len() == 1 { items.remove(0) } else { Self::List(items) }
            }
            Self::Object(mut members) => {
                let is_id = |name: &str| matches!(name, "Sid" | "Id" | "ID");
                members.retain(|name, value| !(is_id(name) && value.text() == Some("")));
                Self::Object(
                    members.into_iter().map(|(name, it)| (name, it.normalized())).collect(),
                )
            }
            other => other,
        }
    }

    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Text(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json, E> {
        Ok(Json::Text(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json, E> {
        Ok(Json::Text(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Json, E> {
        Ok(Json::Text(value.to_string()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Json, E> {
        Ok(Json::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Json, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = from.next_element()? {
            items.push(item);
        }
        Ok(Json::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Json, A::Error> {
        let mut members = JsonMembers::new();
        while let Some((name, value)) = from.next_entry::<String, Json>()? {
            if members.contains_key(&name) {
                return Err(Error::custom(format_args!("duplicate key {name:?}")));
            }
            members.insert(name, value);
        }
        Ok(Json::Object(members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A duplicate key is refused at any depth, even if it is spelled with an escape.
    #[test]
    fn members_are_there_once() {
        let read = |text: &str| serde_json::from_str::<Json>(text).map_err(|e| e.to_string());
        assert!(read(r#"{"a": [{"b": 1, "c": true, "B": null}], "b": -2.5}"#).is_ok());
        for text in [r#"{"a":1,"a":1}"#, r#"[{"x":{"a":1,"b":2,"a":3}}]"#, r#"{"a":1,"\u0061":2}"#]
        {
            assert!(read(text).unwrap_err().starts_with("duplicate key \"a\""), "{text}");
        }
    }
}
