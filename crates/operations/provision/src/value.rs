//! The values of a file, with their lines. A scalar keeps its exact text, and its field decides the
//! type, so the password `00123456` and the user `no` do not become a number and a boolean.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use serde_json::Value;

use crate::manifest::Located;

/// A mistake in a file. It never contains a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {cause}")]
pub struct LineError {
    /// The line, from 1.
    pub line: usize,
    /// The problem, and how to fix it.
    pub cause: String,
}

pub(crate) type Parsed<T> = Result<T, LineError>;

#[derive(Clone)]
pub(crate) struct FileValue {
    /// The line of its field name or list item.
    pub(crate) line: usize,
    pub(crate) content: ValueContent,
    /// The bytes that aliases have copied in the whole file, including its embedded documents.
    pub(crate) copied_bytes: Rc<Cell<usize>>,
}

#[derive(Clone)]
pub(crate) enum ValueContent {
    Null,
    Text(String),
    List(Vec<FileValue>),
    Map(BTreeMap<String, FileValue>),
}

impl FileValue {
    pub(crate) fn error(&self, cause: impl Into<String>) -> LineError {
        LineError { line: self.line, cause: cause.into() }
    }

    pub(crate) const fn locate<T>(&self, value: T) -> Located<T> {
        Located { line: self.line, value }
    }

    pub(crate) fn text(&self) -> Parsed<&str> {
        match &self.content {
            ValueContent::Text(text) => Ok(text),
            _ => Err(self.expected("a single value (in quotes if it starts with punctuation)")),
        }
    }

    pub(crate) fn flag(&self) -> Parsed<bool> {
        match self.text().unwrap_or_default().to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Ok(true),
            "false" | "no" | "off" => Ok(false),
            _ => Err(self.error("expected true or false")),
        }
    }

    pub(crate) fn list(&self) -> Parsed<&[Self]> {
        match &self.content {
            ValueContent::List(items) => Ok(items),
            _ => Err(self.expected("a list: items that start with `- `, or `[]` for none")),
        }
    }

    /// A list of names, or one text with commas between them.
    pub(crate) fn names(&self) -> Parsed<Located<BTreeSet<String>>> {
        let names: Vec<&str> = match self.text() {
            Ok(text) => text.split(',').map(str::trim).filter(|name| !name.is_empty()).collect(),
            Err(_) => self.list()?.iter().map(Self::text).collect::<Parsed<_>>()?,
        };
        Ok(self.locate(names.into_iter().map(str::to_owned).collect()))
    }

    pub(crate) fn map(&self) -> Parsed<&BTreeMap<String, Self>> {
        match &self.content {
            ValueContent::Map(fields) => Ok(fields),
            _ => Err(self.expected("fields of the form `name: value`")),
        }
    }

    /// Checks that this is a map with only `known` fields.
    pub(crate) fn check_fields(&self, known: &[&str]) -> Parsed<()> {
        let unknown = self.map()?.iter().filter(|(name, _)| !known.contains(&name.as_str()));
        let Some((name, value)) = unknown.min_by_key(|(_, value)| value.line) else {
            return Ok(());
        };
        // YAML reads `secretKey:VALUE`, without a space, as one field name. Show only the start of
        // such a name, so that the error does not reveal the secret.
        Err(value.error(match name.split_once([':', '=', ' ']) {
            Some((start, _)) => format!("expected a colon and a space after {start:?}"),
            None => format!("unknown field {name:?}; the fields here are {}", known.join(", ")),
        }))
    }

    /// A field of a map. One without a value counts as missing, as in Helm's values.
    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        self.map().ok()?.get(name).filter(|value| !matches!(value.content, ValueContent::Null))
    }

    pub(crate) fn required(&self, name: &str) -> Parsed<&Self> {
        self.get(name).ok_or_else(|| self.error(format!("the field {name} is missing")))
    }

    pub(crate) fn required_text(&self, name: &str) -> Parsed<Located<String>> {
        let field = self.required(name)?;
        Ok(field.locate(field.text()?.to_owned()))
    }

    /// The value as JSON. All scalars become strings, which policies allow everywhere.
    pub(crate) fn to_json(&self) -> Value {
        match &self.content {
            ValueContent::Null => Value::Null,
            ValueContent::Text(text) => text.as_str().into(),
            ValueContent::List(items) => items.iter().map(Self::to_json).collect(),
            ValueContent::Map(fields) => {
                fields.iter().map(|(name, value)| (name.clone(), value.to_json())).collect()
            }
        }
    }

    fn expected(&self, wanted: &str) -> LineError {
        let found = match self.content {
            ValueContent::Null => "no value",
            ValueContent::Text(_) => "a single value",
            ValueContent::List(_) => "a list",
            ValueContent::Map(_) => "a map",
        };
        self.error(format!("found {found}, but expected {wanted}"))
    }
}
