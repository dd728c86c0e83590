//! The reports of one run of a salvage. `objects.jsonl` has the versions of each bucket together,
//! by key and newest first, so a small index is enough to start reading at any key.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{BufRead as _, BufReader, Seek as _, SeekFrom},
    path::{Path, PathBuf},
};

use holdfast_remote::s3::CallError;
use holdfast_types::bucket::RECOVERED_PREFIX;
use serde::{Deserialize, de::DeserializeOwned};

use super::line::SalvageLine;

/// The number of keys from one entry of the index to the next.
const INDEX_STEP: usize = 256;

/// If a bucket's record is lost, a salvage gives the bucket a name with this prefix, which is not
/// valid in S3. The import replaces the prefix, so that the bucket gets the name that
/// `adminctl drive accept` would give it.
const UNNAMED: &str = "unnamed+";

/// A line of `buckets.jsonl`.
#[derive(Deserialize, Default, Clone)]
pub(super) struct SalvagedSettings {
    bucket: String,
    pub(super) created: String,
    pub(super) settings: BTreeMap<String, String>,
}

/// `finished.jsonl`: the `--bucket` and `--prefix` of a run.
#[derive(Deserialize)]
struct RunSelection {
    bucket: Option<String>,
    prefix: String,
}

#[derive(Default)]
pub(super) struct SalvageRun {
    path: PathBuf,
    /// The bucket and prefix that the run selected; `None` if an earlier release wrote the run.
    selection: Option<RunSelection>,
    /// For each bucket, some keys with the offsets of their first lines.
    index: BTreeMap<String, Vec<(String, u64)>>,
    /// The buckets whose records are lost, with the settings that their versions need.
    unnamed: BTreeMap<String, SalvagedSettings>,
    /// The buckets in which the run could not read a range of keys. An empty name stands for all.
    incomplete: BTreeSet<String>,
}

/// Whether a run was interrupted or is in progress. Earlier releases leave no sign of that.
pub(super) fn is_unfinished(run: &Path) -> bool {
    !run.join("objects.jsonl").exists()
        || (run.join("started.jsonl").exists() && !run.join("finished.jsonl").exists())
}

impl SalvageRun {
    pub(super) fn open(path: PathBuf) -> Result<Self, CallError> {
        let mut run = Self { path, ..Self::default() };
        if run.path.join("finished.jsonl").exists() {
            let selection = run.lines::<RunSelection>("finished.jsonl", 0)?.next().transpose()?;
            run.selection = selection.map(|(_, it)| RunSelection {
                bucket: it.bucket.as_deref().map(importable_name),
                ..it
            });
        }
        let mut last = (String::new(), String::new());
        let mut key_count = 0;
        for line in run.lines::<SalvageLine>("objects.jsonl", 0)? {
            let (offset, line) = line?;
            if !line.is_version() {
                continue;
            }
            let bucket = importable_name(&line.bucket);
            if bucket != line.bucket {
                line.add_needed_settings(
                    &mut run.unnamed.entry(bucket.clone()).or_default().settings,
                );
            }
            let is_first = bucket != last.0;
            if (is_first && run.index.contains_key(&bucket)) || (!is_first && line.key < last.1) {
                return Err(unreadable(&run.path, &"objects.jsonl is not in the order of keys"));
            }
            if is_first || line.key != last.1 {
                key_count = if is_first { 0 } else { key_count + 1 };
                if key_count % INDEX_STEP == 0 {
                    run.index.entry(bucket.clone()).or_default().push((line.key.clone(), offset));
                }
                last = (bucket, line.key);
            }
        }
        let mut incomplete = BTreeSet::new();
        run.visit_gaps(&mut |line| incomplete.extend(line.is_unknown().then_some(line.bucket)))?;
        Ok(Self { incomplete, ..run })
    }

    /// Whether the bucket may have had keys that the run could not find.
    pub(super) fn may_lack_keys(&self, bucket: &str) -> bool {
        self.incomplete.contains(bucket) || self.incomplete.contains("")
    }

