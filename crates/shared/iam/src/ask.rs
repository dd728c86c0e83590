//! What is asked: may this one do that to this, given what is known of the request?

/// Who asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Principal<'a> {
    /// Who has the keys that the servers were started with.
    Root,
    /// A user, also by an access key or a session of theirs.
    User(&'a str),
    /// Nobody signed the request.
    Anonymous,
}

/// What is known of a request, by condition key in (ASCII) lower case: `aws:sourceip`, `s3:prefix`,
/// `s3:existingobjecttag/team`. Asked only when a policy needs it.
pub trait ConditionFacts {
    /// All values of a key; `None` when the request has none. Tags whose names differ only in case answer together.
    fn values(&self, key: &str) -> Option<Vec<String>>;

    /// The API operation, such as `HeadBucket`, where several operations share an action.
    fn operation(&self) -> &str {
        ""
    }

    /// Whether the request is signed with a service account or with temporary credentials.
    fn has_derived_key(&self) -> bool {
        false
    }
}

/// One question. A copy asks two, a bulk delete one for each key.
#[derive(Clone, Copy)]
pub struct Ask<'a> {
    /// Who.
    pub principal: Principal<'a>,
    /// What, by a name of [`crate::actions`]: `s3:GetObject`.
    pub action: &'a str,
    /// To what: `arn:aws:s3:::bucket/key`, `arn:aws:s3:::bucket`, or `arn:aws:s3:::*` for S3 as a whole. Actions of
    /// `admin:` and `sts:` have no resource, and what is written here does not count.
    pub resource: &'a str,
    /// Under which circumstances.
    pub facts: &'a dyn ConditionFacts,
}

impl Ask<'_> {
    /// The values of a condition key. What the request does not say of who asks, the principal itself does.
    pub(crate) fn values(&self, key: &str) -> Option<Vec<String>> {
        let known = self.facts.values(key).filter(|values| !values.is_empty());
        known.or_else(|| self.principal.fact(key).map(|value| vec![value]))
    }
}

impl Principal<'_> {
    fn fact(self, key: &str) -> Option<String> {
        match (key, self) {
            ("aws:username" | "aws:userid", Self::User(name)) => Some(name.to_owned()),
            ("aws:principalarn", Self::User(name)) => Some(format!("arn:aws:iam:::user/{name}")),
            ("aws:principalarn", Self::Root) => Some("arn:aws:iam:::root".to_owned()),
            ("aws:principaltype", Self::User(_)) => Some("User".to_owned()),
            ("aws:principaltype", Self::Root) => Some("Account".to_owned()),
            ("aws:principaltype", Self::Anonymous) => Some("Anonymous".to_owned()),
            _ => None,
        }
    }
}
