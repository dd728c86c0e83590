//! Finds the cluster's layout at startup: *surveys* the nodes (asks what their directories
//! contain), waits for missing ones, and formats a new cluster if there is none.
//! [`crate::cluster::bootstrap`] makes the decisions.
//!
//! [`LocalStartup`] handles the surveys and other startup calls that reach this node, and
//! [`StartupNode`] sends them to any node.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, future::join_all, stream::BoxStream};
use holdfast_drive_api::{DriveError, node::Node};
use holdfast_fabric::{ProgressWitness, RemoteNode, Startup};
use holdfast_macros::dyn_async;
use holdfast_placement::{
    DriveSlot, Layout, ParitySettings, PlacementError, PoolState, weighted_by_bytes,
};
use holdfast_proto::{v1, value};
use holdfast_types::{
    ClusterId, ClusterLevel, DriveId, ErrorClass, NodeIndex, error::limit_message, seam::Clock,
    view::NodeQuery,
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    cluster::{
        bootstrap::{
            BootstrapStep, NodeSurvey, START_OVER_HINT, away, existing_cluster,
            merge_surveyed_layouts, new_cluster_message, next_step, parity, proposals,
        },
        level::LevelNodes,
        node_level::NodeLevel,
        unlisted_nodes::{UnlistedNodes, check_not_member},
        wait_logger::WaitLogger,
        widening_check::WideningQuery,
    },
    drives::{
        cluster_record::check_new_cluster,
        directories::DriveDirectories,
        directory_contents::{DirectoryContents, REMAINS, SurveyedDirectory},
        incarnations::Incarnations,
        layout_document::LayoutDocument,
        stale_drives::ProgressWatch,
    },
    failure::FatalError,
    node_sizes::NodeSizes,
};

/// The pause between two surveys while the node waits.
const LOOK_AGAIN: Duration = Duration::from_millis(300);

/// An additional pause while only an operator can help, which may take days.
const CALL_AGAIN: Duration = Duration::from_millis(700);

/// A node that refuses to form a cluster keeps responding to surveys for this long before it exits,
/// so that the other nodes find the cause too.
const REFUSAL_LINGER: Duration = Duration::from_secs(2);

/// The time limit for the survey of one node.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the documents of one of this node's reports, or why there are none. `None` if the query,
/// which is JSON, is unknown.
pub type ReportHandler = Box<dyn Fn(&str) -> Option<Result<ReportParts, String>> + Send + Sync>;

type ReportParts = BoxStream<'static, Result<Bytes, String>>;

/// Handles the calls that concern this node as a whole instead of one drive. Surveys and formatting
/// work before there is a layout.
pub struct LocalStartup {
    /// The node's URL.
    pub url: String,
    /// The volume arguments that it was started with.
    pub arguments: Vec<String>,
    /// Its settings for the parity of new pools, each as `NAME=VALUE`.
    pub parity_settings: Vec<String>,
    /// The directories of its drives.
    pub directories: Arc<DriveDirectories>,
    /// The incarnations of all drives.
    pub incarnations: Arc<Incarnations>,
    /// The progress marks of all drives.
    pub progress: Arc<ProgressWatch>,
    /// The sizes of its drives.
    pub sizes: Arc<NodeSizes>,
    /// The cluster level that it writes to its drives.
    pub level: NodeLevel,
    /// Records an admin request that another node has received. Returns whether it is a replay.
    pub witness: Box<dyn Fn(&str) -> bool + Send + Sync>,
    /// Produces this node's reports. It is set once the node serves.
    pub reports: OnceLock<ReportHandler>,
}

impl LocalStartup {
    /// Starts to serve reports. Panics if it is called twice.
    pub fn report_by(&self, reports: ReportHandler) {
        assert!(self.reports.set(reports).is_ok(), "a node has one source of reports");
    }

    /// This node's settings for the parity of new pools.
    #[must_use]
    pub fn parity(&self) -> ParitySettings {
        ParitySettings {
            node: self.url.clone(),
            assignments: self.parity_settings.clone(),
            arguments: self.arguments.clone(),
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DriveDirectories) -> T + Send + 'static,
    ) -> T {
        let directories = self.directories.clone();
        let done = holdfast_blocking::spawn(move || work(&directories)).await;
        done.expect("accessing the directories does not panic")
    }

