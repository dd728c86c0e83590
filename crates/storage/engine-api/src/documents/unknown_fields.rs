//! Carries the fields that this build does not know over to a rewritten document.
//!
//! The functions compare three forms: the `stored` document, the `known` part of it, which remains
//! after it is parsed and printed again, and the `new` content. A field that only `stored` has is
//! unknown. It stays with its record, and is deleted with it. The types need no support for this.
//!
//! The drawback is that a build cannot update a field that it does not know. A field that is
//! harmful when it is outdated needs a new version of its document.

use serde_json::Value;

/// Returns `new` with the unknown fields, or `None` if there are none.
pub(super) fn carry_json(stored: &[u8], known: &[u8], new: &[u8]) -> Option<Vec<u8>> {
    let parse = |json: &[u8]| serde_json::from_slice::<Value>(json).ok();
    let new = parse(new)?;
    let mut merged = new.clone();
    carry_value(&parse(stored)?, &parse(known)?, &mut merged);
    (merged != new).then(|| merged.to_string().into_bytes())
}

/// A record in a list is recognized by its content or, if it has changed, by its `id`. A record
/// with another `id` is a new one, even in the same place.
fn carry_value(stored: &Value, known: &Value, new: &mut Value) {
    if stored == known || id_of(known) != id_of(new) {
        return;
    }
    match (stored, known, new) {
        (Value::Object(stored), Value::Object(known), Value::Object(new)) => {
            for (name, value) in stored {
                let Some(known) = known.get(name) else {
                    new.entry(name.as_str()).or_insert_with(|| value.clone());
                    continue;
                };
                if let Some(new) = new.get_mut(name) {
                    carry_value(value, known, new);
                }
            }
        }
        (Value::Array(stored), Value::Array(known), Value::Array(new)) => {
            for item in new.iter_mut().filter(|item| item.is_object() || item.is_array()) {
                let has_id = |old: &Value| id_of(old).is_some_and(|id| Some(id) == id_of(item));
                let same = known.iter().position(|old| *old == *item);
                let at = same.or_else(|| known.iter().position(has_id));
                if let Some(at) = at.filter(|_| stored.len() == known.len()) {
                    carry_value(&stored[at], &known[at], item);
                }
            }
        }
        _ => {}
    }
}

fn id_of(record: &Value) -> Option<&Value> {
    record.get("id").filter(|id| id.is_string() || id.is_number())
}

/// One field of a protobuf message.
#[derive(Clone, Copy, PartialEq)]
struct ProtobufField<'a> {
    /// The field's number and wire type.
    key: usize,
    whole: &'a [u8],
    /// The value, without its key and length.
    value: &'a [u8],
}

/// As [`carry_json`], for protobuf messages. Returns `None` if one of them is not a message. A
/// changed record in a repeated field is recognized by its first field.
pub(super) fn carry_protobuf(stored: &[u8], known: &[u8], new: &[u8]) -> Option<Vec<u8>> {
    let stored = fields_of(stored)?;
    let known = fields_of(known)?;
    let new = fields_of(new)?;
    let count =
        |fields: &[ProtobufField<'_>], key| fields.iter().filter(|it| it.key == key).count();
    let mut merged = Vec::new();
    for field in &new {
        let is_single = count(&known, field.key) == 1 && count(&new, field.key) == 1;
        let is_changed_to_field = |old: &ProtobufField<'_>| {
            new.iter().all(|it| it.whole != old.whole)
                && (is_single || first_field(old.value) == first_field(field.value))
        };
        let has_key = |it: &&ProtobufField<'_>| it.key == field.key;
        let olds: Vec<_> =
            stored.iter().filter(has_key).zip(known.iter().filter(has_key)).collect();
        let same = olds.iter().find(|(_, old)| old.whole == field.whole);
        let old = same.or_else(|| olds.iter().find(|(_, old)| is_changed_to_field(old)));
        // Only a nested message can lose something when it is parsed and printed.
        let old = old.filter(|(stored, known)| field.key & 7 == 2 && stored.value != known.value);
        match old.and_then(|(stored, known)| carry_protobuf(stored.value, known.value, field.value))
        {
            Some(message) => {
                prost::encode_length_delimiter(field.key, &mut merged).ok()?;
                prost::encode_length_delimiter(message.len(), &mut merged).ok()?;
                merged.extend(message);
            }
            None => merged.extend(field.whole),
        }
    }
    let unknown = stored.iter().filter(|it| count(&known, it.key) + count(&new, it.key) == 0);
    merged.extend(unknown.flat_map(|field| field.whole));
    Some(merged)
}

fn first_field(message: &[u8]) -> Option<&[u8]> {
    Some(fields_of(message)?.first()?.whole)
}

fn fields_of(mut message: &[u8]) -> Option<Vec<ProtobufField<'_>>> {
    let varint = |input: &mut &[u8]| prost::decode_length_delimiter(input).ok();
    let mut fields = Vec::new();
    while !message.is_empty() {
        let mut rest = message;
        let key = varint(&mut rest)?;
        let length = match key & 7 {
            0 => rest.iter().position(|byte| *byte < 0x80)? + 1,
            1 => 8,
            2 => varint(&mut rest)?,
            5 => 4,
            _ => return None,
        };
        let (value, rest) = rest.split_at_checked(length)?;
        fields.push(ProtobufField { key, whole: &message[..message.len() - rest.len()], value });
        message = rest;
    }
    Some(fields)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_json_fields_follow_their_records() {
        let stored = json!({
            "list": [{"n": 1, "x": 1}, {"n": 2, "x": 2}, {"id": "a", "n": 3, "x": 3}],
            "map": {"kept": {"n": 1, "x": 4}, "removed": {"n": 1, "x": 5}},
            "job": {"id": "old", "x": 6}, "cleared": 1, "set": ["b", "a"], "x": 7,
        });
        let known = json!({
            "list": [{"n": 1}, {"n": 2}, {"id": "a", "n": 3}],
            "map": {"kept": {"n": 1}, "removed": {"n": 1}},
            "job": {"id": "old"}, "cleared": 1, "set": ["a", "b"],
        });
        let mut new = json!({
            "list": [{"id": "a", "n": 9}, {"n": 2}, {"n": 4}],
            "map": {"kept": {"n": 2}}, "job": {"id": "new"}, "set": ["a", "c"],
        });
        carry_value(&stored, &known, &mut new);
        let expected = json!({
            "list": [{"id": "a", "n": 9, "x": 3}, {"n": 2, "x": 2}, {"n": 4}],
            "map": {"kept": {"n": 2, "x": 4}}, "job": {"id": "new"}, "set": ["a", "c"], "x": 7,
        });
        assert_eq!(new, expected);
    }

    #[test]
    fn unknown_protobuf_fields_follow_their_records() {
        // Field 1 is a number, field 2 a list of records, and field 9 is unknown.
        let stored = [8, 1, 18, 4, 8, 1, 72, 5, 18, 4, 8, 2, 72, 6, 72, 7];
        let known = [8, 1, 18, 2, 8, 1, 18, 2, 8, 2];
        let new = [18, 4, 8, 2, 16, 1, 18, 2, 8, 3];
        let expected = [18, 6, 8, 2, 16, 1, 72, 6, 18, 2, 8, 3, 72, 7];
        assert_eq!(carry_protobuf(&stored, &known, &new), Some(expected.to_vec()));
        assert_eq!(carry_protobuf(&stored[..5], &known, &new), None);
    }
}
