//! The queries that one node sends to other nodes, mostly on behalf of an operator.

use serde::{Deserialize, Serialize};

use super::{AcceptNodeCommand, ProcessCommand, RequestFilter, SpeedTestLimits};

/// A query about the node that receives it. The reply is usually one JSON document, or a stream of
/// them. Each variant describes the reply, and "it" means the queried node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeQuery {
    /// A [`RequestView`](super::RequestView) for each client request that ends from now on and
    /// matches the filter, mixed with [`RequestStreamNotice`](super::RequestStreamNotice)s.
    Requests(RequestFilter),
    /// A [`RequestView`](super::RequestView) for each recent slow or failed request, newest first,
    /// or only for the request with this ID.
    Remembered(Option<String>),
    /// Its [`CountersView`](super::CountersView).
    Counters,
    /// Its Prometheus metrics, under MinIO's names.
    Metrics,
    /// Its request metrics for each bucket, under MinIO's names.
    BucketMetrics,
    /// Its [`NodeConditionView`](super::NodeConditionView).
    Condition,
    /// Its [`ProcessView`](super::ProcessView).
    Process,
    /// The same, after the process has accepted this command but before the command is carried out.
    Order(ProcessCommand),
    /// Its [`HealView`](super::HealView).
    Healing,
    /// The same, after it has healed everything that can be healed now.
    HealNow,
    /// The last lines of its log: a [`LogView`](super::LogView).
    Log,
    /// The same, followed by a [`LogView`](super::LogView) whenever there are new lines.
    LogFeed,
    /// Its settings without secrets, by the names of their environment variables.
    Settings,
    /// Its [`NodeKmsView`](super::NodeKmsView), after it has unwrapped all keys again.
    Keys,
    /// The ID of its preferred root key, once it has unwrapped the probe with that key.
    ProbeRootKey(super::RootKeyProbe),
    /// Its list of [`EventTargetView`](super::EventTargetView)s, after it has read the targets
    /// again.
    EventTargets,
    /// Its list of [`DestinationView`](super::DestinationView)s, after it has read the replication
    /// destinations again.
    Destinations,
    /// The reply is `true`. The repair of a replication destination has queued changes, and this
    /// query makes the node start to send its share of them.
    SendRepairs,
    /// Its list of [`NodeWorkerView`](super::NodeWorkerView)s. Nodes request this from each other.
    Workers,
    /// The object events of one bucket from now on, or of all buckets if the name is empty.
    Events(String),
    /// The facts about its machine that `holdfast-preflight` checks.
    Machine,
    /// A [`DriveSpeedView`](super::DriveSpeedView) for each of its drives, tested one at a time.
    DriveSpeed(SpeedTestLimits),
    /// A `NodeLink` of `holdfast-preflight` for each other node, with the speed at which that node
    /// sends to the queried node. The links are tested one at a time.
    LinkSpeed(SpeedTestLimits),
    /// Its [`ObjectSpeedView`](super::ObjectSpeedView), after it has written and read test objects.
    ObjectSpeed(SpeedTestLimits),
    /// A list with a [`PeerLink`](super::PeerLink) for each other node. Nodes request this from
    /// each other.
    Links,
    /// The generation of the layout, after it has read the stored one.
    LayoutGeneration,
    /// The IDs of the cluster's drives that are in service and that the queried node can reach.
    ServingDrives,
    /// A step of `adminctl drive accept`: any number of [`InspectedDrive`](super::InspectedDrive)s.
    Accept(AcceptNodeCommand),
    /// The time on its clock, in microseconds since 1970. Nodes request this from each other.
    Time,
    /// This many raw bytes instead of JSON. Nodes request this from each other to test a link.
    Payload(u64),
}
