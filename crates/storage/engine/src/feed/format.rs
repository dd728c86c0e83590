//! The stored form of events and of the names of their records (`docs/internals/format/feed.md`).
//! This module does no I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta,
    events::{Event, EventRecipient, StoredNote, event_headers},
};
use holdfast_types::{
    Ballot, BucketStamp, Entry, Keyspace, RegisterKey, VersionId,
    codec::{CodecError, Reader, Writer},
    note::note_in,
};
use prost::Message;

use super::changes::format::changes_of;

/// The offset that is added to the time in the name of a claim (see `claims`). A claim therefore
/// sorts after its target's records. It also never looks old enough to be delivered, not even to a
/// release that does not know claims.
pub(super) const CLAIM_TIME_BASE: u64 = 1 << 63;

/// The name of a record. Names sort by target, and then by age.
///
/// ```text
/// target blob | stored_micros u64 | events u16 | nonce u64      numbers are big-endian
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RecordName {
    pub(super) target: String,
    /// When its events were first stored.
    pub(super) stored_micros: u64,
    /// The number of its events, so that a backlog can be counted from names alone.
    pub(super) events: u16,
    pub(super) nonce: u64,
}

impl RecordName {
    /// A lower bound for the names of all records that were stored for `target` at this time or
    /// later.
    pub(super) fn bound(target: &str, stored_micros: u64) -> Bytes {
        let mut out = Writer::new();
        out.blob(target.as_bytes());
        out.raw(&stored_micros.to_be_bytes());
        out.into_bytes().into()
    }

    pub(super) fn key(&self) -> RegisterKey {
        let bound = Self::bound(&self.target, self.stored_micros);
        let name = [&bound[..], &self.events.to_be_bytes(), &self.nonce.to_be_bytes()].concat();
        RegisterKey { space: Keyspace::Feed, bucket: BucketStamp::UNFENCED.id, name: name.into() }
    }

    pub(super) fn parse(name: &[u8]) -> Result<Self, CodecError> {
        let mut input = Reader::new(name);
        let target = str::from_utf8(input.blob()?).map_err(|_| CodecError::Unknown("target"))?;
        let parsed = Self {
            target: target.to_owned(),
            stored_micros: u64::from_be_bytes(input.array()?),
            events: u16::from_be_bytes(input.array()?),
            nonce: u64::from_be_bytes(input.array()?),
        };
        input.finish()?;
        Ok(parsed)
    }
}

/// The metadata of a record. Concatenating two encoded values gives the metadata of a record with
/// the events of both.
#[derive(Clone, PartialEq, Eq, Message)]
struct StoredEvents {
    #[prost(message, repeated, tag = "1")]
    events: Vec<StoredEvent>,
}

/// The stored form of an [`Event`]. Never reuse a number.
#[derive(Clone, PartialEq, Eq, Message)]
struct StoredEvent {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    rule: String,
    #[prost(bytes = "bytes", tag = "3")]
    context: Bytes,
    #[prost(string, tag = "4")]
    bucket: String,
    #[prost(bytes = "bytes", tag = "5")]
    key: Bytes,
    /// The version ID in big-endian order; empty if there is none.
    #[prost(bytes = "vec", tag = "6")]
    version: Vec<u8>,
    #[prost(string, tag = "7")]
    sequencer: String,
    #[prost(uint64, tag = "8")]
    time_micros: u64,
    #[prost(uint64, tag = "9")]
    size: u64,
    #[prost(string, tag = "10")]
    etag: String,
    #[prost(string, tag = "11")]
    content_type: String,
    #[prost(btree_map = "string, string", tag = "12")]
    user_metadata: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "13")]
    headers: BTreeMap<String, String>,
}

impl From<Event> for StoredEvent {
    fn from(event: Event) -> Self {
        Self {
            name: event.name,
            rule: event.rule,
            context: event.context,
            bucket: event.bucket,
            key: event.key,
            version: event.version.map_or_else(Vec::new, |id| id.0.to_be_bytes().to_vec()),
            sequencer: event.sequencer,
            time_micros: event.time_micros,
            size: event.size,
            etag: event.etag,
            content_type: event.content_type,
            user_metadata: event.user_metadata,
            headers: event.headers,
        }
    }
}

impl From<StoredEvent> for Event {
    fn from(stored: StoredEvent) -> Self {
        Self {
            name: stored.name,
            rule: stored.rule,
            context: stored.context,
            bucket: stored.bucket,
            key: stored.key,
            version: version_in(&stored.version),
            sequencer: stored.sequencer,
            time_micros: stored.time_micros,
            size: stored.size,
            etag: stored.etag,
            content_type: stored.content_type,
            user_metadata: stored.user_metadata,
            headers: stored.headers,
        }
    }
}

