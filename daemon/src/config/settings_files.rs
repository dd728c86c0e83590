//! Adds the file and line of an invalid setting to a startup error.
//!
//! systemd passes a service the variables of its `EnvironmentFile`, but not their origin. A node
//! that fails to start therefore reads the settings files itself. The error names a line whose
//! value is in effect, or a line that systemd ignored because of `export`. The values themselves
//! are never printed.

use std::{
    collections::HashMap,
    fs::{self, File},
    io,
    os::{fd::AsFd as _, unix::fs::FileExt as _},
};

use holdfast_node::failure::FatalError;

use crate::config::{
    env_file::{self, Assignment},
    minio,
};

/// The settings files of Holdfast's unit and of MinIO's.
pub(super) const USUAL: [&str; 2] = ["/etc/default/holdfast", minio::unit_file::PATH];

/// Standard input is not read as a settings file if it is larger than this.
const BYTES_MAX: u64 = 1 << 20;

/// Words in a message that are shorter than this, such as `PORT`, are not taken for the names of
/// settings.
const NAME_BYTES_MIN: usize = 9;

/// The files that may contain this process's settings, by path, in order of precedence.
pub struct SettingsFiles(Vec<(String, Vec<Assignment>)>);

/// The effect of a line in a settings file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SettingState {
    /// The line's value is in effect.
    InForce,
    /// The line's value is in effect, and is empty.
    Empty,
    /// systemd ignores the line because of `export`, and the variable is not set elsewhere.
    PassedOver,
}

/// The line of a setting.
#[derive(Clone, PartialEq, Eq, Debug)]
struct SettingLine {
    name: String,
    /// The position, such as `/etc/default/holdfast line 12`.
    line: String,
    state: SettingState,
}

impl SettingsFiles {
    /// Reads the settings files that this user has permission to read.
    #[must_use]
    pub fn read(variables: &HashMap<String, String>) -> Self {
        let read = |path: String| Some((fs::read_to_string(&path).ok()?, path));
        // This file comes first, because its variables override the environment.
        let named = variables.get("MINIO_CONFIG_ENV_FILE").map(|path| minio::secret_path(path));
        let usual = USUAL.map(str::to_owned).into_iter().filter_map(read);
        let named = named.and_then(read).map(|(text, path)| (path, env_file::of_minio(&text)));
        Self(named.into_iter().chain(of_units(standard_input().into_iter().chain(usual))).collect())
    }

    /// Adds to the message of `failure` the file and line of each setting that the failure
    /// concerns. `variables` are the values in effect, and `variable_of` returns the variable that
    /// a setting's value comes from, if any.
    #[must_use]
    pub fn locate(
        &self,
        failure: FatalError,
        variables: &HashMap<String, String>,
        variable_of: impl Fn(&str) -> Option<String>,
    ) -> FatalError {
        let places = |names: &[&str]| {
            let mut found: Vec<SettingLine> = Vec::new();
            for name in names.iter().filter_map(|name| variable_of(name)) {
                let place = self.place(&name, variables.get(&name));
                let is_new = |place: &SettingLine| {
                    !found.contains(place) && !failure.cause.contains(&place.line)
                };
                found.extend(place.filter(is_new));
            }
            found
        };
        let mut found = places(&[names_in(&failure.cause), failure.settings.clone()].concat());
        if found.is_empty() {
            found = places(&names_in(&failure.cure));
        }
        let origin = match &found[..] {
            [] => return failure,
            [SettingLine { line, state: SettingState::InForce | SettingState::Empty, .. }] => {
                line.clone()
            }
            several => several.iter().map(SettingLine::describe).collect::<Vec<_>>().join(", "),
        };
        FatalError { cause: format!("{} ({origin})", failure.cause), ..failure }
    }

    /// Refuses to start without volumes if a file sets them on a line that systemd ignores, because
    /// the node would serve an empty store.
    ///
    /// # Errors
    /// [`FatalError`] that names the line.
    pub fn check_volumes(&self, variables: &HashMap<String, String>) -> Result<(), FatalError> {
        let names = ["HOLDFAST_VOLUMES", "MINIO_VOLUMES"];
        if names.iter().any(|name| variables.contains_key(*name)) {
            return Ok(());
        }
        let found = names.iter().find_map(|name| self.place(name, None));
        found.map_or(Ok(()), |place| {
            Err(FatalError::new(
                format!("invalid settings: no volumes are set: {}", place.describe()),
                "remove `export` from that line, or list the drive directories after `holdfastd \
                 server`",
            ))
        })
    }

