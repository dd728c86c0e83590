//! The reports of a run, as JSON lines, and its totals.

use std::{
    fs::File,
    io::{self, Write},
    time::{Duration, SystemTime},
};

use holdfast_drive::offline::ScratchSpace;
use holdfast_engine_api::{ObjectMeta, meta::Mode};
use serde_json::{Value, json};

use crate::{buckets::BucketCatalog, target::TargetDirectory};

/// How many problems are also shown to the operator, for each counter of problems in
/// [`SalvageTotals`].
const SHOWN_PROBLEMS_MAX: u64 = 10;
/// The end of the year 9999, the last time that RFC 3339 can express.
const LAST_MICROS: u64 = 253_402_300_799_999_999;

/// Shows the operator what a salvage is doing.
pub trait SalvageProgress {
    /// Shows one line.
    fn note(&self, text: &str);
    /// Reports the totals so far. This is called for each version and each block, so the
    /// implementation should limit how often it prints.
    fn advance(&self, totals: &SalvageTotals);
    /// Reports the search of a damaged drive. This is called for each file, so the implementation
    /// should limit how often it prints.
    fn searching(&self, text: &str);
}

/// What a salvage has found.
#[derive(Clone, Copy, Debug, Default)]
pub struct SalvageTotals {
    /// Files that were written, or found to be correct already.
    pub files: u64,
    /// Bytes of objects that were read and verified.
    pub bytes: u64,
    /// Current objects that are not at `BUCKET/KEY`.
    pub renamed: u64,
    /// Versions that are not in a backup, because they were created after some of its drives had
    /// been copied.
    pub after_backup: u64,
    /// Versions whose body cannot be restored, and writes whose record is lost.
    pub lost: u64,
    /// Versions whose encryption key is missing.
    pub without_key: u64,
    /// Versions whose body is in a tier, and was not read from there.
    pub in_tier: u64,
    /// Versions that may be stale or deleted, older contents of lost versions, and bodies without a
    /// record.
    pub uncertain: u64,
    /// Key ranges in which objects may be missing, and buckets whose names are lost.
    pub unknown: u64,
}

impl SalvageTotals {
    /// Whether nothing is lost, uncertain, unknown, left in a tier or without its key.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.lost + self.without_key + self.in_tier + self.uncertain + self.unknown == 0
    }
}

/// The `status` of a line; docs/salvage.md explains each.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LineStatus {
    Ok,
    Deleted,
    AfterBackup,
    MaybeStale,
    MaybeDeleted,
    Overwritten,
    Orphan,
    Lost,
    NoKey,
    InTier,
    Unknown,
}

/// The open report files.
pub(crate) struct SalvageReport<'a> {
    objects: File,
    problems: File,
    scratch: &'a ScratchSpace,
    pub totals: SalvageTotals,
    pub progress: &'a dyn SalvageProgress,
}

impl<'a> SalvageReport<'a> {
    /// Creates the report files, and writes the report that lists the buckets.
    pub fn create(
        target: &TargetDirectory,
        buckets: &BucketCatalog<'_>,
        scratch: &'a ScratchSpace,
        progress: &'a dyn SalvageProgress,
    ) -> io::Result<Self> {
        let mut file = target.create_report("buckets.jsonl")?;
        for (name, record) in buckets.named.values() {
            if buckets.deleted.contains(&record.stamp.id) {
                continue;
            }
            let created = timestamp(record.created_micros);
            let line = json!({ "bucket": name, "created": created, "settings": record.settings });
            file.write_all(format!("{line}\n").as_bytes())?;
        }
        Ok(Self {
            objects: target.create_report("objects.jsonl")?,
            problems: target.create_report("problems.jsonl")?,
            scratch,
            totals: SalvageTotals::default(),
            progress,
        })
    }

