//! What policies may want to know of a request.

use std::{cell::Cell, net::IpAddr, sync::Arc};

use holdfast_iam::{
    ConditionFacts, Principal,
    directory::{self, Directory, SortedNames, sessions::Session},
};
use holdfast_sigv4::date;
use http::{HeaderMap, Uri, header, request::Parts};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::{
    identity::{Caller, asks::AskedAction},
    request::query,
};

/// A request as policies see it. Each value is made when a policy asks for it.
#[derive(Debug, Clone)]
pub(crate) struct RequestFacts {
    pub(crate) headers: HeaderMap,
    pub(crate) uri: Uri,
    /// The other end of the connection, or the client behind it ([`crate::proxies`]).
    pub(crate) client: Option<IpAddr>,
    pub(crate) is_tls: bool,
    /// Seconds since 1970.
    pub(crate) now: i64,
    /// The cluster's region. Clients may sign for any.
    pub(crate) region: Arc<str>,
    pub(crate) signature: SignatureFacts,
}

/// How a request was signed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SignatureFacts {
    /// `REST-HEADER`, `REST-QUERY-STRING` or `POST`.
    pub(crate) kind: Option<&'static str>,
    /// `AWS4-HMAC-SHA256`, or `AWS`.
    pub(crate) version: Option<&'static str>,
    /// Seconds since 1970.
    pub(crate) signed_at: Option<i64>,
}

/// How long a temporary key is to last, as STS takes it.
pub(crate) const SESSION_SECONDS: &str = "DurationSeconds";

/// Keys whose value is a parameter of the query.
const PARAMETERS: [(&str, &str); 5] = [
    ("s3:prefix", "prefix"),
    ("s3:delimiter", "delimiter"),
    ("s3:max-keys", "max-keys"),
    ("s3:versionid", "versionId"),
    ("sts:durationseconds", SESSION_SECONDS),
];

/// Keys whose value is a header with another beginning.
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
    /// Those of a request that is none of S3's.
    pub(crate) fn of(
        parts: &Parts,
        client: Option<IpAddr>,
        is_tls: bool,
        now: i64,
        region: Arc<str>,
    ) -> Self {
        let signature = parts.extensions.get().copied();
        let signature = signature.unwrap_or_else(|| signature_of(&parts.headers, &parts.uri));
        let (headers, uri) = (parts.headers.clone(), parts.uri.clone());
        Self { headers, uri, client, is_tls, now, region, signature }
    }

    /// Whether the request makes an object at once, and not by parts (IAM condition key `s3:ObjectCreationOperation`).
    fn makes_object(&self) -> String {
        let query = query::pairs(self.uri.query().unwrap_or_default());
        let has = |name| query.iter().any(|(known, _)| known == name);
        (!has("uploads") && !has("partNumber")).to_string()
    }

    pub(crate) const fn now_micros(&self) -> u64 {
        self.now.unsigned_abs() * 1_000_000
    }

    fn header(&self, name: &str) -> Option<String> {
        let value = self.headers.get(name)?;
        Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
    }

    fn parameter(&self, name: &str) -> Option<String> {
        let query = query::pairs(self.uri.query().unwrap_or_default());
        query::value(&query, name).map(str::to_owned)
    }

    /// Tags that the request brings, as names and values.
    fn tags(&self) -> Vec<(String, String)> {
        let text = self.header("x-amz-tagging").unwrap_or_default();
        let pairs = query::pairs(&text);
        pairs.into_iter().map(|(name, value)| (name.into_owned(), value.into_owned())).collect()
    }

    fn value(&self, key: &str) -> Option<String> {
        if let Some((_, name)) = PARAMETERS.iter().find(|(known, _)| *known == key) {
            return self.parameter(name);
        }
        if let Some((_, name)) = HEADERS.iter().find(|(known, _)| *known == key) {
            return self.header(name);
        }
        match key {
            // Nothing comes here by way of a service of AWS.
            "aws:viaawsservice" | "aws:principalisawsservice" => Some(false.to_string()),
            "aws:requestedregion" => Some(self.region.to_string()),
            "s3:objectcreationoperation" => Some(self.makes_object()),
            "aws:sourceip" => self.client.map(|address| address.to_string()),
            "aws:securetransport" => Some(self.is_tls.to_string()),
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
            let of =
                |(tag, value): (String, String)| tag.eq_ignore_ascii_case(name).then_some(value);
            return Some(self.tags().into_iter().filter_map(of).collect());
        }
        if key == "s3:requestobjecttagkeys" {
            return Some(self.tags().into_iter().map(|(name, _)| name).collect());
        }
        self.value(key).map(|value| vec![value])
    }
}

