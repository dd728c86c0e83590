//! What is wrong with a document.

/// Why a document is no policy: S3's message, which clients know, then where the fault is and what would be right.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{flaw} ({detail})")]
pub struct PolicyError {
    /// What S3 calls it.
    pub flaw: PolicyFlaw,
    /// Where and what, in our words.
    pub detail: String,
}

/// S3's messages for `MalformedPolicy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PolicyFlaw {
    /// More bytes than a document of its kind may have.
    #[error("Policy exceeds the maximum allowed document size.")]
    Size,
    /// Not JSON, or not of a policy's shape.
    #[error("Invalid policy syntax.")]
    Syntax,
    /// A document of another version of the language.
    #[error("The policy must contain a valid version string")]
    Version,
    /// An element that must be there.
    #[error("Missing required field {0}")]
    Missing(&'static str),
    /// Nobody who could be asked for.
    #[error("Invalid principal in policy")]
    Principal,
    /// An action that does not exist.
    #[error("Policy has invalid action")]
    Action,
    /// A resource that is none, or lies in another bucket.
    #[error("Policy has invalid resource")]
    Resource,
    /// An action on objects with a bucket for a resource, or the other way round.
    #[error("Action does not apply to any resource(s) in statement")]
    Misfit,
    /// An operator that does not exist.
    #[error("Invalid Condition type")]
    Operator,
    /// A condition key that does not exist.
    #[error("Policy has an invalid condition key")]
    ConditionKey,
}

impl PolicyError {
    /// A flaw and what it is about.
    pub(crate) fn new(flaw: PolicyFlaw, detail: impl Into<String>) -> Self {
        Self { flaw, detail: detail.into() }
    }

    /// The same, found at `place`.
    pub(crate) fn at(self, place: &str) -> Self {
        let between = if self.detail.is_empty() { "" } else { ": " };
        Self { flaw: self.flaw, detail: format!("{place}{between}{}", self.detail) }
    }
}

/// `; did you mean "..."?`, when a known name is near enough to be what somebody meant.
pub(crate) fn hint<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    // No name is longer. Measuring a text of a document's length against all of them would take seconds.
    const NAME_BYTES_MAX: usize = 100;
    if name.len() > NAME_BYTES_MAX {
        return String::new();
    }
    let lower = name.to_lowercase();
    let slips = |known: &str| strsim::osa_distance(&lower, &known.to_lowercase());
    let nearest = known.map(|known| (slips(known), known)).min();
    let nearest = nearest.filter(|(slips, known)| slips * 2 < known.len());
    nearest.map(|(_, known)| format!("; did you mean {known:?}?")).unwrap_or_default()
}
