//! The input of a decision: the principal, action, resource and condition keys of a request.

/// The value of `aws:SourceIp` for a client that may have any address. A condition on it is met in
/// a Deny, and not in an Allow.
pub const UNKNOWN_ADDRESS: &str = "unknown";

/// The identity that makes a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Principal<'a> {
    /// The root user, whose credentials are in the nodes' settings, or a key or session of root.
    Root,
    /// A user, or one of that user's access keys or sessions.
    User(&'a str),
    /// The request is unsigned.
    Anonymous,
}

/// Supplies the values of a request's condition keys when a policy needs them. Keys are passed in
/// ASCII lower case: `aws:sourceip`, `s3:prefix`, `s3:existingobjecttag/team`.
pub trait ConditionFacts {
    /// All values of a key; `None` if the request has none. The values of tags whose keys differ
    /// only in case are returned together.
    fn values(&self, key: &str) -> Option<Vec<String>>;

    /// The API operation, such as `HeadBucket`. It distinguishes operations that share an action.
    fn operation(&self) -> &str {
        ""
    }

    /// Whether the request is signed with a service account or with temporary credentials.
    fn has_derived_key(&self) -> bool {
        false
    }
}

/// One permission check. A request can need several, as for the source and destination of a copy,
/// or for the keys of a bulk delete.
#[derive(Clone, Copy)]
pub struct PermissionQuery<'a> {
    /// The identity that makes the request.
    pub principal: Principal<'a>,
    /// The name of one of the [`crate::actions`], such as `s3:GetObject`.
    pub action: &'a str,
    /// `arn:aws:s3:::bucket/key`, `arn:aws:s3:::bucket`, or `arn:aws:s3:::*` for S3 as a whole.
    /// Ignored for `admin:` and `sts:` actions, which have no resource.
    pub resource: &'a str,
    /// The values of the request's condition keys.
    pub facts: &'a dyn ConditionFacts,
}

impl PermissionQuery<'_> {
    /// The values of a condition key. If `facts` has none, keys that describe the caller are
    /// derived from the principal.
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
