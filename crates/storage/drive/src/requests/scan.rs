//! Scan: a page of a bucket's keys in order, each with its front or all its versions.
//!
//! A *gap* is a range that the drive cannot report because of corruption. A *deleted* key still has
//! a tombstone or a delete marker. A *removed* key has no register left, only a record that hides
//! its values in older sorted runs. A page is *plain* if it has neither deleted nor versioned keys.
//! An *encoded key* is a register's key without the version at its end.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use holdfast_drive_api::{
    DigestInput, DriveError, DriveReply, DriveResult, Gap, Scan, ScanPage, ScannedKey,
};
use holdfast_register::{Held, KeyState, KeyView, RegisterState, state::Registers};
use holdfast_types::{
    Ballot, DriveId, Entry, ErrorClass, PartList, RegisterKey, VersionId,
    codec::{CodecError, Reader},
    limits,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    lsm::base::ListingLoad,
    lsm::digested::{digest_plain, metadata_bytes},
    lsm::front::{key_of, name_of, version_of},
    lsm::layers::{
        BaseError, Depth, Layers, Missing, PAGE_RECORDS, PAGES_MAX,
        deleted::{LiveWalk, WalkItem},
        plain::{PlainPage, PlainValue},
        prefix_end,
    },
    lsm::listing::{FIRST_READ_RECORDS, READ_GROWTH},
    lsm::rollup::{CommonPrefixes, RollupCursor},
    state::{
        core::Core,
        decision::{BasisBatch, DriveDecision, Rejection},
    },
    value::Value,
};

use super::Decide;

/// The most keys in a page.
const SCAN_KEYS_MAX: u32 = 4096;

/// A page ends at this many bytes of names and metadata. The replies of 16 drives must fit into one
/// message, and each reply can exceed this limit by one record.
const SCAN_BYTES_MAX: usize = limits::CONTROL_MESSAGE_BYTES_MAX / 32;

/// A page ends after reading this many deleted or removed keys, which takes a few milliseconds.
const DELETED_READ_MAX: usize = 4096;

/// A page ends when the names of its skipped ranges reach this many bytes.
const SKIPPED_BYTES_MAX: usize = SCAN_BYTES_MAX / 8;

/// One key of a page.
struct FoundKey {
    /// One of its registers.
    register: Bytes,
    /// Where its versions are in [`FoundKeys::versions`].
    versions: Range<usize>,
    /// Whether older versions were left out.
    more: bool,
}

/// Collects the keys of a page. Registers must be added in key order.
struct FoundKeys {
    scan: Scan,
    limit: usize,
    keys: Vec<FoundKey>,
    /// The registers of all keys. They are copied into the reply only if the scan asks for the keys
    /// instead of a digest.
    versions: Vec<(VersionId, Arc<Value>)>,
    /// The number of keys or, in a scan of all versions, of versions. One key beyond the limit
    /// proves that more follow, and that the previous key is complete.
    count: usize,
    /// Bytes of names and metadata in `keys`.
    bytes: usize,
    prefixes: Option<CommonPrefixes>,
    gaps: Vec<Gap>,
    skipped: Vec<Gap>,
    skipped_bytes: usize,
    /// The name and version at which the scan stopped early.
    next: Option<(Bytes, VersionId)>,
    /// The input of the digest, and whether more keys follow. [`Self::read_live`] sets this instead
    /// of `keys` if the scan asks for a digest and the page is plain.
    digested: Option<(DigestInput, bool)>,
}

/// The result of a scan. The reply's page or digest is built from this result after the drive is
/// unlocked.
pub(crate) struct ScanReply {
    found: FoundKeys,
    drive: DriveId,
    floor: Ballot,
    counts: bool,
}

impl ScanReply {
    pub fn build(self) -> DriveResult {
        match self.found.into_page(self.floor, self.counts) {
            Ok(page) => Ok(DriveReply::Page(Box::new(page))),
            Err(error) => {
                Err(DriveError::failed(self.drive, ErrorClass::Damaged, error.to_string()))
            }
        }
    }
}

