//! The *facts* of a request: the values of the condition keys that policies can test.
//!
//! Every kind of request (S3, HTML forms, STS, metrics and the admin APIs) gets them from
//! [`RequestFacts::of`], after its signature was verified.

use std::{
    cell::Cell,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use holdfast_iam::{
    Budget, ConditionFacts, Principal,
    directory::{self, Directory, SortedNames, sessions::Session},
};
use holdfast_sigv4::UNSIGNED_PAYLOAD;
use holdfast_types::OperationId;
use http::{HeaderMap, Uri, request::Parts};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::{
    headers::minio_extensions::is_replica_write,
    headers::original_headers,
    identity::{
        Caller,
        asks::RequiredAction,
        continued_upload::{ALGORITHM, ContinuedUpload, KEY_ID},
    },
    local::LocalIdentity,
    proxies::{ClientOrigin, PossibleOrigin},
    query,
};

/// A request as policies see it. Each value is computed when a policy asks for it.
#[derive(Debug, Clone)]
pub(crate) struct RequestFacts {
    pub(crate) headers: HeaderMap,
    pub(crate) uri: Uri,
    pub(crate) origin: ClientOrigin,
    /// Set once a policy has asked for the client's address or scheme.
    is_origin_tested: OnceLock<()>,
    /// Whether the request comes from the node itself ([`LocalIdentity::Node`]).
    pub(crate) is_internal: bool,
    /// Whether the request comes from within this process, under any identity.
    pub(crate) is_local: bool,
    /// The time of the request, in seconds since 1970.
    now: i64,
    /// The cluster's region. It may differ from the region in the signature, because signatures for
    /// any region are accepted.
    region: Arc<str>,
    signature: SignatureFacts,
    /// The name of the operation, which is known once the request is routed.
    operation: OnceLock<&'static str>,
    lifetime: Option<Lifetime>,
    /// The limit on policy evaluation steps. All decisions of the request share it, even those that
    /// use a copy of these facts.
    pub(crate) budget: Arc<Budget>,
    /// The values of [`PARAMETERS`], cached because a policy can test them any number of times.
    parameters: OnceLock<[Option<String>; PARAMETERS.len()]>,
    tags: OnceLock<Vec<(String, String)>>,
    upload: OnceLock<Box<ContinuedUpload>>,
}

/// How a request was signed, according to the verification of its signature.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SignatureFacts {
    /// `REST-HEADER`, `REST-QUERY-STRING` or `POST`.
    pub(crate) kind: Option<&'static str>,
    /// `AWS4-HMAC-SHA256`, or `AWS`.
    pub(crate) version: Option<&'static str>,
    /// When the request was signed, in seconds since 1970.
    pub(crate) signed_at: Option<i64>,
    /// Whether this is a presigned URL or a Version 2 signature that does not cover the body.
    pub(crate) omits_payload: bool,
    /// Whether this is a presigned URL that is valid for only one range.
    pub(crate) fixes_range: bool,
}

impl SignatureFacts {
    /// Whether the signature is in a URL, whose holder may not be its signer.
    pub(crate) fn is_presigned(&self) -> bool {
        self.kind == Some("REST-QUERY-STRING")
    }
}

/// For how many seconds the credentials that a request creates will be valid.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Lifetime {
    Session(u64),
    AccessKey(u64),
}

/// The condition keys whose value is a query parameter. Each row has the key, the parameter's name,
/// and whether the key applies only to listings.
const PARAMETERS: [(&str, &str, bool); 4] = [
    ("s3:prefix", "prefix", true),
    ("s3:delimiter", "delimiter", true),
    ("s3:max-keys", "max-keys", true),
    ("s3:versionid", "versionId", false),
];

/// The most request tags that policies see. An object with more than ten is refused anyway.
const TAGS_MAX: usize = 64;

