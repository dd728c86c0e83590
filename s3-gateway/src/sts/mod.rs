//! The Security Token Service (STS), which issues temporary credentials. It is served at `POST /`,
//! where SDKs look for it when they are given the store's endpoint.
//!
//! | action | allowed for |
//! |---|---|
//! | `AssumeRole` | root and users, with their own credentials, unless a policy denies it |
//! | `AssumeRoleWithWebIdentity` | holders of the provider's tokens, unless a policy denies it |
//! | `AssumeRoleWithLDAPIdentity` | LDAP users who have a policy, unless one denies it |
//! | `GetCallerIdentity` | any signed request, except from the other site |
//!
//! The *other site* is the peer in a pair of primary and standby clusters. There are no roles. A
//! session has the permissions of its user, restricted by the request's session policy if there is
//! one. Responses use the XML format of STS.

mod answer;
mod ldap;
mod role;
mod web;

use std::{collections::BTreeMap, sync::Arc};

use futures::StreamExt as _;
use holdfast_iam::{
    Dialect,
    directory::{
        Directory, Parent, SealingKeys, limits,
        sessions::{self, SessionError, SessionRequest},
    },
};
use holdfast_services::{minio_origin, openid::WebIdentity};
use holdfast_types::seam::{Clock, Random};
use http::{HeaderValue, Response, StatusCode, request::Parts};
use http_body_util::{BodyExt as _, Limited};
use s3s::{Body, S3Result};
use sha2::{Digest as _, Sha256};

pub(crate) use self::{answer::refused, ldap::LdapSignIn};
use self::{
    answer::{StsResult, answer},
    role::AssumedRole,
};
use crate::{
    activity::{
        RequestActivity,
        judgement::{DecisionRecord, DecisionSignificance},
    },
    body::request_body::RequestBody,
    context::RequestInfo,
    error::{denied, detail_of, invalid, not_implemented, s3_error},
    identity::{
        Caller, Users,
        asks::RequiredAction,
        denial::denial,
        facts::{Lifetime, RequestFacts},
    },
    idle_timeout::IDLE_MAX,
    query::{self, Pair},
};

/// The parameter that says how long the credentials are to be valid.
const SESSION_SECONDS: &str = "DurationSeconds";

/// Holdfast's own parameter, which requests the longest lifetime that the user's policies allow, up
/// to the given value.
const SESSION_SECONDS_MAX: &str = "MaxDurationSeconds";

/// The supported actions, each with the reason that is recorded when it is allowed.
const ACTIONS: [(&str, &str); 4] = [
    ("AssumeRoleWithLDAPIdentity", "the LDAP server authenticates the caller"),
    ("GetCallerIdentity", "any authenticated caller can query their own identity"),
    ("AssumeRole", "any user can request temporary credentials for themselves"),
    ("AssumeRoleWithWebIdentity", "the identity provider authenticates the caller"),
];

/// The accepted parameters. Some of them have no effect on permissions, because Holdfast has no
/// roles, and verifies a token only with the identity provider's keys.
const PARAMETERS: [&str; 14] = [
    "Action",
    SESSION_SECONDS,
    SESSION_SECONDS_MAX,
    "ExternalId",
    "LDAPPassword",
    "LDAPUsername",
    "Policy",
    "RoleArn",
    "RoleSessionName",
    "SourceIdentity",
    "Version",
    "WebIdentityAccessToken",
    "WebIdentityRefreshToken",
    "WebIdentityToken",
];

/// The prefixes of AssumeRole's session tags. Tags are accepted and have no effect, as in MinIO.
/// That widens no session, because policies cannot test `aws:PrincipalTag`.
const SESSION_TAGS: [&str; 2] = ["Tags.member.", "TransitiveTagKeys.member."];

/// The maximum size of a form, enough for an identity provider's token and a policy.
const BODY_BYTES_MAX: usize = 64 << 10;

/// The lifetime of a session if the request specifies none.
const SECONDS_DEFAULT: u64 = 3_600;

/// Buffers the form of an STS request. If the request is signed, also sets `x-amz-content-sha256`,
/// which the verification of the signature needs.
///
/// # Errors
/// When the form is too long, is truncated or does not arrive in time.
pub(crate) async fn hashed(parts: &mut Parts, body: Body) -> S3Result<Body> {
    let whole = tokio::time::timeout(IDLE_MAX, Limited::new(body, BODY_BYTES_MAX).collect()).await;
    let whole = whole.ok().and_then(Result::ok);
    let whole =
        whole.ok_or_else(|| invalid("InvalidRequest", "the form is truncated or too long"))?;
    let bytes = whole.to_bytes();
    // Policy conditions can test `x-amz-content-sha256`, so it is added only to signed requests.
    let is_signed = parts.headers.contains_key(http::header::AUTHORIZATION)
        || parts.uri.query().is_some_and(|query| query.contains("X-Amz-Signature"));
    if is_signed && !parts.headers.contains_key("x-amz-content-sha256") {
        let hash = hex::encode(Sha256::digest(&bytes));
        let hash = HeaderValue::from_str(&hash).expect("hex digits are valid in a header");
        parts.headers.insert("x-amz-content-sha256", hash);
    }
    Ok(bytes.into())
}

