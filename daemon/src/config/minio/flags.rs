//! Handles the flags of MinIO and AIStor, both on the command line and in `MINIO_OPTS`, which their
//! systemd unit adds to the command line.

use std::ffi::OsString;

use super::{
    Translated,
    unused::{ANY_KEY, NO_LICENSE, NO_LOG, NOTHING_ALIKE},
};

/// The flags that MinIO and Holdfast share, each with its setting.
const SAME: [(&str, &str); 4] = [
    ("--address", "ADDRESS"),
    ("--console-address", "CONSOLE_ADDRESS"),
    ("--certs-dir", "CERTS_DIR"),
    ("-S", "CERTS_DIR"),
];

/// The flag with which MinIO computes no MD5 that a client has not asked for.
const NO_COMPAT: &str = "--no-compat";

const QUOTES: [char; 2] = ['"', '\''];

/// The flags for MinIO's legacy configuration directory, of which MinIO reads only `certs`.
const SETTINGS_DIR: [&str; 2] = ["--config-dir", "-C"];

/// The flags that have no effect here, in groups. Each group says whether its flags take a value,
/// and why they have no effect. `--config` is left out so that it is refused on the command line.
/// It must not be ignored, because the file that it points to lists the drives.
const OTHERS: [(&[&str], bool, &str); 9] = [
    (
        &["--quiet", "--json", "--anonymous"],
        false,
        "HOLDFAST_LOG and HOLDFAST_LOG_FORMAT control the log",
    ),
    (&["--log-dir", "--log-size", "--log-prefix"], true, NO_LOG),
    (&["--log-compress"], false, NO_LOG),
    (&["--memlimit"], true, "HOLDFAST_MEMORY sets the memory limit"),
    (&["--license"], true, NO_LICENSE),
    (&["--object-naming", "--object-name"], true, ANY_KEY),
    (&["--api"], true, "Holdfast always serves the S3 API, and has no S3 Express mode"),
    (&["--compat"], false, "it is the default"),
    (
        &[
            "--ftp",
            "--sftp",
            "--listeners",
            "--interface",
            "--crossdomain-xml",
            "--dns-cache-ttl",
            "--shutdown-timeout",
            "--idle-timeout",
            "--read-header-timeout",
            "--conn-user-timeout",
            "--conn-read-deadline",
            "--conn-write-deadline",
            "--conn-client-read-deadline",
            "--conn-client-write-deadline",
            "--max-idle-conns-per-host",
            "--send-buf-size",
            "--recv-buf-size",
            "--read-buf-size",
            "--write-buf-size",
            "--lazy-access-time",
        ],
        true,
        NOTHING_ALIKE,
    ),
];

/// Returns whether an ignored flag takes a value, and why it has no effect here.
fn other(flag: &str) -> Option<(bool, &'static str)> {
    let found = OTHERS.iter().find(|(flags, ..)| flags.contains(&flag));
    found.map(|(_, has_value, why)| (*has_value, *why))
}

/// Removes the flags that only MinIO has from a command line, and returns them with their values.
pub(crate) fn remove_minio_flags(arguments: &mut Vec<OsString>) -> Vec<String> {
    let (mut ours, mut theirs) = (Vec::with_capacity(arguments.len()), Vec::new());
    let mut words = std::mem::take(arguments).into_iter();
    while let Some(word) = words.next() {
        let text = word.to_str().unwrap_or_default();
        let flag = text.split_once('=').map_or(text, |(flag, _)| flag);
        let is_dir = SETTINGS_DIR.contains(&flag);
        let translated = (is_dir || flag == NO_COMPAT).then_some(is_dir);
        let Some(has_value) = other(flag).map(|(has_value, _)| has_value).or(translated) else {
            let unquoted = without_quotes(ours.last(), text);
            ours.push(unquoted.map_or(word, OsString::from));
            continue;
        };
        theirs.push(text.to_owned());
        if has_value && flag == text {
            theirs.extend(words.next().map(|value| value.to_string_lossy().into_owned()));
        }
    }
    *arguments = ours;
    theirs
}

/// Removes the quotes of `--address=":9000"` or `--address ":9000"`. MinIO's reference writes
/// `MINIO_OPTS` like that, and a shell keeps the quotes when it expands the variable.
fn without_quotes(previous: Option<&OsString>, word: &str) -> Option<String> {
    let (flag, start) = match word.split_once('=') {
        Some((flag, _)) => (flag, flag.len() + 1),
        None => (previous?.to_str()?, 0),
    };
    let (name, value) = word.split_at(start);
    let value = QUOTES.iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote))?;
    SAME.iter().any(|(same, _)| *same == flag).then(|| format!("{name}{value}"))
}

