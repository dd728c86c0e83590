//! Produces events to a Kafka topic. An event is delivered when all in-sync replicas have it.

mod connection;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use rskafka::protocol::messages::MetadataResponse;
use tokio::sync::Mutex;

use self::connection::KafkaConnection;
use crate::delivery::{DeliveryError, DeliveryResult, OutgoingEvent, TIMEOUT, TargetRoute, within};

/// Brokers accept batches of about 1 MiB by default.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// The connections and the topic's metadata are replaced after this time, in order to find
/// partitions that were added.
const SESSION_MICROS: u64 = 300_000_000;

/// The pauses while a broker creates the topic.
const CREATION_PAUSES_MS: [u64; 4] = [100, 300, 600, 1_000];

pub(crate) struct KafkaClient {
    route: TargetRoute,
    session: Mutex<Option<Arc<KafkaSession>>>,
}

struct KafkaSession {
    /// The ID of each partition's leader. There is at least one partition.
    leaders: Vec<i32>,
    brokers: BTreeMap<i32, KafkaBroker>,
    opened_micros: u64,
}

struct KafkaBroker {
    host: String,
    port: u16,
    /// Opened on first use. It has at most one request in flight, so that a pause that the broker
    /// asks for delays all requests.
    connection: Mutex<Option<KafkaConnection>>,
}

impl KafkaClient {
    pub(crate) fn new(route: TargetRoute) -> Self {
        Self { route, session: Mutex::default() }
    }

    pub(crate) async fn send(
        &self,
        events: &[OutgoingEvent],
        now_micros: u64,
    ) -> Vec<Option<DeliveryResult>> {
        let is_open = |result: &Option<DeliveryResult>| {
            matches!(result, None | Some(Err(DeliveryError::Unavailable(_))))
        };
        let mut results = vec![None; events.len()];
        // The second round recovers if a leader has changed or an idle connection was closed.
        for _ in 0..2 {
            let open: Vec<usize> = (0..events.len()).filter(|at| is_open(&results[*at])).collect();
            let Some(&first) = open.first() else { break };
            let session = match within(TIMEOUT, self.session(now_micros)).await {
                Ok(session) => session,
                Err(why) => {
                    results[first] = Some(Err(DeliveryError::Unavailable(why)));
                    break;
                }
            };
            for (at, result) in session.send(&self.route, events, open).await {
                results[at] = Some(result);
            }
            if results.iter().any(is_open) {
                self.session.lock().await.take_if(|current| Arc::ptr_eq(current, &session));
            }
        }
        results
    }

    async fn session(&self, now_micros: u64) -> Result<Arc<KafkaSession>, String> {
        let mut current = self.session.lock().await;
        current.take_if(|session| now_micros > session.opened_micros + SESSION_MICROS);
        if let Some(session) = &*current {
            return Ok(session.clone());
        }
        let connection = self.connect().await?;
        let topic = self.route.settings.text("topic");
        let mut pauses = CREATION_PAUSES_MS.into_iter();
        loop {
            let metadata = connection.read_metadata(topic).await?;
            if let Some(session) = KafkaSession::new(metadata, now_micros) {
                return Ok(current.insert(Arc::new(session)).clone());
            }
            let missing = || format!("topic {topic} does not exist, or access to it is denied");
            tokio::time::sleep(Duration::from_millis(pauses.next().ok_or_else(missing)?)).await;
        }
    }

    /// Connects to the first of the configured brokers that responds.
    async fn connect(&self) -> Result<KafkaConnection, String> {
        let addresses = self.route.resolve().await?;
        let share = TIMEOUT / addresses.len().min(3) as u32;
        let mut failure = String::new();
        for (host, address) in addresses {
            match within(share, KafkaConnection::open(&self.route, host, address)).await {
                Ok(connection) => return Ok(connection),
                Err(why) => failure = format!("cannot connect to {address}: {why}"),
            }
        }
        Err(failure)
    }
}

impl KafkaSession {
    /// `None` if the topic has no partitions.
    fn new(mut metadata: MetadataResponse, opened_micros: u64) -> Option<Self> {
        let mut partitions = metadata.topics.pop()?.partitions;
        partitions.sort_by_key(|partition| partition.partition_index.0);
        let leaders = partitions.iter().map(|partition| partition.leader_id.0).collect();
        let brokers = metadata.brokers.into_iter().map(|broker| {
            let port = broker.port.0 as u16;
            let connection = Mutex::default();
            (broker.node_id.0, KafkaBroker { host: broker.host.0, port, connection })
        });
        (!partitions.is_empty()).then(|| Self {
            leaders,
            brokers: brokers.collect(),
            opened_micros,
        })
    }