/// Issues temporary credentials.
pub(crate) struct TokenService {
    pub(crate) users: Arc<Users>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) ldap: Option<LdapSignIn>,
    pub(crate) web: Option<Arc<dyn WebIdentity>>,
    /// The longest lifetime of a session.
    pub(crate) seconds_max: u64,
}

impl TokenService {
    /// Serves an STS request. A refusal is returned as a response, because STS has its own XML
    /// format for errors.
    ///
    /// # Errors
    /// When the body cannot be read, is too long or is not UTF-8.
    pub(crate) async fn call(
        &self,
        caller: &Caller,
        access_key: &str,
        body: RequestBody,
        request_info: &RequestInfo,
        facts: &RequestFacts,
    ) -> S3Result<Response<Body>> {
        let RequestInfo { request_id, activity, .. } = request_info;
        let text = read(body).await?;
        // MinIO's clients put the parameters in the URL.
        let in_url = facts.uri.query();
        let mut form = query::pairs(&text);
        form.extend(query::pairs(in_url.unwrap_or_default()));
        let field = |name: &str| query::value(&form, name).filter(|text| !text.is_empty());
        let (action, granted) = match action_of(&form) {
            Ok(known) => known,
            Err(error) => return Ok(refused(&error, request_id)),
        };
        activity.name(action);
        let admitted = self.users.site.admit(caller.is_root()).await.map_err(s3_error);
        let done = match (action, admitted) {
            ("GetCallerIdentity", _) => self.identity(caller, access_key).await,
            (_, Err(refusal)) => Err(refusal),
            ("AssumeRoleWithLDAPIdentity", _) => {
                self.assume_by_password(&field, facts, activity).await
            }
            ("AssumeRole", _) => self.assume((caller, access_key), &field, facts, activity).await,
            _ => self.assume_by_token(&field, facts, activity).await,
        };
        let judged = |why: &str| DecisionRecord {
            action: format!("sts:{action}"),
            resource: RequiredAction::new("", "*", "").resource(),
            why: why.to_owned(),
            ..DecisionRecord::default()
        };
        let witness = activity.witness();
        match &done {
            Ok(_) => witness.record_decision(DecisionSignificance::Whole, || judged(granted)),
            // A denial by a policy is already recorded, and takes precedence over this record.
            Err(error) if error.status_code() == Some(StatusCode::FORBIDDEN) => {
                witness.record_decision(DecisionSignificance::Refusal, || {
                    judged(detail_of(error).unwrap_or_default())
                });
            }
            Err(_) => {}
        }
        Ok(match done {
            Ok(done) => answer(&done, request_id),
            Err(error) => refused(&error, request_id),
        })
    }

    async fn identity(&self, caller: &Caller, access_key: &str) -> S3Result<StsResult> {
        let user = match caller {
            Caller::Anonymous => return Err(unsigned()),
            Caller::Site { .. } => return Err(no_sessions()),
            Caller::Root => None,
            Caller::Key(_) | Caller::Session(_) => self.user_of(caller).await?,
        };
        let account = user.clone().unwrap_or_else(|| self.users.root().to_owned());
        Ok(StsResult::Identity { user, account, id: access_key.to_owned() })
    }

    /// The user that an access key or session belongs to; `None` for root.
    async fn user_of(&self, caller: &Caller) -> S3Result<Option<String>> {
        let directory = self.users.directory().await.map_err(s3_error)?;
        let found = caller.look_up_in(&directory, self.clock.wall_micros());
        let found = found.ok_or_else(|| denied("InvalidClientTokenId", None, &[]))?;
        Ok((!found.is_root_child).then(|| found.user.to_owned()))
    }