    fn node_of(&self, document: &LayoutDocument) -> Result<NodeIndex, DriveError> {
        my_index(&document.layout, &self.url).map_err(|failure| conflict(failure.cause))
    }
}

/// The index of this node in a layout. The only node of a layout has index 0, whatever its URL.
///
/// # Errors
/// [`FatalError`] when the layout has no such node.
pub fn my_index(layout: &Layout, url: &str) -> Result<NodeIndex, FatalError> {
    let alone = (layout.nodes.len() == 1).then_some(NodeIndex(0));
    layout.node(url).or(alone).ok_or_else(|| {
        FatalError::new(
            format!("cannot find node {url} in the cluster's layout"),
            format!(
                "start the node at its old address, or give it a new one by replacing the old one \
                 in the volumes, with most of its drives mounted; {START_OVER_HINT}"
            ),
        )
        .in_setting("HOLDFAST_VOLUMES")
    })
}

fn conflict(message: impl Into<String>) -> DriveError {
    DriveError::failed(DriveId::NIL, ErrorClass::Conflict, message)
}

fn read_document(bytes: Bytes) -> Result<LayoutDocument, DriveError> {
    let wrong = |error: holdfast_placement::PlacementError| {
        DriveError::failed(DriveId::NIL, error.class(), error.to_string())
    };
    LayoutDocument::read(bytes).map_err(wrong)
}

#[dyn_async]
impl Startup for LocalStartup {
    async fn survey(
        &self,
        incarnations: Vec<v1::DriveIncarnation>,
    ) -> Result<v1::SurveyReply, DriveError> {
        let known = self.incarnations.clone();
        known.learn_wire(incarnations);
        let work = move |directories: &DriveDirectories| {
            known.keep(directories).map(|()| directories.survey())
        };
        let drives = self.blocking(work).await.map_err(conflict)?;
        let is_unformatted = |directory: &SurveyedDirectory| {
            matches!(directory.found, DirectoryContents::Blank | DirectoryContents::Proposed(_))
        };
        let needs_sizes = !self.directories.has_cluster() || drives.iter().any(is_unformatted);
        let mut drives = to_wire(&drives);
        if needs_sizes {
            // Disks may have been mounted since the process started.
            self.sizes.measure().await;
            for drive in &mut drives {
                drive.usable_bytes =
                    self.sizes.of_drive(&drive.path).map_or(0, |it| it.usable_bytes());
            }
        }
        let incarnations = self.incarnations.to_wire();
        let ParitySettings { node, assignments: parity_settings, arguments } = self.parity();
        Ok(v1::SurveyReply { node, drives, incarnations, arguments, parity_settings })
    }

    async fn propose(&self, document: Bytes) -> Result<(), DriveError> {
        let document = read_document(document)?;
        let me = self.node_of(&document)?;
        let is_joining = |pool: &usize| document.layout.pools[*pool].state == PoolState::Joining;
        let pool = document.layout.adding().filter(is_joining);
        if document.layout.generation == 1 {
            parity::check_proposal(&document.layout, &self.parity()).map_err(conflict)?;
        }
        let propose = move |directories: &DriveDirectories| match pool {
            Some(pool) => directories.propose_pool(&document, pool, me),
            None => check_new_cluster(directories)
                .map_err(|failure| failure.line())
                .and_then(|()| directories.propose(&document)),
        };
        self.blocking(propose).await.map_err(conflict)
    }

    async fn commit(&self, document: Bytes) -> Result<(), DriveError> {
        let document = read_document(document)?;
        let me = self.node_of(&document)?;
        self.blocking(move |directories| directories.commit(&document, me)).await.map_err(conflict)
    }

    async fn mark_level(&self, request: &v1::LevelRequest) -> Result<(), DriveError> {
        if self.directories.cluster().is_some_and(|ours| request.cluster != ours.to_bytes()[..]) {
            return Err(conflict("it belongs to another cluster"));
        }
        let level = ClusterLevel(u8::try_from(request.mark).unwrap_or(u8::MAX));
        self.level.mark(level).await.map_err(conflict)
    }

    fn progress(&self) -> &dyn ProgressWitness {
        &*self.progress
    }