impl Translated {
    /// Translates the flags that have a meaning here, and warns of the others. Messages append
    /// `place` to each flag. `arrived` has arguments of the real command line. A volume that is
    /// among them causes no warning.
    ///
    /// Returns the flag and path of the legacy configuration directory. The caller applies it last,
    /// because all other settings for certificates take precedence.
    pub(super) fn take_flags<'a>(
        &mut self,
        words: impl Iterator<Item = &'a str>,
        place: &str,
        arrived: &[String],
        is_open: &impl Fn(&str) -> bool,
    ) -> Option<(String, String)> {
        let mut words = words.map(|word| word.trim_matches(QUOTES));
        let mut settings_dir = None;
        while let Some(word) = words.next() {
            let (flag, value) = match word.split_once('=') {
                Some((flag, value)) => (flag, Some(value)),
                None => (word, None),
            };
            let mut value = || {
                let value = value.or_else(|| words.next()).unwrap_or_default();
                value.trim_matches(QUOTES).to_owned()
            };
            if let Some((_, ours)) = SAME.iter().find(|(name, _)| *name == flag) {
                self.take(ours, &format!("{flag}{place}"), value(), is_open);
            } else if flag == NO_COMPAT {
                self.take("MD5_ETAGS", &format!("{flag}{place}"), "off".to_owned(), is_open);
            } else if SETTINGS_DIR.contains(&flag) {
                settings_dir = Some((format!("{flag}{place}"), value()));
            } else if flag.starts_with('-') {
                let (has_value, why) = other(flag).unwrap_or((false, NOTHING_ALIKE));
                if has_value {
                    value();
                }
                // Flags can be repeated, and a unit passes `MINIO_OPTS` on the command line too.
                if !self.notes.iter().any(|note| note.split([':', ' ']).next() == Some(flag)) {
                    self.notes.push(format!("{flag}{place}: no effect, because {why}"));
                }
            } else if !arrived.iter().any(|known| known == word) {
                self.notes.push(format!(
                    "{word}{place}: no effect, because volumes must be arguments or be in \
                     MINIO_VOLUMES"
                ));
            }
        }
        settings_dir
    }

    /// Uses the certificates in the legacy configuration directory, unless a certificates directory
    /// is set.
    pub(super) fn take_settings_dir(
        &mut self,
        (theirs, directory): &(String, String),
        is_open: &impl Fn(&str) -> bool,
    ) {
        if is_open("CERTS_DIR") && !self.has("CERTS_DIR") {
            self.take("CERTS_DIR", theirs, format!("{directory}/certs"), is_open);
        } else {
            self.notes.push(format!(
                "{theirs}: no effect, because certificates are read from another directory"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::HashMap, io};

    use super::*;

    /// Translates flags from the command line and `MINIO_OPTS`. Only `/etc/minio/certs` has
    /// certificates.
    fn start(line: &str, options: &str, certs: Option<&str>) -> Translated {
        let mut arguments: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let mut flags = remove_minio_flags(&mut arguments);
        assert_eq!(arguments, ["minio", "server", "/data"], "{line}");
        flags.push("/data".to_owned());
        let certs = certs.map(|directory| ("MINIO_CERTS_DIR", directory));
        let variables = [("MINIO_OPTS", options)].into_iter().chain(certs);
        let variables: HashMap<String, String> =
            variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let read = |path: &str| match path.starts_with("/etc/minio/certs/") {
            true => Ok(String::new()),
            false => Err(io::ErrorKind::NotFound.into()),
        };
        Translated::of(variables, &flags, |_| true, read).expect("flags")
    }

    #[test]
    fn no_compat_turns_md5_etags_off() {
        let with = "minio server --no-compat /data";
        let without = "minio server /data";
        for (line, options) in [(with, ""), (without, "--no-compat"), (with, "--no-compat")] {
            let found = start(line, options, None);
            assert_eq!((found.get("HOLDFAST_MD5_ETAGS"), found.notes.len()), (Some("off"), 0));
        }
        assert_eq!(start(without, "--compat", None).get("HOLDFAST_MD5_ETAGS"), None);
    }

    /// Old MinIO units start with the certificates that they had. Each ignored flag causes one
    /// warning, even if it is both on the command line and in `MINIO_OPTS`.
    #[test]
    fn flags_are_taken_or_named() {
        let line = "minio -C /etc/minio server --quiet --idle-timeout 10m --json --ftp=address=:8021 /data";
        for options in ["", "-C /etc/minio --idle-timeout 10m --quiet"] {
            let found = start(line, options, None);
            assert_eq!(found.get("HOLDFAST_CERTS_DIR"), Some("/etc/minio/certs"));
            let flags = ["--quiet", "--idle-timeout", "--json", "--ftp"];
            let beginning = flags.map(|flag| format!("{flag}: no effect, because "));
            assert_eq!(found.notes.len(), beginning.len(), "{:?}", found.notes);
            assert!(
                found
                    .notes
                    .iter()
                    .zip(&beginning)
                    .all(|(note, beginning)| note.starts_with(beginning))
            );
        }
        let plain = "minio server /data";
        assert_eq!(start(plain, "--address :9000 /data", None).notes, [""; 0], "it is served");
        assert!(
            start(plain, "/other", None).notes[0].starts_with("/other in MINIO_OPTS: no effect")
        );
        let unit = start(plain, "--config-dir=/etc/minio", None);
        assert_eq!(unit.get("HOLDFAST_CERTS_DIR"), Some("/etc/minio/certs"));
        let elsewhere = start(plain, "-C /srv", Some("/etc/minio/certs"));
        assert_eq!(elsewhere.get("HOLDFAST_CERTS_DIR"), Some("/etc/minio/certs"));
        assert!(
            elsewhere.notes[0].contains("-C in MINIO_OPTS: no effect"),
            "{:?}",
            elsewhere.notes
        );
        let without = start("minio server -C /srv /data", "", None);
        assert_eq!(without.get("HOLDFAST_CERTS_DIR"), None);
        assert!(without.notes[0].contains("/srv/certs has no certificates"), "{:?}", without.notes);
    }
}
