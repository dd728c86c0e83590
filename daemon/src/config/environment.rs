//! Checks and corrects the environment variables. This module finds misspelt names, reads secrets
//! from files, and handles quotes, comments and carriage returns that a settings file left in
//! values. It does no I/O itself: the caller passes a function that reads files.
//!
//! An ignored setting can be dangerous. For example, a node without its volumes serves an empty
//! store. An unknown name is therefore refused if it is close to a setting that is not set, and the
//! error suggests that setting. Other unknown names cause a warning.

use std::{collections::HashMap, io, sync::LazyLock};

use holdfast_node::failure::FatalError;
use holdfast_settings::{PREFIX, Setting};

use super::{
    minio,
    names::{EDIT_DISTANCE_MAX, edit_distance, is_service_link},
    openid,
};

/// The settings of the daemon and of adminctl, without the prefix. They are sorted, so that the
/// correction of a misspelt name does not depend on the order of the help.
static KNOWN: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let mut names: Vec<_> = holdfast_settings::all().filter_map(Setting::short_name).collect();
    names.sort_unstable();
    names
});

/// Other names that people use, and the settings that they mean.
const SETTING_SYNONYMS: [(&str, &str); 15] = [
    ("ACCESS_KEY", "ROOT_USER"),
    ("AUDIT_LOG", "AUDIT_FILE"),
    ("DATA", "VOLUMES"),
    ("DATA_DIR", "VOLUMES"),
    ("DIR", "VOLUMES"),
    ("DISK", "VOLUMES"),
    ("DISKS", "VOLUMES"),
    ("DRIVE", "VOLUMES"),
    ("DRIVES", "VOLUMES"),
    ("LISTEN", "ADDRESS"),
    ("LOG_LEVEL", "LOG"),
    ("PATHS", "VOLUMES"),
    ("SECRET_KEY", "ROOT_PASSWORD"),
    ("VOL", "VOLUMES"),
    ("VOLS", "VOLUMES"),
];

/// The suffix of settings that name a file with the value.
const IN_FILE: &str = "_FILE";

/// The settings whose value may be given in a file.
static SECRETS: LazyLock<Vec<&str>> =
    LazyLock::new(|| holdfast_settings::secrets().filter_map(Setting::short_name).collect());

/// The checked variables, and warnings about them.
#[derive(Debug, Default)]
pub struct Environment {
    /// Every variable by name, including the secrets that were read from files.
    pub settings: HashMap<String, String>,
    /// Warnings that do not prevent the start, one line each. They contain no secrets.
    pub notes: Vec<String>,
    /// The names that begin with `HOLDFAST_` but are not known settings.
    unknown_names: Vec<String>,
}

impl Environment {
    /// Checks the variables. `is_open` returns whether this process takes a setting from the
    /// environment (it uses the setting, and no flag overrides it), and `read` returns the text of
    /// a file.
    ///
    /// # Errors
    /// [`FatalError`] for a name that is probably misspelt, a secret's file that cannot be used, or
    /// a value that ends with a carriage return.
    pub fn settle(
        variables: HashMap<String, String>,
        is_open: impl Fn(&str) -> bool,
        read: impl Fn(&str) -> io::Result<String>,
    ) -> Result<Self, FatalError> {
        let mut settled =
            Self { settings: variables, notes: Vec::new(), unknown_names: Vec::new() };
        let mut names: Vec<String> = settled.settings.keys().cloned().collect();
        names.sort_unstable();
        let of_providers = settled.settle_named_providers(&read)?;
        for name in names.iter().filter(|name| !of_providers.contains(name)) {
            settled.check_name(name, &is_open)?;
        }
        for secret in SECRETS.iter() {
            settled.check_value(&format!("{secret}{IN_FILE}"))?;
            settled.read_file(&format!("{PREFIX}{secret}"), &read)?;
        }
        for known in KNOWN.iter() {
            settled.check_value(known)?;
        }
        settled.note_known_password();
        Ok(settled)
    }