    fn witness(&self, order: &str) -> bool {
        (self.witness)(order)
    }

    fn report(&self, query: &str) -> Result<ReportParts, DriveError> {
        // A new node must answer this query while it still waits for its drives.
        if let Ok(query) = serde_json::from_str::<WideningQuery>(query) {
            return Ok(query.reply(self.directories.clone(), self.sizes.clone()));
        }
        let failed = |class, message| DriveError::failed(DriveId::NIL, class, message);
        let starting = || failed(ErrorClass::Unavailable, "the node is starting".to_owned());
        let reports = self.reports.get().ok_or_else(starting)?;
        let unknown = || failed(ErrorClass::Invalid, "this release has no such report".to_owned());
        reports(query).ok_or_else(unknown)?.map_err(|message| failed(ErrorClass::Internal, message))
    }
}

/// Encodes a survey. A layout that equals the previous one is sent as empty bytes, so that the
/// usual survey contains it only once.
fn to_wire(drives: &[SurveyedDirectory]) -> Vec<v1::SurveyedDrive> {
    let mut last = Bytes::new();
    let mut carried = |document: &LayoutDocument| {
        let same = document.bytes == last;
        last = document.bytes.clone();
        if same { Bytes::new() } else { last.clone() }
    };
    let one = |surveyed: &SurveyedDirectory| {
        let mut message =
            v1::SurveyedDrive { path: surveyed.path.clone(), ..v1::SurveyedDrive::default() };
        message.state = match &surveyed.found {
            DirectoryContents::Blank => "blank",
            DirectoryContents::Proposed(document) => {
                message.layout = carried(document);
                "proposed"
            }
            DirectoryContents::Formatted { drive, cluster, document } => {
                message.drive = value::id(drive.to_bytes());
                message.cluster = value::id(cluster.to_bytes());
                match document {
                    Some(document) => {
                        message.layout = carried(document);
                        "formatted"
                    }
                    None => "formatted without layout",
                }
            }
            DirectoryContents::Remains => {
                REMAINS.clone_into(&mut message.reason);
                "unusable"
            }
            DirectoryContents::Unusable(why) | DirectoryContents::Missing(why) => {
                message.reason = limit_message(why.as_str());
                "unusable"
            }
        }
        .to_owned();
        message
    };
    drives.iter().map(one).collect()
}

/// The inverse of [`to_wire`]. A malformed entry becomes [`DirectoryContents::Unusable`], as do
/// `Missing` and `Remains`.
fn from_wire(drives: Vec<v1::SurveyedDrive>) -> Vec<SurveyedDirectory> {
    let mut last: Option<LayoutDocument> = None;
    let mut found = |message: &v1::SurveyedDrive| -> Result<DirectoryContents, String> {
        if !message.layout.is_empty() {
            last = Some(LayoutDocument::read(message.layout.clone()).map_err(|e| e.to_string())?);
        }
        let formatted = |document| -> Result<DirectoryContents, String> {
            let id = |bytes: &[u8], field| value::read_id(bytes, field).map_err(|e| e.to_string());
            Ok(DirectoryContents::Formatted {
                drive: DriveId::from_bytes(id(&message.drive, "drive")?),
                cluster: ClusterId::from_bytes(id(&message.cluster, "cluster")?),
                document,
            })
        };
        match message.state.as_str() {
            "blank" => Ok(DirectoryContents::Blank),
            "proposed" => {
                last.clone().map(DirectoryContents::Proposed).ok_or("no layout".to_owned())
            }
            "formatted" => formatted(last.clone()),
            "formatted without layout" => formatted(None),
            "unusable" => Ok(DirectoryContents::Unusable(limit_message(message.reason.as_str()))),
            other => Err(format!("unknown state {other}")),
        }
    };
    let one = |message: v1::SurveyedDrive| {
        let found = found(&message).unwrap_or_else(|why| {
            DirectoryContents::Unusable(format!(
                "its node reported a state that this release does not understand: {why}"
            ))
        });
        SurveyedDirectory { path: message.path, found }
    };
    drives.into_iter().map(one).collect()
}

fn parity_of(reply: &v1::SurveyReply) -> ParitySettings {
    ParitySettings {
        node: reply.node.clone(),
        assignments: reply.parity_settings.clone(),
        arguments: reply.arguments.clone(),
    }
}

