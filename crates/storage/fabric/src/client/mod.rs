//! [`RemoteNode`]: the drives of another node, over the fabric.
//!
//! A *call* is a batch of requests to drives. A *session* is the connections to the node, and the
//! key from their handshake. The *link* keeps one session open. A *bulk connection* carries uploads
//! and large reports.

pub mod call;
pub mod dial;
pub mod exchange;
pub mod link;
mod probe_times;
pub mod reads;
mod runtime_link;
pub mod session;
pub mod signer;
pub mod streams;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream, stream::BoxStream};
use holdfast_drive_api::{
    DriveError, DriveRequest, MemberRequest, ShardRead, ShardSource, UploadTarget,
    node::{Answers, BlockStream, Node, ShardUpload},
};
use holdfast_macros::dyn_async;
use holdfast_proto::v1::{self, startup_client::StartupClient};
use holdfast_types::{
    ClusterId, DriveId, ErrorClass, SharedLevel, limits,
    seam::{Clock, Random},
    view::{PeerLink, ReplyTimes},
};
use tokio::{runtime::Handle, sync::watch};
use tonic::Status;

use crate::{
    client::{
        call::CallInProgress,
        dial::{Dialer, PeerActivity},
        exchange::PartialReply,
        link::Link,
        runtime_link::RuntimeLink,
        session::{ClientSession, PeerInfo},
        signer::SignedChannel,
    },
    progress_witness::ProgressWitness,
    settings,
    shared_settings::{SEPARATIONS, SeparationCount, SharedSettings},
    wire::{self, auth::CallKey, fault::CallFault},
};

/// The facts about this process that it sends in handshakes.
#[derive(Debug, Clone, Default)]
pub struct LocalNodeInfo {
    /// Its name, for logs and error messages.
    pub name: String,
    /// Its cluster, once it knows one. Peers of other clusters refuse it.
    pub cluster: Option<ClusterId>,
    /// The generation of its layout.
    pub layout_generation: u32,
    /// The cluster level that it stores on its drives. Peers whose release does not support that
    /// level are refused.
    pub level: SharedLevel,
    /// Settings that must be the same on all nodes. Peers get fingerprints of their values.
    pub settings: SharedSettings,
    /// The number of times that its cluster was restored or moved. The count distinguishes a
    /// restored cluster from the original.
    pub separations: SeparationCount,
}

impl LocalNodeInfo {
    /// Everything that a handshake compares by fingerprints.
    pub(crate) fn compared(&self) -> SharedSettings {
        let mut compared = self.settings.clone();
        compared.0.extend(self.separations.get().map(|count| (SEPARATIONS, count.to_string())));
        compared
    }
}

/// The address of a node, and everything that is needed to connect to it.
pub struct RemoteConfig {
    /// `http://host:port`, or `https://host:port` with TLS.
    pub url: String,
    /// The cluster secret's key.
    pub key: CallKey,
    /// The facts about this process, which are read again for each handshake.
    pub here: watch::Receiver<LocalNodeInfo>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness. Nonces have to be unique, not secret.
    pub random: Arc<dyn Random>,
    /// The network.
    pub dialer: Arc<dyn Dialer>,
    /// The chunk size that HTTP/2 frames and flow-control windows are sized for. Chunks of other
    /// sizes work, too.
    pub read_chunk_bytes: usize,
    /// The progress marks that this process stores, if it has drives.
    pub progress: Option<Arc<dyn ProgressWitness>>,
}

/// The drives of another node.
#[derive(Clone)]
pub struct RemoteNode {
    pub(crate) config: Arc<RemoteConfig>,
    link: Arc<Link>,
    runtime_links: Arc<[RuntimeLink]>,
    heard: PeerActivity,
}

impl RemoteNode {
    /// Starts to connect, on the current tokio runtime.
    #[must_use]
    pub fn start(config: RemoteConfig) -> Self {
        Self::start_with_runtimes(config, &[])
    }

