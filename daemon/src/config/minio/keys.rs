//! Translates MinIO's root credentials. The access key and the secret key are handled as a pair.

use holdfast_settings::{ROOT_PASSWORD, ROOT_USER};

use super::{Translated, secret_path};

/// Our two settings, each with its MinIO names, newest first. MinIO names at the same index belong
/// together.
pub(super) const KEYS: [(&str, &[&str]); 2] =
    [("ROOT_USER", ROOT_USER.minio_names), ("ROOT_PASSWORD", ROOT_PASSWORD.minio_names)];

impl Translated {
    /// Translates the root credentials unless either of ours is set, because a mix of two pairs
    /// would be credentials that the operator never chose.
    pub(super) fn take_keys(
        &mut self,
        is_open: &impl Fn(&str) -> bool,
        is_file: impl Fn(&str) -> bool,
    ) {
        if let Some((ours, _)) = KEYS.iter().find(|(ours, _)| self.has(ours)) {
            for (own, theirs) in KEYS {
                let own = self.get(&format!("HOLDFAST_{own}"));
                let other =
                    theirs.iter().find(|name| self.get(name).is_some_and(|it| own != Some(it)));
                let note = other.map(|name| {
                    format!(
                        "{name}: no effect, because the root credentials come from HOLDFAST_{ours}"
                    )
                });
                self.notes.extend(note);
            }
            return;
        }
        for (ours, theirs) in KEYS {
            let in_file = |name: &&'static str| {
                Some((*name, secret_path(self.get(&format!("{name}_FILE"))?)))
            };
            let plain = theirs.iter().find_map(|name| Some((*name, self.get(name)?.to_owned())));
            let in_files: Vec<(&str, String)> = theirs.iter().filter_map(in_file).collect();
            // MinIO's image sets these variables to files that need not exist.
            let there = in_files.iter().find(|(_, path)| is_file(path));
            let in_file = there.or(in_files.first().filter(|_| plain.is_none())).cloned();
            let Some((name, _)) = in_file.as_ref().or(plain.as_ref()) else { continue };
            if !is_open(ours) {
                self.notes.push(format!(
                    "{name}: no effect, because ./holdfast-data has its own credentials"
                ));
            } else if let Some((name, path)) = in_file {
                self.variables.insert(format!("HOLDFAST_{ours}_FILE"), path);
                self.log_lines.push(format!("{name}_FILE is used as HOLDFAST_{ours}_FILE"));
                self.sources.push((ours.to_owned(), name.to_owned()));
            } else if let Some((name, value)) = plain {
                self.take(ours, name, value, is_open);
            }
        }
        self.name_missing_key();
    }

    /// Prepares the error for root credentials of which only one key is set. Records the missing
    /// key's MinIO variable as its source, so that the error names both keys as MinIO does.
    fn name_missing_key(&mut self) {
        let source = |ours: &str| self.sources.iter().find(|(known, _)| *known == ours);
        let [(user, users), (password, passwords)] = KEYS;
        let missing = match (source(user), source(password)) {
            (Some((_, name)), None) => (password, name, users, passwords),
            (None, Some((_, name))) => (user, name, passwords, users),
            _ => return,
        };
        let (ours, name, of_known, of_missing) = missing;
        let pair = of_known.iter().zip(of_missing).find(|(known, _)| *known == name);
        let pair = pair.map(|(_, theirs)| (ours.to_owned(), (*theirs).to_owned()));
        self.sources.extend(pair);
    }
}