/// Who sends a request, as policies see him.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) principal: Principal<'a>,
    /// Each user is an account of his own, as buckets' owners are (`s3:ResourceAccount`); empty for strangers.
    account: &'a str,
    /// When the user was made: another one may come to have his name.
    pub(crate) made_micros: u64,
    groups: Option<&'a SortedNames>,
    session: Option<&'a Session>,
}

impl<'a> Sender<'a> {
    pub(crate) const STRANGER: Self = Self {
        principal: Principal::Anonymous,
        account: "",
        made_micros: 0,
        groups: None,
        session: None,
    };

    /// Root with the keys of the nodes.
    pub(crate) const fn root(name: &'a str) -> Self {
        Self { principal: Principal::Root, account: name, ..Self::STRANGER }
    }

    /// Somebody whom the directory knows.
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
            groups: user.map(|user| &user.groups),
            session: caller.session(),
        }
    }

    fn values(&self, key: &str) -> Option<Vec<String>> {
        match key {
            "aws:principalaccount" if !self.account.is_empty() => {
                Some(vec![self.account.to_owned()])
            }
            "aws:groups" => Some(self.groups?.iter().map(ToString::to_string).collect()),
            // AWS says it of temporary keys alone. Nobody has a second factor here.
            "aws:multifactorauthpresent" => self.session.map(|_| vec![false.to_string()]),
            "aws:tokenissuetime" => {
                let issued = self.session?.issued_micros / 1_000_000;
                Some(vec![iso_8601(i64::try_from(issued).ok()?)])
            }
            // What an identity provider says of him, several values in lines.
            _ if key.starts_with("jwt:") => {
                let mut claims = self.session?.claims.iter();
                let (_, text) = claims.find(|(name, _)| name.eq_ignore_ascii_case(key))?;
                Some(text.lines().map(str::to_owned).collect())
            }
            _ => None,
        }
    }
}

/// The facts of a request to one bucket: whose it is, who sends it, and the tags of the object once that was looked at.
pub(crate) struct InBucket<'a> {
    pub(crate) request: &'a Arc<RequestFacts>,
    /// What the request asks for; `None` when that concerns no bucket.
    pub(crate) asked: Option<&'a AskedAction>,
    pub(crate) owner: &'a str,
    pub(crate) sender: Sender<'a>,
    pub(crate) object_tags: Option<&'a [(String, String)]>,
    /// Set when a policy asks for tags that are not known yet.
    pub(crate) wants_tags: &'a Cell<bool>,
}

impl ConditionFacts for InBucket<'_> {
    fn values(&self, key: &str) -> Option<Vec<String>> {
        let own = self.asked.and_then(|asked| match key {
            "s3:prefix" => asked.prefix.clone(),
            // As a client lists what begins so.
            "s3:delimiter" => asked.prefix.as_ref().map(|_| "/".to_owned()),
            "s3:if-match" => asked.if_match.clone(),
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
                    let tags = self.object_tags?.iter();
                    let of = |(tag, value): &(String, String)| {
                        tag.eq_ignore_ascii_case(name).then(|| value.clone())
                    };
                    Some(tags.filter_map(of).collect())
                }
                None => self.sender.values(key).or_else(|| self.request.values(key)),
            },
        }
    }
}

fn iso_8601(seconds: i64) -> String {
    let at = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    at.format(&Rfc3339).unwrap_or_default()
}

