//! Applies log records to the [`Table`], and keeps the reference counts, pending items and counters
//! in step with the registers.
//!
//! A shard is *dropped* when a record removes its last reference or replaces its location. After
//! corruption, the *census* is the scan that corrects reference counts, and the *tally* is the one
//! that recomputes the counters and the used space.

use bytes::Bytes;
use holdfast_drive_api::CorruptRange;
use holdfast_register::Held;
use holdfast_types::{BucketPhase, Keyspace, Lsn, OperationId, ShardIndex};

use crate::{
    log::record::{NewShard, Record},
    lsm::layers::BaseError,
    value::{
        EntryLocalData, Extent, LocationRecord, PendingPrefix, REPAIR_SPACE, RegisterRecord,
        ShardLocation, Value,
    },
};

use super::{Dropped, KnownBucket, Table, new_repairs::PendingWork, usage::ShardSpaceUsage};

impl Table {
    /// Applies a record of `batch`, and returns the shards that it drops. `inline` is the location
    /// of the record's inline shard in the log.
    ///
    /// # Errors
    /// If a lookup fails. The table is then behind the log, and the drive must stop.
    pub fn apply(
        &mut self,
        batch: u64,
        record: &Record,
        inline: &ShardLocation,
    ) -> Result<Vec<Dropped>, BaseError> {
        assert!(
            batch >= self.batch,
            "records are applied in the order of the log (INV-DRIVE-REPLAY)"
        );
        self.batch = batch;
        self.layers.logged(inline.len());
        match record {
            Record::Accept { register, held, note, shard } => {
                let location = placed(shard, inline);
                self.accept(batch, register, held, note, location)
            }
            Record::Settle { register, operation, holders, set_size, drop_below } => {
                self.settle(register, |r| r.settle(*operation, *holders, *set_size, *drop_below))
            }
            Record::Purge { register, ballot } => {
                self.facts.purge_floor = self.facts.purge_floor.max(*ballot);
                self.change(register, None, |record| record.purge(*ballot))
            }
            Record::Move { operation, old, new } => {
                self.relocate(*operation, old, placed(new, inline))
            }
            Record::Lost { register, operation, location } => {
                if !self.mark_corrupt(register, *operation, location)? {
                    return Ok(Vec::new());
                }
                self.change(register, Some(batch), |record| record.lose(*operation))
            }
            Record::Named { register } => self.name(register),
            Record::References { operation, count } => self.correct(*operation, *count),
            // Unlike a purge, this raises no floor, because a deleted bucket accepts no requests.
            Record::Erase { register } => {
                self.change(register, None, |record| record.purge(record.highest()))
            }
            fact => {
                self.note(batch, fact);
                Ok(Vec::new())
            }
        }
    }

    fn accept(
        &mut self,
        batch: u64,
        register: &Bytes,
        held: &Held,
        note: &EntryLocalData,
        location: ShardLocation,
    ) -> Result<Vec<Dropped>, BaseError> {
        let operation = held.entry.operation;
        self.highest = self.highest.max(held.entry.ballot);
        let mut unneeded = None;
        self.update_census(register, held, true);
        let mut is_counted = self.is_reference_counted(register, held)?;
        if !location.is_none() {
            let names = u64::from(!is_counted && held.entry.geometry.has_data());
            unneeded = self.put_location(batch, operation, note, location, names)?;
            is_counted = true;
        }
        for operation in held.entry.data_operations() {
            if !(is_counted && operation == held.entry.operation) {
                self.refer(operation, 1, note.shard)?;
            }
        }
        let mut dropped =
            self.change(register, Some(batch), |record| record.accept(held.clone(), *note))?;
        if let Some(unneeded) = unneeded {
            dropped.insert(0, unneeded);
        }
        Ok(dropped)
    }

    /// Whether the entry's shard location already counts a reference from this register. That is
    /// the case if the register was lost in a corrupt range and is now being refilled. Only one
    /// register can refer to an object's shard, so an existing reference must be from this
    /// register.
    fn is_reference_counted(&self, register: &Bytes, held: &Held) -> Result<bool, BaseError> {
        let operation = held.entry.operation;
        let is_object = register.first() == Some(&(Keyspace::Object as u8));
        let refilled = self.layers.corruption().voids(register, Lsn(0));
        if !(is_object && refilled && held.entry.geometry.has_data()) {
            return Ok(false);
        }
        let known = self.register(register)?.0.state.of_operation(operation).is_some();
        Ok(!known && self.location(operation)?.0.references > 0)
    }

