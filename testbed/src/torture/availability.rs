//! The availability check: a request may fail only if the faults at that time exceed what its set
//! tolerates, or in a case that docs/troubleshooting.md lists under "When requests get 503".
//!
//! Times are microseconds of [`Book::now`](super::book::Book::now). Nodes and drives count from 1.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use http::Method;

use super::plan::Shape;

/// The error of a new version that a reader may have adopted below a newer one.
const UNDETERMINED: &str = "it can no longer be determined whether the write took effect";

/// Part of the error of a write to a full set.
const NO_SPACE: &str = "drives with free space";

/// How the failure of a request without a complete response begins.
pub(super) const NO_RESPONSE: &str = "no response";

/// Nodes stop sending to a peer within this time after it was killed or told to stop.
const EXIT_NOTICED_WITHIN: u64 = 500_000;

/// A write sends its rounds within this time. After that it only waits for drives to return.
const ROUNDS_WITHIN: u64 = 2_000_000;

/// For this long after a restart, a drive cannot say which writes it has accepted.
const FORGETFUL_FOR: u64 = 15_000_000;

/// A shard that a drive missed is restored within this time, if all drives are online.
const HEALED_WITHIN: u64 = 60_000_000;

/// Something that is out of service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    /// A node, until it reports ready.
    Node(usize),
    /// A drive that hangs, is offline or cannot write.
    Drive(usize, usize),
    /// A drive that was wiped, until it is rebuilt.
    Wiped(usize, usize),
    /// The data that a drive had when it was corrupted, until a scrub.
    Corrupt(usize, usize),
    /// The link between two nodes.
    Link(usize, usize),
    /// All drives have only their reserve left.
    Full,
    /// The machine that runs a real cluster was measured to stall.
    Stall,
    /// The tier fails reads.
    Tier,
}

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Read,
    NewVersion,
    /// A write while versioning is suspended, which both overwrites and takes a rank.
    NullVersion,
    DeleteVersion,
    OtherWrite,
    /// Any request to a bucket that other clients create and delete at the same time.
    BucketRace,
}

/// A request that was sent.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub node: usize,
    pub method: Method,
    /// The bucket and the key, or the prefix of a listing.
    pub path: String,
    pub purpose: Purpose,
    pub time: Range<u64>,
    /// The message of a 503, or why there was no response.
    pub failure: Option<String>,
}

impl Request {
    /// Whether its error names a tier, or it was a read whose body broke off.
    fn may_need_tier(&self) -> bool {
        let message = self.failure.as_deref().unwrap_or_default();
        message.contains("tier") || (self.method == Method::GET && message.starts_with(NO_RESPONSE))
    }
}

/// All outages and requests of a run.
#[derive(Default)]
pub(crate) struct Availability {
    outages: Vec<(Outage, Range<u64>)>,
    requests: Vec<Request>,
    /// When the first pool was reported as retired. No later request may depend on it.
    retired_at: Option<u64>,
}

/// How many failed requests each cause or exception explains.
pub(crate) type Explained = BTreeMap<String, u64>;

impl Availability {
    pub(super) fn begin(&mut self, outage: Outage, at: u64) {
        self.outages.push((outage, at..u64::MAX));
    }

    pub(super) fn end(&mut self, outage: Outage, at: u64) {
        let open = self.outages.iter_mut().rfind(|it| it.0 == outage && it.1.end == u64::MAX);
        if let Some((_, time)) = open {
            time.end = at;
        }
    }

    pub(crate) const fn retire_first_pool(&mut self, at: u64) {
        self.retired_at = Some(at);
    }

    /// When the last of the repaired outages stops explaining failures.
    pub(crate) fn last_end(&self) -> u64 {
        let ends = self.outages.iter().map(|(_, time)| time.end);
        ends.filter(|end| *end < u64::MAX).max().unwrap_or(0)
    }

