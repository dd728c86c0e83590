//! One pass over the selected keys, which writes each version and its line of the report.

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    iter::Peekable,
    path::PathBuf,
    rc::Rc,
};

use holdfast_crypt::CryptError;
use holdfast_drive::{offline::ScratchSpace, volume::extent::ExtentHeader};
use holdfast_engine::offline::BodyDecryptor;
use holdfast_engine_api::ObjectMeta;
use holdfast_types::{EntryKind, Keyspace, RegisterKey, SetIndex};
use serde_json::{Value, json};

use crate::{
    backup::find_backup,
    body::{read_body, read_document, read_entry},
    buckets::BucketCatalog,
    choice::{Certainty, ChosenEntry},
    coverage::{keys_with_lost_writes, unknown_ranges},
    drives::{ProgressReader, SearchNote, SourceDrives},
    error::{ExtractError, PieceSink, SalvageError},
    keys::{KeyFinder, SalvageKeys},
    merge::{MergedRegisters, PrefixRange},
    names::{generated_path, plain_path},
    report::{LineStatus, SalvageProgress, SalvageReport, SalvageTotals, metadata_fields},
    target::{OutputFile, TargetDirectory, check_outside, scratch_space},
    tiers::{SalvageTiers, TierFile, read_remote},
    versions::{SalvageVersion, SalvageVersions},
};

/// Passes the stored bytes of a body to a sink.
type StoredBytes<'a> = &'a dyn Fn(PieceSink<'_>) -> Result<(), ExtractError>;

/// What to salvage, and where to.
pub struct SalvageOptions<'a> {
    /// The drive directories, in any order. There may be none if `tiers` has files.
    pub drives: Vec<PathBuf>,
    /// The target directory.
    pub to: PathBuf,
    /// The only bucket to salvage.
    pub bucket: Option<String>,
    /// The prefix of the keys to salvage in that bucket.
    pub prefix: String,
    /// The keys for encrypted objects.
    pub keys: SalvageKeys<'a>,
    /// Where to read the bodies that are in tiers.
    pub tiers: Option<&'a dyn SalvageTiers>,
    /// Reads the progress marks, which reveal the drives that are old copies.
    pub read_progress: ProgressReader,
}

/// Writes all selected versions that can be read. Returns the totals and the reports' directory.
///
/// # Errors
/// When the arguments are wrong, a drive cannot be opened, or the target cannot be written. Damaged
/// data on a drive is not an error.
pub fn salvage(
    options: &SalvageOptions<'_>,
    progress: Rc<dyn SalvageProgress>,
) -> Result<(SalvageTotals, PathBuf), SalvageError> {
    check_outside(&options.to, &options.drives)?;
    let scratch = &scratch_space(&options.to);
    let note = |text: &str| progress.note(text);
    let shared = progress.clone();
    let searching: SearchNote = Rc::new(move |text| shared.searching(text));
    let mut drives =
        SourceDrives::open(&options.drives, options.read_progress, scratch, &note, &searching)?;
    find_backup(&mut drives);
    let drives = &drives;
    for drive in &drives.all {
        drive.problems().for_each(|problem| note(&format!("{}: {problem}", drive.path.display())));
    }
    let buckets = &BucketCatalog::read(drives);
    let keys = KeyFinder::new(drives, &options.keys)?;
    let tiers = options.tiers;
    if let Some(tiers) = tiers {
        tiers.prepare(&|name| read_document(drives, name));
    }
    scratch.check().map_err(|error| target_error(options, &error))?;
    let range = selected_range(options, buckets)?;
    let write = || {
        let target = TargetDirectory::open(&options.to)?;
        record_run(&target, "started.jsonl", options)?;
        let report = SalvageReport::create(&target, buckets, scratch, &*progress)?;
        let mut pass = SalvagePass { drives, buckets, scratch, keys, tiers, target, report };
        pass.write_versions(&range)?;
        pass.examine_unknown_ranges(&range)?;
        pass.write_tier_orphans(options)?;
        scratch.check()?;
        pass.target.sync()?;
        record_run(&pass.target, "finished.jsonl", options)?;
        Ok((pass.report.totals, options.to.join(pass.target.run)))
    };
    write().map_err(|error| target_error(options, &error))
}

