//! `AssumeRoleWithLDAPIdentity`, MinIO's action that exchanges a password for credentials.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, RandomState},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use holdfast_iam::directory::{
    Directory, ExternalUser, LdapUser, Parent, sessions::SessionRequest,
};
use holdfast_types::seam::Clock;
use http::StatusCode;
use s3s::{S3Error, S3Result};
use tokio::sync::Mutex;

use super::{TokenService, answer::StsResult, check_admitted};
use crate::{
    activity::{ANONYMOUS, RequestActivity, Requester},
    error::{coded, invalid, not_implemented, s3_error},
    identity::{
        LdapDirectory, SignInThrottle,
        facts::{Lifetime, RequestFacts},
    },
};

/// The most sign-ins that a node sends to the LDAP server at a time.
const QUEUES: usize = 16;

/// How long a sign-in waits for those before it.
const QUEUE_WAIT: Duration = Duration::from_secs(20);

/// Verifies passwords within the rate limit.
pub(crate) struct LdapSignIn {
    pub(crate) server: Arc<dyn LdapDirectory>,
    throttle: SignInThrottle,
    /// Locks that make the sign-ins for one user name run one at a time. The throttle counts
    /// attempts in flight as failures, and would otherwise refuse the workers of a job that all
    /// start at once.
    queues: [Mutex<()>; QUEUES],
    hasher: RandomState,
}

impl LdapSignIn {
    pub(crate) fn new(server: Arc<dyn LdapDirectory>) -> Self {
        Self {
            server,
            throttle: SignInThrottle::default(),
            queues: Default::default(),
            hasher: RandomState::new(),
        }
    }

    async fn verify(
        &self,
        name: &str,
        password: &str,
        client: IpAddr,
        clock: &dyn Clock,
    ) -> S3Result<LdapUser> {
        let account = name.trim().to_lowercase();
        let queue = &self.queues[self.hasher.hash_one(&account) as usize % QUEUES];
        let turn = tokio::time::timeout(QUEUE_WAIT, queue.lock()).await;
        let _turn = turn.map_err(|_| unavailable("too many sign-ins are waiting"))?;
        self.throttle.admit(client, &account, clock.monotonic_micros()).map_err(|seconds| {
            let message = format!("too many failed sign-ins; try again in {seconds} seconds");
            coded("Throttling", StatusCode::TOO_MANY_REQUESTS, message)
        })?;
        let Some(outcome) = self.server.authenticate(name, password).await.transpose() else {
            return Err(invalid("InvalidParameterValue", "the user name or password is wrong"));
        };
        self.throttle.refund(client, &account);
        outcome.map_err(|cause| unavailable(&cause))
    }
}

/// Logs `cause` instead of returning it, because `cause` names servers and accounts that an
/// anonymous client must not learn.
fn unavailable(cause: &str) -> S3Error {
    tracing::warn!("an LDAP sign-in failed: {cause}");
    let message = "cannot query the LDAP server; retry, or see the node's log for the cause";
    coded("IDPCommunicationError", StatusCode::SERVICE_UNAVAILABLE, message)
}

impl TokenService {
    pub(super) async fn assume_by_password<'f>(
        &self,
        field: &(impl Fn(&str) -> Option<&'f str> + Sync),
        facts: &RequestFacts,
        activity: &Arc<RequestActivity>,
    ) -> S3Result<StsResult> {
        let ldap = self.ldap.as_ref().ok_or_else(|| {
            not_implemented("AssumeRoleWithLDAPIdentity without HOLDFAST_LDAP_SERVER_ADDR")
        })?;
        let (name, password) =
            field("LDAPUsername").zip(field("LDAPPassword")).ok_or_else(|| {
                invalid("MissingParameter", "LDAPUsername and LDAPPassword must not be empty")
            })?;
        let seconds = self.duration(field, 0)?;
        let client = facts.origin.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let user = ldap.verify(name, password, client, &*self.clock).await?;
        activity.introduce(Requester { identity: ANONYMOUS, user: user.dn.key() });
        self.users.follow_move(&*ldap.server, &user, true).await.map_err(s3_error)?;
        let now = self.clock.wall_micros();
        let mut request = SessionRequest {
            parent: Parent::Federated(user.dn.key().into()),
            policy: field("Policy").map(str::to_owned),
            policies: Vec::new(),
            claims: BTreeMap::new(),
            issued_micros: now,
            expires_micros: now + seconds * 1_000_000,
        };
        self.admit_ldap_user(&user, request.expires_micros).await?;
        self.fit_lifetime(&mut request, "sts:AssumeRoleWithLDAPIdentity", field, facts).await?;
        let (keys, expires_micros) = self.issue(&request).await?;
        let caller = self.future_caller(&keys, now).await?;
        let lifetime = Lifetime::Session((expires_micros - now) / 1_000_000);
        let facts = facts.for_operation("AssumeRoleWithLDAPIdentity", Some(lifetime));
        self.check_denial(&caller, "sts:AssumeRoleWithLDAPIdentity", facts, activity).await?;
        Ok(StsResult::Ldap { keys, expires_micros })
    }

    /// Records the user's sign-in, or refuses the user if no policy is attached to them or to their
    /// groups.
    async fn admit_ldap_user(&self, user: &LdapUser, expires_micros: u64) -> S3Result<()> {
        let name = user.dn.key();
        let record = ExternalUser::of_ldap(user);
        let any_policy =
            |known: &Directory| known.external().policy_names(&name, &record).next().map(drop);
        if self.users.find(any_policy).await.map_err(s3_error)?.is_some() {
            let recorded = self.users.record_sign_in(&name, record, expires_micros).await;
            return check_admitted(&*recorded.map_err(s3_error)?, &name);
        }
        // Update a known user's record anyway, so that their earlier credentials lose the policies
        // of the groups that they have left.
        if self.users.directory().await.map_err(s3_error)?.external().user(&name).is_some() {
            self.users.record_sign_in(&name, record, 0).await.map_err(s3_error)?;
        }
        let message = format!(
            "no policy is attached to `{}` or to its LDAP groups ({} found); ask an administrator \
             to attach one",
            user.dn,
            user.groups.len()
        );
        Err(invalid("InvalidParameterValue", message))
    }
}