    /// The nodes on which I/O calls were made to fail.
    pub(super) fn nodes_with_io_errors(&self, shape: Shape) -> Vec<usize> {
        let nodes = |(outage, _): &(Outage, _)| match *outage {
            Outage::Wiped(node, _) => vec![node],
            Outage::Full => (1..=shape.nodes).collect(),
            _ => Vec::new(),
        };
        self.outages.iter().flat_map(nodes).collect()
    }

    /// A hash of all requests with their times and failures.
    pub(crate) fn digest(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(format!("{:?}", self.requests).as_bytes())
    }

    /// Records a request when it begins, and returns its number for [`Self::complete`].
    pub(super) fn record(&mut self, request: Request) -> usize {
        self.requests.push(request);
        self.requests.len() - 1
    }

    pub(super) fn complete(&mut self, number: usize, at: u64, failure: Option<String>) {
        self.requests[number].time.end = at;
        self.requests[number].failure = failure;
    }

    /// Counts the failures that have an explanation, and describes the others.
    pub(crate) fn check(&self, shape: Shape) -> (Explained, Vec<String>) {
        let mut explained = Explained::new();
        let mut violations = Vec::new();
        for request in &self.requests {
            let Some(message) = &request.failure else { continue };
            match self.cause(request, shape).or_else(|| self.exception(request, message, shape)) {
                Some(name) => *explained.entry(name.to_owned()).or_default() += 1,
                None => violations.push(self.describe(request)),
            }
        }
        (explained, violations)
    }

