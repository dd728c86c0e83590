//! Parses ACLs in the three forms that clients send: a canned name, `x-amz-grant-*` headers and
//! XML. Only grants that are equivalent to a canned ACL are supported. Other permissions need a
//! policy.

use holdfast_engine_api::StoreError;
use http::HeaderMap;
use s3s::dto::{AccessControlPolicy, Grant, Grantee, Owner, Permission, Type};

use crate::{
    error::rejected,
    identity::rules::{Acl, BucketRules, PublicAccessBlock},
};

const ALL_USERS_URI: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const AUTHENTICATED_USERS_URI: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";

/// The only canned ACL that clients may send to a bucket whose ACLs are disabled.
const OF_THE_OWNER: &str = "bucket-owner-full-control";

/// The grant headers, and the permission that each one grants.
const HEADERS: [(&str, &str); 5] = [
    ("x-amz-grant-full-control", Permission::FULL_CONTROL),
    ("x-amz-grant-read", Permission::READ),
    ("x-amz-grant-read-acp", Permission::READ_ACP),
    ("x-amz-grant-write", Permission::WRITE),
    ("x-amz-grant-write-acp", Permission::WRITE_ACP),
];

/// The ACL that a request specifies, reduced to a canned one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NamedAcl {
    pub(crate) acl: Acl,
    /// Whether it is `bucket-owner-full-control`, or explicit grants to the owner alone. Only these
    /// are accepted while ACLs are disabled.
    is_owners: bool,
}

/// A grantee and a permission.
type Granted<'a> = (AclGrantee<'a>, &'a str);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AclGrantee<'a> {
    Everybody,
    Signers,
    Owner,
    /// Any other user or group, which no supported ACL can name.
    Other(&'a str),
    ByMail,
}

impl NamedAcl {
    /// Parses the ACL headers, if there are any. `owner` is the ID of the bucket's owner.
    ///
    /// # Errors
    /// When the headers are malformed, or their grants match no canned ACL.
    pub(crate) fn of_headers(headers: &HeaderMap, owner: &str) -> Result<Option<Self>, StoreError> {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let granting =
            HEADERS.iter().filter_map(|(name, permission)| Some((text(name)?, *permission)));
        let granting: Vec<(&str, &str)> = granting.collect();
        let Some(name) = text("x-amz-acl") else {
            if granting.is_empty() {
                return Ok(None);
            }
            let mut granted = Vec::new();
            for (grantees, permission) in granting {
                for grantee in grantees.split(',') {
                    granted.push((AclGrantee::of_header(grantee.trim(), owner)?, permission));
                }
            }
            // The owner's grant is implied, because S3's own examples leave it out.
            return Self::from_grants(granted, true).map(Some);
        };
        if !granting.is_empty() {
            let message = "Specifying both Canned ACLs and Header Grants is not allowed";
            return Err(StoreError::InvalidRequest { message: message.to_owned() });
        }
        let unknown =
            || StoreError::InvalidArgument { message: format!("{name} is not a canned ACL") };
        let acl = Acl::named(name).ok_or_else(unknown)?;
        Ok(Some(Self { acl, is_owners: name == OF_THE_OWNER }))
    }

    /// Parses an ACL in XML.
    ///
    /// # Errors
    /// When its grants match no canned ACL.
    pub(crate) fn of_xml(policy: &AccessControlPolicy, owner: &str) -> Result<Self, StoreError> {
        let grants = policy.grants.iter().flatten();
        let granted = grants.map(|grant| {
            let permission = grant.permission.as_ref().map_or("", Permission::as_str);
            (
                grant
                    .grantee
                    .as_ref()
                    .map_or(AclGrantee::Other(""), |grantee| AclGrantee::of(grantee, owner)),
                permission,
            )
        });
        Self::from_grants(granted.collect(), false)
    }

    fn from_grants(mut granted: Vec<Granted<'_>>, implies_owner: bool) -> Result<Self, StoreError> {
        if granted.iter().any(|(whom, _)| *whom == AclGrantee::ByMail) {
            return Err(rejected("UnresolvableGrantByEmailAddress", ""));
        }
        let has_all = (AclGrantee::Owner, Permission::FULL_CONTROL);
        let is_owner_named = granted.contains(&has_all);
        granted.retain(|grant| *grant != has_all);
        granted.sort_unstable();
        granted.dedup();
        let acl = match granted[..] {
            _ if !is_owner_named && !implies_owner => None,
            [] => Some(Acl::Private),
            [(AclGrantee::Everybody, Permission::READ)] => Some(Acl::PublicRead),
            [
                (AclGrantee::Everybody, Permission::READ),
                (AclGrantee::Everybody, Permission::WRITE),
            ] => Some(Acl::PublicReadWrite),
            [(AclGrantee::Signers, Permission::READ)] => Some(Acl::AuthenticatedRead),
            _ => None,
        };
        let message = "only grants that match a canned ACL and leave the owner FULL_CONTROL are \
                       supported; use a policy to grant permissions to individual users";
        let acl = acl.ok_or_else(|| rejected("AccessControlListNotSupported", message))?;
        Ok(Self { acl, is_owners: acl == Acl::Private })
    }

    /// The ACL's name in `x-amz-acl`.
    pub(crate) const fn name(self) -> &'static str {
        if self.is_owners { OF_THE_OWNER } else { self.acl.name() }
    }

    /// Checks that a bucket with these rules accepts the ACL, for itself or for an object.
    ///
    /// # Errors
    /// When ACLs are disabled, or the ACL is public and public ACLs are blocked.
    pub(crate) fn check(
        self,
        rules: &BucketRules,
        block: PublicAccessBlock,
    ) -> Result<(), StoreError> {
        if rules.is_owner_enforced && !self.is_owners {
            return Err(rejected("AccessControlListNotSupported", ""));
        }
        if self.acl.is_public() && block.block_acls {
            let message = "public ACLs are blocked".to_owned();
            return Err(StoreError::AccessDenied { message });
        }
        Ok(())
    }
}

