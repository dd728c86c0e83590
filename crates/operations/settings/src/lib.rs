//! The table of environment variables: their names, defaults and meanings.
//!
//! The table tells the daemon which variables exist, which are secret, and what MinIO calls them.
//! This crate never reads the environment, so no value can appear in the help. The daemon's
//! `config` module parses values.
//!
//! | module | holds |
//! |---|---|
//! | `table` | all settings, in groups |
//! | `render` | the table as help text, as a man page section and as Markdown |

mod render;
mod table;

pub use render::{HELP_COLUMNS, cache_help, help, man_section, markdown};
pub use table::{ROOT_PASSWORD, ROOT_USER};

/// The prefix of Holdfast's own variables.
pub const PREFIX: &str = "HOLDFAST_";

/// The value of `default` for a setting without a default.
const NONE: &str = "None";

/// One environment variable.
#[derive(Debug)]
pub struct Setting {
    /// Its full name.
    pub name: &'static str,
    /// MinIO's variables with the same meaning, in order of precedence.
    pub minio_names: &'static [&'static str],
    default: &'static str,
    meaning: &'static str,
    flag: Option<&'static str>,
    is_secret: bool,
}

/// The settings under one heading.
struct SettingGroup {
    title: &'static str,
    /// A paragraph about the whole group; may be empty.
    note: &'static str,
    settings: &'static [Setting],
}

/// All settings, in the order of the manual.
pub fn all() -> impl Iterator<Item = &'static Setting> + Clone {
    table::DAEMON.iter().chain(table::OTHERS).flat_map(|group| group.settings)
}

/// The secret settings. Each can also be read from a file, whose path is in `NAME_FILE`.
pub fn secrets() -> impl Iterator<Item = &'static Setting> {
    all().filter(|setting| setting.is_secret)
}

impl Setting {
    /// The name without [`PREFIX`]; `None` for a standard variable such as `HTTPS_PROXY`.
    #[must_use]
    pub fn short_name(&self) -> Option<&'static str> {
        self.name.strip_prefix(PREFIX)
    }

    const fn new(name: &'static str, default: &'static str, meaning: &'static str) -> Self {
        Self { name, minio_names: &[], default, meaning, flag: None, is_secret: false }
    }

    const fn flag(self, flag: &'static str) -> Self {
        Self { flag: Some(flag), ..self }
    }

    const fn minio(self, minio_names: &'static [&'static str]) -> Self {
        Self { minio_names, ..self }
    }

    const fn secret(self) -> Self {
        Self { is_secret: true, ..self }
    }
}
