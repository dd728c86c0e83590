//! `AssumeRoleWithWebIdentity`: temporary credentials for the token of an OpenID Connect provider.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_iam::directory::{Directory, ExternalUser, Parent, limits, sessions::SessionRequest};
use holdfast_services::openid::{WebClaims, WebIdentityError};
use s3s::S3Result;

use super::{
    SESSION_SECONDS, SESSION_SECONDS_MAX, TokenService, answer::StsResult, check_admitted,
    role::AssumedRole,
};
use crate::{
    activity::{ANONYMOUS, RequestActivity, Requester},
    error::{invalid, not_implemented, s3_error},
    identity::facts::{Lifetime, RequestFacts},
};

const ACTION: &str = "sts:AssumeRoleWithWebIdentity";

/// The maximum number of unknown policy names in an error. The names come from a claim of the
/// token, which may list hundreds of groups.
const NAMES_SHOWN_MAX: usize = 10;

/// The error code (STS API, AssumeRoleWithWebIdentity, "Errors").
const fn error_code(error: &WebIdentityError) -> &'static str {
    match error {
        WebIdentityError::Invalid(_) | WebIdentityError::NoPolicies { .. } => {
            "InvalidIdentityToken"
        }
        WebIdentityError::Expired(_) => "ExpiredTokenException",
        WebIdentityError::Unreachable(_) => "IDPCommunicationError",
    }
}

impl TokenService {
    pub(super) async fn assume_by_token<'f>(
        &self,
        field: &(impl Fn(&str) -> Option<&'f str> + Sync),
        facts: &RequestFacts,
        activity: &Arc<RequestActivity>,
    ) -> S3Result<StsResult> {
        let (user, said, seconds) = self.verify_token(field).await?;
        let now = self.clock.wall_micros();
        let asked = now + seconds * 1_000_000;
        activity.introduce(Requester { identity: ANONYMOUS, user: user.clone() });
        let mut request = SessionRequest {
            parent: Parent::Federated(user.into()),
            policy: field("Policy").map(str::to_owned),
            policies: said.policies,
            claims: said.claims,
            issued_micros: now,
            expires_micros: match field(SESSION_SECONDS).or(field(SESSION_SECONDS_MAX)) {
                Some(_) => asked,
                // If the request specifies no lifetime, the session ends after the default lifetime
                // or when the token expires, whichever is earlier. It lasts at least 15 minutes.
                None => asked.min(said.expires * 1_000_000).max(now + 900 * 1_000_000),
            },
        };
        self.fit_lifetime(&mut request, ACTION, field, facts).await?;
        let (keys, expires_micros) = self.issue(&request).await?;
        // Sessions are not stored, so credentials that a policy denies are simply never returned.
        let caller = self.future_caller(&keys, now).await?;
        let lifetime = Lifetime::Session((expires_micros - now) / 1_000_000);
        let facts = facts.for_operation("AssumeRoleWithWebIdentity", Some(lifetime));
        self.check_denial(&caller, ACTION, facts, activity).await?;
        let role = AssumedRole::new(field("RoleArn"), field("RoleSessionName"), &keys.access_key);
        let WebClaims { subject, audience, .. } = said;
        Ok(StsResult::Federated { keys, expires_micros, role, subject, audience })
    }