impl<'a> AclGrantee<'a> {
    /// Parses `id="..."`, `uri="..."` or `emailAddress="..."`.
    fn of_header(text: &'a str, owner: &str) -> Result<Self, StoreError> {
        let unclear = || StoreError::InvalidArgument {
            message: "Argument format not recognized: a grant is id=\"...\" or uri=\"...\""
                .to_owned(),
        };
        let (kind, name) = text.split_once('=').ok_or_else(unclear)?;
        let name = name.trim().trim_matches('"');
        match kind.trim().to_ascii_lowercase().as_str() {
            "id" => Ok(Self::of_id(name, owner)),
            "uri" => Ok(Self::of_group(name)),
            "emailaddress" => Ok(Self::ByMail),
            _ => Err(unclear()),
        }
    }

    fn of(grantee: &'a Grantee, owner: &str) -> Self {
        match grantee.type_.as_str() {
            Type::GROUP => Self::of_group(grantee.uri.as_deref().unwrap_or_default()),
            Type::AMAZON_CUSTOMER_BY_EMAIL => Self::ByMail,
            _ => Self::of_id(grantee.id.as_deref().unwrap_or_default(), owner),
        }
    }

    fn of_id(id: &'a str, owner: &str) -> Self {
        if id == owner { Self::Owner } else { Self::Other(id) }
    }

    fn of_group(uri: &'a str) -> Self {
        match uri {
            ALL_USERS_URI => Self::Everybody,
            AUTHENTICATED_USERS_URI => Self::Signers,
            other => Self::Other(other),
        }
    }
}

