//! Refuses drives with the extended object naming of AIStor and Silo. That mode encodes keys in
//! directory names, so an import would give every object a wrong key.

use std::{
    fs::{self, ReadDir},
    iter,
    path::{Path, PathBuf},
};

use serde_json::Value;

use crate::{
    MinioError, SYSTEM_BUCKET,
    xl_meta::{DIRECTORY_SUFFIX, METADATA_FILE},
};

/// Extended naming appends this to the directory of every object whose key has no trailing slash.
const OBJECT_MARK: char = '◊';

/// AIStor's extended naming writes this for a trailing slash.
const SLASH_MARK: char = '◗';

/// An ordinary key can end with [`OBJECT_MARK`] too, but this many in a row are no coincidence.
const SAMPLE_OBJECTS: usize = 1000;

/// Refuses a `format.json` that names the mode. Any field counts, because its name is undocumented.
pub(crate) fn check_format(drive: &Path, format: &Value) -> Result<(), MinioError> {
    let objects = [format, &format["xl"]].into_iter().filter_map(Value::as_object);
    if objects.flatten().any(|(_, value)| value == "extended") {
        return Err(refusal(drive));
    }
    Ok(())
}

/// Refuses drives on which all sampled objects have the mark, whatever their `format.json` says.
/// With ordinary naming, the first object decides.
pub(crate) fn check_keys<'a>(drives: impl Iterator<Item = &'a Path>) -> Result<(), MinioError> {
    let is_marked = |object: &PathBuf| object.to_string_lossy().ends_with(OBJECT_MARK);
    let mut objects = drives.flat_map(object_directories).take(SAMPLE_OBJECTS);
    match objects.next() {
        Some(first) if is_marked(&first) && objects.all(|it| is_marked(&it)) => {
            Err(refusal(&first))
        }
        _ => Ok(()),
    }
}

/// The directories of a drive's objects, except those of keys with a trailing slash. Unreadable
/// directories are skipped, because the import reports them.
fn object_directories(drive: &Path) -> impl Iterator<Item = PathBuf> {
    let mut stack: Vec<ReadDir> = fs::read_dir(drive).into_iter().collect();
    iter::from_fn(move || {
        loop {
            let Some(Ok(entry)) = stack.last_mut()?.next() else {
                stack.pop();
                continue;
            };
            let name = entry.file_name().to_string_lossy().into_owned();
            let has_slash = name.ends_with(DIRECTORY_SUFFIX) || name.ends_with(SLASH_MARK);
            if name == SYSTEM_BUCKET || has_slash || !entry.file_type().is_ok_and(|it| it.is_dir())
            {
                continue;
            }
            let path = entry.path();
            if path.join(METADATA_FILE).exists() {
                return Some(path);
            }
            stack.extend(fs::read_dir(path));
        }
    })
}

fn refusal(path: &Path) -> MinioError {
    MinioError::Unsupported(format!(
        "{} has the extended object naming of AIStor or Silo, which only that server can decode",
        path.display()
    ))
}