    pub(super) fn buckets(&self) -> Result<BTreeMap<String, SalvagedSettings>, CallError> {
        let mut buckets = self.unnamed.clone();
        for line in self.lines::<SalvagedSettings>("buckets.jsonl", 0)? {
            let (_, line) = line?;
            buckets.insert(line.bucket.clone(), line);
        }
        Ok(buckets)
    }

    pub(super) fn is_unnamed(&self, bucket: &str) -> bool {
        self.unnamed.contains_key(bucket)
    }

    pub(super) fn selects_all(&self) -> bool {
        self.selection.as_ref().is_some_and(|it| it.bucket.is_none())
    }

    /// Whether the run may have salvaged some of a bucket.
    pub(super) fn may_select(&self, bucket: &str) -> bool {
        self.selection.as_ref().and_then(|it| it.bucket.as_ref()).is_none_or(|it| it == bucket)
    }

    /// Whether the run is known to have looked for a key.
    pub(super) fn selects(&self, bucket: &str, key: &str) -> bool {
        self.may_select(bucket)
            && self.selection.as_ref().is_some_and(|it| key.starts_with(&it.prefix))
    }

    /// Whether this run cancels what older runs say about a key that it does not list. It does so
    /// if its selection includes the key, or if it has moved the key's file to its `replaced`
    /// directory.
    pub(super) fn overrules(&self, bucket: &str, key: &str) -> bool {
        let replaced = format!("{}/replaced/{bucket}/{key}", self.path.display());
        self.selects(bucket, key) || fs::metadata(replaced).is_ok_and(|it| it.is_file())
    }

    /// The lines of up to `limit` keys of a bucket, from the key `from` on.
    pub(super) fn read(
        &self,
        bucket: &str,
        from: &str,
        limit: usize,
    ) -> Result<BTreeMap<String, Vec<SalvageLine>>, CallError> {
        let mut keys: BTreeMap<String, Vec<SalvageLine>> = BTreeMap::new();
        let Some(index) = self.index.get(bucket) else { return Ok(keys) };
        let at = index.partition_point(|(key, _)| key.as_str() <= from).saturating_sub(1);
        for line in self.lines::<SalvageLine>("objects.jsonl", index[at].1)? {
            let (_, line) = line?;
            let is_full = keys.len() == limit && !keys.contains_key(&line.key);
            if is_full || !line.is_version() || importable_name(&line.bucket) != bucket {
                break;
            }
            if line.key.as_str() >= from {
                keys.entry(line.key.clone()).or_default().push(line);
            }
        }
        Ok(keys)
    }

    /// Visits the problems that belong to no version. Each call reads the file again, because a run
    /// can report too many orphans to keep in memory.
    pub(super) fn visit_gaps(&self, visit: &mut dyn FnMut(SalvageLine)) -> Result<(), CallError> {
        for line in self.lines::<SalvageLine>("problems.jsonl", 0)? {
            let (_, mut line) = line?;
            if !line.is_version() {
                line.bucket = importable_name(&line.bucket);
                visit(line);
            }
        }
        Ok(())
    }

    /// The lines of a report from `offset` on, each with its offset.
    fn lines<T: DeserializeOwned>(
        &self,
        name: &str,
        mut offset: u64,
    ) -> Result<impl Iterator<Item = Result<(u64, T), CallError>> + use<T>, CallError> {
        let path = self.path.join(name);
        let opened = File::open(&path).and_then(|mut file| {
            file.seek(SeekFrom::Start(offset))?;
            Ok(file)
        });
        let file = opened.map_err(|error| unreadable(&path, &error))?;
        Ok(BufReader::new(file).split(b'\n').map(move |text| {
            let text = text.map_err(|error| unreadable(&path, &error))?;
            let start = offset;
            offset += text.len() as u64 + 1;
            Ok((start, serde_json::from_slice(&text).map_err(|error| unreadable(&path, &error))?))
        }))
    }
}

fn unreadable(path: &Path, why: &dyn std::fmt::Display) -> CallError {
    CallError::Invalid(format!(
        "cannot read {}: {why}; check its permissions, or repeat `holdfastd salvage`",
        path.display()
    ))
}

fn importable_name(bucket: &str) -> String {
    bucket.replacen(UNNAMED, RECOVERED_PREFIX, 1)
}
