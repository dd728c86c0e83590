//! [`RequestAuthorizer`], which makes the authorization decisions of one request.
//!
//! It is the store's authorization hook. The store calls it with the bucket settings that the
//! request will run under, and again whenever drives report newer ones (INV-BUCKET-5). The same
//! logic therefore applies at the start of a request, after a long upload, and after a change to
//! the bucket.

mod authorizer;
pub(crate) mod authorship;
mod contents;
mod expected_owner;
mod found;
mod last_allowed;
mod minio_rules;
pub(crate) mod privacy;

use std::{cell::Cell, fmt, sync::Arc};

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::GetObject,
    meta::ObjectMeta,
    settings::{AuthorizationHook, BucketSettings},
};
use holdfast_iam::{
    Effect, ExplainedPolicy, PermissionQuery, Policies, PolicyDecision, Principal,
    directory::{Directory, DirectoryCaller},
};
use holdfast_macros::dyn_async;
use holdfast_services::site::RESCUE_BUCKET_PREFIX;
use parking_lot::Mutex;

pub(crate) use self::authorizer::Authorizer;
use self::{
    contents::HashReadCheck,
    found::FoundObject,
    last_allowed::LastAllowed,
    privacy::{KnownMarkers, PrivacyCheck},
};
use crate::{
    activity::judgement::{DecisionRecord, DecisionRecorder, DecisionSignificance},
    hub_bucket::{HUB, KnownViews},
    identity::{
        Caller,
        asks::RequiredAction,
        facts::{DecisionFacts, RequestFacts, Sender},
        rules::{Acl, BucketRules, IgnoredAcls, PublicAccessBlock},
        site::access,
        verdict::{AccessVerdict, DecisionReason},
    },
    proxies::ClientOrigin,
    view::{BucketView, ViewReader, ViewedObject},
};

/// Authorizes the actions of one request.
pub(crate) struct RequestAuthorizer {
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) caller: Caller,
    /// The actions that the request needs. The first is its main action.
    pub(crate) asked: Vec<RequiredAction>,
    pub(crate) facts: Arc<RequestFacts>,
    /// Records the decisions that take effect.
    pub(crate) witness: DecisionRecorder,
    /// The bucket's default encryption setting, if the request's encryption depends on it. The
    /// inner `None` means that the bucket had no default.
    pub(crate) default_encryption: Mutex<Option<Option<String>>>,
    /// The key of the object that a view has given for the key that the request reads.
    pub(crate) resolved_key: Mutex<Option<String>>,
    /// Those from the start of the request, so that all its steps see the same ones.
    views: KnownViews,
    allowed: LastAllowed,
    markers: KnownMarkers,
    contents: HashReadCheck,
}

impl RequestAuthorizer {
    /// Creates the authorizer for a request that needs all of `asked`, with its main action first.
    pub(crate) fn new(
        authorizer: Arc<Authorizer>,
        caller: Caller,
        asked: Vec<RequiredAction>,
        facts: Arc<RequestFacts>,
        witness: DecisionRecorder,
    ) -> Self {
        Self {
            views: authorizer.hub_buckets.known(),
            authorizer,
            caller,
            asked,
            facts,
            witness,
            default_encryption: Mutex::default(),
            resolved_key: Mutex::default(),
            allowed: LastAllowed::default(),
            markers: KnownMarkers::default(),
            contents: HashReadCheck::default(),
        }
    }

    /// The view through which the caller sees a bucket. The node itself and the other site of a
    /// primary and standby pair see what is stored.
    pub(crate) fn view_of(&self, bucket: &str) -> Option<&dyn BucketView> {
        let view = self.views.iter().find(|view| view.bucket() == bucket)?;
        (!self.sees_stored()).then_some(&**view)
    }

    fn sees_stored(&self) -> bool {
        self.facts.is_internal || self.caller.is_site()
    }

    /// Fails if this request is how the process learns that a bucket has a view. The client's retry
    /// then gets that view.
    fn require_view(&self, bucket: &str, settings: &BucketSettings) -> Result<(), StoreError> {
        let lacks_view =
            settings.get(HUB).is_some() && !self.sees_stored() && self.view_of(bucket).is_none();
        if !lacks_view || self.authorizer.hub_buckets.view(bucket, settings).is_none() {
            return Ok(());
        }
        let message = format!("this node has just learned that {bucket} is a hub's bucket; retry");
        Err(StoreError::Overloaded { message })
    }