impl Decide<Box<ScanReply>> for Scan {
    fn decide(&self, core: &mut Core, basis: &mut BasisBatch) -> DriveDecision<Box<ScanReply>> {
        core.admit(&self.scope, false, basis)?;
        let key =
            |name: Bytes| RegisterKey { space: self.space, bucket: self.scope.bucket.id, name };
        let first = key(self.start.clone());
        let start = Bytes::from(match self.versions_from {
            Some(version) if !version.is_null() => first.encode_register(version),
            _ => first.encode(),
        });
        let end = match &self.end {
            Some(end) => Some(key(end.clone()).encode()),
            // The keyspace and the bucket ID are the prefix of all keys of the bucket.
            None => prefix_end(&key(Bytes::new()).encode()[..17]),
        };
        let layers = &mut core.table.layers;
        let depth = if self.versions_from.is_some() { Depth::All } else { Depth::Fronts };
        let mut found = FoundKeys::new(self);
        if self.skip_deleted && layers.corruption().is_empty() {
            let walk = LiveWalk::new(depth, start, end.map(Bytes::from));
            found.read_live(layers, walk.skipping_markers(self.skip_markers), basis)?;
        } else {
            found.read_all(layers, depth, start, end.as_deref(), basis)?;
        }
        let floor = core.promises.floor;
        Ok(Box::new(ScanReply { found, drive: core.id(), floor, counts: core.counts() }))
    }
}

impl FoundKeys {
    fn new(scan: &Scan) -> Self {
        Self {
            scan: scan.clone(),
            limit: scan.limit.clamp(1, SCAN_KEYS_MAX) as usize,
            keys: Vec::new(),
            versions: Vec::new(),
            count: 0,
            bytes: 0,
            prefixes: CommonPrefixes::of(scan),
            gaps: Vec::new(),
            skipped: Vec::new(),
            skipped_bytes: 0,
            next: None,
            digested: None,
        }
    }

    /// Reads every key, tombstones included. Stops early after many removed keys.
    fn read_all(
        &mut self,
        layers: &Layers,
        depth: Depth,
        mut start: Bytes,
        end: Option<&[u8]>,
        basis: &mut BasisBatch,
    ) -> Result<(), Rejection> {
        let mut removed = 0;
        loop {
            let wanted = (self.limit + 1).max(8 * removed);
            let mut page = layers.scan_counting(depth, &start, end, wanted)?;
            removed += page.removed;
            basis.add(page.basis);
            self.keys.reserve(page.items.len());
            if let Some(gap) = &page.gap {
                self.gaps.push(gap_of_names(&self.scan, gap));
                // A key with some of its registers in the gap is left out entirely.
                let before = self.keys.len();
                self.keys.retain(|key| !is_hidden(&self.gaps, &key.register));
                self.count -= before - self.keys.len();
                self.bytes = self.sizes().sum();
            }
            for (register, value) in page.take_with_cuts() {
                if !is_hidden(&self.gaps, &register) && !self.add(register, value)? {
                    break;
                }
            }
            match page.next {
                Some(next) if !self.is_full() => {
                    debug_assert!(next > start, "each scan step advances");
                    // Ignore a decoding error: `next` may be the end of a corrupt range, which need
                    // not be a valid key.
                    let stop = self.stop_before(&next).ok().flatten();
                    if let Some(stop) = stop.filter(|_| removed >= DELETED_READ_MAX) {
                        return self.stop_at(stop);
                    }
                    start = next;
                }
                _ => return Ok(()),
            }
        }
    }