    fn place(&self, name: &str, in_force: Option<&String>) -> Option<SettingLine> {
        self.0.iter().find_map(|(path, lines)| {
            // Later lines win.
            let last = |exported| {
                lines.iter().rfind(|one| one.name == name && one.is_exported == exported)
            };
            let line = last(false).or(last(true))?;
            let state = match in_force {
                Some(value) if *value != line.value => return None,
                Some(value) if value.trim().is_empty() => SettingState::Empty,
                Some(_) => SettingState::InForce,
                None if line.is_exported => SettingState::PassedOver,
                None => return None,
            };
            let line = format!("{path} line {}", line.line);
            Some(SettingLine { name: name.to_owned(), line, state })
        })
    }
}

impl SettingLine {
    fn describe(&self) -> String {
        let Self { name, line, state } = self;
        match state {
            SettingState::InForce => format!("{name} is at {line}"),
            SettingState::Empty => format!("{name} is empty at {line}"),
            SettingState::PassedOver => {
                format!("{name} is at {line}, which systemd ignores because of `export`")
            }
        }
    }
}

/// Parses files in systemd's syntax, given the text and path of each.
fn of_units(
    files: impl Iterator<Item = (String, String)>,
) -> impl Iterator<Item = (String, Vec<Assignment>)> {
    files.map(|(text, path)| (path, env_file::of_systemd(&text)))
}

/// The text of Holdfast's settings file, if Holdfast's unit started this process.
#[must_use]
pub fn of_our_unit() -> Option<String> {
    standard_input().filter(|(_, path)| path == USUAL[0]).map(|(text, _)| text)
}

/// The words of a message that may be names of settings.
fn names_in(text: &str) -> Vec<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.len() >= NAME_BYTES_MIN).collect()
}

