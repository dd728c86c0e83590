//! What one node asks all others on behalf of an operator.

use serde::{Deserialize, Serialize};

use super::{AcceptOrder, ProcessOrder, RequestFilter, TestBounds};

/// A question that every node answers for itself, with JSON documents: one, or one after another for what goes on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeQuestion {
    /// The requests of its clients from now on that pass the filter, each as a [`RequestView`](super::RequestView) when
    /// it has ended. Between them there are [`FeedNotice`](super::FeedNotice)s.
    Requests(RequestFilter),
    /// The slow and failed requests that it remembers, newest first, or the one with this id: a
    /// [`RequestView`](super::RequestView) each.
    Remembered(Option<String>),
    /// What it counted since it began: a [`CountersView`](super::CountersView).
    Counters,
    /// Its figures for Prometheus, by the names that MinIO gives them.
    Metrics,
    /// The requests of its clients by bucket, by such names.
    BucketMetrics,
    /// Its [`NodeConditionView`](super::NodeConditionView).
    Condition,
    /// The process: a [`ProcessView`](super::ProcessView).
    Process,
    /// The same, once the process has taken an order. It is about to carry it out then.
    Order(ProcessOrder),
    /// What brings its drives back to full width: a [`HealView`](super::HealView).
    Healing,
    /// The same, once it has healed what can be healed now.
    HealNow,
    /// The last lines of its log: a [`LogView`](super::LogView).
    Log,
    /// The same, and then the lines that come: a [`LogView`](super::LogView) each time that there are some.
    LogFeed,
    /// Its settings without secrets: texts by their names in the environment.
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
    /// `true`, after it has started to send its share of the changes that a repair has queued.
    SendRepairs,
    /// Its list of [`NodeWorkerView`](super::NodeWorkerView)s. Nodes ask this of each other.
    Workers,
    /// The object events of one bucket from now on, or of all buckets if the name is empty.
    Events(String),
    /// What it knows about its machine, as `holdfast-preflight` judges it.
    Machine,
    /// How fast its drives are: a [`DriveSpeedView`](super::DriveSpeedView) each, one after the other.
    DriveSpeed(TestBounds),
    /// How fast the other nodes send to it: a `NodeLink` of `holdfast-preflight` each, one after the other.
    LinkSpeed(TestBounds),
    /// How fast it writes and reads objects: its [`ObjectSpeedView`](super::ObjectSpeedView).
    ObjectSpeed(TestBounds),
    /// The generation of the layout, after it has read the stored one.
    LayoutGeneration,
    /// The IDs of the cluster's drives that serve and that it reaches.
    ServingDrives,
    /// A step of `adminctl drive accept`: any number of [`InspectedDrive`](super::InspectedDrive)s.
    Accept(AcceptOrder),
    /// The time by its clock, in microseconds since 1970. Nodes ask this of each other.
    Time,
    /// So many bytes, which are no document. Nodes ask this of each other.
    Payload(u64),
}