    /// Reads the keys that are not deleted, and with a delimiter skips each common prefix after its
    /// first witness. Stops early when it reaches a limit on deleted keys, loaded pages or skipped
    /// ranges. It stops only at a position after the start, so that the scan makes progress.
    fn read_live(
        &mut self,
        layers: &mut Layers,
        mut walk: LiveWalk,
        basis: &mut BasisBatch,
    ) -> Result<(), Rejection> {
        let prefixes = self.prefixes.clone();
        let digest = self.scan.digest;
        let plain = walk.peek_plain(layers, self.limit + 1, digest, prefixes.as_ref());
        if let Some(page) =
            plain.map_err(|e| self.load_for(layers, e, digest, self.limit + 1, 0))?
        {
            basis.add(page.basis);
            if digest {
                return self.digest_page(&page).map_err(unreadable);
            }
            self.add_page(page);
            return Ok(());
        }
        let mut cursor = prefixes.map(RollupCursor::new);
        let mut is_skipping = false;
        // With a delimiter, steps are short after each skip, because the next one is probably near.
        let mut stride = FIRST_READ_RECORDS;
        let budget = DELETED_READ_MAX.saturating_sub(layers.deleted_cached());
        while let Some(position) = walk.position().filter(|_| !self.is_full()) {
            if let Some(end) = cursor.as_mut().and_then(|cursor| cursor.skip_from(&position)) {
                walk.seek(end.clone());
                stride = FIRST_READ_RECORDS;
                continue;
            }
            if walk.deleted_read() >= budget.max(1)
                && let Some(stop) = self.stop_before(&position)?
            {
                return self.stop_at(stop);
            }
            // Read more records where many keys are deleted, because a page of `limit` records has
            // few live keys there. Also read more each time the request has had to wait for the
            // device, because the walk starts again after every such wait.
            let grown = (8 * walk.deleted_read()).max(16 << (2 * layers.pages_prefetched().min(3)));
            let wanted = (self.limit + 1 - self.count).max(grown);
            let step_records = if cursor.is_some() { stride.min(wanted) } else { wanted };
            let (step, batch) = match walk.step(layers, step_records) {
                Ok(step) => step,
                Err(error) => {
                    let is_last = layers.pages_prefetched() >= PAGES_MAX
                        && matches!(error, BaseError::Waits(_));
                    if let Some(stop) = self.stop_before(&position)?.filter(|_| is_last) {
                        return self.stop_at(stop);
                    }
                    let unskipped = stride - FIRST_READ_RECORDS;
                    return Err(self.load_for(layers, error, false, wanted, unskipped));
                }
            };
            stride = (stride * READ_GROWTH).min(PAGE_RECORDS);
            basis.add(batch);
            self.add_step(step, cursor.as_mut(), &mut is_skipping)?;
        }
        Ok(())
    }

    /// Adds the items of one step of a walk, except for those that `cursor` skips. `is_skipping`
    /// says whether the previous item was a range of deleted keys.
    fn add_step(
        &mut self,
        step: Vec<WalkItem>,
        mut cursor: Option<&mut RollupCursor>,
        is_skipping: &mut bool,
    ) -> Result<(), Rejection> {
        self.keys.reserve(step.len());
        self.versions.reserve(step.len());
        for passed in step {
            let (register, value) = match passed {
                WalkItem::Live(register, value) => (register, Some(value)),
                WalkItem::Cut(register) => (register, None),
                WalkItem::Deleted { start, end } => {
                    let first = name_bound(&start)?;
                    if self.skipped_bytes >= SKIPPED_BYTES_MAX && first > self.scan.start {
                        return self.stop_at((first, VersionId::NULL));
                    }
                    self.skip(Gap { first, end: Some(name_bound(&end)?) }, *is_skipping);
                    *is_skipping = true;
                    continue;
                }
            };
            *is_skipping = false;
            if let Some(cursor) = &mut cursor {
                if cursor.skip_from(&register).is_some() {
                    continue;
                }
                match &value {
                    Some(_) => cursor.add(&register, || value.clone()),
                    None => cursor.end_key(),
                }
            }
            if !self.add(register, value)? {
                break;
            }
        }
        Ok(())
    }

