//! Workers that put the load on, and what they see.

use std::{
    collections::VecDeque,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use super::{
    client::{Client, OpError, Target, clients},
    content::Content,
    mix::{Mix, Operation, scatter},
    schedule,
    seen::{Done, Seen},
};

/// Before a run connections may take so long; a server that needs longer is not there.
const CONNECT_WITHIN: Duration = Duration::from_secs(10);

/// The objects that a load is about.
#[derive(Clone)]
pub struct Objects {
    /// What all keys begin with.
    pub prefix: String,
    /// How many there are.
    pub count: u64,
    /// Bytes of each.
    pub size: u64,
    /// What they hold.
    pub content: Arc<Content>,
}

impl Objects {
    /// The key of object `i`: keys are in order of their numbers.
    pub fn key(&self, i: u64) -> String {
        format!("{}{i:010}", self.prefix)
    }

    /// The number of the object with this key.
    pub fn number(&self, key: &str) -> Option<u64> {
        let digits = key.strip_prefix(&self.prefix)?;
        let number = digits.parse().ok()?;
        (self.key(number) == key).then_some(number)
    }
}

/// A load.
#[derive(Clone)]
pub struct Load {
    /// What is done.
    pub operation: Operation,
    /// To what.
    pub objects: Objects,
    /// How many at a time.
    pub concurrency: usize,
    /// How long; once over all objects when `None`.
    pub duration: Option<Duration>,
    /// Before that: the same load, of which only errors are kept.
    pub warm_up: Duration,
    /// The load continues past its duration until this many requests have succeeded after the
    /// warm-up, or one has failed.
    pub requests_min: u64,
    /// Whether a load with a duration uses each object at most once.
    pub is_single_pass: bool,
    /// Keys of one delete request; 1: DeleteObject.
    pub batch: u64,
    /// Keys of a page of a list.
    pub page: u16,
    /// Requests a second, each with a time at which it is due whether others are done or not (an open
    /// loop); as fast as the workers can when `None`.
    pub rate: Option<u32>,
    /// Of a mixed run.
    pub mix: Mix,
}

impl Load {
    /// What request `number` does.
    fn operation_of(&self, number: u64) -> Operation {
        match self.operation {
            Operation::Mixed => self.mix.of(number),
            one => one,
        }
    }

    /// When request `number` is due, from the beginning of the run.
    fn due(&self, number: u64) -> Option<Duration> {
        self.rate.map(|rate| schedule::due(rate, number))
    }

    /// How many requests of an open loop were due by its end, when it sent `sent`.
    pub(crate) fn due_by_end(&self, sent: u64) -> Option<u64> {
        let rate = self.rate?;
        // Without a duration a run goes on until all are sent, however late.
        let Some(duration) = self.duration else { return Some(sent) };
        let due = schedule::due_before(rate, duration);
        Some(match self.operation {
            // What is gone is not deleted again.
            Operation::Delete => due.min(self.objects.count.div_ceil(self.batch)),
            _ => due,
        })
    }
}

/// How far a load is, for a progress bar.
#[derive(Default)]
pub struct Progress {
    /// Requests begun; also what hands out the objects.
    begun: AtomicU64,
    /// Objects done.
    pub done: AtomicU64,
    /// Requests that failed.
    pub errors: AtomicU64,
    /// Requests that succeeded after the warm-up.
    measured: AtomicU64,
    /// When the load had its minimum of requests, or its first error.
    enough_at: OnceLock<Instant>,
}

impl Progress {
    /// Requests are numbered from `number` on. Machines that share a load begin far apart, so that they do not
    /// ask for the same objects at the same moment.
    pub(crate) fn beginning_at(number: u64) -> Self {
        Self { begun: AtomicU64::new(number), ..Self::default() }
    }

    /// The number of the next request.
    pub fn next_number(&self) -> u64 {
        self.begun.load(Ordering::Relaxed)
    }

    /// The end of a load whose duration is over at `planned`; `None` while it lacks requests.
    pub(crate) fn end(&self, planned: Instant) -> Option<Instant> {
        self.enough_at.get().map(|enough| planned.max(*enough))
    }
}

/// The runtime for generating load, which checks its sockets after every task.
///
/// A download whose socket ran empty waits for that check, and a busy worker of tokio makes it only
/// after 61 tasks by default. Downloads with large receive buffers never run empty, and with TLS
/// they keep a saturated client busy. The others then got one small buffer in each check, too
/// slowly for the kernel to grow it, and took the whole run.
pub(crate) fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().event_interval(1).enable_all().build()
}

/// Clients for the workers of a load, connected: what is measured are requests, not handshakes. One that could not
/// connect tries again with its first request, which then counts as failed.
pub async fn connected(load: &Load, targets: &[Target]) -> VecDeque<Client> {
    let connect = |mut client: Client| async {
        let _ = tokio::time::timeout(CONNECT_WITHIN, client.connect()).await;
        client
    };
    let clients = clients(targets, load.concurrency).into_iter().map(connect);
    futures::future::join_all(clients).await.into()
}

