//! Translates MinIO's settings into Holdfast's, and explains those that have no effect here. In
//! this module, `ours` is a Holdfast setting and `theirs` is a MinIO setting. If both are set, ours
//! takes precedence.
//!
//! The names are translated before anything reads them, so every check of our settings also applies
//! to MinIO's. MinIO's default credentials (`minioadmin`) are used only if they are set explicitly.

mod flags;
mod keys;
pub mod unit_file;
mod unused;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io,
    path::Path,
};

use holdfast_notify::syntax::EnvironmentTargets;

pub(crate) use self::flags::remove_minio_flags;

use holdfast_node::failure::FatalError;

use self::{keys::KEYS, unused::meaning_of};
use crate::config::{
    console::missing_form,
    env_file::{self, Assignment},
    names::{EDIT_DISTANCE_MAX, edit_distance, is_service_link},
    openid::suffixes_of,
};

const PREFIX: &str = "MINIO_";

/// The directory of a container's secrets. MinIO's `_FILE` settings may name a file in it without a
/// path.
const SECRETS: &str = "/run/secrets";

/// MinIO's default certificates directory, relative to the home directory.
const HOME_CERTS: &str = ".minio/certs";

/// Settings that do not make [`Translated::is_used`] true, even if they were translated from
/// MinIO's variables.
const INCIDENTAL: [&str; 10] = [
    "CONSOLE_ADDRESS",
    "CONSOLE_URL",
    "DEFAULT_BUCKETS",
    "PUBLIC_URL",
    "OPENID_CLIENT_SECRET",
    "OPENID_SCOPES",
    "OPENID_CLAIM_USERINFO",
    "OPENID_DISPLAY_NAME",
    "CONSOLE_SESSION_DURATION",
    "KMS_KEY",
];

/// These two variables turn an identity provider off if they are set to a word that is not in `ON`.
const OPENID_ENABLE: &str = "MINIO_IDENTITY_OPENID_ENABLE";
const LDAP_ENABLE: &str = "MINIO_IDENTITY_LDAP_ENABLE";
const ON: [&str; 5] = ["on", "true", "1", "t", "enabled"];

/// The environment after MinIO's settings were translated.
#[derive(Debug, Default)]
pub struct Translated {
    /// All original variables, plus the Holdfast variables that were derived from MinIO's.
    pub variables: HashMap<String, String>,
    /// One line for each translated setting, without its value.
    pub log_lines: Vec<String>,
    /// Warnings, mostly about settings that have no effect here, one line each.
    pub notes: Vec<String>,
    /// Each translated setting without its prefix, and the MinIO variable or flag that it came
    /// from.
    sources: Vec<(String, String)>,
    /// The words of the command line that MinIO's variables may repeat.
    arguments: Vec<String>,
}

impl Translated {
    /// Translates the variables, and the `flags` that [`remove_minio_flags`] found on the command
    /// line. `is_open` returns whether this process takes a setting from the environment (it uses
    /// the setting, and no flag overrides it), and `read` returns the text of a file.
    ///
    /// # Errors
    /// [`FatalError`] when the file that `MINIO_CONFIG_ENV_FILE` names cannot be read.
    pub fn of(
        variables: HashMap<String, String>,
        flags: &[String],
        is_open: impl Fn(&str) -> bool,
        read: impl Fn(&str) -> io::Result<String>,
    ) -> Result<Self, FatalError> {
        let words = flags.iter().flat_map(|argument| argument.split_whitespace());
        let arguments = words.map(str::to_owned).collect();
        let mut all = Self { variables, arguments, ..Self::default() };
        all.read_settings_file(&read)?;
        let named = all.take_flags(flags.iter().map(String::as_str), "", flags, &is_open);
        let options = all.get("MINIO_OPTS").unwrap_or_default().to_owned();
        let also = all.take_flags(options.split_whitespace(), " in MINIO_OPTS", flags, &is_open);
        let has_openid = all.get(OPENID_ENABLE).is_none_or(is_on);
        let has_ldap = all.get(LDAP_ENABLE).is_none_or(is_on);
        for (ours, theirs) in equivalents().filter(|setting| !KEYS.contains(setting)) {
            if ours.starts_with("OPENID") && !has_openid || ours.starts_with("LDAP") && !has_ldap {
                continue;
            }
            // The parity is not translated. `config/parity.rs` reads both our variable and MinIO's,
            // and a conflict is an error, because a pool keeps its parity for life.
            if ours == "PARITY" && is_open(ours) {
                continue;
            }
            for name in theirs {
                let value = all.get(name).map(str::to_owned);
                value.into_iter().for_each(|value| all.take(ours, name, value, &is_open));
            }
        }
        if let Some(settings_dir) = named.or(also) {
            all.take_settings_dir(&settings_dir, &is_open);
        }
        all.take_blank_volumes(&is_open);
        all.take_keys(&is_open, |path| read(path).is_ok());
        // A service account's home can be a file, such as /dev/null.
        let missing = [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory];
        let is_missing = |path: &str| read(path).is_err_and(|it| missing.contains(&it.kind()));
        all.take_kms_key_file(is_missing);
        all.take_home_certs(&is_open, is_missing);
        all.disable_tls_without_certs(is_missing);
        let of_providers = all.take_named_providers();
        all.warn_of_unused(&of_providers);
        Ok(all)
    }