    /// Turns the wait for a page of the base into a wait for what this scan can use: at most
    /// `limit` records, the bytes that still fit, and nothing that is already loaded.
    fn load_for(
        &self,
        layers: &Layers,
        error: BaseError,
        digest: bool,
        limit: usize,
        unskipped: usize,
    ) -> Rejection {
        let BaseError::Waits(Missing::Page { start, end, depth, .. }) = error else {
            return error.into();
        };
        let end = layers.segment_after(&start).cloned().into_iter().chain(end).min();
        let limit = limit.min(PAGE_RECORDS);
        // Stored values are larger than what a page carries, so the last load has a margin.
        let bytes_max = SCAN_BYTES_MAX.saturating_sub(self.bytes).max(SCAN_BYTES_MAX / 8);
        let prefixes = self.prefixes.clone();
        let load = ListingLoad { start, end, depth, limit, bytes_max, digest, prefixes, unskipped };
        BaseError::Waits(Missing::Listing(Box::new(load))).into()
    }

    /// Digests a plain page. The digest covers the keys that [`Self::into_page`] would send.
    fn digest_page(&mut self, page: &PlainPage<'_>) -> Result<(), CodecError> {
        let sizes = page.registers.iter().map(|(register, value)| {
            let metadata = match value {
                PlainValue::Decoded(value) => state_of(value).map_or(0, metadata_bytes),
                PlainValue::Digested(key) => key.metadata_bytes,
            };
            register.len() + if self.scan.metadata { metadata } else { 0 }
        });
        let fitting = count_fitting(sizes).min(self.limit);
        let mut input = DigestInput::for_keys(fitting);
        for (register, value) in page.registers.iter().take(fitting) {
            match value {
                PlainValue::Decoded(value) => {
                    let state = state_of(value).expect("a plain value is a register");
                    digest_plain(&mut input, register, state)?;
                }
                PlainValue::Digested(key) => input.append(key.input),
            }
        }
        self.digested = Some((input, page.registers.len() > fitting));
        Ok(())
    }

    /// Takes all keys from a plain page.
    fn add_page(&mut self, page: PlainPage<'_>) {
        self.keys.reserve(page.registers.len());
        self.versions.reserve(page.registers.len());
        for (at, (register, value)) in page.registers.into_iter().enumerate() {
            let PlainValue::Decoded(value) = value else { unreachable!("no digest was requested") };
            let register = register.clone();
            self.keys.push(FoundKey { register, versions: at..at + 1, more: false });
            self.versions.push((VersionId::NULL, value.clone()));
        }
    }

    /// Whether the page has ended, or has a key that does not fit and so proves that more follow.
    const fn is_full(&self) -> bool {
        let is_too_large = self.bytes > SCAN_BYTES_MAX && self.keys.len() > 1;
        self.count > self.limit || is_too_large || self.next.is_some()
    }

    /// Adds a register to its key. If `value` is `None`, this only notes that the key's front ends
    /// before that register. Returns `false` if the page is full.
    fn add(&mut self, register: Bytes, value: Option<Arc<Value>>) -> Result<bool, Rejection> {
        let is_known =
            self.keys.last().is_some_and(|last| key_of(&last.register) == key_of(&register));
        let version = version_of(&register);
        let state = value.as_deref().and_then(state_of);
        if self.scan.versions_from.is_some() {
            if self.count >= self.limit || self.bytes > SCAN_BYTES_MAX {
                self.next = Some((name_in(&register)?, version));
                return Ok(false);
            }
            self.count += 1;
        } else if !is_known {
            if self.is_full() {
                return Ok(false);
            }
            self.count += 1;
        }
        let is_register = state.is_some();
        let metadata_bytes = state.map_or(0, |state| carried(state, self.scan.metadata));
        let at = self.versions.len();
        if !is_known {
            self.bytes += register.len();
            self.keys.push(FoundKey { register, versions: at..at, more: false });
        }
        if let Some(key) = self.keys.last_mut().filter(|key| !key.more) {
            debug_assert_eq!(key.versions.end, at, "the registers of a key are adjacent");
            self.versions.extend(value.filter(|_| is_register).map(|value| (version, value)));
            key.versions.end = self.versions.len();
            key.more = !is_register;
            self.bytes += metadata_bytes;
        }
        Ok(true)
    }