    /// The fault that explains a failure.
    fn cause(&self, request: &Request, shape: Shape) -> Option<&'static str> {
        let has = |outage| self.is_out(outage, &request.time);
        if has(Outage::Node(request.node)) {
            Some("fault: node not ready")
        } else if self.lacked_quorum(request, shape) {
            Some("fault: no quorum")
        } else if self.lacked_space(request, shape) {
            Some("fault: full set")
        } else if has(Outage::Tier) && request.may_need_tier() {
            Some("fault: tier")
        } else {
            has(Outage::Stall).then_some("fault: stalled machine")
        }
    }

    /// The exception in the manual that explains a failure.
    fn exception(&self, request: &Request, message: &str, shape: Shape) -> Option<&'static str> {
        let was_read = || self.concurrent(request).any(|other| other.purpose == Purpose::Read);
        // Neither a response to HEAD nor a body that breaks off has a message.
        let may_lack_drives = message.contains("lacks drives")
            || message.is_empty()
            || message.starts_with(NO_RESPONSE);
        match request.purpose {
            Purpose::BucketRace if self.concurrent(request).next().is_some() => {
                Some("exception: bucket race")
            }
            Purpose::NewVersion | Purpose::NullVersion
                if message.contains(UNDETERMINED) && (was_read() || self.lost_a_reply(request)) =>
            {
                Some("exception: overtaken version")
            }
            Purpose::OtherWrite | Purpose::NullVersion
                if message.contains(UNDETERMINED) && self.lacked_memory(request) =>
            {
                Some("exception: undetermined overwrite")
            }
            // Such a writer has the body, and needs no shard of another write.
            Purpose::NewVersion
                if request.method == Method::PUT && message.starts_with("outcome unknown") =>
            {
                None
            }
            _ if may_lack_drives
                && self.offline_drives(request, shape) >= shape.parity().min(2)
                && self.may_lack_shard(request, shape) =>
            {
                Some("exception: missed shard")
            }
            _ => None,
        }
    }

    fn lacked_quorum(&self, request: &Request, shape: Shape) -> bool {
        if !request.failure.as_ref().is_some_and(|message| message.contains(UNDETERMINED)) {
            return self.offline_drives(request, shape) > shape.away();
        }
        // Such a write has waited for seconds, so outages that follow each other do not add up.
        self.during(&request.time).any(|(_, time)| {
            let at = time.start.max(request.time.start);
            self.offline_drives(&Request { time: at..at + 1, ..request.clone() }, shape)
                > shape.away()
        })
    }

    /// A set with parity 1 has so few drives that one full drive may stop its writes.
    fn lacked_space(&self, request: &Request, shape: Shape) -> bool {
        let has_full_drive = request.failure.as_ref().is_some_and(|it| it.contains(NO_SPACE))
            && self.during(&request.time).any(|(outage, _)| matches!(outage, Outage::Drive(..)));
        [Method::PUT, Method::POST].contains(&request.method)
            && (self.is_out(Outage::Full, &request.time) || (has_full_drive && shape.parity() == 1))
    }

    /// Whether a write competed for its key while a drive was offline or had just restarted.
    fn lacked_memory(&self, request: &Request) -> bool {
        let recently = request.time.start.saturating_sub(FORGETFUL_FOR)..request.time.end;
        self.concurrent(request).next().is_some() && self.during(&recently).next().is_some()
    }

    /// Whether a write that competed with another may have gone to a drive that never replied.
    fn lost_a_reply(&self, request: &Request) -> bool {
        let is_unnoticed = |(outage, time): &(Outage, Range<u64>)| match outage {
            Outage::Node(_) => (time.start.saturating_sub(ROUNDS_WITHIN)
                ..time.start + EXIT_NOTICED_WITHIN)
                .contains(&request.time.start),
            Outage::Corrupt(..) => false,
            _ => true,
        };
        self.concurrent(request).next().is_some() && self.during(&request.time).any(is_unnoticed)
    }

    /// The most drives of one pool that the request's node could not use.
    fn offline_drives(&self, request: &Request, shape: Shape) -> usize {
        let drives_of = |node| (1..=shape.drives).map(move |drive| (node, drive));
        let mut offline = BTreeSet::new();
        for (outage, time) in self.during(&request.time) {
            match *outage {
                Outage::Node(node) => offline.extend(drives_of(node)),
                Outage::Link(here, node) | Outage::Link(node, here) if here == request.node => {
                    offline.extend(drives_of(node));
                }
                Outage::Corrupt(..)
                    if self.writes(request).all(|it| it.time.start > time.start) => {}
                Outage::Drive(node, drive)
                | Outage::Wiped(node, drive)
                | Outage::Corrupt(node, drive) => offline.extend([(node, drive)]),
                Outage::Link(..) | Outage::Full | Outage::Stall | Outage::Tier => {}
            }
        }
        let second = offline.iter().filter(|(node, _)| *node > shape.nodes).count();
        let is_retired = self.retired_at.is_some_and(|at| at < request.time.start);
        if is_retired { second } else { second.max(offline.len() - second) }
    }

    /// Whether a drive had a reason to miss a write of the key shortly before the current outages.
    fn may_lack_shard(&self, request: &Request, shape: Shape) -> bool {
        let since = self.during(&request.time).map(|(_, time)| time.start).min().unwrap_or(0);
        let recently = since.saturating_sub(HEALED_WITHIN)..request.time.end;
        let mut writes = self.writes(request).filter(|write| overlap(&write.time, &recently));
        writes.any(|write| {
            let is_other = write.time != request.time;
            let is_disturbed = |(outage, time): &(Outage, Range<u64>)| match outage {
                Outage::Node(_) if write.time.contains(&time.start) => true,
                Outage::Node(_) => time.end < request.time.start && !shape.survives_next_node(),
                _ => true,
            };
            is_other
                && (write.failure.is_some()
                    || self.concurrent(write).next().is_some()
                    || self.during(&write.time).any(is_disturbed))
        })
    }

    pub(super) fn is_out(&self, outage: Outage, time: &Range<u64>) -> bool {
        self.during(time).any(|(known, _)| *known == outage)
    }

    fn during(&self, time: &Range<u64>) -> impl Iterator<Item = &(Outage, Range<u64>)> {
        self.outages.iter().filter(move |(_, lasted)| overlap(lasted, time))
    }

    /// All requests that cover a key of `request`.
    fn related(&self, request: &Request) -> impl Iterator<Item = &Request> {
        let path = &request.path;
        self.requests
            .iter()
            .filter(move |it| it.path.starts_with(path) || path.starts_with(&it.path))
    }

    fn writes(&self, request: &Request) -> impl Iterator<Item = &Request> {
        self.related(request).filter(|other| other.purpose != Purpose::Read)
    }

    fn concurrent(&self, request: &Request) -> impl Iterator<Item = &Request> {
        let time = &request.time;
        self.related(request).filter(move |it| it.time != *time && overlap(&it.time, time))
    }

    fn describe(&self, request: &Request) -> String {
        let line = |Request { node, method, path, purpose, time, failure }: &Request| {
            let result = failure.as_deref().unwrap_or("no failure");
            format!("{time:?} {method} {path} ({purpose:?}) at node {node}: {result}")
        };
        let outages: Vec<_> = self.during(&request.time).collect();
        let until = request.time.end.min(request.time.start + 100_000);
        let earlier = self.related(request).filter(|other| other.time.start < until);
        let history: Vec<String> = earlier.map(line).collect();
        let history = history[history.len().saturating_sub(12)..].join("\n    ");
        format!("failed without a cause: {}; outages: {outages:?}\n    {history}", line(request))
    }
}