    async fn assume<'f>(
        &self,
        (caller, access_key): (&Caller, &str),
        field: &(impl Fn(&str) -> Option<&'f str> + Sync),
        facts: &RequestFacts,
        activity: &Arc<RequestActivity>,
    ) -> S3Result<StsResult> {
        let directory = self.users.directory().await.map_err(s3_error)?;
        let parent = match caller {
            Caller::Root => Parent::Root,
            Caller::Key(key) => {
                let known = directory.caller(key, self.clock.wall_micros());
                // A restricted access key would otherwise obtain unrestricted credentials.
                let may = known.is_some_and(|caller| caller.may_open_sessions());
                may.then(|| directory.parent(access_key)).ok_or_else(no_sessions)?
            }
            Caller::Session(_) | Caller::Site { .. } => return Err(no_sessions()),
            Caller::Anonymous => return Err(unsigned()),
        };
        let now = self.clock.wall_micros();
        let seconds = self.duration(field, 0)?;
        let mut request = SessionRequest {
            parent,
            policy: field("Policy").map(str::to_owned),
            policies: Vec::new(),
            claims: BTreeMap::new(),
            issued_micros: now,
            expires_micros: now + seconds * 1_000_000,
        };
        self.fit_lifetime(&mut request, "sts:AssumeRole", field, facts).await?;
        let lifetime = Lifetime::Session((request.expires_micros - now) / 1_000_000);
        let facts = facts.for_operation("AssumeRole", Some(lifetime));
        self.check_denial(caller, "sts:AssumeRole", facts, activity).await?;
        let (keys, expires_micros) = self.issue(&request).await?;
        let role = AssumedRole::new(field("RoleArn"), field("RoleSessionName"), &keys.access_key);
        Ok(StsResult::Role { keys, expires_micros, role })
    }

    /// The lifetime that a request gets, in seconds. A [`SESSION_SECONDS`] above the limit is
    /// refused, unless the request has a token that is valid for `token_seconds` and outlasts the
    /// limit. MinIO's SDKs request their token's lifetime, and renew the session with that token.
    fn duration<'f>(
        &self,
        field: &impl Fn(&str) -> Option<&'f str>,
        token_seconds: u64,
    ) -> S3Result<u64> {
        let limit = self.seconds_max;
        let Some(text) = field(SESSION_SECONDS).or(field(SESSION_SECONDS_MAX)) else {
            return Ok(SECONDS_DEFAULT.min(limit));
        };
        let may_shorten = field(SESSION_SECONDS).is_none() || token_seconds > limit;
        let seconds = text.parse::<u64>().ok().filter(|seconds| may_shorten || *seconds <= limit);
        seconds.map(|seconds| seconds.min(limit)).ok_or_else(|| {
            let message = format!(
                "DurationSeconds must be from 900 to {limit}; for longer sessions, raise \
                 HOLDFAST_STS_MAX_DURATION on all nodes"
            );
            invalid("ValidationError", message)
        })
    }

    /// Fails if a policy explicitly denies `action`. Requesting temporary credentials needs no
    /// Allow.
    async fn check_denial(
        &self,
        caller: &Caller,
        action: &'static str,
        facts: RequestFacts,
        activity: &Arc<RequestActivity>,
    ) -> S3Result<()> {
        let why = denial(&self.users, caller, action, &Arc::new(facts)).await.map_err(s3_error)?;
        let Some(why) = why else { return Ok(()) };
        activity.witness().record_decision(DecisionSignificance::Refusal, || DecisionRecord {
            action: action.to_owned(),
            resource: RequiredAction::new(action, "*", "").resource(),
            why: why.to_string(),
            ..DecisionRecord::default()
        });
        Err(denied("AccessDenied", None, &[("Detail", &format!("{action}: {why}"))]))
    }

    /// The [`Caller`] that the new credentials will authenticate as. The session policy that the
    /// client chose is left out, so that only the user's own policies are evaluated.
    async fn future_caller(&self, keys: &sessions::SessionKeys, now: u64) -> S3Result<Caller> {
        let sealing = self.users.keys().await.map_err(s3_error)?;
        let session = sessions::open(sealing, keys.token.reveal(), &keys.access_key, now);
        let mut session = session.map_err(s3s::S3Error::internal_error)?;
        session.policy = None;
        Ok(Caller::Session(Arc::new(session)))
    }

    /// If the request has [`SESSION_SECONDS_MAX`], shortens the session to the longest lifetime, in
    /// whole minutes, for which no policy denies `action`. The lifetime is found by binary search.
    /// If the search finds none, the session gets the minimum lifetime.
    async fn fit_lifetime<'f>(
        &self,
        request: &mut SessionRequest,
        action: &'static str,
        field: &(impl Fn(&str) -> Option<&'f str> + Sync),
        facts: &RequestFacts,
    ) -> S3Result<()> {
        if field(SESSION_SECONDS_MAX).is_none() {
            return Ok(());
        }
        let (keys, _) = self.issue(request).await?;
        let caller = self.future_caller(&keys, request.issued_micros).await?;
        let mut minutes = (request.expires_micros - request.issued_micros) / 60_000_000;
        let mut allowed = limits::SESSION_SECONDS.start() / 60;
        let mut too_long = minutes + 1;
        while minutes > allowed {
            let lifetime = Some(Lifetime::Session(minutes * 60));
            let facts = Arc::new(facts.for_operation(action.trim_start_matches("sts:"), lifetime));
            match denial(&self.users, &caller, action, &facts).await.map_err(s3_error)? {
                Some(_) => too_long = minutes,
                None => allowed = minutes,
            }
            minutes = u64::midpoint(allowed, too_long);
        }
        request.expires_micros = request.issued_micros + allowed * 60_000_000;
        Ok(())
    }

    async fn issue(&self, request: &SessionRequest) -> S3Result<(sessions::SessionKeys, u64)> {
        let directory = self.users.directory().await.map_err(s3_error)?;
        let keys: &SealingKeys = self.users.keys().await.map_err(s3_error)?;
        let mut draw = |room: &mut [u8]| {
            for piece in room.chunks_mut(16) {
                piece.copy_from_slice(&self.random.next_u128().to_le_bytes()[..piece.len()]);
            }
        };
        let is_minio = request.policy.is_some()
            && minio_origin::is_recorded(&self.users).await.map_err(s3_error)?;
        let dialect = if is_minio { Dialect::Minio } else { Dialect::Aws };
        let issued = sessions::issue(dialect, &directory, keys, request, &mut draw);
        let issued = issued.map_err(|error| match error {
            SessionError::MalformedPolicy(_) => {
                invalid("MalformedPolicyDocument", error.to_string())
            }
            SessionError::TooLarge => invalid("PackedPolicyTooLarge", error.to_string()),
            SessionError::NoSuchUser { .. } => {
                denied("AccessDenied", Some(&error.to_string()), &[])
            }
            _ => invalid("ValidationError", error.to_string()),
        })?;
        Ok((issued, request.expires_micros))
    }
}

