//! [`GatewayService`], the HTTP service that a listener calls for each request.
//!
//! It authenticates and admits the request, passes it to s3s or to the handler for admin, STS,
//! form, preflight or event requests, and completes the response.

mod administration;
mod cross_origin;
mod form;
mod held;
mod listen;

use std::{
    convert::Infallible,
    sync::{Arc, OnceLock},
};

use futures::future::BoxFuture;
use holdfast_engine_api::{StoreError, fair_pool::PoolGrant};
use holdfast_macros::dyn_async;
use holdfast_services::Services;
use holdfast_sigv4::text;
use holdfast_types::seam::{Clock, Random};
use http::{HeaderMap, Method, Request, Response, Uri, request::Parts};
use s3s::{
    S3Result,
    config::{S3Config, StaticConfigProvider},
    dto::StreamingBlob,
    service::{S3Service, S3ServiceBuilder},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::Instrument;

use self::cross_origin::CorsRequestHead;
use crate::{
    activity::{
        Activity, RequestEnd,
        counted_body::CountedBody,
        judgement::DecisionRecorder,
        timers::{RequestTimers, WaitTimer},
    },
    admin::Administration,
    admission::{
        AdmissionPermit, AnonymousPermit, RequestAdmission, has_body, lacks_declared_length,
        read_in,
    },
    body::{
        lingering_close::{self, LingeringBody},
        request_body::RequestBody,
    },
    config::GatewayConfig,
    context::{self, RequestInfo, Resource, host_of, is_bucket_name},
    cors::CorsRules,
    error::{self, refusal_log::RefusalLog},
    headers::original_headers,
    identity::{
        Caller, LdapDirectory, RequestAuthorizer, Users, asks::RequiredAction,
        authority::Authorizer, facts::RequestFacts, rules::RuleCache,
    },
    idle_timeout::IdleTimeoutBody,
    local::{LocalCaller, LocalIdentity},
    ops::{Operations, leading_slash::KeyResolver},
    post_form,
    proxies::{ClientOrigin, TrustedProxies},
    query::{self, Pair},
    request::{
        access::{AccessCheck, BucketNames, NoSecrets},
        address::Address,
        authentication::{self, VerifiedRequest},
        caller,
        host_resolver::HostResolver,
        validation,
    },
    response::{self, GatewayBody, early_response},
    sts::{self, TokenService},
    website::Website,
    xml::request_xml,
};

/// The gateway as hyper and tower see it. Cloning is cheap.
#[derive(Clone)]
pub struct GatewayService {
    inner: Arc<GatewayParts>,
}

struct GatewayParts {
    s3: S3Service,
    admin: OnceLock<Arc<dyn Administration>>,
    /// The S3 operations, for admin requests that export and import bucket settings.
    operations: Operations,
    services: Arc<Services>,
    /// Limits how many event listeners, such as `mc watch`, this node serves at a time.
    listeners: Arc<Semaphore>,
    hosts: HostResolver,
    admission: RequestAdmission,
    lingering: Arc<Semaphore>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    refusals: Arc<RefusalLog>,
    authorizer: Arc<Authorizer>,
    proxies: TrustedProxies,
    /// The CORS rules for buckets that have none of their own.
    default_cors: CorsRules,
    tokens: TokenService,
    /// Whether the listener uses TLS.
    is_tls: bool,
    activity: Arc<Activity>,
}

/// Serves the store of `services` as S3.
#[must_use]
pub fn service(services: Arc<Services>, config: GatewayConfig) -> GatewayService {
    let store = &services.store;
    let mut bounds = S3Config::default();
    bounds.xml_max_body_size = request_xml::BYTES_MAX;
    let hosts = HostResolver::new(store.clone(), &config);
    let authorizer = Arc::new(Authorizer {
        users: services.users.clone(),
        store: store.clone(),
        rules: RuleCache::default(),
        allows_public: config.allows_public,
        ignored_acls: config.ignored_acls,
        hub_bucket: config.hub_bucket.clone(),
        hub_buckets: Arc::default(),
        owner: config.owner.id.clone(),
        region: config.region.as_str().into(),
    });
    let operations = Operations::new(store.clone(), &services, &config);
    let mut builder = S3ServiceBuilder::new(operations.clone());
    builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(bounds))));
    builder.set_validation(BucketNames);
    builder.set_auth(NoSecrets);
    builder.set_access(AccessCheck { authorizer: authorizer.clone() });
    let tokens = TokenService {
        users: authorizer.users.clone(),
        clock: config.clock.clone(),
        random: config.random.clone(),
        web: config.web_identity,
        seconds_max: config.session_seconds_max,
        ldap: config.ldap.map(sts::LdapSignIn::new),
    };
    let inner = GatewayParts {
        tokens,
        default_cors: CorsRules::for_origins(config.cors_origins.clone()),
        proxies: config.trusted_proxies,
        is_tls: config.tls,
        s3: builder.build(),
        admin: OnceLock::new(),
        operations,
        services,
        listeners: Arc::new(Semaphore::new(listen::LISTENERS_MAX)),
        hosts,
        admission: RequestAdmission::new(
            config.requests_max,
            config.held_bytes_max,
            config.connections_max,
        ),
        lingering: Arc::new(Semaphore::new(lingering_close::AT_ONCE_MAX)),
        random: config.random,
        refusals: RefusalLog::new(config.clock.clone()),
        clock: config.clock,
        authorizer,
        activity: config.activity,
    };
    GatewayService { inner: Arc::new(inner) }
}