/// Everything that a node reports about its directories.
pub(crate) struct NodeInventory {
    /// The URL by which the node knows itself.
    pub url: String,
    /// The contents of its directories.
    pub directories: Vec<SurveyedDirectory>,
    /// The usable bytes of its drives by path, without those whose size it does not report.
    pub usable_bytes: HashMap<String, u64>,
    /// The volume arguments that it was started with.
    pub arguments: Vec<String>,
    /// Its settings for the parity of new pools.
    pub parity: ParitySettings,
}

/// The target of a startup call: this process or a peer.
#[derive(Clone)]
pub enum StartupNode {
    /// This process.
    Me(Arc<LocalStartup>),
    /// Another node.
    Peer(Arc<RemoteNode>),
}

impl StartupNode {
    /// The contents of the node's directories, or why it does not respond.
    #[dyn_async]
    pub async fn survey(&self) -> NodeSurvey {
        match self {
            Self::Me(local) => {
                let drives = local.blocking(DriveDirectories::survey).await;
                NodeSurvey { url: local.url.clone(), drives: Ok(drives), parity: local.parity() }
            }
            Self::Peer(peer) => {
                let reply =
                    match tokio::time::timeout(SURVEY_TIMEOUT, peer.survey(Vec::new())).await {
                        Ok(Ok(reply)) => Ok(reply),
                        Ok(Err(error)) => Err(peer.why_down().unwrap_or_else(|| error.to_string())),
                        Err(_) => Err("no response".to_owned()),
                    };
                let parity = reply.as_ref().map(parity_of).unwrap_or_default();
                let drives = reply.map(|reply| from_wire(reply.drives));
                NodeSurvey { url: peer.name().to_owned(), drives, parity }
            }
        }
    }

    /// The node's directories with their sizes, and its arguments.
    ///
    /// # Errors
    /// Why the node does not report them.
    pub(crate) async fn inventory(&self) -> Result<NodeInventory, String> {
        let reply = match self {
            Self::Me(local) => local.survey(Vec::new()).await.map_err(|error| error.to_string())?,
            Self::Peer(peer) => {
                let reply = tokio::time::timeout(SURVEY_TIMEOUT, peer.survey(Vec::new())).await;
                let reply = reply.map_err(|_| "no response".to_owned())?;
                reply.map_err(|error| peer.why_down().unwrap_or_else(|| error.to_string()))?
            }
        };
        let known = reply.drives.iter().filter(|drive| drive.usable_bytes > 0);
        let usable_bytes = known.map(|drive| (drive.path.clone(), drive.usable_bytes)).collect();
        let parity = parity_of(&reply);
        let directories = from_wire(reply.drives);
        Ok(NodeInventory {
            url: reply.node,
            directories,
            usable_bytes,
            arguments: reply.arguments,
            parity,
        })
    }

    /// The first document of one of the node's reports.
    ///
    /// # Errors
    /// Why the node has sent none within `timeout`.
    pub async fn report<T: DeserializeOwned>(
        &self,
        query: &NodeQuery,
        timeout: Duration,
    ) -> Result<T, String> {
        self.query(query, timeout).await
    }

    /// As [`Self::report`], for any kind of query.
    pub(crate) async fn query<T: DeserializeOwned>(
        &self,
        query: &(impl Serialize + Sync),
        timeout: Duration,
    ) -> Result<T, String> {
        let query = serde_json::to_string(query).expect("the query serializes to JSON");
        let first = async {
            let mut report = match self {
                Self::Me(local) => local.report(&query).map_err(DriveError::into_message)?,
                Self::Peer(peer) => peer
                    .report(query)
                    .await
                    .map_err(DriveError::into_message)?
                    .map_err(DriveError::into_message)
                    .boxed(),
            };
            report.try_next().await
        };
        let document = tokio::time::timeout(timeout, first).await.unwrap_or(Ok(None))?;
        serde_json::from_slice(&document.ok_or("no response")?).map_err(|error| error.to_string())
    }

