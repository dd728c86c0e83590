//! Recognizes drives that were copied between one `adminctl backup start` and its `backup finish`.
//!
//! These copies may have been taken at different times, so the progress marks on the later copies
//! make the earlier copies look outdated. But each copy has everything that its drive had when the
//! backup began, so it counts towards a read quorum for the objects that were written before the
//! backup.

use holdfast_engine::offline::{
    backup_limit_micros, backup_register, set_backup_register, void_backup_limit_micros,
};
use holdfast_types::Entry;

use crate::{
    drives::{SourceDrive, SourceDrives},
    merge::{MergedRegisters, PrefixRange},
};

/// If the drives show a backup in progress, records its start time, and marks the drives that look
/// outdated only because they were copied early in that backup.
pub(crate) fn find_backup(drives: &mut SourceDrives) {
    let Some((started_micros, is_copy)) = copies_of_backup(drives) else { return };
    drives.backup_started_micros = Some(started_micros);
    for (drive, is_copy) in drives.all.iter_mut().zip(is_copy) {
        drive.is_early_copy = is_copy && drive.is_only_behind();
    }
}

/// Returns when the backup began, and for each drive whether it was copied after that time.
fn copies_of_backup(drives: &SourceDrives) -> Option<(u64, Vec<bool>)> {
    let range = PrefixRange::new(backup_register().encode());
    let register = MergedRegisters::new(drives, &range).next()?;
    let registry = drives.layout.as_ref()?.registry;
    let entries = || register.entries().filter(|(set, _)| *set == registry).map(|(_, it)| it);
    let newest = entries().max_by_key(|entry| entry.ballot)?;
    let limit = backup_limit_micros(newest).or_else(|| limit_of_void_backup(drives))?;
    if drives.all.iter().any(|drive| drive.running_micros > limit) {
        return None;
    }
    let is_of_backup = |entry: &Entry| backup_limit_micros(entry) == Some(limit);
    let started =
        entries().filter(|it| is_of_backup(it)).map(|it| it.ballot.time.micros()).min()?;
    // Only the registry's set stores the backup's record. For the drives of other sets, the times
    // in their progress marks show whether they were copied after the backup began.
    let is_copy = |drive: &SourceDrive| {
        let own = register.copies.iter().filter(|(holder, _)| std::ptr::eq(*holder, drive));
        let mut held = own.flat_map(|(_, copy)| &copy.record.state.entries);
        held.any(|held| is_of_backup(&held.entry)) || drive.running_micros >= started
    };
    Some((started, drives.all.iter().map(is_copy).collect()))
}

/// The time limit of a backup that has ended itself between the copies. They still count as one
/// backup, unless a move between pools may have resumed, which could hide objects from all of them.
fn limit_of_void_backup(drives: &SourceDrives) -> Option<u64> {
    let layout = drives.layout.as_ref().filter(|layout| layout.maps.is_empty())?;
    let range = PrefixRange::new(set_backup_register().encode());
    let register = MergedRegisters::new(drives, &range).next()?;
    let entries = register.entries().filter(|(set, _)| *set == layout.registry).map(|(_, it)| it);
    void_backup_limit_micros(entries.max_by_key(|entry| entry.ballot)?)
}