    /// Rewrites an error so that it names the settings as the user wrote them.
    #[must_use]
    pub fn in_their_words(&self, failure: FatalError) -> FatalError {
        let replaced = |text: String, (ours, theirs): &(String, String)| {
            text.replace(&format!("HOLDFAST_{ours}"), theirs)
        };
        FatalError { cause: self.sources.iter().fold(failure.cause, replaced), ..failure }
    }

    /// The variable that one of our settings came from.
    #[must_use]
    pub fn variable_of<'a>(&'a self, setting: &'a str) -> &'a str {
        let source = |(ours, _): &&(String, String)| {
            setting.strip_prefix("HOLDFAST_") == Some(ours.as_str())
        };
        // For a source such as `--address in MINIO_OPTS`, the variable is the last word.
        let theirs =
            self.sources.iter().find(source).and_then(|(_, theirs)| theirs.rsplit(' ').next());
        theirs.unwrap_or(setting)
    }

    /// The value of a variable after the translation.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str).filter(|text| !text.trim().is_empty())
    }

    /// Whether one of our settings is given, directly or in a file.
    fn has(&self, ours: &str) -> bool {
        ["", "_FILE"].iter().any(|form| self.get(&format!("HOLDFAST_{ours}{form}")).is_some())
    }

    /// Uses `value` for our setting unless the command line or another variable already sets it.
    /// `theirs` names the value's source in messages.
    fn take(&mut self, ours: &str, theirs: &str, value: String, is_open: impl Fn(&str) -> bool) {
        let setting = format!("HOLDFAST_{ours}");
        // MinIO's unit runs `minio server $MINIO_OPTS $MINIO_VOLUMES`. A value that is also on the
        // command line takes effect there, and needs no warning.
        let is_argument = |word: &str| self.arguments.iter().any(|argument| argument == word);
        if !is_open(ours) && value.split_whitespace().all(is_argument) {
            return;
        }
        // An invalid value is not fatal, because earlier releases start with any value in these
        // MinIO variables, and an upgrade must not stop such a node.
        if let Some(form) = missing_form(ours, &value) {
            self.notes.push(format!("{theirs}: no effect, because it is not {form}"));
        } else if is_open(ours) && !self.has(ours) {
            self.log_lines.push(format!("{theirs} is used as {setting}"));
            self.variables.insert(setting, value);
            self.sources.push((ours.to_owned(), theirs.to_owned()));
        } else if !value.trim().is_empty() && self.get(&setting) != Some(&value) {
            let by = if is_open(ours) { self.variable_of(&setting) } else { "the command line" };
            self.notes.push(format!("{theirs}: no effect, because {by} takes precedence"));
        }
    }

    /// Translates the settings of OpenID providers with a suffix, and returns their MinIO names.
    fn take_named_providers(&mut self) -> Vec<String> {
        let required = ["MINIO_IDENTITY_OPENID_CONFIG_URL", "MINIO_IDENTITY_OPENID_CLIENT_ID"];
        let mut names = Vec::new();
        for suffix in suffixes_of(&self.variables, required).iter().filter(|it| !it.is_empty()) {
            let enable = format!("{OPENID_ENABLE}{suffix}");
            let is_enabled = self.get(&enable).is_none_or(is_on);
            names.push(enable);
            for (ours, theirs) in equivalents().filter(|(ours, _)| ours.starts_with("OPENID")) {
                let name = format!("{}{suffix}", theirs[0]);
                if let Some(value) = self.get(&name).filter(|_| is_enabled).map(str::to_owned) {
                    self.take(&format!("{ours}{suffix}"), &name, value, |_| true);
                }
                names.push(name);
            }
        }
        names
    }

    /// Translates an empty `MINIO_VOLUMES`, such as an unset `${DISKS}`, so that it is refused like
    /// an empty `HOLDFAST_VOLUMES`. The node would otherwise serve an empty store instead of the
    /// data.
    fn take_blank_volumes(&mut self, is_open: &impl Fn(&str) -> bool) {
        let theirs = "MINIO_VOLUMES";
        if self.variables.contains_key(theirs) && self.get(theirs).is_none() {
            self.take("VOLUMES", theirs, String::new(), is_open);
        }
    }

    /// Reads the file that `MINIO_CONFIG_ENV_FILE` names. Its variables override the environment.
    fn read_settings_file(
        &mut self,
        read: impl Fn(&str) -> io::Result<String>,
    ) -> Result<(), FatalError> {
        let Some(path) = self.get("MINIO_CONFIG_ENV_FILE").map(secret_path) else { return Ok(()) };
        let text = read(&path).map_err(|error| {
            FatalError::new(
                format!("cannot read MINIO_CONFIG_ENV_FILE: {path}: {error}"),
                "use a file that this user can read, or unset the variable",
            )
        })?;
        for Assignment { line, name, value, .. } in env_file::of_minio(&text) {
            if value.contains(" #") {
                self.notes.push(format!(
                    "{path} line {line}: the text after # is part of {name}, as in MinIO"
                ));
            }
            self.variables.insert(name, value);
        }
        self.log_lines.push(format!("settings are read from {path}"));
        Ok(())
    }

    /// Translates the path of MinIO's root key. MinIO's container image sets the path to
    /// `kms_master_key` even if there is no such file.
    fn take_kms_key_file(&mut self, is_missing: impl Fn(&str) -> bool) {
        let theirs = "MINIO_KMS_SECRET_KEY_FILE";
        let Some(name) = self.get(theirs) else { return };
        let path = secret_path(name);
        if self.has("KMS_KEY") || (name == "kms_master_key" && is_missing(&path)) {
            return;
        }
        self.variables.insert("HOLDFAST_KMS_KEY_FILE".to_owned(), path);
        self.log_lines.push(format!("{theirs} is used as HOLDFAST_KMS_KEY_FILE"));
        self.sources.push(("KMS_KEY".to_owned(), "MINIO_KMS_SECRET_KEY".to_owned()));
    }

    /// Uses MinIO's default certificates directory if MinIO's settings are in use. MinIO creates
    /// that directory even without TLS, so only its CAs are used if it has no certificate or key.
    fn take_home_certs(
        &mut self,
        is_open: &impl Fn(&str) -> bool,
        is_missing: impl Fn(&str) -> bool,
    ) {
        let Some(home) = self.get("HOME").filter(|_| self.is_used()) else { return };
        let directory = Path::new(home).join(HOME_CERTS);
        if !is_open("CERTS_DIR") || self.has("CERTS_DIR") {
            return;
        }
        if is_empty(&directory, is_missing) {
            self.trust_cas(&directory);
        } else {
            let directory = directory.display().to_string();
            self.take("CERTS_DIR", &directory.clone(), directory, is_open);
        }
    }

    /// Turns TLS off if a MinIO setting names a directory without certificates. MinIO does the
    /// same, so its configurations often name the directory even if they do not use TLS.
    fn disable_tls_without_certs(&mut self, is_missing: impl Fn(&str) -> bool) {
        let theirs = self.sources.iter().find(|(ours, _)| *ours == "CERTS_DIR");
        let directory = self.get("HOLDFAST_CERTS_DIR").map(str::to_owned);
        if let (Some((_, theirs)), Some(directory)) = (theirs, directory)
            && is_empty(Path::new(&directory), is_missing)
        {
            self.notes.push(without_tls(theirs, Path::new(&directory)));
            self.variables.remove("HOLDFAST_CERTS_DIR");
            self.trust_cas(Path::new(&directory));
        }
    }

    /// Trusts `CAs/` of a certificates directory that has no server certificate, as MinIO does.
    pub fn trust_cas(&mut self, certs: &Path) {
        let dirs = self.variables.entry("SSL_CERT_DIR".to_owned()).or_default();
        *dirs = format!("{}:{dirs}", certs.join("CAs").display());
    }

    /// Whether MinIO's settings are in use, which means that a setting not listed in `INCIDENTAL`
    /// was translated.
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.sources.iter().any(|(ours, _)| !INCIDENTAL.contains(&ours.as_str()))
    }

    /// Warns of the MinIO variables that have no effect, with one line for each reason.
    fn warn_of_unused(&mut self, of_providers: &[String]) {
        let known: Vec<&str> = equivalents().flat_map(|(_, theirs)| theirs).copied().collect();
        let of_targets = EnvironmentTargets::read(&self.variables).used;
        let is_known = |name: &str| {
            ["MINIO_OPTS", "MINIO_CONFIG_ENV_FILE", OPENID_ENABLE, LDAP_ENABLE].contains(&name)
                || ["MINIO_BROWSER", "MINIO_BROWSER_REDIRECT"].contains(&name)
                || name == "MINIO_KMS_AUTO_ENCRYPTION"
                || of_targets.iter().chain(of_providers).any(|used| used == name)
                || known.contains(&name.strip_suffix("_FILE").unwrap_or(name))
        };
        let has_value =
            |name: &str| self.get(name).is_some_and(|value| !is_service_link(name, value));
        let mut by_meaning: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for name in self.variables.keys().filter(|name| !is_known(name) && has_value(name)) {
            if let Some(plain) = name.strip_prefix(PREFIX) {
                by_meaning.entry(meaning_of(plain)).or_default().insert(name);
            }
        }
        let line = |(meaning, names): (&str, BTreeSet<&str>)| {
            let names: Vec<&str> = names.into_iter().collect();
            format!("{}: no effect, because {meaning}", names.join(", "))
        };
        let lines: Vec<String> = by_meaning.into_iter().map(line).collect();
        self.notes.extend(lines);
    }
}

