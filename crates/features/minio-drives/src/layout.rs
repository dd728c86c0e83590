//! Arranges directories into erasure sets by their `format.json`, whatever their names and order.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use rmpv::ValueRef;
use serde_json::Value;

use crate::{
    MinioError, SYSTEM_BUCKET,
    msgpack::{bytes, document, field, items},
    naming,
};

/// The drives of one MinIO deployment.
#[derive(Debug, Clone)]
pub struct MinioDrives {
    /// The ID that the running server reports too.
    pub deployment_id: String,
    /// The directories that are not used, and the sets that lack drives.
    pub warnings: Vec<String>,
    /// Why it is not certain that the drives of every pool were given.
    pub pool_doubt: Option<String>,
    /// The sets of all pools.
    pub(crate) sets: Arc<[MinioSet]>,
}

#[derive(Debug)]
pub(crate) struct MinioSet {
    /// The number of its drives, including those that are missing.
    pub(crate) size: usize,
    /// The paths of the drives that were found, by their slot, which is their position in
    /// `format.json`.
    pub(crate) drives: BTreeMap<usize, PathBuf>,
}

impl MinioSet {
    /// Half of the set's size, rounded up. Every write reaches more than half of the drives, so any
    /// group of this many drives includes one that has the write.
    pub(crate) const fn half(&self) -> usize {
        self.size.div_ceil(2)
    }
}

struct MinioFormat {
    deployment_id: String,
    drive_id: String,
    /// The drive IDs of each set in the drive's pool.
    pool: Vec<Vec<String>>,
}

impl MinioDrives {
    /// Opens the drives of a deployment. Each path is a drive, or a directory whose subdirectories
    /// are drives.
    ///
    /// # Errors
    /// If the drives are not of one deployment, a drive is given twice, or so many are missing that
    /// keys could be lost without a trace. Also if a format or the object naming is unsupported, or
    /// `pool.bin` is malformed.
    pub fn open(paths: &[PathBuf]) -> Result<Self, MinioError> {
        let mut warnings = Vec::new();
        let mut found = Vec::new();
        for path in paths.iter().flat_map(|path| drives_at(path)) {
            match read_format(&path) {
                Ok(format) => found.push((path, format)),
                Err(error @ MinioError::Unsupported(_)) => return Err(error),
                Err(error) => warnings.push(error.to_string()),
            }
        }
        let Some((first, MinioFormat { deployment_id, .. })) = found.first() else {
            return Err(refusal("found no drive of MinIO", &warnings));
        };
        let mut by_id = BTreeMap::new();
        for (path, format) in &found {
            let clash = |other: &Path, why: &str| {
                MinioError::Unreadable(format!("{} and {} {why}", other.display(), path.display()))
            };
            if format.deployment_id != *deployment_id {
                return Err(clash(first, "belong to different deployments; import them apart"));
            }
            if let Some(other) = by_id.insert(&format.drive_id, path.clone()) {
                return Err(clash(&other, "are the same drive; name only one of them"));
            }
        }
        let pools: BTreeSet<_> = found.iter().map(|(_, format)| &format.pool).collect();
        let mut sets = Vec::new();
        for ids in pools.iter().copied().flatten() {
            let slots = ids.iter().enumerate();
            let drives = slots.filter_map(|(slot, id)| Some((slot, by_id.remove(id)?))).collect();
            let set = MinioSet { size: ids.len(), drives };
            let size = set.size;
            let drives = Vec::from_iter(set.drives.values());
            let has =
                format!("an erasure set has {} of its {size} drives {drives:?}", drives.len());
            if drives.len() < set.half() {
                let need = format!("{has}, and needs at least {}; add the others", set.half());
                return Err(refusal(&need, &warnings));
            }
            warnings.extend((drives.len() < size).then_some(has));
            sets.push(set);
        }
        let mut drives = Self {
            deployment_id: deployment_id.clone(),
            warnings,
            pool_doubt: None,
            sets: sets.into(),
        };
        naming::check_keys(found.iter().map(|(path, _)| path.as_path()))?;
        drives.check_pools(pools.len())?;
        Ok(drives)
    }

    /// The modification times of the directories through which MinIO passes what it writes or
    /// deletes, on every drive. They stay the same while MinIO is stopped.
    #[must_use]
    pub fn write_times(&self) -> Vec<Option<SystemTime>> {
        let drives = self.sets.iter().flat_map(|set| set.drives.values());
        let paths = drives.flat_map(|drive| {
            ["tmp", "tmp/.trash", "multipart", "buckets"]
                .map(|name| drive.join(SYSTEM_BUCKET).join(name))
        });
        paths.map(|path| fs::metadata(path).and_then(|it| it.modified()).ok()).collect()
    }

    /// Compares the number of pools that were `found` with MinIO's list in `pool.bin`. A
    /// `format.json` describes only one pool, so it cannot show that another was left out.
    fn check_pools(&mut self, found: usize) -> Result<(), MinioError> {
        let file = self.system_object("pool.bin").unwrap_or_else(|error| {
            self.pool_doubt = Some(format!("MinIO's list of pools is unreadable: {error}"));
            None
        });
        let Some(file) = file else { return Ok(()) };
        let document = document(&file).map_err(|error| error.at("pool.bin"))?;
        let pools = items(field(&document, "pls"));
        let active: Vec<_> = pools
            .iter()
            .filter(|pool| *field(field(pool, "dec"), "cmp") != ValueRef::Boolean(true))
            .map(|pool| String::from_utf8_lossy(bytes(field(pool, "cl"))))
            .collect();
        let need = format!("MinIO had the pools {}; name all their drives", active.join(" "));
        if active.len() > found {
            return Err(refusal(&need, &self.warnings));
        }
        if pools.len() > found {
            self.pool_doubt = Some(format!("a pool was decommissioned, and besides it {need}"));
        }
        Ok(())
    }
}

fn refusal(problem: &str, warnings: &[String]) -> MinioError {
    MinioError::Unreadable([&[problem.to_owned()], warnings].concat().join("\n"))
}

fn drives_at(path: &Path) -> BTreeSet<PathBuf> {
    let is_drive = |path: &Path| path.join(SYSTEM_BUCKET).exists();
    let children = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let drives: BTreeSet<_> = children.filter(|child| is_drive(child)).collect();
    if is_drive(path) || drives.is_empty() { [path.to_owned()].into() } else { drives }
}

fn read_format(drive: &Path) -> Result<MinioFormat, MinioError> {
    let path = drive.join(SYSTEM_BUCKET).join("format.json");
    let text = fs::read(&path).map_err(|error| MinioError::io(&path, &error))?;
    let json: Value = serde_json::from_slice(&text).unwrap_or_default();
    if let Some(name) = json["format"].as_str().filter(|it| !matches!(*it, "xl" | "xl-single")) {
        let why = format!("{} has MinIO's unsupported format {name:?}", drive.display());
        return Err(MinioError::Unsupported(why));
    }
    naming::check_format(drive, &json)?;
    let parse = || {
        let format = MinioFormat {
            deployment_id: json["id"].as_str()?.to_owned(),
            drive_id: json["xl"]["this"].as_str()?.to_owned(),
            pool: serde_json::from_value(json["xl"]["sets"].clone()).ok()?,
        };
        let is_member = format.pool.iter().any(|set| set.contains(&format.drive_id));
        (is_member && !format.pool.iter().any(Vec::is_empty)).then_some(format)
    };
    parse().ok_or_else(|| MinioError::malformed("list of drives").at(path.display()))
}

/// Whether an error says that the drive does not have the file, and not that it is unreadable.
pub(crate) fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory)
}
