//! Uses the output of `holdfastd salvage` as the source (`docs/salvage.md`).
//!
//! A directory can have the reports of several *runs*, which may each have selected a different
//! bucket or prefix. The newest run that lists a key, or whose selection includes the key, decides
//! that key's state.
//!
//! | module | holds |
//! |---|---|
//! | `run` | the reports of one run, and an index of its keys |
//! | `line` | one version and its file |
//! | `settings` | stored bucket settings as the documents of S3 |

mod line;
mod run;
mod settings;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use holdfast_remote::s3::{CallError, ListedPage, PageMarker};

pub(super) use self::line::SalvageLine;
use self::run::{SalvageRun, SalvagedSettings};
use super::{
    details::parse_micros,
    drives::blocking,
    report::{FindingSubject, ImportReport},
    unknown::UnknownKind,
};

/// The scheme of the source URL that a bucket records for an import from a salvage. The salvage's
/// directory follows it.
pub(super) const SALVAGE_SCHEME: &str = "salvage:";

/// The most keys in one page of a listing.
const PAGE_KEYS: usize = 500;

/// The target directory of a salvage.
pub(super) struct SalvageOutput {
    pub(super) root: PathBuf,
    /// The finished runs, newest first. The list ends at the first run that selected all buckets.
    runs: Vec<SalvageRun>,
    buckets: BTreeMap<String, SalvagedSettings>,
}

impl SalvageOutput {
    /// Whether a bucket had the setting with this stored name.
    pub(super) fn has_setting(&self, bucket: &str, name: &str) -> bool {
        self.buckets.get(bucket).is_some_and(|it| it.settings.contains_key(name))
    }

    /// Reads and indexes the reports. This does blocking I/O.
    pub(super) fn open(directory: &Path) -> Result<Self, CallError> {
        let invalid = |why: &str| CallError::Invalid(format!("{} {why}", directory.display()));
        let root = directory.canonicalize().map_err(|it| invalid(&format!("is missing: {it}")))?;
        let entries = root.join("_salvage").read_dir().map_err(|error| {
            invalid(&format!(
                "is not the target of `holdfastd salvage`, because its _salvage cannot be read: \
                 {error}; for MinIO's drives, pass --drives"
            ))
        })?;
        let number = |name: &str| name.strip_prefix("run-")?.parse::<u32>().ok();
        let numbered = entries.flatten().filter_map(|entry| {
            number(entry.file_name().to_str()?).map(|number| (number, entry.path()))
        });
        let paths: BTreeMap<_, _> = numbered.collect();
        if paths.values().next_back().is_none_or(|newest| run::is_unfinished(newest)) {
            return Err(invalid("has a salvage that did not finish; repeat `holdfastd salvage`"));
        }
        let mut runs: Vec<SalvageRun> = Vec::new();
        for path in paths.into_values().rev().filter(|path| !run::is_unfinished(path)) {
            if !runs.iter().any(SalvageRun::selects_all) {
                runs.push(SalvageRun::open(path)?);
            }
        }
        let mut buckets = BTreeMap::new();
        for (at, run) in runs.iter().enumerate() {
            // Every run reports the settings of all buckets, so the newest knows which exist.
            let mut found = run.buckets()?;
            found.retain(|name, _| at == 0 || run.is_unnamed(name));
            found.append(&mut buckets);
            buckets = found;
        }
        Ok(Self { root, runs, buckets })
    }

    /// The buckets that some run has selected, with their creation times.
    pub(super) fn catalog(&self) -> BTreeMap<String, Option<u64>> {
        let is_selected = |name: &str| self.runs.iter().any(|run| run.may_select(name));
        let selected = self.buckets.iter().filter(|(name, _)| is_selected(name));
        selected.map(|(name, it)| (name.clone(), parse_micros(&it.created))).collect()
    }