    /// Stores a shard's location, and adds `names` references to it. If the drive then has two
    /// copies, this returns the one to drop. That is the new copy if the old one is intact, and the
    /// old copy if it is corrupt (INV-ROT-1).
    fn put_location(
        &mut self,
        batch: u64,
        operation: OperationId,
        note: &EntryLocalData,
        location: ShardLocation,
        names: u64,
    ) -> Result<Option<Dropped>, BaseError> {
        let (mut record, _) = self.location(operation)?;
        if record.is_intact() {
            if names > 0 {
                self.refer(operation, names.cast_signed(), note.shard)?;
            }
            let record =
                LocationRecord { shard: note.shard, location, ..LocationRecord::default() };
            return Ok(Some(Dropped { operation, record }));
        }
        let was_absent = record.references == 0;
        record.references += names;
        let key = LocationRecord::key(operation).to_vec().into();
        let was = std::mem::replace(&mut record.location, location);
        let old =
            LocationRecord { shard: record.shard, location: was, ..LocationRecord::default() };
        self.usage.note_removed(&mut self.facts, operation, &old.location, self.batch);
        self.usage.note_added(&mut self.facts, operation, &record.location, self.batch);
        record.shard = note.shard;
        record.corrupt = false;
        self.layers.put(key, Some(Value::Location(record)), batch, was_absent);
        Ok((!old.location.is_none()).then_some(Dropped { operation, record: old }))
    }

    /// Marks the shard at `location` as corrupt, and keeps its bytes (INV-ROT-1). Returns `false`
    /// if the shard has been moved or dropped meanwhile.
    fn mark_corrupt(
        &mut self,
        register: &Bytes,
        operation: OperationId,
        location: &ShardLocation,
    ) -> Result<bool, BaseError> {
        let (mut record, basis) = self.location(operation)?;
        if record.location != *location || record.references == 0 {
            return Ok(false);
        }
        if location.is_none() {
            // The shard's index was lost with its location. Restore the index from the register,
            // because the record that heals a part contains no index.
            record.shard = self.register(register)?.0.shard_of(operation).unwrap_or(record.shard);
        }
        self.usage.scrub.found(!record.corrupt);
        record.corrupt = true;
        let key = LocationRecord::key(operation).to_vec().into();
        self.layers.put(key, Some(Value::Location(record)), basis.max(self.batch), false);
        Ok(true)
    }

    /// Changes a register with `apply`, and updates the counters, the pending items and the
    /// references of removed entries. `basis` is the batch that replies about the register must
    /// wait for from now on. It is `None` for a Settle, a Purge or an Erase, which replies do not
    /// wait for.
    pub(super) fn change(
        &mut self,
        register: &Bytes,
        basis: Option<u64>,
        apply: impl FnOnce(&mut RegisterRecord) -> Vec<Held>,
    ) -> Result<Vec<Dropped>, BaseError> {
        let (known, known_basis) = self.register(register)?;
        let mut record = known.copy_with_room(usize::from(basis.is_some()));
        let was_held = !record.notes.is_empty();
        let gone = apply(&mut record);
        let work = [PendingWork::of(&known), PendingWork::of(&record)];
        self.bucket_usage.change(&self.layers, register, (&known.state, &record.state));
        self.footprints.change(register, &known.state, &record.state);
        let is_held = !record.notes.is_empty();
        // The counts of registers and of repair records stop at zero, because a tally by an earlier
        // release may have missed the registers that a corrupt range hid. The next tally corrects
        // both.
        let registers = self.facts.registers + u64::from(is_held);
        self.facts.registers = registers.saturating_sub(u64::from(was_held));
        if let Some(tally) = &mut self.usage.tally {
            tally.register(register, was_held, is_held);
        }
        let value = is_held.then_some(Value::Register(record));
        self.layers.put(register.clone(), value, basis.unwrap_or(known_basis), !was_held);
        self.follow_change(register, &work, gone)
    }

    /// As [`Self::change`], in place if possible. A Settle keeps the register's newest entry, so
    /// `bucket_usage` and `footprints` need no update.
    fn settle(
        &mut self,
        register: &Bytes,
        apply: impl Fn(&mut RegisterRecord) -> Vec<Held>,
    ) -> Result<Vec<Dropped>, BaseError> {
        let updated = self.layers.update_register(register, |record| {
            let before = PendingWork::of(record);
            let gone = apply(record);
            ([before, PendingWork::of(record)], gone)
        });
        match updated {
            Some((work, gone)) => self.follow_change(register, &work, gone),
            None => self.change(register, None, apply),
        }
    }

    /// Updates the pending items of a changed register, and removes the references of the entries
    /// in `gone`.
    fn follow_change(
        &mut self,
        register: &Bytes,
        [before, after]: &[PendingWork; 2],
        gone: Vec<Held>,
    ) -> Result<Vec<Dropped>, BaseError> {
        self.new_repairs.note(register, before, after);
        for (before, after) in before.prefixes.iter().zip(&after.prefixes) {
            if before != after {
                self.change_pending(register, *before, *after);
            }
        }
        if gone.is_empty() {
            return Ok(Vec::new());
        }
        let mut dropped = Vec::new();
        for held in gone {
            self.update_census(register, &held, false);
            for operation in held.entry.data_operations() {
                dropped.extend(self.refer(operation, -1, ShardIndex(0))?);
            }
        }
        Ok(dropped)
    }