    /// Asks the node to store `document` as the proposed layout in its directories, without
    /// formatting them.
    pub async fn propose(&self, document: &LayoutDocument) -> Result<(), String> {
        let outcome = match self {
            Self::Me(local) => local.propose(document.bytes.clone()).await,
            Self::Peer(peer) => peer.propose(document.bytes.clone()).await,
        };
        outcome.map_err(|error| error.to_string())
    }

    /// Asks the node to format the directories that store `document` as their proposed layout.
    pub async fn commit(&self, document: &LayoutDocument) -> Result<(), String> {
        let outcome = match self {
            Self::Me(local) => local.commit(document.bytes.clone()).await,
            Self::Peer(peer) => peer.commit(document.bytes.clone()).await,
        };
        outcome.map_err(|error| error.to_string())
    }
}

/// Finds the cluster's layout, and formats a new cluster if there is none. `me` is the index of
/// this process in `members`. `fresh` is the layout for a new cluster, or the reason why the
/// volumes cannot form one.
///
/// # Errors
/// [`FatalError`] when waiting does not help.
#[dyn_async]
pub async fn find_layout(
    me: usize,
    members: &[StartupNode],
    unlisted: &UnlistedNodes<'_>,
    levels: &LevelNodes,
    fresh: &Result<Layout, PlacementError>,
    clock: &dyn Clock,
) -> Result<LayoutDocument, FatalError> {
    let mut reports = WaitLogger::new(clock);
    loop {
        let nodes = join_all(members.iter().map(StartupNode::survey)).await;
        check_clocks(members.iter().filter_map(|member| match member {
            StartupNode::Me(_) => None,
            StartupNode::Peer(peer) => Some(peer),
        }))?;
        let step = match fresh {
            Ok(fresh) => next_step(me, &nodes, fresh),
            Err(error) => existing_cluster(me, &nodes).unwrap_or_else(|| {
                let failure = FatalError::from(error.clone());
                match away(&nodes) {
                    Some(away) => BootstrapStep::WaitForOperator(format!(
                        "to join an existing cluster, this node needs {away}; it cannot form a \
                         new one: {}",
                        failure.line()
                    )),
                    None => BootstrapStep::Refuse(failure),
                }
            }),
        };
        match step {
            BootstrapStep::Open(document) => {
                // A node that was stopped for serving the wrong store must not serve it again.
                if document.layout.nodes.len() == 1 {
                    check_not_member(&nodes[me], &nodes)?;
                    check_not_member(&nodes[me], &survey_unlisted(unlisted).await)?;
                }
                return Ok(merge_surveyed_layouts(document, &nodes));
            }
            BootstrapStep::Refuse(failure) => {
                if nodes.len() > 1 && nodes.iter().all(|node| node.drives.is_ok()) {
                    tokio::time::sleep(REFUSAL_LINGER).await;
                }
                return Err(failure);
            }
            BootstrapStep::Wait(why) => reports.waiting(&why),
            BootstrapStep::WaitForOperator(why) => {
                reports.calling(&why);
                tokio::time::sleep(CALL_AGAIN).await;
            }
            BootstrapStep::Form(document) => {
                let others = survey_unlisted(unlisted).await;
                check_not_member(&nodes[me], &others)?;
                if let StartupNode::Me(local) = &members[me] {
                    local.blocking(check_new_cluster).await?;
                }
                let formed = match away(&others) {
                    Some(away) => Err(format!("{away} calls this node, and may have its store")),
                    None => form(members, levels, &nodes, document).await,
                };
                match formed {
                    Ok(document) => return Ok(document),
                    Err(why) => reports.waiting(&why),
                }
            }
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

async fn survey_unlisted(unlisted: &UnlistedNodes<'_>) -> Vec<NodeSurvey> {
    let nodes: Vec<_> = unlisted.connect().await.into_iter().map(StartupNode::Peer).collect();
    join_all(nodes.iter().map(StartupNode::survey)).await
}

/// Weights the pools of a new layout by the sizes of their drives. `nodes` are the surveys of
/// `members`, in the same order.
async fn weigh_pools(
    members: &[StartupNode],
    nodes: &[NodeSurvey],
    document: LayoutDocument,
) -> Result<LayoutDocument, String> {
    let mut sizes = HashMap::new();
    let replies = join_all(members.iter().map(StartupNode::inventory)).await;
    for (node, reply) in nodes.iter().zip(replies) {
        let reply = reply.map_err(|why| format!("no drive sizes from {}: {why}", node.url))?;
        sizes.insert(document.layout.node(&node.url), reply.usable_bytes);
    }
    let size_of = |slot: &DriveSlot| sizes.get(&Some(slot.node))?.get(&slot.path).copied();
    if let Some(weighted) = weighted_by_bytes(&document.layout, size_of) {
        return Ok(LayoutDocument::of(weighted));
    }
    if document.layout.pools.len() > 1 {
        tracing::warn!(
            "pools are weighted by their number of drives, because not all nodes report the sizes \
             of their drives; to weight pools by size, format with the same release on all nodes"
        );
    }
    Ok(document)
}

/// Asks every node to store the proposed layout and then to format its drives (see
/// [`crate::cluster::bootstrap`]). Returns the layout that the drives were formatted with.
async fn form(
    members: &[StartupNode],
    levels: &LevelNodes,
    nodes: &[NodeSurvey],
    mut document: LayoutDocument,
) -> Result<LayoutDocument, String> {
    // INV-FORM-ONCE: an earlier proposal is repeated byte for byte.
    if !proposals(nodes).any(|proposed| proposed.bytes == document.bytes) {
        document = weigh_pools(members, nodes, document).await?;
    }
    let kept = join_all(members.iter().map(|member| member.propose(&document))).await;
    let refused: Vec<String> = kept.into_iter().filter_map(Result::err).collect();
    if !refused.is_empty() {
        return Err(format!("cannot propose the layout: {}", refused.join("; ")));
    }
    let cluster = document.layout.cluster;
    tracing::info!(%cluster, "{}", new_cluster_message(&document.layout));
    // Every node learns the level before any drive can open. A node can then store the level in the
    // registry before it reports itself as ready.
    if let Err(why) = levels.mark_new_cluster(cluster).await {
        tracing::warn!("the new cluster does not start at the newest level: {why}");
    }
    let done = join_all(members.iter().map(|member| member.commit(&document))).await;
    for why in done.into_iter().filter_map(Result::err) {
        // A failure is not fatal, because each node completes its own drives before it opens them.
        tracing::warn!("cannot format the drives: {why}");
    }
    Ok(document)
}

/// Fails if this node's clock is wrong. That is the case if most peers report a clock skew, and
/// those peers outnumber the nodes that agree with this clock. This node counts among those that
/// agree.
///
/// One node with a wrong clock thus cannot keep the others from starting. In a cluster of two, the
/// wrong clock cannot be identified, so any skew fails the check.
///
/// # Errors
/// [`FatalError`] that names one of the peers that report a skew.
pub fn check_clocks<'a>(
    peers: impl IntoIterator<Item = &'a Arc<RemoteNode>>,
) -> Result<(), FatalError> {
    let (mut all, mut agree, mut skewed) = (0, 0, Vec::new());
    for peer in peers {
        all += 1;
        agree += usize::from(peer.is_up());
        skewed.extend(peer.clock_error().map(|why| (peer.name(), why)));
    }
    let most = is_own_clock_wrong(all, agree, skewed.len());
    match skewed.first() {
        Some((url, why)) if most => Err(FatalError::new(
            format!(
                "clock check with {url} failed: {why}; {} of {all} other nodes report this",
                skewed.len()
            ),
            "synchronize the clocks of all nodes with NTP, then start the node again",
        )),
        _ => Ok(()),
    }
}

const fn is_own_clock_wrong(peers: usize, agree: usize, skewed: usize) -> bool {
    2 * skewed > peers && (peers == 1 || skewed > agree + 1)
}

/// Waits until a node has the layout, and returns it. A process without drives calls this at
/// startup.
///
/// # Errors
/// [`FatalError`] when this process's clock is wrong ([`check_clocks`]).
#[dyn_async]
pub async fn fetch_layout(
    peers: &[Arc<RemoteNode>],
    clock: &dyn Clock,
) -> Result<LayoutDocument, FatalError> {
    let mut reports = WaitLogger::new(clock);
    loop {
        let members = peers.iter().cloned().map(StartupNode::Peer).collect::<Vec<_>>();
        let nodes = join_all(members.iter().map(StartupNode::survey)).await;
        check_clocks(peers)?;
        let answers = nodes.iter().any(|node| node.drives.is_ok());
        let carried = nodes.iter().filter_map(|node| node.drives.as_ref().ok()).flatten();
        let documents = carried.filter_map(|surveyed| match &surveyed.found {
            DirectoryContents::Formatted { cluster, document: Some(document), .. } => {
                (document.layout.cluster == *cluster).then_some(document)
            }
            _ => None,
        });
        if let Some(newest) = documents.cloned().reduce(|known, other| known.merged(&other)) {
            return Ok(newest);
        }
        let away = nodes
            .iter()
            .filter_map(|node| Some(format!("{} ({})", node.url, node.drives.as_ref().err()?)));
        let away: Vec<_> = away.collect();
        let what = if answers { "no node has a layout yet" } else { "no node responds" };
        reports.waiting(&format!("{what}; unreachable: {}", away.join(", ")));
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

#[cfg(test)]
mod tests {
    use holdfast_placement::parse_volumes;
    use holdfast_types::seam::SeededRandom;

    use super::*;

    fn document(seed: u64) -> LayoutDocument {
        let pools = parse_volumes(&["/d{1...2}".to_owned()]).expect("valid");
        let random = SeededRandom::new(seed);
        let layout = Layout::plan(ClusterId(7), &pools, "http://me:1", &random).expect("planned");
        LayoutDocument::of(layout)
    }

    /// Goal: a peer receives the survey that the node made. Method: encode and decode several kinds
    /// of directory, with repeated and with different layout documents.
    #[test]
    fn surveys_survive_the_wire() {
        let (one, other) = (document(1), document(2));
        let formatted = |n, document: Option<&LayoutDocument>| DirectoryContents::Formatted {
            drive: DriveId(n),
            cluster: ClusterId(7),
            document: document.cloned(),
        };
        let found = [
            DirectoryContents::Blank,
            formatted(1, Some(&one)),
            formatted(2, Some(&one)),
            formatted(3, None),
            formatted(4, Some(&one)),
            DirectoryContents::Unusable("rotten".to_owned()),
            DirectoryContents::Proposed(other.clone()),
            DirectoryContents::Proposed(other),
        ];
        let drives: Vec<_> = found
            .into_iter()
            .enumerate()
            .map(|(n, found)| SurveyedDirectory { path: format!("/d{n}"), found })
            .collect();
        let messages = to_wire(&drives);
        let documents = messages.iter().filter(|message| !message.layout.is_empty()).count();
        assert_eq!(documents, 2, "a document travels once");
        assert_eq!(from_wire(messages), drives);
        let odd = v1::SurveyedDrive { state: "haunted".to_owned(), ..Default::default() };
        let found = &from_wire(vec![odd])[0].found;
        assert!(matches!(found, DirectoryContents::Unusable(why) if why.contains("haunted")));
    }

    /// Goal: a wrong clock stops its own node and no other, whichever peers have responded so far.
    /// Method: the states of the peers, as seen by the node with the wrong clock and by the other
    /// nodes.
    #[test]
    fn our_wild_clock_is_told_from_a_peers() {
        // One letter for each peer. s: reports a skew, o: agrees with our clock, a: is offline.
        let stops = |peers: &str| {
            is_own_clock_wrong(peers.len(), peers.matches('o').count(), peers.matches('s').count())
        };
        for ours in ["s", "ss", "sss", "ssa", "sssso"] {
            assert!(stops(ours), "{ours}");
        }
        for theirs in ["", "a", "sa", "so", "saa", "sao", "sso", "oo", "ssoo"] {
            assert!(!stops(theirs), "{theirs}");
        }
    }

    #[test]
    fn a_single_node_is_in_its_layout_by_any_name() {
        let layout = document(1).layout;
        assert_eq!(my_index(&layout, "http://renamed:9"), Ok(NodeIndex(0)));
        let pools = parse_volumes(&["http://n{1...2}/d{1...2}".to_owned()]).expect("valid");
        let random = SeededRandom::new(1);
        let two = Layout::plan(ClusterId(7), &pools, "", &random).expect("planned");
        assert_eq!(my_index(&two, "http://n2:9000"), Ok(NodeIndex(1)));
        assert!(my_index(&two, "http://n3:9000").is_err());
    }
}
