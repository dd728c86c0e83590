//! [`RunSearcher`]: searches the runs for a request before the drive is locked, on the caller's
//! thread. Any number of callers can do that at once.
//!
//! The result only saves the decision some lookups. The decision still reads the memtable, and
//! looks up whatever the result lacks. It ignores the result if a memtable was flushed or a corrupt
//! range changed meanwhile (INV-SEARCH-1). A search can therefore simply stop at an error, or at a
//! block that is not in memory.

use bytes::Bytes;
use holdfast_drive_api::DriveRequest;
use holdfast_register::KeyExtent;
use holdfast_types::{Entry, RegisterKey, VersionId};

use crate::{
    lsm::{
        base::{Base, VersionSpan},
        front::{register_of, version_of},
        prefetched::Prefetched,
        published::PublishedBase,
    },
    value::{LocationRecord, Value},
};

/// Searches the runs of one drive without its lock.
pub struct RunSearcher(pub(crate) PublishedBase);

/// The records that the decision of a request will look up.
struct WantedRecords<'a> {
    key: &'a RegisterKey,
    extent: KeyExtent,
    /// Whether it needs the shard locations of the entries that it finds.
    inline: bool,
    /// The entry that it stores.
    incoming: Option<&'a Entry>,
}

impl RunSearcher {
    /// The records for `request` that the runs yield without I/O; `None` if no search ran.
    #[must_use]
    pub fn search(&self, request: &DriveRequest) -> Option<Prefetched> {
        let wanted = WantedRecords::of(request)?;
        self.0.with(|base, generation| {
            let mut prefetched = Prefetched::new(generation);
            wanted.search(base, &mut prefetched);
            prefetched
        })
    }
}

impl<'a> WantedRecords<'a> {
    /// `None` for requests that need no search. That includes Settle and Purge, whose register is
    /// usually in the memtable.
    fn of(request: &'a DriveRequest) -> Option<Self> {
        let reading = |key, extent, inline| Self { key, extent, inline, incoming: None };
        let storing = |key, version, entry| Self {
            key,
            extent: KeyExtent::Only(version),
            inline: false,
            incoming: Some(entry),
        };
        Some(match request {
            DriveRequest::Read(it) => reading(&it.key, it.extent, it.inline),
            DriveRequest::Prepare(it) => reading(&it.key, it.extent, it.inline),
            DriveRequest::Accept(it) => storing(&it.key, it.version, &it.entry),
            DriveRequest::Install(it) => storing(&it.key, it.version, &it.entry),
            _ => return None,
        })
    }

    /// Returns `None` if it stopped early.
    fn search(&self, base: &dyn Base, prefetched: &mut Prefetched) -> Option<()> {
        let key = Bytes::from(self.key.encode());
        let span = VersionSpan { key: key.clone(), from: VersionId::NULL, versions: 1 };
        let page = base.try_key(&span).ok()??;
        let last = page.items.last().filter(|_| page.more).map(|(last, _)| version_of(last));
        for (register, stored) in &page.items {
            let value = prefetched.add_key(base, register.clone(), Some(stored)).ok()?;
            self.search_locations(version_of(register), value.as_deref(), base, prefetched)?;
        }
        prefetched.add_span(span, page);
        if let KeyExtent::Only(version) = self.extent
            && last.is_some_and(|last| last < version)
        {
            let value = prefetched.try_load_key(base, register_of(&key, version).into())?;
            self.search_locations(version, value.as_deref(), base, prefetched)?;
        }
        self.incoming.map_or(Some(()), |entry| search_location(entry, base, prefetched))
    }

    /// Searches for the locations of a register's shards, if the reply will include the shards.
    fn search_locations(
        &self,
        version: VersionId,
        value: Option<&Value>,
        base: &dyn Base,
        prefetched: &mut Prefetched,
    ) -> Option<()> {
        let is_other = matches!(self.extent, KeyExtent::Only(only) if only != version);
        let Some(Value::Register(record)) = value.filter(|_| self.inline && !is_other) else {
            return Some(());
        };
        record
            .state
            .entries
            .iter()
            .try_for_each(|held| search_location(&held.entry, base, prefetched))
    }
}

fn search_location(entry: &Entry, base: &dyn Base, prefetched: &mut Prefetched) -> Option<()> {
    if entry.geometry.has_data() {
        prefetched.try_load_key(base, LocationRecord::key(entry.operation).to_vec().into())?;
    }
    Some(())
}
