//! Builds a [`FileValue`] from the YAML parser's events. JSON is read as YAML.

use std::{cell::Cell, collections::BTreeMap, rc::Rc};

use granit_parser::{Event, Parser, ScalarStyle, StrInput};

use crate::value::{FileValue, LineError, Parsed, ValueContent};

/// The deepest nesting of values that is allowed. It is far more than a policy's conditions need,
/// and limits the stack use of the recursive readers.
const DEPTH_MAX: usize = 32;

/// The most memory for copies of anchored values. Nested aliases could otherwise expand a small
/// file exponentially.
const COPIED_BYTES_MAX: usize = 20 << 20;

/// Reads a text with one document.
pub(crate) fn parse(text: &str) -> Parsed<FileValue> {
    read(text, 0, Rc::default())
}

/// Reads a document that is embedded in a field's text. Its line numbers are those of the enclosing
/// file, and its aliases count towards that file's `COPIED_BYTES_MAX`.
pub(crate) fn parse_within(field: &FileValue, text: &str) -> Parsed<FileValue> {
    // The string usually is a block that starts on the next line.
    let lines_before = field.line - usize::from(!text.contains('\n'));
    read(text, lines_before, field.copied_bytes.clone())
}

fn read(text: &str, lines_before: usize, copied_bytes: Rc<Cell<usize>>) -> Parsed<FileValue> {
    let parser = Parser::new_from_str(text);
    let mut reader = YamlReader { parser, anchors: BTreeMap::new(), lines_before, copied_bytes };
    let mut root = None;
    while let Some(document) = reader.next_value(0)? {
        match document.content {
            ValueContent::Null => {}
            _ if root.is_none() => root = Some(document),
            _ => return Err(document.error("a second YAML document starts here; remove its `---`")),
        }
    }
    root.ok_or_else(|| LineError { line: 1, cause: "the document is empty".to_owned() })
}

struct YamlReader<'t> {
    parser: Parser<'t, StrInput<'t>>,
    anchors: BTreeMap<usize, FileValue>,
    lines_before: usize,
    copied_bytes: Rc<Cell<usize>>,
}

impl<'t> YamlReader<'t> {
    /// The next event that starts a value, and its line; `None` at the end of a collection.
    fn next_start(&mut self) -> Parsed<Option<(Event<'t>, usize)>> {
        for result in self.parser.by_ref() {
            let (event, span) = result.map_err(|error| LineError {
                line: self.lines_before + error.marker().line(),
                cause: format!("invalid YAML: {}", error.info()),
            })?;
            match event {
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => break,
                _ if event.is_node() => {
                    return Ok(Some((event, self.lines_before + span.start.line())));
                }
                _ => {}
            }
        }
        Ok(None)
    }

    fn next_value(&mut self, depth: usize) -> Parsed<Option<FileValue>> {
        let Some((event, line)) = self.next_start()? else { return Ok(None) };
        let error = |cause: &str| LineError { line, cause: cause.to_owned() };
        if depth > DEPTH_MAX {
            return Err(error("the values are nested too deeply"));
        }
        if event.tag().is_some_and(|tag| !tag.is_yaml_core_schema()) {
            return Err(error("YAML tags are not supported; quote a value that starts with `!`"));
        }
        let content = match &event {
            Event::Scalar { value, style: ScalarStyle::Plain { .. }, .. }
                if matches!(&**value, "" | "~" | "null" | "Null" | "NULL") =>
            {
                ValueContent::Null
            }
            Event::Scalar { value, .. } => ValueContent::Text(String::from(&**value)),
            Event::SequenceStart { .. } => {
                let items = std::iter::from_fn(|| self.next_value(depth + 1).transpose());
                ValueContent::List(items.collect::<Parsed<_>>()?)
            }
            Event::MappingStart { .. } => ValueContent::Map(self.read_map(depth + 1)?),
            _ => {
                let anchored = event.alias_id().and_then(|id| self.anchors.get(&id));
                anchored.ok_or_else(|| error("the alias refers to itself"))?.content.clone()
            }
        };
        let value = FileValue { line, content, copied_bytes: self.copied_bytes.clone() };
        if (event.is_alias() || event.anchor_id().is_some()) && !self.admit_copy(&value, depth) {
            return Err(error("the aliases expand to too much data; write the values out"));
        }
        self.anchors.extend(event.anchor_id().map(|id| (id, value.clone())));
        Ok(Some(value))
    }

    fn read_map(&mut self, depth: usize) -> Parsed<BTreeMap<String, FileValue>> {
        let mut fields = BTreeMap::new();
        while let Some(key) = self.next_value(depth)? {
            let name = key.text()?;
            let content = self.next_value(depth)?.map_or(ValueContent::Null, |value| value.content);
            let value =
                FileValue { line: key.line, content, copied_bytes: self.copied_bytes.clone() };
            if let Some(FileValue { line, .. }) = fields.insert(name.to_owned(), value) {
                return Err(key.error(format!("the field {name:?} is already set in line {line}")));
            }
        }
        // A merge key adds the fields of other maps, unless they are already set.
        if let Some(merged) = fields.remove("<<") {
            for other in merged.list().unwrap_or(std::slice::from_ref(&merged)) {
                for (name, value) in other.map()? {
                    fields.entry(name.clone()).or_insert_with(|| value.clone());
                }
            }
        }
        Ok(fields)
    }

    /// Counts a copy of `value`, and returns whether it is within the limits.
    fn admit_copy(&self, value: &FileValue, depth: usize) -> bool {
        let bytes = size_of::<FileValue>() + value.text().map_or(0, str::len);
        self.copied_bytes.set(self.copied_bytes.get() + bytes);
        if depth > DEPTH_MAX || self.copied_bytes.get() > COPIED_BYTES_MAX {
            return false;
        }
        match &value.content {
            ValueContent::Null | ValueContent::Text(_) => true,
            ValueContent::List(items) => items.iter().all(|item| self.admit_copy(item, depth + 1)),
            ValueContent::Map(fields) => fields.iter().all(|(name, field)| {
                self.copied_bytes.set(self.copied_bytes.get() + name.len());
                self.admit_copy(field, depth + 1)
            }),
        }
    }
}

/// Parses `value` if it is a map that is written as a string of JSON. Any other value is returned
/// unchanged.
pub(crate) fn embedded(value: &FileValue) -> Parsed<FileValue> {
    match value.text() {
        Ok(text) if text.trim_start().starts_with('{') => parse_within(value, text),
        _ => Ok(value.clone()),
    }
}
