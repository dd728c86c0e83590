//! `--include` and `--exclude`: which files of a revision or a prefix are wanted.

use std::fmt;

use glob::{Pattern, PatternError};
use serde::{Deserialize, Serialize};

/// Selects the paths that match one of `include`, if it has any, and none of `exclude`. It is
/// displayed as the options of a command line, each with a space before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "PatternTexts", try_from = "PatternTexts")]
pub struct FilePatterns {
    /// The patterns of `--include`.
    pub include: Vec<Pattern>,
    /// The patterns of `--exclude`.
    pub exclude: Vec<Pattern>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct PatternTexts {
    include: Vec<String>,
    exclude: Vec<String>,
}

impl FilePatterns {
    /// Parses each pattern with [`parse_pattern`].
    ///
    /// # Errors
    /// Names the pattern that is not valid.
    pub fn parse(include: &[String], exclude: &[String]) -> Result<Self, String> {
        let parse = |text: &String| {
            parse_pattern(text).map_err(|why| format!("the pattern {text:?} is not valid: {why}"))
        };
        Ok(Self {
            include: include.iter().map(parse).collect::<Result<_, _>>()?,
            exclude: exclude.iter().map(parse).collect::<Result<_, _>>()?,
        })
    }

    /// Whether there is no pattern, so that every path is selected.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.include.is_empty() && self.exclude.is_empty()
    }

    /// Whether the file at `path` is wanted.
    #[must_use]
    pub fn selects(&self, path: &str) -> bool {
        let is_included = self.include.is_empty() || self.include.iter().any(|it| it.matches(path));
        is_included && !self.excludes(path)
    }

    /// Whether one of `exclude` matches.
    #[must_use]
    pub fn excludes(&self, path: &str) -> bool {
        self.exclude.iter().any(|pattern| pattern.matches(path))
    }

    /// Finds a misspelled pattern.
    ///
    /// # Errors
    /// Names the first of `include` that matches none of `paths`.
    pub fn check_used(
        &self,
        paths: &(impl Iterator<Item = impl AsRef<str>> + Clone),
    ) -> Result<(), String> {
        let is_unused = |it: &&Pattern| !paths.clone().any(|path| it.matches(path.as_ref()));
        let unused = self.include.iter().find(is_unused);
        unused.map_or(Ok(()), |pattern| Err(format!("--include '{pattern}' selects no file")))
    }
}

/// Parses a pattern as `huggingface_hub` does: `*` also matches `/`, and a pattern that ends with
/// `/` matches everything in that directory.
///
/// # Errors
/// When the pattern is malformed.
pub fn parse_pattern(text: &str) -> Result<Pattern, PatternError> {
    if text.ends_with('/') { Pattern::new(&format!("{text}*")) } else { Pattern::new(text) }
}

impl fmt::Display for FilePatterns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.include.iter().try_for_each(|pattern| write!(f, " --include {pattern}"))?;
        self.exclude.iter().try_for_each(|pattern| write!(f, " --exclude {pattern}"))
    }
}

impl From<FilePatterns> for PatternTexts {
    fn from(patterns: FilePatterns) -> Self {
        let texts = |patterns: Vec<Pattern>| patterns.iter().map(ToString::to_string).collect();
        Self { include: texts(patterns.include), exclude: texts(patterns.exclude) }
    }
}

impl TryFrom<PatternTexts> for FilePatterns {
    type Error = String;

    fn try_from(texts: PatternTexts) -> Result<Self, String> {
        Self::parse(&texts.include, &texts.exclude)
    }
}
