//! Errors in policy documents.

/// Why a policy document is invalid. The message starts with S3's text, which clients know, and
/// then says where the error is and how to fix it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{flaw} ({detail})")]
pub struct PolicyError {
    /// The kind of error, which selects S3's message.
    pub flaw: PolicyFlaw,
    /// Holdfast's own description of the error and its location.
    pub detail: String,
}

/// S3's messages for `MalformedPolicy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PolicyFlaw {
    /// The document exceeds the size limit for its kind.
    #[error("Policy exceeds the maximum allowed document size.")]
    Size,
    /// The document is not JSON, or does not have the structure of a policy.
    #[error("Invalid policy syntax.")]
    Syntax,
    /// The version of the policy language is unknown.
    #[error("The policy must contain a valid version string")]
    Version,
    /// A required element is missing.
    #[error("Missing required field {0}")]
    Missing(&'static str),
    /// The `Principal` or `NotPrincipal` element is invalid.
    #[error("Invalid principal in policy")]
    Principal,
    /// An action is unknown for this kind of policy, or too many actions have expensive wildcards.
    #[error("Policy has invalid action")]
    Action,
    /// A resource is malformed, or is in another bucket.
    #[error("Policy has invalid resource")]
    Resource,
    /// An object action has only buckets as resources, or a bucket action has only objects.
    #[error("Action does not apply to any resource(s) in statement")]
    Misfit,
    /// An operator that does not exist.
    #[error("Invalid Condition type")]
    Operator,
    /// A condition key is unknown or unsupported, or is compared with an AWS account number.
    #[error("Policy has an invalid condition key")]
    ConditionKey,
}

impl PolicyError {
    pub(crate) fn new(flaw: PolicyFlaw, detail: impl Into<String>) -> Self {
        Self { flaw, detail: detail.into() }
    }

    /// Prefixes the detail with the location of the error in the document.
    pub(crate) fn at(self, place: &str) -> Self {
        let between = if self.detail.is_empty() { "" } else { ": " };
        Self { flaw: self.flaw, detail: format!("{place}{between}{}", self.detail) }
    }
}

/// Returns `; did you mean "..."?` if a known name is similar to `name`, and otherwise nothing.
pub(crate) fn hint<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    // No known name is longer than this limit, and computing edit distances for a huge text would
    // take seconds.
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
