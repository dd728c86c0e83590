//! Routes requests to S3, the fabric, health checks, metrics, the model hub, websites, the web
//! console or a cache.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_admin::Admin;
use holdfast_console::{Console, ConsoleBody};
use holdfast_fabric::{
    FabricService,
    server::{AuthenticatedPeer, PATH_PREFIX},
};
use holdfast_hub::{Hub, RetryStatus, is_hub_path};
use holdfast_s3_gateway::{BodyInProgress, GatewayBody, GatewayService, activity::ClientAddress};
use holdfast_types::view::RefusalCause;
use holdfast_website::WebsiteDomain;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body::Body as _;
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tower::Service;

use crate::{
    metrics::{ListenerLoad, Metrics, MetricsPage},
    server::{
        cache::CacheRoutes,
        connections::{ActiveRequest, ClientConnection, UnreadRefusal},
        console_redirect::ConsoleRedirect,
        health::{HealthCheck, plain},
        rollout::RolloutState,
        sandbox,
    },
};

/// The body of a response from the gateway, a service in front of it, the fabric, or the router.
type ResponseBody =
    Either<Either<GatewayBody, ConsoleBody>, Either<tonic::body::Body, Full<Bytes>>>;

/// A response up to this size fits into its connection's buffers, so it does not keep the
/// connection busy even if the client never reads it.
const AT_ONCE_BYTES: u64 = 16 << 10;

/// A response body, with the guards that are held until it has been sent.
pub struct HeldBody {
    answer: ResponseBody,
    /// Keeps the connection busy.
    _busy: Option<ActiveRequest>,
    /// Counts the response as a *refusal* that the client has not read: an error response, or one
    /// that the router produces itself. `connections` limits their number.
    refusal: Option<Arc<UnreadRefusal>>,
}

/// The bytes of a refusal, which keep it counted while they are in the connection's buffers.
struct UntakenBytes {
    bytes: Bytes,
    _refusal: Arc<UnreadRefusal>,
}

impl AsRef<[u8]> for UntakenBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl http_body::Body for HeldBody {
    type Data = Bytes;
    type Error = <ResponseBody as http_body::Body>::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Self::Error>>> {
        let frame = ready!(Pin::new(&mut self.answer).poll_frame(context));
        let Some(refusal) = &self.refusal else { return Poll::Ready(frame) };
        let held = |bytes| UntakenBytes { bytes, _refusal: refusal.clone() };
        Poll::Ready(
            frame.map(|frame| {
                frame.map(|frame| frame.map_data(|bytes| Bytes::from_owner(held(bytes))))
            }),
        )
    }

    fn is_end_stream(&self) -> bool {
        self.answer.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.answer.size_hint()
    }
}

/// Routes the requests of one port. S3 is installed once the drives are open.
pub struct RequestRouter {
    fabric: Option<FabricService>,
    gateway: OnceLock<GatewayService>,
    admin: OnceLock<Arc<Admin>>,
    metrics: OnceLock<Metrics>,
    hub: OnceLock<Hub>,
    /// Hosts in this domain reach websites and no other route, even while the node starts.
    website_domain: OnceLock<WebsiteDomain>,
    /// Set only in the router of the console's port, where the console serves every request.
    console: OnceLock<Console>,
    /// Set only in `holdfastd cache`, where it serves every request.
    cache: OnceLock<CacheRoutes>,
    redirect: OnceLock<ConsoleRedirect>,
    ready: Arc<AtomicBool>,
    /// Set while the import of `HOLDFAST_IMPORT_FROM` is unfinished. Applications get 503 then,
    /// because an object that has not been copied yet would otherwise look deleted.
    is_importing: AtomicBool,
    /// The cause and the fix, while this node lacks a secret or key that the cluster uses.
    secret_problem: Mutex<Option<&'static str>>,
    rollout: RolloutState,
    /// Connections and requests that were refused because all connections were busy.
    refused: AtomicU64,
}