/// Records what the run has selected. `adminctl import` uses these records to combine several runs
/// into the same target directory.
fn record_run(
    target: &TargetDirectory,
    name: &str,
    options: &SalvageOptions<'_>,
) -> io::Result<()> {
    let selection = json!({ "bucket": options.bucket, "prefix": options.prefix });
    target.create_report(name)?.write_all(format!("{selection}\n").as_bytes())?;
    target.sync()
}

fn target_error(options: &SalvageOptions<'_>, error: &io::Error) -> SalvageError {
    let fix = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "free some space and repeat the command, or select less with --bucket and --prefix"
        }
        _ => "correct that and repeat the command, or choose another directory",
    };
    SalvageError::new(format!("cannot write to {}: {error}", options.to.display()), fix)
}

fn selected_range(
    options: &SalvageOptions<'_>,
    buckets: &BucketCatalog<'_>,
) -> Result<PrefixRange, SalvageError> {
    let Some(name) = options.bucket.as_ref().filter(|_| !options.drives.is_empty()) else {
        return Ok(PrefixRange::new(vec![Keyspace::Object as u8]));
    };
    let id = buckets.find(name).ok_or_else(|| {
        let fix = "check the name, or omit --bucket to include buckets whose names are lost";
        SalvageError::new(format!("the drives have no record of bucket {name}"), fix)
    })?;
    Ok(PrefixRange::of_objects(id, options.prefix.as_bytes()))
}

struct SalvagePass<'a> {
    drives: &'a SourceDrives,
    buckets: &'a BucketCatalog<'a>,
    scratch: &'a ScratchSpace,
    keys: KeyFinder<'a>,
    tiers: Option<&'a dyn SalvageTiers>,
    target: TargetDirectory,
    report: SalvageReport<'a>,
}