/// Condition keys whose value is a header, each with the header's name. The `s3:x-amz-*` keys are
/// not listed, because they contain the name of their header.
const HEADERS: [(&str, &str); 7] = [
    ("aws:useragent", "user-agent"),
    ("aws:referer", "referer"),
    ("s3:if-match", "if-match"),
    ("s3:if-none-match", "if-none-match"),
    ("s3:object-lock-legal-hold", "x-amz-object-lock-legal-hold"),
    ("s3:object-lock-mode", "x-amz-object-lock-mode"),
    ("s3:object-lock-retain-until-date", "x-amz-object-lock-retain-until-date"),
];

impl RequestFacts {
    /// The facts of a verified request, whose extensions hold its [`SignatureFacts`].
    pub(crate) fn of(parts: &Parts, origin: ClientOrigin, now: i64, region: Arc<str>) -> Self {
        Self {
            headers: original_headers::as_sent(parts),
            uri: parts.uri.clone(),
            origin,
            is_origin_tested: OnceLock::new(),
            is_internal: LocalIdentity::is_node(parts),
            is_local: LocalIdentity::of(parts).is_some(),
            now,
            region,
            signature: parts.extensions.get().copied().unwrap_or_default(),
            operation: OnceLock::new(),
            lifetime: None,
            budget: Arc::default(),
            parameters: OnceLock::new(),
            tags: OnceLock::new(),
            upload: OnceLock::new(),
        }
    }

    /// Whether the request is a presigned URL of Signature Version 2.
    pub(crate) fn is_presigned_by_version_2(&self) -> bool {
        self.signature.is_presigned() && self.signature.version == Some("AWS")
    }

    /// Whether the request is a presigned URL whose holder may read only one range.
    pub(crate) const fn has_fixed_range(&self) -> bool {
        self.signature.fixes_range
    }

    /// The client's origin, if a decision so far may have depended on it.
    pub(crate) fn tested_origin(&self) -> Option<&ClientOrigin> {
        self.is_origin_tested.get().map(|()| &self.origin)
    }

    fn test_origin(&self) -> &ClientOrigin {
        self.is_origin_tested.get_or_init(|| ());
        &self.origin
    }

    /// Makes a decision for `sender`, and again for each other origin that the sender may have, if
    /// the origin matters. All of these must allow the request (INV-GATE-6).
    pub(super) fn decide_for_each_origin<'a, T>(
        &self,
        sender: Sender<'a>,
        decide: impl Fn(Sender<'a>) -> T,
        stricter: impl Fn(T, T) -> T,
    ) -> T {
        let first = decide(sender);
        let others = self.tested_origin().into_iter().flat_map(ClientOrigin::alternatives);
        others.map(|it| decide(Sender { origin: Some(it), ..sender })).fold(first, stricter)
    }

    /// Records the operation that the request was routed to.
    pub(crate) fn set_operation(&self, operation: &'static str) {
        self.operation.get_or_init(|| operation);
    }

