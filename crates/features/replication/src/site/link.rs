//! The messages between two sites (`docs/internals/protocol/replication.md`, "Sites"). Requests and
//! replies are JSON, encrypted with the link key, and each states its sender's role and term.
//!
//! A *term* numbers the period in which one site is the primary. The *link key* is the access key
//! with which the two sites call each other. Here, a *revision* is the ID of the last change of a
//! document or of a bucket's settings.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::select_ok;
use holdfast_engine_api::StoreError;
use holdfast_iam::directory::SealingKeys;
use holdfast_remote::s3::{CallBody, CallError, PooledClient, S3Call, expect_root};
use holdfast_services::{
    destinations::RemoteDestination,
    site::{SiteRevocation, SiteState},
    users::fill,
};
use holdfast_types::{OperationId, view::ClusterRole};
use http::Method;
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{
    buckets::BucketTexts, destination, digest, history::SiteReport, local::LocalSite, losses,
    refused,
};

/// The time limit of a call. It grows by a second for every [`BYTES_PER_SECOND_MIN`] bytes of the
/// request.
const CALL_SECONDS: u64 = 20;
const BYTES_PER_SECOND_MIN: u64 = 100_000;

/// The time after which the other URLs of a site are tried in parallel with its first URL.
const OTHER_URLS_DELAY: Duration = Duration::from_millis(300);

pub(super) const REQUEST_CONTEXT: &str = "site request";
const LEAVING_CONTEXT: &str = "site leaving";