/// Our settings that MinIO has too, without the prefix, each with MinIO's names.
fn equivalents() -> impl Iterator<Item = (&'static str, &'static [&'static str])> + Clone {
    let shared = holdfast_settings::all().filter(|setting| !setting.minio_names.is_empty());
    shared.filter_map(|setting| Some((setting.short_name()?, setting.minio_names)))
}

fn is_on(word: &str) -> bool {
    ON.iter().any(|on| word.eq_ignore_ascii_case(on))
}

/// Returns the MinIO variable that a misspelt name probably means, and our equivalent. A known name
/// followed by `_` and more text is a different setting, not a misspelling.
pub(super) fn meant_by(name: &str) -> Option<(&'static str, &'static str)> {
    let upper = name.to_ascii_uppercase();
    let mut known = equivalents().flat_map(|(ours, all)| all.iter().map(move |it| (*it, ours)));
    let is_own = |known: &str| {
        let rest = name.strip_prefix(known);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('_'))
    };
    let is_slip = |known: &str| edit_distance(&upper, known) <= EDIT_DISTANCE_MAX;
    if known.clone().any(|(known, _)| is_own(known)) {
        return None;
    }
    known.find(|(known, _)| is_slip(known))
}

/// Whether a directory has neither a certificate nor a key. Having only one of them is a mistake
/// that must not turn TLS off.
pub fn is_empty(certs: &Path, is_missing: impl Fn(&str) -> bool) -> bool {
    ["public.crt", "private.key"].iter().all(|name| is_missing(&certs.join(name).to_string_lossy()))
}

