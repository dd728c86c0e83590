//! [`RunSearcher`]: looks up a request's records in the sorted runs. It works on the caller's
//! thread, before the drive is locked. Any number of callers can search at once.
//!
//! The result only saves some lookups in the *decision*, which processes the request under the
//! lock. The decision still reads the memtable, and looks up whatever the result lacks. It ignores
//! the result if a memtable was flushed or a corrupt range changed meanwhile (INV-SEARCH-1). A
//! search can therefore simply stop at an error, or at a block that is not in memory.

use bytes::Bytes;
use holdfast_drive_api::DriveRequest;
use holdfast_register::KeyExtent;
use holdfast_types::{Entry, VersionId};

use crate::{
    lsm::{
        base::{Base, VersionSpan},
        front::{register_of, version_of},
        prefetched::Prefetched,
        published::PublishedBase,
    },
    value::{LocationRecord, Value},
};

use super::prepared::PreparedRequest;

/// Searches the runs of one drive without its lock.
pub struct RunSearcher(pub(crate) PublishedBase);

/// The records that the decision of a request will look up.
struct WantedRecords<'a> {
    extent: KeyExtent,
    /// Whether the decision needs the shard locations of the entries that it finds.
    locations: bool,
    /// The entry that the request stores, if it is an Accept or an Install.
    incoming: Option<&'a Entry>,
}

impl RunSearcher {
    /// Adds to `prepared` the records that the runs yield for it without I/O. Returns whether a
    /// search ran.
    pub fn search(&self, prepared: &mut PreparedRequest) -> bool {
        let PreparedRequest { request, derived, prefetched } = prepared;
        let wanted = WantedRecords::of(request);
        if wanted.is_none() && !matches!(request, DriveRequest::Purge(_)) {
            return false;
        }
        let searched = self.0.with(|base, generation| {
            *prefetched = Prefetched::new(generation);
            match wanted {
                Some(wanted) => _ = wanted.search(&derived.key, base, prefetched),
                // A Purge reads only its own register, and a tombstone has no shard.
                None => _ = prefetched.try_load_key(base, derived.register.clone()),
            }
        });
        searched.is_some()
    }
}

impl<'a> WantedRecords<'a> {
    /// The records that `request` will look up. Returns `None` unless it is a Read, a Prepare, an
    /// Accept or an Install, which are the requests that read a key together with its versions.
    fn of(request: &'a DriveRequest) -> Option<Self> {
        let reading = |extent, locations| Self { extent, locations, incoming: None };
        let storing = |version, locations, entry| Self {
            extent: KeyExtent::Only(version),
            locations,
            incoming: Some(entry),
        };
        Some(match request {
            DriveRequest::Read(it) => reading(it.extent, it.inline),
            DriveRequest::Prepare(it) => reading(it.extent, it.inline),
            // An Accept keeps the shard locations of the existing entries, because the Settle that
            // follows it will need them.
            DriveRequest::Accept(it) => storing(it.version, true, &it.entry),
            DriveRequest::Install(it) => storing(it.version, false, &it.entry),
            _ => return None,
        })
    }

    /// Adds the wanted records of `key` to `prefetched`. Returns `None` if the search stopped
    /// early.
    fn search(&self, key: &Bytes, base: &dyn Base, prefetched: &mut Prefetched) -> Option<()> {
        let span = VersionSpan { key: key.clone(), from: VersionId::NULL, versions: 1 };
        let page = base.try_key(&span).ok()??;
        let last = page.items.last().filter(|_| page.more).map(|(last, _)| version_of(last));
        for (register, stored) in &page.items {
            let value = prefetched.add_key(base, register.clone(), Some(stored)).ok()?;
            self.search_locations(version_of(register), value.as_deref(), base, prefetched);
        }
        prefetched.add_span(span, page);
        if let KeyExtent::Only(version) = self.extent
            && last.is_some_and(|last| last < version)
        {
            let value = prefetched.try_load_key(base, register_of(key, version).into())?;
            self.search_locations(version, value.as_deref(), base, prefetched);
        }
        self.incoming.map_or(Some(()), |entry| search_location(entry, base, prefetched))
    }

    /// Searches for the locations of a register's shards, if they are wanted.
    fn search_locations(
        &self,
        version: VersionId,
        value: Option<&Value>,
        base: &dyn Base,
        prefetched: &mut Prefetched,
    ) {
        let is_other = matches!(self.extent, KeyExtent::Only(only) if only != version);
        if let Some(Value::Register(record)) = value.filter(|_| self.locations && !is_other) {
            let mut entries = record.state.entries.iter();
            entries.try_for_each(|held| search_location(&held.entry, base, prefetched));
        }
    }
}

fn search_location(entry: &Entry, base: &dyn Base, prefetched: &mut Prefetched) -> Option<()> {
    if entry.geometry.has_data() {
        prefetched.try_load_key(base, LocationRecord::key(entry.operation).to_vec().into())?;
    }
    Some(())
}