/// The text and path of the file on standard input. The unit passes its settings file this way,
/// because only root can open that file.
fn standard_input() -> Option<(String, String)> {
    let file = File::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    let found = file.metadata().ok()?;
    let path = fs::read_link("/proc/self/fd/0").ok()?;
    // If the file was replaced since it was opened, the link names a path that does not exist.
    if !found.is_file() || found.len() > BYTES_MAX || !path.exists() {
        return None;
    }
    let mut bytes = vec![0; usize::try_from(found.len()).ok()?];
    file.read_exact_at(&mut bytes, 0).ok()?;
    Some((String::from_utf8(bytes).ok()?, path.to_str()?.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIT: &str = include_str!("../../../packaging/systemd/holdfast.service");

    const HOLDFAST: &str = "\
# HOLDFAST_ROOT_PASSWORD=of a comment
HOLDFAST_VOLUMES=\"/mnt/d1 \\
/mnt/d2\"
HOLDFAST_ROOT_USER='admin'
HOLDFAST_ROOT_PASSWORD='sesame'
HOLDFAST_ROOT_PASSWORD=  sesame 7  \n
HOLDFAST_CLUSTER_SECRET=
HOLDFAST_MEMORY=1M # too little
PORT=9000
export HOLDFAST_DOMAIN=store.example
HOLDFAST_ADDRESS=:1
HOLDFAST_ADDRESS=:2
";

    const MINIO: &str = "MINIO_ROOT_USER=admin\nMINIO_VOLUMES='/d{1..4}'\nHOLDFAST_LOG=###\n";

    /// Returns the text that `locate` adds to the cause of `failure`. `elsewhere` maps a setting to
    /// the variable that decides it, or to an empty name if a flag does.
    fn origin(
        failure: FatalError,
        variables: &[(&str, &str)],
        elsewhere: &[(&str, &str)],
    ) -> String {
        let texts = [(HOLDFAST, USUAL[0]), (MINIO, USUAL[1])];
        let files = texts.map(|(text, path)| (text.to_owned(), path.to_owned()));
        let owned = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let variable_of = |name: &str| {
            let other = elsewhere.iter().find(|(ours, _)| *ours == name);
            Some(other.map_or(name, |(_, theirs)| theirs).to_owned()).filter(|it| !it.is_empty())
        };
        let files = SettingsFiles(of_units(files.into_iter()).collect());
        let located = files.locate(failure.clone(), &owned.collect(), variable_of);
        assert!(!located.to_string().contains("sesame"), "{located}");
        assert_eq!(located.cure, failure.cure);
        let more = located.cause.strip_prefix(&failure.cause).expect("the cause stays");
        more.to_owned()
    }

    /// Volumes that are set only on an `export` line, which systemd ignores, cause an error.
    #[test]
    fn exported_volumes_are_missed() {
        let files = |text: &str| {
            SettingsFiles(of_units([(text.to_owned(), USUAL[0].to_owned())].into_iter()).collect())
        };
        for name in ["HOLDFAST_VOLUMES", "MINIO_VOLUMES"] {
            let set = HashMap::from([(name.to_owned(), "/mnt/d1".to_owned())]);
            let exported = files(&format!("A=1\nexport {name}=/mnt/d1\n"));
            let origin = exported.check_volumes(&HashMap::new()).expect_err(name);
            assert!(origin.cause.contains("holdfast line 2, which systemd ignores"), "{origin}");
            assert_eq!(exported.check_volumes(&set), Ok(()));
            assert_eq!(files(&format!("{name}=/mnt/d1\n")).check_volumes(&HashMap::new()), Ok(()));
        }
    }

    /// An error names the line to fix, and no line whose value is not in effect. The files have
    /// comments, quotes, continued lines and repeated names.
    #[test]
    fn the_line_in_force_is_named() {
        let at = |line: u32| format!(" (/etc/default/holdfast line {line})");
        let none = String::new();
        let table = [
            ("HOLDFAST_ROOT_PASSWORD is short", "HOLDFAST_ROOT_PASSWORD", "sesame 7", at(6)),
            ("HOLDFAST_ROOT_PASSWORD is short", "HOLDFAST_ROOT_PASSWORD", "sesame", none.clone()),
            ("HOLDFAST_ROOT_PASSWORD is short", "HOLDFAST_ROOT_USER", "admin", none.clone()),
            ("HOLDFAST_VOLUMES: same folder", "HOLDFAST_VOLUMES", "/mnt/d1 /mnt/d2", at(2)),
            ("HOLDFAST_MEMORY is 1M", "HOLDFAST_MEMORY", "1M # too little", at(9)),
            ("HOLDFAST_MEMORY is 1M", "HOLDFAST_MEMORY", "1M", none.clone()),
            ("no HOLDFAST_CLUSTER_SECRET", "HOLDFAST_CLUSTER_SECRET", "", at(8)),
            ("write IP:PORT", "PORT", "9000", none.clone()),
            ("read HOLDFAST_ADDRESS", "HOLDFAST_ADDRESS", ":2", at(13)),
            ("read HOLDFAST_ADDRESS", "HOLDFAST_ADDRESS", ":1", none.clone()),
            (
                "invalid HOLDFAST_LOG=###",
                "HOLDFAST_LOG",
                "###",
                " (/etc/default/minio line 3)".into(),
            ),
            ("line /etc/default/minio line 3, HOLDFAST_LOG", "HOLDFAST_LOG", "###", none),
        ];
        for (cause, name, value, expected) in table {
            let failure = FatalError::new(cause, "mend it");
            assert_eq!(origin(failure, &[(name, value)], &[]), expected, "{cause} {value}");
        }
    }

    /// Lines are also found for settings that only the error's fix or its `settings` field names,
    /// including empty and exported ones.
    #[test]
    fn lines_are_found_by_the_cure_and_by_the_setting() {
        let variables = [("HOLDFAST_ROOT_USER", "admin"), ("HOLDFAST_CLUSTER_SECRET", "")];
        let both = FatalError::new("no keys", "set HOLDFAST_ROOT_USER, HOLDFAST_CLUSTER_SECRET");
        let expected = " (HOLDFAST_ROOT_USER is at /etc/default/holdfast line 4, HOLDFAST_CLUSTER_SECRET is empty at \
                        /etc/default/holdfast line 8)";
        assert_eq!(origin(both, &variables, &[]), expected);
        let exported = origin(FatalError::new("no domain", "set HOLDFAST_DOMAIN"), &[], &[]);
        assert!(exported.contains("line 11, which systemd ignores"), "{exported}");
        let address = || FatalError::new("in use", "choose another").in_setting("HOLDFAST_ADDRESS");
        let variables = [("HOLDFAST_ADDRESS", ":2")];
        assert_eq!(origin(address(), &variables, &[]), " (/etc/default/holdfast line 13)");
        assert_eq!(
            origin(address(), &variables, &[("HOLDFAST_ADDRESS", "")]),
            "",
            "a flag decides"
        );
    }

    /// A setting that was translated from MinIO's is found under MinIO's name.
    #[test]
    fn settings_of_minio_are_found_in_its_file() {
        let failure = FatalError::new("braces", "write dots").in_setting("HOLDFAST_VOLUMES");
        let variables = [("MINIO_VOLUMES", "/d{1..4}"), ("HOLDFAST_VOLUMES", "/d{1..4}")];
        let taken = [("HOLDFAST_VOLUMES", "MINIO_VOLUMES")];
        assert_eq!(origin(failure, &variables, &taken), " (/etc/default/minio line 2)");
    }

    /// The unit reads the files in `USUAL`, ours last so that it takes precedence. It also passes
    /// our file on standard input, because the node's user cannot open it.
    #[test]
    fn the_unit_has_its_settings_here() {
        let lines = |start: &str| UNIT.lines().filter_map(|it| it.strip_prefix(start)).collect();
        let files: Vec<&str> = lines("EnvironmentFile=");
        assert_eq!(files, [&format!("-{}", USUAL[1]), USUAL[0]], "MinIO's may be missing");
        let given: Vec<&str> = lines("StandardInput=file:");
        assert_eq!(given, [USUAL[0]]);
    }
}