    /// Reports the problems of the salvage that belong to no version: unknown ranges of keys, lost
    /// writes and orphans. `named` are the buckets of `--bucket`.
    pub(super) fn report_gaps(
        &self,
        report: &ImportReport,
        named: &[String],
        acceptable: &[UnknownKind],
    ) -> Result<(), CallError> {
        for (at, run) in self.runs.iter().enumerate() {
            run.visit_gaps(&mut |line| {
                let is_wanted = line.bucket.is_empty()
                    || ((named.is_empty() || named.contains(&line.bucket))
                        && !self.runs[..at].iter().any(|it| it.selects(&line.bucket, &line.key)));
                if let Some(omission) = line.omission().filter(|_| is_wanted) {
                    let subject =
                        FindingSubject { bucket: &line.bucket, key: &line.key, version: "" };
                    omission.report(report, subject, acceptable);
                }
            })?;
        }
        Ok(())
    }

    /// The lines of the keys that start with `prefix`, from the key `from` on. It examines up to
    /// `limit` keys, and also returns the key that follows them. This does blocking I/O.
    fn read(
        &self,
        bucket: &str,
        prefix: &str,
        from: &str,
        limit: usize,
    ) -> Result<(Vec<SalvageLine>, Option<String>), CallError> {
        let mut keys = BTreeMap::new();
        for (at, run) in self.runs.iter().enumerate() {
            for (key, lines) in run.read(bucket, from.max(prefix), limit + 1)? {
                keys.entry(key).or_insert((at, lines));
            }
        }
        let mut keys = keys.into_iter().take_while(|(key, _)| key.starts_with(prefix));
        let mut found = Vec::new();
        for (key, (at, lines)) in keys.by_ref().take(limit) {
            if !self.runs[..at].iter().any(|newer| newer.overrules(bucket, &key)) {
                found.extend(lines);
            }
        }
        Ok((found, keys.next().map(|(key, _)| key)))
    }
}

/// One bucket of a salvage.
pub(super) struct SalvagedBucket {
    pub(super) output: Arc<SalvageOutput>,
    pub(super) name: String,
}

impl SalvagedBucket {
    /// Whether the listing may omit keys. [`SalvageOutput::report_gaps`] reports that as a problem.
    pub(super) fn may_lack_keys(&self) -> bool {
        let mut runs = self.output.runs.iter().filter(|run| run.may_select(&self.name));
        let deciding = runs.find(|it| it.may_lack_keys(&self.name) || it.selects(&self.name, ""));
        deciding.is_some_and(|run| run.may_lack_keys(&self.name))
    }

    /// A setting as its S3 operation returns it; empty if it is not set.
    pub(super) fn document(&self, name: &str) -> Result<Bytes, CallError> {
        let missing = || CallError::Invalid("the salvage has no such bucket".to_owned());
        let bucket = self.output.buckets.get(&self.name).ok_or_else(missing)?;
        let invalid = || CallError::Invalid(format!("its {name} in buckets.jsonl is not valid"));
        settings::document(name, &bucket.settings).map(Bytes::from).ok_or_else(invalid)
    }

    /// Whether the bucket's policy is evaluated by MinIO's rules.
    pub(super) fn has_minio_policy(&self) -> bool {
        self.output.buckets.get(&self.name).is_some_and(|it| settings::is_minio(&it.settings))
    }

    pub(super) async fn page(
        &self,
        prefix: &str,
        (from, _): PageMarker,
    ) -> Result<ListedPage<SalvageLine>, CallError> {
        let output = self.output.clone();
        let name = self.name.clone();
        let prefix = prefix.to_owned();
        let (lines, next) = blocking(move || output.read(&name, &prefix, &from, PAGE_KEYS)).await?;
        Ok((lines, next.map(|key| (key, String::new()))))
    }

    /// The lines of one key, newest first.
    pub(super) fn key(&self, key: &str) -> Result<Vec<SalvageLine>, CallError> {
        let (mut lines, _) = self.output.read(&self.name, key, key, 1)?;
        lines.retain(|line| line.key == key);
        Ok(lines)
    }
}