/// The warning for a directory without certificates, which the setting `theirs` names.
#[must_use]
pub fn without_tls(theirs: &str, certs: &Path) -> String {
    format!(
        "{theirs}: only CAs/ is used, because {} has no certificates; S3 is served without TLS",
        certs.display()
    )
}

/// Resolves the value of a MinIO `_FILE` setting. A bare name refers to a file in [`SECRETS`].
pub(super) fn secret_path(text: &str) -> String {
    if text.contains('/') { text.to_owned() } else { format!("{SECRETS}/{text}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [(&str, &str); 6] = [
        ("/certs/public.crt", ""),
        ("/run/secrets/root", "from a secret"),
        ("/etc/default/minio", "export MINIO_ROOT_USER='file'\nMINIO_ROOT_PASSWORD=\"a#b c\"\n"),
        (
            "/run/secrets/config.env",
            "# none\nMINIO_VOLUMES=/a /b\nMINIO_ROOT_PASSWORD=pa$$word$1\nMINIO_ROOT_USER=me # root\n",
        ),
        ("/home/op/.minio/certs/public.crt", ""),
        ("/home/op/.minio/certs/private.key", ""),
    ];

    fn translate(variables: &[(&str, &str)]) -> Result<Translated, FatalError> {
        let owned = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let read = |path: &str| {
            let found = FILES.iter().find(|(name, _)| *name == path);
            found.map(|(_, text)| (*text).to_owned()).ok_or(io::ErrorKind::NotFound.into())
        };
        Translated::of(owned.collect(), &[], |setting| setting != "DOMAIN", read)
    }

    fn taken(variables: &[(&str, &str)], ours: &str) -> Option<String> {
        let found = translate(variables).expect(ours);
        found.get(&format!("HOLDFAST_{ours}")).map(str::to_owned)
    }

    /// Each MinIO setting with an equivalent is used unless ours is set, and is logged without its
    /// value.
    #[test]
    fn settings_with_a_twin_are_taken() {
        let twins = [
            ("MINIO_VOLUMES", "VOLUMES"),
            ("MINIO_ADDRESS", "ADDRESS"),
            ("MINIO_ROOT_USER", "ROOT_USER"),
            ("MINIO_ACCESS_KEY", "ROOT_USER"),
            ("MINIO_ROOT_PASSWORD", "ROOT_PASSWORD"),
            ("MINIO_SECRET_KEY", "ROOT_PASSWORD"),
            ("MINIO_KMS_SECRET_KEY", "KMS_KEY"),
            ("MINIO_SITE_REGION", "REGION"),
            ("MINIO_REGION_NAME", "REGION"),
            ("MINIO_REGION", "REGION"),
            ("MINIO_IDENTITY_OPENID_CONFIG_URL", "OPENID_CONFIG_URL"),
            ("MINIO_IDENTITY_OPENID_CLIENT_ID", "OPENID_CLIENT_ID"),
            ("MINIO_IDENTITY_OPENID_CLAIM_NAME", "OPENID_CLAIM_NAME"),
            ("MINIO_IDENTITY_OPENID_ROLE_POLICY", "OPENID_ROLE_POLICY"),
        ];
        for (theirs, ours) in twins {
            let found = translate(&[(theirs, "sesame")]).expect(theirs);
            assert_eq!(found.get(&format!("HOLDFAST_{ours}")), Some("sesame"), "{theirs}");
            assert_eq!(found.log_lines, [format!("{theirs} is used as HOLDFAST_{ours}")]);
            let name = format!("HOLDFAST_{ours}");
            let own = [(theirs, "sesame"), (name.as_str(), "own")];
            assert_eq!(taken(&own, ours).as_deref(), Some("own"));
            assert_eq!(translate(&own).expect("ours").log_lines, [""; 0]);
        }
        assert_eq!(taken(&[("MINIO_DOMAIN", "a.example")], "DOMAIN"), None, "a flag decides it");
        for (word, is_on) in [("on", true), ("TRUE", true), ("off", false), ("0", false)] {
            let provider = [("MINIO_IDENTITY_OPENID_CLIENT_ID", "store"), (OPENID_ENABLE, word)];
            assert_eq!(taken(&provider, "OPENID_CLIENT_ID").is_some(), is_on, "{word}");
        }
        let blank = translate(&[("MINIO_VOLUMES", " ")]).expect("refused later, as ours is");
        assert_eq!(blank.variables.get("HOLDFAST_VOLUMES").map(String::as_str), Some(""));
        let half = [("MINIO_ROOT_PASSWORD", "theirs"), ("HOLDFAST_ROOT_USER", "ours")];
        assert_eq!(taken(&half, "ROOT_PASSWORD"), None, "keys are a pair");
        assert_eq!(translate(&[]).expect("nothing").variables.len(), 0, "and never minioadmin");
    }

    /// Secrets are found by path or by name. A `_FILE` variable that names a missing file, as in
    /// MinIO's image, does not hide a value that is set directly.
    #[test]
    fn secrets_by_path_and_by_name() {
        for name in ["root", "/run/secrets/root"] {
            let found = taken(&[("MINIO_ROOT_PASSWORD_FILE", name)], "ROOT_PASSWORD_FILE");
            assert_eq!(found.as_deref(), Some("/run/secrets/root"));
        }
        let image = [("MINIO_ROOT_USER_FILE", "access_key"), ("MINIO_ROOT_USER", "admin")];
        assert_eq!(taken(&image, "ROOT_USER").as_deref(), Some("admin"));
        assert_eq!(taken(&image, "ROOT_USER_FILE"), None);
        let kms_file = |name| taken(&[("MINIO_KMS_SECRET_KEY_FILE", name)], "KMS_KEY_FILE");
        assert_eq!(kms_file("kms_master_key"), None);
        assert_eq!(kms_file("missing").as_deref(), Some("/run/secrets/missing"));
        let lost = taken(&image[..1], "ROOT_USER_FILE");
        assert_eq!(
            lost.as_deref(),
            Some("/run/secrets/access_key"),
            "the node says that it is missing"
        );
    }

    /// A settings file overrides the environment, and is parsed as MinIO parses it.
    #[test]
    fn a_file_of_settings() {
        let file = ("MINIO_CONFIG_ENV_FILE", "/etc/default/minio");
        let both = [file, ("MINIO_ROOT_USER", "environment")];
        assert_eq!(taken(&both, "ROOT_USER").as_deref(), Some("file"));
        assert_eq!(taken(&both, "ROOT_PASSWORD").as_deref(), Some("a#b c"));
        let named = [("MINIO_CONFIG_ENV_FILE", "config.env")];
        assert_eq!(taken(&named, "VOLUMES").as_deref(), Some("/a /b"));
        assert_eq!(taken(&named, "ROOT_PASSWORD").as_deref(), Some("pa$$word$1"));
        let notes = translate(&named).expect("read").notes;
        assert_eq!(notes.len(), 1, "{notes:?}");
        assert!(notes[0].contains("line 4") && notes[0].contains("MINIO_ROOT_USER"), "{notes:?}");
        assert!(translate(&[("MINIO_CONFIG_ENV_FILE", "/none")]).is_err());
    }

    /// The flags in `MINIO_OPTS` are used even if they are not on the command line. MinIO's default
    /// certificates directory is used only if MinIO's settings are in use and no setting names
    /// another directory.
    #[test]
    fn flags_and_certificates() {
        let options =
            ("MINIO_OPTS", "--console-address :9001 --address=\":9002\" -S /certs --quiet");
        let found = translate(&[options, ("MINIO_ADDRESS", ":1")]).expect("flags");
        assert_eq!(found.get("HOLDFAST_ADDRESS"), Some(":9002"));
        assert_eq!(found.get("HOLDFAST_CERTS_DIR"), Some("/certs"));
        let notes = found.notes.join("\n");
        assert!(notes.contains("--quiet"), "{notes}");
        assert_eq!(found.get("HOLDFAST_CONSOLE_ADDRESS"), Some(":9001"));
        let (home, volumes) = (("HOME", "/home/op"), ("MINIO_VOLUMES", "/d"));
        let certs = |more: &[(&str, &str)]| taken(&[&[home], more].concat(), "CERTS_DIR");
        assert_eq!(certs(&[volumes]).as_deref(), Some("/home/op/.minio/certs"));
        assert_eq!(certs(&[volumes, ("HOLDFAST_CERTS_DIR", "/own")]).as_deref(), Some("/own"));
        assert_eq!(certs(&[("HOLDFAST_VOLUMES", "/d")]), None);
        let found = translate(&[("MINIO_OPTS", "-S /none"), ("HOME", "/home/op")]).expect("empty");
        assert_eq!(found.get("HOLDFAST_CERTS_DIR"), None);
        assert!(
            found.notes[0].contains("-S in MINIO_OPTS") && found.notes[0].contains("without TLS")
        );
    }

    /// Settings without an effect cause one warning for each reason. The variables that Kubernetes
    /// sets for a service called `minio` cause none.
    #[test]
    fn the_rest_is_told() {
        let found = translate(&[
            ("MINIO_BROWSER", "off"),
            ("MINIO_BROWSER_LOGIN_ANIMATION", "off"),
            ("MINIO_BROWSER_HSTS_SECONDS", "60"),
            ("MINIO_STORAGE_CLASS_RRS", "EC:1"),
            ("MINIO_NOTIFY_WEBHOOK_ENABLE_PRIMARY", "on"),
            ("MINIO_NOTIFY_REDIS_ENABLE_PRIMARY", "on"),
            ("MINIO_COLOUR", "red"),
            ("MINIO_API_CORS_ALLOW_ORIGIN", "*"),
            ("MINIO_API_REQUESTS_MAX", "100"),
            ("MINIO_SERVICE_HOST", "10.0.0.1"),
            ("MINIO_PORT_9000_TCP_ADDR", "10.0.0.1"),
        ]);
        let notes = found.expect("told").notes;
        assert_eq!(notes.len(), 5, "{notes:#?}");
        let has = |text: &str| notes.iter().any(|note| note.contains(text));
        assert!(has("MINIO_BROWSER_HSTS_SECONDS, MINIO_BROWSER_LOGIN_ANIMATION: no effect"));
        assert!(
            has("MINIO_COLOUR: no effect") && has("REDIS_ENABLE_PRIMARY: no") && !has("WEBHOOK"),
            "{notes:#?}"
        );
        assert!(has("REQUESTS_MAX: no effect, because HOLDFAST_REQUESTS limits"), "{notes:#?}");
    }

    #[test]
    fn unusable_console_urls_of_minio_only_cause_a_warning() {
        for (theirs, ours, unusable) in [
            ("MINIO_SERVER_URL", "PUBLIC_URL", "https://example.com/s3"),
            ("MINIO_BROWSER_REDIRECT_URL", "CONSOLE_URL", "example.com"),
        ] {
            assert_eq!(taken(&[(theirs, unusable)], ours), None);
            let notes = translate(&[(theirs, unusable)]).expect(theirs).notes.join("\n");
            assert!(notes.starts_with(&format!("{theirs}: no effect, because it is not an http")));
            let usable = "https://example.com";
            assert_eq!(taken(&[(theirs, usable)], ours).as_deref(), Some(usable));
        }
    }

    /// An error about a translated setting names the MinIO variable that the user wrote.
    #[test]
    fn failures_name_the_setting_that_was_written() {
        let found = translate(&[("MINIO_SECRET_KEY", "short")]).expect("taken");
        let failure = FatalError::new("HOLDFAST_ROOT_PASSWORD is shorter than 8", "choose another");
        assert_eq!(found.in_their_words(failure).cause, "MINIO_SECRET_KEY is shorter than 8");
    }

    /// A MinIO setting that ours overrides causes a warning if their values differ. If one root key
    /// is missing, the error uses MinIO's names for both keys.
    #[test]
    fn what_is_overruled_is_told() {
        let found = translate(&[
            ("HOLDFAST_ROOT_USER", "admin"),
            ("HOLDFAST_ROOT_PASSWORD", "12345678"),
            ("MINIO_ROOT_USER", "admin"),
            ("MINIO_ROOT_PASSWORD", "another one"),
            ("HOLDFAST_REGION", "eu"),
            ("MINIO_SITE_REGION", "eu"),
            ("MINIO_REGION", "us"),
        ]);
        let expected = [
            "MINIO_REGION: no effect, because HOLDFAST_REGION takes precedence",
            "MINIO_ROOT_PASSWORD: no effect, because the root credentials come from \
             HOLDFAST_ROOT_USER",
        ];
        assert_eq!(found.expect("read").notes, expected);
        let half = translate(&[("MINIO_ACCESS_KEY", "admin")]).expect("read");
        let failure = FatalError::new("HOLDFAST_ROOT_USER without HOLDFAST_ROOT_PASSWORD", "");
        let log_lines = half.in_their_words(failure).cause;
        assert_eq!(log_lines, "MINIO_ACCESS_KEY without MINIO_SECRET_KEY");
    }
}