    /// As [`Self::start`], but each tokio runtime in `others` gets its own connections for its
    /// calls, uploads and shard reads.
    #[must_use]
    pub fn start_with_runtimes(config: RemoteConfig, others: &[Handle]) -> Self {
        let (config, heard) = (Arc::new(config), PeerActivity::default());
        let link = Arc::new(Link::start(config.clone(), heard.clone()));
        let start =
            |runtime| RuntimeLink::start(runtime, link.clone(), config.clone(), heard.clone());
        let runtime_links = others.iter().map(start).collect();
        Self { config, link, runtime_links, heard }
    }

    /// Whether a session is open now. A lost node is noticed at the latest when a periodic probe
    /// fails.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.link.is_up()
    }

    /// Why the last attempt to connect to the node failed. `None` while the node is connected, and
    /// during the first attempt after a start or a lost session.
    #[must_use]
    pub fn why_down(&self) -> Option<String> {
        self.link.why_down()
    }

    /// The state of the link to the node, for operators.
    #[must_use]
    pub fn link_state(&self) -> PeerLink {
        self.link.view(&self.config)
    }

    /// How quickly the node replies; `None` unless the link has been up for a while.
    #[must_use]
    pub fn reply_times(&self) -> Option<ReplyTimes> {
        self.link.current()?.probe_times.lock().view(&self.config.url)
    }

    /// Why the node is unreachable, if the cause is that the clocks differ too much.
    #[must_use]
    pub fn clock_error(&self) -> Option<String> {
        self.link.clock_error()
    }

    /// Whether the node is unreachable because its release cannot run together with this one.
    #[must_use]
    pub fn is_incompatible(&self) -> bool {
        self.link.is_incompatible()
    }

    /// The traffic with the node on the connections that this process made.
    #[must_use]
    pub const fn traffic(&self) -> &PeerActivity {
        &self.heard
    }

    /// A warning that names the shared settings that differ between the two nodes; `None` if none
    /// differs, or the node is unreachable.
    #[must_use]
    pub(crate) fn settings_warning(&self) -> Option<String> {
        self.link.current().and_then(|session| session.peer.settings_warning(&self.config.url))
    }

    /// The facts that the node sent in the handshake.
    ///
    /// # Errors
    /// When it is unreachable.
    pub async fn peer(&self) -> Result<PeerInfo, DriveError> {
        let session = self.link.session().await;
        session.map(|session| session.peer.clone()).map_err(|fault| self.failed(&fault))
    }

    /// Lists the state of the node's drives, which works before there is a layout. Before it
    /// replies, the node durably stores `incarnations`, the incarnations of the caller's drives.
    ///
    /// # Errors
    /// When the node is unreachable, or could not store them.
    #[dyn_async]
    pub async fn survey(
        &self,
        incarnations: Vec<v1::DriveIncarnation>,
    ) -> Result<v1::SurveyReply, DriveError> {
        let request = v1::SurveyRequest { incarnations };
        self.startup(|mut client| async move { client.survey(request).await }).await
    }

    /// Asks the node to store a proposed layout on all its drives, in preparation for
    /// [`Self::commit`].
    ///
    /// # Errors
    /// When the node did not store it, or its reply was lost.
    #[dyn_async]
    pub async fn propose(&self, document: Bytes) -> Result<(), DriveError> {
        let document = v1::LayoutDocument { document };
        self.startup(|mut client| async move { client.propose(document).await }).await.map(drop)
    }

    /// Asks the node to format its drives with the layout that all nodes stored in
    /// [`Self::propose`].
    ///
    /// # Errors
    /// When the node did not format them, or its reply was lost.
    #[dyn_async]
    pub async fn commit(&self, document: Bytes) -> Result<(), DriveError> {
        let document = v1::LayoutDocument { document };
        self.startup(|mut client| async move { client.commit(document).await }).await.map(drop)
    }

    /// Reports an admin request that this process is about to execute, so that a replay is noticed.
    /// Returns whether the node had already seen it.
    ///
    /// # Errors
    /// When the node is unreachable.
    #[dyn_async]
    pub async fn witness(&self, order: String) -> Result<bool, DriveError> {
        let order = v1::Order { order };
        let answer = self.startup(|mut client| async move { client.witness(order).await }).await;
        answer.map(|witnessed| witnessed.known)
    }

    /// Sends the newest progress marks of this process's own drives.
    ///
    /// # Errors
    /// When the node cannot be reached.
    #[dyn_async]
    pub async fn report_progress(&self, own: Vec<v1::ProgressMark>) -> Result<(), DriveError> {
        let report = v1::ProgressReport { own, stored: Vec::new() };
        self.startup(|mut client| async move { client.progress(report).await }).await.map(drop)
    }

    /// Queries the node's cluster level, or raises it.
    ///
    /// # Errors
    /// When the node is unreachable, does not belong to the request's cluster, or could not store
    /// the level on a drive.
    #[dyn_async]
    pub async fn level(&self, request: v1::LevelRequest) -> Result<v1::LevelReply, DriveError> {
        self.startup(|mut client| async move { client.level(request).await }).await
    }

    /// Sends a query ([`holdfast_types::view::NodeQuery`] as JSON). The documents of the reply
    /// are streamed as the node produces them, until the last one or the end of the connection.
    ///
    /// # Errors
    /// When the node is unreachable, is still starting, or runs a release that does not know the
    /// query.
    #[dyn_async]
    pub async fn report(
        &self,
        question: String,
    ) -> Result<BoxStream<'static, Result<Bytes, DriveError>>, DriveError> {
        let question = v1::Question { question };
        let parts = self.startup(|mut client| async move { client.report(question).await }).await?;
        let url = self.config.url.clone();
        let part = move |part: Result<v1::ReportPart, Status>| {
            let failed = |status: Status| CallFault::of(&status).error(&url, DriveId::NIL);
            part.map(|part| part.document).map_err(failed)
        };
        Ok(parts.map(part).boxed())
    }

    /// As [`Self::report`], but over a bulk connection, so that a large reply delays no call.
    ///
    /// # Errors
    /// As [`Self::report`].
    #[dyn_async]
    pub async fn report_in_bulk(
        &self,
        question: String,
    ) -> Result<BoxStream<'static, Result<Bytes, DriveError>>, DriveError> {
        let session = self.link.session().await.map_err(|fault| self.failed(&fault))?;
        let (channel, place) = session.bulk();
        let mut client = StartupClient::new(SignedChannel::new(channel, session.signer.clone()));
        let asked = client.report(v1::Question { question });
        let answer = within(&session, Duration::from_micros(limits::CALL_MICROS), asked).await;
        let (parts, url) = (answer.map_err(|fault| self.failed(&fault))?, self.config.url.clone());
        let part = move |part: Result<v1::ReportPart, Status>| {
            let _held = &place;
            let failed = |status: Status| CallFault::of(&status).error(&url, DriveId::NIL);
            part.map(|part| part.document).map_err(failed)
        };
        Ok(parts.map(part).boxed())
    }

    async fn startup<T, F>(
        &self,
        ask: impl FnOnce(StartupClient<SignedChannel>) -> F,
    ) -> Result<T, DriveError>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let session = self.link.session().await.map_err(|fault| self.failed(&fault))?;
        let client = StartupClient::new(session.control())
            .max_decoding_message_size(limits::CONTROL_MESSAGE_BYTES_MAX);
        let deadline = Duration::from_micros(limits::CALL_MICROS);
        let outcome = within(&session, deadline, ask(client)).await;
        outcome.map_err(|fault| self.failed(&fault))
    }

    fn failed(&self, fault: &CallFault) -> DriveError {
        fault.error(&self.config.url, DriveId::NIL)
    }

    /// Sends one message of a call. The caller enforces the deadline.
    pub(crate) async fn exchange(
        &self,
        deadline: Duration,
        batch: &[(DriveId, DriveRequest)],
    ) -> Result<PartialReply, CallFault> {
        let call = |session: Arc<ClientSession>| async move {
            let packed = wire::packed::call(deadline, batch);
            let mut message = packed.unwrap_or_else(|| wire::call(deadline, batch));
            if let Some(context) = holdfast_trace::outgoing() {
                (message.traceparent, message.tracestate) = (context.parent, context.state);
            }
            session.exchange(is_large(batch)).call(&message).await
        };
        self.with_session(call).await
    }

    /// Runs `ask` on an open session. A node that has restarted does not know the session, and
    /// refuses the call without executing it. In that case a new session is opened, and the call is
    /// retried once.
    async fn with_session<T, F>(
        &self,
        ask: impl Fn(Arc<ClientSession>) -> F,
    ) -> Result<T, CallFault>
    where
        F: Future<Output = Result<T, CallFault>>,
    {
        if let Some(own) = self.session_of_runtime() {
            match ask(own.clone()).await {
                // In both cases the call was not executed, so it may be retried on the link's
                // session (INV-FAB-3).
                Err(CallFault::NotSent(_)) => own.give_up(),
                Err(fault) if fault.is_denied() => own.give_up(),
                outcome => return outcome,
            }
        }
        let session = self.link.session().await?;
        match ask(session.clone()).await {
            Err(fault) if fault.is_denied() => ask(self.link.session_after(&session).await?).await,
            outcome => outcome,
        }
    }

    /// The additional session of the caller's tokio runtime (see `runtime_link`). `None` if that
    /// runtime has no open session of its own.
    fn session_of_runtime(&self) -> Option<Arc<ClientSession>> {
        if self.runtime_links.is_empty() {
            return None;
        }
        let runtime = Handle::try_current().ok()?.id();
        self.runtime_links.iter().find(|link| link.runtime == runtime)?.session()
    }
}

