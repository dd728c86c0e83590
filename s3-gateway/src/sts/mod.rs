//! Temporary keys: the Security Token Service (STS) at `POST /`, where SDKs look for it when they are given the endpoint of a
//! store.
//!
//! | action | who may |
//! |---|---|
//! | `AssumeRole` | users, unless a policy denies it, and root; no keys that are limited, and no temporary ones |
//! | `AssumeRoleWithWebIdentity` | holders of the provider's tokens, unless a policy denies it |
//! | `AssumeRoleWithLDAPIdentity` | LDAP users who have a policy, unless one denies it |
//! | `GetCallerIdentity` | whoever signs |
//!
//! There are no roles: a session may do what its user may, and less if the request brings a policy. The answers are
//! STS's XML.

mod answer;
mod ldap;
mod role;

use std::{collections::BTreeMap, sync::Arc};

use futures::StreamExt as _;
use holdfast_iam::directory::{
    Directory, Parent, SealingKeys,
    sessions::{self, SessionError, SessionRequest},
};
use holdfast_macros::dyn_async;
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
        ANONYMOUS, RequestActivity, Requester,
        judgement::{JudgementTexts, Weight},
    },
    body::request_body::RequestBody,
    context::RequestInfo,
    error::{denied, detail_of, invalid, not_implemented, s3_error},
    identity::{
        Caller, Users,
        asks::AskedAction,
        denial::denial,
        facts::{Lifetime, RequestFacts},
    },
    idle_timeout::IDLE_MAX,
    query::{self, Pair},
};

/// The parameter that says how long the credentials are to be valid.
const SESSION_SECONDS: &str = "DurationSeconds";

/// What can be asked for, and why it is granted.
const ACTIONS: [(&str, &str); 4] = [
    ("AssumeRoleWithLDAPIdentity", "the LDAP server authenticates the caller"),
    ("GetCallerIdentity", "any authenticated caller can query their own identity"),
    ("AssumeRole", "any user can request temporary credentials for themselves"),
    ("AssumeRoleWithWebIdentity", "the identity provider authenticates the caller"),
];

/// Parameters that are taken, and those without an effect here: there are no roles, and tokens are verified by the provider's keys
/// alone.
const PARAMETERS: [&str; 12] = [
    "Action",
    SESSION_SECONDS,
    "ExternalId",
    "LDAPPassword",
    "LDAPUsername",
    "Policy",
    "RoleArn",
    "RoleSessionName",
    "Version",
    "WebIdentityAccessToken",
    "WebIdentityRefreshToken",
    "WebIdentityToken",
];

/// The longest form: a token of an identity provider, and a policy.
const BODY_BYTES_MAX: usize = 64 << 10;

/// How long a session lasts when the request does not say.
const SECONDS_DEFAULT: u64 = 3_600;

/// What an identity provider says of somebody.
#[derive(Debug, Clone, Default)]
pub struct WebClaims {
    /// The provider, as it stands before the names of its users: `idp.example`.
    pub provider: String,
    /// Who it is, at the provider.
    pub subject: String,
    /// For whom the token was made.
    pub audience: String,
    /// Names of the policies that he has here.
    pub policies: Vec<String>,
    /// What policies may ask for, by condition key: `jwt:email`. A list has a line for each value.
    pub claims: BTreeMap<String, String>,
    /// When the token ends, seconds since 1970.
    pub expires: u64,
}

/// Why a token is not believed, in words for whoever sent it. Clients act by the kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WebIdentityError {
    /// It will never do.
    #[error("{0}")]
    Invalid(String),
    /// Its time is over: a new one may do.
    #[error("{0}")]
    Expired(String),
    /// The provider cannot be asked now: the same may do later.
    #[error("{0}")]
    Unreachable(String),
}

impl WebIdentityError {
    /// Its code (STS API, AssumeRoleWithWebIdentity, "Errors").
    const fn code(&self) -> &'static str {
        match self {
            Self::Invalid(_) => "InvalidIdentityToken",
            Self::Expired(_) => "ExpiredTokenException",
            Self::Unreachable(_) => "IDPCommunicationError",
        }
    }
}

/// Verifies tokens of the identity provider that the operator trusts.
#[dyn_async]
pub trait WebIdentity: Send + Sync + 'static {
    /// What a token says.
    ///
    /// # Errors
    /// Why it is not believed.
    async fn verify(&self, token: &str) -> Result<WebClaims, WebIdentityError>;
}

/// Reads a form that is small, and notes its hash where signatures look for it.
///
/// # Errors
/// When it is too long, or does not come.
pub(crate) async fn hashed(parts: &mut Parts, body: Body) -> S3Result<Body> {
    let whole = tokio::time::timeout(IDLE_MAX, Limited::new(body, BODY_BYTES_MAX).collect()).await;
    let whole = whole.ok().and_then(Result::ok);
    let whole =
        whole.ok_or_else(|| invalid("InvalidRequest", "the form is truncated or too long"))?;
    let bytes = whole.to_bytes();
    // Policies see this header, so an unsigned request must not get it.
    let is_signed = parts.headers.contains_key(http::header::AUTHORIZATION)
        || parts.uri.query().is_some_and(|query| query.contains("X-Amz-Signature"));
    if is_signed && !parts.headers.contains_key("x-amz-content-sha256") {
        let hash = hex::encode(Sha256::digest(&bytes));
        let hash = HeaderValue::from_str(&hash).expect("digits are a value");
        parts.headers.insert("x-amz-content-sha256", hash);
    }
    Ok(bytes.into())
}