    /// The recorded operation; empty before the request is routed.
    pub(crate) fn routed_operation(&self) -> &'static str {
        self.operation.get().copied().unwrap_or_default()
    }

    /// Records that the request is a part or the completion of this upload.
    pub(crate) fn set_upload(&self, upload: OperationId) {
        self.upload.get_or_init(|| Box::new(ContinuedUpload::new(upload)));
    }

    /// The request's upload, if it must be read before a decision is valid.
    pub(super) fn needed_upload(&self) -> Option<&ContinuedUpload> {
        self.upload.get().map(Box::as_ref).filter(|upload| upload.is_needed())
    }

    /// The same request with other headers.
    pub(crate) fn with_headers(&self, headers: HeaderMap) -> Self {
        Self { headers, tags: OnceLock::new(), ..self.clone() }
    }

    /// A copy of these facts with the operation `name` and this `lifetime`, for STS and admin
    /// requests.
    pub(crate) fn for_operation(&self, name: &'static str, lifetime: Option<Lifetime>) -> Self {
        Self { operation: name.into(), lifetime, ..self.clone() }
    }

    /// A hypothetical request, for `adminctl policy explain` and for finding the prefixes that a
    /// user may list. It has no headers. It keeps this request's TLS status and, unless `client` is
    /// given, its client address.
    pub(crate) fn simulated(&self, uri: Uri, client: Option<IpAddr>, is_signed: bool) -> Self {
        Self {
            uri,
            origin: client.map_or_else(|| self.origin.clone(), |client| self.origin.at(client)),
            signature: if is_signed { self.signature } else { SignatureFacts::default() },
            parameters: OnceLock::new(),
            operation: OnceLock::new(),
            ..self.with_headers(HeaderMap::new())
        }
    }

    /// `s3:ObjectCreationOperation`: true for the request that creates an object, and false for the
    /// earlier steps of a multipart upload.
    fn creates_object(&self) -> Option<bool> {
        match self.operation() {
            "PutObject" | "CopyObject" | "CompleteMultipartUpload" => Some(true),
            "CreateMultipartUpload" | "UploadPart" | "UploadPartCopy" => Some(false),
            _ => None,
        }
    }

    /// The days from now to the retain-until date that the request sets, rounded up.
    fn retention_days(&self) -> Option<u64> {
        let until = self.header("x-amz-object-lock-retain-until-date")?;
        let until = OffsetDateTime::parse(&until, &Rfc3339).ok()?.unix_timestamp();
        Some(u64::try_from(until - self.now).unwrap_or(0).div_ceil(86_400))
    }

    fn is_listing(&self) -> bool {
        matches!(
            self.operation(),
            "ListObjects" | "ListObjectsV2" | "ListObjectVersions" | "ListMultipartUploads"
        )
    }

    pub(crate) const fn now_micros(&self) -> u64 {
        self.now.unsigned_abs() * 1_000_000
    }

    fn header(&self, name: &str) -> Option<String> {
        let value = self.headers.get(name)?;
        Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
    }

    fn parameters(&self) -> &[Option<String>] {
        self.parameters.get_or_init(|| {
            let query = query::pairs(self.uri.query().unwrap_or_default());
            PARAMETERS.map(|(_, name, _)| query::value(&query, name).map(str::to_owned))
        })
    }

    /// The names and values in the request's `x-amz-tagging` header.
    fn tags(&self) -> &[(String, String)] {
        self.tags.get_or_init(|| {
            // The header must not satisfy a policy's condition in a write that ignores the header.
            let mut writes = ["Abort", "CreateBucket", "Delete", "Put"].into_iter();
            let is_ignored = match self.routed_operation() {
                "PutObject" | "PutObjectTagging" => false,
                "CopyObject" if !is_replica_write(&self.headers) => {
                    self.header("x-amz-tagging-directive").as_deref() != Some("REPLACE")
                }
                operation => writes.any(|kind| operation.starts_with(kind)),
            };
            let text = self.header("x-amz-tagging").filter(|_| !is_ignored).unwrap_or_default();
            let pairs = query::pairs(&text).into_iter().take(TAGS_MAX);
            pairs.map(|(name, value)| (name.into_owned(), value.into_owned())).collect()
        })
    }

    fn value(&self, key: &str) -> Option<String> {
        if let (Some(upload), ALGORITHM | KEY_ID) = (self.upload.get(), key) {
            return upload.value(key);
        }
        if let Some(at) = PARAMETERS.iter().position(|(known, ..)| *known == key) {
            let (.., is_of_listings) = PARAMETERS[at];
            let applies = !is_of_listings || self.is_listing();
            return applies.then(|| self.parameters()[at].clone())?;
        }
        if let Some((_, name)) = HEADERS.iter().find(|(known, _)| *known == key) {
            return self.header(name);
        }
        match key {
            // No request comes through an AWS service.
            "aws:viaawsservice" | "aws:principalisawsservice" => Some(false.to_string()),
            "aws:requestedregion" => Some(self.region.to_string()),
            "s3:objectcreationoperation" => self.creates_object().map(|is_it| is_it.to_string()),
            "sts:durationseconds" | "svc:durationseconds" => match (key, self.lifetime?) {
                ("sts:durationseconds", Lifetime::Session(seconds))
                | ("svc:durationseconds", Lifetime::AccessKey(seconds)) => {
                    Some(seconds.to_string())
                }
                _ => None,
            },
            "s3:object-lock-remaining-retention-days" => {
                self.retention_days().map(|days| days.to_string())
            }
            "s3:x-amz-content-sha256" if self.signature.omits_payload => {
                Some(UNSIGNED_PAYLOAD.to_owned())
            }
            "aws:sourceip" => self.test_origin().address.map(|address| address.to_string()),
            "aws:securetransport" => Some(self.test_origin().is_tls.to_string()),
            "aws:currenttime" => Some(iso_8601(self.now)),
            "aws:epochtime" => Some(self.now.to_string()),
            "s3:authtype" => self.signature.kind.map(str::to_owned),
            "s3:signatureversion" => self.signature.version.map(str::to_owned),
            "s3:signatureage" => {
                let age = self.now - self.signature.signed_at?;
                Some((age.max(0) * 1000).to_string())
            }
            _ => self.header(key.strip_prefix("s3:").filter(|name| name.starts_with("x-amz-"))?),
        }
    }
}

