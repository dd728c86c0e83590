//! [`FatalError`]: why the daemon cannot start, as one line for the cause and one for the fix.

use std::fmt;

use holdfast_tls::TlsError;

/// What stopped the daemon, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FatalError {
    /// The problem.
    pub cause: String,
    /// The fix.
    pub cure: String,
    /// Settings that may be the cause and that neither `cause` nor `cure` names.
    pub settings: Vec<&'static str>,
}

impl FatalError {
    /// Creates an error. Line breaks within either text become spaces.
    pub fn new(cause: impl Into<String>, cure: impl Into<String>) -> Self {
        let line = |text: String| text.lines().map(str::trim).collect::<Vec<_>>().join(" ");
        Self { cause: line(cause.into()), cure: line(cure.into()), settings: Vec::new() }
    }

    /// Adds a setting that may be the cause. If a file sets it, the daemon reports the file and
    /// line (`config::settings_files`).
    #[must_use]
    pub fn in_setting(mut self, name: &'static str) -> Self {
        self.settings.push(name);
        self
    }

    /// The cause and the fix in one line, for logs and tables.
    #[must_use]
    pub fn line(&self) -> String {
        format!("{}; {}", self.cause, self.cure)
    }

    /// The inverse of [`Self::line`]. If the line has no fix, `cure` is used.
    #[must_use]
    pub(crate) fn of_line(line: &str, cure: &str) -> Self {
        let (cause, cure) = line.split_once("; ").unwrap_or((line, cure));
        Self::new(cause, cure)
    }
}

impl fmt::Display for FatalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.cause, self.cure)
    }
}

impl std::error::Error for FatalError {}

impl From<TlsError> for FatalError {
    fn from(error: TlsError) -> Self {
        let failure = Self::new(error.to_string(), error.cure());
        match error {
            // The setting may name the wrong directory.
            TlsError::Unreadable { .. } => failure.in_setting("HOLDFAST_CERTS_DIR"),
            _ => failure,
        }
    }
}

impl From<holdfast_placement::PlacementError> for FatalError {
    fn from(error: holdfast_placement::PlacementError) -> Self {
        // Nodes read the first setting, and gateways the second.
        Self::new(error.to_string(), error.cure())
            .in_setting("HOLDFAST_VOLUMES")
            .in_setting("HOLDFAST_NODES")
    }
}