impl RequestRouter {
    /// A router that serves only health checks and, if there is a `fabric`, peers.
    #[must_use]
    pub fn new(fabric: Option<FabricService>) -> Arc<Self> {
        Arc::new(Self {
            fabric,
            gateway: OnceLock::new(),
            admin: OnceLock::new(),
            metrics: OnceLock::new(),
            hub: OnceLock::new(),
            website_domain: OnceLock::new(),
            console: OnceLock::new(),
            cache: OnceLock::new(),
            redirect: OnceLock::new(),
            ready: Arc::default(),
            is_importing: AtomicBool::new(false),
            secret_problem: Mutex::default(),
            rollout: RolloutState::default(),
            refused: AtomicU64::new(0),
        })
    }

    /// A router for the web console's port.
    pub(crate) fn for_console(console: Console, s3_router: &Self) -> Arc<Self> {
        let router = Self::new(None);
        router.reserve_website_domain(s3_router.website_domain.get());
        router.console.get_or_init(|| console);
        router
    }

    /// A router for `holdfastd cache`.
    pub(crate) fn for_cache(cache: CacheRoutes) -> Arc<Self> {
        let router = Self::new(None);
        router.cache.get_or_init(|| cache);
        router
    }

    /// Keeps the hosts in `domain` for websites. Call it before the router gets requests.
    pub(crate) fn reserve_website_domain(&self, domain: Option<&WebsiteDomain>) {
        if let Some(domain) = domain {
            self.website_domain.get_or_init(|| domain.clone());
        }
    }

    /// The bucket that a request names, if its host is reserved for websites.
    fn website_of(&self, request: &Request<Incoming>) -> Option<String> {
        self.website_domain.get()?.bucket_of(request)
    }

    /// From now on, sends browsers that open `/` to the console.
    pub(crate) fn redirect_browsers(&self, redirect: ConsoleRedirect) {
        self.redirect.get_or_init(|| redirect);
    }

    /// Opens S3, the metrics and the model hub. This happens once.
    pub fn install(&self, gateway: GatewayService, admin: Arc<Admin>, metrics: Metrics, hub: Hub) {
        assert!(self.hub.set(hub).is_ok(), "the model hub is opened once");
        assert!(self.admin.set(admin).is_ok(), "the admin API is opened once");
        assert!(self.metrics.set(metrics).is_ok(), "the metrics are opened once");
        assert!(self.gateway.set(gateway).is_ok(), "S3 is opened once");
    }

    /// The S3 service, once it is open.
    pub(crate) fn gateway(&self) -> Option<&GatewayService> {
        self.gateway.get()
    }

    /// The administration, once S3 is open.
    pub(crate) fn admin(&self) -> Option<Arc<Admin>> {
        self.admin.get().cloned()
    }

    /// Counts a connection or request that was refused because all connections are busy.
    pub(crate) fn note_refused(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    /// The shared flag that says whether the node is ready.
    #[must_use]
    pub fn readiness(&self) -> Arc<AtomicBool> {
        self.ready.clone()
    }

    /// Sets the result of `/_health/ready`.
    pub(crate) fn set_ready(&self, ready: bool) {
        self.ready.store(ready, Ordering::SeqCst);
    }

    /// Why a missing secret or key keeps this node from being ready.
    pub(crate) fn secret_problem(&self) -> Option<&'static str> {
        *self.secret_problem.lock()
    }

    /// Sets [`Self::secret_problem`], and returns the previous value.
    pub(crate) fn replace_secret_problem(&self, new: Option<&'static str>) -> Option<&'static str> {
        std::mem::replace(&mut *self.secret_problem.lock(), new)
    }

    /// Sets whether an import from MinIO is unfinished. If so, S3, admin and model hub requests get
    /// 503, unless they come from `adminctl`.
    pub(crate) fn set_importing(&self, is_importing: bool) {
        self.is_importing.store(is_importing, Ordering::SeqCst);
    }

    /// Ends the long-lived streams of peers, which would otherwise keep their connections open.
    pub fn drain(&self) {
        if let Some(fabric) = &self.fabric {
            fabric.drain();
        }
    }

    /// Handles a request of `client`. The request is recorded in `client` during this call, not
    /// when the future is first polled. It is therefore counted before anything more is read from
    /// the connection.
    pub fn answer(
        self: Arc<Self>,
        mut request: Request<Incoming>,
        client: Arc<ClientConnection>,
    ) -> BoxFuture<'static, Result<Response<HeldBody>, Infallible>> {
        if self.fabric.is_some() && is_fabric(&request) && self.website_of(&request).is_none() {
            return Box::pin(self.answer_peer(request, client));
        }
        request.extensions_mut().insert(ClientAddress(client.address()));
        let busy = client.ask(request.version() == http::Version::HTTP_2);
        if let Some(busy) = busy.as_ref().filter(|_| !request.body().is_end_stream()) {
            let (body, lingering) = (Arc::new(busy.body()), client.lingering());
            request.extensions_mut().insert(BodyInProgress { body, lingering });
        }
        Box::pin(async move { Ok(self.answer_client(request, &client, busy).await) })
    }

