//! What one load machine does for one run, with the same load generator as `testbed bench`.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use holdfast_tls::{HTTP_1, roots};
use serde::{Deserialize, Serialize};
use tokio_rustls::TlsConnector;

use crate::bench::{
    client::{Client, PAGE_KEYS_MAX, Target},
    content::Content,
    load::{self, Load, Objects, Progress},
    mix::{Mix, Operation},
    prepare,
    seen::Seen,
    sign::Credentials,
    threads::ThreadSnapshot,
    units::show_size,
};

/// Objects of a job at most; their numbers are kept in memory while they are written.
pub(crate) const OBJECTS_MAX: u64 = 10_000_000;

/// The S3 servers, and who speaks to them.
#[derive(Clone, Serialize, Deserialize)]
pub struct Servers {
    /// `http(s)://HOST:PORT`.
    pub endpoints: Vec<String>,
    /// The authorities (PEM) of their certificates; those of the load machine's operating system when `None`.
    pub ca: Option<String>,
    /// Who signs.
    pub access_key: String,
    /// Who signs.
    pub secret_key: String,
    /// For which region.
    pub region: String,
    /// The bucket of the matrix.
    pub bucket: String,
    /// Their processes, if they run on the machine that generates the load.
    pub pids: Vec<u32>,
}

impl Servers {
    /// The servers as the load generator knows them.
    pub fn targets(&self) -> Result<Vec<Target>> {
        let tls = match self.endpoints.iter().any(|endpoint| endpoint.starts_with("https://")) {
            true => Some(TlsConnector::from(match &self.ca {
                Some(pem) => roots::client_config_of(pem.as_bytes(), &[HTTP_1])?,
                None => roots::client_config(None, &[HTTP_1])?,
            })),
            false => None,
        };
        let credentials = Arc::new(Credentials {
            access_key: self.access_key.clone(),
            secret_key: self.secret_key.clone(),
            region: self.region.clone(),
        });
        let target = |endpoint: &String| {
            Target::new(endpoint, tls.as_ref(), &self.bucket, &credentials, false)
        };
        self.endpoints.iter().map(target).collect()
    }
}

/// The work of one machine.
#[derive(Clone, Serialize, Deserialize)]
pub struct Job {
    /// Where.
    pub servers: Servers,
    /// What is done; `Fill` writes without measuring.
    pub work: Work,
    /// What all keys begin with.
    pub prefix: String,
    /// Objects under the prefix.
    pub objects: u64,
    /// Bytes of each.
    pub size: u64,
    /// Requests at a time.
    pub concurrency: u16,
    /// Machines begin at different servers and objects: this one's place among them.
    pub place: usize,
}

/// What is done to the objects.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Work {
    /// Write the objects `first`, `first + step` and so on.
    Fill {
        /// The first.
        first: u64,
        /// To the next.
        step: u64,
    },
    /// Read each object once, to see whether it is there.
    ReadBack,
    /// Put load on the servers and measure.
    Measure {
        /// What load.
        operation: Operation,
        /// How long.
        millis: u64,
        /// How long before that, without measuring.
        warm_up_millis: u64,
        /// The run continues past its time until this many requests have succeeded.
        requests_min: u64,
        /// Whether each object is read at most once.
        cold: bool,
        /// Names in an answer to LIST.
        page: u16,
    },
}

/// What came of it.
#[derive(Clone, Serialize, Deserialize)]
pub struct Outcome {
    /// What the workers saw.
    pub seen: Seen,
    /// The measured time: shorter than planned if no objects were left, and longer if requests were
    /// missing.
    pub seconds: f64,
    /// How much later than asked for the work began, in microseconds.
    pub late_micros: u64,
    /// How wrong the coordinator may be about this machine's clock. It fills this in.
    #[serde(default)]
    pub clock_error_micros: u64,
    /// Requests begun.
    pub begun: u64,
    /// The CPU time of the servers after the warm-up, if their processes are known.
    pub server_cpu_nanos: Option<u64>,
}

/// Work that can begin at once: content is made, connections are open.
pub(crate) struct Prepared {
    load: Load,
    work: Work,
    targets: Vec<Target>,
    clients: VecDeque<Client>,
    pids: Vec<u32>,
}