    /// Verifies the request's token, and returns the user's name, their claims and the session's
    /// lifetime in seconds. The user's sessions and access keys get the policies of their newest
    /// token, even if that token has no policies.
    async fn verify_token<'f>(
        &self,
        field: &(impl Fn(&str) -> Option<&'f str> + Sync),
    ) -> S3Result<(String, WebClaims, u64)> {
        let provider = self.web.as_ref();
        let provider = provider.ok_or_else(|| {
            not_implemented("AssumeRoleWithWebIdentity without HOLDFAST_OPENID_CONFIG_URL")
        })?;
        let token = field("WebIdentityToken");
        let token =
            token.ok_or_else(|| invalid("MissingParameter", "WebIdentityToken is missing"))?;
        // SDKs send a token file as it is, with its final newline.
        let access_token = field("WebIdentityAccessToken").map(str::trim);
        let said = provider.verify(token.trim(), access_token).await;
        if let Err(WebIdentityError::NoPolicies { user, client, issued, .. }) = &said {
            let claims = BTreeMap::from([(ExternalUser::CLIENT_CLAIM.to_owned(), client.clone())]);
            let said = WebClaims { claims, issued: *issued, ..WebClaims::default() };
            self.record_token(user, &said, 0).await?;
        }
        let mut said = said.map_err(|error| invalid(error_code(&error), error.to_string()))?;
        said.claims.insert(ExternalUser::CLIENT_CLAIM.to_owned(), said.audience.clone());
        let user = format!("{}/{}", said.provider, said.subject);
        let token_seconds = said.expires.saturating_sub(self.clock.wall_micros() / 1_000_000);
        let seconds = self.duration(field, token_seconds)?;
        if said.is_open_to_anyone {
            self.require_condition(&said).await?;
        }
        self.record_token(&user, &said, seconds).await?;
        self.check_policies(&said.policies).await?;
        Ok((user, said, seconds))
    }

    /// Refuses a token that anyone can get, unless one of its policies tests a claim.
    async fn require_condition(&self, said: &WebClaims) -> S3Result<()> {
        let find = |known: &Directory| {
            let mut policies = said.policies.iter().filter_map(|name| known.policy(name));
            policies.any(|it| it.policy.text().to_ascii_lowercase().contains("jwt:")).then_some(())
        };
        self.users.find(find).await.map_err(s3_error)?.ok_or_else(|| {
            let message = format!(
                "anyone can get a token from {}; name the allowed subjects in \
                 HOLDFAST_OPENID_SUBJECT_POLICIES, or give the role policy a condition on a claim \
                 such as jwt:sub",
                said.provider
            );
            invalid("InvalidIdentityToken", message)
        })
    }

    /// Records a token that is used for a session of `seconds` seconds. Fails if the token is
    /// revoked, or if its user is not admitted (see [`check_admitted`]).
    async fn record_token(&self, name: &str, said: &WebClaims, seconds: u64) -> S3Result<()> {
        let mut user = ExternalUser::of_openid(&said.policies, &said.claims);
        user.token_micros = said.issued * 1_000_000;
        let directory = self.users.directory().await.map_err(s3_error)?;
        check_not_revoked(&directory, name, said)?;
        // A workload (a pod or CI job) has many subjects and tokens, all with the same policies.
        let is_workload = said.claims.contains_key(WebClaims::WORKLOAD_CLAIM);
        // A user's record is kept for the longest session lifetime. Without the record, a session
        // from an earlier release of Holdfast would fall back to its original policies.
        let keep_seconds = if is_workload { seconds } else { *limits::SESSION_SECONDS.end() };
        let keep_micros = self.clock.wall_micros() + keep_seconds * 1_000_000;
        let recorded = self.users.record_token(name, user, is_workload, keep_micros).await;
        let directory = recorded.map_err(s3_error)?;
        check_not_revoked(&directory, name, said)?;
        check_admitted(&directory, name)
    }

    /// Refuses a token that names policies if none of them exists, because the credentials would be
    /// useless.
    async fn check_policies(&self, named: &[String]) -> S3Result<()> {
        if named.is_empty() {
            return Ok(());
        }
        let find =
            |known: &Directory| named.iter().find(|name| known.policy(name).is_some()).cloned();
        let found = self.users.find(find).await.map_err(s3_error)?;
        found.map(drop).ok_or_else(|| {
            let names = named[..named.len().min(NAMES_SHOWN_MAX)].join(", ");
            let more = if named.len() > NAMES_SHOWN_MAX { ", ..." } else { "" };
            invalid("InvalidParameterValue", format!("there is no policy named {names}{more}"))
        })
    }
}

fn check_not_revoked(directory: &Directory, name: &str, said: &WebClaims) -> S3Result<()> {
    if !directory.is_token_revoked(name, said.issued * 1_000_000) {
        return Ok(());
    }
    let message = "the token was not issued (iat) after the user's sessions were ended; get a new \
                   token from the identity provider";
    Err(invalid("ExpiredTokenException", message))
}