/// The grants of an ACL. Groups come first, as ceph/s3-tests expect.
pub(crate) fn of(acl: Acl, owner: &Owner) -> Vec<Grant> {
    let grant = |grantee, permission| Grant {
        grantee: Some(grantee),
        permission: Some(Permission::from_static(permission)),
    };
    let group = |uri: &str, permission| {
        let type_ = Type::from_static(Type::GROUP);
        let uri = Some(uri.to_owned());
        grant(Grantee { display_name: None, email_address: None, id: None, type_, uri }, permission)
    };
    let mut grants = match acl {
        Acl::Private => Vec::new(),
        Acl::PublicRead => vec![group(ALL_USERS_URI, Permission::READ)],
        Acl::PublicReadWrite => {
            vec![group(ALL_USERS_URI, Permission::READ), group(ALL_USERS_URI, Permission::WRITE)]
        }
        Acl::AuthenticatedRead => vec![group(AUTHENTICATED_USERS_URI, Permission::READ)],
    };
    let owner = Grantee {
        display_name: owner.display_name.clone(),
        email_address: None,
        id: owner.id.clone(),
        type_: Type::from_static(Type::CANONICAL_USER),
        uri: None,
    };
    grants.push(grant(owner, Permission::FULL_CONTROL));
    grants
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(headers: &[(&'static str, &str)]) -> Result<Option<(Acl, bool)>, String> {
        let headers = headers.iter().map(|(name, value)| {
            (http::HeaderName::from_static(name), value.parse().expect("a value"))
        });
        match NamedAcl::of_headers(&headers.collect(), "alice") {
            Ok(named) => Ok(named.map(|named| (named.acl, named.is_owners))),
            Err(error) => Err(crate::error::code_of(&error).0.to_owned()),
        }
    }

    /// Grant headers that are equivalent to a canned ACL are parsed as that ACL, and all other
    /// grants are refused.
    #[test]
    fn grants_in_headers() {
        let (all, signers) =
            (format!("uri=\"{ALL_USERS_URI}\""), format!("uri={AUTHENTICATED_USERS_URI}"));
        let (read_, write) = ("x-amz-grant-read", "x-amz-grant-write");
        let full = "x-amz-grant-full-control";
        let not_supported = || Err("AccessControlListNotSupported".to_owned());
        for (headers, expected) in [
            (vec![], Ok(None)),
            (vec![("x-amz-acl", "private")], Ok(Some((Acl::Private, false)))),
            (vec![("x-amz-acl", "bucket-owner-full-control")], Ok(Some((Acl::Private, true)))),
            (vec![("x-amz-acl", "public-raed")], Err("InvalidArgument".to_owned())),
            (vec![("x-amz-acl", "private"), (full, "id=alice")], Err("InvalidRequest".to_owned())),
            (vec![(full, "id=alice")], Ok(Some((Acl::Private, true)))),
            (vec![(read_, &all)], Ok(Some((Acl::PublicRead, false)))),
            (
                vec![(read_, &all), (write, &all), (full, "id=\"alice\"")],
                Ok(Some((Acl::PublicReadWrite, false))),
            ),
            (vec![(read_, &signers)], Ok(Some((Acl::AuthenticatedRead, false)))),
            (vec![(write, &all)], not_supported()),
            (vec![(full, &all)], not_supported()),
            (vec![(read_, "id=bob")], not_supported()),
            (vec![(read_, &format!("{all}, id=bob"))], not_supported()),
            (vec![(read_, "emailAddress=a@b")], Err("UnresolvableGrantByEmailAddress".to_owned())),
            (vec![(read_, "bob")], Err("InvalidArgument".to_owned())),
        ] {
            assert_eq!(read(&headers), expected, "{headers:?}");
        }
    }

    /// The grants that are shown for a canned ACL can be sent back, and yield the same ACL. A
    /// document without grants is refused.
    #[test]
    fn lists_come_back_as_they_went() {
        let owner = Owner { id: Some("alice".to_owned()), display_name: None };
        for acl in [Acl::Private, Acl::PublicRead, Acl::PublicReadWrite, Acl::AuthenticatedRead] {
            let policy = AccessControlPolicy { grants: Some(of(acl, &owner)), owner: None };
            assert_eq!(NamedAcl::of_xml(&policy, "alice").expect("a canned one").acl, acl);
            assert!(NamedAcl::of_xml(&policy, "bob").is_err(), "the owner would lose everything");
        }
        assert!(NamedAcl::of_xml(&AccessControlPolicy::default(), "alice").is_err());
    }
}