impl GatewayService {
    /// The shared state that this gateway serves.
    #[must_use]
    pub fn services(&self) -> &Arc<Services> {
        &self.inner.services
    }

    /// Authenticates a metrics request by its signature or bearer token, and returns the access key
    /// if its user may read metrics.
    ///
    /// # Errors
    /// A message that says why the request is refused.
    #[dyn_async]
    pub async fn caller(&self, parts: &Parts) -> Result<String, String> {
        let inner = &*self.inner;
        let (caller, access_key, signed) =
            caller::of(parts, &inner.authorizer.users, self.now()).await?;
        let mut parts = parts.clone();
        let origin = inner.proxies.resolve_client(&mut parts, inner.is_tls);
        parts.extensions.insert(signed);
        let facts = self.facts(&parts, &origin);
        let allowed = inner
            .authorizer
            .may(caller, "admin:Prometheus", facts, DecisionRecorder::default())
            .await;
        match allowed {
            Ok(true) => Ok(access_key),
            Ok(false) => Err("the user's policies do not allow admin:Prometheus".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Whether `caller` may perform `action` on a key. Unlike the status of an S3 response, the
    /// result does not depend on whether the object exists.
    ///
    /// # Errors
    /// When the caller's key is invalid or the store does not respond.
    #[dyn_async]
    pub async fn allows(
        &self,
        caller: &LocalCaller,
        action: &'static str,
        bucket: &str,
        key: &str,
    ) -> Result<bool, String> {
        let authorizer = &self.inner.authorizer;
        let mut parts = Request::new(()).into_parts().0;
        caller.attach(&mut parts);
        let origin = self.inner.proxies.resolve_client(&mut parts, self.inner.is_tls);
        let sender = authentication::verify(&parts, "", &[], &authorizer.users, self.now());
        let sender = sender.await.map_err(|error| error.code().as_str().to_owned())?;
        if sender.caller.is_anonymous() && !authorizer.allows_public {
            return Ok(false);
        }
        parts.extensions.insert(sender.signed);
        let facts = self.facts(&parts, &origin);
        let settings = match authorizer.store.newest_settings(bucket).await {
            Err(StoreError::NoSuchBucket { .. }) => Arc::default(),
            settings => settings.map_err(|error| error.to_string())?,
        };
        let witness = DecisionRecorder::default();
        let authority =
            RequestAuthorizer::new(authorizer.clone(), sender.caller, vec![], facts, witness);
        let decision =
            authority.explain(&RequiredAction::new(action, bucket, key), &settings).await;
        Ok(decision.map_err(|error| error.to_string())?.0.is_allowed())
    }

    /// The website of a bucket, at most a second out of date; `None` if the bucket does not exist
    /// or has none. The lookup is admitted like an anonymous request.
    ///
    /// # Errors
    /// When there are too many anonymous requests, or the store does not respond.
    #[dyn_async]
    pub async fn website(&self, visitor: &Parts, bucket: &str) -> Result<Option<Website>, String> {
        if !is_bucket_name(bucket) {
            return Ok(None);
        }
        let timers = RequestTimers::new(self.inner.clock.clone());
        let permit = self.inner.admission.anonymous_permit(visitor, &timers).await;
        let _permit = permit.map_err(|error| error.code().as_str().to_owned())?;
        let store = &self.inner.authorizer.store;
        let settings = match store.recent_settings(bucket).await {
            // The website may have been created through another node just now.
            Ok(settings) if Website::of(&settings).is_none() => store.newest_settings(bucket).await,
            settings => settings,
        };
        match settings {
            Ok(settings) => Ok(Website::of(&settings)),
            Err(StoreError::NoSuchBucket { .. }) => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }

    /// The statistics of this gateway's requests.
    #[must_use]
    pub fn activity(&self) -> &Activity {
        &self.inner.activity
    }

    /// The users and their credentials.
    #[must_use]
    pub fn users(&self) -> &Arc<Users> {
        &self.inner.authorizer.users
    }

    /// The LDAP server, if one is configured.
    #[must_use]
    pub fn ldap(&self) -> Option<&Arc<dyn LdapDirectory>> {
        self.inner.tokens.ldap.as_ref().map(|ldap| &ldap.server)
    }

    /// Whether a request is virtual-hosted-style. Its whole path is then an object key, even if it
    /// looks like an admin path.
    pub fn has_bucket_in_host<B>(&self, request: &Request<B>) -> bool {
        self.inner.hosts.is_bucket(&host_of(request.headers(), request.uri()))
    }

    /// The current time in seconds since 1970.
    fn now(&self) -> i64 {
        i64::try_from(self.inner.clock.wall_micros() / 1_000_000).unwrap_or(i64::MAX)
    }

    /// Collects the values of condition keys for a verified request.
    fn facts(&self, parts: &Parts, origin: &ClientOrigin) -> Arc<RequestFacts> {
        let region = self.inner.authorizer.region.clone();
        Arc::new(RequestFacts::of(parts, origin.clone(), self.now(), region))
    }

    /// Stores the result of [`Self::facts`] in the request's extensions, for all of its
    /// authorization decisions.
    fn attach_facts(&self, parts: &mut Parts) -> S3Result<()> {
        let info = parts.extensions.get::<Arc<RequestInfo>>();
        let info = info.ok_or_else(|| error::denied("AccessDenied", None, &[]))?;
        let facts = self.facts(parts, &info.origin);
        parts.extensions.insert(facts);
        Ok(())
    }

    /// Handles one request. Errors are returned as responses.
    pub fn handle<B>(&self, request: Request<B>) -> BoxFuture<'_, Response<GatewayBody>>
    where
        B: Into<s3s::Body>,
    {
        self.respond(request.map(Into::into))
    }

    /// Handles a request from within this process, which [`crate::local_request`] has started.
    /// Errors are returned as responses.
    pub fn call_as<B>(
        &self,
        caller: &LocalCaller,
        request: Request<B>,
    ) -> BoxFuture<'_, Response<GatewayBody>>
    where
        B: Into<s3s::Body>,
    {
        let (mut parts, body) = request.into_parts();
        caller.attach(&mut parts);
        self.respond(Request::from_parts(parts, body.into()))
    }

    #[dyn_async]
    async fn respond(&self, request: Request<s3s::Body>) -> Response<GatewayBody> {
        let (mut parts, body) = request.into_parts();
        let mut origin = self.inner.proxies.resolve_client(&mut parts, self.inner.is_tls);
        // The node's own requests cross no network, so a policy that demands TLS allows them.
        origin.is_tls |= LocalIdentity::is_node(&parts);
        let request_id = format!("{:016X}", self.inner.random.next_u64());
        let activity = self.inner.activity.begin(&parts, &request_id);
        let request_info = Arc::new(RequestInfo::new(&parts, request_id, activity, origin));
        // The span starts here so that it also covers queueing and rejections.
        let span = self.span(&parts, &request_info);
        let script = CorsRequestHead::of(&parts);
        let may_take_long = early_response::may_take_long(&parts);
        let body = self.with_timeouts(&mut parts, body, &request_info);
        if !may_take_long {
            let answer = self.answered(parts, body, &request_info, span).await;
            return cross_origin::add_cors_headers(self, script, &request_info, answer).await;
        }
        let (service, of) = (self.clone(), request_info.clone());
        let answering = async move { service.answered(parts, body, &of, span).await };
        let late =
            |begun| response::finish(&request_info, begun).map(|b| GatewayBody::new(b, None));
        let has_versions = Box::pin(self.has_versions(&request_info));
        let answer = early_response::respond_in_time(Box::pin(answering), has_versions).await;
        cross_origin::add_cors_headers(self, script, &request_info, answer.unwrap_or_else(late))
            .await
    }

    /// Whether the bucket of a request in progress has versioning enabled or suspended.
    async fn has_versions(&self, request_info: &RequestInfo) -> bool {
        let Some(bucket) = request_info.resource.get().and_then(|named| named.bucket()) else {
            return false;
        };
        let settings = self.inner.authorizer.store.known_settings(bucket).await;
        settings.is_ok_and(|settings| settings.versioning().status().is_some())
    }

    async fn answered(
        &self,
        parts: Parts,
        body: s3s::Body,
        request_info: &Arc<RequestInfo>,
        span: tracing::Span,
    ) -> Response<GatewayBody> {
        let mut completion = RequestEnd::new(request_info.activity.clone());
        let may_create_bucket = validation::may_create_bucket(&parts);
        // Boxed, because each wrapper below would otherwise move the whole large future.
        let answering = Box::pin(self.admitted(parts, body, request_info));
        let answering = answering.instrument(span.clone());
        let answering = request_info.activity.timers.drives.clone().during(answering);
        let answered = self.inner.refusals.watch(request_info, answering).await;
        let (answer, place) = match answered {
            Ok((answer, place)) => (answer, Some(place)),
            // STS has its own XML format for errors.
            Err(error) if request_info.is_sts => {
                (sts::refused(&error, &request_info.request_id), None)
            }
            Err(error) => (response::of_error(error), None),
        };
        let is_refused = response::yields_to_no_such_bucket(&answer);
        let answer = match request_info.resource.get() {
            Some(resource) if is_refused && !(may_create_bucket && resource.key().is_none()) => {
                Box::pin(self.missing_bucket(resource)).await.unwrap_or(answer)
            }
            _ => answer,
        };
        // The status is a signed integer because collectors receive unsigned ones as text.
        span.record("http.response.status_code", i64::from(answer.status().as_u16()));
        self.inner.refusals.note_status(request_info, answer.status());
        let answer = response::finish(request_info, answer);
        completion.answer(&answer);
        answer.map(|body| GatewayBody::new(body, place).traced(span).counted(completion))
    }

    /// The response `NoSuchBucket` when the bucket of a request does not exist. S3 reports a
    /// missing bucket before any other error of an authenticated request, and clients rely on this
    /// order.
    async fn missing_bucket(&self, resource: &Resource) -> Option<Response<s3s::Body>> {
        let bucket = resource.bucket().filter(|_| !resource.is_admin())?;
        let error = self.inner.authorizer.store.known_settings(bucket).await.err()?;
        let is_missing = matches!(error, StoreError::NoSuchBucket { .. });
        is_missing.then(|| response::of_error(error::s3_error(error)))
    }

    /// Wraps a body so that its bytes are counted, it fails if the client stalls, and its unread
    /// rest is drained after the response.
    fn with_timeouts(
        &self,
        parts: &mut Parts,
        body: s3s::Body,
        request_info: &RequestInfo,
    ) -> s3s::Body {
        if !has_body(&parts.method) {
            return body;
        }
        let (headers, places) = (&parts.headers, &self.inner.lingering);
        let lingering = LingeringBody::new(body, headers, places, &request_info.is_body_asked_for);
        let connection = parts.extensions.remove();
        let (inner, activity) = (lingering.on(connection), request_info.activity.clone());
        let counted = CountedBody { inner, activity, wait: WaitTimer::default() };
        StreamingBlob::new(IdleTimeoutBody::new(counted)).into()
    }

    /// The span of a request, which is disabled if the request is not traced.
    fn span(&self, parts: &Parts, request_info: &RequestInfo) -> tracing::Span {
        holdfast_trace::root(
            &parts.headers,
            || self.inner.random.next_u64(),
            || {
                holdfast_trace::span!(
                    "s3.request",
                    otel.kind = "server",
                    otel.name = %parts.method,
                    http.request.method = %parts.method,
                    url.path = request_info.activity.path(),
                    http.response.status_code = tracing::field::Empty,
                    request.id = request_info.request_id,
                )
            },
        )
    }

    /// Authenticates, admits and dispatches a request. The futures of rare paths are boxed, because
    /// every request pays for the size of the largest branch.
    ///
    /// # Errors
    /// When the request is refused before it is admitted, a form or preflight request fails, or the
    /// body of an STS request cannot be read.
    async fn admitted(
        &self,
        mut parts: Parts,
        mut body: s3s::Body,
        request_info: &Arc<RequestInfo>,
    ) -> S3Result<(Response<s3s::Body>, AdmissionPermit)> {
        let inner = &*self.inner;
        let text = parts.uri.query().unwrap_or_default().to_owned();
        let mut query = query::pairs(&text);
        let host = request_info.host.as_str();
        let address = inner.hosts.read(host, parts.uri.path());
        address.iter().for_each(|address| record_resource(request_info, &address.resource));
        if parts.method == Method::OPTIONS {
            let resource = &address?.resource;
            return Box::pin(cross_origin::preflight(self, &parts, resource, request_info)).await;
        }
        if post_form::is_form(&parts.method, &parts.headers) {
            return Box::pin(self.store_form(parts, body, address?, request_info)).await;
        }
        if context::is_sts_request(&parts) {
            // STS clients sign the hash of the form without sending that hash, so it is computed
            // here.
            let place = inner.admission.unread(request_info.activity.client());
            body = Box::pin(read_in(&place, sts::hashed(&mut parts, body))).await?;
        }
        let users = &inner.authorizer.users;
        let identity = authentication::verify(&parts, host, &query, users, self.now()).await?;
        let activity = &request_info.activity;
        inner.authorizer.introduce(activity, &identity.caller, &identity.access_key).await;
        let mut address = address?;
        let asks_for_keys =
            context::is_sts_request(&parts) && address.resource == Resource::Service;
        let sender = (&identity.caller, &**request_info);
        let anonymous_permit =
            self.anonymous_permit(&parts, &address.resource, &query, sender).await?;
        let used = self.resolve_object(&address.resource, &parts.headers, sender).await?;
        parts.extensions.insert(identity.signed);
        if asks_for_keys {
            let call = self.handle_sts(&parts, body, identity, request_info);
            let (answer, turn) = Box::pin(call).await?;
            return Ok((answer, AdmissionPermit::new(turn, anonymous_permit)));
        }
        validation::check(&mut parts, &address, &mut query, &identity)?;
        address.resource = used.unwrap_or(address.resource);
        let makes_bucket = parts.method == Method::PUT && address.resource.key().is_none();
        inner.hosts.check(host, &address, makes_bucket).await?;
        if !parts.method.is_safe() && !administration::is_asked(&address.resource, &query) {
            inner.services.store.wait_until_writes_resume().await;
        }
        let mut held = None;
        // Admin handlers that take a body read it themselves.
        if lacks_declared_length(&parts) && !address.resource.is_admin() {
            let held = held.insert(inner.account(&identity.caller).await);
            let client = activity.client();
            Box::pin(inner.admission.measure(&mut parts, &mut body, held, client)).await?;
        }
        let (turn, _slot) = self.admit(&parts, &address, &identity.caller, request_info).await?;
        parts.extensions.insert(Arc::clone(request_info));
        let answer = if administration::is_asked(&address.resource, &query) {
            let target = (&address.resource, &query[..]);
            Box::pin(self.administer((parts, body), target, identity, request_info)).await
        } else if listen::is_asked(&parts, &address.resource, &query) {
            Box::pin(listen::answer(&self.inner, parts, &query, identity, request_info)).await
        } else {
            parts.extensions.insert(identity.caller.clone());
            let body = RequestBody::new(body, identity.payload);
            self.answer(parts, query, address, body, (&identity.caller, request_info)).await
        };
        Ok(inner.admission.leave(answer.unwrap_or_else(response::of_error), turn, anonymous_permit))
    }

    /// Finds the resource that a request uses, and records it in `request`. Some buckets drop the
    /// leading slash of a key (see [`KeyResolver`]). Returns the resource if it differs from
    /// `named`, the one that the client sent.
    async fn resolve_object(
        &self,
        named: &Resource,
        headers: &HeaderMap,
        (caller, request): (&Caller, &RequestInfo),
    ) -> S3Result<Option<Resource>> {
        let keys = KeyResolver { store: &*self.inner.authorizer.store, caller, request };
        let used = keys.object(named, headers).await?;
        let _ = request.resource.set(used.as_ref().unwrap_or(named).clone());
        Ok(used)
    }

    /// Waits until a request may be processed. Admin requests never queue for an upload slot.
    async fn admit(
        &self,
        parts: &Parts,
        address: &Address,
        caller: &Caller,
        request_info: &RequestInfo,
    ) -> S3Result<(OwnedSemaphorePermit, Option<PoolGrant>)> {
        let inner = &*self.inner;
        let timers = &request_info.activity.timers;
        let mut slot = None;
        if has_body(&parts.method) && !address.resource.is_admin() {
            slot = Some(inner.admission.upload_slot(parts, timers, inner.holder(caller)).await?);
        }
        Ok((inner.admission.turn(parts, timers, inner.holder(caller)).await?, slot))
    }

    /// Waits for an admission permit, and serves an STS request.
    async fn handle_sts(
        &self,
        parts: &Parts,
        body: s3s::Body,
        identity: VerifiedRequest,
        request_info: &Arc<RequestInfo>,
    ) -> S3Result<(Response<s3s::Body>, OwnedSemaphorePermit)> {
        validation::refuse_unsigned_body(parts, &identity)?;
        let VerifiedRequest { caller, access_key, payload, .. } = identity;
        let (inner, timers) = (&*self.inner, &request_info.activity.timers);
        let turn = inner.admission.turn(parts, timers, inner.holder(&caller)).await?;
        let body = RequestBody::new(body, payload);
        let facts = self.facts(parts, &request_info.origin);
        let answer = inner.tokens.call(&caller, &access_key, body, request_info, &facts).await?;
        Ok((answer, turn))
    }

    /// Admits an anonymous request and returns its permit. Returns `None` for a signed request.
    async fn anonymous_permit(
        &self,
        parts: &Parts,
        resource: &Resource,
        query: &[Pair<'_>],
        (caller, request_info): (&Caller, &RequestInfo),
    ) -> S3Result<Option<AnonymousPermit>> {
        if !caller.is_anonymous() {
            return Ok(None);
        }
        let place =
            self.inner.admission.anonymous_permit(parts, &request_info.activity.timers).await?;
        // STS requests are exempt, because a token or password in the form authenticates them.
        if !context::is_sts_request(parts) || *resource != Resource::Service {
            let witness = request_info.activity.witness();
            self.inner.authorizer.admit_anonymous(&parts.method, resource, query, &witness).await?;
        }
        Ok(Some(place))
    }

    /// Passes an admitted request to s3s. XML bodies are read first. An object's body is put into
    /// the request's extensions, so that it reaches the handler without passing through s3s.
    async fn answer(
        &self,
        mut parts: Parts,
        mut query: Vec<Pair<'_>>,
        address: Address,
        incoming: RequestBody,
        (caller, request): (&Caller, &RequestInfo),
    ) -> S3Result<Response<s3s::Body>> {
        let resource = address.resource;
        original_headers::take_response_headers(&mut parts, &mut query)?;
        original_headers::replace_misread(&mut parts)?;
        let keys = KeyResolver { store: &*self.inner.authorizer.store, caller, request };
        keys.arguments(&mut parts, &resource, &mut query).await?;
        if !query.is_empty() || !resource.is_plain_target(&parts.uri) {
            parts.uri = written(&resource, &query)?;
        }
        self.attach_facts(&mut parts)?;
        let makes_bucket = parts.method == Method::PUT && resource.key().is_none();
        let mut held = None;
        let brings_object = validation::has_object_body(&parts.method, &resource, &query);
        let body = match (has_body(&parts.method), brings_object) {
            (_, true) => {
                incoming.detach(&mut parts.extensions);
                s3s::Body::empty()
            }
            (true, _) => {
                let read = Box::pin(self.inner.read_xml(&mut parts, &resource, incoming));
                let (xml, bytes) = read.await?;
                held = Some(bytes);
                xml
            }
            (false, _) => s3s::Body::empty(),
        };
        let answer = self.inner.s3.call(Request::from_parts(parts, body)).await;
        drop(held);
        if makes_bucket {
            self.inner.hosts.forget();
        }
        answer.map_err(|error| {
            let message = format!("cannot handle the request: {error:?}");
            error::s3_error(StoreError::Internal { message })
        })
    }
}

/// Records the request's bucket and key in its activity, except for an admin request.
fn record_resource(request_info: &RequestInfo, resource: &Resource) {
    if !resource.is_admin() {
        let (bucket, key) = (resource.bucket(), resource.key());
        request_info.activity.concern(bucket.unwrap_or_default(), key.unwrap_or_default());
    }
}

/// The request's target in the form that s3s reads.
fn written(resource: &Resource, query: &[Pair<'_>]) -> S3Result<Uri> {
    let (path, query) = (resource.path(), text::query(query));
    let target = if query.is_empty() { path } else { format!("{path}?{query}") };
    Uri::try_from(target).map_err(|_| error::invalid("InvalidURI", ""))
}

impl hyper::service::Service<Request<hyper::body::Incoming>> for GatewayService {
    type Response = Response<GatewayBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<hyper::body::Incoming>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move { Ok(service.handle(request).await) })
    }
}

impl tower::Service<Request<hyper::body::Incoming>> for GatewayService {
    type Response = Response<GatewayBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(
        &mut self,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Result<(), Infallible>> {
        std::task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<hyper::body::Incoming>) -> Self::Future {
        hyper::service::Service::call(self, request)
    }
}