    fn change_pending(
        &mut self,
        register: &Bytes,
        before: Option<PendingPrefix>,
        after: Option<PendingPrefix>,
    ) {
        if let Some(prefix) = before
            && !self.layers.remove_unsettled(prefix, register)
        {
            let key = prefix.key(register);
            let is_repair = key[0] == REPAIR_SPACE;
            self.facts.repairs = self.facts.repairs.saturating_sub(u64::from(is_repair));
            self.count_pending(&key, false);
            self.layers.put(key.into(), None, 0, false);
        }
        let Some(prefix) = after else { return };
        if self.layers.add_unsettled(prefix, register) {
            self.first_pending.note_added(&prefix.lower_bound());
        } else {
            let key = prefix.key(register);
            self.facts.repairs += u64::from(key[0] == REPAIR_SPACE);
            self.count_pending(&key, true);
            self.put_pending(key.into(), true);
        }
    }

    pub(super) fn put_pending(&mut self, key: Bytes, was_absent: bool) {
        self.first_pending.note_added(&key);
        self.layers.put(key, Some(Value::Pending), 0, was_absent);
    }

    fn count_pending(&mut self, key: &[u8], is_added: bool) {
        if let Some(tally) = &mut self.usage.tally {
            tally.item(key, is_added);
        }
    }

    /// Adds `by` to an operation's reference count, and drops its shard at zero (INV-REF-1). If the
    /// operation has no location record yet, `shard` is the index of the shard that may arrive
    /// later.
    fn refer(
        &mut self,
        operation: OperationId,
        by: i64,
        shard: ShardIndex,
    ) -> Result<Option<Dropped>, BaseError> {
        let (mut record, basis) = self.location(operation)?;
        let was_absent = record.references == 0 && record.location.is_none();
        if was_absent {
            record.shard = shard;
        }
        record.references = record.references.saturating_add_signed(by);
        let key: Bytes = LocationRecord::key(operation).to_vec().into();
        if record.references > 0 {
            self.layers.put(key, Some(Value::Location(record)), basis, was_absent);
            return Ok(None);
        }
        // A location that was unreadable counts as absent, but the code below still records its
        // deletion. Otherwise, the location would reappear if its block of the sorted run became
        // readable again (INV-FILL-3).
        if !was_absent && self.layers.is_hidden(&key) {
            // In a corrupt range, the count may be too low, so nothing is freed.
            return Ok(None);
        }
        self.layers.put(key, None, basis, was_absent);
        self.usage.note_removed(&mut self.facts, operation, &record.location, self.batch);
        Ok((!record.location.is_none()).then_some(Dropped { operation, record }))
    }

    /// Moves a shard from `old` to the intact copy at `new`, and drops the old copy. If the shard
    /// is not at `old` or has no references, this drops the new copy instead.
    fn relocate(
        &mut self,
        operation: OperationId,
        old: &ShardLocation,
        new: ShardLocation,
    ) -> Result<Vec<Dropped>, BaseError> {
        let (mut record, basis) = self.location(operation)?;
        // Readers of the new location must wait for this batch, which may contain the bytes. A move
        // of an intact shard between volumes is the exception, because both copies are already
        // durable.
        let copied = matches!(old, ShardLocation::Extents { .. })
            && matches!(new, ShardLocation::Extents { .. });
        let basis = if copied && !record.corrupt { basis } else { basis.max(self.batch) };
        if record.location != *old || record.references == 0 {
            let key = LocationRecord::key(operation);
            if record.references == 0 && record.location.is_none() && self.layers.is_hidden(&key) {
                // Record a removal, so that the old location does not reappear if the corrupt block
                // becomes readable again (INV-FILL-3).
                self.layers.put(key.to_vec().into(), None, basis, false);
            }
            let record =
                LocationRecord { shard: record.shard, location: new, ..LocationRecord::default() };
            let lost = (!record.location.is_none()).then_some(Dropped { operation, record });
            return Ok(lost.into_iter().collect());
        }
        self.usage.note_removed(&mut self.facts, operation, old, self.batch);
        self.usage.note_added(&mut self.facts, operation, &new, self.batch);
        let was = LocationRecord {
            shard: record.shard,
            location: old.clone(),
            ..LocationRecord::default()
        };
        record.location = new;
        record.corrupt = false;
        let key = LocationRecord::key(operation).to_vec().into();
        self.layers.put(key, Some(Value::Location(record)), basis, false);
        Ok((!old.is_none()).then_some(Dropped { operation, record: was }).into_iter().collect())
    }