    /// Records a range from which tombstones were left out. With `extends`, it is joined to the
    /// previous range.
    fn skip(&mut self, range: Gap, extends: bool) {
        if let Some(previous) = self.skipped.last_mut() {
            if extends {
                previous.end = range.end;
                return;
            }
            self.skipped_bytes +=
                previous.first.len() + previous.end.as_ref().map_or(0, Bytes::len);
        }
        self.skipped.push(range);
    }

    /// The name and version before which the page ends if reading stops at `position`. `None` if
    /// the next page would then begin where this one did.
    fn stop_before(&self, position: &Bytes) -> Result<Option<(Bytes, VersionId)>, Rejection> {
        let key = RegisterKey::decode(&mut Reader::new(position)).map_err(unreadable)?;
        let version = self.scan.versions_from.and_then(|_| {
            let rest = position.get(key.encode().len()..)?;
            let version = u128::from_be_bytes(*rest.first_chunk()?);
            // A position with extra bytes sorts after that version's register.
            Some(VersionId(version.saturating_add((rest.len() > size_of::<u128>()).into())))
        });
        let stop = (key.name, version.unwrap_or_default());
        let start = (self.scan.start.clone(), self.scan.versions_from.unwrap_or_default());
        Ok((stop > start).then_some(stop))
    }

    /// Ends the page before a version. If the version is `null`, the page ends before the whole
    /// key, and any registers of that key that were already added are discarded.
    fn stop_at(&mut self, (name, version): (Bytes, VersionId)) -> Result<(), Rejection> {
        let last = self.keys.last().map(|key| name_in(&key.register)).transpose()?;
        if version.is_null() && last.as_ref() == Some(&name) {
            self.keys.pop();
        }
        self.next = Some((name, version));
        Ok(())
    }

    fn into_page(self, floor: Ballot, counts: bool) -> Result<ScanPage, CodecError> {
        debug_assert!(
            self.keys.len() <= self.limit + 1,
            "a scan exceeds its limit by at most one key"
        );
        debug_assert!(self.keys.is_sorted_by(|a, b| key_of(&a.register) < key_of(&b.register)));
        let fitting = count_fitting(self.sizes()).min(self.limit);
        let mut is_cut = self.keys.len() > fitting;
        let shown = &self.keys[..fitting.min(self.keys.len())];
        let mut keys = Vec::new();
        let mut digest = None;
        if let Some((input, more)) = &self.digested {
            is_cut = *more;
            digest = Some(xxh3_128(input.bytes()).to_be_bytes());
        } else if self.scan.digest {
            let mut input = DigestInput::for_keys(shown.len());
            for key in shown {
                input.add(&name_of(&key.register)?, key.more, self.registers(key));
            }
            digest = Some(xxh3_128(input.bytes()).to_be_bytes());
        } else {
            keys.reserve(shown.len());
            let mut metadata = self.copy_metadata(shown);
            for key in shown {
                keys.push(self.scanned(key, &mut metadata, floor, counts)?);
            }
        }
        let Self { gaps, skipped, next, .. } = self;
        let (next, next_version) = next.filter(|_| !is_cut).unzip();
        let next_version = next_version.unwrap_or_default();
        let more = is_cut || next.is_some();
        Ok(ScanPage { keys, gaps, more, counts, skipped, next, next_version, digest })
    }

    fn registers(&self, key: &FoundKey) -> impl Iterator<Item = (VersionId, &RegisterState)> {
        let versions = self.versions[key.versions.clone()].iter();
        versions.filter_map(|(version, value)| Some((*version, state_of(value)?)))
    }

    /// The bytes that each key adds to the page.
    fn sizes(&self) -> impl Iterator<Item = usize> {
        self.keys.iter().map(|key| {
            let each = self.registers(key).map(|(_, state)| carried(state, self.scan.metadata));
            key.register.len() + each.sum::<usize>()
        })
    }