/// How a request was signed, by where the signature stands.
pub(crate) fn signature_of(headers: &HeaderMap, uri: &Uri) -> SignatureFacts {
    let query = query::pairs(uri.query().unwrap_or_default());
    let in_header = headers.contains_key(header::AUTHORIZATION);
    let signed = query::value(&query, "X-Amz-Date").map(str::to_owned);
    let signed = signed.or_else(|| {
        headers.get("x-amz-date").and_then(|value| value.to_str().ok()).map(str::to_owned)
    });
    let in_query = query::value(&query, "X-Amz-Signature").map(|_| "REST-QUERY-STRING");
    let kind = if in_header { Some("REST-HEADER") } else { in_query };
    SignatureFacts {
        kind,
        version: kind.map(|_| "AWS4-HMAC-SHA256"),
        signed_at: signed.and_then(|text| date::parse(&text)),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_iam::{
        Ask, Effect, ExplainedPolicy, Policies, Policy, PolicyKind, decide,
        directory::{
            Change, Parent, SealingKey, SealingKeys, Secret,
            sessions::{self, SessionRequest},
        },
        keys,
    };
    use http::{HeaderName, HeaderValue};

    use super::*;

    const NOW: u64 = 1_900_000_000_000_000;

    /// A temporary key of alice, who is in a group, with all that an identity provider can say.
    fn alice() -> (Directory, Caller) {
        let mut directory = Directory::new(&["root-user"]);
        let (user, secret) = ("alice".to_owned(), Some(Secret::new("secret-of-alice".to_owned())));
        let change = Change::PutUser { user: user.clone(), secret, is_enabled: None };
        directory.change(change, NOW).expect("a user");
        let change = Change::AddMembers { group: "staff".to_owned(), users: vec![user] };
        directory.change(change, NOW).expect("a member");
        let sealing =
            SealingKeys { current: SealingKey::of_secret(b"secret"), earlier: Vec::new() };
        let claims = keys::all().filter(|key| key.starts_with("jwt:"));
        let request = SessionRequest {
            parent: Parent::user("alice"),
            policy: None,
            policies: Vec::new(),
            claims: claims.map(|key| (key.to_owned(), "said".to_owned())).collect(),
            issued_micros: NOW,
            expires_micros: NOW + 900_000_000,
        };
        let given =
            sessions::issue(&directory, &sealing, &request, &mut |room: &mut [u8]| room.fill(7));
        let given = given.expect("a session");
        let session = sessions::open(&sealing, given.token.reveal(), &given.access_key, NOW);
        (directory, Caller::Session(Arc::new(session.expect("it is open"))))
    }

    /// Goal: no policy waits for what never comes. Method: each key that new policies can ask for, in a policy that allows the
    /// requests which have it, and a request with everything that a request can have.
    #[test]
    fn requests_have_every_key_that_policies_can_ask_for() {
        let named = keys::all().filter_map(|key| key.strip_prefix("s3:"));
        let named = named.filter(|name| name.starts_with("x-amz-"));
        let named = named.chain(HEADERS.map(|(_, name)| name)).map(|name| (name, "said"));
        let headers = named.chain([("x-amz-tagging", "KEY=said")]).map(|(name, value)| {
            let name = HeaderName::from_bytes(name.as_bytes()).expect("a name");
            (name, HeaderValue::from_static(value))
        });
        let query = PARAMETERS.map(|(_, name)| format!("{name}=1")).join("&");
        let (kind, version) = (Some("REST-HEADER"), Some("AWS4-HMAC-SHA256"));
        let request = Arc::new(RequestFacts {
            headers: headers.collect(),
            uri: format!("/b/k?{query}").parse().expect("a URI"),
            client: Some(IpAddr::from([10, 0, 0, 7])),
            is_tls: true,
            now: 1_900_000_000,
            region: "eu-north-1".into(),
            signature: SignatureFacts { kind, version, signed_at: Some(1_900_000_000) },
        });
        let (directory, caller) = alice();
        let known = caller.known_in(&directory, NOW).expect("the session holds");
        let facts = InBucket {
            request: &request,
            asked: None,
            owner: "alice",
            sender: Sender::of(&caller, &known, &directory),
            object_tags: Some(&[("KEY".to_owned(), "said".to_owned())]),
            wants_tags: &Cell::new(false),
        };
        let (principal, action) = (facts.sender.principal, "s3:GetObject");
        let ask = Ask { principal, action, resource: "arn:aws:s3:::b/k", facts: &facts };
        for key in keys::all() {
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