impl SalvagePass<'_> {
    fn write_versions(&mut self, range: &PrefixRange) -> io::Result<()> {
        let mut versions = SalvageVersions::new(self.drives, self.buckets, range);
        let mut unnamed = BTreeSet::new();
        let mut key_owns_path = false;
        while let Some(version) = versions.next() {
            let key = &version.key;
            let bucket = self.buckets.name(key.bucket);
            let plain = plain_path(&bucket, &key.name);
            let next_key = versions.next_key();
            let owns_path = version.is_current_object() && !self.is_directory(key, next_key);
            self.scratch.check()?;
            if version.value.entry.kind != EntryKind::Tombstone {
                if !self.buckets.named.contains_key(&key.bucket) && unnamed.insert(key.bucket) {
                    let reason = "the record with the bucket's name and settings is lost";
                    let line = json!({ "bucket": bucket, "reason": reason });
                    self.report.add(LineStatus::Unknown, line)?;
                }
                key_owns_path |= owns_path;
                self.write_version(&version, plain.clone().filter(|_| owns_path))?;
            }
            // If the key has no current object, move its file away. An earlier run with other
            // drives may have mistaken a deleted object for a current one.
            if next_key != Some(key)
                && !std::mem::take(&mut key_owns_path)
                && let Some(path) = plain
            {
                self.target.displace(&path)?;
            }
            self.report.advance(0);
        }
        Ok(())
    }

    /// Whether current objects below `KEY/` need the key's path as their directory.
    fn is_directory(&self, key: &RegisterKey, next_key: Option<&RegisterKey>) -> bool {
        let below = PrefixRange::of_objects(key.bucket, &[&key.name[..], b"/"].concat());
        next_key.is_some_and(|next| next.encode() < below.end)
            && SalvageVersions::new(self.drives, self.buckets, &below).any(|version| {
                version.is_current_object() && plain_path("bucket", &version.key.name).is_some()
            })
    }

    fn write_version(&mut self, version: &SalvageVersion, plain: Option<String>) -> io::Result<()> {
        const OUTVOTED: &str = "the current drives no longer have it";
        let value = &version.value;
        let kind = if version.is_latest { "renamed" } else { "versions" };
        let (status, reason, kind) = match value.certainty {
            Certainty::Confirmed => (LineStatus::Ok, None, kind),
            Certainty::MaybeStale(why) => (LineStatus::MaybeStale, Some(why), kind),
            Certainty::MaybeDeleted(why) => (LineStatus::MaybeDeleted, Some(why), "maybe-deleted"),
            Certainty::Outvoted => (LineStatus::MaybeDeleted, Some(OUTVOTED), "maybe-deleted"),
            Certainty::AfterBackup => {
                let meta = ObjectMeta::from_bytes(&value.entry.metadata).unwrap_or_default();
                let mut line = self.describe(version, &meta);
                line["reason"] = "it was created after some drives had been copied".into();
                return self.report.add(LineStatus::AfterBackup, line);
            }
        };
        let paths: Vec<_> = plain.iter().cloned().chain([self.path_in(kind, version)]).collect();
        // Entries with the same order have the same content, in another set or encoding.
        let puts = version.others.iter().filter(|other| other.entry.kind == EntryKind::Put);
        let (copies, older): (Vec<_>, Vec<_>) =
            puts.partition(|other| other.entry.order == value.entry.order);
        let mut meta = ObjectMeta::from_bytes(&value.entry.metadata).unwrap_or_default();
        let mut written = self.write_entry(&version.key, value, &mut meta, &paths);
        for copy in copies {
            if matches!(written, Err(ExtractError::Lost(_) | ExtractError::InTier(_))) {
                written = match self.write_entry(&version.key, copy, &mut meta, &paths) {
                    // The shards from before a transition are freed, which is no loss.
                    Err(ExtractError::Lost(_)) if is_in_tier(&written) => written,
                    other => other,
                };
            }
        }
        let mut line = self.describe(version, &meta);
        let (status, reason) = match written {
            Ok(path) => {
                let is_renamed = version.is_current_object() && path != plain;
                self.report.totals.renamed += u64::from(is_renamed);
                line["path"] = path.into();
                (status, reason.map(str::to_owned))
            }
            Err(ExtractError::Output(error)) => return Err(error),
            Err(ExtractError::NoKey(reason)) => (LineStatus::NoKey, Some(reason)),
            Err(ExtractError::Lost(_) | ExtractError::InTier(_))
                if value.certainty == Certainty::Outvoted =>
            {
                (LineStatus::Deleted, Some(OUTVOTED.to_owned()))
            }
            Err(ExtractError::InTier(reason)) => (LineStatus::InTier, Some(reason)),
            Err(ExtractError::Lost(reason)) => (LineStatus::Lost, Some(reason)),
        };
        line["reason"] = reason.into();
        self.report.add(status, line)?;
        if status == LineStatus::Lost { self.write_overwritten(version, &older) } else { Ok(()) }
    }

    /// Called when a version's value is lost. Writes the newest readable one of the `older` values,
    /// which the lost write had replaced.
    fn write_overwritten(
        &mut self,
        version: &SalvageVersion,
        older: &[&ChosenEntry],
    ) -> io::Result<()> {
        let paths = [self.path_in("overwritten", version)];
        for value in older {
            let mut meta = ObjectMeta::from_bytes(&value.entry.metadata).unwrap_or_default();
            match self.write_entry(&version.key, value, &mut meta, &paths) {
                Ok(path) => {
                    let mut line = self.describe(version, &meta);
                    line["path"] = path.into();
                    line["is_latest"] = false.into();
                    line["reason"] = "this is the content from before the lost write".into();
                    return self.report.add(LineStatus::Overwritten, line);
                }
                Err(ExtractError::Output(error)) => return Err(error),
                Err(ExtractError::Lost(_) | ExtractError::NoKey(_) | ExtractError::InTier(_)) => {}
            }
        }
        Ok(())
    }

    /// Writes an entry's plaintext to a file and returns the file's path, or `None` for a delete
    /// marker.
    fn write_entry(
        &mut self,
        key: &RegisterKey,
        value: &ChosenEntry,
        meta: &mut ObjectMeta,
        paths: &[String],
    ) -> Result<Option<String>, ExtractError> {
        if value.entry.kind != EntryKind::Put {
            return Ok(None);
        }
        let Self { drives, tiers, .. } = *self;
        let remote = ObjectMeta::from_bytes(&value.entry.metadata).ok().and_then(|it| it.remote);
        // During a restore, the drives have only the beginning of the body.
        if remote.as_ref().is_none_or(|remote| remote.is_local) {
            let read: StoredBytes<'_> = &|sink| read_entry(drives, value.set, &value.entry, sink);
            match self.write_body(key, meta, paths, read) {
                Err(ExtractError::Lost(_)) if remote.is_some() => {}
                written => return written.map(Some),
            }
        }
        let remote = remote.expect("a body that is only local has returned above");
        let read: StoredBytes<'_> = &|sink| read_remote(tiers, &remote, sink);
        self.write_body(key, meta, paths, read).map(Some)
    }

    /// Writes the plaintext of a stored body to a file, and returns the file's path.
    fn write_body(
        &mut self,
        key: &RegisterKey,
        meta: &mut ObjectMeta,
        paths: &[String],
        read: StoredBytes<'_>,
    ) -> Result<String, ExtractError> {
        let object_key = meta.envelope().map(|envelope| self.keys.object_key(key, envelope));
        let object_key = object_key.transpose().map_err(ExtractError::NoKey)?;
        let failed = |error: CryptError| ExtractError::Lost(format!("cannot decrypt it: {error}"));
        let modified_micros = Some(meta.modified_micros);
        let file = OutputFile { paths, size: meta.size, modified_micros };
        self.target.store(&file, &mut |sink| {
            let decryptor = object_key.as_ref().map(|key| BodyDecryptor::new(key, meta));
            let mut decryptor = decryptor.transpose().map_err(failed)?;
            let mut size = 0;
            let mut emit = |plain: &[u8]| {
                size += plain.len() as u64;
                self.report.advance(plain.len());
                sink(plain)
            };
            read(&mut |mut stored| {
                let Some(decryptor) = &mut decryptor else { return emit(stored) };
                while let Some(plain) = decryptor.push(&mut stored).map_err(failed)? {
                    emit(&plain)?;
                }
                Ok(())
            })?;
            if size != file.size {
                return Err(ExtractError::Lost("its size differs from its metadata".to_owned()));
            }
            Ok(())
        })
    }

    /// Reports the ranges that no read quorum covers, and salvages what is left of the objects in
    /// them.
    fn examine_unknown_ranges(&mut self, range: &PrefixRange) -> io::Result<()> {
        let mut is_all_known = true;
        unknown_ranges(self.drives, self.buckets, range, &mut |line| {
            is_all_known = false;
            self.report.add(LineStatus::Unknown, line)
        })?;
        if is_all_known {
            return Ok(());
        }
        for key in keys_with_lost_writes(self.drives, range) {
            let line = json!({
                "bucket": self.buckets.name(key.bucket),
                "key": String::from_utf8_lossy(&key.name),
                "reason": "the record of a write or delete of this key is lost",
            });
            self.report.add(LineStatus::Lost, line)?;
        }
        self.write_orphans(range)
    }

    /// Writes the *orphans* in the key ranges that no read quorum covers. An orphan is a body that
    /// no register refers to, so only its extent headers describe it.
    fn write_orphans(&mut self, range: &PrefixRange) -> io::Result<()> {
        let drives = self.drives;
        let mut cursors = Vec::new();
        for drive in drives.all.iter().filter(|it| !drives.covers(it.set, &range.start, &range.end))
        {
            cursors.push((drive.set, drive.reader.unindexed_extents().peekable()));
        }
        while let Some((set, header)) = next_extent(&mut cursors) {
            let Ok(name) = header.key.placing_name() else { continue };
            let versions =
                PrefixRange::new(RegisterKey::object(header.key.bucket, name.clone()).encode());
            let is_orphan = matches!(header.key.space, Keyspace::Object | Keyspace::Part)
                && versions.start.starts_with(&range.start)
                && !self.buckets.deleted.contains(&header.key.bucket)
                && !drives.covers(set, &versions.start, &versions.end)
                && !MergedRegisters::new(drives, &versions).any(|register| {
                    let mut named = register.entries().flat_map(|it| it.1.data_operations());
                    named.any(|operation| operation == header.operation)
                });
            self.scratch.check()?;
            if is_orphan {
                self.write_orphan(set, &header, &name)?;
            }
        }
        Ok(())
    }

    fn write_orphan(&mut self, set: SetIndex, header: &ExtentHeader, key: &[u8]) -> io::Result<()> {
        let ExtentHeader { operation, geometry, .. } = header;
        let bucket = self.buckets.name(header.key.bucket);
        let paths = &[generated_path("orphans", &bucket, key, &operation.to_string())];
        let file = OutputFile { paths, size: geometry.size, modified_micros: None };
        let written = self.target.store(&file, &mut |sink| {
            if !geometry.has_data() {
                return Err(ExtractError::Lost("its size is unknown".to_owned()));
            }
            read_body(self.drives, set, *operation, geometry, &mut |piece| {
                self.report.advance(piece.len());
                sink(piece)
            })
        });
        let (path, reason) = orphan_outcome(written, "it may be deleted, replaced or encrypted")?;
        let upload = header.key.upload_parts().ok();
        let line = json!({
            "bucket": bucket,
            "key": String::from_utf8_lossy(key),
            "upload": upload.as_ref().map(|(_, id, _)| id),
            "part_number": upload.as_ref().and_then(|(_, _, number)| *number),
            "path": path,
            "reason": format!("a body without a record; {reason}"),
        });
        self.report.add(LineStatus::Orphan, line)
    }

    /// Writes the remote objects that the drives know nothing of, such as those of versions that
    /// are newer than a backup.
    fn write_tier_orphans(&mut self, options: &SalvageOptions<'_>) -> io::Result<()> {
        let is_selected = |file: &TierFile| {
            options.bucket.as_ref().is_none_or(|bucket| *bucket == file.name.bucket)
                && file.name.key.starts_with(options.prefix.as_bytes())
        };
        for file in self.tiers.into_iter().flat_map(SalvageTiers::files) {
            match file {
                Ok(file) if is_selected(&file) && !file.is_known(self.drives, self.buckets) => {
                    self.write_tier_orphan(file)?;
                }
                Ok(_) => self.report.advance(0),
                Err(reason) => self.report.add(LineStatus::Orphan, json!({ "reason": reason }))?,
            }
        }
        Ok(())
    }

    fn write_tier_orphan(&mut self, file: TierFile) -> io::Result<()> {
        let key = file.register();
        let TierFile { name, mut meta, remote, .. } = file;
        let id = format!("{}-{}", remote.moved_micros, remote.nonce);
        let paths = [generated_path("orphans", &name.bucket, &name.key, &id)];
        let tiers = self.tiers;
        let read: StoredBytes<'_> = &|sink| read_remote(tiers, &remote, sink);
        let written = self.write_body(&key, &mut meta, &paths, read);
        let (path, reason) = orphan_outcome(written, "it may be deleted or replaced")?;
        let mut line = metadata_fields(&meta);
        line["bucket"] = name.bucket.into();
        line["key"] = String::from_utf8_lossy(&name.key).into();
        line["former_version_id"] = name.version.to_string().into();
        line["path"] = path.into();
        line["reason"] = format!("a body in a tier without a record; {reason}").into();
        self.report.add(LineStatus::Orphan, line)
    }

    fn path_in(&self, kind: &str, version: &SalvageVersion) -> String {
        let bucket = self.buckets.name(version.key.bucket);
        generated_path(kind, &bucket, &version.key.name, &version.id.to_string())
    }

    fn describe(&self, version: &SalvageVersion, meta: &ObjectMeta) -> Value {
        let mut line = metadata_fields(meta);
        line["bucket"] = self.buckets.name(version.key.bucket).into();
        line["key"] = String::from_utf8_lossy(&version.key.name).into();
        line["version_id"] = meta.version_id(version.id).to_string().into();
        line["is_latest"] = version.is_latest.into();
        line["delete_marker"] = (version.value.entry.kind == EntryKind::DeleteMarker).into();
        line
    }
}