impl ConditionFacts for RequestFacts {
    fn values(&self, key: &str) -> Option<Vec<String>> {
        if let Some(name) = key.strip_prefix("s3:requestobjecttag/") {
            return Some(values_of_tag(self.tags(), name));
        }
        if key == "s3:requestobjecttagkeys" {
            return Some(self.tags().iter().map(|(name, _)| name.clone()).collect());
        }
        self.value(key).map(|value| vec![value])
    }

    fn operation(&self) -> &str {
        self.operation.get().copied().unwrap_or_default()
    }
}

/// The sender of a request, as policies see them.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) principal: Principal<'a>,
    /// The account name; empty if anonymous. Each user is a separate account. Likewise, a bucket's
    /// account (`s3:ResourceAccount`) is the name of its owner.
    account: &'a str,
    /// The user's creation time, which distinguishes them from a later user of the same name.
    pub(crate) made_micros: u64,
    /// The user's groups, and the directory that knows which of them are enabled.
    groups: Option<(&'a SortedNames, &'a Directory)>,
    /// Whether the request is signed with a service account or with temporary credentials.
    has_derived_key: bool,
    session: Option<&'a Session>,
    claims: Option<directory::ProviderClaims<'a>>,
    /// Takes the place of the request's own address and scheme.
    origin: Option<PossibleOrigin>,
}

impl<'a> Sender<'a> {
    pub(crate) const ANONYMOUS: Self = Self {
        principal: Principal::Anonymous,
        account: "",
        made_micros: 0,
        groups: None,
        has_derived_key: false,
        session: None,
        claims: None,
        origin: None,
    };

    /// Root, signing with the credentials that the nodes were started with.
    pub(crate) const fn root(name: &'a str) -> Self {
        Self { principal: Principal::Root, account: name, ..Self::ANONYMOUS }
    }

    /// A user, access key or session from the user directory.
    pub(crate) fn of(
        caller: &'a Caller,
        known: &directory::DirectoryCaller<'a>,
        directory: &'a Directory,
    ) -> Self {
        let user = directory.user(known.user).filter(|_| !known.is_root_child);
        Self {
            principal: known.principal(),
            account: known.user,
            made_micros: user.map_or(0, |user| user.created_micros),
            groups: user.map(|user| (&user.groups, directory)),
            has_derived_key: known.kind != directory::CallerKind::User,
            session: caller.session(),
            claims: known.claims,
            origin: None,
        }
    }

