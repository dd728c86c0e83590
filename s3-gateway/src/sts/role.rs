//! The `AssumedRoleUser` of a response. Holdfast has no roles, but SDKs require both of its fields,
//! so they are derived from the names in the request, in the form that AWS uses.

use sha2::{Digest as _, Sha256};

/// The role name for requests without one, such as those of MinIO's clients.
const ROLE_DEFAULT: &str = "holdfast";

/// The longest name of a role or a session (STS API, AssumeRole).
const NAME_CHARS_MAX: usize = 64;

/// Characters of a role's ID after `AROA`.
const ID_CHARS: usize = 17;

/// Both fields contain only characters that need no escaping in XML.
pub(super) struct AssumedRole {
    /// `arn:aws:sts::ACCOUNT:assumed-role/ROLE/SESSION`
    pub(super) arn: String,
    /// `AROA...:SESSION`
    pub(super) id: String,
}

impl AssumedRole {
    /// A session without a name is named after its access key.
    pub(super) fn new(role_arn: Option<&str>, session: Option<&str>, access_key: &str) -> Self {
        let mut fields = role_arn.unwrap_or_default().splitn(6, ':').skip(4);
        let account = name(fields.next().unwrap_or_default());
        let role = fields.next().and_then(|path| path.rsplit('/').next());
        let role = name(role.filter(|role| !role.is_empty()).unwrap_or(ROLE_DEFAULT));
        let session = name(session.unwrap_or(access_key));
        let hash = hex::encode_upper(Sha256::digest(format!("{account}/{role}")));
        Self {
            arn: format!("arn:aws:sts::{account}:assumed-role/{role}/{session}"),
            id: format!("AROA{}:{session}", &hash[..ID_CHARS]),
        }
    }
}

/// Truncates a name to [`NAME_CHARS_MAX`] characters, and replaces the characters that AWS does not
/// allow in role and session names.
fn name(text: &str) -> String {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_+=,.@-".contains(c);
    text.chars().take(NAME_CHARS_MAX).map(|c| if is_allowed(c) { c } else { '-' }).collect()
}