/// The metadata of a record with these events.
pub(super) fn encode_events(events: impl IntoIterator<Item = Event>) -> Vec<u8> {
    StoredEvents { events: events.into_iter().map(StoredEvent::from).collect() }.encode_to_vec()
}

pub(super) fn decode_events(metadata: Bytes) -> Result<Vec<Event>, CodecError> {
    let stored = StoredEvents::decode(metadata).map_err(|_| CodecError::Unknown("feed record"))?;
    Ok(stored.events.into_iter().map(Event::from).collect())
}

/// The encoded events and changes that an entry's note asks for, each with its target.
pub(super) fn events_of(
    (key, register): (&RegisterKey, VersionId),
    entry: &Entry,
) -> Result<Vec<(String, Vec<u8>)>, CodecError> {
    let note = StoredNote::decode(note_in(&entry.metadata).unwrap_or_default());
    let note = note.map_err(|_| CodecError::Unknown("event note"))?;
    let changes = note.replication.map(|note| changes_of((key, register), entry, &note));
    let mut encoded = changes.transpose()?.unwrap_or_default();
    if note.recipients.is_empty() {
        return Ok(encoded);
    }
    let mut meta = ObjectMeta::from_bytes(&entry.metadata)?;
    let version = version_in(&note.deleted_version).unwrap_or_else(|| meta.version_id(register));
    let event = Event {
        name: note.name,
        rule: String::new(),
        context: note.context,
        bucket: note.bucket,
        key: key.name.clone(),
        version: note.has_versions.then_some(version),
        sequencer: sequencer(entry.order),
        time_micros: note.time_micros,
        headers: event_headers(&meta),
        size: meta.size,
        etag: meta.etag,
        content_type: meta.headers.remove("content-type").unwrap_or_default(),
        user_metadata: meta.user.into_iter().collect(),
    };
    for EventRecipient { target, rule } in note.recipients {
        encoded.push((target, encode_events([Event { rule, ..event.clone() }])));
    }
    Ok(encoded)
}

/// Formats an entry's order, which is a ballot, as text that sorts the same way (INV-FEED-3). The
/// text includes the writer, because two writers can pick the same time.
fn sequencer(order: Ballot) -> String {
    format!("{:016X}{:032X}", order.time.0, order.writer.0)
}

fn version_in(bytes: &[u8]) -> Option<VersionId> {
    bytes.try_into().ok().map(|id| VersionId(u128::from_be_bytes(id)))
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::TestRunner};

    use super::*;

    fn name(target: &str, stored_micros: u64) -> RecordName {
        RecordName { target: target.to_owned(), stored_micros, events: 3, nonce: u64::MAX }
    }

    #[test]
    fn names_round_trip_and_lie_between_the_bounds_of_their_target() {
        let own = name("a", 0x0102);
        let stored = own.key().name;
        assert_eq!(stored[..12], [1, b'a', 0, 0, 0, 0, 0, 0, 1, 2, 0, 3]);
        assert_eq!(RecordName::parse(&stored), Ok(own));
        assert!(RecordName::bound("a", 0x0102) < stored && stored < RecordName::bound("a", 0x0103));
        let range = RecordName::bound("a", 0)..RecordName::bound("a", u64::MAX);
        for other in ["", "a\0", "ab", "b"] {
            assert!(!range.contains(&name(other, 5).key().name), "{other:?}");
        }
    }

    #[test]
    fn records_can_be_concatenated() {
        let event = |size| Event {
            key: Bytes::from_static(b"\0\xff"),
            version: (size > 1).then_some(VersionId::NULL),
            user_metadata: [("a".to_owned(), "b".to_owned())].into(),
            size,
            ..Event::default()
        };
        let both = [encode_events([event(1)]), encode_events([event(2)])].concat();
        assert_eq!(decode_events(both.into()), Ok(vec![event(1), event(2)]));
    }

    #[test]
    fn arbitrary_bytes_are_read_or_refused() {
        let check = |bytes: Vec<u8>| {
            if let Ok(name) = RecordName::parse(&bytes) {
                prop_assert_eq!(RecordName::parse(&name.key().name), Ok(name));
            }
            if let Ok(events) = decode_events(bytes.into()) {
                prop_assert_eq!(decode_events(encode_events(events.clone()).into()), Ok(events));
            }
            Ok(())
        };
        TestRunner::deterministic().run(&prop::collection::vec(0..24_u8, 0..32), check).unwrap();
    }
}