/// Returns the request's entry in [`ACTIONS`]. Fails if the action or one of its parameters is not
/// supported.
fn action_of(form: &[Pair<'_>]) -> S3Result<(&'static str, &'static str)> {
    let named = query::value(form, "Action").unwrap_or_default();
    let known = ACTIONS.into_iter().find(|(known, _)| *known == named);
    let (action, granted) =
        known.ok_or_else(|| not_implemented(&format!("the STS action {named:?}")))?;
    // A presigned URL has `x-amz-*` parameters of its own.
    let is_signatures =
        |name: &str| name.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"));
    let is_tag = |name: &str| {
        action == "AssumeRole" && SESSION_TAGS.iter().any(|prefix| name.starts_with(prefix))
    };
    let is_taken = |name: &str| PARAMETERS.contains(&name) || is_signatures(name) || is_tag(name);
    let mut others = form.iter().filter(|(name, value)| !value.is_empty() && !is_taken(name));
    match others.next() {
        None => Ok((action, granted)),
        Some((name, _)) => {
            // The error names `PolicyArns` for `PolicyArns.member.1.arn`.
            let name = name.split('.').next().unwrap_or_default();
            Err(not_implemented(&format!("{action} with {name}")))
        }
    }
}

/// Refuses an LDAP or OpenID user who is disabled, or whose name belonged to another LDAP entry.
/// Only an administrator can admit them.
fn check_admitted(directory: &Directory, name: &str) -> S3Result<()> {
    let why = if directory.external().has_namesake(name) {
        "was another LDAP entry before; ask an administrator to run `adminctl user remove` if \
         that was another person, or else `adminctl user enable`"
    } else if directory.external().is_disabled(name) {
        "is disabled; ask an administrator to enable the user"
    } else {
        return Ok(());
    };
    Err(denied("AccessDenied", Some(&format!("user `{name}` {why}")), &[]))
}

fn unsigned() -> s3s::S3Error {
    denied("MissingAuthenticationToken", None, &[("Detail", "the request has no signature")])
}

fn no_sessions() -> s3s::S3Error {
    let detail = "AssumeRole requires the user's own credentials, not an additional access key or \
         temporary credentials";
    denied("AccessDenied", None, &[("Detail", detail)])
}

async fn read(mut body: RequestBody) -> S3Result<String> {
    let mut bytes = Vec::new();
    while let Some(piece) = body.next().await {
        let piece = piece.map_err(s3_error)?;
        if bytes.len() + piece.len() > BODY_BYTES_MAX {
            return Err(invalid("RequestEntityTooLarge", "the form has more than 64 KiB"));
        }
        bytes.extend_from_slice(&piece);
    }
    String::from_utf8(bytes).map_err(|_| invalid("ValidationError", "the form is not UTF-8"))
}