/// The time that is measured.
#[derive(Clone, Copy)]
struct Window {
    from: Instant,
    until: Option<Instant>,
}

impl Window {
    /// How much of a request lies within. At both ends of a run each worker has a request under way. Counted as a whole
    /// or not at all, large ones would make the servers look faster or slower than they are.
    fn part(self, sent: Instant, done: Instant) -> f64 {
        let (from, until) = (sent.max(self.from), self.until.map_or(done, |until| until.min(done)));
        let within = until.saturating_duration_since(from).as_secs_f64();
        let all = done.saturating_duration_since(sent).as_secs_f64();
        if all > 0.0 { within / all } else { 1.0 }
    }
}

/// Runs a load to its end; each client is a worker.
pub async fn run(load: &Load, clients: VecDeque<Client>, progress: &Arc<Progress>) -> Seen {
    let begin = Instant::now() + load.warm_up;
    let window = Window { from: begin, until: load.duration.map(|duration| begin + duration) };
    if load.requests_min == 0 {
        progress.enough_at.get_or_init(|| begin);
    }
    let mut workers = tokio::task::JoinSet::new();
    for client in clients {
        let worker = Worker {
            load: load.clone(),
            client,
            progress: Arc::clone(progress),
            window,
            seen: Seen::default(),
        };
        workers.spawn(worker.run());
    }
    let mut seen = Seen::default();
    while let Some(done) = workers.join_next().await {
        seen.merge(&done.expect("workers do not panic"));
    }
    seen
}

struct Worker {
    load: Load,
    client: Client,
    progress: Arc<Progress>,
    window: Window,
    seen: Seen,
}

impl Worker {
    async fn run(mut self) -> Seen {
        let mut listing = Listing::default();
        let Window { from, until } = self.window;
        while self.end().is_none_or(|end| Instant::now() < end) {
            let number = self.progress.begun.fetch_add(1, Ordering::Relaxed);
            let due = self.load.due(number).map(|after| from + after);
            if due.is_some_and(|due| until.is_some_and(|until| due >= until)) {
                break;
            }
            if let Some(due) = due {
                tokio::time::sleep_until(due.into()).await;
            }
            let sent = Instant::now();
            let operation = self.load.operation_of(number);
            let done = match operation {
                Operation::List => Some(self.list(&mut listing).await),
                Operation::Delete => self.delete(number).await,
                _ => self.one(number, operation).await,
            };
            let late = due.map_or(Duration::ZERO, |due| sent.saturating_duration_since(due));
            match done {
                None => break,
                Some(done) => self.take(operation, late, sent, done).await,
            }
            if listing.finished && until.is_none() {
                break;
            }
        }
        self.seen
    }

    /// The end of the measured time, once it is known.
    fn end(&self) -> Option<Instant> {
        self.progress.end(self.window.until?)
    }