    /// The value of a setting, unless it is unset or empty.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str).filter(|text| !text.is_empty())
    }

    /// Refuses to create a store in the working directory if the settings suggest that other
    /// volumes were meant.
    ///
    /// # Errors
    /// [`FatalError`] that names the setting.
    pub fn check_new_store(&self) -> Result<(), FatalError> {
        let no_volumes = "invalid settings: no volumes are set";
        let is_blank = |c: char| c.is_whitespace() || ['"', '\''].contains(&c);
        if let Some(volumes) = self.settings.get("HOLDFAST_VOLUMES") {
            if !volumes.trim_matches(is_blank).is_empty() {
                return Ok(());
            }
            let cause = format!("{no_volumes}: HOLDFAST_VOLUMES is empty");
            return Err(FatalError::new(cause, "set it to the drive directories, or unset it"));
        }
        if self.get("HOLDFAST_NODES").is_some() {
            let cause = format!("{no_volumes}; HOLDFAST_NODES is set, but only gateways use it");
            return Err(FatalError::new(
                cause,
                "start `holdfastd gateway`, or set HOLDFAST_VOLUMES",
            ));
        }
        if self.get("HOLDFAST_UPSTREAM").is_some() {
            let cause = format!("{no_volumes}; HOLDFAST_UPSTREAM is set, but only caches use it");
            return Err(FatalError::new(cause, "start `holdfastd cache`, or set HOLDFAST_VOLUMES"));
        }
        if let Some(name) = self.unknown_names.first() {
            return Err(FatalError::new(
                format!("{no_volumes}; {name} is set, but it is not a known setting"),
                format!("rename it to HOLDFAST_VOLUMES if that is what you meant, or unset {name}"),
            ));
        }
        // `Config::read` refuses `MINIO_ENDPOINTS` later, with a message that shows the value.
        if self.get("MINIO_ENDPOINTS").is_some() {
            return Ok(());
        }
        let is_theirs = |name: &&String| {
            let value = self.get(name).unwrap_or_default().trim();
            name.starts_with("MINIO_") && !value.is_empty() && !is_service_link(name, value)
        };
        // A configuration for MinIO always names its directories. If MinIO's variables are set but
        // name no directories, the directories were left out by mistake.
        self.settings.keys().filter(is_theirs).min().map_or(Ok(()), |name| {
            Err(FatalError::new(
                format!("{no_volumes}; {name} is set, which requires explicit drive directories"),
                "list the drive directories in MINIO_VOLUMES or after `server`; to use \
                 ./holdfast-data instead, unset the MinIO variables",
            ))
        })
    }

    /// Checks the settings of OpenID providers that have a suffix, and returns their names.
    fn settle_named_providers(
        &mut self,
        read: &impl Fn(&str) -> io::Result<String>,
    ) -> Result<Vec<String>, FatalError> {
        let mut names = Vec::new();
        for suffix in openid::suffixes(&self.settings).iter().filter(|it| !it.is_empty()) {
            let known = KNOWN.iter().filter(|known| known.starts_with("OPENID_"));
            let secret_file = format!("OPENID_CLIENT_SECRET{suffix}{IN_FILE}");
            for setting in known.map(|known| format!("{known}{suffix}")).chain([secret_file]) {
                self.check_value(&setting)?;
                names.push(format!("{PREFIX}{setting}"));
            }
            self.read_file(&format!("{}{suffix}", openid::CLIENT_SECRET), read)?;
        }
        Ok(names)
    }

    fn check_name(&mut self, name: &str, is_open: impl Fn(&str) -> bool) -> Result<(), FatalError> {
        let plain = name.trim();
        if let Some(exported) = plain.strip_prefix("export ").filter(|it| it.starts_with(PREFIX)) {
            return Err(FatalError::new(
                format!("invalid settings: `export` is part of the name of {exported}"),
                "write NAME=value; only a shell understands `export`",
            ));
        }
        let upper = plain.to_ascii_uppercase();
        let Some(rest) = upper.strip_prefix(PREFIX) else {
            return self.check_prefix(name, &upper, is_open);
        };
        let base = rest.strip_suffix(IN_FILE).filter(|base| SECRETS.contains(base));
        if name == upper && (KNOWN.contains(&rest) || base.is_some()) {
            return Ok(());
        }
        let value = self.settings.get(name).map(String::as_str).unwrap_or_default();
        if value.is_empty() || is_service_link(&upper, value) {
            return Ok(());
        }
        let is_secret = |setting| meant(setting).is_some_and(|known| SECRETS.contains(&known));
        let (setting, in_file) = match rest.rsplit_once('_') {
            Some((setting, end)) if edit_distance(end, "FILE") <= 1 && is_secret(setting) => {
                (setting, IN_FILE)
            }
            _ => (rest, ""),
        };
        if let Some(known) = meant(setting).filter(|known| is_open(known) && self.lacks(known)) {
            return Err(misspelt(name, &format!("{PREFIX}{known}{in_file}")));
        }
        self.unknown_names.push(name.to_owned());
        self.notes.push(format!("{name} is set, but it is not a known setting"));
        Ok(())
    }

    /// Refuses a name with a misspelt prefix, such as `HOLFAST_VOLUMES` or `HOLDFASTVOLUMES`, and a
    /// misspelt MinIO name, such as `MINIO_VOLUME`.
    fn check_prefix(
        &self,
        name: &str,
        upper: &str,
        is_open: impl Fn(&str) -> bool,
    ) -> Result<(), FatalError> {
        let Some(value) = self.get(name) else { return Ok(()) };
        let theirs = minio::meant_by(name).filter(|(_, ours)| is_open(ours) && self.lacks(ours));
        if let Some((right, _)) = theirs.filter(|_| !is_service_link(name, value)) {
            return Err(misspelt(name, right));
        }
        let in_files = SECRETS.iter().copied().map(|known| (known, IN_FILE));
        let mut all = KNOWN.iter().copied().map(|known| (known, "")).chain(in_files);
        let found = all.find(|(known, in_file)| {
            let whole = format!("{PREFIX}{known}{in_file}");
            let slips = edit_distance(upper, &whole);
            slips <= EDIT_DISTANCE_MAX && is_open(known) && self.lacks(known)
        });
        let refuse = |(known, in_file)| Err(misspelt(name, &format!("{PREFIX}{known}{in_file}")));
        found.map_or(Ok(()), refuse)
    }

    /// Whether a setting is given neither directly nor in a file.
    fn lacks(&self, known: &str) -> bool {
        let is_set = |form: &str| self.get(&format!("{PREFIX}{known}{form}")).is_some();
        !(is_set("") || SECRETS.contains(&known) && is_set(IN_FILE))
    }

    /// Takes a secret from the file that its `_FILE` form names.
    fn read_file(
        &mut self,
        name: &str,
        read: &impl Fn(&str) -> io::Result<String>,
    ) -> Result<(), FatalError> {
        let in_file = format!("{name}{IN_FILE}");
        let Some(path) = self.get(&in_file) else { return Ok(()) };
        if self.get(name).is_some() {
            return Err(FatalError::new(
                format!("invalid settings: {name} and {in_file} are both set"),
                "unset one of them",
            ));
        }
        let text = read(path).map_err(|error| {
            FatalError::new(
                format!("cannot read {in_file}: {path}: {error}"),
                "use a file that this user can read and that contains only the value",
            )
        })?;
        // Editors add a byte order mark and line endings, which are not part of the secret.
        let text = text.trim_start_matches('\u{feff}').trim_end_matches(['\n', '\r']).to_owned();
        if text.is_empty() || text.contains('\n') || text.starts_with(PREFIX) {
            return Err(FatalError::new(
                format!("invalid {in_file}: {path} is empty or contains more than the secret"),
                "put only the secret in the file, on one line",
            ));
        }
        // Trimming would silently change a secret that is in use. An old secret has to be given as
        // it was, and spaces around a KMS key or a Vault secret ID mean nothing.
        if text.trim() != text && !name.ends_with("_OLD") && !name.starts_with("HOLDFAST_KMS_") {
            return Err(FatalError::new(
                format!("invalid {in_file}: the secret in {path} begins or ends with a space"),
                format!(
                    "remove the space; if the secret is in use with it, set {name} to the quoted \
                     value instead"
                ),
            ));
        }
        self.settings.insert(name.to_owned(), text);
        Ok(())
    }

    /// Handles carriage returns, quotes and comments that a settings file left in a value.
    fn check_value(&mut self, known: &str) -> Result<(), FatalError> {
        let name = format!("{PREFIX}{known}");
        let Some(value) = self.get(&name) else { return Ok(()) };
        if value.ends_with('\r') {
            return Err(FatalError::new(
                format!("invalid settings: {name} ends with a carriage return"),
                "the settings file has Windows line endings; remove them with `sed -i 's/\\r$//' \
                 FILE`",
            ));
        }
        // Lists of volumes and nodes have their own parser.
        if ["VOLUMES", "NODES"].contains(&known) {
            return Ok(());
        }
        let quoted = ['"', '\''].into_iter().find_map(|quote| {
            value.strip_prefix(quote)?.strip_suffix(quote).filter(|inner| !inner.is_empty())
        });
        let is_secret = SECRETS.contains(&known)
            || (name.starts_with(openid::CLIENT_SECRET) && !name.ends_with(IN_FILE));
        let comment = value.contains(" #");
        if let Some((filter, _)) =
            value.split_once(" #").filter(|_| known == "LOG" || known.ends_with(IN_FILE))
        {
            // Remove the comment, which would become part of a path. In a log filter, the comment
            // would silence the log, including the warning below.
            let filter = filter.trim().to_owned();
            self.settings.insert(name.clone(), filter);
            self.notes
                .push(format!("{name} is only read up to ` #`; put comments on their own line"));
            return Ok(());
        }
        match quoted.map(str::to_owned) {
            Some(_) if is_secret => self.notes.push(format!(
                "{name} begins and ends with a quote, which is part of the value; do not quote \
                 values in a `docker --env-file`"
            )),
            Some(inner) => {
                self.settings.insert(name.clone(), inner);
            }
            None => {}
        }
        if comment {
            self.notes.push(format!(
                "{name} includes ` #` and the text after it; put comments on their own line"
            ));
        }
        Ok(())
    }

    /// Warns of MinIO's default password, which network scanners try first.
    fn note_known_password(&mut self) {
        if self.get("HOLDFAST_ROOT_PASSWORD") == Some("minioadmin") {
            self.notes.push(
                "the root password is the well-known default minioadmin; choose another one"
                    .to_owned(),
            );
        }
    }
}