/// The error code of a cluster that does not have the link key.
const NOT_PAIRED: &str = "InvalidAccessKeyId";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum LinkRequest {
    /// Only lets each site learn the other's role and report.
    Hello,
    /// Makes the other site send [`Self::Hello`], and returns the error if it cannot.
    /// The reply's report lists the quarantined versions.
    CallBack,
    /// Returns a digest of each user and setting.
    Describe,
    /// Returns the log of revocations, and whether every node of the site keeps that log.
    Revocations,
    /// Returns the shared settings of a bucket, if it exists.
    Settings(String),
    /// Returns a [`FingerprintPage`] of a bucket.
    Versions(String, VersionMarker),
    /// A request that only the primary of the standby's term may send.
    Standby(StandbyRequest),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum StandbyRequest {
    /// Returns a [`StandbySummary`].
    Summary,
    /// Returns a [`StandbyBucket`] for each name.
    Buckets,
    /// Returns the standby's own revision of a document.
    DocumentRevision(String),
    PutDocument(DocumentUpdate),
    PutBucket(BucketUpdate),
    /// Deletes the named bucket, provided that its settings still have this ID.
    RemoveBucket(String, OperationId),
    CreateKey(String),
    RecoveryPoint(Option<u64>),
}

#[derive(Serialize, Deserialize)]
pub(super) struct StandbySummary {
    /// The primary's revision of each document that has arrived in this term.
    pub(super) documents: BTreeMap<String, OperationId>,
    /// The [`revisions_digest`] of the buckets.
    pub(super) buckets: String,
    pub(super) kms_keys: Vec<String>,
    /// The standby's revocations that the primary's users did not have yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) revocations: Vec<SiteRevocation>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StandbyBucket {
    /// The ID of the standby's settings.
    pub(super) revision: OperationId,
    /// The ID of the primary's settings from which the standby's settings were copied.
    pub(super) source: String,
    pub(super) identity: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct DocumentUpdate {
    pub(super) name: String,
    /// The standby's revision from before the primary read the content.
    pub(super) expected: OperationId,
    pub(super) revision: OperationId,
    pub(super) content_hex: String,
}

#[derive(Serialize, Deserialize)]
pub(super) struct BucketUpdate {
    pub(super) name: String,
    /// The standby's revision from before the primary read the settings; `None` for a new bucket.
    pub(super) expected: Option<OperationId>,
    pub(super) revision: OperationId,
    pub(super) location: String,
    pub(super) settings: BucketTexts,
}

/// The key and version ID after which a listing continues; empty at its start.
pub(super) type VersionMarker = (String, String);

#[derive(Serialize, Deserialize)]
pub(super) struct FingerprintPage {
    /// The key of each version, and a digest of its ID and metadata.
    pub(super) versions: Vec<(String, String)>,
    pub(super) next: Option<VersionMarker>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct LinkMessage {
    pub(super) role: ClusterRole,
    #[serde(deserialize_with = "read_term")]
    pub(super) term: u64,
    /// See [`SiteState::promoted_micros`].
    #[serde(default)]
    pub(super) promoted_micros: u64,
    pub(super) content: Value,
    /// The sender's report. A reply has a report only if the request had a report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) report: Option<SiteReport>,
}

/// A client of the other site, for one state of this cluster.
pub(super) struct SitePeer {
    pub(super) state: Arc<SiteState>,
    pub(super) keys: SealingKeys,
    destination: RemoteDestination,
    /// A client of all URLs.
    client: PooledClient,
    /// A client of the one URL that has replied, until a request to it fails.
    chosen: Mutex<Option<Arc<PooledClient>>>,
}

impl SitePeer {
    pub(super) async fn new(site: &LocalSite, state: Arc<SiteState>) -> Result<Self, StoreError> {
        let destination = destination::of(site, &state).await?;
        let keys = SealingKeys::of_secret(destination.secret_key.as_bytes());
        let client = connect(site, &destination)?;
        Ok(Self { state, keys, destination, client, chosen: Mutex::default() })
    }

    /// Reports this site's role to the other site, updates this site's state to match the reply,
    /// and returns the other site's role.
    pub(super) async fn hello(&self, site: &LocalSite) -> Result<ClusterRole, StoreError> {
        let reply = self.greet(site, losses::report(site, &self.state).await?).await?;
        Box::pin(observe(site, &self.state, &reply)).await?;
        Ok(reply.role)
    }

    /// The request of [`Self::hello`].
    pub(super) async fn greet(
        &self,
        site: &LocalSite,
        report: SiteReport,
    ) -> Result<LinkMessage, StoreError> {
        Box::pin(self.exchange(site, LinkRequest::Hello, Some(report))).await
    }

    /// Builds an entry of [`SiteState::last_messages`]. For a read-only site, the message announces
    /// its promotion.
    pub(super) fn last_message(&self, site: &LocalSite) -> String {
        let mut last = SiteState::clone(&self.state);
        if !last.role.sends() {
            last.enter(ClusterRole::Primary, last.term + 1);
            last.promoted_micros = 0;
        }
        hex::encode(encrypt(site, &self.keys, LEAVING_CONTEXT, &last, Value::Null, None))
    }

    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        site: &LocalSite,
        request: LinkRequest,
    ) -> Result<T, StoreError> {
        parse(Box::pin(self.exchange(site, request, None)).await?.content)
    }

    pub(super) async fn exchange(
        &self,
        site: &LocalSite,
        request: LinkRequest,
        report: Option<SiteReport>,
    ) -> Result<LinkMessage, StoreError> {
        if self.destination.endpoints.len() == 1 {
            return Box::pin(self.send(site, &self.client, request, report)).await;
        }
        let chosen = self.chosen.lock().clone();
        let client = match chosen {
            Some(client) => client,
            None if matches!(request, LinkRequest::Hello) => {
                return Ok(Box::pin(self.choose_url(site, report)).await?.1);
            }
            None => Box::pin(self.choose_url(site, None)).await?.0,
        };
        let reply = Box::pin(self.send(site, &client, request, report)).await;
        reply.inspect_err(|_| *self.chosen.lock() = None)
    }

    /// Chooses the first URL that replies to a [`LinkRequest::Hello`], which is safe to repeat.
    async fn choose_url(
        &self,
        site: &LocalSite,
        report: Option<SiteReport>,
    ) -> Result<(Arc<PooledClient>, LinkMessage), StoreError> {
        let mut attempts = Vec::new();
        for (index, url) in self.destination.endpoints.iter().enumerate() {
            let report = report.clone();
            attempts.push(Box::pin(async move {
                if index > 0 {
                    tokio::time::sleep(OTHER_URLS_DELAY).await;
                }
                let client = Arc::new(self.connect_to(site, url)?);
                let reply = self.send(site, &client, LinkRequest::Hello, report).await?;
                Ok::<_, StoreError>((client, reply))
            }));
        }
        let ((client, reply), _) = select_ok(attempts).await?;
        *self.chosen.lock() = Some(client.clone());
        Ok((client, reply))
    }

    fn connect_to(&self, site: &LocalSite, url: &str) -> Result<PooledClient, StoreError> {
        let endpoints = vec![url.to_owned()];
        connect(site, &RemoteDestination { endpoints, ..self.destination.clone() })
    }

    /// Whether the cluster at one of the other site's URLs says that it lacks the link key.
    pub(super) async fn is_unknown_at(&self, site: &LocalSite, url: &str) -> bool {
        let Ok(client) = self.connect_to(site, url) else { return false };
        let hello = to_json(&LinkRequest::Hello);
        let body = encrypt(site, &self.keys, REQUEST_CONTEXT, &self.state, hello, None);
        let reply = post(&client, "link", body).await;
        matches!(reply, Err(CallError::Refused { code, .. }) if code == NOT_PAIRED)
    }

    async fn send(
        &self,
        site: &LocalSite,
        client: &PooledClient,
        request: LinkRequest,
        report: Option<SiteReport>,
    ) -> Result<LinkMessage, StoreError> {
        let body =
            encrypt(site, &self.keys, REQUEST_CONTEXT, &self.state, to_json(&request), report);
        let context = reply_context(&body);
        match post(client, "link", body).await {
            Ok(reply) => decrypt(&self.keys, &context, &reply),
            Err(CallError::Refused { code, message, .. }) if code == NOT_PAIRED => {
                self.read_last_message(&message, matches!(request, LinkRequest::Hello))
            }
            Err(error) => Err(failure(error)),
        }
    }

    /// The location constraint of one of the standby's buckets.
    pub(super) async fn bucket_location(&self, bucket: &str) -> Result<String, StoreError> {
        let call = S3Call::new(Method::GET, &format!("/{bucket}")).query("location", "");
        let xml = Box::pin(self.client.fetch(&call, Bytes::new())).await.map_err(failure)?;
        Ok(expect_root(&xml, "LocationConstraint").map_err(failure)?.text)
    }

    /// Reads the error of a site that is not paired with this one. If that site has replaced this
    /// primary and then left the pair, the error contains its last message, which is returned as
    /// the reply to a [`LinkRequest::Hello`]. All other cases fail with an explanation.
    fn read_last_message(&self, error: &str, is_hello: bool) -> Result<LinkMessage, StoreError> {
        let body = error.rsplit(' ').next().and_then(|word| hex::decode(word).ok());
        let last = body.and_then(|body| decrypt(&self.keys, LEAVING_CONTEXT, &body).ok());
        let why = match last {
            None => "the URL is wrong, or that site was removed or reinstalled",
            Some(_) if !self.state.role.sends() => {
                "`adminctl site remove` was run there, and it still passes /_health/primary"
            }
            Some(last) if is_hello && last.term > self.state.term => return Ok(last),
            // The other site was promoted after this one. It has left the pair, so it can no longer
            // take the next term itself.
            Some(last)
                if is_hello && (1..last.promoted_micros).contains(&self.state.promoted_micros) =>
            {
                return Ok(LinkMessage { term: self.state.term + 1, ..last });
            }
            Some(_) => {
                "`adminctl site remove` was run there, so both sites accept writes and pass \
                 /_health/primary; take one of them out of the load balancer"
            }
        };
        Err(refused(format!(
            "the cluster at the other site's URL is not paired with this one; {why}"
        )))
    }
}

/// Updates this site's state from the other site's message, and returns the new state. `paired` is
/// this site's state before the message.
pub(super) async fn observe(
    site: &LocalSite,
    paired: &SiteState,
    message: &LinkMessage,
) -> Result<Arc<SiteState>, StoreError> {
    let mut next = paired.clone();
    next.observe(message.role, message.term, message.promoted_micros);
    if next.role.sends() && !paired.role.sends() {
        Box::pin(destination::take_over(site, &next)).await?;
    }
    let follow = |state: &mut SiteState| {
        if state.peer_cluster != paired.peer_cluster {
            return Err(refused("the sites are no longer paired"));
        }
        state.observe(message.role, message.term, message.promoted_micros);
        Ok(())
    };
    let state = site.state().change(&follow).await?;
    let Some(report) = &message.report else { return Ok(state) };
    losses::observe(site, &state, (message.role, message.term), report).await
}

pub(super) fn connect(
    site: &LocalSite,
    other: &RemoteDestination,
) -> Result<PooledClient, StoreError> {
    crate::client::connect(&site.services.destinations, other, &site.clock).map_err(refused)
}

/// Calls `site/NAME` of the other site's admin API, once.
pub(super) async fn post(
    client: &PooledClient,
    name: &str,
    body: Vec<u8>,
) -> Result<Bytes, CallError> {
    let seconds = CALL_SECONDS + body.len() as u64 / BYTES_PER_SECOND_MIN;
    let call = S3Call::new(Method::POST, &format!("/minio/admin/holdfast/v1/site/{name}"));
    let sending = Box::pin(client.send(&call, CallBody::Whole(body.into())));
    let late = |_| CallError::Invalid(format!("no response within {seconds} s"));
    let response = tokio::time::timeout(Duration::from_secs(seconds), sending).await;
    client.read_whole(response.map_err(late)??.into_body()).await
}

pub(super) fn failure(error: CallError) -> StoreError {
    refused(match error {
        CallError::Unreachable { detail, .. } | CallError::Invalid(detail) => {
            format!("cannot reach the other site: {detail}")
        }
        CallError::Refused { code, message, .. } => {
            format!("the other site returned {code}: {message}")
        }
    })
}

/// Binds a reply to its request, so that an earlier reply cannot take its place.
pub(super) fn reply_context(request: &[u8]) -> String {
    format!("site reply {}", digest(request))
}

pub(super) fn encrypt(
    site: &LocalSite,
    keys: &SealingKeys,
    context: &str,
    state: &SiteState,
    content: Value,
    report: Option<SiteReport>,
) -> Vec<u8> {
    let SiteState { role, term, promoted_micros, .. } = *state;
    let message = LinkMessage { role, term, promoted_micros, content, report };
    let json = serde_json::to_vec(&message).expect("the value serializes to JSON");
    keys.seal_value(context, &json, &mut |nonce| fill(&*site.random, nonce))
}

pub(super) fn decrypt(
    keys: &SealingKeys,
    context: &str,
    body: &[u8],
) -> Result<LinkMessage, StoreError> {
    let opened = keys.open_value(context, body);
    let (json, _) =
        opened.ok_or_else(|| refused("a message is not encrypted with the link key"))?;
    serde_json::from_slice(&json).map_err(|error| unreadable(&error))
}

pub(super) fn to_json(content: &impl Serialize) -> Value {
    serde_json::to_value(content).expect("the value serializes to JSON")
}

pub(super) fn parse<T: DeserializeOwned>(content: Value) -> Result<T, StoreError> {
    serde_json::from_value(content).map_err(|error| unreadable(&error))
}

/// Refuses a term so high that later promotions could overflow it.
pub(super) fn read_term<'de, D: Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    u64::try_from(i64::deserialize(input)?).map_err(serde::de::Error::custom)
}

fn unreadable(error: &serde_json::Error) -> StoreError {
    refused(format!("cannot read a message ({error}); run the same release at both sites"))
}

/// A digest of bucket names, each with the ID of its settings at the primary.
pub(super) fn revisions_digest(revisions: &[(&String, String)]) -> String {
    digest(&serde_json::to_vec(revisions).expect("the value serializes to JSON"))
}