    /// As [`Self::judge`], but returns `false` instead of `AccessDenied`.
    pub(crate) async fn may(
        &self,
        asked: &RequiredAction,
        settings: &BucketSettings,
    ) -> Result<bool, StoreError> {
        match self.judge(asked, settings).await {
            Ok(()) => Ok(true),
            Err(StoreError::AccessDenied { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The user who sends the request; `None` for root and its access keys, anonymous requests and
    /// the other site of a primary and standby pair.
    pub(crate) async fn user(&self) -> Result<Option<String>, StoreError> {
        if matches!(self.caller, Caller::Root | Caller::Anonymous | Caller::Site { .. }) {
            return Ok(None);
        }
        let directory = self.authorizer.users.directory().await?;
        let known = self.caller.look_up_in(&directory, self.facts.now_micros());
        let gone = || StoreError::AccessDenied {
            message: "the access key expired or was revoked".to_owned(),
        };
        let known = known.ok_or_else(gone)?;
        Ok((!known.is_root_child).then(|| known.user.to_owned()))
    }

    /// Whether the caller may perform an action that concerns no bucket. The decision is always
    /// recorded as allowed, because `ListBuckets` gives a caller without this permission a filtered
    /// result instead of `AccessDenied`.
    pub(crate) async fn may_in_service(&self, action: &'static str) -> Result<bool, StoreError> {
        let asked = RequiredAction::new(action, "*", "");
        let (verdict, _) = self.explain(&asked, &BucketSettings::default()).await?;
        match verdict.is_allowed() {
            true => self.tell(&asked, true, &verdict.why),
            false => self.tell(
                &asked,
                true,
                &"every user can see the buckets that they are allowed to list",
            ),
        }
        Ok(verdict.is_allowed())
    }

    /// Records a decision and its reason, if a listener such as the audit log is following
    /// requests.
    pub(crate) fn tell(&self, asked: &RequiredAction, is_allowed: bool, why: &dyn fmt::Display) {
        if !self.witness.listens() {
            return;
        }
        let weight = match self.asked.first() {
            _ if !is_allowed => DecisionSignificance::Refusal,
            Some(first) if first != asked => DecisionSignificance::Part,
            _ => DecisionSignificance::Whole,
        };
        self.witness.record_decision(weight, || DecisionRecord {
            action: asked.action.to_owned(),
            resource: asked.resource(),
            version_id: asked.version.clone().unwrap_or_default(),
            why: why.to_string(),
        });
    }

    /// Enforces a decision: records it, and returns the client's error if it is a refusal.
    fn enforce_decision(
        &self,
        asked: &RequiredAction,
        verdict: &AccessVerdict,
    ) -> Result<(), StoreError> {
        let origin = self.facts.tested_origin().filter(|_| !verdict.is_allowed());
        let explained = origin.and_then(ClientOrigin::describe_claims).map(|claims| {
            let why = DecisionReason::Text(format!("{}; {claims}", verdict.why));
            AccessVerdict::new(verdict.effect, why)
        });
        let verdict = explained.as_ref().unwrap_or(verdict);
        self.tell(asked, verdict.is_allowed(), &verdict.why);
        verdict.result(asked, &self.caller)
    }

    /// Fails if the request may not read the object that was found. This decision uses the tags and
    /// ACL of the exact version that is served.
    pub(crate) async fn check_read(&self, meta: &ObjectMeta) -> Result<(), StoreError> {
        match self.asked.first() {
            Some(asked) => self.check_found(asked, meta).await,
            None => Ok(()),
        }
    }

    async fn check_found(
        &self,
        asked: &RequiredAction,
        meta: &ObjectMeta,
    ) -> Result<(), StoreError> {
        if self.caller.is_root() {
            return Ok(());
        }
        let settings = self.authorizer.store.known_settings(&asked.bucket).await?;
        let verdict = self.decide(asked, &settings, Some(&FoundObject::of(meta))).await?;
        self.enforce_decision(asked, &verdict)
    }

    /// Replaces a "not found" error with `AccessDenied` if the caller may not list the bucket (S3
    /// API, GetObject, "Permissions"), unless MinIO's rules apply.
    pub(crate) async fn absent(&self, error: StoreError) -> StoreError {
        let is_absent = matches!(error, StoreError::NoSuchKey { .. } | StoreError::NoSuchVersion);
        let Some(asked) = self.asked.first().filter(|_| is_absent && !self.caller.is_root()) else {
            return error;
        };
        let list = RequiredAction::list(&asked.bucket, &asked.key);
        let settings = match self.authorizer.store.known_settings(&asked.bucket).await {
            Ok(settings) => settings,
            Err(error) => return error,
        };
        let may_know = match self.reveals_absence(asked, &settings).await {
            Ok(false) => self.may(&list, &settings).await,
            revealed => revealed,
        };
        match may_know {
            Ok(true) => error,
            Ok(false) => self.refusal(
                "permission to list the bucket is required to learn whether an object exists",
            ),
            Err(error) => error,
        }
    }

    /// `AccessDenied` with its reason, which is withheld from anonymous clients.
    fn refusal(&self, why: &str) -> StoreError {
        let why = if self.caller.is_anonymous() { "" } else { why };
        StoreError::AccessDenied { message: why.to_owned() }
    }

    /// Authorizes one action under these bucket settings, and records the decision. Fails if it is
    /// refused, or if it reads an object that was found to be missing.
    pub(crate) async fn judge(
        &self,
        asked: &RequiredAction,
        settings: &BucketSettings,
    ) -> Result<(), StoreError> {
        let (mut verdict, absence) = self.explain(asked, settings).await?;
        if let Some(absence) = absence.filter(|_| asked.reads_object()) {
            // Only a caller who may list the bucket learns that the object does not exist.
            let list = RequiredAction::list(&asked.bucket, &asked.key);
            let listing = self.decide(&list, settings, None).await?;
            if listing.is_allowed() {
                self.tell(&list, true, &listing.why);
                return Err(absence);
            }
            if verdict.is_allowed() && self.reveals_absence(asked, settings).await? {
                self.tell(asked, true, &verdict.why);
                return Err(absence);
            }
            // The caller may not list, so the read is refused. If the verdict already refuses the
            // read, it is kept, so that the error is the same as for an existing object.
            if verdict.is_allowed() {
                verdict = AccessVerdict::new(Effect::Unmentioned, DecisionReason::Nothing);
            }
        }
        self.enforce_decision(asked, &verdict)
    }

    /// Evaluates one action under these settings without recording the decision. If the evaluation
    /// had to read an object and found that it does not exist, also returns the error from reading
    /// the object.
    pub(crate) async fn explain(
        &self,
        asked: &RequiredAction,
        settings: &BucketSettings,
    ) -> Result<(AccessVerdict, Option<StoreError>), StoreError> {
        let (verdict, absence) = self.explain_by_rules(asked, settings).await?;
        if self.view_of(&asked.bucket).is_some()
            && let Some(why) = Box::pin(PrivacyCheck(self).refusal(asked, settings)).await?
        {
            let private = AccessVerdict::new(Effect::Denied, DecisionReason::Text(why.to_owned()));
            return Ok((if verdict.is_allowed() { private } else { verdict }, None));
        }
        if verdict.is_allowed()
            && self.contents.is_needed()
            && let Some(refusal) = Box::pin(HashReadCheck::refusal(self, asked, settings)).await?
        {
            return Ok((refusal, None));
        }
        if verdict.is_open() && self.is_initiator(asked, settings).await? {
            let why = DecisionReason::Text(
                "the user who started an upload can abort it and list its parts".to_owned(),
            );
            return Ok((AccessVerdict::new(Effect::Allowed, why), absence));
        }
        Ok((verdict, absence))
    }

    async fn explain_by_rules(
        &self,
        asked: &RequiredAction,
        settings: &BucketSettings,
    ) -> Result<(AccessVerdict, Option<StoreError>), StoreError> {
        let verdict = self.decide(asked, settings, None).await?;
        // The object's own ACL may allow a read that nothing else allows.
        let by_list = !verdict.is_allowed() && asked.reads_object() && !self.caller.is_root();
        if asked.key.is_empty() || !(by_list || verdict.wants_tags) {
            return Ok((verdict, None));
        }
        Ok(match self.look(asked).await? {
            Ok(found) => (self.decide(asked, settings, Some(&found)).await?, None),
            Err(absence) if asked.reads_object() => (verdict, Some(absence)),
            Err(absence) => {
                (self.decide(asked, settings, Some(&FoundObject::default())).await?, Some(absence))
            }
        })
    }

    /// Reads the version that an action refers to. The inner error says why it does not exist.
    async fn look(
        &self,
        asked: &RequiredAction,
    ) -> Result<Result<FoundObject, StoreError>, StoreError> {
        let Ok(version) = asked.version.as_deref().map(str::parse).transpose() else {
            return Ok(Err(StoreError::NoSuchVersion));
        };
        let mut key = Bytes::copy_from_slice(asked.key.as_bytes());
        if let Some(view) = self.view_of(&asked.bucket)
            && let Some(ViewedObject::StoredAt(stored)) =
                view.resolve(&asked.key, ViewReader::Client).await?
        {
            key = stored.into();
        }
        let get = GetObject { bucket: asked.bucket.clone(), key, version, ..GetObject::default() };
        match self.authorizer.store.head_object(get).await {
            Ok(found) => Ok(Ok(FoundObject::of(&found.info.meta))),
            Err(
                absence @ (StoreError::NoSuchKey { .. }
                | StoreError::NoSuchVersion
                | StoreError::IsDeleteMarker { .. }
                | StoreError::NoSuchBucket { .. }),
            ) => Ok(Err(absence)),
            Err(error) => Err(error),
        }
    }

    async fn decide(
        &self,
        asked: &RequiredAction,
        settings: &BucketSettings,
        object: Option<&FoundObject>,
    ) -> Result<AccessVerdict, StoreError> {
        loop {
            let verdict = self.decide_by_facts(asked, settings, object).await?;
            let (Some(upload), Some(target)) = (self.facts.needed_upload(), self.asked.first())
            else {
                return Ok(verdict);
            };
            Box::pin(upload.read(&*self.authorizer.store, &target.bucket, &target.key)).await?;
        }
    }

    async fn decide_by_facts(
        &self,
        asked: &RequiredAction,
        settings: &BucketSettings,
        object: Option<&FoundObject>,
    ) -> Result<AccessVerdict, StoreError> {
        let rules = self.authorizer.rules.of(settings);
        if let Some(verdict) = self.decide_without_directory(asked, &rules, object) {
            return Ok(verdict);
        }
        let users = &self.authorizer.users;
        let known = users.directory().await?;
        let verdict = self.decide_for_user_cached(asked, (settings, &rules), object, known.clone());
        if verdict.is_allowed() || self.facts.needed_upload().is_some() {
            return Ok(verdict);
        }
        // The cached user directory may lack a permission that was granted a moment ago.
        let newest = users.newest().await?;
        if Arc::ptr_eq(&known, &newest) {
            return Ok(verdict);
        }
        Ok(self.of_user(asked, &rules, object, &newest))
    }

    /// Evaluates an action with the cached user directory only, without recording the decision. It
    /// is meant for optional parts of a request, where a refusal does not justify a refresh.
    pub(crate) async fn authorize_cached(
        &self,
        asked: &RequiredAction,
        settings: &BucketSettings,
    ) -> Result<AccessVerdict, StoreError> {
        let verdict = self.authorize_cached_with_object(asked, settings, None).await?;
        if asked.key.is_empty() || !verdict.wants_tags {
            return Ok(verdict);
        }
        let found = self.look(asked).await?.unwrap_or_default();
        self.authorize_cached_with_object(asked, settings, Some(&found)).await
    }

    async fn authorize_cached_with_object(
        &self,
        asked: &RequiredAction,
        settings: &BucketSettings,
        object: Option<&FoundObject>,
    ) -> Result<AccessVerdict, StoreError> {
        let rules = self.authorizer.rules.of(settings);
        if let Some(verdict) = self.decide_without_directory(asked, &rules, object) {
            return Ok(verdict);
        }
        let directory = self.authorizer.users.directory().await?;
        Ok(self.decide_for_user_cached(asked, (settings, &rules), object, directory))
    }

    /// Evaluates an action of a user against `directory`. A decision that allows the request's main
    /// action is cached, unless it may depend on the object or on an unread upload.
    fn decide_for_user_cached(
        &self,
        asked: &RequiredAction,
        (settings, rules): (&BucketSettings, &BucketRules),
        object: Option<&FoundObject>,
        directory: Arc<Directory>,
    ) -> AccessVerdict {
        let is_first = self.asked.first() == Some(asked);
        if is_first && let Some(verdict) = self.allowed.by(&directory, settings) {
            return verdict;
        }
        let verdict = self.of_user(asked, rules, object, &directory);
        // A decision that saw an object is not cached, because its tags or ACL may have mattered.
        let is_final = !verdict.wants_tags && self.facts.needed_upload().is_none();
        if is_first && object.is_none() && verdict.is_allowed() && is_final {
            self.allowed.note(directory, settings, &verdict);
        }
        verdict
    }

    /// Whether an action is allowed according to `directory`. This lets a request check many
    /// buckets with a user directory that it has fetched once. Object tags and object ACLs are not
    /// considered.
    pub(crate) fn is_allowed_by_directory(
        &self,
        directory: &Directory,
        asked: &RequiredAction,
        settings: &BucketSettings,
    ) -> bool {
        let rules = self.authorizer.rules.of(settings);
        let verdict = self.decide_without_directory(asked, &rules, None);
        verdict.unwrap_or_else(|| self.of_user(asked, &rules, None, directory)).is_allowed()
    }

    /// Makes the decisions that need no user directory, and returns `None` for the others. No
    /// directory is needed for root, the other site, anonymous callers, buckets with unreadable
    /// settings, and rescue buckets. In a *rescue bucket*, a former primary site saves the versions
    /// that it had not replicated.
    fn decide_without_directory(
        &self,
        asked: &RequiredAction,
        rules: &BucketRules,
        object: Option<&FoundObject>,
    ) -> Option<AccessVerdict> {
        let sender = match &self.caller {
            Caller::Root if rules.policy.is_none() => {
                return Some(AccessVerdict::new(Effect::Allowed, DecisionReason::Root));
            }
            Caller::Root => Sender::root(self.authorizer.users.root()),
            Caller::Site { .. } => return Some(access::authorize(asked)),
            // A rescue bucket holds objects from any bucket, under names that the policies of those
            // buckets do not protect.
            _ if rules.is_local && asked.bucket.starts_with(RESCUE_BUCKET_PREFIX) => {
                let why = DecisionReason::Text("only root can access a rescue bucket".to_owned());
                return Some(AccessVerdict::new(Effect::Denied, why));
            }
            _ if rules.flaw.is_some() => {
                let flaw = rules.flaw.as_deref().unwrap_or_default();
                let why = DecisionReason::Text(format!("only root can access the bucket: {flaw}"));
                return Some(AccessVerdict::new(Effect::Denied, why));
            }
            Caller::Anonymous => Sender::ANONYMOUS,
            Caller::Key(_) | Caller::Session(_) => return None,
        };
        let owner = self.authorizer.owner_name(&asked.bucket, rules);
        Some(self.of(asked, rules, object, (sender, owner), &[], &[]))
    }

    fn of_user(
        &self,
        asked: &RequiredAction,
        rules: &BucketRules,
        object: Option<&FoundObject>,
        directory: &Directory,
    ) -> AccessVerdict {
        let Some(caller) = self.caller.look_up_in(directory, self.facts.now_micros()) else {
            let why = self.caller.why_unknown(directory).to_owned();
            return AccessVerdict::new(Effect::Denied, DecisionReason::Text(why));
        };
        // A new user with the name of a deleted one does not inherit that user's buckets.
        let made = directory.user(caller.user).map(|user| user.created_micros);
        let owner = self.authorizer.owner_name(&asked.bucket, rules);
        let is_other = owner == caller.user && rules.owner_since.is_some_and(|at| made != Some(at));
        let owner = if is_other { "" } else { owner };
        let decide = |caller: &DirectoryCaller<'_>| {
            let policies: Vec<ExplainedPolicy<'_>> = caller.policies.iter().collect();
            let sender = Sender::of(&self.caller, caller, directory);
            self.of(
                asked,
                rules,
                object,
                (sender, owner),
                &policies,
                caller.named_limit().as_slice(),
            )
        };
        let verdict = decide(&caller);
        match caller.by_own_token(self.caller.session()) {
            Some(own) => verdict.stricter(decide(&own)),
            None => verdict,
        }
    }

    /// As [`Self::of_one_origin`], for every address and scheme that the client may have.
    fn of(
        &self,
        asked: &RequiredAction,
        rules: &BucketRules,
        object: Option<&FoundObject>,
        (sender, owner): (Sender<'_>, &str),
        identity: &[ExplainedPolicy<'_>],
        limits: &[ExplainedPolicy<'_>],
    ) -> AccessVerdict {
        self.facts.decide_for_each_origin(
            sender,
            |sender| self.of_one_origin(asked, rules, object, (sender, owner), identity, limits),
            AccessVerdict::stricter,
        )
    }

    /// Evaluates the policies, and then the ACLs. `identity` holds the user's own policies, and
    /// `limits` those that restrict the access key or session.
    fn of_one_origin(
        &self,
        asked: &RequiredAction,
        rules: &BucketRules,
        object: Option<&FoundObject>,
        (sender, owner): (Sender<'_>, &str),
        identity: &[ExplainedPolicy<'_>],
        limits: &[ExplainedPolicy<'_>],
    ) -> AccessVerdict {
        let block = self.block(rules);
        let principal = sender.principal;
        let is_anonymous = principal == Principal::Anonymous;
        // A user whose name later became root's access key does not own root's buckets.
        let root =
            Some(self.authorizer.users.root()).filter(|root| principal != Principal::User(root));
        let is_of_root = self.authorizer.owner_name(&asked.bucket, rules).is_empty();
        let owner = if is_of_root { root.unwrap_or_default() } else { owner };
        let wants = Cell::new(false);
        let facts = DecisionFacts {
            request: &self.facts,
            asked: Some(asked),
            owner,
            sender,
            object_tags: object.map(|object| &object.tags[..]),
            wants_tags: &wants,
        };
        let resource = asked.resource();
        let ask =
            PermissionQuery { principal, action: asked.action, resource: &resource, facts: &facts };
        let bucket = rules.policy.as_ref();
        let bucket = bucket.map(|policy| ExplainedPolicy { name: "the bucket's policy", policy });
        let policies = Policies { identity, limits, bucket };
        self.contents.note_policies(self, asked, &ask, &policies);
        let PolicyDecision { effect, by, is_by_minio_rules } =
            holdfast_iam::decide_within(&ask, &policies, &self.facts.budget);
        let why = DecisionReason::of(effect, by, identity);
        // With RestrictPublicBuckets, a public policy grants nothing outside the owner's account.
        let is_restricted = rules.is_policy_public
            && block.restrict_buckets
            && ![Principal::Root, Principal::User(owner)].contains(&principal)
            && (is_anonymous || matches!(why, DecisionReason::BucketPolicy(_)));
        if effect == Effect::Allowed && !is_restricted {
            return AccessVerdict { effect, why, wants_tags: wants.get(), is_by_minio_rules };
        }
        // An ACL cannot allow what the policy of an access key or session leaves out.
        let is_limited = effect == Effect::Unmentioned && matches!(why, DecisionReason::Policy(_));
        let lists_count = effect != Effect::Denied && !is_limited && !rules.is_owner_enforced;
        let by_bucket = allows(rules.acl, asked, is_anonymous)
            || self.is_acl_of_public_upload(asked, rules.acl);
        let list = match object.filter(|_| asked.reads_object()) {
            _ if by_bucket => Some(DecisionReason::List("bucket", rules.acl)),
            Some(found) if reads(found.acl, is_anonymous) => {
                Some(DecisionReason::List("object", found.acl))
            }
            Some(found) if found.is_of(&sender) => Some(DecisionReason::Writer),
            _ => None,
        };
        let (effect, why) = match list.filter(|_| lists_count) {
            Some(why) if !block.ignore_acls => (Effect::Allowed, why),
            _ if is_restricted => {
                let why = "public access to the bucket is blocked".to_owned();
                (Effect::Unmentioned, DecisionReason::Text(why))
            }
            // A user's error shows the reason, and must not reveal that an object exists.
            Some(DecisionReason::List(..)) if is_anonymous => (effect, DecisionReason::IgnoredAcl),
            _ => (effect, why),
        };
        let is_by_minio_rules = is_by_minio_rules && effect == Effect::Denied;
        AccessVerdict { effect, why, wants_tags: wants.get(), is_by_minio_rules }
    }

    /// Whether `asked` sets the ACL of an object as part of uploading it to a publicly writable
    /// bucket. The uploader may choose that ACL.
    fn is_acl_of_public_upload(&self, asked: &RequiredAction, acl: Acl) -> bool {
        let uploads = |one: &RequiredAction| one.action == "s3:PutObject" && one.key == asked.key;
        acl == Acl::PublicReadWrite && asked.sets_object_acl() && self.asked.iter().any(uploads)
    }

    /// The effective public access block, from the bucket's setting and the cluster's.
    pub(crate) fn block(&self, rules: &BucketRules) -> PublicAccessBlock {
        match self.authorizer.allows_public {
            true if self.authorizer.ignored_acls == IgnoredAcls::Everywhere => {
                PublicAccessBlock { ignore_acls: true, ..rules.block }
            }
            true => rules.block,
            false => PublicAccessBlock::ALL,
        }
    }
}

/// Whether an ACL grants read access. Every signed request counts as authenticated.
fn reads(acl: Acl, is_anonymous: bool) -> bool {
    match acl {
        Acl::Private => false,
        Acl::AuthenticatedRead => !is_anonymous,
        Acl::PublicRead | Acl::PublicReadWrite => true,
    }
}

/// Whether a bucket's ACL allows an action. It can allow only listing, writing and deleting objects
/// (S3 user guide, "Mapping of ACL permissions").
fn allows(acl: Acl, asked: &RequiredAction, is_anonymous: bool) -> bool {
    match asked.action {
        "s3:ListBucket" | "s3:ListBucketVersions" | "s3:ListBucketMultipartUploads" => {
            reads(acl, is_anonymous)
        }
        "s3:PutObject" | "s3:DeleteObject" => acl == Acl::PublicReadWrite,
        _ => false,
    }
}

#[dyn_async]
impl AuthorizationHook for RequestAuthorizer {
    async fn check(&self, bucket: &str, settings: &Arc<BucketSettings>) -> Result<(), StoreError> {
        // Discard the earlier decisions, because this hook is called again under newer settings,
        // even for a request that it has refused. A bulk delete has no `asked`, and keeps its
        // per-key decisions.
        if !self.asked.is_empty() {
            self.witness.forget();
        }
        self.require_view(bucket, settings)?;
        expected_owner::check(self, bucket, settings)?;
        for asked in self.asked.iter().filter(|asked| asked.bucket == bucket) {
            self.judge(asked, settings).await?;
        }
        access::check_role(self, bucket, settings)
    }

    async fn check_source(
        &self,
        bucket: &str,
        key: &[u8],
        found: &ObjectMeta,
    ) -> Result<(), StoreError> {
        let is_resolved = self.resolved_key.lock().as_ref().is_some_and(|it| it.as_bytes() == key);
        let is_it = |asked: &&RequiredAction| {
            let has_key = is_resolved || asked.key.as_bytes() == key;
            asked.reads_object() && asked.bucket == bucket && has_key
        };
        // The read of a copy's source is the last action.
        match self.asked.iter().rfind(is_it) {
            Some(asked) => self.check_found(asked, found).await,
            None => Err(StoreError::AccessDenied {
                message: "the request was not authorized for this action".to_owned(),
            }),
        }
    }
}