    fn values(&self, key: &str) -> Option<Vec<String>> {
        match key {
            "aws:principalaccount" if !self.account.is_empty() => {
                Some(vec![self.account.to_owned()])
            }
            "aws:sourceip" => Some(vec![self.origin?.source_ip()]),
            "aws:securetransport" => Some(vec![self.origin?.is_tls.to_string()]),
            "aws:groups" => {
                let (groups, directory) = self.groups?;
                let is_enabled = |name: &str| directory.group(name).is_some_and(|it| it.is_enabled);
                Some(
                    groups
                        .iter()
                        .filter(|name| is_enabled(name))
                        .map(ToString::to_string)
                        .collect(),
                )
            }
            // AWS sets this key only for temporary credentials. Holdfast has no MFA.
            "aws:multifactorauthpresent" => self.session.map(|_| vec![false.to_string()]),
            "aws:tokenissuetime" => {
                let issued = self.session?.issued_micros / 1_000_000;
                Some(vec![iso_8601(i64::try_from(issued).ok()?)])
            }
            // Claims from an identity provider.
            _ if key.starts_with("jwt:") || key.starts_with("ldap:") => self.claims?.values(key),
            _ => None,
        }
    }
}

/// A request's facts together with those of one decision: the bucket's owner, the sender, and the
/// object's tags once they have been read.
pub(crate) struct DecisionFacts<'a> {
    pub(crate) request: &'a Arc<RequestFacts>,
    /// The action being evaluated; `None` in [`super::denial`], whose actions concern no bucket.
    pub(crate) asked: Option<&'a RequiredAction>,
    pub(crate) owner: &'a str,
    pub(crate) sender: Sender<'a>,
    pub(crate) object_tags: Option<&'a [(String, String)]>,
    /// Set when a policy asks for tags that are not known yet.
    pub(crate) wants_tags: &'a Cell<bool>,
}

impl ConditionFacts for DecisionFacts<'_> {
    fn values(&self, key: &str) -> Option<Vec<String>> {
        let own = self.asked.and_then(|asked| match key {
            "s3:prefix" => asked.prefix.clone(),
            // A hypothetical listing uses the delimiter that clients usually send.
            "s3:delimiter" => asked.prefix.as_ref().map(|_| "/".to_owned()),
            "s3:if-match" => asked.if_match.clone(),
            "s3:versionid" => asked.version.clone(),
            _ => None,
        });
        if let Some(value) = own {
            return Some(vec![value]);
        }
        match key {
            "s3:resourceaccount" | "aws:resourceaccount" => Some(vec![self.owner.to_owned()]),
            _ => match key.strip_prefix("s3:existingobjecttag/") {
                Some(name) => {
                    if self.object_tags.is_none() {
                        self.wants_tags.set(true);
                    }
                    Some(values_of_tag(self.object_tags?, name))
                }
                None => self.sender.values(key).or_else(|| self.request.values(key)),
            },
        }
    }

    fn operation(&self) -> &str {
        self.request.operation()
    }

    fn has_derived_key(&self) -> bool {
        self.sender.has_derived_key
    }
}

fn values_of_tag(tags: &[(String, String)], name: &str) -> Vec<String> {
    let named = tags.iter().filter(|(tag, _)| tag.eq_ignore_ascii_case(name));
    named.map(|(_, value)| value.clone()).collect()
}