    fn partition(&self, event: &OutgoingEvent) -> usize {
        partition_of(event.path.as_bytes(), self.leaders.len())
    }

    /// Sends the events with these indices. If a whole request fails, its first event gets the
    /// error, and the remaining events for that broker have no result.
    async fn send(
        &self,
        route: &TargetRoute,
        events: &[OutgoingEvent],
        indices: Vec<usize>,
    ) -> Vec<(usize, DeliveryResult)> {
        let mut queues = BTreeMap::<i32, VecDeque<usize>>::new();
        for at in indices {
            queues.entry(self.leaders[self.partition(&events[at])]).or_default().push_back(at);
        }
        let send = |(leader, queue)| self.send_to(leader, route, events, queue);
        let sending: Vec<_> = queues.into_iter().map(send).collect();
        join_all(sending).await.concat()
    }

    /// Sends events to the broker that leads their partitions. Stops when a whole request fails.
    async fn send_to(
        &self,
        leader: i32,
        route: &TargetRoute,
        events: &[OutgoingEvent],
        mut queue: VecDeque<usize>,
    ) -> Vec<(usize, DeliveryResult)> {
        let mut results = Vec::new();
        let mut bytes_max = BATCH_BYTES_MAX;
        while let Some(&first) = queue.front() {
            let mut batches = BTreeMap::<usize, Vec<usize>>::new();
            let mut bytes = 0;
            while bytes <= bytes_max
                && let Some(at) = queue.pop_front()
            {
                bytes += events[at].json.len() + events[at].path.len();
                batches.entry(self.partition(&events[at])).or_default().push(at);
            }
            let outcomes = match self.produce(leader, route, events, &batches).await {
                Ok(outcomes) => outcomes,
                Err(why) => {
                    results.push((first, Err(DeliveryError::Unavailable(why))));
                    break;
                }
            };
            for (batch, result) in batches.into_values().zip(outcomes) {
                if batch.len() > 1 && matches!(result, Err(DeliveryError::Rejected(_))) {
                    // The batch exceeds the topic's size limit. Retry with smaller batches, so that
                    // only an event that is too large by itself is rejected.
                    bytes_max = bytes_max.min(bytes) / 2;
                    queue.extend(batch);
                } else {
                    results.extend(batch.into_iter().map(|at| (at, result.clone())));
                }
            }
        }
        results
    }

    async fn produce(
        &self,
        leader: i32,
        route: &TargetRoute,
        events: &[OutgoingEvent],
        batches: &BTreeMap<usize, Vec<usize>>,
    ) -> Result<Vec<DeliveryResult>, String> {
        let broker = self.brokers.get(&leader).ok_or("a partition of the topic has no leader")?;
        let KafkaBroker { host, port, .. } = broker;
        let mut idle = broker.connection.lock().await;
        let mut connection = if let Some(connection) = idle.take() {
            connection
        } else {
            let opening = KafkaConnection::open(route, host, (host.clone(), *port));
            within(TIMEOUT, opening).await.map_err(|why| {
                format!("cannot connect to {host}:{port} of advertised.listeners: {why}")
            })?
        };
        let outcomes = connection.produce(route.settings.text("topic"), events, batches).await?;
        *idle = Some(connection);
        Ok(outcomes)
    }
}

/// The partition that Kafka's own producer chooses for a key: MurmurHash2 with Kafka's seed.
fn partition_of(key: &[u8], partitions: usize) -> usize {
    const FACTOR: u32 = 0x5bd1_e995;
    let (words, rest) = key.as_chunks::<4>();
    let mut hash = 0x9747_b28c ^ key.len() as u32;
    for word in words {
        let mixed = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR) ^ (mixed ^ (mixed >> 24)).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let last = rest.iter().rev().fold(0, |word, byte| (word << 8) | u32::from(*byte));
        hash = (hash ^ last).wrapping_mul(FACTOR);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(FACTOR);
    ((hash ^ (hash >> 15)) & 0x7fff_ffff) as usize % partitions
}