const fn overlap(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start < other.end && other.start < one.end
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(purpose: Purpose, time: Range<u64>, failure: Option<&str>) -> Request {
        let failure = failure.map(str::to_owned);
        Request { node: 1, method: Method::PUT, path: "b/k".to_owned(), purpose, time, failure }
    }

    #[test]
    fn only_faults_beyond_the_tolerance_explain_a_failure() {
        for (outages, time, is_explained) in [
            (vec![], 12..13, false),
            (vec![Outage::Node(1)], 12..13, true),
            (vec![Outage::Node(1)], 21..22, false),
            (vec![Outage::Node(2), Outage::Drive(2, 1)], 12..13, false),
            (vec![Outage::Node(2), Outage::Drive(3, 1)], 12..13, true),
            (vec![Outage::Node(2), Outage::Corrupt(3, 1)], 12..13, false),
            (vec![Outage::Node(2), Outage::Link(3, 1)], 12..13, true),
            (vec![Outage::Node(2), Outage::Link(3, 4)], 12..13, false),
            (vec![Outage::Node(2), Outage::Node(5)], 12..13, false),
            (vec![Outage::Stall], 5..11, true),
        ] {
            let mut run = Availability::default();
            for outage in &outages {
                run.begin(*outage, 10);
                run.end(*outage, 20);
            }
            run.record(request(Purpose::OtherWrite, time, Some("set 0 lacks drives")));
            assert_eq!(run.check(Shape::of(4, 4)).1.is_empty(), is_explained, "{outages:?}");
        }
    }

    #[test]
    fn one_full_drive_fills_only_a_set_with_parity_1() {
        for (nodes, time, message, is_explained) in [
            (3, 12..13, NO_SPACE, true),
            (3, 8..9, NO_SPACE, false),
            (3, 12..13, "set 0 lacks drives", false),
            (4, 12..13, NO_SPACE, false),
        ] {
            let mut run = Availability::default();
            run.begin(Outage::Drive(2, 1), 10);
            run.record(request(Purpose::OtherWrite, time, Some(message)));
            let violations = run.check(Shape::of(nodes, 1)).1;
            assert_eq!(violations.is_empty(), is_explained, "{nodes} nodes: {message}");
        }
    }

    #[test]
    fn an_undetermined_version_needs_a_concurrent_read() {
        let mut run = Availability::default();
        run.record(request(Purpose::NewVersion, 10..20, Some(UNDETERMINED)));
        run.record(request(Purpose::NewVersion, 11..19, None));
        run.record(request(Purpose::Read, 21..22, None));
        assert_eq!(run.check(Shape::of(4, 1)).1.len(), 1);
        run.record(request(Purpose::Read, 12..13, None));
        assert_eq!(run.check(Shape::of(4, 1)).0["exception: overtaken version"], 1);
    }
}