/// Gives out temporary keys.
pub(crate) struct TokenService {
    pub(crate) users: Arc<Users>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) ldap: Option<LdapSignIn>,
    pub(crate) web: Option<Arc<dyn WebIdentity>>,
}

impl TokenService {
    /// Answers a request. Failures are answers, too: clients of STS read another XML than those of S3.
    ///
    /// # Errors
    /// When the body cannot be read.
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
        // MinIO's clients write them into the URL.
        let in_url = facts.uri.query();
        let mut form = query::pairs(&text);
        form.extend(query::pairs(in_url.unwrap_or_default()));
        let field = |name: &str| query::value(&form, name).filter(|text| !text.is_empty());
        let (action, granted) = match action_of(&form) {
            Ok(known) => known,
            Err(error) => return Ok(refused(&error, request_id)),
        };
        activity.name(action);
        let done = match action {
            "GetCallerIdentity" => self.identity(caller, access_key).await,
            "AssumeRoleWithLDAPIdentity" => self.assume_by_password(&field, facts, activity).await,
            "AssumeRole" => self.assume((caller, access_key), &field, facts, activity).await,
            _ => self.assume_by_token(&field, facts, activity).await,
        };
        let judged = |why: &str| JudgementTexts {
            action: format!("sts:{action}"),
            resource: AskedAction::new("", "*", "").resource(),
            why: why.to_owned(),
            ..JudgementTexts::default()
        };
        let witness = activity.witness();
        match &done {
            Ok(_) => witness.hear(Weight::Whole, || judged(granted)),
            // Of a policy that denies it was told before.
            Err(error) if error.status_code() == Some(StatusCode::FORBIDDEN) => {
                witness.hear(Weight::Refusal, || judged(detail_of(error).unwrap_or_default()));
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
            Caller::Root => None,
            Caller::Key(_) | Caller::Session(_) => self.user_of(caller).await?,
        };
        let account = user.clone().unwrap_or_else(|| self.users.root().to_owned());
        Ok(StsResult::Identity { user, account, id: access_key.to_owned() })
    }