fn iso_8601(seconds: i64) -> String {
    let at = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    at.format(&Rfc3339).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use holdfast_iam::{
        Effect, ExplainedPolicy, PermissionQuery, Policies, Policy, PolicyKind, decide,
        directory::{
            Change, Parent, SealingKey, SealingKeys, Secret,
            sessions::{self, SessionRequest},
        },
        keys,
    };
    use http::{HeaderName, HeaderValue};

    use super::*;

    const NOW: u64 = 1_900_000_000_000_000;

    /// Temporary credentials of alice, who is in a group, with every claim that an identity
    /// provider can supply.
    fn alice() -> (Directory, Caller) {
        let mut directory = Directory::new(&["root-user"]);
        let (user, secret) = ("alice".to_owned(), Some(Secret::new("secret-of-alice".to_owned())));
        let change = Change::PutUser { user: user.clone(), secret, is_enabled: None };
        directory.change(change, NOW).expect("a user");
        let change = Change::AddMembers { group: "staff".to_owned(), users: vec![user] };
        directory.change(change, NOW).expect("a member");
        let sealing =
            SealingKeys { current: SealingKey::of_secret(b"secret"), earlier: Vec::new() };
        let claims = keys::all().filter(|key| key.starts_with("jwt:") || key.starts_with("ldap:"));
        let request = SessionRequest {
            parent: Parent::user("alice"),
            policy: None,
            policies: Vec::new(),
            claims: claims.map(|key| (key.to_owned(), "said".to_owned())).collect(),
            issued_micros: NOW,
            expires_micros: NOW + 900_000_000,
        };
        let given = sessions::issue(
            holdfast_iam::Dialect::Aws,
            &directory,
            &sealing,
            &request,
            &mut |room: &mut [u8]| room.fill(7),
        );
        let given = given.expect("a session");
        let session = sessions::open(&sealing, given.token.reveal(), &given.access_key, NOW);
        (directory, Caller::Session(Arc::new(session.expect("it is open"))))
    }

    /// Every condition key that a new policy may use has a value in some request. For each key, a
    /// policy that requires the key is evaluated against a request that has all headers and
    /// parameters.
    #[test]
    fn requests_have_every_key_that_policies_can_ask_for() {
        let named = keys::all().filter_map(|key| key.strip_prefix("s3:"));
        let named = named.filter(|name| name.starts_with("x-amz-"));
        let named = named.chain(HEADERS.map(|(_, name)| name)).map(|name| (name, "said"));
        let headers = named.chain([("x-amz-tagging", "KEY=said")]).map(|(name, value)| {
            let name = HeaderName::from_bytes(name.as_bytes()).expect("a name");
            (name, HeaderValue::from_static(value))
        });
        let query = PARAMETERS.map(|(_, name, _)| format!("{name}=1")).join("&");
        let request = http::Request::get(format!("/b/k?{query}")).extension(SignatureFacts {
            kind: Some("REST-HEADER"),
            version: Some("AWS4-HMAC-SHA256"),
            signed_at: Some(1_900_000_000),
            omits_payload: false,
            fixes_range: false,
        });
        let (mut parts, ()) = request.body(()).expect("a request").into_parts();
        parts.headers = headers.collect();
        let until = HeaderValue::from_static("2040-01-01T00:00:00Z");
        parts.headers.insert("x-amz-object-lock-retain-until-date", until);
        let origin = ClientOrigin::default().at(IpAddr::from([10, 0, 0, 7]));
        let request = RequestFacts::of(&parts, origin, 1_900_000_000, "eu-north-1".into());
        let (directory, caller) = alice();
        let known = caller.look_up_in(&directory, NOW).expect("the session holds");
        for key in keys::all() {
            let request = Arc::new(match key {
                "sts:DurationSeconds" => request.for_operation("", Some(Lifetime::Session(900))),
                "svc:DurationSeconds" => request.for_operation("", Some(Lifetime::AccessKey(9))),
                "s3:ObjectCreationOperation" => request.for_operation("PutObject", None),
                _ => request.for_operation("ListObjects", None),
            });
            let facts = DecisionFacts {
                request: &request,
                asked: None,
                owner: "alice",
                sender: Sender::of(&caller, &known, &directory),
                object_tags: Some(&[("KEY".to_owned(), "said".to_owned())]),
                wants_tags: &Cell::new(false),
            };
            let principal = facts.sender.principal;
            let resource = "arn:aws:s3:::b/k";
            let ask =
                PermissionQuery { principal, action: "s3:GetObject", resource, facts: &facts };
            let text = format!(
                r#"{{"Statement": {{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*",
                    "Condition": {{"Null": {{"{key}": "false"}}}}}}}}"#
            );
            let policy = Policy::parse(&text, PolicyKind::Identity).expect(key);
            let identity = [ExplainedPolicy { name: "policy", policy: &policy }];
            let policies = Policies { identity: &identity, ..Policies::default() };
            assert_eq!(decide(&ask, &policies).effect, Effect::Allowed, "no request has {key}");
        }
    }
}