impl Job {
    /// What people call it.
    pub(crate) fn title(&self) -> String {
        let size = show_size(self.size);
        match self.work {
            Work::Fill { .. } => format!("write objects of {size}"),
            Work::ReadBack => format!("read objects of {size} back"),
            Work::Measure { operation, millis, .. } => {
                format!("{} {size} for {} s", operation.name(), millis / 1_000)
            }
        }
    }

    /// Makes everything ready.
    pub async fn prepare(self) -> Result<Prepared> {
        if self.objects > OBJECTS_MAX || self.concurrency == 0 || self.servers.endpoints.is_empty()
        {
            bail!("a job without servers or workers, or with too many objects");
        }
        let mut targets = self.servers.targets()?;
        let first = self.place * usize::from(self.concurrency) % targets.len();
        targets.rotate_left(first);
        let millis = Duration::from_millis;
        let (operation, duration, warm_up, page) = match self.work {
            Work::Fill { .. } => (Operation::Put, None, Duration::ZERO, PAGE_KEYS_MAX),
            Work::ReadBack => (Operation::Get, None, Duration::ZERO, PAGE_KEYS_MAX),
            Work::Measure { operation, millis: time, warm_up_millis, page, .. } => {
                (operation, Some(millis(time)), millis(warm_up_millis), page)
            }
        };
        let (requests_min, is_single_pass) = match self.work {
            Work::Measure { requests_min, cold, .. } => (requests_min, cold),
            _ => (0, false),
        };
        let load = Load {
            operation,
            objects: Objects {
                prefix: self.prefix,
                count: self.objects,
                size: self.size,
                // One content for all machines: any of them can verify what another one wrote.
                content: Content::new(1),
            },
            concurrency: self.concurrency.into(),
            duration,
            warm_up,
            requests_min,
            is_single_pass,
            batch: 1,
            page,
            rate: None,
            mix: "get=1".parse::<Mix>().map_err(anyhow::Error::msg)?,
        };
        let clients = match self.work {
            Work::Fill { .. } => VecDeque::new(),
            _ => load::connected(&load, &targets).await,
        };
        Ok(Prepared { load, work: self.work, targets, clients, pids: self.servers.pids })
    }
}

impl Prepared {
    /// The progress of work that has not begun. GETs and HEADs take objects at random by their numbers: machines
    /// begin far apart.
    pub fn progress(&self, place: usize) -> Arc<Progress> {
        let reads = matches!(self.load.operation, Operation::Get | Operation::Stat)
            && self.load.duration.is_some()
            && !self.load.is_single_pass;
        let first = if reads { (place as u64) << 40 } else { 0 };
        Arc::new(Progress::beginning_at(first))
    }

    /// Does the work.
    pub async fn run(self, progress: &Arc<Progress>, late: Duration) -> Result<Outcome> {
        let Self { load, work, targets, clients, pids } = self;
        let first = progress.next_number();
        let at_start = ThreadSnapshot::take(&pids);
        let begin = Instant::now() + load.warm_up;
        let warm = async {
            if load.warm_up.is_zero() {
                return at_start;
            }
            tokio::time::sleep_until(begin.into()).await;
            ThreadSnapshot::take(&pids)
        };
        let (seen, before) = match work {
            Work::Fill { first, step } => {
                let numbers = (first..load.objects.count).step_by(step.max(1) as usize);
                let filled = prepare::fill(&load, &targets, numbers.collect(), progress).await;
                filled.context("write objects")?;
                (Seen::default(), warm.await)
            }
            _ => tokio::join!(load::run(&load, clients, progress), warm),
        };
        let now = Instant::now();
        let end = load.duration.and_then(|duration| progress.end(begin + duration));
        let measured = end.map_or(now, |end| end.min(now)).saturating_duration_since(begin);
        let cpu_nanos = ThreadSnapshot::take(&pids).nanos_since(&before).all;
        Ok(Outcome {
            seen,
            seconds: measured.as_secs_f64(),
            late_micros: late.as_micros().try_into().unwrap_or(u64::MAX),
            clock_error_micros: 0,
            begun: progress.next_number() - first,
            server_cpu_nanos: (cpu_nanos > 0).then_some(cpu_nanos),
        })
    }
}