    /// Keeps what became of a request.
    async fn take(
        &mut self,
        operation: Operation,
        late: Duration,
        sent: Instant,
        done: Result<Done, OpError>,
    ) {
        let (mixed, now) = (self.load.operation == Operation::Mixed, Instant::now());
        match done {
            Ok(_) if now < self.window.from => {}
            Ok(done) => {
                let took = now - sent;
                self.seen.record(late, took, done);
                let part = |until| Window { until, ..self.window }.part(sent, now);
                let within = part(self.end());
                self.seen.objects_after_warm_up += part(None) * done.objects as f64;
                self.seen.record_part(within, done);
                let measured = self.progress.measured.fetch_add(1, Ordering::Relaxed) + 1;
                if measured == self.load.requests_min {
                    self.progress.enough_at.get_or_init(|| now);
                }
                if mixed {
                    self.seen.kind(operation).record(late, took, done);
                }
                self.progress.done.fetch_add(done.objects, Ordering::Relaxed);
            }
            Err(error) => {
                self.seen.record_error(&error);
                self.progress.errors.fetch_add(1, Ordering::Relaxed);
                self.progress.enough_at.get_or_init(|| now);
                if mixed {
                    self.seen.kind(operation).record_error(&error);
                }
                // A dead or overloaded server is not helped by a busy loop.
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }

    /// PUT, GET or HEAD number `number`: each object once, or, for a duration, PUTs in turn and the
    /// others at random.
    async fn one(&mut self, number: u64, operation: Operation) -> Option<Result<Done, OpError>> {
        let Objects { count, size, content, .. } = &self.load.objects;
        let (count, size) = (*count, *size);
        let repeats_until = self.window.until.filter(|_| !self.load.is_single_pass);
        let i = match (repeats_until, self.load.operation) {
            (None, _) if number >= count => return None,
            (None, _) => number,
            // Only a run of nothing but PUTs goes over all objects in turn.
            (Some(_), Operation::Put) => number % count,
            (Some(_), _) => scatter(number) % count,
        };
        let key = self.load.objects.key(i);
        let done = match operation {
            Operation::Put => self.client.put(&key, content.of(&key, size)).await,
            Operation::Get => self.client.get(&key, content.of(&key, size)).await,
            _ => self.client.head(&key, size).await,
        };
        let moves = operation != Operation::Stat;
        Some(done.map(|()| Done { objects: 1, bytes: if moves { size } else { 0 } }))
    }

    /// Deletes batch `number`; `None` when all objects are gone.
    async fn delete(&mut self, number: u64) -> Option<Result<Done, OpError>> {
        let Load { objects, batch, .. } = &self.load;
        let first = number.saturating_mul(*batch);
        let last = first.saturating_add(*batch).min(objects.count);
        if first >= last {
            return None;
        }
        let keys: Vec<String> = (first..last).map(|i| objects.key(i)).collect();
        let done = match &keys[..] {
            [key] => self.client.delete(key).await,
            _ => self.client.delete_many(&keys).await,
        };
        Some(done.map(|()| Done { objects: keys.len() as u64, bytes: 0 }))
    }

    /// One page of a listing.
    async fn list(&mut self, listing: &mut Listing) -> Result<Done, OpError> {
        let Load { objects, page, .. } = &self.load;
        listing.finished = false;
        let page = self.client.list(&objects.prefix, listing.token.as_deref(), *page).await;
        let page = page.and_then(|page| listing.check(&page.keys, page.next, objects));
        if page.is_err() {
            // A listing that went wrong begins anew; without a duration it has had its one try.
            *listing = Listing { finished: true, ..Listing::default() };
        }
        page
    }
}

/// How far a worker's listing is.
#[derive(Default)]
struct Listing {
    token: Option<String>,
    next_number: u64,
    finished: bool,
}

impl Listing {
    /// Takes in a page: its keys must be the next objects, and at the end there must be as many as
    /// there are.
    fn check(
        &mut self,
        keys: &[String],
        token: Option<String>,
        objects: &Objects,
    ) -> Result<Done, OpError> {
        for key in keys {
            let expected = objects.key(self.next_number);
            if *key != expected {
                return Err(OpError::Corrupt(format!("listed {key}, expected {expected}")));
            }
            self.next_number += 1;
        }
        if token.is_some() && keys.is_empty() {
            return Err(OpError::Corrupt("a truncated page is empty".to_owned()));
        }
        if token.is_none() && self.next_number != objects.count {
            let (have, need) = (self.next_number, objects.count);
            return Err(OpError::Corrupt(format!("listed {have} objects of {need}")));
        }
        if token.is_none() {
            *self = Self { finished: true, ..Self::default() };
        }
        self.token = token;
        Ok(Done { objects: keys.len() as u64, bytes: 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn objects(count: u64) -> Objects {
        Objects { prefix: "1/10B/".to_owned(), count, size: 10, content: Content::new(1) }
    }

    /// Goal: keys and numbers map to each other, foreign keys to none. Method: examples.
    #[test]
    fn keys_have_numbers() {
        let objects = objects(3);
        assert_eq!(objects.key(7), "1/10B/0000000007");
        assert_eq!(objects.number("1/10B/0000000007"), Some(7));
        for foreign in ["1/10B/7", "2/10B/0000000007", "1/10B/x", "1/10B/00000000007"] {
            assert_eq!(objects.number(foreign), None, "{foreign}");
        }
    }

    /// Goal: a request counts as much as it lies in the measured time. Method: one of four seconds, before, across each
    /// end, within and around; one that took no time.
    #[test]
    fn requests_count_in_part() {
        let zero = Instant::now();
        let at = |seconds| zero + Duration::from_secs(seconds);
        let window = Window { from: at(10), until: Some(at(12)) };
        let parts = [(5, 9), (7, 11), (10, 11), (11, 15), (8, 16)];
        let parts = parts.map(|(sent, done)| window.part(at(sent), at(done)));
        assert_eq!(parts, [0.0, 0.25, 1.0, 0.25, 0.25]);
        assert_eq!(Window { until: None, ..window }.part(at(8), at(12)), 0.5);
        assert_eq!(window.part(at(11), at(11)), 1.0);
    }

    /// Goal: a listing that misses, repeats, swaps or invents a key is wrong. Method: pages of three
    /// objects, right and wrong.
    #[test]
    fn listings_are_verified() {
        let objects = objects(3);
        let page = |numbers: &[u64]| numbers.iter().map(|n| objects.key(*n)).collect::<Vec<_>>();
        let token = || Some("t".to_owned());
        let mut listing = Listing::default();
        assert!(listing.check(&page(&[0, 1]), token(), &objects).is_ok());
        assert!(!listing.finished && listing.token.is_some());
        assert!(listing.check(&page(&[2]), None, &objects).is_ok());
        assert!(listing.finished && listing.token.is_none());
        for wrong in [&[0, 1][..], &[0, 2, 1], &[0, 0, 1, 2], &[1, 2], &[0, 1, 2, 3]] {
            assert!(Listing::default().check(&page(wrong), None, &objects).is_err(), "{wrong:?}");
        }
        assert!(Listing::default().check(&[], token(), &objects).is_err());
    }
}
