//! Produces events to a Kafka topic. An event is delivered when all in-sync replicas have it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use rskafka::{
    BackoffConfig,
    chrono::DateTime,
    client::{
        Client, ClientBuilder, Credentials, SaslConfig,
        error::{Error, ProtocolError},
        partition::{Compression, PartitionClient, UnknownTopicHandling},
    },
    record::Record,
};
use tokio::sync::{Mutex, OnceCell};

use crate::delivery::{DeliveryError, DeliveryResult, OutgoingEvent, TIMEOUT, TargetRoute, within};

/// Brokers accept batches of about 1 MiB by default.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// A session is replaced after this time, which finds partitions that were added.
const SESSION_MICROS: u64 = 300_000_000;

pub(crate) struct KafkaClient {
    route: TargetRoute,
    session: Mutex<Option<Arc<KafkaSession>>>,
}

struct KafkaSession {
    client: Client,
    topic: String,
    /// Each has a connection of its own, so it is opened on first use.
    partitions: Vec<OnceCell<PartitionClient>>,
    opened_micros: u64,
}

impl KafkaClient {
    pub(crate) fn new(route: TargetRoute) -> Self {
        Self { route, session: Mutex::default() }
    }

    pub(crate) async fn send(
        &self,
        events: &[OutgoingEvent],
        now_micros: u64,
    ) -> Result<Vec<Option<DeliveryResult>>, String> {
        let session = within(TIMEOUT, self.session(now_micros)).await?;
        let mut by_partition = BTreeMap::<usize, Vec<usize>>::new();
        for (at, event) in events.iter().enumerate() {
            let partition = partition_of(event.path.as_bytes(), session.partitions.len());
            by_partition.entry(partition).or_default().push(at);
        }
        let sending: Vec<_> =
            by_partition.iter().map(|(at, indices)| session.send(*at, events, indices)).collect();
        let mut results = vec![None; events.len()];
        for (at, result) in join_all(sending).await.into_iter().flatten() {
            results[at] = Some(result);
        }
        if results.iter().any(|result| matches!(result, Some(Err(DeliveryError::Unavailable(_))))) {
            self.session.lock().await.take_if(|current| Arc::ptr_eq(current, &session));
        }
        Ok(results)
    }

    async fn session(&self, now_micros: u64) -> Result<Arc<KafkaSession>, String> {
        let mut current = self.session.lock().await;
        current.take_if(|session| now_micros > session.opened_micros + SESSION_MICROS);
        if let Some(session) = &*current {
            return Ok(session.clone());
        }
        let client = self.connect().await?;
        let topic = self.route.settings.text("topic").to_owned();
        let count = count_partitions(&client, &topic).await?;
        let partitions = (0..count).map(|_| OnceCell::new()).collect();
        let session = KafkaSession { client, topic, partitions, opened_micros: now_micros };
        Ok(current.insert(Arc::new(session)).clone())
    }

    async fn connect(&self) -> Result<Client, String> {
        let TargetRoute { settings, tls, .. } = &self.route;
        // The library verifies a certificate against the name that it dials.
        let brokers = self.route.resolve(tls.is_some()).await?;
        let brokers = brokers.into_iter().map(|(host, address)| match tls {
            Some(_) => format!("{host}:{}", address.port()),
            None => address.to_string(),
        });
        // The feed retries, so the library only has to get over a change of leader.
        let deadline = Some(Duration::from_secs(2));
        let backoff = BackoffConfig { deadline, base: 2.0, ..BackoffConfig::default() };
        let mut builder =
            ClientBuilder::new(brokers.collect()).client_id("holdfast").backoff_config(backoff);
        if let Some(tls) = tls {
            builder = builder.tls_config(tls.clone());
        }
        if settings.is_on("sasl") {
            let user = settings.text("sasl_username").to_owned();
            let credentials = Credentials::new(user, settings.text("sasl_password").to_owned());
            builder = builder.sasl_config(match settings.text("sasl_mechanism") {
                "sha256" => SaslConfig::ScramSha256(credentials),
                "sha512" => SaslConfig::ScramSha512(credentials),
                _ => SaslConfig::Plain(credentials),
            });
        }
        builder.build().await.map_err(|error| error.to_string())
    }
}

impl KafkaSession {
    /// Sends the events with these indices in order, until the partition is unavailable.
    async fn send(
        &self,
        partition: usize,
        events: &[OutgoingEvent],
        mut indices: &[usize],
    ) -> Vec<(usize, DeliveryResult)> {
        let mut results = Vec::new();
        let mut bytes_max = BATCH_BYTES_MAX;
        while !indices.is_empty() {
            let mut bytes = 0;
            let fitting = indices.iter().take_while(|&&at| {
                bytes += events[at].json.len() + events[at].path.len();
                bytes <= bytes_max
            });
            let (batch, rest) = indices.split_at(fitting.count().max(1));
            let records = batch.iter().map(|&at| record_of(&events[at])).collect();
            let result = self.produce(partition, records).await;
            if batch.len() > 1 && matches!(result, Err(DeliveryError::Rejected(_))) {
                // The topic has a lower limit, or one event is too large for it.
                bytes_max /= 4;
                continue;
            }
            results.extend(batch.iter().map(|&at| (at, result.clone())));
            if matches!(result, Err(DeliveryError::Unavailable(_))) {
                break;
            }
            indices = rest;
        }
        results
    }

    async fn produce(&self, partition: usize, records: Vec<Record>) -> DeliveryResult {
        let produce = async {
            let unknown = UnknownTopicHandling::Retry;
            let open = || self.client.partition_client(&*self.topic, partition as i32, unknown);
            let client = self.partitions[partition].get_or_try_init(open).await?;
            client.produce(records, Compression::NoCompression).await
        };
        match tokio::time::timeout(TIMEOUT, produce).await.unwrap_or(Err(Error::Timeout)) {
            Ok(_) => Ok(()),
            Err(Error::ServerError { protocol_error: ProtocolError::MessageTooLarge, .. }) => {
                Err(DeliveryError::Rejected("an event exceeds max.message.bytes".to_owned()))
            }
            Err(error) => Err(DeliveryError::Unavailable(error.to_string())),
        }
    }
}

async fn count_partitions(client: &Client, topic: &str) -> Result<usize, String> {
    let count = || async move {
        let topics = client.list_topics().await.map_err(|error| error.to_string())?;
        let found = topics.iter().find(|found| found.name == topic);
        Ok::<_, String>(found.map(|found| found.partitions.len()).filter(|count| *count > 0))
    };
    if let Some(count) = count().await? {
        return Ok(count);
    }
    // Asking for a topic creates it, if the broker has auto.create.topics.enable.
    drop(client.partition_client(topic, 0, UnknownTopicHandling::Retry).await);
    count().await?.ok_or_else(|| format!("topic {topic} does not exist, or access to it is denied"))
}

fn record_of(event: &OutgoingEvent) -> Record {
    let timestamp = DateTime::from_timestamp_micros(event.time_micros as i64).unwrap_or_default();
    let key = Some(event.path.clone().into_bytes());
    Record { key, value: Some(event.json.to_vec()), headers: BTreeMap::new(), timestamp }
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