    /// The metadata of all entries of `keys` in one buffer, if the scan asks for it. Copying is
    /// faster than sharing each entry's buffer, because the CPU can overlap the cache misses of the
    /// copies.
    fn copy_metadata(&self, keys: &[FoundKey]) -> Bytes {
        if !self.scan.metadata {
            return Bytes::new();
        }
        let mut pieces = Vec::with_capacity(keys.len());
        for (_, state) in keys.iter().flat_map(|key| self.registers(key)) {
            pieces.extend(state.entries.iter().map(|held| &held.entry.metadata[..]));
        }
        pieces.concat().into()
    }

    /// One key of a page, without part lists. Its metadata is taken off the front of `copied`.
    fn scanned(
        &self,
        key: &FoundKey,
        copied: &mut Bytes,
        floor: Ballot,
        counts: bool,
    ) -> Result<ScannedKey, CodecError> {
        let mut listed = |held: &Held| {
            let length = if self.scan.metadata { held.entry.metadata.len() } else { 0 };
            let metadata = copied.split_to(length);
            Held { entry: Entry { metadata, parts: PartList::EMPTY, ..held.entry }, ..*held }
        };
        let mut registers = Registers::with_capacity(key.versions.len());
        for (version, state) in self.registers(key) {
            let entries = state.entries.iter().map(&mut listed).collect();
            registers.insert(version, RegisterState { entries });
        }
        let view = KeyState { registers, ..KeyState::default() }.into_view(floor, counts, false);
        let name = RegisterKey::name_in(&key.register)?;
        Ok(ScannedKey { name, view: KeyView { more: key.more, ..view } })
    }
}

/// How many keys of these sizes fit into a page. The result is at least 1.
fn count_fitting(sizes: impl Iterator<Item = usize>) -> usize {
    let mut bytes = 0;
    let fits = |size: &usize| {
        bytes += size;
        bytes <= SCAN_BYTES_MAX
    };
    sizes.take_while(fits).count().max(1)
}

const fn state_of(value: &Value) -> Option<&RegisterState> {
    if let Value::Register(record) = value { Some(&record.state) } else { None }
}

/// The name in an encoded key, or in anything that begins with one.
fn name_in(position: &Bytes) -> Result<Bytes, Rejection> {
    RegisterKey::name_in(position).map_err(unreadable)
}

/// The lowest name whose `null` register is at or after `position`.
fn name_bound(position: &Bytes) -> Result<Bytes, Rejection> {
    let key = RegisterKey::decode(&mut Reader::new(position)).map_err(unreadable)?;
    let is_behind = position[..] > key.encode_register(VersionId::NULL)[..];
    Ok(if is_behind { [&key.name[..], &[0]].concat().into() } else { key.name })
}

fn unreadable(error: CodecError) -> Rejection {
    Rejection::Failed(ErrorClass::Damaged, error.to_string())
}

/// Bytes of metadata that a page carries for a register.
fn carried(state: &RegisterState, metadata: bool) -> usize {
    if metadata { metadata_bytes(state) } else { 0 }
}

/// Whether the name of a register's key is in one of the gaps.
fn is_hidden(gaps: &[Gap], register: &[u8]) -> bool {
    let name = || RegisterKey::decode(&mut Reader::new(register)).map(|key| key.name);
    !gaps.is_empty() && name().is_ok_and(|name| gaps.iter().any(|gap| gap.holds(&name)))
}

/// Converts a gap of encoded registers into the range of names that it affects.
fn gap_of_names(scan: &Scan, gap: &Gap) -> Gap {
    let prefix =
        RegisterKey { space: scan.space, bucket: scan.scope.bucket.id, name: Bytes::new() };
    let prefix = &prefix.encode()[..17];
    let name = |register: &[u8]| {
        let inside = register.starts_with(prefix);
        let key = inside.then(|| RegisterKey::decode(&mut Reader::new(register)).ok());
        key.flatten().map(|key| key.name)
    };
    let first = name(&gap.first).unwrap_or_else(|| scan.start.clone());
    // The gap may also contain registers of the name at its end.
    let last = gap.end.as_ref().and_then(|end| name(end));
    let end = last.map(|last| [&last[..], &[0]].concat().into());
    Gap { first, end: end.or_else(|| scan.end.clone()) }
}