const fn is_in_tier<T>(written: &Result<T, ExtractError>) -> bool {
    matches!(written, Err(ExtractError::InTier(_)))
}

/// The path of an orphan and `doubt`, or why it was not written.
fn orphan_outcome(
    written: Result<String, ExtractError>,
    doubt: &str,
) -> io::Result<(Option<String>, String)> {
    match written {
        Ok(path) => Ok((Some(path), doubt.to_owned())),
        Err(ExtractError::Output(error)) => Err(error),
        Err(ExtractError::Lost(why) | ExtractError::NoKey(why) | ExtractError::InTier(why)) => {
            Ok((None, why))
        }
    }
}

/// Advances the cursors past the lowest operation ID, and returns one header of that operation.
fn next_extent(
    cursors: &mut [(SetIndex, Peekable<impl Iterator<Item = ExtentHeader>>)],
) -> Option<(SetIndex, ExtentHeader)> {
    let heads = cursors.iter_mut().filter_map(|(_, headers)| Some(headers.peek()?.operation));
    let lowest = heads.min_by_key(|operation| operation.to_bytes())?;
    let mut taken = None;
    for (set, headers) in cursors {
        taken = headers.next_if(|it| it.operation == lowest).map(|it| (*set, it)).or(taken);
    }
    taken
}