fn misspelt(name: &str, right: &str) -> FatalError {
    FatalError::new(
        format!("invalid settings: {name} is not a known setting, and {right} is not set"),
        format!("rename it to {right}, or unset {name}"),
    )
}

/// The known setting that `rest`, a name without the prefix, probably means. `rest` may be a common
/// synonym of the setting, be a few letters off, or match a part of it.
fn meant(rest: &str) -> Option<&'static str> {
    if let Some((_, known)) = SETTING_SYNONYMS.iter().find(|(theirs, _)| *theirs == rest) {
        return Some(known);
    }
    let slips = |known: &&str| edit_distance(rest, known);
    let nearest = KNOWN.iter().copied().min_by_key(|known| slips(known))?;
    let bound = EDIT_DISTANCE_MAX.min(nearest.len() / 3);
    if slips(&nearest) <= bound {
        return Some(nearest);
    }
    // For example PASSWORD for ROOT_PASSWORD, ADDR for ADDRESS, and VOLUMES_LIST for VOLUMES.
    let part = |known: &&str| {
        // Do not suggest a Vault setting for a bare NAMESPACE or MOUNT, or an LDAP setting for a
        // bare PASSWORD.
        let ends = known.ends_with(&format!("_{rest}")) && !known.starts_with("LDAP_");
        let ends = ends && (rest.starts_with("VAULT") || !known.starts_with("KMS_VAULT"));
        rest.len() >= 4 && (ends || known.starts_with(rest))
            || known.len() >= 5 && rest.starts_with(known)
    };
    KNOWN.iter().copied().find(part)
}

#[cfg(test)]
mod tests;