    async fn answer_peer(
        self: Arc<Self>,
        request: Request<Incoming>,
        client: Arc<ClientConnection>,
    ) -> Result<Response<HeldBody>, Infallible> {
        let mut fabric = self.fabric.clone().expect("the caller checked that the fabric is set");
        let answer = fabric.call(request).await?;
        if answer.extensions().get::<AuthenticatedPeer>().is_some() {
            client.mark_as_peer();
        }
        Ok(answer.map(|body| {
            let answer = Either::Right(Either::Left(body));
            HeldBody { answer, _busy: None, refusal: None }
        }))
    }

    /// Answers a request that is not for the fabric. `busy` is `None` if the connection limits did
    /// not admit the request.
    async fn answer_client(
        &self,
        request: Request<Incoming>,
        client: &Arc<ClientConnection>,
        busy: Option<ActiveRequest>,
    ) -> Response<HeldBody> {
        let website = self.website_of(&request);
        // Some health checks and all scrapes are served under overload. An orchestrator would
        // otherwise restart a node that is only busy, and monitoring would miss the overload.
        let is_live = HealthCheck::of(&request).is_some_and(HealthCheck::ignores_load)
            || MetricsPage::of(&request).is_some();
        if busy.is_none() {
            client.dismiss();
        }
        let retry = RetryStatus::of(&request).filter(|_| website.is_none());
        // A website has a host of its own, and the console sets its own policies.
        let needs_sandbox = website.is_none() && self.console.get().is_none();
        let mut answer = if busy.is_some() || (is_live && website.is_none()) {
            match website {
                Some(bucket) => self.serve_website(&bucket, request).await,
                None => self.serve(request, client).await,
            }
        } else {
            self.note_refused();
            // Anonymous clients get too few connections to reach this limit by themselves.
            if let Some(gateway) = self.gateway().filter(|_| client.are_all_busy()) {
                gateway.activity().count_refusal(RefusalCause::Connections, "");
            }
            let answer = unavailable("SlowDown", "All connections are busy; try again.");
            answer.map(|body| Either::Right(Either::Right(body)))
        };
        if let Some(retry) = retry {
            retry.apply(&mut answer);
        }
        if needs_sandbox {
            sandbox::apply(&mut answer);
        }
        let is_of_store = matches!(answer.body(), Either::Left(_));
        if !is_of_store {
            // The gateway sets this header itself.
            let no_sniffing = HeaderValue::from_static("nosniff");
            answer.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, no_sniffing);
        }
        let has_failed = answer.status().is_client_error() || answer.status().is_server_error();
        let refusal = (has_failed || !is_of_store).then(|| Arc::new(client.refuse()));
        let is_short = answer.size_hint().upper().is_some_and(|bytes| bytes <= AT_ONCE_BYTES);
        let busy = busy.filter(|_| refusal.is_none() && !is_short);
        answer.map(|answer| HeldBody { answer, _busy: busy, refusal })
    }

    async fn serve_website(
        &self,
        bucket: &str,
        request: Request<Incoming>,
    ) -> Response<ResponseBody> {
        let response = match self.gateway.get() {
            _ if self.console.get().is_some() => holdfast_website::wrong_port(),
            Some(gateway) if !self.is_importing.load(Ordering::SeqCst) => {
                let visitor = request.into_parts().0;
                holdfast_website::serve(gateway, bucket, &visitor).await
            }
            _ => {
                let response =
                    unavailable("ServiceUnavailable", "The node is starting; try again.");
                return response.map(|body| Either::Right(Either::Right(body)));
            }
        };
        response.map(|body| Either::Left(Either::Right(body)))
    }

    async fn serve(
        &self,
        request: Request<Incoming>,
        client: &ClientConnection,
    ) -> Response<ResponseBody> {
        if let Some(console) = self.console.get() {
            return console.handle(request).await.map(|body| Either::Left(Either::Right(body)));
        }
        if let Some(cache) = self.cache.get() {
            return match cache.own_response(&request) {
                Some(own) => own.map(|body| Either::Right(Either::Right(body))),
                None => {
                    let response = cache.handle(request, client.address());
                    response.await.map(|body| Either::Left(Either::Right(body)))
                }
            };
        }
        let (ready, gateway) = (self.ready.load(Ordering::SeqCst), self.gateway.get());
        let is_key = |gateway: &GatewayService| gateway.has_bucket_in_host(&request);
        let redirect = self.redirect.get().and_then(|redirect| redirect.respond(&request));
        if let Some(redirect) = redirect.filter(|_| !gateway.is_some_and(is_key)) {
            return redirect.map(|body| Either::Right(Either::Right(body)));
        }
        let page = MetricsPage::of(&request).filter(|_| !gateway.is_some_and(is_key));
        if let (Some(page), Some(metrics)) = (page, self.metrics.get()) {
            let refused_connections = self.refused.load(Ordering::Relaxed);
            let load = ListenerLoad { is_ready: ready, refused_connections };
            let parts = request.into_parts().0;
            let answer = Box::pin(metrics.answer(page, &parts, load)).await;
            return answer.map(|body| Either::Right(Either::Right(body)));
        }
        let answer = match (HealthCheck::of(&request), gateway) {
            (Some(check), _) => {
                let admin = self.admin.get().map(Arc::as_ref);
                match self.secret_problem().filter(|_| check.routes_clients()) {
                    Some(problem) => plain(StatusCode::SERVICE_UNAVAILABLE, format!("{problem}\n")),
                    None => Box::pin(check.answer(ready, admin, &self.rollout)).await,
                }
            }
            (None, _) if self.is_importing.load(Ordering::SeqCst) && !is_adminctl(&request) => {
                unavailable("ServiceUnavailable", "The node is importing from MinIO; see its log.")
            }
            (None, Some(gateway)) if is_hub_path(request.uri().path()) && !is_key(gateway) => {
                let hub = self.hub.get().expect("the model hub is opened before S3");
                return hub.handle(request).await.map(|body| Either::Left(Either::Right(body)));
            }
            (None, Some(gateway)) => {
                return gateway.handle(request).await.map(|body| Either::Left(Either::Left(body)));
            }
            (None, None) => unavailable("ServiceUnavailable", "The node is starting; try again."),
        };
        answer.map(|body| Either::Right(Either::Right(body)))
    }
}

/// Whether a request is gRPC on the fabric's paths. A bucket can have the same name as the path
/// prefix, but no S3 client sends this content type to such a key.
fn is_fabric(request: &Request<Incoming>) -> bool {
    let grpc = |value: &HeaderValue| value.as_bytes().starts_with(b"application/grpc");
    request.uri().path().starts_with(PATH_PREFIX)
        && request.headers().get(header::CONTENT_TYPE).is_some_and(grpc)
}

/// Whether the user agent is `adminctl`. Any client can claim that, but gains no permission by it.
fn is_adminctl(request: &Request<Incoming>) -> bool {
    let agent = request.headers().get(header::USER_AGENT);
    agent.is_some_and(|agent| agent.as_bytes().starts_with(b"holdfast/"))
}

/// A 503 response that tells an S3 client to retry.
fn unavailable(code: &str, message: &str) -> Response<Full<Bytes>> {
    let xml = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>{code}</Code><Message>{message}\
         </Message></Error>\n"
    );
    let mut answer = plain(StatusCode::SERVICE_UNAVAILABLE, xml);
    let headers = answer.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    answer
}
