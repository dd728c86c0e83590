//! The workloads of `testbed bench interleave`: their objects, and their numbered requests.

use std::{fmt, ops::Range, str::FromStr, sync::Arc};

use futures::future::try_join_all;

use super::{
    client::{Client, OpError, PAGE_KEYS_MAX, Target, clients},
    content::Content,
    load::Objects,
    mix::scatter,
    units::{parse_size, show_size},
};

/// The smallest part that S3 allows.
const PART_BYTES: u64 = 5 << 20;

/// The most parts that S3 allows.
const PARTS_MAX: u64 = 10_000;

/// A read of a tensor header or of an index page.
const SMALL_RANGE_BYTES: u64 = 4 << 10;

/// The range that the AWS SDKs download by default.
const MODEL_RANGE_BYTES: u64 = 8 << 20;

/// The size of the objects of workloads that transfer no bodies.
const SMALL_OBJECT_BYTES: u64 = 10 << 10;

/// The objects of a workload take about this much space, unless they are too many.
const STORED_BYTES: u64 = 256 << 20;

/// A slice has this many requests, unless they would transfer more than [`SLICE_BYTES`].
const SLICE_REQUESTS: u64 = 50;

/// Longer slices are less likely to see the same machine as their neighbours.
const SLICE_BYTES: u64 = 128 << 20;

/// Keys of one DeleteObjects request.
const DELETE_KEYS: u64 = 20;

/// One kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workload {
    Get {
        size: u64,
    },
    Put {
        size: u64,
    },
    Stat,
    List,
    Delete,
    /// Random ranges of 4 KiB of a multipart object.
    Range {
        parts: u64,
    },
    /// One client loads a multipart object from one node, by parallel ranges of 8 MiB.
    Model {
        parts: u64,
    },
}

impl Workload {
    /// The number of requests in a slice.
    pub(super) fn slice_requests(self) -> u64 {
        match self {
            Self::Get { size } | Self::Put { size } => {
                (SLICE_BYTES / size.max(1)).clamp(1, SLICE_REQUESTS)
            }
            Self::Model { .. } => SLICE_BYTES / MODEL_RANGE_BYTES,
            Self::List | Self::Delete => 5,
            Self::Stat | Self::Range { .. } => SLICE_REQUESTS,
        }
    }

    /// Whether the servers go on working after their responses.
    pub(super) const fn is_write(self) -> bool {
        matches!(self, Self::Put { .. } | Self::Delete)
    }

    fn objects(self, content: &Arc<Content>) -> Objects {
        let page = PAGE_KEYS_MAX.into();
        let (directory, size, count) = match self {
            Self::Get { size } | Self::Put { size } => {
                ("objects", size, (STORED_BYTES / size.max(1)).clamp(2, page))
            }
            Self::Stat | Self::List => ("objects", SMALL_OBJECT_BYTES, page),
            Self::Delete => ("deleted", SMALL_OBJECT_BYTES, 0),
            Self::Range { parts } | Self::Model { parts } => ("models", parts * PART_BYTES, 1),
        };
        Objects { prefix: format!("{directory}/{size}/"), count, size, content: content.clone() }
    }

    /// Sends one request, and verifies its response.
    async fn send(self, client: &mut Client, all: &Objects, number: u64) -> Result<(), OpError> {
        let index = if self.is_write() { number } else { scatter(number) };
        let key = all.key(index % all.count.max(1));
        let content = all.content.of(&key, all.size);
        let range = |index: u64, bytes: u64| {
            let start = index % all.size.div_ceil(bytes) * bytes;
            start..start + bytes
        };
        match self {
            Self::Get { .. } => client.get(&key, content).await,
            Self::Put { .. } => client.put(&key, content).await,
            Self::Stat => client.head(&key, all.size).await,
            Self::List => {
                let page = client.list(&all.prefix, None, PAGE_KEYS_MAX).await?;
                let is_right = page.keys.into_iter().eq((0..all.count).map(|at| all.key(at)));
                is_right.then_some(()).ok_or_else(|| OpError::Corrupt("wrong keys".to_owned()))
            }
            Self::Delete => {
                let keys = deleted_by(number..number + 1).map(|at| all.key(at));
                client.delete_many(&keys.collect::<Vec<_>>()).await
            }
            Self::Range { .. } => {
                client.get_range(&key, content, range(index, SMALL_RANGE_BYTES)).await
            }
            Self::Model { .. } => {
                client.get_range(&key, content, range(number, MODEL_RANGE_BYTES)).await
            }
        }
    }
}