/// Waits for a call until the deadline or the end of the session.
async fn within<T>(
    session: &ClientSession,
    deadline: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, CallFault> {
    let outcome = tokio::select! {
        outcome = tokio::time::timeout(deadline, call) => outcome,
        () = session.over() => return Err(CallFault::Lost("the connection was lost".to_owned())),
    };
    match outcome {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Err(_) => Err(CallFault::Lost(format!("no response within {deadline:?}"))),
        Ok(Err(status)) => {
            let fault = CallFault::of(&status);
            if !matches!(fault, CallFault::Refused(_)) {
                session.give_up();
            }
            Err(fault)
        }
    }
}

#[dyn_async]
impl Node for RemoteNode {
    fn name(&self) -> &str {
        &self.config.url
    }

    fn heard(&self) -> Option<u64> {
        Some(self.heard.times())
    }

    fn ask(&self, deadline: Duration, batch: Vec<(DriveId, DriveRequest)>) -> Answers {
        stream::unfold(CallInProgress::new(self.clone(), deadline, batch), CallInProgress::next)
            .boxed()
    }

    async fn upload(&self, targets: Vec<UploadTarget>) -> Result<Box<dyn ShardUpload>, DriveError> {
        let targets = &targets;
        let open = |session: Arc<ClientSession>| async move {
            streams::upload(&self.config.url, &session, targets).await
        };
        self.with_session(open).await.map_err(|fault| self.failed(&fault))
    }

    async fn read_shard(&self, read: ShardRead) -> Result<BlockStream, DriveError> {
        let wanted = &read;
        let open = |session: Arc<ClientSession>| async move { session.read_shard(wanted).await };
        self.with_session(open).await.map_err(|fault| fault.error(&self.config.url, read.drive))
    }
}

/// How many requests at the start of a batch fit in one message. The result is at least one.
pub(crate) fn fitting(batch: &[(DriveId, DriveRequest)]) -> usize {
    let mut bytes = 0;
    let mut fits = |request: &DriveRequest| {
        bytes += weight(request);
        bytes <= settings::CALL_BATCH_BYTES
    };
    let most = batch.iter().take(limits::BATCH_REQUESTS_MAX);
    most.take_while(|(_, request)| fits(request)).count().max(1)
}

/// Whether a batch or its reply may be large enough to delay other calls.
fn is_large(batch: &[(DriveId, DriveRequest)]) -> bool {
    let pages = |request: &DriveRequest| {
        matches!(request, DriveRequest::Scan(_) | DriveRequest::ListPending(_))
    };
    let mut bytes = 0;
    batch.iter().any(|(_, request)| {
        bytes += weight(request);
        bytes > settings::LARGE_CALL_BYTES || pages(request)
    })
}

/// A generous estimate of a request's encoded size. An entry that several requests share is counted
/// for each of them.
fn weight(request: &DriveRequest) -> usize {
    /// The allowance for a request's small fields, such as IDs and ballots, and protobuf tags.
    const FIXED_BYTES: usize = 512;
    let entry = |metadata: usize, parts: usize| metadata + parts * 48;
    let source = |source: &ShardSource| match source {
        ShardSource::Inline(bytes) => bytes.len(),
        _ => 0,
    };
    let own = match request {
        DriveRequest::Accept(a) => {
            let guard = a.guard.as_ref().map_or(0, |g| g.prefix.len() + 2 * g.key.name.len());
            let entry = entry(a.entry.metadata.len(), a.entry.parts.len());
            2 * a.key.name.len() + entry + source(&a.source) + guard
        }
        DriveRequest::Install(i) => {
            let entry = entry(i.entry.metadata.len(), i.entry.parts.len());
            2 * i.key.name.len() + entry + source(&i.source)
        }
        DriveRequest::Prepare(p) => 2 * p.key.name.len(),
        DriveRequest::Read(r) => 2 * r.key.name.len(),
        DriveRequest::Settle(s) => 2 * s.key.name.len(),
        DriveRequest::SettleBatch(s) => s.items.iter().map(|it| it.register.len() + 24).sum(),
        DriveRequest::Purge(p) => 2 * p.key.name.len(),
        DriveRequest::Verify(v) => 2 * v.key.name.len(),
        DriveRequest::Scan(s) => s.start.len() + s.end.as_ref().map_or(0, Bytes::len),
        DriveRequest::Usage(buckets) => 16 * buckets.len(),
        DriveRequest::Pin(p) => 18 * p.operations.len(),
        DriveRequest::ListPending(l) => l.after.as_ref().map_or(0, Bytes::len),
        DriveRequest::Member(asked) => match asked {
            MemberRequest::Issue(issue) => issue.membership.len(),
            MemberRequest::Begin(begin) => {
                begin.issue.membership.len() + 40 * begin.collected.buckets.len()
            }
            MemberRequest::ListIndex(list) => list.start.len(),
            MemberRequest::RepairPart(r) => 2 * r.key.name.len() + source(&r.source),
            MemberRequest::Fill(issue) => issue.membership.len(),
            MemberRequest::Filled(filled) => {
                filled.ranges.iter().map(|r| r.start.len() + r.end.len() + 80).sum()
            }
            MemberRequest::Membership | MemberRequest::Rebuilt(_) | MemberRequest::Ranges => 0,
        },
        DriveRequest::InstallBucket(_) | DriveRequest::Facts | DriveRequest::Scrub(_) => 0,
    };
    FIXED_BYTES + own
}

/// The status of a failed stream as the error of `drive`.
pub(crate) fn stream_error(url: &str, status: &Status, drive: DriveId) -> DriveError {
    CallFault::of(status).error(url, drive)
}

/// The error for a stream on which the peer violated the protocol.
pub(crate) fn broken_stream(url: &str, drive: DriveId, what: &str) -> DriveError {
    DriveError::failed(drive, ErrorClass::Unavailable, format!("stream from {url}: {what}"))
}