    /// Applies a record that changes no register and no shard location.
    fn note(&mut self, batch: u64, record: &Record) {
        if record.changes_corruption() {
            // The set of visible records changes, so all counts have to be taken again.
            (self.usage.tally, self.tallied) = (None, None);
            (self.census, self.are_references_verified) = (None, false);
            self.bucket_usage.reset();
            self.footprints.reset();
        }
        match record {
            Record::Bucket(stamp) => {
                self.buckets.insert(stamp.id, KnownBucket { stamp: *stamp, basis: batch });
                if stamp.phase == BucketPhase::Deleted {
                    self.bucket_usage.forget(stamp.id);
                    self.footprints.forget(stamp.id);
                }
            }
            Record::Ceiling(ballot) => {
                self.facts.ceiling = self.facts.ceiling.max(*ballot);
                self.ceiling_basis = batch;
            }
            Record::Open { open_count, .. } => {
                self.facts.open_count = self.facts.open_count.max(*open_count);
            }
            Record::Member { epoch, membership } => {
                self.facts.set_epoch = self.facts.set_epoch.max(*epoch);
                self.epoch_basis = batch;
                if !membership.is_empty() {
                    self.membership = membership.clone();
                }
            }
            Record::Stand { standing, floor, purge_floor } => {
                self.facts.standing = *standing;
                self.facts.floor = self.facts.floor.max(*floor);
                self.facts.purge_floor = self.facts.purge_floor.max(*purge_floor);
            }
            Record::Corruption(range) => {
                self.highest = self.highest.max(range.highest);
                self.usage.scrub.run_is_corrupt();
                self.layers.hide(CorruptRange { epoch: self.facts.set_epoch, ..range.clone() });
            }
            Record::Fill { epoch, floor } => {
                self.facts.floor = self.facts.floor.max(*floor);
                self.layers.open(*epoch, Lsn(batch));
            }
            Record::Filled(ranges) => {
                self.layers.fill(ranges);
            }
            Record::Healed(ranges) => {
                self.layers.forget_corruption(ranges);
            }
            Record::Recount { pending } => {
                self.layers.recount(Lsn(batch), *pending);
            }
            Record::Tally(counted) => {
                counted.apply_to(&mut self.facts);
                self.tallied = Some(batch);
            }
            Record::Scrub(book) => {
                self.usage.scrub.adopt(book);
            }
            _ => unreachable!("the caller applies register and shard records"),
        }
    }

    /// Sets an operation's reference count. At zero, this removes the location but does not free
    /// its blocks. The location may be left over from a replay that could not read it, and another
    /// shard may own the blocks by now. The tally frees them if no location has them (INV-VOL-1).
    fn correct(
        &mut self,
        operation: OperationId,
        references: u64,
    ) -> Result<Vec<Dropped>, BaseError> {
        let (record, _) = self.location(operation)?;
        if references == 0 {
            self.disown(operation, &record);
            return Ok(Vec::new());
        }
        let by = references.wrapping_sub(record.references).cast_signed();
        let dropped = if by == 0 { None } else { self.refer(operation, by, record.shard)? };
        Ok(dropped.into_iter().collect())
    }

    /// Reports to a running census that an entry of `register` was added (`is_added`) or removed.
    fn update_census(&mut self, register: &[u8], held: &Held, is_added: bool) {
        if let Some(census) = &mut self.census {
            held.entry
                .data_operations()
                .for_each(|operation| census.name(register, operation, is_added));
        }
    }

    /// Removes a shard location without freeing its blocks, because another shard may own them.
    pub(crate) fn disown(&mut self, operation: OperationId, record: &LocationRecord) {
        self.usage.disown(&mut self.facts, operation, &record.location);
        self.layers.put(LocationRecord::key(operation).to_vec().into(), None, 0, false);
    }

    /// Takes one step of [`super::tally::TallyWalk::compare`]. Returns `false` when none is left.
    pub(crate) fn compare_tally(&mut self) -> bool {
        let ShardSpaceUsage { tally, recorded, segments, .. } = &mut self.usage;
        tally.as_mut().is_some_and(|tally| tally.compare(recorded, segments, self.batch))
    }

    /// Ends the tally after its `Record::Tally` was applied. Returns the extents that are allocated
    /// but belong to no shard. The caller must free them once that record is durable.
    pub(crate) fn end_tally(&mut self) -> Vec<Extent> {
        self.usage.end_tally()
    }
}

/// The location of a record's shard. `inline` is its location in the log, if it is stored there.
fn placed(shard: &NewShard, inline: &ShardLocation) -> ShardLocation {
    match shard {
        NewShard::None => ShardLocation::None,
        NewShard::Inline(_) => inline.clone(),
        NewShard::At(location) => location.clone(),
    }
}
