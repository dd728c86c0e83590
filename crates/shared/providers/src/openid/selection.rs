//! Finds the provider of a token: by its issuer and, among clients of one issuer, by its audience.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use holdfast_iam::directory::{
    ConfiguredProviders, ExternalUser, SubjectPolicies, policies_of_subject,
};
use holdfast_macros::dyn_async;
use holdfast_remote::{Connector, HttpClient};
use holdfast_services::openid::{LoginProvider, WebClaims, WebIdentity, WebIdentityError};
use holdfast_types::seam::Clock;
use serde_json::Value;

use super::{
    ASSIGNED_CLAIM, OpenId, claims::ClientMatch, invalid, kubernetes,
    provider::ProviderUnreachable, token::IdToken, unreachable_now,
};
use crate::openid::settings::OpenIdSettings;

/// All configured providers.
#[derive(Clone)]
pub struct OpenIdProviders(Vec<Arc<OpenId>>);

impl OpenIdProviders {
    /// Starts to fetch the documents of each provider.
    pub fn open(
        providers: &[OpenIdSettings],
        connector: &Connector,
        clock: &Arc<dyn Clock>,
    ) -> Self {
        let open = |settings: OpenIdSettings| {
            let tls = settings.service_account_dir.as_deref().map(kubernetes::tls_settings);
            let connector = connector.clone().with_tls(tls.unwrap_or_default());
            OpenId::open(settings, clock.clone(), HttpClient::new(connector))
        };
        Self(providers.iter().cloned().map(open).collect())
    }

    /// The providers as STS uses them; `None` if there are none.
    pub fn for_sts(&self) -> Option<Arc<dyn WebIdentity>> {
        if self.0.is_empty() { None } else { Some(Arc::new(self.clone())) }
    }

    /// The providers as the console uses them.
    pub fn for_console(&self) -> Vec<Arc<dyn LoginProvider>> {
        let for_people = self.0.iter().filter(|it| it.settings.service_account_dir.is_none());
        for_people.map(|it| it.clone() as Arc<dyn LoginProvider>).collect()
    }

    /// The providers in the form that the user directory needs to check sessions and access keys.
    pub fn for_directory(&self, has_ldap: bool) -> Arc<dyn ConfiguredProviders> {
        Arc::new(NodeProviders { openid: self.clone(), has_ldap })
    }

    /// The provider that made the claims of a session or of a user's record. If none is known to
    /// match, this returns one whose issuer has not been fetched yet, so that a provider's outage
    /// does not end the sessions of its users.
    fn of_claims(&self, claims: &BTreeMap<String, String>) -> Option<&OpenId> {
        let client = claims.get(ExternalUser::CLIENT_CLAIM);
        let issuer = claims.get("jwt:iss");
        let all = self.0.iter().filter(|it| client.is_none_or(|id| *id == it.settings.client_id));
        let mut unknown = None;
        for openid in all {
            match issuer.map_or(Some(true), |issuer| openid.provider.has_issuer(issuer)) {
                Some(true) => return Some(openid),
                Some(false) => {}
                None if unknown.is_none() || openid.has_host_of(issuer) => {
                    unknown = Some(&**openid);
                }
                None => {}
            }
        }
        unknown
    }

    async fn select(&self, token: &str) -> Result<&OpenId, WebIdentityError> {
        if let [only] = self.0.as_slice() {
            return Ok(only);
        }
        let claims = IdToken::read(token).and_then(|token| token.claims());
        let claims = claims.map_err(WebIdentityError::Invalid)?;
        let issuer = claims.get("iss").and_then(Value::as_str).unwrap_or_default();
        let rank = |openid: &OpenId| ClientMatch::of(&claims, &openid.settings.client_id);
        let find = || {
            let all = self.0.iter().map(Arc::as_ref);
            all.filter(|it| it.provider.last_published().is_some_and(|it| it.issuer == issuer))
                .min_by_key(|it| Reverse(rank(it)))
        };
        // A provider that is down must not delay the users of the others.
        if let Some(found) = find().filter(|it| rank(it) != ClientMatch::None) {
            return Ok(found);
        }
        let fetches: Vec<_> = self.0.iter().map(|it| it.provider.published()).collect();
        let are_all_known = join_all(fetches).await.iter().all(Result::is_ok);
        find().ok_or_else(|| match are_all_known {
            true => invalid("its issuer (iss) is none of the configured providers"),
            false => unreachable_now(ProviderUnreachable),
        })
    }
}

impl OpenId {
    fn has_host_of(&self, issuer: Option<&String>) -> bool {
        let host = issuer.and_then(|issuer| issuer.split('/').nth(2));
        host == self.settings.url.authority().map(http::uri::Authority::as_str)
    }

    /// Whether `issuer` is this provider's, by its document or, until that is known, by its URL.
    fn is_known_as(&self, issuer: &str) -> bool {
        let Some(published) = self.provider.last_published() else {
            let prefix = format!("{}/", issuer.trim_end_matches('/'));
            return self.settings.url.to_string().starts_with(&prefix);
        };
        published.issuer == issuer
    }
}

struct NodeProviders {
    openid: OpenIdProviders,
    has_ldap: bool,
}

impl ConfiguredProviders for NodeProviders {
    fn has_ldap(&self) -> bool {
        self.has_ldap
    }

    fn subject_policies(&self, claims: &BTreeMap<String, String>) -> Option<&SubjectPolicies> {
        let openid = self.openid.of_claims(claims)?;
        // While a provider is down, `of_claims` may return it for another provider's user. So the
        // provider's settings grant policies only if the user's issuer matches.
        let subject = claims.get("jwt:sub").map_or("", String::as_str);
        if policies_of_subject(&openid.assigned, subject).next().is_some()
            && !claims.get("jwt:iss").is_some_and(|issuer| openid.is_known_as(issuer))
        {
            return Some(&[]);
        }
        // Earlier releases set no `ASSIGNED_CLAIM`. In those releases, workloads such as CI jobs
        // got policies from the settings, except for pods, whose tokens may name their own.
        let was_assigned = claims.contains_key(ASSIGNED_CLAIM)
            || (claims.contains_key(WebClaims::WORKLOAD_CLAIM)
                && openid.settings.service_account_dir.is_none());
        (!was_assigned || !openid.assigned.is_empty()).then_some(&openid.assigned)
    }
}

#[dyn_async]
impl WebIdentity for OpenIdProviders {
    async fn verify(
        &self,
        token: &str,
        access_token: Option<&str>,
    ) -> Result<WebClaims, WebIdentityError> {
        self.select(token).await?.verify(token, access_token).await
    }
}
