//! Reads an archive of bucket settings, which has a directory for each bucket, and in it a file for
//! each setting.

use std::collections::BTreeMap;

use holdfast_engine_api::settings::SETTINGS_BYTES_MAX;
use holdfast_s3_gateway::is_bucket_name;

use crate::archive;

/// The most characters of a path that an error message includes.
const SHOWN_CHARACTERS: usize = 100;

/// The contents of files, by name.
pub(super) type FilesByName = BTreeMap<String, Vec<u8>>;

/// Returns the files of an archive, by bucket name. The archive is untrusted input.
///
/// # Errors
/// Rejects the whole archive if it cannot be unpacked, or if a file is outside a bucket's
/// directory, has an invalid name, appears twice, or exceeds the size limit of all settings of a
/// bucket.
pub(super) fn read(archive: &[u8]) -> Result<BTreeMap<String, FilesByName>, String> {
    let mut directories = BTreeMap::<String, FilesByName>::new();
    for (path, text) in archive::read(archive)? {
        let shown: String = path.chars().take(SHOWN_CHARACTERS).collect();
        let place = path.split_once('/').filter(|(bucket, _)| is_bucket_name(bucket));
        let Some((bucket, file)) = place else {
            return Err(format!("{shown:?} is not in a bucket directory"));
        };
        let files = directories.entry(bucket.to_owned()).or_default();
        // An archive that was packed by hand also has entries for its directories.
        if file.is_empty() && text.is_empty() {
            continue;
        }
        if !is_file_name(file) {
            return Err(format!("{shown:?} is not a known bucket metadata file"));
        }
        if text.len() > SETTINGS_BYTES_MAX {
            return Err(format!("{shown:?} has more than {SETTINGS_BYTES_MAX} bytes"));
        }
        files.insert(file.to_owned(), text);
    }
    Ok(directories)
}

fn is_file_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !name.is_empty() && !name.starts_with('.') && name.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed(files: &[(&str, &str)]) -> Vec<u8> {
        let files = files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned()));
        archive::write(&files.collect::<Vec<_>>())
    }

    /// Goal: each file belongs to one bucket, and none is longer than a setting can be. Method: a
    /// good archive, repacked with its directories; paths that lead elsewhere; a duplicate file;
    /// one that is too long; input that is not an archive.
    #[test]
    fn hostile_archives_are_refused() {
        let good = [("photos/", ""), ("photos/policy.json", "{}"), ("logs/tagging.xml", "<T/>")];
        let directories = read(&packed(&good)).expect("an archive");
        assert_eq!(directories.keys().collect::<Vec<_>>(), ["logs", "photos"]);
        assert_eq!(directories["photos"]["policy.json"], b"{}");
        let elsewhere = [
            "policy.json",
            "/policy.json",
            "/photos/policy.json",
            "../photos/policy.json",
            "photos/../logs/policy.json",
            "photos/..",
            "photos//policy.json",
            "photos/a/policy.json",
            "photos\\policy.json",
            "photos/policy.json\0",
            "_admin/policy.json",
            "",
        ];
        for path in elsewhere {
            assert!(read(&packed(&[good[1], (path, "{}")])).is_err(), "{path:?}");
        }
        let mut twice = packed(&[good[1], ("photos/policy.jsoN", "{}")]);
        let renamed = twice.windows(4).rposition(|it| it == b"jsoN").expect("its entry");
        twice[renamed + 3] = b'n';
        let twice = read(&twice).expect_err("twice");
        assert!(twice.contains("appears twice"), "{twice}");
        let long = |bytes| read(&packed(&[("photos/policy.json", &" ".repeat(bytes))]));
        assert!(long(SETTINGS_BYTES_MAX).is_ok() && long(SETTINGS_BYTES_MAX + 1).is_err());
        let endless = format!("photos/{}", "a/".repeat(30_000));
        let reported = read(&packed(&[(&endless, "")])).expect_err("a path");
        assert!(reported.len() < 200, "{} characters", reported.len());
        assert!(read(b"{}").is_err());
    }
}