    /// Whose the key or session is; `None` for root's.
    async fn user_of(&self, caller: &Caller) -> S3Result<Option<String>> {
        let directory = self.users.directory().await.map_err(s3_error)?;
        let found = caller.known_in(&directory, self.clock.wall_micros());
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
                // A key that is limited would get one that is not.
                let may = known.is_some_and(|caller| caller.may_open_sessions());
                may.then(|| directory.parent(access_key)).ok_or_else(no_sessions)?
            }
            Caller::Session(_) => return Err(no_sessions()),
            Caller::Anonymous => return Err(unsigned()),
        };
        let now = self.clock.wall_micros();
        let seconds = duration(field)?;
        let facts = facts.for_operation("AssumeRole", Some(Lifetime::Session(seconds)));
        self.check_denial(caller, "sts:AssumeRole", facts, activity).await?;
        let request = SessionRequest {
            parent,
            policy: field("Policy").map(str::to_owned),
            policies: Vec::new(),
            claims: BTreeMap::new(),
            issued_micros: now,
            expires_micros: now + seconds * 1_000_000,
        };
        let (keys, expires_micros) = self.issue(&request).await?;
        let role = AssumedRole::new(field("RoleArn"), field("RoleSessionName"), &keys.access_key);
        Ok(StsResult::Role { keys, expires_micros, role })
    }

    /// Temporary credentials need no Allow, but a policy can deny them.
    async fn check_denial(
        &self,
        caller: &Caller,
        action: &'static str,
        facts: RequestFacts,
        activity: &Arc<RequestActivity>,
    ) -> S3Result<()> {
        let why = denial(&self.users, caller, action, &Arc::new(facts)).await.map_err(s3_error)?;
        let Some(why) = why else { return Ok(()) };
        activity.witness().hear(Weight::Refusal, || JudgementTexts {
            action: action.to_owned(),
            resource: AskedAction::new(action, "*", "").resource(),
            why: why.to_string(),
            ..JudgementTexts::default()
        });
        Err(denied("AccessDenied", None, &[("Detail", &format!("{action}: {why}"))]))
    }

    /// The caller that new credentials would be, without the session policy that the client chose.
    async fn future_caller(&self, keys: &sessions::SessionKeys, now: u64) -> S3Result<Caller> {
        let sealing = self.users.keys().await.map_err(s3_error)?;
        let session = sessions::open(sealing, keys.token.reveal(), &keys.access_key, now);
        let mut session = session.map_err(s3s::S3Error::internal_error)?;
        session.policy = None;
        Ok(Caller::Session(Arc::new(session)))
    }

    async fn assume_by_token<'f>(
        &self,
        field: &(impl Fn(&str) -> Option<&'f str> + Sync),
        facts: &RequestFacts,
        activity: &Arc<RequestActivity>,
    ) -> S3Result<StsResult> {
        let provider = self.web.as_ref();
        let provider = provider.ok_or_else(|| {
            not_implemented("AssumeRoleWithWebIdentity without HOLDFAST_OPENID_CONFIG_URL")
        })?;
        let token = field("WebIdentityToken");
        let token =
            token.ok_or_else(|| invalid("MissingParameter", "WebIdentityToken is missing"))?;
        // SDKs send a token file as it is, with its final newline.
        let said = provider.verify(token.trim()).await;
        let said = said.map_err(|error| invalid(error.code(), error.to_string()))?;
        self.check_policies(&said.policies).await?;
        let now = self.clock.wall_micros();
        let asked = now + duration(field)? * 1_000_000;
        let user = format!("{}/{}", said.provider, said.subject);
        activity.introduce(Requester { identity: ANONYMOUS, user: user.clone() });
        let request = SessionRequest {
            parent: Parent::Federated(user.into()),
            policy: field("Policy").map(str::to_owned),
            policies: said.policies,
            claims: said.claims,
            issued_micros: now,
            expires_micros: match field(SESSION_SECONDS) {
                Some(_) => asked,
                // As long as the provider vouches for him, if that is long enough for a session.
                None => asked.min(said.expires * 1_000_000).max(now + 900 * 1_000_000),
            },
        };
        let (keys, expires_micros) = self.issue(&request).await?;
        // Issuing stores nothing, so credentials that a policy denies are simply never returned.
        let caller = self.future_caller(&keys, now).await?;
        let lifetime = Lifetime::Session((expires_micros - now) / 1_000_000);
        let facts = facts.for_operation("AssumeRoleWithWebIdentity", Some(lifetime));
        self.check_denial(&caller, "sts:AssumeRoleWithWebIdentity", facts, activity).await?;
        let role = AssumedRole::new(field("RoleArn"), field("RoleSessionName"), &keys.access_key);
        let WebClaims { subject, audience, .. } = said;
        Ok(StsResult::Federated { keys, expires_micros, role, subject, audience })
    }

    /// Refuses a token when none of the policies that it names is here: its keys would do nothing, and nobody would know why.
    async fn check_policies(&self, named: &[String]) -> S3Result<()> {
        if named.is_empty() {
            return Ok(());
        }
        let find =
            |known: &Directory| named.iter().find(|name| known.policy(name).is_some()).cloned();
        let found = self.users.find(find).await.map_err(s3_error)?;
        found.map(drop).ok_or_else(|| {
            let names = named.join(", ");
            invalid("InvalidParameterValue", format!("there is no policy named {names}"))
        })
    }

    async fn issue(&self, request: &SessionRequest) -> S3Result<(sessions::SessionKeys, u64)> {
        let directory = self.users.directory().await.map_err(s3_error)?;
        let keys: &SealingKeys = self.users.keys().await.map_err(s3_error)?;
        let mut draw = |room: &mut [u8]| {
            for piece in room.chunks_mut(16) {
                piece.copy_from_slice(&self.random.next_u128().to_le_bytes()[..piece.len()]);
            }
        };
        let issued = sessions::issue(&directory, keys, request, &mut draw);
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

/// The action that a request names, if all that it asks for is done, and why it is granted.
fn action_of(form: &[Pair<'_>]) -> S3Result<(&'static str, &'static str)> {
    let named = query::value(form, "Action").unwrap_or_default();
    let known = ACTIONS.into_iter().find(|(known, _)| *known == named);
    let (action, granted) =
        known.ok_or_else(|| not_implemented(&format!("the STS action {named:?}")))?;
    // A signature in the URL has its own.
    let is_signatures =
        |name: &str| name.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"));
    let is_taken = |name: &str| PARAMETERS.contains(&name) || is_signatures(name);
    let mut others = form.iter().filter(|(name, value)| !value.is_empty() && !is_taken(name));
    match others.next() {
        None => Ok((action, granted)),
        Some((name, _)) => {
            // `Tags.member.1.Key` is one of the Tags.
            let name = name.split('.').next().unwrap_or_default();
            Err(not_implemented(&format!("{action} with {name}")))
        }
    }
}

fn unsigned() -> s3s::S3Error {
    denied("MissingAuthenticationToken", None, &[("Detail", "the request has no signature")])
}

fn no_sessions() -> s3s::S3Error {
    let detail = "AssumeRole requires the user's own credentials, not an additional access key or \
         temporary credentials";
    denied("AccessDenied", None, &[("Detail", detail)])
}

fn duration<'f>(field: &impl Fn(&str) -> Option<&'f str>) -> S3Result<u64> {
    let Some(text) = field(SESSION_SECONDS) else { return Ok(SECONDS_DEFAULT) };
    let seconds = text.parse::<u64>().ok().filter(|seconds| *seconds <= 365 * 86_400);
    seconds
        .ok_or_else(|| invalid("ValidationError", "DurationSeconds must be from 900 to 31536000"))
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