    /// Adds a line, which is a JSON object. Lines are not buffered, so the report of an interrupted
    /// run still lists the files that were written.
    pub fn add(&mut self, status: LineStatus, mut line: Value) -> io::Result<()> {
        // If I/O on one of the salvage's temporary files has failed, the line could report an
        // intact object as lost.
        self.scratch.check()?;
        let totals = &mut self.totals;
        totals.files += u64::from(line["path"].is_string());
        totals.after_backup += u64::from(status == LineStatus::AfterBackup);
        let (name, counter) = match status {
            LineStatus::Ok => ("ok", None),
            LineStatus::Deleted => ("deleted", None),
            LineStatus::AfterBackup => ("after-backup", None),
            LineStatus::MaybeStale => ("maybe-stale", Some(&mut totals.uncertain)),
            LineStatus::MaybeDeleted => ("maybe-deleted", Some(&mut totals.uncertain)),
            LineStatus::Overwritten => ("overwritten", Some(&mut totals.uncertain)),
            LineStatus::Orphan => ("orphan", Some(&mut totals.uncertain)),
            LineStatus::Lost => ("lost", Some(&mut totals.lost)),
            LineStatus::NoKey => ("no-key", Some(&mut totals.without_key)),
            LineStatus::InTier => ("in-tier", Some(&mut totals.in_tier)),
            LineStatus::Unknown => ("unknown", Some(&mut totals.unknown)),
        };
        line["status"] = name.into();
        if let Some(fields) = line.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        let text = format!("{line}\n");
        if let Some(counter) = counter {
            *counter += 1;
            self.problems.write_all(text.as_bytes())?;
            if *counter <= SHOWN_PROBLEMS_MAX {
                self.progress.note(&format!("{name}: {}", summary(&line)));
            }
        }
        if status != LineStatus::Unknown {
            self.objects.write_all(text.as_bytes())?;
        }
        Ok(())
    }

    /// Counts verified bytes.
    pub fn advance(&mut self, bytes: usize) {
        self.totals.bytes += bytes as u64;
        self.progress.advance(&self.totals);
    }
}

/// The fields that describe a version.
pub(crate) fn metadata_fields(meta: &ObjectMeta) -> Value {
    let checksum = meta.checksum.as_ref().filter(|checksum| !checksum.value.is_empty());
    let part_sizes: Vec<_> = meta.parts.iter().map(|part| part.size).collect();
    json!({
        "size": meta.size,
        "etag": meta.etag,
        "last_modified": timestamp(meta.modified_micros),
        "headers": meta.headers,
        "metadata": meta.user,
        "tags": meta.tags,
        "acl": meta.acl.name(),
        "owner": meta.owner,
        "checksum": checksum.map(|it| json!({ "algorithm": it.algorithm, "value": it.value })),
        "part_sizes": (!part_sizes.is_empty()).then_some(part_sizes),
        "legal_hold": meta.lock.legal_hold,
        "retention": meta.lock.retention.map(|retention| {
            json!({ "mode": retention.mode.name(), "until": timestamp(retention.until_micros) })
        }),
        "encryption": meta.envelope().map(|envelope| match envelope.mode() {
            Mode::S3 => "SSE-S3",
            Mode::Kms => "SSE-KMS",
            Mode::Customer => "SSE-C",
        }),
        "tier": meta.remote.as_ref().map(|remote| &remote.tier),
        "kms_key": meta.envelope().map(|it| &it.key_id).filter(|id| !id.is_empty()),
    })
}

/// Summarizes a line of the report for the operator. Names keep their JSON quotes and escapes, so
/// that a key cannot send control characters to a terminal.
fn summary(line: &Value) -> String {
    let field = |name| line.get(name).map(|value| format!("{name} {value}"));
    let subject: Vec<_> = ["bucket", "key", "from", "to"].into_iter().filter_map(field).collect();
    let subject = if subject.is_empty() { "all keys".to_owned() } else { subject.join(" ") };
    format!("{subject}: {}", line["reason"].as_str().unwrap_or_default())
}

fn timestamp(micros: u64) -> String {
    let time = SystemTime::UNIX_EPOCH + Duration::from_micros(micros.min(LAST_MICROS));
    humantime::format_rfc3339_micros(time).to_string()
}