/// The numbers of the objects that these requests delete.
const fn deleted_by(requests: Range<u64>) -> Range<u64> {
    requests.start * DELETE_KEYS..requests.end * DELETE_KEYS
}

/// A workload with its connections to one cluster.
pub(super) struct WorkloadRun {
    workload: Workload,
    objects: Objects,
    clients: Vec<Client>,
    next_request: u64,
}

impl WorkloadRun {
    /// Creates the bucket, and the objects that it does not have yet.
    pub(super) async fn start(
        workload: Workload,
        targets: &[Target],
        concurrency: usize,
    ) -> Result<Self, OpError> {
        let nodes = if matches!(workload, Workload::Model { .. }) { 1 } else { targets.len() };
        let clients = clients(&targets[..nodes], concurrency).into();
        let objects = workload.objects(&Content::new(1));
        let mut run = Self { workload, objects, clients, next_request: 0 };
        run.clients[0].create_bucket().await?;
        let stored = run.clients[0].list(&run.objects.prefix, None, PAGE_KEYS_MAX).await?;
        if (stored.keys.len() as u64) < run.objects.count {
            run.write(0..run.objects.count).await?;
        }
        Ok(run)
    }

    /// Writes the objects that the next `requests` use up.
    pub(super) async fn refill(&mut self, requests: u64) -> Result<(), OpError> {
        if self.workload != Workload::Delete {
            return Ok(());
        }
        self.write(deleted_by(self.next_request..self.next_request + requests)).await
    }

    /// Sends the next `requests`.
    pub(super) async fn send(&mut self, requests: u64) -> Result<(), OpError> {
        let numbers = self.next_request..self.next_request + requests;
        self.next_request = numbers.end;
        let send = async |client: &mut Client, number| {
            self.workload.send(client, &self.objects, number).await
        };
        share(&mut self.clients, numbers, send).await
    }

    async fn write(&mut self, numbers: Range<u64>) -> Result<(), OpError> {
        let write = async |client: &mut Client, number| {
            let key = self.objects.key(number);
            let content = self.objects.content.of(&key, self.objects.size);
            match self.workload {
                Workload::Range { .. } | Workload::Model { .. } => {
                    client.put_parts(&key, content, PART_BYTES).await
                }
                _ => client.put(&key, content).await,
            }
        };
        share(&mut self.clients, numbers, write).await
    }
}

/// Deals the numbers to the clients in turn. The clients work concurrently.
async fn share(
    clients: &mut [Client],
    numbers: Range<u64>,
    work: impl AsyncFn(&mut Client, u64) -> Result<(), OpError>,
) -> Result<(), OpError> {
    let count = clients.len() as u64;
    let work = &work;
    let workers = clients.iter_mut().zip(0..).map(|(client, index)| {
        let own = numbers.clone().filter(move |number| number % count == index);
        async move {
            for number in own {
                work(client, number).await?;
            }
            Ok(())
        }
    });
    try_join_all(workers).await.map(drop)
}

impl FromStr for Workload {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let size = |text| parse_size(text).map_err(|error| format!("{error:#}"));
        let parts = |text: &str| {
            let parts = text.parse().ok().filter(|parts| (1..=PARTS_MAX).contains(parts));
            parts.ok_or_else(|| format!("the number of parts must be from 1 to {PARTS_MAX}"))
        };
        match (text, text.split_once(':')) {
            ("stat", _) => Ok(Self::Stat),
            ("list", _) => Ok(Self::List),
            ("delete", _) => Ok(Self::Delete),
            (_, Some(("get", text))) => Ok(Self::Get { size: size(text)? }),
            (_, Some(("put", text))) => Ok(Self::Put { size: size(text)? }),
            (_, Some(("range", text))) => Ok(Self::Range { parts: parts(text)? }),
            (_, Some(("model", text))) => Ok(Self::Model { parts: parts(text)? }),
            _ => {
                Err("use get:SIZE, put:SIZE, range:PARTS, model:PARTS, stat, list or delete".into())
            }
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Get { size } => write!(f, "get:{}", show_size(size)),
            Self::Put { size } => write!(f, "put:{}", show_size(size)),
            Self::Stat => f.write_str("stat"),
            Self::List => f.write_str("list"),
            Self::Delete => f.write_str("delete"),
            Self::Range { parts } => write!(f, "range:{parts}"),
            Self::Model { parts } => write!(f, "model:{parts}"),
        }
    }
}
